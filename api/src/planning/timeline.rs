//! The place of a new run or a new version on its workflow's timeline.

use std::sync::Arc;

use quorate_model::command::StartRun;
use quorate_model::plan::{Ticks, interval_reader, needs_interval, window_ranges};
use quorate_model::workflow::{Definition, ScheduleDefinition};
use quorate_model::{DateState, DurationMs, Name, Restart, ScheduleId, UnixMs, calendar};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::time::now;

use super::issue::{drop_accepted, refuse_mistakes, warning};
use super::params::with_params;
use crate::resource::date;
use crate::resource::schedule::{dates_zone, point, zone_named};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The value of `logical_time` that stands for the newest scheduled date.
const LAST: &str = "last";

/// The newest dates among which a failed past is sought.
const PAST_DATES_MAX: usize = 1_000;

/// The date of a manual run.
pub(crate) struct Placed {
    pub(crate) at: UnixMs,
    pub(crate) since: UnixMs,
    /// See [`Frame::timezone`](quorate_model::plan::Frame::timezone).
    pub(crate) timezone: Option<String>,
}

/// Reads the `logical_time` of a request, and gives that date its interval and zone.
pub(crate) async fn place(
    app: &Arc<AppState>,
    (name, definition): (&Name, &Arc<Definition>),
    schedule: Option<&Name>,
    text: Option<&str>,
) -> Result<Placed, ApiError> {
    let usual = app.with_state(|state| state.zone_of(definition).map(str::to_owned));
    let usual = usual.filter(|_| definition.takes_zone());
    let is_plain = definition.schedules.is_empty() && definition.triggers.is_empty();
    let at = match text {
        None => {
            let at = now();
            return Ok(Placed { at, since: at, timezone: usual });
        }
        Some(LAST) => last(app, (name, definition), schedule, now()).await?.ok_or_else(|| {
            invalid("logical_time", format!("{name} has no past scheduled time; give a date"))
        })?,
        Some(text) => {
            let at = point("logical_time", text, dates_zone(app, definition).unix_ms(text))?;
            let is_day = text.parse::<jiff::civil::Date>().is_ok_and(|day| day.to_string() == text);
            if is_day && !is_plain {
                of_day(app, (name, definition), schedule, at).await?
            } else {
                at
            }
        }
    };
    let (name, definition, schedule) = (name.clone(), Arc::clone(definition), schedule.cloned());
    match date::read(app, move |it| it.frame((&name, &definition), at, schedule.as_ref())).await {
        Ok(frame) => Ok(Placed { at, since: frame.since, timezone: frame.timezone }),
        // Such a workflow can start while the history is under repair.
        Err(_) if is_plain => Ok(Placed { at, since: at, timezone: usual }),
        Err(error) => Err(error),
    }
}

/// Returns the scheduled time of the day that begins at `start`, if it has exactly one.
async fn of_day(
    app: &Arc<AppState>,
    workflow: (&Name, &Arc<Definition>),
    schedule: Option<&Name>,
    start: UnixMs,
) -> Result<UnixMs, ApiError> {
    let zone = app.with_state(|state| state.zone_of(workflow.1).map(str::to_owned));
    let day =
        window_ranges("same_day", start, start, zone.as_deref()).pop().unwrap_or(start..start);
    let within = async |end: UnixMs| {
        let found = last(app, workflow, schedule, UnixMs(end.0.saturating_sub(1))).await;
        found.map(|at| at.filter(|at| *at >= start))
    };
    Ok(match within(day.end).await? {
        Some(at) if within(at).await?.is_none() => at,
        Some(_) | None => start,
    })
}

/// Returns the newest time up to `until` at which a workflow was due, or one of its schedules.
async fn last(
    app: &Arc<AppState>,
    (name, definition): (&Name, &Arc<Definition>),
    schedule: Option<&Name>,
    until: UnixMs,
) -> Result<Option<UnixMs>, ApiError> {
    let end = until.after(DurationMs(1));
    let is_stored = app.with_state(|state| {
        state.latest_definition(name).is_some_and(|it| it.schedules == definition.schedules)
    });
    if is_stored && (schedule.is_none() || definition.schedules.len() == 1) {
        let name = name.clone();
        return date::read(app, move |dates| Ok(dates.expected(&name, UnixMs(0)..end, 1)?.pop()))
            .await;
    }
    let all = &definition.schedules;
    let calendars = app.with_state(|state| state.calendars_for(&definition.namespace, all));
    let times = all.iter().filter(|it| schedule.is_none_or(|name| it.name == *name)).map(|spec| {
        let days = spec.calendar.as_ref().and_then(|name| calendar(&calendars, name.as_str()));
        Ticks::of(spec, days).ok()?.previous(end).filter(|&at| Some(at) >= spec.start)
    });
    Ok(times.max().flatten())
}

/// Names the part of a run that reads its data interval, if the run has none.
fn reader(app: &AppState, start: &StartRun, definition: &Definition) -> Option<String> {
    if start.trigger.since(start.logical_time) < start.logical_time {
        return None;
    }
    let is_certain = definition.conventions.hides_empty_interval;
    if let Some(task) = interval_reader(definition, &start.head_start, is_certain) {
        return Some(format!("task {}", task.id));
    }
    let used = start.params.value().as_object().cloned()?;
    let mut params = definition.params.iter().filter(|(_, param)| {
        param.default.as_ref().is_some_and(|it| it.value().as_str().is_some_and(needs_interval))
    });
    let (name, _) = params.find(|(name, _)| {
        let mut given = used.clone();
        let value = given.remove(name.as_str());
        let by_default = with_params(app, start.clone(), definition, &given);
        by_default.is_ok_and(|it| it.params.value().get(name.as_str()) == value.as_ref())
    })?;
    Some(format!("parameter {name}"))
}

/// Refuses a run that must read a data interval and has none.
pub(crate) async fn check_interval(
    app: &Arc<AppState>,
    start: &StartRun,
    definition: &Arc<Definition>,
    option: &str,
) -> Result<(), ApiError> {
    if !definition.conventions.hides_empty_interval {
        return Ok(());
    }
    let Some(reader) = reader(app, start, definition) else { return Ok(()) };
    let (name, zone) = (start.source.name(), dates_zone(app, definition));
    let help = match last(app, (name, definition), None, now()).await.ok().flatten() {
        Some(at) if option == "--at" => {
            format!("give scheduled times, such as --at {}", zone.date_time(at.0))
        }
        Some(at) => format!(
            "to run the newest scheduled date, {}, pass {option} last",
            zone.date_time(at.0)
        ),
        None => format!("give it one with `quorate backfill {name} --every 1d --from DATE`"),
    };
    let detail = format!("{reader} reads the data interval, but this run would have none; {help}");
    Err(ApiError::new(Code::Validation, detail))
}

/// Says which schedules keep their old time for now. Call this before the version is stored.
pub(crate) async fn moved_days(
    app: &Arc<AppState>,
    name: &Name,
    definition: &Definition,
) -> Vec<ValidationIssue> {
    if app.with_state(|state| {
        state.latest_definition(name).is_none_or(|it| it.schedules == definition.schedules)
    }) {
        return Vec::new();
    }
    let (of, next) = (name.clone(), definition.schedules.clone());
    let moves = date::read(app, move |dates| Ok(dates.deferred_moves((&of, &next), now())));
    let moves = moves.await.unwrap_or_default();
    let describe = |(spec, kept, first): (ScheduleDefinition, UnixMs, Option<UnixMs>)| {
        let zone = zone_named(spec.timezone.as_deref());
        let id = ScheduleId { workflow: name.clone(), name: spec.name };
        let first = first.map(|at| format!(", and has its new time from {}", zone.date_time(at.0)));
        let message = format!(
            "schedule {id} keeps the time {}{}",
            zone.date_time(kept.0),
            first.unwrap_or_default()
        );
        warning(Warning::MovedSchedule, message, "each day, week or month has one run".to_owned())
    };
    let mut notes: Vec<_> = moves.into_iter().map(describe).collect();
    if !notes.is_empty() {
        drop_accepted(&mut notes, &definition.source);
    }
    notes
}

/// Refuses to create a workflow again whose schedule would repeat the day of its last run.
pub(crate) async fn check_recreated(
    app: &Arc<AppState>,
    name: &Name,
    definition: &Definition,
) -> Result<(), ApiError> {
    if definition.schedules.is_empty() {
        return Ok(());
    }
    let (of, schedules) = (name.clone(), definition.schedules.clone());
    let found = date::read(app, move |dates| {
        let each = schedules.iter().map(|spec| {
            let zone = zone_named(spec.timezone.as_deref());
            let found = dates.repeated_unit(&of, spec, now())?;
            Ok(found.map(|(unit, end)| (unit, zone.date_time(end.0))))
        });
        each.filter_map(Result::transpose).next().transpose()
    });
    // A workflow can be created while the history is under repair.
    let mistake = found.await.unwrap_or_default().map(|(unit, end)| {
        let message =
            format!("{name} ran for the {unit} before it was deleted, and would run again");
        warning(Warning::RepeatedDay, message, format!("give its schedule `start: {end}`"))
    });
    refuse_mistakes(mistake, &definition.source)
}

/// Refuses a version in which a new task with `depends_on_past` replaces one that has failed. The new
/// task would have no past, and would start at once.
pub(crate) async fn check_past(
    app: &Arc<AppState>,
    name: &Name,
    (stored, new): (&Definition, &Definition),
) -> Result<(), ApiError> {
    let only_in = |one: &Definition, other: &Definition| {
        let tasks = one.tasks.iter().filter(|it| it.past.is_some());
        let is_lacking = |id: &&Name| {
            let mut aliases = one.task_aliases.iter().filter(|(_, own)| own == id).map(|it| it.0);
            other.position(id.as_str()).is_none()
                && aliases.all(|it| other.position(it.as_str()).is_none())
        };
        Vec::from_iter(tasks.map(|it| &it.id).filter(is_lacking).cloned())
    };
    let (removed, added) = (only_in(stored, new), only_in(new, stored));
    let Some(added) = added.first().filter(|_| !removed.is_empty()) else { return Ok(()) };
    let of = name.clone();
    let failed = date::read(app, move |dates| {
        let recent = dates.with_runs(&of, UnixMs(0)..UnixMs(u64::MAX), PAST_DATES_MAX)?;
        Ok(removed.into_iter().find(|id| {
            // The dates after a failure wait for it.
            let mut states = recent.iter().filter_map(|date| Some(date.task(id.as_str())?.state));
            states.find(|it| matches!(it, DateState::Failed | DateState::Succeeded))
                == Some(DateState::Failed)
        }))
    });
    let mistake = failed.await?.map(|old| {
        let message =
            format!("task {added} is new, so it would not wait for the failed date of task {old}");
        warning(Warning::BypassedPast, message, format!("add `renamed_from: {old}` to it"))
    });
    refuse_mistakes(mistake, &new.source)
}

/// Refuses a version whose task would repeat the work behind its cursor. Only the author knows
/// whether new values select other data.
pub(crate) fn check_cursors(app: &AppState, name: &Name, new: &Definition) -> Result<(), ApiError> {
    let mistake = app.with_state(|state| state.restarted_cursor(name, new)).map(|restart| {
        let (message, help) = match restart {
            Restart::Replaced { task, old } => (
                format!(
                    "task {task} is new, so it would not continue from the cursor of task {old}"
                ),
                format!("add `renamed_from: {old}` to it"),
            ),
            Restart::OtherParams { task, position } => (
                format!(
                    "task {task} gets other parameters, so it would not continue from its cursor"
                ),
                match position {
                    Some(at) => format!(
                        "first run `quorate cursor reset {name} {task}`, with `--to` and the \
                         position {} to continue",
                        at.as_str()
                    ),
                    None => "keep the old values".to_owned(),
                },
            ),
        };
        warning(Warning::RestartedCursor, message, help)
    });
    refuse_mistakes(mistake, &new.source)
}

/// Refuses a version that removes the task of a trigger, unless its workflow `is_replaced` too.
pub(crate) fn check_triggers(
    app: &AppState,
    (name, definition): (&Name, &Definition),
    is_replaced: impl Fn(&Name) -> bool,
) -> Result<(), ApiError> {
    let mistakes = app.with_state(|state| {
        let has = |version: &Definition, task: &Name| version.position(task.as_str()).is_some();
        let is_removed = |task: &&Name| {
            !has(definition, task) && state.latest_definition(name).is_some_and(|it| has(it, task))
        };
        let orphans = state.triggers_on(name).filter(|(other, _)| !is_replaced(other));
        let mistakes = orphans.filter_map(|(other, spec)| {
            let task = spec.task.as_ref().filter(is_removed)?;
            let is_own = other.is_in(&definition.namespace);
            let other = if is_own { other.as_str() } else { "a workflow of another namespace" };
            let message =
                format!("{other} is triggered by task {task} of {name}, which this file removes");
            Some(warning(
                Warning::MissingUpstream,
                message,
                "apply both workflows together".to_owned(),
            ))
        });
        mistakes.collect::<Vec<_>>()
    });
    refuse_mistakes(mistakes, &definition.source)
}
