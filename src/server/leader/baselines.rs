//! Gives `expect` the outputs of its task on earlier dates, which only the history has.

use quorate_model::Command;
use quorate_model::plan::{Baselines, Dates, is_history_repairing};
use quorate_raft::{Node, platform};
use tracing::warn;

use crate::dates::NodeDates;

/// Completes the assignments among the commands. One whose lookup fails is left for a later pass.
pub(super) async fn add(node: &Node, mut commands: Vec<Command>) -> Vec<Command> {
    if !commands.iter().any(Baselines::are_needed_by) {
        return commands;
    }
    let node = node.clone();
    let complete = move || {
        let source = NodeDates(&node);
        let dates = Dates::new(&source);
        let mut baselines = Baselines::new(&dates);
        let report = |error: &String| {
            if !is_history_repairing(error) {
                warn!(%error, "could not look up earlier dates for `expect`");
            }
        };
        commands.retain_mut(|command| baselines.complete(command).inspect_err(report).is_ok());
        commands
    };
    platform::blocking(complete).await.unwrap_or_default()
}
