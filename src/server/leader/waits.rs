//! Looks up upstream dates for tasks that wait on other workflows.
//!
//! Apply sees only live runs. This module reads the history when a wait begins, and again whenever
//! apply cannot tell the state of a date from one run.

use quorate_model::plan::Dates;
use quorate_model::{Command, Progress, State};
use quorate_raft::{Node, platform};
use tracing::warn;

use crate::dates::NodeDates;

/// Completes the waits among the commands, and adds the refreshes that are due. A wait whose lookup
/// fails or exceeds the budget is left for a later pass.
pub(super) async fn add_history(node: &Node, mut commands: Vec<Command>) -> Vec<Command> {
    if !commands.iter().any(awaits_runs) && !node.with_state(State::has_due_lookups) {
        return commands;
    }
    let node = node.clone();
    let complete = move || {
        let source = NodeDates(&node);
        let dates = Dates::new(&source);
        let report = |error: &String| {
            // The repair logs its own progress, and this runs for every entry.
            if node.history().is_missing_runs() != Ok(true) {
                warn!(%error, "could not look up dates for a waiting task");
            }
        };
        commands.retain_mut(|command| {
            let Command::BeginWait(begin) = command else { return true };
            dates.has_budget() && dates.complete_wait(begin).inspect_err(report).is_ok()
        });
        commands.extend(dates.refresh_waits().inspect_err(report).unwrap_or_default());
        commands
    };
    platform::blocking(complete).await.unwrap_or_default()
}

fn awaits_runs(command: &Command) -> bool {
    let Command::BeginWait(begin) = command else { return false };
    begin.terms.iter().any(|term| matches!(term, Progress::Runs(_)))
}
