//! Triggers that start a run when another run finishes.

use std::sync::Arc;

use quorate_model::command::{FireTrigger, StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::plan::{
    CompletedDate, DateSource, Dates, ResolvedTrigger, claim_date, event_for, event_seen_from,
};
use quorate_model::workflow::{EventSource, ExpectedResult};
use quorate_model::{ArchivedRun, CHAIN_MAX, Command, Name, RunId, Settings, TaskEnd, Trigger};
use serde_json::{Map, Value, json};

use crate::{Event, one_line, run_of_event};

/// The finished run, the workflow and trigger names, and the trigger if it still exists.
type Due = (RunId, (Name, Name), Option<ResolvedTrigger>);

/// Builds the command that fires a due trigger, and may start a run with the id `run`. Blocks.
#[must_use]
pub fn fire_trigger(source: &dyn DateSource, due: Due, run: RunId, vars: &Settings) -> Command {
    let (of, (workflow, trigger), found) = due;
    let start = found.ok_or_else(|| "the trigger no longer exists".to_owned());
    let start = start.and_then(|found| start_run(source, (of, run), &found, vars)).transpose();
    let is_filtered = Since(start.is_none());
    let start = start.unwrap_or_else(|| Err("the `when` condition is false".to_owned()));
    let start = start.map(Box::new);
    Command::FireTrigger(FireTrigger { of, workflow, trigger, start, is_filtered })
}

/// Returns `None` if the trigger's `when` condition is false.
fn start_run(
    source: &dyn DateSource,
    (of, run): (RunId, RunId),
    found: &ResolvedTrigger,
    vars: &Settings,
) -> Result<Option<StartRun>, String> {
    let ended = source.run(of)?;
    let ended = ended.ok_or_else(|| format!("run {of} is no longer in the history"))?;
    let Some(ended) = released(source, found, ended)? else {
        return Ok(None);
    };
    let is_all =
        found.definition().is_some_and(|it| matches!(it.source, EventSource::AllRuns { .. }));
    let mut zone = found.definition.zone_taken_from(&ended.definition).map(str::to_owned);
    let (dates, at) = (Dates::new(source), ended.run.logical_time);
    if let Some(EventSource::AllRuns { window, .. }) = found.definition().map(|it| &it.source) {
        // The day must not depend on which upstream run ends last.
        let period = dates.period_of((&found.workflow, &found.definition), window, at)?;
        let taken = period.map(|(_, zone)| zone).filter(|zone| *zone != found.definition.timezone);
        zone =
            taken.map(|zone| zone.unwrap_or_else(|| quorate_expression::ZONE_DEFAULT.to_owned()));
    }
    if !is_all && !found.definition.takes_zone() {
        zone = dates.kept_zone((&found.workflow, &found.definition), at)?;
    }
    let in_zone = found.definition.in_zone(zone.as_deref()).map(Arc::new);
    let found = &ResolvedTrigger {
        definition: in_zone.clone().unwrap_or_else(|| Arc::clone(&found.definition)),
        ..found.clone()
    };
    let (about, logical_time, since) = if is_all {
        let date = found.completed_date(&dates, &ended)?;
        let Some(date) = date.filter(|date| !date.has_run || is_repair(source, &ended)) else {
            return Ok(None);
        };
        (event_of_date(source, found, &date)?, date.logical_time, date.since)
    } else {
        let spec = found.definition().ok_or("the trigger no longer exists")?;
        let (_, about) = event_for((&found.definition.namespace, spec), &ended);
        let since = dates.continued_since(&found.workflow, at)?;
        (about, at, since.unwrap_or_else(|| ended.run.data_since()))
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
    let mut start = run_of_event(found, run, event, vars).map_err(one_line)?;
    claim_date(&mut start, &found.definition);
    if let Some(definition) = in_zone.as_deref().cloned() {
        let (name, version) = (found.workflow.clone(), found.version);
        start.source = WorkflowSource::Executed { name, version, definition };
    }
    // A run triggered by a preemptible run is preemptible too.
    let priority = ended.run.is_preemptible().then_some(ended.run.priority);
    Ok(Some(StartRun { priority, ..start }))
}

/// Builds the `event` of an `all` trigger. It lacks the runs that retention has pruned.
fn event_of_date(
    source: &dyn DateSource,
    found: &ResolvedTrigger,
    date: &CompletedDate,
) -> Result<Value, String> {
    let mut runs = Map::new();
    for &id in date.runs.values() {
        let Some(run) = source.run(id)? else { continue };
        let whole = released(source, found, run)?;
        runs.extend(whole.map(|run| event_seen_from(&found.definition.namespace, &run)));
    }
    Ok(json!({"logical_time": date.logical_time.0, "runs": runs}))
}

/// Whether a repair started the run, directly or through a chain of triggers.
fn is_repair(source: &dyn DateSource, ended: &ArchivedRun) -> bool {
    let cause = |found: &ArchivedRun| {
        let Trigger::Event { event, .. } = &found.run.trigger else { return None };
        source.run(event.parse().ok()?).ok().flatten()
    };
    let chain = std::iter::successors(Some(ended.clone()), cause).take(CHAIN_MAX as usize);
    chain.last().is_some_and(|first| {
        let Trigger::Backfill { backfill, .. } = first.run.trigger else { return false };
        let mut is_repair = *first.run.is_repair;
        source.with_state(&mut |state| {
            is_repair |= state.backfills().get(&backfill).is_some_and(|one| one.repair.is_some());
        });
        is_repair
    })
}

/// Returns a finished run as a trigger sees it, or `None` if the trigger wants a success and the
/// run did not complete its date. Tasks that the run left out get their results from the other runs
/// of the date, so that the event has all outputs of the workflow.
fn released(
    source: &dyn DateSource,
    trigger: &ResolvedTrigger,
    mut ended: ArchivedRun,
) -> Result<Option<ArchivedRun>, String> {
    if trigger.definition().is_some_and(|spec| spec.task.is_some()) {
        return Ok(Some(ended));
    }
    let wants_success = trigger.definition().filter(|found| {
        matches!(found.source, EventSource::Runs { wanted: ExpectedResult::Succeeded, .. })
    });
    let dates = Dates::new(source);
    if let Some(spec) = wants_success
        && !dates.fires(spec, &ended)?
    {
        return Ok(None);
    }
    if !ended.run.leaves_out_tasks(&ended.definition) {
        return Ok(Some(ended));
    }
    let date = dates.get(&ended.run.workflow, ended.run.logical_time)?;
    let alike = date.like(ended.id);
    let tasks = Arc::make_mut(&mut ended.run).tasks.iter_mut().zip(&ended.definition.tasks);
    for (task, spec) in tasks.filter(|(task, _)| task.end() == Some(TaskEnd::Disabled)) {
        let id = spec.id.as_str();
        let Some(run) = [&alike, &date].iter().find_map(|it| it.task(id)?.run) else { continue };
        if let Some(other) = source.run(run)?
            && let Some(at) = other.definition.position(id)
        {
            task.clone_from(&other.run.tasks[at]);
        }
    }
    Ok(Some(ended))
}
