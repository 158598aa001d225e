//! The sources of a workflow's dates over time: its own schedules, or a workflow that it follows.

use super::timetable::INHERITED_DEPTH_MAX;
use crate::state::State;
use crate::types::id::{Name, UnixMs};
use crate::types::workflow::{EventSource, ExpectedResult, ScheduleDefinition, TriggerDefinition};

/// Schedules, each with the time from which they apply, oldest first.
pub(super) type History<'s> = Vec<(UnixMs, &'s [ScheduleDefinition])>;

/// Returns the workflow whose every date starts a run through these triggers, unless it skips one of
/// the [`producers`].
pub(super) fn followed(triggers: &[TriggerDefinition]) -> Option<&Name> {
    let [trigger] = triggers else { return None };
    let EventSource::Runs { workflow, wanted } = &trigger.source else { return None };
    let is_certain = trigger.when.is_none() && (trigger.task.is_none() || trigger.asset.is_some());
    (is_certain && *wanted != ExpectedResult::Failed).then_some(workflow)
}

/// Returns the producing tasks of the asset triggers that lead from a schedule to a workflow.
pub(super) fn producers(state: &State, workflow: &Name) -> Vec<(Name, Name)> {
    let trigger = |name: &Name| {
        let latest = state.latest_definition(name).filter(|it| it.schedules.is_empty())?;
        followed(&latest.triggers).zip(latest.triggers.first())
    };
    let chain = std::iter::successors(trigger(workflow), |(upstream, _)| trigger(upstream));
    let chain = chain.take(INHERITED_DEPTH_MAX);
    chain.filter_map(|(upstream, spec)| Some((upstream.clone(), spec.task.0.clone()?))).collect()
}

/// Returns when a workflow with today's intervals last changed between its own schedules and triggers, or
/// between upstream workflows. Its earlier dates keep the times that they had.
pub(super) fn changed_at(state: &State, workflow: &Name) -> Option<UnixMs> {
    state.latest_definition(workflow).filter(|it| it.conventions.hides_empty_interval)?;
    let mut sources = state.version_outlines(workflow).filter_map(|it| {
        let triggers = it.triggers.iter().filter(|_| it.schedules.is_empty());
        let upstreams = triggers.flat_map(|spec| spec.source.upstreams());
        let upstreams = Vec::from_iter(upstreams.map(|name| state.renames().current(name)));
        let has_dates = !it.schedules.is_empty() || !upstreams.is_empty();
        has_dates.then_some((it.version.created_at, upstreams))
    });
    let (mut since, current) = sources.next()?;
    for (created_at, upstreams) in sources {
        // An upstream workflow that is only added leaves the past as it was.
        if upstreams.first() != current.first() {
            return Some(since);
        }
        since = created_at;
    }
    None
}

/// Returns the schedules that have given a workflow its dates. A version without any leaves a gap in
/// the data, as a pause does.
pub(super) fn history<'s>(state: &'s State, workflow: &Name, depth: usize) -> History<'s> {
    let mut versions = Vec::from_iter(state.version_outlines(workflow));
    versions.reverse();
    let is_changed = changed_at(state, workflow).is_some();
    let latest = versions.last().filter(|it| !is_changed && it.schedules.is_empty());
    if let Some(upstream) = latest.and_then(|it| followed(it.triggers))
        && (1..INHERITED_DEPTH_MAX).contains(&depth)
    {
        return history(state, upstream, depth + 1);
    }
    let mut all = History::new();
    for (at, version) in versions.iter().enumerate() {
        let start = version.version.created_at;
        let upstream = followed(version.triggers).map(|name| state.renames().current(name));
        let upstream = upstream.filter(|it| is_changed && *it != workflow);
        if !version.schedules.is_empty() {
            all.push((start, version.schedules));
        } else if let Some(upstream) = upstream.filter(|_| depth < 2) {
            let end = versions.get(at + 1).map_or(UnixMs(u64::MAX), |it| it.version.created_at);
            let theirs = history(state, upstream, depth + 1);
            let current = theirs.iter().rposition(|(since, _)| *since <= start).unwrap_or(0);
            let within = theirs.into_iter().skip(current).filter(|(since, _)| *since < end);
            all.extend(within.map(|(since, schedules)| (since.max(start), schedules)));
        }
    }
    all
}
