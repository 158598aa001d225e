//! Selects the dates of a backfill, each with its data interval and its time zone.

use std::sync::Arc;

use quorate_model::plan::{Dates, DueSchedule, Ticks};
use quorate_model::workflow::Definition;
use quorate_model::{BACKFILL_TIMES_MAX, BackfillTime, MAIN, Name, ScheduleId, State, UnixMs};
use quorate_wire::error::Code;
use quorate_wire::request::{BackfillTimes, CreateBackfillRequest};
use quorate_wire::time::now;
use quorate_wire::view::zone_of;
use serde_json::{Map, Value};

use super::backfill_times::{TimeRange, at_most, parse_times, past, selectable};
use crate::backend::StoreError;
use crate::resource::schedule::{dates_zone, missing_schedule, no_such_schedule, resolve};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The runs that a request selects.
pub(crate) struct Selection {
    pub(crate) version: u32,
    pub(crate) definition: Arc<Definition>,
    /// The parameters that apply unless the request overrides them.
    pub(crate) params: Value,
    /// Oldest first.
    pub(crate) instants: Vec<BackfillTime>,
    /// See [`BackfillRuns::timezones`](quorate_model::BackfillRuns::timezones).
    pub(crate) timezones: Vec<(UnixMs, Option<String>)>,
}

/// Like [`resolve`]. A bare name also stands for several schedules that all share their intervals.
pub(crate) fn resolve_shared(state: &State, id: &ScheduleId) -> ScheduleId {
    let all = state.latest_definition(&id.workflow).map_or(&[][..], |it| &it.schedules);
    match all.first().filter(|first| all.iter().all(|it| it.shares_with(first))) {
        Some(first) if id.name.as_str() == MAIN => {
            ScheduleId { name: first.name.clone(), ..id.clone() }
        }
        Some(_) | None => resolve(state, id),
    }
}

/// The times of one schedule. Every method blocks.
pub(crate) struct Scheduled<'a> {
    pub(crate) dates: &'a Dates<'a>,
    pub(crate) found: &'a DueSchedule,
    pub(crate) ticks: &'a Ticks<'a>,
    /// Whether to leave out the times of the schedules that share their intervals with it.
    pub(crate) is_alone: bool,
}

impl Scheduled<'_> {
    fn of(&self) -> (&Name, &Definition) {
        (&self.found.id.workflow, &self.found.definition)
    }

    fn is_shared(&self) -> bool {
        self.found.definition().is_some_and(|spec| *spec.shares_intervals)
    }

    pub(crate) fn within(&self, range: TimeRange) -> Result<Vec<BackfillTime>, ApiError> {
        if !self.is_shared() {
            return self.framed(
                &range.instants(self.ticks)?.into_iter().map(|time| time.at).collect::<Vec<_>>(),
            );
        }
        let (own, limit) = ((&self.found.id.name, self.is_alone), BACKFILL_TIMES_MAX + 1);
        let times = self.dates.shared_times(self.of(), own, range.half_open(), limit);
        let times = times.map_err(StoreError)?;
        at_most(times.len()).map(|()| times)
    }

    /// Gives sorted times their intervals. Without shared intervals, consecutive times have those of
    /// the newest schedule, so that a backfill can give the past other dates.
    fn framed(&self, times: &[UnixMs]) -> Result<Vec<BackfillTime>, ApiError> {
        let time = |&at: &UnixMs| {
            let own = past(self.ticks, at);
            if !self.is_shared() && times.binary_search(&own.since).is_ok() {
                return Ok(own);
            }
            let frame = self.dates.frame(self.of(), at, Some(&self.found.id.name));
            let since = frame.map_err(StoreError)?.since;
            Ok(if since == at && !self.is_shared() { own } else { BackfillTime { at, since } })
        };
        times.iter().map(time).collect()
    }
}

/// Notes the zone of a date, unless the date before it has the same.
fn add_zone(zones: &mut Vec<(UnixMs, Option<String>)>, at: UnixMs, zone: Option<String>) {
    if zones.last().and_then(|(_, last)| last.as_ref()) != zone.as_ref() {
        zones.push((at, zone));
    }
}

/// A request for a backfill. Every method blocks.
pub(crate) struct Request<'a> {
    pub(crate) app: &'a AppState,
    pub(crate) dates: &'a Dates<'a>,
    pub(crate) body: &'a CreateBackfillRequest,
    pub(crate) times: &'a BackfillTimes,
}

impl Request<'_> {
    /// `failed` holds the failed times of an earlier backfill.
    pub(crate) fn select(
        &self,
        id: &ScheduleId,
        failed: Option<Vec<BackfillTime>>,
    ) -> Result<Selection, ApiError> {
        match self.app.with_state(|state| DueSchedule::find(state, id)) {
            Some(found) => self.scheduled(&found, failed),
            None => self.unscheduled(id, failed),
        }
    }

    /// Returns the latest time that the request may select.
    fn horizon(&self) -> UnixMs {
        if self.times.future { UnixMs(u64::MAX) } else { now() }
    }

    fn scheduled(
        &self,
        found: &DueSchedule,
        failed: Option<Vec<BackfillTime>>,
    ) -> Result<Selection, ApiError> {
        let Self { dates, body, times, .. } = *self;
        let schedule = found.definition().ok_or_else(|| no_such_schedule(&found.id))?;
        let every = times.every.as_ref().filter(|_| *schedule.shares_intervals);
        if times.every.as_ref() != every || !times.dates.is_empty() {
            let why = format!(
                "applies only to a workflow without a schedule; select times of the schedule {} \
                 by a range or by instants",
                found.id
            );
            return Err(invalid(if times.dates.is_empty() { "every" } else { "dates" }, why));
        }
        let timing = selectable(found, times);
        let ticks = timing.ticks().map_err(|reason| ApiError::new(Code::Conflict, reason))?;
        let is_alone = body.schedule.as_ref().is_some_and(|id| id.name.as_str() != MAIN);
        let (own, zone) =
            (Scheduled { dates, found: &timing, ticks: &ticks, is_alone }, zone_of(schedule));
        let of_day = |day: TimeRange, text: &str| {
            let times = Vec::from_iter(own.within(day)?.into_iter().map(|time| time.at));
            let why =
                || invalid("instants", format!("the schedule has no scheduled times on {text}"));
            if times.is_empty() { Err(why()) } else { Ok(times) }
        };
        let range = || TimeRange::read(body, &zone, self.horizon());
        let instants = match (failed, every) {
            (Some(failed), _) => failed,
            (None, Some(every)) => range()?.every(every, &zone)?,
            (None, None) if body.instants.is_empty() => own.within(range()?)?,
            (None, None) => own.framed(&parse_times(
                ("instants", &body.instants),
                &zone,
                self.horizon(),
                of_day,
            )?)?,
        };
        let (version, definition) = (found.version, Arc::clone(&found.definition));
        let (params, mut timezones) = (schedule.params.value(), Vec::new());
        for time in &instants {
            let kept = dates.kept_zone((&found.id.workflow, &definition), time.at);
            add_zone(&mut timezones, time.at, kept.map_err(StoreError)?);
        }
        Ok(Selection { version, definition, params, instants, timezones })
    }

    fn unscheduled(
        &self,
        id: &ScheduleId,
        failed: Option<Vec<BackfillTime>>,
    ) -> Result<Selection, ApiError> {
        let (version, definition) = self.app.with_state(|state| {
            let found = state.workflows().get(&id.workflow);
            let found =
                found.filter(|found| found.schedules.is_empty() && id.name.as_str() == MAIN);
            let (number, version) = found.ok_or_else(|| missing_schedule(state, id))?.latest();
            Ok::<_, ApiError>((number, Arc::clone(state.definition(version.definition))))
        })?;
        let (mut instants, mut timezones) = (Vec::new(), Vec::new());
        for BackfillTime { at, since } in self.unscheduled_times((id, &definition), failed)? {
            if since < at && !definition.conventions.shares_timezone {
                instants.push(BackfillTime { at, since });
                continue;
            }
            let frame =
                self.dates.frame((&id.workflow, &definition), at, None).map_err(StoreError)?;
            instants.push(BackfillTime { at, since: if since < at { since } else { frame.since } });
            add_zone(&mut timezones, at, frame.timezone);
        }
        Ok(Selection {
            version,
            definition,
            params: Value::Object(Map::new()),
            instants,
            timezones,
        })
    }

    /// Returns the dates, with an interval only if the request states one.
    fn unscheduled_times(
        &self,
        (id, definition): (&ScheduleId, &Definition),
        failed: Option<Vec<BackfillTime>>,
    ) -> Result<Vec<BackfillTime>, ApiError> {
        let Self { body, times, .. } = *self;
        let (zone, horizon) = (dates_zone(self.app, definition), self.horizon());
        let is_triggered = definition.triggers.iter().any(|it| !it.source.upstreams().is_empty());
        let expected = |range: TimeRange| {
            let found =
                self.dates.expected(&id.workflow, range.half_open(), BACKFILL_TIMES_MAX + 1);
            let found = Vec::from_iter(found.map_err(StoreError)?.into_iter().rev());
            at_most(found.len()).map(|()| found)
        };
        let has_dates = !times.dates.is_empty() || !body.instants.is_empty();
        let has_range = body.from.is_some() || body.to.is_some();
        let mut named = match (failed, &times.every, has_dates) {
            (Some(failed), None, false) => return Ok(failed),
            (None, Some(every), false) => {
                return TimeRange::read(body, &zone, horizon)?.every(every, &zone);
            }
            (None, None, true) if !has_range => {
                // A day without a triggered date stands for its start.
                let of_day = |day: TimeRange, _: &str| {
                    let found = if is_triggered { expected(day)? } else { Vec::new() };
                    Ok(if found.is_empty() { vec![day.from] } else { found })
                };
                let mut named = parse_times(("dates", &body.instants), &zone, horizon, of_day)?;
                named.extend(parse_times(("dates", &times.dates), &zone, horizon, of_day)?);
                named
            }
            (None, None, false) if is_triggered => {
                expected(TimeRange::read(body, &zone, horizon)?)?
            }
            (None, None, false) => {
                let detail = format!(
                    "workflow {id} has no schedule; give an interval, as in `quorate backfill {id} \
                     --from 2026-11-01 --every 1d`, or a list of dates"
                );
                return Err(ApiError::new(Code::NoSuchSchedule, detail));
            }
            _ => {
                let why = "set only one of dates, failed_of, and a range with every";
                return Err(invalid(if has_dates { "dates" } else { "every" }, why));
            }
        };
        named.sort_unstable();
        named.dedup();
        Ok(named.into_iter().map(|at| BackfillTime { at, since: at }).collect())
    }
}
