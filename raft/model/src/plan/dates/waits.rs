//! Looks up the dates in the windows of wait tasks.

use super::last_run::{self, Order};
use super::{Dates, PAGE_DATES, instant, is_previous};
use crate::apply::command::{BeginWait, Command, RefreshWait};
use crate::format::Since;
use crate::state::State;
use crate::types::date::{Date, DateState};
use crate::types::id::{Name, TaskId, UnixMs};
use crate::types::task::TaskEnd;
use crate::types::wait::{DependencyWindow, Lookup, ObservedRun, Progress};
use crate::types::workflow::{DecidedBy, Dependency, ExpectedResult, Term};

/// A planning pass looks up no further wait after it has read this many records.
const PASS_RECORDS_MAX: usize = 2_000;

/// The most waits refreshed per pass.
const REFRESHES_MAX: usize = 100;

/// A task that waits, or has passed its wait.
pub(super) struct Waiter<'a> {
    pub(super) task: TaskId,
    pub(super) workflow: Name,
    pub(super) at: UnixMs,
    pub(super) since: UnixMs,
    pub(super) vars_hash: Option<u64>,
    /// Set for a wait that has passed. It asks whether the data is complete at this moment.
    pub(super) probe: Option<Probe<'a>>,
}

pub(super) struct Probe<'a> {
    /// Whether a date of a workflow does not matter.
    pub(super) skips: &'a dyn Fn(&Name, &Date) -> bool,
}

/// The result of a window, and the date that decides it.
#[derive(Clone, Copy)]
pub(super) struct Finding {
    seen: Option<ObservedRun>,
    lookup: Lookup,
    order: Order,
    pub(super) at: UnixMs,
    pub(super) state: DateState,
}

impl Finding {
    fn without_run(lookup: Lookup, at: UnixMs) -> Self {
        Self { seen: None, lookup, order: Order::default(), at, state: DateState::Missing }
    }

    fn holds(&self) -> Option<bool> {
        self.seen?.holds
    }
}

/// One entry per term of a condition.
type Dependencies = Vec<Option<Dependency>>;

fn windows<'a>(
    dependencies: &'a Dependencies,
    terms: &'a mut [Progress],
) -> impl Iterator<Item = (&'a Dependency, &'a mut DependencyWindow)> {
    let all = dependencies.iter().zip(terms);
    all.filter_map(|(wanted, progress)| Some((wanted.as_ref()?, progress)))
        .flat_map(|(wanted, it)| it.windows_mut().iter_mut().map(move |one| (wanted, one)))
}

impl Waiter<'_> {
    fn of(state: &State, task: TaskId) -> Option<(Self, Dependencies)> {
        let run = state.runs().get(&task.run)?;
        let dependencies =
            state.task_definition(task).ok()?.wait()?.terms().map(|term| {
                if let Term::Runs(wanted) = term { Some(wanted.clone()) } else { None }
            });
        let (workflow, at, since) = (run.workflow.clone(), run.logical_time, run.data_since());
        let waiter = Self { task, workflow, at, since, vars_hash: run.vars_hash(), probe: None };
        Some((waiter, dependencies.collect()))
    }

    /// Combines the runs of a date that count for a dependency. A run never waits for itself.
    fn view(&self, wanted: &Dependency, date: Date) -> Date {
        let mut date = date.select(|run| run.run != self.task.run);
        date.other_runs.clear();
        if *wanted.every_time { date.seen_by(self.vars_hash) } else { date }
    }

    /// Judges the view of a date. Returns `None` if the date does not matter.
    fn judge(&self, wanted: &Dependency, date: &Date) -> Option<Finding> {
        let Some(probe) = &self.probe else { return Some(judge(wanted, date)) };
        let settled = judge(wanted, &date.without_idle_runs());
        let found = if settled.holds() == Some(true) { settled } else { judge(wanted, date) };
        (!(probe.skips)(&wanted.workflow, date)).then_some(found)
    }
}

impl Dates<'_> {
    /// Whether a planning pass may look up another wait.
    #[must_use]
    pub fn has_budget(&self) -> bool {
        self.records_read.get() < PASS_RECORDS_MAX
    }

    /// Adds the state of the upstream dates to a planned wait.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn complete_wait(&self, begin: &mut BeginWait) -> Result<(), String> {
        let waiter = self.read(|state| Waiter::of(state, begin.task));
        let Some((waiter, dependencies)) = waiter else { return Ok(()) };
        for (wanted, window) in windows(&dependencies, &mut begin.terms) {
            // Apply makes the other windows due, so that they miss no schedule change.
            if !*wanted.every_time {
                self.look_up(&waiter, wanted, window)?;
            }
        }
        Ok(())
    }

    /// Returns the commands that update the waits and gates whose upstream dates have changed.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn refresh_waits(&self) -> Result<Vec<Command>, String> {
        // The commands vouch for `as_of`, so live runs that were read earlier are of no use.
        let fresh = Dates::new(self.source);
        let (as_of, due) = self.read(|state| {
            let awaited = |task| Some((task, state.task(task).ok()?.awaited.as_deref()?));
            let due = state.wait_index.due.iter().take(REFRESHES_MAX);
            let due = due.filter_map(|&(_, task)| awaited(task));
            let due =
                due.filter_map(|(task, it)| Some((Waiter::of(state, task)?, it.terms.clone())));
            (state.applied(), due.collect::<Vec<_>>())
        });
        let mut commands = Vec::new();
        for ((waiter, dependencies), mut terms) in
            due.into_iter().take_while(|_| fresh.has_budget())
        {
            for (wanted, window) in windows(&dependencies, &mut terms) {
                if window.due_since().is_some() {
                    fresh.look_up(&waiter, wanted, window)?;
                }
            }
            commands.push(Command::RefreshWait(RefreshWait { task: waiter.task, as_of, terms }));
        }
        commands.extend(self.check_gates()?);
        Ok(commands)
    }

    /// Writes the state of its dates into a window.
    pub(super) fn look_up(
        &self,
        waiter: &Waiter<'_>,
        wanted: &Dependency,
        window: &mut DependencyWindow,
    ) -> Result<Finding, String> {
        let live = self.live(&wanted.workflow);
        let is_instant = instant(window.from).end == window.to;
        let found = if is_previous(&wanted.window) {
            self.previous_date(waiter, wanted, window)?
        } else if *wanted.every_time && !live.exists {
            Finding::without_run(Lookup::Done, window.from)
        } else if *wanted.every_time && live.timetable.is_some() && !is_instant {
            self.every_time(waiter, wanted, window)?
        } else {
            self.latest_date(waiter, wanted, window)?
        };
        (window.latest, window.lookup) = (found.seen, Since(found.lookup));
        Ok(found)
    }

    /// Judges the date with the latest run. An incomplete date counts only if there
    /// is no other, so that trying out one task does not block a day that has succeeded.
    fn latest_date(
        &self,
        waiter: &Waiter<'_>,
        wanted: &Dependency,
        window: &DependencyWindow,
    ) -> Result<Finding, String> {
        let rank =
            |it: &Finding, index| it.seen.map(|_| (!matches!(it.lookup, Lookup::Lacks(_)), index));
        let mut best = [Finding::without_run(Lookup::None, window.from); 2];
        self.scan(&wanted.workflow, window.from..window.to, false, |date| {
            let Some(found) = waiter.judge(wanted, &waiter.view(wanted, date)) else { return };
            let best = &mut best[usize::from(found.order.is_scheduled)];
            if rank(&found, found.order.last) > rank(best, best.order.last) {
                *best = found;
            }
        })?;
        Ok(std::cmp::max_by_key(best[0], best[1], |it| rank(it, it.order.first)))
    }

    /// Judges every scheduled time, and reports a failure or else the earliest open date. A probe
    /// reports a running date last, because that one may still become complete.
    fn every_time(
        &self,
        waiter: &Waiter<'_>,
        wanted: &Dependency,
        window: &DependencyWindow,
    ) -> Result<Finding, String> {
        let is_own = wanted.workflow == waiter.workflow;
        let mut range = window.from..if is_own { window.to.min(waiter.at) } else { window.to };
        let mut met = Finding::without_run(Lookup::Empty, window.from);
        loop {
            let page = self.list(&wanted.workflow, range.clone(), PAGE_DATES)?;
            let (mut open, next) = (None, page.get(PAGE_DATES - 1).map(|last| last.at));
            for date in page.into_iter().filter(|date| date.schedule.is_some()) {
                let Some(found) = waiter.judge(wanted, &waiter.view(wanted, date)) else {
                    continue;
                };
                let comes_last = waiter.probe.is_some() && found.state == DateState::Running;
                match found.holds() {
                    Some(false) => return Ok(found),
                    Some(true) => met = found,
                    None if comes_last => open = open.or(Some(found)),
                    None => open = Some(found),
                }
            }
            match (open, next) {
                (None, Some(end)) => range.end = end,
                _ => return Ok(open.unwrap_or(met)),
            }
        }
    }

    /// Judges the last date on which the waiter's task was due, and widens the window to hold it.
    /// The first scheduled date has none.
    fn previous_date(
        &self,
        waiter: &Waiter<'_>,
        wanted: &Dependency,
        window: &mut DependencyWindow,
    ) -> Result<Finding, String> {
        let (workflow, none) = (&wanted.workflow, Finding::without_run(Lookup::Empty, window.from));
        let view = |date| waiter.view(wanted, date);
        let date = self.previous(
            (workflow, wanted.task.as_ref(), &wanted.window),
            (waiter.at, waiter.since),
            view,
        )?;
        let Some(date) = date else { return Ok(none) };
        if date.at != window.from {
            (window.from, window.to) = (window.from.min(date.at), waiter.at);
        }
        let is_first = date.runs.is_empty() && {
            let earlier = self.with_runs(workflow, UnixMs(0)..date.at, PAGE_DATES)?;
            earlier.into_iter().all(|date| date.since == date.at || view(date).runs.is_empty())
        };
        Ok(waiter.judge(wanted, &date).filter(|_| !is_first).unwrap_or(none))
    }
}

/// Returns whether a date has the expected result, with the run that is responsible.
fn judge(wanted: &Dependency, date: &Date) -> Finding {
    if *wanted.decided_by != DecidedBy::Date {
        return judge_last_run(wanted, date);
    }
    let at = date.at;
    let Some(newest) = date.newest() else { return Finding::without_run(Lookup::Lacks(at), at) };
    let is_lenient = is_previous(&wanted.window);
    let (state, run) = match wanted.task.as_ref().map(|id| date.task(id.as_str())) {
        None => {
            let failed = date.tasks().find(|(_, task)| task.state == DateState::Failed);
            let failed = failed.filter(|_| date.state == DateState::Failed);
            (date.state, failed.and_then(|(_, task)| task.run))
        }
        // The date's version does not have this task.
        Some(None) => {
            let (run, started) = (newest.run, newest.created.index);
            let seen = Some(ObservedRun { run, started, holds: Some(is_lenient) });
            return Finding {
                seen,
                lookup: Lookup::Done,
                order: Order::by_start(started),
                at,
                state: DateState::Incomplete,
            };
        }
        Some(Some(task)) => match task.end {
            None | Some(TaskEnd::Succeeded | TaskEnd::Disabled) => (task.state, task.run),
            Some(TaskEnd::Skipped) if is_lenient => (task.state, task.run),
            Some(_) => (DateState::Failed, task.run),
        },
    };
    let is_alone = newest.decides_date() && date.outline.schedules.is_empty();
    let known = if is_alone { Lookup::None } else { Lookup::Done };
    let (holds, lookup) = match state {
        DateState::Running => (None, known),
        DateState::Succeeded | DateState::Failed => {
            (Some(wanted.wanted.is_met(state == DateState::Succeeded)), known)
        }
        DateState::Incomplete if wanted.wanted == ExpectedResult::Ended => (Some(true), known),
        DateState::Incomplete | DateState::Missing => (None, Lookup::Lacks(date.at)),
    };
    let (run, started) = (run.unwrap_or(newest.run), newest.created.index);
    // A task that never ran leaves a date with runs incomplete.
    let state = if state == DateState::Missing { DateState::Incomplete } else { state };
    Finding {
        seen: Some(ObservedRun { run, started, holds }),
        lookup,
        order: Order::by_start(started),
        at,
        state,
    }
}

fn judge_last_run(wanted: &Dependency, date: &Date) -> Finding {
    let Some((run, state)) = last_run::find(wanted, date) else {
        return Finding::without_run(Lookup::Lacks(date.at), date.at);
    };
    let holds =
        (state != DateState::Running).then(|| wanted.wanted.is_met(state == DateState::Succeeded));
    let seen = Some(ObservedRun { run: run.run, started: run.created.index, holds });
    let order = Order::of(run, date);
    Finding { seen, lookup: Lookup::Done, order, at: date.at, state }
}
