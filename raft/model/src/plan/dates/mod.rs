//! Reads the state of dates from the live runs and the history.
//!
//! No date is stored in the [`State`], so memory does not grow with past dates. Each query folds the
//! [`RunRecord`]s of the dates that it needs, and gives the same answer on every node.

mod added_waits;
mod baseline;
mod cause;
mod due;
mod eras;
mod frame;
mod gate;
mod last_run;
mod moves;
mod overdue;
mod previous;
mod rows;
mod sequence;
mod silence;
mod sources;
mod staleness;
mod timetable;
mod waits;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use quorate_expression::{Window, Zone};

use crate::state::State;
use crate::state::log_time::Reset;
use crate::types::date::Date;
use crate::types::date_parts::originals;
use crate::types::date_record::RunRecord;
use crate::types::deploy::Withdrawal;
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::renames::Renames;
use crate::types::run::{ArchivedRun, Run};
use crate::types::standing::Standing;
use crate::types::workflow::{Definition, INTERVAL_WINDOWS};
pub use baseline::Baselines;
pub use frame::Frame;
pub use gate::{PlannedDates, Reader};
pub use overdue::{FreshnessCheck, WATCHED_DATES_MAX};
pub use previous::SKIPPED_DATES_MAX;
pub use rows::declares_rows;
use sequence::ScheduledTime;
pub(super) use timetable::Timetable;

/// The window of `depends_on_past`. It begins as the start of the run's data interval, and grows
/// to hold the last date that was due.
pub const PREVIOUS: &str = "previous";

/// The window of `depends_on_past: last_run`: the last earlier date that has a run.
pub const PREVIOUS_RUN: &str = "previous_run";

/// Whether a window is one of `depends_on_past`.
#[must_use]
pub fn is_previous(window: &str) -> bool {
    [PREVIOUS, PREVIOUS_RUN].contains(&window)
}

/// The newest dates among which a run is sought that shows a version to have been in use.
const USED_DATES_MAX: usize = 20;

/// A scan holds this many dates in memory at a time.
const PAGE_DATES: usize = 500;

/// The start of the error of a read while a node repairs its history.
#[doc(hidden)]
pub const HISTORY_REPAIRING: &str = "this node is repairing its history";

/// Whether a read failed because of such a repair. The released errors of the history, of the API's
/// backend and of [`DateSource`] hold only a string, so this is the one place that reads it.
#[doc(hidden)]
#[must_use]
pub fn is_history_repairing(error: &str) -> bool {
    error.contains(HISTORY_REPAIRING)
}

/// The live state and the history of one node.
pub trait DateSource {
    /// Calls `read` once with the applied state.
    fn with_state(&self, read: &mut dyn FnMut(&State));

    /// Returns the records of at least the newest `dates_max` dates in a range, in any order. A run
    /// must be available here before it leaves the state.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn archived(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        dates_max: usize,
    ) -> Result<Vec<RunRecord>, String>;

    /// Returns a run. By default, only a live run is found.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        let mut found = None;
        self.with_state(&mut |state| found = state.live_run(id));
        Ok(found)
    }
}

/// A source whose history is in memory.
#[derive(Clone, Copy, Debug)]
pub struct MemoryDates<'a> {
    /// The live state.
    pub state: &'a State,
    /// The records of the runs that have left the state, by workflow.
    pub archived: &'a BTreeMap<Name, Vec<RunRecord>>,
}

impl DateSource for MemoryDates<'_> {
    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        read(self.state);
    }

    fn archived(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        _dates_max: usize,
    ) -> Result<Vec<RunRecord>, String> {
        let all = self.archived.get(workflow).into_iter().flatten();
        Ok(all.filter(|record| range.contains(&record.logical_time)).cloned().collect())
    }
}

/// Answers the queries of one request or planning pass. It reads each workflow's live runs once.
///
/// Every method blocks and locks the state, so the caller must not hold that lock.
pub struct Dates<'a> {
    source: &'a dyn DateSource,
    live: RefCell<BTreeMap<Name, Rc<Live>>>,
    records_read: Cell<usize>,
    /// The withdrawals that take the place of a workflow's stored ones.
    withdrawals: BTreeMap<Name, Vec<Withdrawal>>,
    ignores_withdrawals: Cell<bool>,
    /// Whether only changed rows make a date stale; see [`Self::for_automatic_repair`].
    sees_only_rows: bool,
}

impl fmt::Debug for Dates<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dates").field("records_read", &self.records_read).finish_non_exhaustive()
    }
}

/// A workflow's part of the state.
#[derive(Default)]
struct Live {
    /// Sorted by logical date.
    runs: Vec<ArchivedRun>,
    timetable: Option<Timetable>,
    /// The workflow that has the schedules of `timetable`.
    owner: Option<Name>,
    /// The tasks upstream whose skipped dates are no scheduled times of this workflow.
    producers: Vec<(Name, Name)>,
    exists: bool,
    resets: Vec<Reset>,
    withdrawals: Vec<Withdrawal>,
    /// The zones of the old versions that were looked up.
    zones: RefCell<BTreeMap<u32, Option<String>>>,
    /// By the old versions that were looked up.
    added_waits: RefCell<BTreeMap<u32, added_waits::AddedWaits>>,
    /// Set if a task has `dated_by`.
    loaded: Option<Loaded>,
    repairs_stale: bool,
}

/// The latest version of a workflow, and the progress of its tasks.
struct Loaded {
    definition: Arc<Definition>,
    progress: crate::state::progress::ByTask,
}

impl<'a> Dates<'a> {
    /// Starts a series of queries.
    #[must_use]
    pub fn new(source: &'a dyn DateSource) -> Self {
        Self::assuming(source, BTreeMap::new())
    }

    /// Starts a series of queries in which some workflows have other withdrawals than the stored ones.
    #[must_use]
    pub fn assuming(
        source: &'a dyn DateSource,
        withdrawals: BTreeMap<Name, Vec<Withdrawal>>,
    ) -> Self {
        let (live, records_read, ignores_withdrawals) = Default::default();
        Self { source, live, records_read, withdrawals, ignores_withdrawals, sees_only_rows: false }
    }

    /// Starts a series of queries in which upstream dates are stale only by changed rows, and pass
    /// that on only in workflows that have `repair_stale`.
    #[must_use]
    pub fn for_automatic_repair(source: &'a dyn DateSource) -> Self {
        Self { sees_only_rows: true, ignores_withdrawals: Cell::new(true), ..Self::new(source) }
    }

    /// Whether [`Self::for_automatic_repair`] has started the queries.
    #[must_use]
    pub const fn is_for_automatic_repair(&self) -> bool {
        self.sees_only_rows
    }

    /// Returns one date. See [`mark_stale`](Self::mark_stale) for changes in upstream workflows.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn get(&self, workflow: &Name, at: UnixMs) -> Result<Date, String> {
        let found = self.with_runs(workflow, instant(at), 1)?.pop();
        Ok(found.unwrap_or_else(|| Date::fold(at, Vec::new())))
    }

    /// Whether a workflow has a schedule, or follows one through a trigger.
    #[must_use]
    pub fn has_scheduled_times(&self, workflow: &Name) -> bool {
        self.live(workflow).timetable.is_some()
    }

    /// Returns up to `limit` dates that have a run or are scheduled times, newest first.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn list(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        limit: usize,
    ) -> Result<Vec<Date>, String> {
        self.list_expecting(workflow, range.clone(), range, limit)
    }

    /// Like [`list`](Self::list), but includes scheduled times only within `expected`, or before it
    /// if a changed schedule has lost them.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn list_expecting(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        expected: Range<UnixMs>,
        limit: usize,
    ) -> Result<Vec<Date>, String> {
        let found = self.with_runs(workflow, range.clone(), limit)?;
        let start = found.last().filter(|_| found.len() == limit).map_or(range.start, |it| it.at);
        let within = start..expected.end.min(range.end);
        let times = self.scheduled(workflow, (within, expected.start), limit)?;
        let mut dates: BTreeMap<_, _> = found.into_iter().map(|date| (date.at, date)).collect();
        for time in times {
            let date = dates.entry(time.at).or_insert_with(|| Date::fold(time.at, Vec::new()));
            if date.since == date.at {
                date.since = time.since;
            }
            date.schedule.get_or_insert(time.schedule);
        }
        Ok(dates.into_values().rev().take(limit).collect())
    }

    /// See [`Timetable::times`].
    fn scheduled(
        &self,
        workflow: &Name,
        within: (Range<UnixMs>, UnixMs),
        limit: usize,
    ) -> Result<Vec<ScheduledTime>, String> {
        let live = self.live(workflow);
        let Some(timetable) = &live.timetable else { return Ok(Vec::new()) };
        let ((mut range, expected), mut times) = (within, Vec::new());
        while times.len() < limit {
            let wanted = limit - times.len();
            let mut page = timetable.times((range.clone(), expected), wanted, |day| {
                let dates = self.with_runs(workflow, day, PAGE_DATES)?;
                Ok(dates.into_iter().map(|date| date.since..date.at).collect())
            })?;
            let ends = page.iter().map(|it| it.at);
            let (is_last, Some(first), Some(last)) =
                (page.len() < wanted, ends.clone().min(), ends.max())
            else {
                break;
            };
            for producer in &live.producers {
                let passed =
                    self.passed_over((&producer.0, &producer.1), first..instant(last).end)?;
                page.retain(|it| !passed.contains(&it.at));
            }
            times.append(&mut page);
            if is_last {
                break;
            }
            range.end = first;
        }
        for time in &mut times {
            // Without shared intervals, the next run takes over the interval of a lost time.
            if let Some(next) = time.lost_before
                && self.get(workflow, next)?.since < time.at
            {
                time.since = time.at;
            }
        }
        Ok(times)
    }

    /// Returns up to `limit` dates that have a run, newest first.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn with_runs(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        limit: usize,
    ) -> Result<Vec<Date>, String> {
        self.fold(workflow, range, limit, false)
    }

    /// Lists the later runs that have done the work of a sub-workflow run or are doing it, also for
    /// another namespace. Each comes with whether it is a rerun of that run.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    #[doc(hidden)]
    pub fn repeats_of_call(&self, call: &ArchivedRun) -> Result<Vec<(RunId, bool)>, String> {
        let mut found = self.fold(&call.run.workflow, instant(call.run.logical_time), 1, true)?;
        let Some(date) = found.pop().map(|date| date.like(call.id)) else { return Ok(Vec::new()) };
        let later = date.runs.iter().zip(originals(&date.runs)).filter(|(run, _)| {
            run.created.index > call.run.created.index
                && run
                    .sibling_call
                    .is_none_or(|it| call.run.parent.iter().all(|own| own.task.run != it.run))
                && !run.was_withdrawn
        });
        Ok(later.map(|(run, original)| (run.run, original.run == call.id)).collect())
    }

    /// Like [`with_runs`](Self::with_runs). `with_calls` adds the calls from other namespaces.
    fn fold(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        limit: usize,
        with_calls: bool,
    ) -> Result<Vec<Date>, String> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        // Read live runs first. A run archived in between then appears in both, not in neither.
        let live = self.live(workflow);
        let counts = |it: &RunRecord| {
            let mut resets = live.resets.iter();
            (with_calls || it.standing().is_seen())
                && !resets.any(|reset| reset.voids(it.logical_time, it.created, it.is_triggered))
        };
        let mut records = self.archived(workflow, &range, limit, counts)?;
        let position = |at| live.runs.partition_point(|found| found.run.logical_time < at);
        let within = &live.runs[position(range.start)..position(range.end)];
        let dates = within.chunk_by(|one, other| one.run.logical_time == other.run.logical_time);
        let is_seen = |it: &&ArchivedRun| with_calls || it.run.standing().is_seen();
        let dates = dates.rev().filter(|runs| runs.iter().any(|it| is_seen(&it)));
        let newest = dates.take(limit).flatten().filter(is_seen);
        records.extend(newest.filter_map(|it| RunRecord::of(it.id, &it.run, &it.definition)));
        self.renames().follow_records(workflow, &mut records);
        self.records_read.set(self.records_read.get() + records.len().max(1));
        let mut by_date: BTreeMap<UnixMs, Vec<RunRecord>> = BTreeMap::new();
        for record in records {
            by_date.entry(record.logical_time).or_default().push(record);
        }
        let newest = by_date.into_iter().rev().take(limit);
        let dates: Vec<_> = newest.map(|(at, runs)| Date::fold(at, runs)).collect();
        let Some(timetable) = &live.timetable else { return Ok(dates) };
        let has_parts = |date: &Date| !date.outline.schedules.is_empty();
        let times = dates.iter().filter(|date| has_parts(date)).map(|date| date.at);
        let mut due = timetable.schedules_at(times).into_iter();
        let complete = |date: Date| match has_parts(&date).then(|| due.next()).flatten() {
            Some(due) => date.expecting(due),
            None => date,
        };
        Ok(dates.into_iter().map(complete).collect())
    }

    /// Reads at least the newest `limit` dates from the history, with only the runs that count.
    fn archived(
        &self,
        workflow: &Name,
        range: &Range<UnixMs>,
        limit: usize,
        counts: impl Fn(&RunRecord) -> bool,
    ) -> Result<Vec<RunRecord>, String> {
        let dates_of = |records: &[RunRecord]| -> BTreeSet<UnixMs> {
            records.iter().map(|record| record.logical_time).collect()
        };
        let mut wanted = limit.max(1);
        loop {
            let mut records = self.stored(workflow, range, wanted)?;
            if records.iter().all(&counts) && wanted == limit.max(1) {
                return Ok(records);
            }
            // The dates before this one may be incomplete. There are none if it does not exist.
            let oldest = dates_of(&records).into_iter().nth_back(wanted - 1);
            records.retain(|it| Some(it.logical_time) >= oldest && counts(it));
            if oldest.is_none() || dates_of(&records).len() >= limit {
                return Ok(records);
            }
            wanted = wanted.saturating_mul(2);
        }
    }

    /// Like [`DateSource::archived`], under every name that the workflow has had.
    fn stored(
        &self,
        workflow: &Name,
        range: &Range<UnixMs>,
        dates_max: usize,
    ) -> Result<Vec<RunRecord>, String> {
        let mut records = Vec::new();
        for name in self.renames().names_of(workflow) {
            records.append(&mut self.source.archived(name, range.clone(), dates_max)?);
        }
        Ok(records)
    }

    pub(super) fn renames(&self) -> Arc<Renames> {
        self.read(|state| Some(Arc::clone(state.renames()))).unwrap_or_default()
    }

    /// Whether a successful run completed its date, or its own part of the date. If several partial
    /// runs complete a date together, only the last one does.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn releases(&self, ended: &ArchivedRun) -> Result<bool, String> {
        let is_guest = ended.run.standing() == Standing::Guest;
        if is_guest || ended.run.decides_date(&ended.definition) {
            return Ok(!is_guest);
        }
        let date = self.get(&ended.run.workflow, ended.run.logical_time)?;
        let date = date.seen_by(ended.run.vars_hash());
        Ok(date.was_completed_by(ended.id) || date.like(ended.id).was_completed_by(ended.id))
    }

    /// Visits the dates of a range that have a run, newest first.
    fn scan(
        &self,
        workflow: &Name,
        mut range: Range<UnixMs>,
        with_calls: bool,
        mut visit: impl FnMut(Date),
    ) -> Result<(), String> {
        loop {
            let page = self.fold(workflow, range.clone(), PAGE_DATES, with_calls)?;
            let next = page.get(PAGE_DATES - 1).map(|last| last.at);
            page.into_iter().for_each(&mut visit);
            let Some(end) = next else { return Ok(()) };
            range.end = end;
        }
    }

    fn live(&self, workflow: &Name) -> Rc<Live> {
        if let Some(known) = self.live.borrow().get(workflow) {
            return Rc::clone(known);
        }
        let mut live = self.read(|state| {
            let workflow = state.renames().current(workflow);
            let share = |(id, run): (_, &Arc<Run>)| {
                let definition = Arc::clone(state.definition(run.definition));
                ArchivedRun { id, run: Arc::clone(run), definition }
            };
            let (runs, stored) =
                (state.runs_of(workflow.as_str()), state.workflows().get(workflow));
            let runs = runs.filter(|(_, run)| {
                let standing = state.standing(run);
                standing.has_date() && standing != Standing::Early
            });
            let (owner, latest) =
                (Timetable::owner(state, workflow), state.latest_definition(workflow));
            let loads = latest.filter(|it| it.tasks.iter().any(|task| *task.is_dated));
            Live {
                loaded: loads.map(|it| Loaded {
                    definition: Arc::clone(it),
                    progress: state.progress.get(workflow).cloned().unwrap_or_default(),
                }),
                repairs_stale: latest.is_some_and(|it| *it.repairs_stale),
                runs: runs.map(share).collect(),
                resets: state.resets.to_vec(),
                timetable: owner.map(|owner| Timetable::of(state, owner)),
                owner: owner.cloned(),
                producers: sources::producers(state, workflow),
                exists: stored.is_some(),
                withdrawals: stored.map(|it| it.withdrawals.to_vec()).unwrap_or_default(),
                zones: RefCell::default(),
                added_waits: RefCell::default(),
            }
        });
        live.runs.sort_by_key(|found| found.run.logical_time);
        let found = live.timetable.take().zip(live.owner.as_ref());
        live.timetable = found.map(|(it, owner)| it.without_unused(|end| self.had_run(owner, end)));
        Rc::clone(self.live.borrow_mut().entry(workflow.clone()).or_insert_with(|| Rc::new(live)))
    }

    /// Whether a run with an interval was created before `end`. If the history cannot be read, the
    /// query that follows reports it.
    fn had_run(&self, workflow: &Name, end: UnixMs) -> bool {
        let is_live = self.read(|state| {
            state.runs_of(workflow.as_str()).any(|(_, run)| {
                run.standing().counts()
                    && run.created.at < end
                    && run.data_since() < run.logical_time
            })
        });
        let is_earlier = |it: &RunRecord| {
            it.standing().counts() && it.created.at < end && it.since < it.logical_time
        };
        let archived = || self.stored(workflow, &(UnixMs(0)..end), USED_DATES_MAX);
        is_live || archived().map_or(true, |records| records.iter().any(is_earlier))
    }

    /// Returns the scheduled times of a workflow, or those that it follows.
    pub(super) fn timetable(&self, workflow: &Name) -> Option<Timetable> {
        self.live(workflow).timetable.clone()
    }

    fn latest(&self, workflow: &Name) -> Option<Arc<Definition>> {
        self.read(|state| state.latest_definition(workflow).cloned())
    }

    fn read<T: Default>(&self, read: impl Fn(&State) -> T) -> T {
        let mut result = T::default();
        self.source.with_state(&mut |state| result = read(state));
        result
    }
}

/// Returns the ranges of upstream dates that a wait reads, in ascending order. The waiting run has
/// the logical date `at`, and its data interval starts at `since`.
#[must_use]
pub fn window_ranges(
    window: &str,
    at: UnixMs,
    since: UnixMs,
    timezone: Option<&str>,
) -> Vec<Range<UnixMs>> {
    if is_previous(window) {
        return vec![instant(since)];
    }
    if let Some((period, _)) = INTERVAL_WINDOWS.iter().find(|(_, it)| *it == window) {
        let before = UnixMs(at.0.saturating_sub(1));
        let periods = window_ranges(period, before, before, timezone).into_iter();
        return periods.map(|period| instant(period.start).end..instant(at).end).collect();
    }
    if let Some(times) = crate::types::workflow::TaskLink::times(window, at) {
        return vec![times];
    }
    let zone = timezone.and_then(Zone::named).unwrap_or_default();
    let found = Window::read(window).map(|it| it.stretches(at.0, &zone)).unwrap_or_default();
    found.into_iter().map(|(from, to)| UnixMs(from)..UnixMs(to)).collect()
}

fn instant(at: UnixMs) -> Range<UnixMs> {
    at..UnixMs(at.0.saturating_add(1))
}
