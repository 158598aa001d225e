//! Checks that a wait on an asset has one meaning with the default window, which is the reader's day.

use quorate_model::plan::window_ranges;
use quorate_model::workflow::Definition;
use quorate_model::{Name, Settings, UnixMs};
use quorate_wire::time::now;
use quorate_wire::view::forecast;

use crate::resource::schedule::zone_named;

/// The longest chain of triggers that is followed to a schedule.
const CHAIN_MAX: usize = 16;

/// How many coming dates of the reader are compared.
const SAMPLE: usize = 8;

/// The zone of a workflow's dates, and the workflow whose schedules give their times.
type Source<'a> = (Option<&'a str>, &'a Definition);

fn source<'a>(
    first: &'a Definition,
    find: &impl Fn(&Name) -> Option<&'a Definition>,
) -> Option<Source<'a>> {
    let next = |it: &&'a Definition| find(it.triggers.first()?.source.upstreams().first()?);
    let chain = std::iter::successors(Some(first), next).take(CHAIN_MAX);
    let zone = chain.clone().find(|it| !it.takes_zone())?.timezone.as_deref();
    Some((zone, chain.into_iter().find(|it| !it.schedules.is_empty())?))
}

fn times(definition: &Definition, from: UnixMs, count: usize) -> Vec<UnixMs> {
    let all = forecast(definition, &Settings::default(), UnixMs(from.0.saturating_sub(1)), count);
    let mut times = Vec::from_iter(all.iter().flat_map(|it| &it.next).map(|it| it.at.0));
    times.sort_unstable();
    times
}

/// Says why the day of `reader` does not select the date of an asset. `find` returns a workflow.
pub(super) fn problem<'a>(
    reader: &'a Definition,
    find: impl Fn(&Name) -> Option<&'a Definition>,
) -> Option<String> {
    let waits = reader.tasks.iter().filter_map(|it| it.action.wait());
    let mut waits = waits.flat_map(|it| it.dependencies()).filter(|it| it.window == "same_day");
    waits.find_map(|wait| {
        let asset = wait.asset.as_ref().filter(|_| wait.task.is_some())?;
        let (ours, theirs) = (source(reader, &find)?, source(find(&wait.workflow)?, &find)?);
        Some(format!("asset {asset}, {}", mismatch(ours, theirs)?))
    })
}

fn mismatch((ours, reader): Source<'_>, (theirs, producer): Source<'_>) -> Option<String> {
    let day = |zone, at: UnixMs| format!("{:.10}", zone_named(zone).date_time(at.0));
    let first = *times(producer, now(), 1).first()?;
    times(reader, first, SAMPLE).into_iter().find_map(|at| {
        let range = window_ranges("same_day", at, at, ours).pop()?;
        let (coming, here) = (times(producer, range.start, 2), day(ours, at));
        match Vec::from_iter(coming.iter().filter(|it| range.contains(it)))[..] {
            [] if !coming.is_empty() => Some(format!(
                "which has no date on {here}; set the wait's `logical_time`, such as `this_week`, or \
                 `today` to continue without a date"
            )),
            [&only] if day(theirs, only) != here => Some(format!(
                "whose day {} lies in the reader's day {here}; set `timezone: {}`, or the wait's \
                 `logical_time`, such as `today` or `yesterday`",
                day(theirs, only),
                theirs.unwrap_or("UTC")
            )),
            _ => None,
        }
    })
}
