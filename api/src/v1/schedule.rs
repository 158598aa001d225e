//! Schedules: their upcoming times, history and backlog.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use axum::Json;
use quorate_expression::Zone;
use quorate_model::command::{PauseSchedule, ResumeSchedule};
use quorate_model::plan::DueSchedule;
use quorate_model::workflow::ScheduleDefinition;
use quorate_model::{Command, LogIndex, Name, Next, Pause, ScheduleId, State, Tick, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{Nothing, Words};
use quorate_wire::time::{Time, now};
use quorate_wire::view::{
    BackfilledView, Backlog, PauseView, ScheduleAccepted, ScheduleView, TickView, made_up_for,
    next_instants, next_of,
};

use crate::server::context::Edge;
use crate::server::error::Failure;
use crate::server::feed::Topic;
use crate::server::long_poll::READ;
use crate::server::request::{At, Call, Write, bad_query};
use crate::server::response::{Answered, found};

/// Maximum and default number of scheduled times per response.
const INSTANTS_MAX: usize = 1_000;
const INSTANTS_DEFAULT: usize = 10;

/// A schedule's sort key. The time is set only when sorting by next scheduled time.
type Place = (UnixMs, ScheduleId);

/// `GET /v1/schedules`: list schedules.
pub(super) async fn list(call: Call) -> Answered {
    let known = ["workflow", "order_by", "limit", "page_token", "count"];
    let query = call.query(&[&known[..], &READ].concat())?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let is_by_time = match query.one("order_by")? {
        None | Some("name") => false,
        Some("next") => true,
        Some(_) => return Err(bad_query("order_by", "must be name or next")),
    };
    let only: BTreeSet<&str> = query.all("workflow").collect();
    let is_asked_for = |name: &Name| only.is_empty() || only.contains(name.as_str());
    let after = position.and_then(|position| place(&position));
    let index = call.refresh_list(query, Topic::Schedules).await?;
    let count = |state: &State| {
        if is_by_time {
            let coming = state.coming_schedules();
            return coming.filter(|(_, id)| is_asked_for(&id.workflow)).count();
        }
        let workflows = state.workflows().iter();
        let workflows = workflows.filter(|(name, _)| is_asked_for(name));
        workflows.map(|(_, found)| found.schedules.len()).sum()
    };
    let total = query.total(|| call.edge.look(count))?;
    let mut rest = call.edge.look(|state| {
        let places: Vec<Place> = if is_by_time {
            by_time(state, after.as_ref(), is_asked_for, limit + 1)
        } else {
            by_name(state, after.as_ref().map(|(_, id)| id), is_asked_for).take(limit + 1).collect()
        };
        let found = |(due, id): Place| Some((due, look(state, &id)?));
        places.into_iter().filter_map(found).collect::<Vec<_>>()
    });
    let is_last = rest.len() <= limit;
    rest.truncate(limit);
    let end = rest.last().filter(|_| !is_last);
    let end = end.map(|(due, (last, _))| format!("{} {}", due.0, last.id));
    let items = rest.into_iter().filter_map(|(_, (found, pause))| ScheduleView::of(&found, pause));
    let page = query.page(items.collect(), end.as_deref().map(str::as_bytes));
    Ok(found(index, &Page { total, ..page }))
}

/// Decodes the position in a page token.
fn place(position: &[u8]) -> Option<Place> {
    let (due, id) = std::str::from_utf8(position).ok()?.split_once(' ')?;
    Some((UnixMs(due.parse().ok()?), id.parse().ok()?))
}

/// Returns the `count` schedules after `after` that start a run soonest. If a calendar excludes a
/// schedule's next due time, the schedule sorts by its first time that is not excluded.
fn by_time(
    state: &State,
    after: Option<&Place>,
    is_asked_for: impl Fn(&Name) -> bool,
    count: usize,
) -> Vec<Place> {
    let mut found: BTreeSet<Place> = BTreeSet::new();
    for (due, id) in state.coming_schedules() {
        if found.len() == count && found.last().is_some_and(|(last, _)| last < due) {
            break;
        }
        if !is_asked_for(&id.workflow) {
            continue;
        }
        let Some(one) = DueSchedule::find(state, id) else { continue };
        let has_calendar = one.said().is_some_and(|said| said.calendar.is_some());
        let comes = if matches!(one.schedule.next, Next::At(_)) && !has_calendar {
            Some(*due)
        } else {
            next_of(&one).map(|next| next.at.0.max(*due))
        };
        let Some(comes) = comes else { continue };
        let place = (comes, id.clone());
        if after.is_none_or(|after| place > *after) {
            found.insert(place);
        }
        if found.len() > count {
            found.pop_last();
        }
    }
    found.into_iter().collect()
}

/// Returns the schedules of the selected workflows that sort after `after` by name.
fn by_name<'a>(
    state: &'a State,
    after: Option<&'a ScheduleId>,
    is_asked_for: impl Fn(&Name) -> bool + 'a,
) -> impl Iterator<Item = Place> + 'a {
    let first = after.map_or(Bound::Unbounded, |after| Bound::Included(after.workflow.as_str()));
    let workflows = state.workflows().range::<str, _>((first, Bound::Unbounded));
    let workflows = workflows.filter(move |(name, _)| is_asked_for(name));
    let ids = workflows.flat_map(|(workflow, found)| {
        let id = |name| ScheduleId { workflow: workflow.clone(), name };
        found.schedules.keys().cloned().map(id).collect::<Vec<_>>()
    });
    ids.filter(move |id| after.is_none_or(|after| id > after)).map(|id| (UnixMs(0), id))
}

/// Returns a schedule with its own pause or that of its workflow.
fn look(state: &State, id: &ScheduleId) -> Option<(DueSchedule, Option<PauseView>)> {
    let found = DueSchedule::find(state, id)?;
    let of_workflow = state.workflows().get(&id.workflow)?.pause.as_ref();
    let pause: Option<&Pause> = found.schedule.pause.as_ref().or(of_workflow);
    let pause = pause.map(PauseView::of);
    Some((found, pause))
}

pub(super) fn no_such_schedule(id: &ScheduleId) -> Failure {
    Failure::new(Code::NoSuchSchedule, format!("schedule {id} not found"))
}

/// Returns the error for a missing schedule, with a hint if the workflow has no schedules at all.
pub(super) fn has_no_schedule(state: &State, id: &ScheduleId) -> Failure {
    let found = state.workflows().get(&id.workflow);
    if found.is_none_or(|found| !found.schedules.is_empty()) {
        return no_such_schedule(id);
    }
    let name = &id.workflow;
    let detail = format!(
        "workflow {name} has no schedule; add one, or start a run for each logical date with \
         `quorate submit {name} --logical-time 2026-11-20`"
    );
    Failure::new(Code::NoSuchSchedule, detail)
}

/// Reads the schedule named in the path, with the index of the last change to any schedule.
async fn one(
    call: &Call,
    id: &ScheduleId,
    known: &[&str],
) -> Result<(LogIndex, (DueSchedule, Option<PauseView>)), Failure> {
    let look = || {
        let changed = call.edge.feed.changed(Topic::Schedules);
        let found = call.edge.look(|state| look(state, id));
        found.map(|found| (changed, found)).ok_or_else(|| no_such_schedule(id))
    };
    call.read(call.query(&[known, &READ].concat())?, Topic::Schedules, look).await
}

/// `GET /v1/schedules/{schedule}`: get a schedule.
pub(super) async fn get(At(id): At<ScheduleId>, call: Call) -> Answered {
    let (index, (schedule, pause)) = one(&call, &id, &[]).await?;
    let is_paused = pause.is_some();
    let mut view = ScheduleView::of(&schedule, pause).ok_or_else(|| no_such_schedule(&id))?;
    view.backlog = is_paused.then(|| Backlog::of(&schedule, now()));
    Ok(found(index, &view))
}

/// `GET /v1/schedules/{schedule}/next`: list upcoming scheduled times. They are listed even if the
/// schedule is paused.
pub(super) async fn next(At(id): At<ScheduleId>, call: Call) -> Answered {
    let (index, (schedule, _)) = one(&call, &id, &["count", "from"]).await?;
    let query = call.query(&[&["count", "from"], &READ[..]].concat())?;
    let count = query.parsed("count")?.unwrap_or(INSTANTS_DEFAULT);
    if !(1..=INSTANTS_MAX).contains(&count) {
        return Err(bad_query("count", format!("must be between 1 and {INSTANTS_MAX}")));
    }
    let from = query.time("from")?.map_or_else(now, |Time(from)| from);
    let said = schedule.said().ok_or_else(|| no_such_schedule(&id))?;
    let after = UnixMs(from.0.saturating_sub(1));
    let coming = next_instants(said, &schedule.calendars, after, count);
    Ok(found(index, &Page::whole(coming)))
}

/// `GET /v1/schedules/{schedule}/history`: list past scheduled times and their outcomes, newest
/// first.
pub(super) async fn history(At(id): At<ScheduleId>, call: Call) -> Answered {
    let (index, (schedule, _)) = one(&call, &id, &[]).await?;
    let said = schedule.said().ok_or_else(|| no_such_schedule(&id))?;
    let ticks = schedule.schedule.ticks.iter().rev().map(|tick| TickView::of(tick, said));
    Ok(found(index, &Page::whole(ticks.collect())))
}

/// `GET /v1/schedules/{schedule}/backlog`: preview the catch-up of a schedule. This shows what
/// resuming now would do with each scheduled time since the pause.
pub(super) async fn backlog(At(id): At<ScheduleId>, call: Call) -> Answered {
    let (index, (schedule, _)) = one(&call, &id, &["since"]).await?;
    let since =
        call.query(&[&["since"], &READ[..]].concat())?.time("since")?.map(|Time(since)| since);
    // This node's clock may be behind the leader's.
    let now = call.edge.look(State::now).max(now());
    Ok(found(index, &Page::whole(made_up_for(&schedule, since, now))))
}

/// `GET /v1/schedules/{schedule}/instants/{instant}`: get the outcome of a scheduled time.
pub(super) async fn instant(At((id, text)): At<(ScheduleId, String)>, call: Call) -> Answered {
    let (index, (schedule, pause)) = one(&call, &id, &[]).await?;
    let said = schedule.said().ok_or_else(|| no_such_schedule(&id))?;
    let zone = said.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let at = zone.unix_ms(&text).map(UnixMs).ok_or_else(|| {
        let wanted = "use a format like 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
        Failure::new(Code::BadPath, format!("invalid time {text:?}; {wanted}"))
    })?;
    let backfills = call.edge.look(|state| BackfilledView::all(state, &id, at));
    let view = match became(&call.edge, &schedule, said, pause.is_some(), at) {
        Err(_) if !backfills.is_empty() => TickView::alone(at, said, "backfilled"),
        found => found?,
    };
    Ok(found(index, &TickView { backfills, ..view }))
}

/// Returns the outcome of one scheduled time.
fn became(
    edge: &Edge,
    schedule: &DueSchedule,
    said: &ScheduleDefinition,
    is_paused: bool,
    at: UnixMs,
) -> Result<TickView, Failure> {
    let id = &schedule.id;
    let found = schedule.schedule.ticks.iter().find(|tick| tick.first <= at && at <= tick.last);
    let is_of = |tick: &&Tick| {
        tick.first == at || tick.last == at || edge.look(|state| came(state, schedule, at))
    };
    if let Some(tick) = found.filter(is_of) {
        return Ok(TickView::of(tick, said));
    }
    // Run IDs are derived from the scheduled time, so the run can be found after its record is
    // gone.
    for version in (1..=schedule.version).rev() {
        let run = id.run(version, at);
        if edge.run(run)?.is_some() {
            return Ok(TickView { run: Some(run), ..TickView::alone(at, said, "fired") });
        }
    }
    let comes =
        schedule.ticks().is_ok_and(|ticks| ticks.next(UnixMs(at.0.saturating_sub(1))) == Some(at));
    if comes && at > schedule.schedule.cursor {
        let now = edge.look(State::now).max(now());
        return Ok(TickView::undecided(at, schedule, said, is_paused, now));
    }
    let detail = if comes {
        format!(
            "no record of {}: schedule {id} was not active yet, or the record is no longer \
             retained",
            Time(at)
        )
    } else {
        format!(
            "schedule {id} has no scheduled time at {}; list its times with `quorate schedule \
             next {id}`",
            Time(at)
        )
    };
    Err(Failure::new(Code::NoSuchInstant, detail))
}

/// Whether `at` is a scheduled time in any version. An older version may have processed it.
fn came(state: &State, schedule: &DueSchedule, at: UnixMs) -> bool {
    let workflow = state.workflows().get(&schedule.id.workflow);
    let mut versions = workflow.into_iter().flat_map(|found| found.versions.values());
    versions.any(|version| {
        let definition = Arc::clone(state.definition(version.definition));
        let then = DueSchedule { definition, ..schedule.clone() };
        then.ticks().is_ok_and(|ticks| ticks.next(UnixMs(at.0.saturating_sub(1))) == Some(at))
    })
}

/// `POST /v1/schedules/{schedule}/pause`: pause a schedule.
pub(super) async fn pause(At(schedule): At<ScheduleId>, write: Write) -> Answered {
    let Words { by, reason } = write.read()?;
    let command = PauseSchedule { schedule: schedule.clone(), by, reason };
    let done = write.commit(Ok(Command::PauseSchedule(command))).await?;
    Ok(done.on(Json(ScheduleAccepted { id: schedule })))
}

/// `POST /v1/schedules/{schedule}/resume`: resume a schedule. Its catch-up policy applies to the
/// scheduled times that passed during the pause.
pub(super) async fn resume(At(schedule): At<ScheduleId>, write: Write) -> Answered {
    let Nothing {} = write.read()?;
    let command = ResumeSchedule { schedule: schedule.clone() };
    let done = write.commit(Ok(Command::ResumeSchedule(command))).await?;
    Ok(done.on(Json(ScheduleAccepted { id: schedule })))
}
