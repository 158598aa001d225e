//! Backfills: runs for past scheduled times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use quorate_model::command::{BackfillSegment, SetBackfillStatus, StartBackfill};
use quorate_model::format::Since;
use quorate_model::plan::{Dates, DueSchedule, dependent_workflows, select_tasks};
use quorate_model::workflow::{Definition, ScheduleDefinition};
use quorate_model::{
    Backfill, BackfillId, BackfillRuns, BackfillStatus, BackfillTime, Command, Json as ModelJson,
    Name, Reply, ScheduleId, State, UnixMs, Variant,
};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{
    Attribution, BackfillTimes, CreateBackfillRequest, DependentValues, Order, RunSettings,
};
use quorate_wire::time::{Time, now};
use quorate_wire::view::{BackfillAccepted, BackfillView, ScheduledTimeView, zone_of};
use serde_json::{Map, Value};

use crate::planning::backfill_dates::{Request, Scheduled, Selection, resolve_shared};
use crate::planning::backfill_times::{TimeRange, at_most, selectable};
use crate::planning::consent::Consent;
use crate::planning::document::blocking;
use crate::planning::followers::{self, Planned};
use crate::planning::issue::drop_accepted;
use crate::planning::issue::refused;
use crate::planning::link::{Link, LinkKind};
use crate::planning::params::with_params;
use crate::planning::repair::backfill::{self, Repeats, Wanted};
use crate::planning::repair::triggered;
use crate::planning::safeguard::Safeguard;
use crate::planning::settings::{self, Adjusted};
use crate::planning::{backfill_check, date_check};
use crate::resource::date::BackendDates;
use crate::resource::run::check_priority;
use crate::resource::schedule::dates_zone;
use crate::server::body::{invalid, read_three};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let before = position.and_then(|position| Some(u64::from_be_bytes(position.try_into().ok()?)));
    let before = BackfillId(before.unwrap_or(u64::MAX));
    let index = context.refresh_list(query, Topic::Schedules).await?;
    let (mut rest, all): (Vec<(BackfillId, Arc<Backfill>)>, usize) =
        context.app.with_state(|state| {
            let all = state.backfills().iter().rev();
            let all = all.filter(|(_, found)| context.caller.lists(&found.schedule.workflow));
            let rest = all.clone().filter(|(id, _)| **id < before).take(limit + 1);
            (rest.map(|(&id, found)| (id, Arc::clone(found))).collect(), all.count())
        });
    let is_last = rest.len() <= limit;
    rest.truncate(limit);
    let end = rest.last().filter(|_| !is_last).map(|(last, _)| last.0.to_be_bytes());
    let views = rest.iter().map(|(id, found)| BackfillView::of(*id, found)).collect();
    let total = query.total(|| all)?;
    Ok(found(index, &Page { total, ..query.page(views, end.as_ref().map(|end| &end[..])) }))
}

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

pub(super) async fn create(write: WriteRequest) -> ApiResult {
    let query = write.context.query(&["dry_run"])?;
    let is_dry = query.flag("dry_run")?;
    let (mut body, times, settings): (CreateBackfillRequest, BackfillTimes, _) =
        read_three(write.text()?.as_bytes())?;
    check_priority(times.priority)?;
    body.schedule = body.schedule.map(|id| write.context.caller.namespace().resolve_schedule(&id));
    write.context.caller.check_backfill_request(&write.context.app, &body).await?;
    write.context.app.backend.catch_up().await?;
    let (has_dependents, context) = (body.dependents, write.context.clone());
    let is_separate = times.separate_date || body.failed_of.is_some();
    let consent = Consent { keeps: times.keep_results, allows: times.repeat_successes || is_dry };
    let wanted = match body.failed_of {
        _ if consent.keeps => Wanted::Rest,
        Some(_) => Wanted::Failures,
        None => Wanted::All,
    };
    let (mut planned, repeats) = blocking(move || {
        let mut planned = plan(&context, body, &times, &settings);
        let repeats = planned.as_mut().ok().map(|it| backfill::review(&context, it, wanted));
        match repeats.transpose() {
            Ok(repeats) => (planned, repeats.unwrap_or_default()),
            Err(failure) => (Err(failure), Repeats::new()),
        }
    })
    .await?;
    if let Ok(start) = &planned
        && let Err(refusal) =
            backfill_check::values(&write.context, &start.first, is_separate).await
    {
        planned = Err(refusal);
    }
    let repeated = consent.check(repeats.values().flatten().cloned().collect());
    let planned = planned.and_then(|start| Ok((start, repeated?)));
    if is_dry {
        let times = scheduled_times(&write.context, &planned?.0, &repeats);
        return Ok(Json(Page::whole(times)).into_response());
    }
    let warnings = match &planned {
        Ok((start, repeated)) => {
            let mut all = repeated.clone();
            all.extend(backfill_check::warnings(&write.context, &start.first).await);
            if has_dependents {
                all.extend(backfill_check::behind_triggers(&write.context, start));
            }
            let (name, version) = (&start.first.schedule.workflow, start.first.version);
            if let Some(definition) =
                write.context.app.with_state(|state| state.version_definition(name, version))
            {
                drop_accepted(&mut all, &definition.source);
            }
            all
        }
        Err(_) => Vec::new(),
    };
    let command = planned.map(|(start, _)| Command::StartBackfill(Box::new(start)));
    let done = write.commit(command).await?;
    let Reply::BackfillStarted { backfill } = done.reply else { return Err(done.unexpected()) };
    // A repeated request would be warned about its own runs.
    let warnings = if done.replayed { Vec::new() } else { warnings };
    Ok(done.on((StatusCode::CREATED, Json(BackfillAccepted { id: backfill, warnings }))))
}

/// Lists a backfill's scheduled times. Each names its schedule if there are several schedules.
fn scheduled_times(
    context: &RequestContext,
    start: &StartBackfill,
    repeats: &Repeats,
) -> Vec<ScheduledTimeView> {
    let app = &context.app;
    let portions = std::iter::once(&start.first).chain(&start.dependents);
    let times = portions.flat_map(|portion| {
        let id = &portion.schedule;
        let found = app.with_state(|state| DueSchedule::find(state, id));
        let latest = app.with_state(|state| state.latest_definition(&id.workflow).cloned());
        let latest = latest.unwrap_or_default();
        let zone = found.and_then(|found| found.definition().map(zone_of));
        let zone = zone.unwrap_or_else(|| dates_zone(app, &latest));
        let executes = |task: &Name| {
            let at = latest.position(task.as_str()).and_then(|at| u32::try_from(at).ok());
            at.is_some_and(|at| !portion.runs.excluded.contains(&at))
        };
        let has_overrides = !portion.vars.is_empty();
        let run = Planned { workflow: &id.workflow, executes: &executes, has_overrides };
        let is_saved = portion.runs.variant != Some(Variant::Simulated);
        let triggers = if is_saved { followers::of(context, &run) } else { Vec::new() };
        let schedule = (!start.dependents.is_empty()).then_some(id);
        let view = |&BackfillTime { at, since }: &BackfillTime| ScheduledTimeView {
            data_since: (since < at).then_some(Time(since)),
            triggers: triggers.clone(),
            repeats: repeats.get(&(id.workflow.clone(), at)).cloned().unwrap_or_default(),
            ..ScheduledTimeView::of(at, &zone).of_schedule(schedule)
        };
        portion.instants.iter().map(view).collect::<Vec<_>>()
    });
    times.collect()
}

fn find_repeatable(app: &AppState, id: BackfillId) -> Result<Arc<Backfill>, ApiError> {
    let found = find(app, id)?;
    if found.repair.is_some() {
        return Err(invalid("failed_of", "names a repair; run `quorate repair` again instead"));
    }
    if found.runs.variant.is_some() || !found.runs.excluded.is_empty() {
        let why = "names a backfill with its own tasks or settings; retry its failed runs instead";
        return Err(invalid("failed_of", why));
    }
    Ok(found)
}

/// Validates the request against the current workflow and builds the command.
fn plan(
    context @ RequestContext { app, caller, .. }: &RequestContext,
    body: CreateBackfillRequest,
    times: &BackfillTimes,
    settings: &RunSettings,
) -> Result<StartBackfill, ApiError> {
    let earlier = body.failed_of.map(|id| find_repeatable(app, id)).transpose()?;
    let schedule: ScheduleId = match &earlier {
        Some(earlier) => earlier.schedule.clone(),
        None => {
            let id = body.schedule.as_ref();
            let id =
                id.ok_or_else(|| invalid("schedule", "is required unless failed_of is set"))?;
            app.with_state(|state| resolve_shared(state, id))
        }
    };
    let failed = earlier.as_ref().map(|earlier| {
        let at = |&position: &u32| earlier.instants.get(position as usize).copied();
        let mut failed: Vec<BackfillTime> = earlier.failed.iter().filter_map(at).collect();
        failed.sort_unstable_by_key(|time| time.at);
        failed
    });
    let source = BackendDates(&*app.backend);
    let dates = Dates::new(&source);
    let Selection { version, definition, params, mut instants, timezones } =
        Request { app, dates: &dates, body: &body, times }.select(&schedule, failed)?;
    let is_descending = body.order == Order::Descending;
    if is_descending {
        instants.reverse();
    }
    if instants.is_empty() {
        let detail = format!("{schedule} has no scheduled times in this range");
        return Err(ApiError::new(Code::NoSuchInstant, detail));
    }
    let dated = instants.iter().map(|time| time.at).filter(|_| earlier.is_none());
    let supplied = triggered::params(context, (&schedule.workflow, &definition), dated)?;
    let params = earlier.as_ref().map_or(params, |earlier| earlier.params.value());
    let merged = |own| {
        merge_params(body.params.clone(), &definition, own, settings).map(|it| ModelJson::new(&it))
    };
    let each = supplied
        .into_iter()
        .flatten()
        .map(|it| merged(it.into()))
        .collect::<Result<Vec<_>, _>>()?;
    let params = each.first().cloned().map_or_else(|| merged(params), Ok)?;
    let guard = Safeguard { app, caller };
    let mut vars = earlier.map(|earlier| earlier.vars.0.clone()).unwrap_or_default();
    let given = times.vars.iter();
    vars.extend(given.map(|(name, value)| (name.clone(), ModelJson::new(value))));
    let first = BackfillSegment::new(schedule, version, instants, params);
    let options = Since(date_check::options(times.replace, times.ignore_upstream));
    let mut first = BackfillSegment { vars: Since(vars), options, ..first };
    first.runs.0.timezones = Since(timezones);
    let mut first = checked(guard, first, &definition, (settings, times.priority))?;
    backfill::set_params(context, &mut first, (each, times.keep_results))?;
    let dependents = if body.dependents {
        caller.check_dependents(app, &first.schedule.workflow)?;
        dependents((guard, &dates), &first, (settings, times), is_descending)?
    } else {
        Vec::new()
    };
    let word = quorate_model::Attribution { by: body.by, reason: body.reason };
    Ok(StartBackfill { first, dependents, parallel: body.parallel.unwrap_or(1), word })
}

/// Overrides the default parameters with the requested ones.
fn merge_params(
    given: Map<String, Value>,
    definition: &Definition,
    mut params: Value,
    settings: &RunSettings,
) -> Result<Value, ApiError> {
    if let Some(params) = params.as_object_mut() {
        params.retain(|name, _| !settings.dated_params.templates.contains_key(name));
    }
    for (name, value) in given {
        // Strings are converted to the parameter's type, as on the command line.
        let value = match value.as_str() {
            Some(text) => quorate_spec::coerce(definition, &name, text)
                .map_err(|found| refused(vec![found]))?,
            None => value,
        };
        params[name] = value;
    }
    Ok(params)
}

/// Lists the scheduled times of other workflows in the namespace that wait for those of `first`,
/// directly or indirectly.
fn dependents(
    (guard, dates): (Safeguard<'_>, &Dates<'_>),
    first: &BackfillSegment,
    (settings, request): (&RunSettings, &BackfillTimes),
    is_descending: bool,
) -> Result<Vec<BackfillSegment>, ApiError> {
    let of = &first.schedule.workflow;
    let times: BTreeSet<UnixMs> = first.instants.iter().map(|time| time.at).collect();
    let mut backfilled = BTreeMap::from([(of.clone(), times)]);
    let found: Vec<DueSchedule> = guard.app.with_state(|state| {
        let names =
            dependent_workflows(state, of).into_iter().filter(|name| name.is_in(&of.namespace()));
        let ids = names.flat_map(|workflow| {
            let schedules = state.workflows().get(&workflow).map(|found| found.schedules.keys());
            let id = |name: &Name| ScheduleId { workflow: workflow.clone(), name: name.clone() };
            schedules.into_iter().flatten().map(id).collect::<Vec<_>>()
        });
        ids.filter_map(|id| DueSchedule::find(state, &id)).collect()
    });
    let values = request.dependent_values.iter();
    let values: BTreeMap<_, _> =
        values.map(|(it, own)| (of.namespace().resolve(it), own)).collect();
    if let Some(name) = values.keys().find(|name| !found.iter().any(|it| it.id.workflow == **name))
    {
        let why = format!("{name} is not a scheduled workflow that depends on {of}");
        return Err(invalid("dependent_values", why));
    }
    let mut portions = Vec::new();
    for one in &found {
        // The first of the schedules that share their intervals has the times of all.
        let is_head = |it: &&ScheduleDefinition| it.head(&one.definition.schedules).name == it.name;
        let Some(schedule) = one.definition().filter(is_head) else { continue };
        let timing = selectable(one, request);
        let Ok(ticks) = timing.ticks() else { continue };
        let own = Scheduled { dates, found: &timing, ticks: &ticks, is_alone: false };
        let (mut instants, mut waits) = (Vec::new(), BTreeSet::new());
        for link in Link::all(&one.definition) {
            let LinkKind::Wait(task, _) = link.kind else { continue };
            let times = backfilled.get(&link.upstream).filter(|_| link.upstream != one.id.workflow);
            let Some(times) = times else { continue };
            let range = link.readers(times);
            let mut near = own.within(TimeRange { from: range.start, to: range.end.min(now()) })?;
            near.retain(|time| link.reads(time.at, time.since, times));
            waits.extend(u32::try_from(task).ok().filter(|_| !near.is_empty()));
            instants.extend(near);
        }
        // Windows may overlap.
        instants.sort_unstable_by_key(|time| time.at);
        instants.dedup_by_key(|time| time.at);
        if is_descending {
            instants.reverse();
        }
        if instants.is_empty() {
            continue;
        }
        at_most(instants.len())?;
        if !request.direct_only {
            let times = instants.iter().map(|time| time.at);
            backfilled.entry(one.id.workflow.clone()).or_default().extend(times);
        }
        let own = values.get(&one.id.workflow).map(|&it| it.clone()).unwrap_or_default();
        let tasks = if request.from_waits { starting_at(&one.definition, &waits) } else { vec![] };
        let settings = dependent_settings(settings, &own, tasks);
        let params = merge_params(own.params, &one.definition, schedule.params.value(), &settings)?;
        let mut vars = first.vars.clone();
        vars.0.extend(own.vars.into_iter().map(|(name, it)| (name, quorate_model::Json::new(&it))));
        let params = quorate_model::Json::new(&params);
        let portion = BackfillSegment::new(one.id.clone(), one.version, instants, params);
        let portion = BackfillSegment { vars, options: first.options, ..portion };
        portions.push(checked(guard, portion, &one.definition, (&settings, request.priority))?);
    }
    Ok(portions)
}

/// Replaces the settings that name tasks or parameters of the first workflow.
fn dependent_settings(
    first: &RunSettings,
    own: &DependentValues,
    tasks: Vec<String>,
) -> RunSettings {
    let mut settings = first.clone();
    (settings.tasks, settings.group, settings.environment) = (tasks, None, None);
    settings.placeholders.clone_from(&own.placeholders);
    settings.dated_params.clone_from(&own.dated_params);
    settings.user.iter_mut().for_each(|user| user.except.clear());
    settings
}

/// Lists the tasks at `starts` with their downstream tasks, or nothing if that is every task.
fn starting_at(definition: &Definition, starts: &BTreeSet<u32>) -> Vec<String> {
    let ranges = starts.iter().filter_map(|&at| select_tasks(definition, Some(at), None));
    let excluded = ranges.map(|it| it.ended.iter().map(|it| it.task).collect::<BTreeSet<_>>());
    let excluded = excluded.reduce(|all, next| &all & &next).unwrap_or_default();
    if excluded.is_empty() {
        return Vec::new();
    }
    let tasks = (0..).zip(&definition.tasks);
    let chosen = tasks.filter(|(at, task)| task.hook.is_none() && !excluded.contains(at));
    chosen.map(|(_, task)| task.id.to_string()).collect()
}

/// Gives the request's settings to a segment, and checks the result.
fn checked(
    guard: Safeguard<'_>,
    mut segment: BackfillSegment,
    stored: &Definition,
    (settings, priority): (&RunSettings, Option<i32>),
) -> Result<BackfillSegment, ApiError> {
    let Adjusted { runs, changed } =
        settings::apply(guard, &segment.schedule.workflow, stored, settings)?;
    segment.runs.0 = BackfillRuns { priority, timezones: segment.runs.timezones.clone(), ..runs };
    segment.changed.0 = changed.map(Box::new);
    check(guard, &segment, segment.changed.as_deref().unwrap_or(stored))?;
    Ok(segment)
}

/// Checks that the first run could start, so that invalid parameters are reported now.
fn check(
    guard: Safeguard<'_>,
    segment: &BackfillSegment,
    definition: &Definition,
) -> Result<(), ApiError> {
    let BackfillSegment { schedule: ScheduleId { workflow, .. }, params, instants, .. } = segment;
    let Some(first) = instants.first() else { return Ok(()) };
    if !instants.is_sorted_by_key(|time| time.at)
        && let Some(task) = definition.tasks.iter().find(|task| task.past.is_some())
    {
        let why = format!(
            "task {} of {workflow} depends on its past; run the oldest date first",
            task.id
        );
        return Err(invalid("order", why));
    }
    let given = params.value().as_object().cloned().unwrap_or_default();
    let in_zone = definition.in_zone(segment.runs.timezone(first.at));
    let start = with_params(
        guard.app,
        segment.start_at(*first),
        in_zone.as_ref().unwrap_or(definition),
        &given,
    );
    let start = start.map_err(refused)?;
    guard.check_scripts(&start.source)?;
    guard.check_start(&start, definition, None)
}

pub(super) async fn pause(backfill: Path<u64>, write: WriteRequest) -> ApiResult {
    set_status(backfill, write, BackfillStatus::Paused).await
}

pub(super) async fn resume(backfill: Path<u64>, write: WriteRequest) -> ApiResult {
    set_status(backfill, write, BackfillStatus::Going).await
}

pub(super) async fn cancel(backfill: Path<u64>, write: WriteRequest) -> ApiResult {
    set_status(backfill, write, BackfillStatus::Cancelled).await
}

async fn set_status(Path(id): Path<u64>, write: WriteRequest, to: BackfillStatus) -> ApiResult {
    let Attribution { by, reason } = write.read()?;
    write.context.app.backend.catch_up().await?;
    let backfill = write.context.app.with_state(|state| current_part(state, BackfillId(id)));
    let command =
        SetBackfillStatus { backfill, to, word: quorate_model::Attribution { by, reason } };
    let done = write.commit(Ok(Command::SteerBackfill(command))).await?;
    Ok(done.on(Json(BackfillAccepted { id: backfill, warnings: Vec::new() })))
}

/// Returns the first unfinished backfill of a repair, so that one id controls the whole repair.
fn current_part(state: &State, id: BackfillId) -> BackfillId {
    let next = |id: &BackfillId| {
        let found = state.backfills().get(id)?;
        found.next.filter(|_| found.repair.is_some() && found.is_finished())
    };
    std::iter::successors(Some(id), next).last().unwrap_or(id)
}
