//! Selects the dates of `repair --stale` and of the repair of an asset.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_model::plan::Dates;
use quorate_model::{Date, DateState, Name, Staleness, UnixMs};
use quorate_wire::request::RepairRequest;
use quorate_wire::time::now;

use super::scope::{Target, Targets, Workflow, check_count, range_of, with_staleness};
use super::unreadable;
use crate::resource::asset::state_on;
use crate::resource::date::BackendDates;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// How many dates are read at a time.
const PAGE_DATES: usize = 1_000;

/// Returns the dates in a range that `is_wanted`. Scheduled times count from `expected` on.
fn search(
    dates: &Dates<'_>,
    name: &Name,
    (mut range, expected): (Range<UnixMs>, UnixMs),
    is_wanted: impl Fn(&Date) -> bool,
) -> Result<Vec<Date>, ApiError> {
    let mut found = Vec::new();
    loop {
        let page =
            dates.list_expecting(name, range.clone(), expected.min(now())..now(), PAGE_DATES);
        let page = page.map_err(unreadable)?;
        let next = page.get(PAGE_DATES - 1).map(|last| last.at);
        found.extend(with_staleness(dates, name, page)?.into_iter().filter(&is_wanted));
        if dates.is_for_automatic_repair() && found.len() >= PAGE_DATES {
            return Ok(found);
        }
        check_count(found.len())?;
        let Some(end) = next else { return Ok(found) };
        range.end = end;
    }
}

/// Selects the stale dates of `roots`. A root with tasks has the open dates of those instead.
pub(super) fn select(
    (app, dates): (&AppState, &Dates<'_>),
    workflows: &BTreeMap<Name, Workflow>,
    roots: Vec<(&Workflow, Vec<&Name>)>,
    request: &RepairRequest,
) -> Result<Targets, ApiError> {
    let mut open = Vec::new();
    for (workflow, tasks) in roots {
        let (name, range) = (&workflow.name, range_of(workflow, request)?);
        let created = app
            .with_state(|it| Some(it.workflows().get(name)?.versions.values().next()?.created_at));
        let expected = match &request.from {
            _ if request.stale => UnixMs(u64::MAX),
            Some(_) => range.start,
            None => created.unwrap_or_default(),
        };
        let is_open = |(state, is_stale)| {
            is_stale
                || !request.stale && !matches!(state, DateState::Succeeded | DateState::Running)
        };
        let found = search(dates, name, (range, expected), |date| match tasks.is_empty() {
            true => date.is_stale(),
            false => tasks.iter().any(|id| state_on(date, id).is_some_and(is_open)),
        })?;
        open.extend(found.into_iter().map(|date| (name, date)));
    }
    // A date stays stale as long as a date that it reads is.
    let (mut targets, mut seen) = (Targets::new(), BTreeSet::new());
    while let Some((name, date)) = open.pop() {
        let has_upstream = has_stale_read(&date);
        for link in workflows[name].links.iter().filter(|_| has_upstream) {
            let (span, never) = (link.span(date.at, date.since), UnixMs(u64::MAX));
            let Some((upstream, _)) = workflows.get_key_value(&link.upstream) else { continue };
            if seen.insert((upstream, span.start, span.end)) {
                let found = search(dates, upstream, (span, never), Date::is_stale)?;
                open.extend(found.into_iter().map(|date| (upstream, date)));
            }
        }
        if !is_called(app, &date)? {
            targets.entry(name.clone()).or_default().insert(date.at, Target::whole(date));
        }
        check_count(targets.values().map(BTreeMap::len).sum())?;
    }
    Ok(targets)
}

fn has_stale_read(date: &Date) -> bool {
    date.tasks().any(|(_, it)| matches!(it.stale, Some(Staleness::Upstream(..))))
}

/// The date of a sub-workflow is repaired through its caller.
fn is_called(app: &AppState, date: &Date) -> Result<bool, ApiError> {
    let newest = date.newest().map(|it| app.run(it.run)).transpose()?.flatten();
    Ok(newest.is_some_and(|it| it.run.owning_parent().is_some()))
}

/// Selects the successful dates that have missed changed rows.
pub(super) fn with_changed_rows(
    (app, dates): (&AppState, &Dates<'_>),
    names: &BTreeSet<Name>,
) -> Result<Targets, ApiError> {
    let (source, never) = (BackendDates(&*app.backend), UnixMs(u64::MAX));
    let (by_rows, mut targets) = (Dates::for_automatic_repair(&source), Targets::new());
    for name in names {
        let is_wanted = |date: &Date| date.state == DateState::Succeeded && has_stale_read(date);
        let found = search(&by_rows, name, (UnixMs(0)..never, never), is_wanted)?;
        // The plan must also know the other reasons for which a result cannot be reused.
        for date in with_staleness(dates, name, found)? {
            if !is_called(app, &date)? {
                targets.entry(name.clone()).or_default().insert(date.at, Target::whole(date));
            }
        }
    }
    Ok(targets)
}
