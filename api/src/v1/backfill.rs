//! Backfills: runs for past scheduled times.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use quorate_expression::{RunFacts, Zone};
use quorate_model::command::{BackfillSegment, SetBackfillStatus, StartBackfill};
use quorate_model::plan::{DueSchedule, Ticks, Variables, dependent_workflows};
use quorate_model::{
    BACKFILL_TIMES_MAX, Backfill, BackfillId, BackfillStatus, BackfillTime, Command, Name, Reply,
    RunId, ScheduleId, SettingKind, UnixMs,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{Attribution, CreateBackfillRequest, Empty, Order};
use quorate_wire::time::{Time, now};
use quorate_wire::view::{BackfillAccepted, BackfillView, ScheduledTimeView, zone_of};
use serde_json::{Map, Value};

use super::document::refused;
use super::schedule::{has_no_schedule, no_such_schedule};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

/// `GET /v1/backfills`: list backfills, newest first. Finished backfills are included while they
/// are retained.
pub(super) async fn list(context: RequestContext) -> ApiResult {
    let query = context.query(&[
        "limit",
        "page_token",
        "count",
        READ_PARAMETERS[0],
        READ_PARAMETERS[1],
        READ_PARAMETERS[2],
    ])?;
    let (limit, position) = (query.limit()?, query.page_position()?);
    let before = position.and_then(|position| Some(u64::from_be_bytes(position.try_into().ok()?)));
    let before = BackfillId(before.unwrap_or(u64::MAX));
    let index = context.refresh_list(query, Topic::Schedules).await?;
    let (mut rest, all): (Vec<(BackfillId, Arc<Backfill>)>, usize) =
        context.app.with_state(|state| {
            let rest = state.backfills().range(..before).rev().take(limit + 1);
            (rest.map(|(&id, found)| (id, Arc::clone(found))).collect(), state.backfills().len())
        });
    let is_last = rest.len() <= limit;
    rest.truncate(limit);
    let end = rest.last().filter(|_| !is_last).map(|(last, _)| last.0.to_be_bytes());
    let views = rest.iter().map(|(id, found)| BackfillView::of(*id, found)).collect();
    let total = query.total(|| all)?;
    Ok(found(index, &Page { total, ..query.page(views, end.as_ref().map(|end| &end[..])) }))
}

/// `GET /v1/backfills/{backfill}`: get a backfill and its progress.
pub(super) async fn get(Path(id): Path<u64>, context: RequestContext) -> ApiResult {
    let (query, id) = (context.query(&READ_PARAMETERS)?, BackfillId(id));
    let fetch = || Ok((context.app.feed.changed(Topic::Schedules), find(&context.app, id)?));
    let (index, backfill) = context.read(query, Topic::Schedules, fetch).await?;
    Ok(found(index, &BackfillView::of(id, &backfill)))
}

fn find(app: &AppState, id: BackfillId) -> Result<Arc<Backfill>, ApiError> {
    let found = app.with_state(|state| state.backfills().get(&id).map(Arc::clone));
    found.ok_or_else(|| ApiError::new(Code::NoSuchBackfill, format!("backfill {id} not found")))
}

/// `POST /v1/backfills`: start a backfill.
pub(super) async fn create(write: WriteRequest) -> ApiResult {
    let query = write.context.query(&["dry_run"])?;
    let is_dry = query.flag("dry_run")?;
    let (body, Empty {}) = write.fields()?;
    write.context.app.backend.catch_up().await?;
    let planned = plan(&write.context.app, body);
    if is_dry {
        return Ok(
            Json(Page::whole(scheduled_times(&write.context.app, &planned?))).into_response()
        );
    }
    let command = planned.map(|start| Command::StartBackfill(Box::new(start)));
    let done = write.commit(command).await?;
    let Reply::BackfillStarted { backfill } = done.reply else { return Err(done.unexpected()) };
    Ok(done.on((StatusCode::CREATED, Json(BackfillAccepted { id: backfill }))))
}

/// Lists a backfill's scheduled times. Each names its schedule if there are several schedules.
fn scheduled_times(app: &AppState, start: &StartBackfill) -> Vec<ScheduledTimeView> {
    let portions = std::iter::once(&start.first).chain(&start.dependents);
    let times = portions.flat_map(|portion| {
        let id = &portion.schedule;
        let found = app.with_state(|state| DueSchedule::find(state, id));
        let zone = found.and_then(|found| found.definition().map(zone_of)).unwrap_or_default();
        let schedule = Some(id).filter(|_| !start.dependents.is_empty());
        let view = |at: &BackfillTime| ScheduledTimeView::of(at.at, &zone).of_schedule(schedule);
        portion.instants.iter().map(view).collect::<Vec<_>>()
    });
    times.collect()
}

/// Validates the request against the current workflow and builds the command.
fn plan(app: &AppState, body: CreateBackfillRequest) -> Result<StartBackfill, ApiError> {
    let earlier = body.failed_of.map(|id| find(app, id)).transpose()?;
    let schedule: ScheduleId = match &earlier {
        Some(earlier) => earlier.schedule.clone(),
        None => body
            .schedule
            .clone()
            .ok_or_else(|| invalid("schedule", "is required unless failed_of is set"))?,
    };
    let found = app.with_state(|state| DueSchedule::find(state, &schedule));
    let missing = || app.with_state(|state| has_no_schedule(state, &schedule));
    let found = found.ok_or_else(missing)?;
    let definition = found.definition().ok_or_else(|| no_such_schedule(&schedule))?;
    let ticks = found.ticks().map_err(|reason| ApiError::new(Code::Conflict, reason))?;
    let is_descending = body.order == Order::Descending;
    let zone = zone_of(definition);
    let (mut instants, mut span) = (Vec::new(), None);
    if let Some(earlier) = &earlier {
        let at = |&position: &u32| earlier.instants.get(position as usize).copied();
        instants.extend(earlier.failed.iter().filter_map(at));
    } else if !body.instants.is_empty() {
        if body.instants.len() > BACKFILL_TIMES_MAX {
            return Err(invalid(
                "instants",
                format!("at most {BACKFILL_TIMES_MAX} scheduled times are allowed"),
            ));
        }
        instants = parse_times(&body.instants, &ticks, &zone)?;
    } else {
        let asked = TimeRange::read(&body, &zone)?;
        (instants, span) = (asked.instants(&ticks)?, Some(asked));
    }
    if is_descending {
        instants.reverse();
    }
    let Some(first) = instants.first().copied() else {
        let detail = format!("{schedule} has no scheduled times in this range");
        return Err(ApiError::new(Code::NoSuchInstant, detail));
    };
    let params = earlier.as_ref().map_or(&definition.params, |earlier| &earlier.params);
    let params = merge_params(body.params, &found, params.value())?;
    check(app, &found, &params, first)?;
    let dependents = if body.dependents {
        let mut spans = match span {
            Some(span) => vec![span],
            None => instants.iter().map(|one| TimeRange::until_next(one.at, &ticks)).collect(),
        };
        spans.sort_unstable_by_key(|span| span.from);
        dependents(app, &schedule.workflow, &spans, is_descending)?
    } else {
        Vec::new()
    };
    let (version, params) = (found.version, quorate_model::Json::new(&params));
    let first = BackfillSegment { schedule, version, instants, params };
    let word = quorate_model::Attribution { by: body.by, reason: body.reason };
    Ok(StartBackfill { first, dependents, parallel: body.parallel.unwrap_or(1), word })
}

/// Overrides the schedule's parameters with the requested ones.
fn merge_params(
    given: Map<String, Value>,
    found: &DueSchedule,
    mut params: Value,
) -> Result<Value, ApiError> {
    for (name, value) in given {
        // Strings are converted to the parameter's type, as on the command line.
        let value = match value.as_str() {
            Some(text) => quorate_spec::coerce(&found.definition, &name, text)
                .map_err(|found| refused(vec![found]))?,
            None => value,
        };
        params[name] = value;
    }
    Ok(params)
}

/// Lists the scheduled times that the dependents of a workflow have in `spans`, which are sorted.
fn dependents(
    app: &AppState,
    of: &Name,
    spans: &[TimeRange],
    is_descending: bool,
) -> Result<Vec<BackfillSegment>, ApiError> {
    let found: Vec<DueSchedule> = app.with_state(|state| {
        let names = dependent_workflows(state, of).into_iter();
        let ids = names.flat_map(|workflow| {
            let schedules = state.workflows().get(&workflow).map(|found| found.schedules.keys());
            let id = |name: &Name| ScheduleId { workflow: workflow.clone(), name: name.clone() };
            schedules.into_iter().flatten().map(id).collect::<Vec<_>>()
        });
        ids.filter_map(|id| DueSchedule::find(state, &id)).collect()
    });
    let mut portions = Vec::new();
    for one in &found {
        let Some((definition, ticks)) = one.definition().zip(one.ticks().ok()) else { continue };
        let mut instants = Vec::new();
        for span in spans {
            instants.extend(span.instants(&ticks)?);
            at_most(instants.len())?;
        }
        if is_descending {
            instants.reverse();
        }
        let Some(first) = instants.first().copied() else { continue };
        check(app, one, &definition.params.value(), first)?;
        let (schedule, version, params) = (one.id.clone(), one.version, definition.params.clone());
        portions.push(BackfillSegment { schedule, version, instants, params });
    }
    Ok(portions)
}

/// Checks that the first run could start, so that invalid parameters are reported now.
fn check(
    app: &AppState,
    found: &DueSchedule,
    params: &Value,
    first: BackfillTime,
) -> Result<(), ApiError> {
    let definition = &found.definition;
    let facts = RunFacts {
        id: RunId::default().to_string(),
        trigger: "backfill".to_owned(),
        logical_time_ms: first.at.0,
        data_since_ms: first.since.0,
        zone: definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default(),
    };
    let given = params.as_object().cloned().unwrap_or_default();
    let of_all = app.with_state(|state| state.settings(SettingKind::Variable));
    let vars = Variables::new(of_all, definition, &BTreeMap::new());
    let checked = quorate_spec::given_to_run(&found.id.workflow, definition, &given, &facts, vars);
    checked.map(drop).map_err(refused)
}

/// Parses explicit scheduled times. A date expands to all scheduled times on that day.
fn parse_times(
    texts: &[String],
    ticks: &Ticks<'_>,
    zone: &Zone,
) -> Result<Vec<BackfillTime>, ApiError> {
    let mut named = Vec::new();
    for text in texts {
        let from = point("instants", text, zone.unix_ms(text))?;
        let to = zone.end_unix_ms(text).map_or(from, UnixMs).min(now());
        if to <= from {
            named.push(from);
            continue;
        }
        let of_day = TimeRange { from, to }.instants(ticks)?;
        if of_day.is_empty() {
            return Err(invalid(
                "instants",
                format!("the schedule has no scheduled times on {text}"),
            ));
        }
        named.extend(of_day.iter().map(|one| one.at));
        at_most(named.len())?;
    }
    named.sort_unstable();
    named.dedup();
    if let Some(coming) = named.last().filter(|at| **at > now()) {
        let why = format!("{} is in the future; a backfill covers only past times", Time(*coming));
        return Err(invalid("instants", why));
    }
    Ok(named.into_iter().map(|at| past(ticks, at)).collect())
}

fn past(ticks: &Ticks<'_>, at: UnixMs) -> BackfillTime {
    BackfillTime { at, since: ticks.previous(at).unwrap_or(at) }
}

fn point(name: &str, text: &str, found: Option<u64>) -> Result<UnixMs, ApiError> {
    let wanted = "use a format like 2026-11-20, 2026-11-20T09:30 or 2026-11-20T09:30:00Z";
    found.map(UnixMs).ok_or_else(|| invalid(name, format!("invalid time {text:?}; {wanted}")))
}

/// An inclusive time range in the past.
#[derive(Clone, Copy, Debug)]
struct TimeRange {
    from: UnixMs,
    to: UnixMs,
}

impl TimeRange {
    fn read(body: &CreateBackfillRequest, zone: &Zone) -> Result<Self, ApiError> {
        let from = body
            .from
            .as_ref()
            .ok_or_else(|| invalid("from", "is required unless instants or failed_of is set"))?;
        let from = point("from", from, zone.unix_ms(from))?;
        let to = body.to.as_ref().map(|to| point("to", to, zone.end_unix_ms(to))).transpose()?;
        Ok(Self { from, to: to.map_or_else(now, |to| to.min(now())) })
    }

    /// Returns the range from one scheduled time up to the next.
    fn until_next(from: UnixMs, ticks: &Ticks<'_>) -> Self {
        let next = ticks.next_included(from).map(|next| UnixMs(next.0.saturating_sub(1)));
        Self { from, to: next.map_or_else(now, |to| to.min(now())) }
    }

    /// Lists the scheduled times in this range, except those that the calendar excludes.
    fn instants(self, ticks: &Ticks<'_>) -> Result<Vec<BackfillTime>, ApiError> {
        let next = |at: &UnixMs| ticks.next_included(*at).filter(|at| *at <= self.to);
        let instants = std::iter::successors(next(&UnixMs(self.from.0.saturating_sub(1))), next);
        let instants = instants.take(BACKFILL_TIMES_MAX + 1).map(|at| past(ticks, at));
        let instants: Vec<_> = instants.collect();
        at_most(instants.len())?;
        Ok(instants)
    }
}

/// Enforces the limit on scheduled times per backfill.
fn at_most(instants: usize) -> Result<(), ApiError> {
    if instants > BACKFILL_TIMES_MAX {
        let why = format!(
            "the selection has more than {BACKFILL_TIMES_MAX} scheduled times; split it into \
             several backfills"
        );
        return Err(invalid("to", why));
    }
    Ok(())
}

/// `POST /v1/backfills/{backfill}/pause`: pause a backfill. Its active runs continue.
pub(super) async fn pause(backfill: Path<u64>, write: WriteRequest) -> ApiResult {
    set_status(backfill, write, BackfillStatus::Paused).await
}

/// `POST /v1/backfills/{backfill}/resume`: resume a backfill.
pub(super) async fn resume(backfill: Path<u64>, write: WriteRequest) -> ApiResult {
    set_status(backfill, write, BackfillStatus::Going).await
}

/// `POST /v1/backfills/{backfill}/cancel`: cancel a backfill and its active runs.
pub(super) async fn cancel(backfill: Path<u64>, write: WriteRequest) -> ApiResult {
    set_status(backfill, write, BackfillStatus::Cancelled).await
}

async fn set_status(Path(id): Path<u64>, write: WriteRequest, to: BackfillStatus) -> ApiResult {
    let Attribution { by, reason } = write.read()?;
    let backfill = BackfillId(id);
    let command =
        SetBackfillStatus { backfill, to, word: quorate_model::Attribution { by, reason } };
    let done = write.commit(Ok(Command::SteerBackfill(command))).await?;
    Ok(done.on(Json(BackfillAccepted { id: backfill })))
}
