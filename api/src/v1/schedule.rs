//! Schedules: their upcoming times, history and backlog.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use axum::Json;
use quorate_expression::Zone;
use quorate_model::AssetEvent;
use quorate_model::command::ImportAssets;
use quorate_model::command::{PauseSchedule, ResumeSchedule};
use quorate_model::plan::DueSchedule;
use quorate_model::workflow::{Definition, ScheduleDefinition};
use quorate_model::{Command, LogIndex, Name, Next, Pause, ScheduleId, State, Tick, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::ImportAssetEventsRequest;
use quorate_wire::request::{Attribution, ResumeScheduleRequest};
use quorate_wire::time::{Time, now};
use quorate_wire::view::{
    BackfilledView, Backlog, PauseView, ScheduleAccepted, ScheduleOutcomeView, ScheduleView,
    next_instants, next_of, simulate_catch_up,
};

use crate::resource::date;
use crate::resource::schedule::{missing_schedule, no_such_schedule, resolve};
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query};
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// Maximum and default number of scheduled times per response.
const INSTANTS_MAX: usize = 1_000;
const INSTANTS_DEFAULT: usize = 10;

/// A schedule's sort key. The time is set only when sorting by next scheduled time.
type SortKey = (UnixMs, ScheduleId);

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&["workflow", "order_by"])?;
    let is_by_time = match query.one("order_by")? {
        None | Some("name") => false,
        Some("next") => true,
        Some(_) => return Err(bad_query("order_by", "must be name or next")),
    };
    let caller = &context.caller;
    let only: BTreeSet<String> =
        query.all("workflow").map(|text| caller.resolve_text(text)).collect();
    let is_asked_for = |name: &Name| {
        if only.is_empty() {
            caller.lists(name)
        } else {
            only.contains(name.as_str()) && caller.may_read(name)
        }
    };
    let after = position.and_then(|position| decode_position(&position));
    let index = context.refresh_list(query, Topic::Schedules).await?;
    let count = |state: &State| {
        if is_by_time {
            let coming = state.upcoming_schedules();
            return coming.filter(|(_, id)| is_asked_for(&id.workflow)).count();
        }
        let workflows = state.workflows().iter();
        let workflows = workflows.filter(|(name, _)| is_asked_for(name));
        workflows.map(|(_, found)| found.schedules.len()).sum()
    };
    let total = query.total(|| context.app.with_state(count))?;
    let mut rest = context.app.with_state(|state| {
        let places: Vec<SortKey> = if is_by_time {
            by_time(state, after.as_ref(), is_asked_for, limit + 1)
        } else {
            by_name(state, after.as_ref().map(|(_, id)| id), is_asked_for).take(limit + 1).collect()
        };
        let found = |(due, id): SortKey| Some((due, find_schedule(state, &id)?));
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
fn decode_position(position: &[u8]) -> Option<SortKey> {
    let (due, id) = std::str::from_utf8(position).ok()?.split_once(' ')?;
    Some((UnixMs(due.parse().ok()?), id.parse().ok()?))
}

/// Returns the `count` schedules after `after` that start a run soonest. If a calendar excludes a
/// schedule's next due time, the schedule sorts by its first time that is not excluded.
fn by_time(
    state: &State,
    after: Option<&SortKey>,
    is_asked_for: impl Fn(&Name) -> bool,
    count: usize,
) -> Vec<SortKey> {
    let mut found: BTreeSet<SortKey> = BTreeSet::new();
    for (due, id) in state.upcoming_schedules() {
        if found.len() == count && found.last().is_some_and(|(last, _)| last < due) {
            break;
        }
        if !is_asked_for(&id.workflow) {
            continue;
        }
        let Some(one) = DueSchedule::find(state, id) else { continue };
        let has_calendar = one.definition().is_some_and(|definition| definition.calendar.is_some());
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
) -> impl Iterator<Item = SortKey> + 'a {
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
fn find_schedule(state: &State, id: &ScheduleId) -> Option<(DueSchedule, Option<PauseView>)> {
    let found = DueSchedule::find(state, id)?;
    let of_workflow = state.workflows().get(&id.workflow)?.pause.as_ref();
    let pause: Option<&Pause> = found.schedule.pause.as_ref().or(of_workflow);
    let pause = pause.map(PauseView::of);
    Some((found, pause))
}

/// Commits a command for the schedule named in the path.
async fn change(
    write: &WriteRequest,
    id: &ScheduleId,
    command: impl FnOnce(ScheduleId) -> Command,
) -> ApiResult {
    let app = &write.context.app;
    if app.with_state(|state| DueSchedule::find(state, id).is_none()) {
        // This node may not have applied the latest version yet.
        app.backend.catch_up().await?;
    }
    let id = app.with_state(|state| resolve(state, id));
    let done = write.commit(Ok(command(id.clone()))).await.map_err(|error| {
        if error.code != Code::NoSuchSchedule {
            return error;
        }
        ApiError { detail: app.with_state(|state| missing_schedule(state, &id)).detail, ..error }
    })?;
    Ok(done.on(Json(ScheduleAccepted { id })))
}

/// Reads the schedule named in the path, with the index of the last change to any schedule.
async fn one(
    context: &RequestContext,
    id: &ScheduleId,
    known: &[&str],
) -> Result<(LogIndex, (DueSchedule, Option<PauseView>)), ApiError> {
    let fetch = || {
        let changed = context.app.feed.changed(Topic::Schedules);
        context.app.with_state(|state| {
            let found = find_schedule(state, &resolve(state, id));
            found.map(|found| (changed, found)).ok_or_else(|| missing_schedule(state, id))
        })
    };
    context.read(context.query(&[known, &READ_PARAMETERS].concat())?, Topic::Schedules, fetch).await
}

pub(super) async fn get(Path(id): Path<ScheduleId>, context: RequestContext) -> ApiResult {
    let (index, (mut schedule, pause)) = one(&context, &id, &["resume_from"]).await?;
    let query = context.query(&[&["resume_from"], &READ_PARAMETERS[..]].concat())?;
    if let Some(text) = query.one("resume_from")? {
        let from = starting_time(&schedule, "resume_from", text)?;
        Arc::make_mut(&mut schedule.schedule).resumes_from.0 = from;
    }
    let is_paused = pause.is_some();
    let mut view = ScheduleView::of(&schedule, pause).ok_or_else(|| no_such_schedule(&id))?;
    view.backlog = is_paused.then(|| Backlog::of(&schedule, now()));
    Ok(found(index, &view))
}

pub(super) async fn next(Path(id): Path<ScheduleId>, context: RequestContext) -> ApiResult {
    let (index, (schedule, _)) = one(&context, &id, &["count", "from"]).await?;
    let query = context.query(&[&["count", "from"], &READ_PARAMETERS[..]].concat())?;
    let count = query.parsed("count")?.unwrap_or(INSTANTS_DEFAULT);
    if !(1..=INSTANTS_MAX).contains(&count) {
        return Err(bad_query("count", format!("must be between 1 and {INSTANTS_MAX}")));
    }
    let from = query.time("from")?.map_or_else(now, |Time(from)| from);
    let definition = schedule.definition().ok_or_else(|| no_such_schedule(&id))?;
    let after = UnixMs(from.0.saturating_sub(1));
    let coming = next_instants(definition, &schedule.calendars, after, count);
    Ok(found(index, &Page::whole(coming)))
}

pub(super) async fn history(Path(id): Path<ScheduleId>, context: RequestContext) -> ApiResult {
    let (index, (schedule, _)) = one(&context, &id, &[]).await?;
    let definition = schedule.definition().ok_or_else(|| no_such_schedule(&id))?;
    let ticks =
        schedule.schedule.ticks.iter().rev().map(|tick| ScheduleOutcomeView::of(tick, definition));
    Ok(found(index, &Page::whole(ticks.collect())))
}

pub(super) async fn backlog(Path(id): Path<ScheduleId>, context: RequestContext) -> ApiResult {
    let (index, (schedule, _)) = one(&context, &id, &["since"]).await?;
    let since = context
        .query(&[&["since"], &READ_PARAMETERS[..]].concat())?
        .time("since")?
        .map(|Time(since)| since);
    // This node's clock may be behind the leader's.
    let now = context.app.with_state(State::now).max(now());
    Ok(found(index, &Page::whole(simulate_catch_up(&schedule, since, now))))
}

pub(super) async fn instant(
    Path((id, text)): Path<(ScheduleId, String)>,
    context: RequestContext,
) -> ApiResult {
    let (index, (schedule, pause)) = one(&context, &id, &[]).await?;
    let definition = schedule.definition().ok_or_else(|| no_such_schedule(&id))?;
    let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let at = zone.unix_ms(&text).map(UnixMs).ok_or_else(|| {
        let wanted = "use a format like 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
        ApiError::new(Code::BadPath, format!("invalid time {text:?}; {wanted}"))
    })?;
    let backfills = context.app.with_state(|state| BackfilledView::all(state, &schedule.id, at));
    let view = match outcome_at(&context.app, &schedule, definition, pause.is_some(), at) {
        Err(_) if !backfills.is_empty() => {
            ScheduleOutcomeView::without_record(at, definition, "backfilled")
        }
        found => found?,
    };
    Ok(found(index, &ScheduleOutcomeView { backfills, ..view }))
}

/// Returns the outcome of one scheduled time.
fn outcome_at(
    app: &AppState,
    schedule: &DueSchedule,
    definition: &ScheduleDefinition,
    is_paused: bool,
    at: UnixMs,
) -> Result<ScheduleOutcomeView, ApiError> {
    let id = &schedule.id;
    let found = schedule.schedule.ticks.iter().find(|tick| tick.first <= at && at <= tick.last);
    let is_of = |tick: &&Tick| {
        tick.first == at
            || tick.last == at
            || app.with_state(|state| is_scheduled_time(state, schedule, at))
    };
    if let Some(tick) = found.filter(is_of) {
        return Ok(ScheduleOutcomeView::of(tick, definition));
    }
    // Run IDs are derived from the scheduled time, so the run can be found after its record is
    // gone.
    for version in (1..=schedule.version).rev() {
        let run = schedule.schedule.run(id, version, at);
        if app.run(run)?.is_some() {
            return Ok(ScheduleOutcomeView {
                run: Some(run),
                ..ScheduleOutcomeView::without_record(at, definition, "fired")
            });
        }
    }
    let comes =
        schedule.ticks().is_ok_and(|ticks| ticks.next(UnixMs(at.0.saturating_sub(1))) == Some(at));
    if comes && at > schedule.schedule.cursor {
        let now = app.with_state(State::now).max(now());
        return Ok(ScheduleOutcomeView::undecided(at, schedule, definition, is_paused, now));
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
    Err(ApiError::new(Code::NoSuchInstant, detail))
}

/// Whether `at` is a scheduled time in any version. An older version may have processed it.
fn is_scheduled_time(state: &State, schedule: &DueSchedule, at: UnixMs) -> bool {
    state.version_outlines(&schedule.id.workflow).any(|version| {
        let schedules = version.schedules.to_vec();
        let definition = Arc::new(Definition { schedules, ..Definition::default() });
        let then = DueSchedule { definition, ..schedule.clone() };
        then.ticks().is_ok_and(|ticks| ticks.next(UnixMs(at.0.saturating_sub(1))) == Some(at))
    })
}

pub(super) async fn pause(Path(schedule): Path<ScheduleId>, write: WriteRequest) -> ApiResult {
    let Attribution { by, reason } = write.read()?;
    let command = |schedule| Command::PauseSchedule(PauseSchedule { schedule, by, reason });
    change(&write, &schedule, command).await
}

pub(super) async fn resume(Path(schedule): Path<ScheduleId>, write: WriteRequest) -> ApiResult {
    let ResumeScheduleRequest { catch_up, from, .. } = write.read()?;
    let app = &write.context.app;
    let mut from_time = quorate_model::format::Since(None);
    if let Some(text) = from {
        app.backend.catch_up().await?;
        let found = app.with_state(|state| {
            let found = DueSchedule::find(state, &resolve(state, &schedule));
            found.ok_or_else(|| missing_schedule(state, &schedule))
        })?;
        from_time.0 = Some(starting_time(&found, "from", &text)?);
    }
    let done = if catch_up {
        Some(date::done_in_pause(&write.context.app, &schedule).await?)
    } else {
        None
    };
    let catch_up = quorate_model::format::Since(done);
    change(&write, &schedule, |schedule| {
        Command::ResumeSchedule(ResumeSchedule { schedule, catch_up, from: from_time })
    })
    .await
}

pub(super) async fn import_events(Path(id): Path<ScheduleId>, write: WriteRequest) -> ApiResult {
    let body: ImportAssetEventsRequest = write.read()?;
    let events = body.events.into_iter().map(|it| AssetEvent {
        asset: it.asset,
        at: it.time.0,
        source: None,
        extra: it.extra.as_ref().map(quorate_model::Json::new),
    });
    let events = events.collect();
    change(&write, &id, |schedule| Command::ImportAssets(ImportAssets { schedule, events })).await
}

/// Reads the time from which a schedule resumes.
fn starting_time(schedule: &DueSchedule, field: &str, text: &str) -> Result<UnixMs, ApiError> {
    let zone = schedule.definition().and_then(|it| it.timezone.as_deref()).and_then(Zone::named);
    let from =
        crate::resource::schedule::point(field, text, zone.unwrap_or_default().unix_ms(text))?;
    if from > now() {
        let why = format!("{text} is in the future; resume the schedule then, or set its `start`");
        return Err(crate::server::body::invalid(field, why));
    }
    Ok(from)
}
