//! The one test of whether the upstream dates of a run are complete.
//!
//! The leader asks when a task is about to start. The API and the repair planner ask earlier, so
//! that they can refuse a request before it has any effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_expression::Zone;

use super::waits::{Finding, Probe, Waiter};
use super::{Dates, window_ranges};
use crate::apply::command::{CheckGate, Command, StartRun};
use crate::plan::reads::Reads;
use crate::state::State;
use crate::types::date::{Date, DateState};
use crate::types::date_record::hash_vars;
use crate::types::gate::{Gap, WatchedDates};
use crate::types::id::{LogIndex, Name, RunId, TaskId, UnixMs};
use crate::types::namespace_record::Access;
use crate::types::reuse::Origin;
use crate::types::run::{ArchivedRun, Trigger};
use crate::types::task::{ManualAction, Task, TaskEnd};
use crate::types::wait::DependencyWindow;
use crate::types::workflow::{
    Definition, Dependency, ExpectedResult, Term, TriggerDefinition, Wait,
};

/// The most dates of one upstream workflow in a period; more than one for each minute of a day.
const PERIOD_DATES_MAX: usize = 2_000;

/// The most gates checked per pass.
const CHECKS_MAX: usize = 100;

/// The dates that a repair will have completed, by workflow.
pub type PlannedDates = BTreeMap<Name, BTreeSet<UnixMs>>;

/// A run, or a planned run, with the waits that none of its tasks will execute any more.
#[derive(Debug)]
pub struct Reader<'a> {
    id: RunId,
    workflow: &'a Name,
    definition: &'a Definition,
    trigger: Trigger,
    at: UnixMs,
    vars_hash: Option<u64>,
    waits: Vec<PassedWait>,
    /// The workflows that are waiting for this run, and so cannot be complete.
    callers: Vec<Name>,
    planned: Option<&'a PlannedDates>,
    /// Whether a date without any run satisfies a wait. Retention may have removed its runs.
    accepts_missing: bool,
}

#[derive(Clone, Copy, Debug)]
struct PassedWait {
    position: u32,
    /// The run whose result is reused.
    origin: Option<Origin>,
    /// When the wait ended, if the run itself executed it.
    ended: Option<LogIndex>,
}

impl<'a> Reader<'a> {
    /// A run that is about to be created.
    #[must_use]
    pub fn of_start(start: &'a StartRun, definition: &'a Definition) -> Self {
        let kept = start.head_start.ended.iter();
        let passed = kept.filter(|kept| matches!(kept.end, TaskEnd::Succeeded | TaskEnd::Disabled));
        let waits = passed
            .filter(|kept| has_wait_action(definition, kept.task))
            .map(|kept| PassedWait { position: kept.task, origin: kept.origin, ended: None });
        Self {
            id: start.run,
            vars_hash: hash_vars(&start.vars),
            waits: waits.collect(),
            ..Self::new(start.source.name(), definition, start.trigger.clone(), start.logical_time)
        }
    }

    /// A run for a date, at the moment when it has passed all its waits. The `planned` dates count
    /// as complete.
    #[must_use]
    pub fn of_date(
        workflow: &'a Name,
        definition: &'a Definition,
        date: &Date,
        planned: &'a PlannedDates,
    ) -> Self {
        let all =
            (0..).zip(&definition.tasks).filter(|(_, it)| it.wait().is_some() && !it.disabled);
        let waits = all.map(|(position, _)| PassedWait { position, origin: None, ended: None });
        let trigger = Trigger::ManualAt { since: date.since };
        let new = Self::new(workflow, definition, trigger, date.at);
        Self { waits: waits.collect(), planned: Some(planned), ..new }
    }

    /// An existing run, for which the workflows in `callers` are waiting.
    #[must_use]
    pub fn of_run(
        ArchivedRun { id, run, definition }: &'a ArchivedRun,
        callers: Vec<Name>,
    ) -> Self {
        let all = (0..).zip(run.tasks.iter().zip(&definition.tasks));
        let waits = all.filter_map(|(position, (task, spec))| {
            let wait = spec.wait().filter(|_| !spec.disabled)?;
            if spec.past.is_some() {
                let is_open = task.end().is_none_or(TaskEnd::is_failure);
                let ended = Some(task.past_met.filter(|_| is_open)?);
                return Some(PassedWait { position, origin: None, ended });
            }
            let origin = task.reused_from();
            let is_own = origin.is_none() && task.end() == Some(TaskEnd::Succeeded);
            // In edition 1, a rerun or a partial run may bypass a wait.
            let is_strict = *run.is_repair || wait.dependencies().any(|it| *it.every_time);
            let is_bypassed =
                is_strict && matches!(task.end()?, TaskEnd::Succeeded | TaskEnd::Disabled);
            let ended = task.ended.filter(|_| is_own).map(|mark| mark.index);
            (if is_own { !was_waived(task) } else { is_bypassed }).then_some(PassedWait {
                position,
                origin,
                ended,
            })
        });
        Self {
            id: *id,
            vars_hash: run.vars_hash(),
            waits: waits.collect(),
            callers,
            accepts_missing: true,
            ..Self::new(&run.workflow, definition, run.trigger.clone(), run.logical_time)
        }
    }

    fn new(workflow: &'a Name, definition: &'a Definition, trigger: Trigger, at: UnixMs) -> Self {
        #[rustfmt::skip]
        let new = Self {
            id: RunId::default(), workflow, definition, trigger, at, vars_hash: None,
            waits: Vec::new(), callers: Vec::new(), planned: None, accepts_missing: false,
        };
        new
    }

    fn ranges(&self, window: &str) -> Vec<Range<UnixMs>> {
        let (since, zone) = (self.trigger.since(self.at), self.definition.timezone.as_deref());
        window_ranges(window, self.at, since, zone)
    }

    fn is_planned(&self, workflow: &Name, at: UnixMs) -> bool {
        self.planned.and_then(|all| all.get(workflow)).is_some_and(|dates| dates.contains(&at))
    }

    fn gap(&self, wait: Option<u32>, workflow: &Name, at: UnixMs, state: DateState) -> Gap {
        let zone = self.definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
        Gap { wait, workflow: workflow.clone(), at, local: zone.date_time(at.0), state }
    }
}

fn has_wait_action(definition: &Definition, position: u32) -> bool {
    let spec = definition.tasks.get(position as usize);
    spec.is_some_and(|spec| !spec.disabled && spec.action.wait().is_some())
}

/// Whether a user ended the wait, in its run or by marking it in a rerun.
fn was_waived(task: &Task) -> bool {
    task.end() != Some(TaskEnd::Succeeded)
        || task.decision.as_ref().is_some_and(|made| made.verdict != ManualAction::Retry)
}

/// Combines the gaps of a condition's operands. A running date may still become complete.
fn combine(needs_all: bool, parts: Vec<Option<Gap>>) -> Option<Gap> {
    let is_met = !needs_all && parts.contains(&None);
    let gaps = parts.into_iter().flatten().filter(|_| !is_met);
    gaps.min_by_key(|gap| (gap.state == DateState::Running) == needs_all)
}

impl Dates<'_> {
    /// Returns an incomplete upstream date for each passed wait that has one, and one for the
    /// triggers. Times and sensors count as met.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn gaps(&self, reader: &Reader<'_>) -> Result<Vec<Gap>, String> {
        self.survey(reader, &mut Vec::new())
    }

    /// Returns a dependency that would keep the wait at `position` of a new run from succeeding now.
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
        let (Some(wait), Ok(position)) = (wait, u32::try_from(position)) else { return Ok(None) };
        let (reader, passed) = (
            Reader::of_start(start, definition),
            PassedWait { position, origin: None, ended: None },
        );
        let gap = self.wait_gap(&reader, passed, wait, &mut Vec::new())?;
        Ok(gap.and_then(|gap| wait.dependencies().find(|it| it.workflow == gap.workflow)))
    }

    /// Returns the commands that answer the due gates.
    pub(super) fn check_gates(&self) -> Result<Vec<Command>, String> {
        let (as_of, due) = self.read(|state| {
            let due = state.gates.due.iter().take(CHECKS_MAX);
            (state.applied(), Vec::from_iter(due.filter_map(|&(_, id)| with_callers(state, id))))
        });
        // The commands vouch for `as_of`, so live runs that were read earlier are of no use.
        let (fresh, mut commands) = (Dates::new(self.source), Vec::new());
        for (found, callers) in due.into_iter().take_while(|_| fresh.has_budget()) {
            let mut watched = Vec::new();
            let mut gaps = fresh.survey(&Reader::of_run(&found, callers), &mut watched)?;
            // A user may try a triggered workflow before its upstream dates have run.
            if matches!(found.run.trigger, Trigger::Manual | Trigger::ManualAt { .. }) {
                gaps.retain(|gap| gap.state != DateState::Missing);
            }
            commands.push(Command::CheckGate(CheckGate { run: found.id, as_of, watched, gaps }));
        }
        Ok(commands)
    }

    fn survey(
        &self,
        reader: &Reader<'_>,
        watched: &mut Vec<WatchedDates>,
    ) -> Result<Vec<Gap>, String> {
        let mut gaps = Vec::new();
        for &passed in &reader.waits {
            let spec = &reader.definition.tasks[passed.position as usize];
            let Some(wait) = spec.wait().filter(|it| it.dependencies().next().is_some()) else {
                continue;
            };
            let origin = passed.origin.map(|it| self.source.run(it.run)).transpose()?.flatten();
            let earlier = origin
                .as_ref()
                .and_then(|it| it.run.tasks.get(it.definition.position(spec.id.as_str())?));
            if !earlier.is_some_and(was_waived) {
                gaps.extend(self.wait_gap(reader, passed, wait, watched)?);
            }
        }
        // One complete trigger is enough to start a run.
        let mut parts = Vec::new();
        for spec in self.triggers_of(reader)? {
            parts.extend(self.period_gap(reader, spec, watched)?);
        }
        gaps.extend(combine(false, parts));
        Ok(gaps)
    }

    fn wait_gap(
        &self,
        reader: &Reader<'_>,
        passed: PassedWait,
        wait: &Wait,
        watched: &mut Vec<WatchedDates>,
    ) -> Result<Option<Gap>, String> {
        let skips = |workflow: &Name, date: &Date| {
            let is_own = workflow == reader.workflow;
            // A workflow that waits for itself has to begin somewhere.
            let is_excused = date.runs.is_empty() && (reader.accepts_missing || is_own);
            let is_later = |end| date.runs.first().is_some_and(|run| run.created.index > end);
            is_excused || passed.ended.is_some_and(is_later) || reader.is_planned(workflow, date.at)
        };
        let waiter = Waiter {
            task: TaskId { run: reader.id, index: passed.position },
            workflow: reader.workflow.clone(),
            at: reader.at,
            since: reader.trigger.since(reader.at),
            vars_hash: reader.vars_hash,
            probe: Some(Probe { skips: &skips }),
        };
        let mut parts = Vec::new();
        for term in wait.terms() {
            parts.push(match term {
                Term::Runs(wanted) => self.term_gap(reader, &waiter, wanted, watched)?,
                Term::For(_) | Term::Until(_) | Term::Look { .. } => None,
            });
        }
        Ok(wait.fold(parts, combine).flatten())
    }

    fn term_gap(
        &self,
        reader: &Reader<'_>,
        waiter: &Waiter<'_>,
        wanted: &Dependency,
        watched: &mut Vec<WatchedDates>,
    ) -> Result<Option<Gap>, String> {
        let Dependency { workflow, task, .. } = wanted;
        let gap = |at, state| reader.gap(Some(waiter.task.index), workflow, at, state);
        let is_granted = self.read(|it| {
            it.check_grant(&reader.definition.namespace, Access::Wait, workflow).is_ok()
        });
        if !is_granted || wanted.wanted == ExpectedResult::Failed {
            let is_refused = !is_granted && !reader.accepts_missing;
            return Ok(is_refused.then(|| gap(reader.at, DateState::Missing)));
        }
        let (mut gaps, mut covered) = (Vec::new(), None);
        for range in reader.ranges(&wanted.window) {
            let mut window = DependencyWindow::new(range);
            let Finding { at, state, .. } = self.look_up(waiter, wanted, &mut window)?;
            covered = Some((covered.map_or(window.from, |(from, _)| from), window.to));
            let is_excused = state == DateState::Missing
                && (reader.accepts_missing
                    || *workflow == *reader.workflow
                    || reader
                        .planned
                        .and_then(|all| all.get(workflow))
                        .is_some_and(|dates| dates.range(window.from..window.to).next().is_some()));
            if window.holds() != Some(true) && !is_excused {
                gaps.push(Some(gap(at, state)));
            }
        }
        let (workflow, task) = (workflow.clone(), task.clone());
        watched.extend(covered.map(|(from, to)| WatchedDates { workflow, task, from, to }));
        Ok(combine(true, gaps))
    }

    /// Returns the triggers in whose place a run starts.
    fn triggers_of<'d>(&self, reader: &Reader<'d>) -> Result<Vec<&'d TriggerDefinition>, String> {
        let mut specs: Vec<_> = reader.definition.triggers.iter().collect();
        specs.retain(|spec| spec.reads().is_some());
        match &reader.trigger {
            _ if specs.is_empty() => {}
            Trigger::Schedule { .. } | Trigger::Import { .. } => specs.clear(),
            Trigger::Event { trigger, .. } => specs.retain(|spec| spec.name == *trigger),
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Retry { .. }
            | Trigger::Backfill { .. }
            | Trigger::Task { .. } => {
                let date = self.get(reader.workflow, reader.at)?;
                let fired = date.runs.iter().rfind(|run| run.is_triggered);
                let has_read = |name: &Name| match fired {
                    Some(run) => run.triggers.iter().any(|input| input.workflow == *name),
                    None => reader.definition.schedules.is_empty(),
                };
                specs.retain(|spec| spec.source.upstreams().iter().any(has_read));
            }
        }
        Ok(specs)
    }

    /// Returns the incomplete date, if any, that keeps a trigger from starting a run for a date.
    ///
    /// # Errors
    ///
    /// If the history cannot be read, or a period has too many dates.
    pub fn trigger_gap(
        &self,
        reader: &Reader<'_>,
        spec: &TriggerDefinition,
    ) -> Result<Option<Gap>, String> {
        Ok(self.period_gap(reader, spec, &mut Vec::new())?.flatten())
    }

    /// Returns `None` if the trigger has nothing to do with the date: no upstream workflow has a
    /// run for it, or has left out one of its scheduled times.
    #[expect(clippy::option_option, reason = "a trigger may apply and have no gap")]
    fn period_gap(
        &self,
        reader: &Reader<'_>,
        spec: &TriggerDefinition,
        watched: &mut Vec<WatchedDates>,
    ) -> Result<Option<Option<Gap>>, String> {
        let Some((window, wanted)) = spec.reads() else { return Ok(None) };
        let period = reader.ranges(window).pop().filter(|period| period.start == reader.at);
        let Some(period) = period else { return Ok(None) };
        let event = match &reader.trigger {
            Trigger::Event { event, .. } => event.parse().ok(),
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Import { .. }
            | Trigger::Schedule { .. }
            | Trigger::Retry { .. }
            | Trigger::Backfill { .. }
            | Trigger::Task { .. } => None,
        };
        let view = |date: Date| match event.filter(|_| spec.source.upstreams().len() == 1) {
            Some(run) if date.has_run(run) => date.for_event(spec, run),
            Some(_) | None => date.seen_by(reader.vars_hash),
        };
        let (mut applies, mut gaps) = (false, Vec::new());
        let others = |name: &&Name| *name != reader.workflow && !reader.callers.contains(name);
        for workflow in spec.source.upstreams().iter().filter(others) {
            let (from, to) = (period.start, period.end);
            let task = spec.task.0.clone();
            watched.push(WatchedDates { workflow: workflow.clone(), task, from, to });
            let required = self.required(workflow, period.clone(), view)?;
            applies = applies
                || required.iter().any(|date| !date.runs.is_empty())
                || !required.is_empty() && self.has_begun(workflow, from)?;
            let planned = reader.planned.and_then(|all| all.get(workflow));
            if required.is_empty() && planned.is_none_or(|it| it.range(from..to).next().is_none()) {
                gaps.push(Some(reader.gap(None, workflow, from, DateState::Missing)));
            }
            for date in required.iter().filter(|date| !reader.is_planned(workflow, date.at)) {
                let task = self.followed_task(
                    (reader.workflow, reader.at),
                    spec.task.as_ref(),
                    (workflow, date),
                )?;
                let state = date.settled_state_of(task.as_ref());
                let has_ended = !matches!(state, DateState::Running | DateState::Missing);
                if state != DateState::Succeeded && !(has_ended && wanted == ExpectedResult::Ended)
                {
                    gaps.push(Some(reader.gap(None, workflow, date.at, state)));
                }
            }
        }
        Ok(applies.then(|| combine(true, gaps)))
    }

    /// Whether a workflow has run for a date before `at` that has a data interval.
    pub(super) fn has_begun(&self, workflow: &Name, at: UnixMs) -> Result<bool, String> {
        let earlier = self.with_runs(workflow, UnixMs(0)..at, super::PAGE_DATES)?;
        Ok(earlier.iter().any(|date| date.since < date.at && !date.runs.is_empty()))
    }

    /// Returns the dates of a period that a trigger needs, newest first: the scheduled times, or
    /// else the last date with a run.
    pub(in crate::plan) fn required(
        &self,
        workflow: &Name,
        period: Range<UnixMs>,
        view: impl Fn(Date) -> Date,
    ) -> Result<Vec<Date>, String> {
        let listed = self.list(workflow, period, PERIOD_DATES_MAX + 1)?;
        let is_scheduled = listed.iter().any(|date| date.schedule.is_some());
        if is_scheduled && listed.len() > PERIOD_DATES_MAX {
            return Err(format!(
                "{workflow} has more than {PERIOD_DATES_MAX} dates in the period; use a shorter \
                 `logical_time`"
            ));
        }
        let due = listed.into_iter().filter(|date| date.schedule.is_some() == is_scheduled);
        let mut required: Vec<_> = due.map(view).collect();
        if !is_scheduled {
            required.retain(|date| !date.runs.is_empty());
            required.truncate(1);
        }
        Ok(required)
    }

    /// Whether a successful run fires a trigger that wants a success.
    ///
    /// # Errors
    ///
    /// If the history cannot be read, or another run has left the date failed.
    pub fn fires(&self, spec: &TriggerDefinition, ended: &ArchivedRun) -> Result<bool, String> {
        let ArchivedRun { id, run, definition } = ended;
        let date = self.get(&run.workflow, run.logical_time)?;
        if !date.has_run(*id) {
            return Ok(run.decides_date(definition));
        }
        let date = date.for_event(spec, *id);
        if !run.decides_date(definition) {
            return Ok(date.without_idle_runs().was_completed_by(*id));
        }
        // The gate of the new run waits for a date that is running.
        let state = date.settled_state();
        if state == DateState::Failed {
            let workflow = &run.workflow;
            return Err(format!(
                "run {id} succeeded, but another run has left its date failed; see `quorate dates \
                 {workflow}`, and repair that date"
            ));
        }
        Ok(state != DateState::Incomplete)
    }
}

impl Date {
    /// Like [`settled_state`](Self::settled_state), for one task if a trigger names it.
    fn settled_state_of(&self, task: Option<&Name>) -> DateState {
        let Some(id) = task else { return self.settled_state() };
        let state = |date: &Self| match date.task(id.as_str()) {
            Some(cell) if cell.end == Some(TaskEnd::Succeeded) => DateState::Succeeded,
            Some(cell) if cell.end.is_some_and(TaskEnd::is_failure) => DateState::Failed,
            Some(cell) if cell.state == DateState::Running => DateState::Running,
            _ if date.runs.is_empty() => DateState::Missing,
            _ => DateState::Incomplete,
        };
        let settled = state(&self.without_idle_runs());
        if settled == DateState::Succeeded { settled } else { state(self) }
    }

    /// Returns the date as a trigger sees it when `run` ends. A trigger that reads the parameters
    /// of its event handles each set of values separately.
    fn for_event(self, spec: &TriggerDefinition, run: RunId) -> Self {
        let condition = spec.when.as_deref().map(Reads::of_condition).unwrap_or_default();
        if Reads::of_value(&spec.params.value()).merged(condition).has("event", "params") {
            return self.like(run);
        }
        let own = self.runs.iter().chain(&self.other_runs).find(|it| it.run == run);
        let vars_hash = own.and_then(|it| it.vars_hash);
        self.seen_by(vars_hash)
    }
}

fn with_callers(state: &State, id: RunId) -> Option<(ArchivedRun, Vec<Name>)> {
    let callers = state.self_and_ancestors(id).skip(1).map(|(_, run)| run.workflow.clone());
    Some((state.live_run(id)?, callers.collect()))
}
