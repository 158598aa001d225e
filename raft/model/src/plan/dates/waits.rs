//! Looks up the dates in the windows of wait tasks.

use super::{Dates, PAGE_DATES, PREVIOUS, instant, window_ranges};
use crate::apply::command::{BeginWait, Command, RefreshWait, StartRun};
use crate::format::{FormatVersion, Since};
use crate::state::State;
use crate::types::date::{Date, DateState};
use crate::types::date_record::hash_vars;
use crate::types::id::{Name, TaskId, UnixMs};
use crate::types::namespace_record::Access;
use crate::types::task::TaskEnd;
use crate::types::wait::{DependencyWindow, Lookup, ObservedRun, Progress};
use crate::types::workflow::{Definition, Dependency, ExpectedResult, Term};

/// A planning pass looks up no further wait after it has read this many records.
const PASS_RECORDS_MAX: usize = 2_000;

/// The most waits refreshed per pass.
const REFRESHES_MAX: usize = 100;

/// A task that waits.
struct Waiter {
    task: TaskId,
    workflow: Name,
    at: UnixMs,
    vars_hash: Option<u64>,
    /// One entry per term of the condition.
    dependencies: Vec<Option<Dependency>>,
}

type Finding = (Option<ObservedRun>, Lookup);

impl Waiter {
    fn of(state: &State, task: TaskId) -> Option<Self> {
        let run = state.runs().get(&task.run)?;
        let dependencies =
            state.task_definition(task).ok()?.wait()?.terms().map(|term| {
                if let Term::Runs(wanted) = term { Some(wanted.clone()) } else { None }
            });
        let (workflow, at) = (run.workflow.clone(), run.logical_time);
        Some(Self {
            task,
            workflow,
            at,
            vars_hash: run.vars_hash(),
            dependencies: dependencies.collect(),
        })
    }

    fn windows<'a>(
        &'a self,
        terms: &'a mut [Progress],
    ) -> impl Iterator<Item = (&'a Dependency, &'a mut DependencyWindow)> {
        let all = self.dependencies.iter().zip(terms);
        all.filter_map(|(wanted, progress)| Some((wanted.as_ref()?, progress)))
            .flat_map(|(wanted, it)| it.windows_mut().iter_mut().map(move |one| (wanted, one)))
    }

    /// Combines the runs of a date that count for a dependency. A run never waits for itself.
    fn view(&self, wanted: &Dependency, date: Date) -> Date {
        let mut date = date.select(|run| run.run != self.task.run);
        date.other_runs.clear();
        if *wanted.every_time { date.seen_by(self.vars_hash) } else { date }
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
        let (waiter, version) =
            self.read(|state| (Waiter::of(state, begin.task), state.cluster_version()));
        let Some(waiter) = waiter else { return Ok(()) };
        for (wanted, window) in waiter.windows(&mut begin.terms) {
            // Apply makes the other windows due, so that they miss no schedule change.
            if !*wanted.every_time {
                let (latest, lookup) = self.look_up(&waiter, wanted, window)?;
                window.latest = latest;
                window.lookup.0 = if version < FormatVersion::V3 { Lookup::None } else { lookup };
            }
        }
        Ok(())
    }

    /// Returns the commands that update the waits whose upstream dates have changed.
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
        for (waiter, mut terms) in due.into_iter().take_while(|_| fresh.has_budget()) {
            for (wanted, window) in waiter.windows(&mut terms) {
                if window.due_since().is_some() {
                    let (latest, lookup) = fresh.look_up(&waiter, wanted, window)?;
                    (window.latest, window.lookup) = (latest, Since(lookup));
                }
            }
            commands.push(Command::RefreshWait(RefreshWait { task: waiter.task, as_of, terms }));
        }
        Ok(commands)
    }

    /// Returns a dependency that would keep the wait at `position` of a new run from succeeding now.
    /// Times and sensors count as met. So does a date of the run's own workflow that has no run,
    /// because such a workflow has to begin somewhere.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn unmet<'d>(
        &self,
        start: &StartRun,
        definition: &'d Definition,
        position: usize,
    ) -> Result<Option<&'d Dependency>, String> {
        let wait = definition.tasks.get(position).and_then(|task| task.action.wait());
        let (Some(wait), at) = (wait, start.logical_time) else { return Ok(None) };
        let waiter = Waiter {
            task: TaskId::new(start.run, position),
            workflow: start.source.name().clone(),
            at,
            vars_hash: hash_vars(&start.vars),
            dependencies: Vec::new(),
        };
        let (since, zone) = (start.trigger.since(at), definition.timezone.as_deref());
        let terms = wait.terms().map(|term| {
            let Term::Runs(wanted) = term else { return Ok(None) };
            if self.read(|it| {
                it.check_grant(&definition.namespace, Access::Wait, &wanted.workflow).is_err()
            }) {
                return Ok(Some(wanted));
            }
            for range in window_ranges(&wanted.window, at, since, zone) {
                let (from, to, lookup) = (range.start, range.end, Since::default());
                let mut window = DependencyWindow { from, to, latest: None, lookup };
                (window.latest, window.lookup.0) = self.look_up(&waiter, wanted, &window)?;
                let is_first = wanted.workflow == waiter.workflow && window.latest.is_none();
                if window.holds() != Some(true) && !is_first {
                    return Ok(Some(wanted));
                }
            }
            Ok(None)
        });
        let terms = terms.collect::<Result<Vec<_>, String>>()?;
        let unmet = wait.fold(terms, |needs_all, parts| {
            let is_met = !needs_all && parts.contains(&None);
            parts.into_iter().flatten().next().filter(|_| !is_met)
        });
        Ok(unmet.flatten())
    }

    fn look_up(
        &self,
        waiter: &Waiter,
        wanted: &Dependency,
        window: &DependencyWindow,
    ) -> Result<Finding, String> {
        let live = self.live(&wanted.workflow);
        let is_instant = instant(window.from).end == window.to;
        if wanted.window == PREVIOUS {
            self.previous_date(waiter, wanted, window.from)
        } else if *wanted.every_time && !live.exists {
            Ok((None, Lookup::Done))
        } else if *wanted.every_time && live.timetable.is_some() && !is_instant {
            self.every_time(waiter, wanted, window)
        } else {
            self.latest_date(waiter, wanted, window)
        }
    }

    /// Judges the date with the most recently started run. An incomplete date counts only if there
    /// is no other, so that trying out one task does not block a day that has succeeded.
    fn latest_date(
        &self,
        waiter: &Waiter,
        wanted: &Dependency,
        window: &DependencyWindow,
    ) -> Result<Finding, String> {
        let rank = |(seen, lookup): Finding| {
            seen.map(|seen| (!matches!(lookup, Lookup::Lacks(_)), seen.started))
        };
        let mut best = (None, Lookup::None);
        self.scan(&wanted.workflow, window.from..window.to, |date| {
            let found = judge(wanted, &waiter.view(wanted, date));
            if rank(found) > rank(best) {
                best = found;
            }
        })?;
        Ok(best)
    }

    /// Judges every scheduled time, and reports a failure or else the earliest open date.
    fn every_time(
        &self,
        waiter: &Waiter,
        wanted: &Dependency,
        window: &DependencyWindow,
    ) -> Result<Finding, String> {
        let is_own = wanted.workflow == waiter.workflow;
        let mut range = window.from..if is_own { window.to.min(waiter.at) } else { window.to };
        let mut met = (None, Lookup::Empty);
        loop {
            let page = self.list(&wanted.workflow, range.clone(), PAGE_DATES)?;
            let (mut open, next) = (None, page.get(PAGE_DATES - 1).map(|last| last.at));
            for date in page.into_iter().filter(|date| date.schedule.is_some()) {
                let found = judge(wanted, &waiter.view(wanted, date));
                match found.0.and_then(|seen| seen.holds) {
                    Some(false) => return Ok(found),
                    Some(true) => met = found,
                    None => open = Some(found),
                }
            }
            match (open, next) {
                (None, Some(end)) => range.end = end,
                _ => return Ok(open.unwrap_or(met)),
            }
        }
    }

    /// Judges the date before the waiter's. The first scheduled date has none.
    fn previous_date(
        &self,
        waiter: &Waiter,
        wanted: &Dependency,
        at: UnixMs,
    ) -> Result<Finding, String> {
        let date = waiter.view(wanted, self.get(&wanted.workflow, at)?);
        let is_first = date.runs.is_empty() && {
            let earlier = self.with_runs(&wanted.workflow, UnixMs(0)..at, PAGE_DATES)?;
            earlier
                .into_iter()
                .all(|date| date.since == date.at || waiter.view(wanted, date).runs.is_empty())
        };
        Ok(if is_first || at >= waiter.at { (None, Lookup::Empty) } else { judge(wanted, &date) })
    }
}

/// Returns whether a date has the expected result, with the run that is responsible.
fn judge(wanted: &Dependency, date: &Date) -> Finding {
    let Some(newest) = date.newest() else { return (None, Lookup::Lacks(date.at)) };
    let is_lenient = wanted.window == PREVIOUS;
    let (state, run) = match wanted.task.as_ref().map(|id| date.task(id.as_str())) {
        None => {
            let failed = date.tasks().find(|(_, task)| task.state == DateState::Failed);
            let failed = failed.filter(|_| date.state == DateState::Failed);
            (date.state, failed.and_then(|(_, task)| task.run))
        }
        // The date's version does not have this task.
        Some(None) => {
            let (run, started) = (newest.run, newest.created.index);
            return (Some(ObservedRun { run, started, holds: Some(is_lenient) }), Lookup::Done);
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
    (Some(ObservedRun { run, started, holds }), lookup)
}
