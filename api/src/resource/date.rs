//! Reads the state of a workflow's logical dates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use quorate_expression::Zone;
use quorate_model::plan::{self, DateSource, Dates};
use quorate_model::{
    ArchivedRun, Date, DateState, Name, RunId, RunRecord, ScheduleId, State, UnixMs,
};
use quorate_wire::error::Code;
use quorate_wire::time::now;
use quorate_wire::view::DayDatesView;

use super::schedule;
use crate::backend::{Backend, StoreError};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::{ApiError, bad_query, no_such_workflow};
use crate::server::request::Query;

/// A request examines at most this many dates: more than a year of hourly ones.
const EXAMINED_MAX: usize = 10_000;

/// A request holds at most this many dates, and about this many task states, at a time.
pub(crate) const BATCH_DATES_MAX: usize = 1_000;
const BATCH_TASKS_MAX: usize = 100_000;

/// A backend's state and history, for [`Dates`].
pub(crate) struct BackendDates<'a>(pub(crate) &'a dyn Backend);

impl DateSource for BackendDates<'_> {
    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        self.0.with_state(read);
    }

    fn archived(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        dates_max: usize,
    ) -> Result<Vec<RunRecord>, String> {
        self.0.date_records(workflow, range, dates_max).map_err(|error| error.0)
    }

    fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        let mut live = None;
        self.0.with_state(&mut |state| live = state.live_run(id));
        live.map_or_else(|| self.0.finished_run(id), |run| Ok(Some(run))).map_err(|error| error.0)
    }
}

const STALE: &str = "stale";

/// The `state` filter of a list of dates.
pub(crate) struct States(Vec<&'static str>);

impl States {
    pub(crate) fn of(query: Query<'_>) -> Result<Self, ApiError> {
        let known = [&DateState::ALL.map(DateState::text)[..], &[STALE]].concat();
        let parse = |text: &str| {
            let unknown = || format!("unknown state {text:?}; use one of {}", known.join(", "));
            let found = known.iter().copied().find(|it| *it == text);
            found.ok_or_else(|| bad_query("state", unknown()))
        };
        query.all("state").map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_stale(&self) -> bool {
        self.0.contains(&STALE)
    }

    pub(crate) fn accepts(&self, date: &Date) -> bool {
        self.is_empty()
            || self.0.contains(&date.state.text())
            || self.has_stale() && date.is_stale()
    }
}

/// Reads the dates of a workflow in batches, newest first.
pub(crate) struct Cursor {
    workflow: Name,
    pub(crate) zone: Zone,
    /// The dates that remain.
    pub(crate) range: Range<UnixMs>,
    /// The scheduled times that count as missing if they have no run.
    expected: Range<UnixMs>,
    pub(crate) batch_max: usize,
    examined: usize,
    /// Cleared when a search for stale dates reaches its limit.
    pub(crate) searches_upstream: bool,
}

impl Cursor {
    pub(crate) fn new(app: &AppState, workflow: &Name) -> Result<Self, ApiError> {
        let cursor = app.with_state(|state| {
            let stored = state.workflows().get(workflow)?;
            let definition = state.definition(stored.latest().1.definition);
            let created_at = stored.versions.values().next()?.created_at;
            Some(Self {
                workflow: workflow.clone(),
                zone: schedule::zone_named(state.zone_of(definition)),
                range: UnixMs(0)..UnixMs(u64::MAX),
                expected: created_at..now(),
                batch_max: (BATCH_TASKS_MAX / definition.tasks.len().max(1))
                    .clamp(1, BATCH_DATES_MAX),
                examined: 0,
                searches_upstream: true,
            })
        });
        cursor.ok_or_else(|| no_such_workflow(workflow))
    }

    pub(crate) fn narrow(&mut self, query: Query<'_>) -> Result<(), ApiError> {
        let bound = |name: &str, read: fn(&Zone, &str) -> Option<u64>| {
            let invalid = |text| {
                bad_query(
                    name,
                    format!("invalid date {text:?}; use 2026-11-20 or 2026-11-20T09:30"),
                )
            };
            query.one(name)?.map(|it| read(&self.zone, it).ok_or_else(|| invalid(it))).transpose()
        };
        let (from, to) = (bound("from", Zone::unix_ms)?, bound("to", Zone::end_unix_ms)?);
        if let Some(from) = from.map(UnixMs) {
            (self.range.start, self.expected.start) = (from, from);
        }
        if let Some(to) = to {
            self.range.end = UnixMs(to.saturating_add(1));
        }
        if self.range.is_empty() {
            return Err(bad_query("to", "is before `from`; swap the two dates"));
        }
        if let Some(position) = query.page_position()? {
            let bytes = position.try_into().map_err(|_| bad_query("page_token", "is invalid"))?;
            self.range.end = UnixMs(u64::from_be_bytes(bytes));
        }
        Ok(())
    }

    pub(crate) fn can_continue(&self) -> bool {
        !self.range.is_empty() && self.examined < EXAMINED_MAX
    }

    pub(crate) fn next(&mut self, dates: &Dates<'_>, count: usize) -> Result<Vec<Date>, String> {
        let (range, count) = (self.range.clone(), count.min(self.batch_max));
        let mut batch =
            dates.list_expecting(&self.workflow, range, self.expected.clone(), count + 1)?;
        self.range.end = if batch.len() > count { batch[count - 1].at } else { self.range.start };
        batch.truncate(count);
        self.examined += count;
        self.searches_upstream =
            self.searches_upstream && dates.mark_stale(&self.workflow, &mut batch)?;
        Ok(batch)
    }
}

/// Counts a workflow's newest dates by day, oldest first.
pub(crate) async fn by_day(
    app: &Arc<AppState>,
    workflow: &Name,
) -> Result<Vec<DayDatesView>, ApiError> {
    let mut cursor = Cursor::new(app, workflow)?;
    read(app, move |dates| {
        let mut days: BTreeMap<String, DayDatesView> = BTreeMap::new();
        while cursor.can_continue() {
            for date in cursor.next(dates, BATCH_DATES_MAX)? {
                let mut day = cursor.zone.date_time(date.at.0);
                day.truncate("2026-11-20".len());
                days.entry(day).or_default().add(&date);
            }
        }
        // The limit may have cut the oldest day short.
        let cut = usize::from(!cursor.range.is_empty() && days.len() > 1);
        let named = days.into_iter().skip(cut).map(|(day, mut view)| {
            view.day = day;
            view
        });
        Ok(named.collect())
    })
    .await
}

/// Maps runs to the later runs that have done their work, or are doing it.
pub(crate) async fn superseded(
    app: &Arc<AppState>,
    mut runs: Vec<ArchivedRun>,
) -> Result<BTreeMap<RunId, RunId>, ApiError> {
    read(app, move |dates| {
        let date_of = |found: &ArchivedRun| (found.run.workflow.clone(), found.run.logical_time);
        runs.sort_by_cached_key(date_of);
        let mut later = BTreeMap::new();
        for same in runs.chunk_by(|one, other| date_of(one) == date_of(other)) {
            let date = dates.get(&same[0].run.workflow, same[0].run.logical_time)?;
            later.extend(same.iter().filter_map(|it| Some((it.id, date.superseding(it.id)?))));
        }
        Ok(later)
    })
    .await
}

/// Runs queries on a thread that may block.
pub(crate) async fn read<T: Send + 'static>(
    app: &Arc<AppState>,
    read: impl FnOnce(&Dates<'_>) -> Result<T, String> + Send + 'static,
) -> Result<T, ApiError> {
    let app = Arc::clone(app);
    let task = tokio::task::spawn_blocking(move || read(&Dates::new(&BackendDates(&*app.backend))));
    let broken = |error| ApiError::new(Code::Internal, format!("cannot read dates: {error}"));
    Ok(task.await.map_err(broken)?.map_err(StoreError)?)
}

/// The most dates with runs that a catch-up can leave out. They are stored with the schedule.
const DONE_MAX: usize = 1_000;

/// Returns the unprocessed times of a schedule that have a run, such as a trial during its pause.
pub(crate) async fn done_in_pause(
    app: &Arc<AppState>,
    id: &ScheduleId,
) -> Result<BTreeSet<UnixMs>, ApiError> {
    app.backend.catch_up().await?;
    let found =
        app.with_state(|state| plan::DueSchedule::find(state, &schedule::resolve(state, id)));
    let Some(found) = found else { return Ok(BTreeSet::new()) };
    let (ScheduleId { workflow, name }, first) = (found.id, found.schedule.cursor.0 + 1);
    let dates =
        read(app, move |it| it.with_runs(&workflow, UnixMs(first)..now(), DONE_MAX + 1)).await?;
    if dates.len() > DONE_MAX {
        let why =
            format!("more than {DONE_MAX} dates of the pause have runs; use a repair instead");
        return Err(invalid("catch_up", why));
    }
    Ok(dates
        .iter()
        .filter(|date| !date.of_schedule(&name).runs.is_empty())
        .map(|date| date.at)
        .collect())
}
