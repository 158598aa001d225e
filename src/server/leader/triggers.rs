//! Triggers that start a run when another run finishes.

use quorate_api::spec::{Event, one_line, run_of_event};
use quorate_model::command::{FireTrigger, StartRun};
use quorate_model::format::Since;
use quorate_model::plan::{ResolvedTrigger, event_of_run};
use quorate_model::{CHAIN_MAX, Command, Name, RunId, Settings, Trigger};
use quorate_raft::Node;
use uuid::Uuid;

use super::find_run;

/// The finished run, the workflow and trigger names, and the trigger if it still exists.
pub(super) type Due = (RunId, (Name, Name), Option<ResolvedTrigger>);

/// Builds the command that fires a trigger.
pub(super) fn fire(node: &Node, due: Due, vars: &Settings) -> Command {
    let (of, (workflow, trigger), found) = due;
    let start = found.ok_or_else(|| "the trigger no longer exists".to_owned());
    let start = start.and_then(|found| start_run(node, of, &found, vars)).transpose();
    let is_filtered = Since(start.is_none());
    let start = start.unwrap_or_else(|| Err("the `when` condition is false".to_owned()));
    let start = start.map(Box::new);
    Command::FireTrigger(FireTrigger { of, workflow, trigger, start, is_filtered })
}

/// Returns `None` if the trigger's `when` condition is false.
fn start_run(
    node: &Node,
    of: RunId,
    found: &ResolvedTrigger,
    vars: &Settings,
) -> Result<Option<StartRun>, String> {
    let ended = find_run(node, of).map_err(|error| error.to_string())?;
    let ended = ended.ok_or_else(|| format!("run {of} is no longer in the history"))?;
    let about = event_of_run(&ended);
    if !found.accepts(&about).map_err(|error| error.to_string())? {
        return Ok(None);
    }
    let depth = match &ended.run.trigger {
        Trigger::Event { depth, .. } => depth.saturating_add(1),
        Trigger::Manual
        | Trigger::Retry { .. }
        | Trigger::Schedule { .. }
        | Trigger::Backfill { .. }
        | Trigger::Task { .. } => 0,
    };
    if depth > CHAIN_MAX {
        return Err(format!(
            "the trigger chain reached the limit of {CHAIN_MAX} runs; check for workflows that \
             trigger each other"
        ));
    }
    let event = Event {
        id: of.to_string(),
        about,
        logical_time: ended.run.logical_time,
        since: ended.run.data_since(),
        depth,
    };
    let start = run_of_event(found, RunId(Uuid::now_v7()), event, vars).map_err(one_line)?;
    // A run triggered by a preemptible run is preemptible too.
    let priority = ended.run.is_preemptible().then_some(ended.run.priority);
    Ok(Some(StartRun { priority, ..start }))
}
