//! Triggers that start a run when another run finishes.

use quorate_api::spec::{Event, one_line, run_of_event};
use quorate_model::command::{FireTrigger, StartRun};
use quorate_model::format::Since;
use quorate_model::plan::{CompletedDate, Dates, ResolvedTrigger, event_seen_from};
use quorate_model::workflow::EventSource;
use quorate_model::{ArchivedRun, CHAIN_MAX, Command, Name, RunId, Settings, Trigger};
use quorate_raft::Node;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::find_run;
use crate::dates::NodeDates;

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
    let Some(ended) = crate::dates::released(node, found, ended, find_run)? else {
        return Ok(None);
    };
    let source = found.definition().map(|spec| &spec.source);
    let (about, logical_time, since) = if matches!(source, Some(EventSource::AllRuns { .. })) {
        let date = found.completed_date(&Dates::new(&NodeDates(node)), &ended)?;
        let Some(date) = date.filter(|date| !date.has_run || is_repair(node, &ended)) else {
            return Ok(None);
        };
        (event_of_date(node, found, &date)?, date.logical_time, date.since)
    } else {
        let (_, about) = event_seen_from(&found.definition.namespace, &ended);
        (about, ended.run.logical_time, ended.run.data_since())
    };
    if !found.accepts(&about).map_err(|error| error.to_string())? {
        return Ok(None);
    }
    let depth = match &ended.run.trigger {
        Trigger::Event { depth, .. } => depth.saturating_add(1),
        Trigger::Manual
        | Trigger::ManualAt { .. }
        | Trigger::Import { .. }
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
    let event = Event { id: of.to_string(), about, logical_time, since, depth };
    let start = run_of_event(found, RunId(Uuid::now_v7()), event, vars).map_err(one_line)?;
    // A run triggered by a preemptible run is preemptible too.
    let priority = ended.run.is_preemptible().then_some(ended.run.priority);
    Ok(Some(StartRun { priority, ..start }))
}

/// Builds the `event` of an `all` trigger. It lacks the runs that retention has pruned.
fn event_of_date(
    node: &Node,
    found: &ResolvedTrigger,
    date: &CompletedDate,
) -> Result<Value, String> {
    let mut runs = Map::new();
    for &id in date.runs.values() {
        let Some(run) = find_run(node, id).map_err(|error| error.to_string())? else { continue };
        let whole = crate::dates::released(node, found, run, find_run)?;
        runs.extend(whole.map(|run| event_seen_from(&found.definition.namespace, &run)));
    }
    Ok(json!({"logical_time": date.logical_time.0, "runs": runs}))
}

/// Whether a repair started the run, directly or through a chain of triggers.
fn is_repair(node: &Node, ended: &ArchivedRun) -> bool {
    let cause = |found: &ArchivedRun| {
        let Trigger::Event { event, .. } = &found.run.trigger else { return None };
        find_run(node, event.parse().ok()?).ok().flatten()
    };
    let chain = std::iter::successors(Some(ended.clone()), cause).take(CHAIN_MAX as usize);
    chain.last().is_some_and(|first| {
        let Trigger::Backfill { backfill, .. } = first.run.trigger else { return false };
        node.with_state(|state| {
            state.backfills().get(&backfill).is_some_and(|one| one.repair.is_some())
        })
    })
}
