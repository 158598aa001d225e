//! Checks the dates of a new backfill.

use std::collections::BTreeSet;

use quorate_model::command::{BackfillSegment, StartBackfill, StartRun};
use quorate_model::plan::Reader;
use quorate_model::{DateState, Gap, Name, Trigger, Variant};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;

use super::date_check::{check_scheduled, default_for_event, guest_warning};
use super::issue::{note, refuse_mistakes, refused, warning};
use super::link::{Link, LinkKind};
use super::params::with_params;
use super::timeline::check_interval;
use crate::resource::date;
use crate::resource::schedule::workflow_zone;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// Only this many dates are examined. Each reads the history.
const DATES_MAX: usize = 100;

/// Refuses dates that lack a value of their trigger, or a data interval that they must read. Unless
/// `is_separate`, they must be scheduled times.
pub(crate) async fn values(
    context: &RequestContext,
    segment: &BackfillSegment,
    is_separate: bool,
) -> Result<(), ApiError> {
    let (name, version) = (segment.schedule.workflow.clone(), segment.version);
    let definition = context.app.with_state(|state| state.version_definition(&name, version));
    let Some(definition) = definition else { return Ok(()) };
    let given = segment.params.value().as_object().cloned().unwrap_or_default();
    let default = default_for_event(&name, &definition, |name| given.contains_key(name));
    refuse_mistakes(default.filter(|_| segment.vars.is_empty()), &definition.source)?;
    if !is_separate && segment.vars.is_empty() && segment.runs.variant != Some(Variant::Simulated) {
        let times = segment.instants.iter().take(DATES_MAX).map(|time| time.at).collect();
        check_scheduled(context, (&name, &definition), times).await?;
    }
    let Some(time) = segment.instants.iter().find(|time| time.since == time.at) else {
        return Ok(());
    };
    let start = StartRun { trigger: Trigger::Manual, ..segment.start_at(*time) };
    let start = with_params(&context.app, start, &definition, &given).map_err(refused)?;
    check_interval(&context.app, &start, &definition, "--at").await
}

/// Returns one warning of each kind, about the first date to which it applies.
pub(crate) async fn warnings(
    context: &RequestContext,
    segment: &BackfillSegment,
) -> Vec<ValidationIssue> {
    let BackfillSegment { schedule, version, instants, vars, options, .. } = segment.clone();
    let workflow = schedule.workflow;
    let definition = context.app.with_state(|state| state.version_definition(&workflow, version));
    let Some(definition) = definition else { return Vec::new() };
    let call = context.app.with_state(|state| {
        let times: BTreeSet<_> = instants.iter().map(|time| time.at).collect();
        let mut calls = state.runs().iter().filter(|(_, run)| *run.is_foreign_call);
        let found = calls.find(|(_, run)| {
            run.workflow == workflow && !run.has_ended() && times.contains(&run.logical_time)
        });
        found.map(|(&run, _)| guest_warning(run))
    });
    let own = segment.clone();
    let found = date::read(&context.app, move |dates| {
        let (mut active, mut gap) = (None, None);
        for time in instants.iter().take(DATES_MAX) {
            if active.is_none() && vars.is_empty() {
                let runs = dates.get(&workflow, time.at)?.runs;
                let local = || workflow_zone(&definition).date_time(time.at.0);
                active = runs.iter().find(|it| it.ended.is_none()).map(|it| (it.run, local()));
            }
            if gap.is_none() && !options.ignores_upstream {
                let start = own.start_at(*time);
                let gaps = dates.gaps(&Reader::of_start(&start, &definition))?;
                gap = gaps.into_iter().find(|gap| gap.state != DateState::Running);
            }
        }
        Ok((active, gap))
    });
    // A backfill can start while the history is under repair.
    let (active, gap) = found.await.unwrap_or_default();
    let active = active.map(|(run, date)| {
        let effect = if options.replaces { "cancels it" } else { "waits for it" };
        let message = format!(
            "run {run} is working on {date}; the backfill {effect} only if both have the same values"
        );
        note(message, format!("to stop it in any case, run `quorate cancel {run}`"))
    });
    let gap = gap.filter(|gap| context.caller.may_read(&gap.workflow));
    let gap = gap.map(|Gap { workflow, local, state, .. }| {
        let message =
            format!("{workflow} is {state} for {local}, so the run that reads it will fail");
        warning(
            Warning::IncompleteUpstream,
            message,
            format!("run `quorate repair {workflow}` first, or pass --ignore-upstream"),
        )
    });
    [active, call, gap].into_iter().flatten().collect()
}

/// Names the workflows that wait for runs which a backfill starts only through a trigger. A
/// backfill cannot tell when those runs have ended, so it leaves their readers out.
pub(crate) fn behind_triggers(
    context: &RequestContext,
    start: &StartBackfill,
) -> Option<ValidationIssue> {
    let of = &start.first.schedule.workflow;
    let links: Vec<(Name, Link)> = context.app.with_state(|state| {
        let own = state.workflows().iter().filter(|(name, _)| name.is_in(&of.namespace()));
        let links = own.flat_map(|(name, found)| {
            let all = Link::all(state.definition(found.latest().1.definition));
            all.into_iter().map(|link| (name.clone(), link))
        });
        links.collect()
    });
    let (waits, starts): (Vec<_>, Vec<_>) =
        links.iter().partition(|(_, link)| matches!(link.kind, LinkKind::Wait(..)));
    let mut open = Vec::from_iter(start.dependents.iter().map(|it| &it.schedule.workflow));
    open.push(of);
    let mut triggered = BTreeSet::new();
    while let Some(upstream) = open.pop() {
        let started = starts.iter().filter(|(_, link)| link.upstream == *upstream);
        open.extend(started.map(|(name, _)| name).filter(|&name| triggered.insert(name)));
    }
    let readers = waits.iter().filter(|(name, link)| {
        triggered.contains(&link.upstream)
            && !triggered.contains(name)
            && context.caller.may_read(name)
    });
    let names = BTreeSet::from_iter(readers.map(|(name, _)| name.as_str()));
    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| {
        let message =
            format!("the backfill does not follow the waits for triggered runs in {names}");
        warning(
            Warning::UnfollowedWait,
            message,
            format!("afterwards, run `quorate repair {of} --downstream` for these dates"),
        )
    })
}
