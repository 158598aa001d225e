//! Tasks that wait for a time, for runs of other workflows, or for sensors.
//!
//! ```text
//!           logical date of the upstream run
//!   ├──── a day ────┼──── a day ────┤      in each window, the most recently started run counts;
//!      run 1  run 3      run 2             the wait ends when each has the expected result
//! ```
//!
//! Runs are not polled: the entry that starts or ends a run notifies the tasks that wait for it.
//! Runs that finished before the wait began are in the history, which apply cannot see. The leader
//! searches the history and reports the log index up to which it has searched.
//!
//! A sensor is dispatched only when its answer could decide the whole condition, so it uses no slot
//! while only a time or a run is missing. Changes in the log take effect immediately, even while a
//! sensor runs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::{Output, State, Timer};
use crate::workflow::validate::PERIOD_MIN;
use crate::workflow::{Definition, Dependency, OnOverdue, Poll, Term, Wait, Wanted};
use crate::{
    Event, LogIndex, Name, Outcome, Ruling, Run, RunEnd, RunId, TaskEnd, TaskId, TaskStatus,
    UnixMs, settle,
};

/// Maximum number of windows per term; more than any window keyword produces.
pub const STRETCHES_MAX: usize = 200;

/// The note of a task whose wait timed out.
// Stored text: part of format 1, do not reword.
const TOO_LONG: &str = "it has waited as long as it may";

/// The progress of a wait task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Awaited {
    /// The progress of each term of the condition, in order.
    pub terms: Vec<Progress>,
    /// When the wait times out.
    pub until: Option<UnixMs>,
    /// The earliest time for the next sensor check.
    pub next_look: UnixMs,
    /// When the task's timer next fires.
    pub wakes: Option<UnixMs>,
}

/// The progress of one term.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Progress {
    /// True from this time on.
    Time(UnixMs),
    /// True when every window has a run with the expected result.
    Runs(Vec<Stretch>),
    /// True when a sensor succeeds.
    Look,
}

/// A range of logical dates in which an upstream run is needed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stretch {
    /// The start, inclusive.
    pub from: UnixMs,
    /// The end, exclusive.
    pub to: UnixMs,
    /// The most recently started run in the window, if any.
    pub latest: Option<Sighting>,
}

/// An observed upstream run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sighting {
    /// The run.
    pub run: RunId,
    /// The log entry that started the run.
    pub started: LogIndex,
    /// Whether the run has the expected result; `None` while it has no result.
    pub holds: Option<bool>,
}

/// The exit code of a sensor check that found nothing: `EX_TEMPFAIL` from `sysexits.h`.
const NOT_YET: i32 = 75;

/// The state of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Open,
    Holds,
    /// The condition can never become true, for this reason.
    Fails(String),
}

impl Progress {
    /// Records a run if it falls into a window and no run there started later. Returns whether
    /// anything changed.
    pub fn take_in(
        &mut self,
        wanted: &Dependency,
        id: RunId,
        run: &Run,
        definition: &Definition,
    ) -> bool {
        let Self::Runs(stretches) = self else { return false };
        // A `for_each` child run does not count as a run of the workflow.
        if run.workflow != wanted.workflow || run.items().is_some() {
            return false;
        }
        let about = |stretch: &&mut Stretch| (stretch.from..stretch.to).contains(&run.logical_time);
        let Some(stretch) = stretches.iter_mut().find(about) else { return false };
        let started = run.created.index;
        let seen = Some(Sighting { run: id, started, holds: wanted.judge(run, definition) });
        let is_older = stretch.latest.is_some_and(|latest| latest.started > started);
        if is_older || stretch.latest == seen {
            return false;
        }
        stretch.latest = seen;
        true
    }
}

impl Dependency {
    /// Whether a run has the expected result; `None` while it has no result.
    fn judge(&self, run: &Run, definition: &Definition) -> Option<bool> {
        let Some(task) = &self.task else {
            return run.end().map(|end| self.wanted.is_met(end == RunEnd::Succeeded));
        };
        // The run's version may not have this task.
        let Some(position) = definition.position(task.as_str()) else { return Some(false) };
        let end = run.tasks.get(position)?.end()?;
        Some(self.wanted.is_met(matches!(end, TaskEnd::Succeeded | TaskEnd::Disabled)))
    }
}

impl Wanted {
    pub(crate) fn is_met(self, is_success: bool) -> bool {
        match self {
            Self::Succeeded => is_success,
            Self::Failed => !is_success,
            Self::Ended => true,
        }
    }

    /// Returns the expected result as a verb.
    #[must_use]
    pub fn verb(self) -> &'static str {
        // Stored text: part of format 1, do not reword.
        match self {
            Self::Succeeded => "succeed",
            Self::Failed => "fail",
            Self::Ended => "end",
        }
    }
}

/// Returns the definition of the task's run.
fn said(state: &State, task: TaskId) -> Option<Arc<Definition>> {
    let run = state.runs.get(&task.run)?;
    Some(Arc::clone(state.definition(run.definition)))
}

fn wait_of(definition: &Definition, task: TaskId) -> Option<&Wait> {
    definition.tasks.get(task.position())?.action.wait()
}

/// Starts the wait of a task, which must already be dequeued.
pub(crate) fn begin(state: &mut State, output: &mut Output, task: TaskId, terms: Vec<Progress>) {
    let Some(definition) = said(state, task) else { return };
    let Some(wait) = wait_of(&definition, task) else { return };
    let (now, ready) = (state.now(), state.task(task).ok().and_then(|found| found.ready));
    let since = ready.map_or(now, |ready| ready.at);
    let until = wait.timeout.map(|timeout| since.after(timeout));
    let mut awaited = Awaited { terms, until, next_look: now, wakes: None };
    for (term, progress) in wait.terms().zip(&mut awaited.terms) {
        let Term::Runs(wanted) = term else { continue };
        for &id in state.runs_of.get(&wanted.workflow).into_iter().flatten() {
            let Some(run) = state.runs.get(&id).filter(|_| id != task.run) else { continue };
            progress.take_in(wanted, id, run, state.definition(run.definition));
        }
    }
    for wanted in wait.dependencies() {
        state.awaited.entry(wanted.workflow.clone()).or_default().insert(task);
    }
    state.task_mut(task).awaited = Some(Box::new(awaited));
    go_on(state, output, task);
}

/// Continues the wait of a task that is neither queued nor running.
pub(crate) fn go_on(state: &mut State, output: &mut Output, task: TaskId) {
    state.task_mut(task).status = TaskStatus::Awaiting;
    output.events.push(Event::Task(task));
    look(state, output, task);
}

/// Ends the wait if it is decided or timed out. Otherwise schedules the next timer or sensor check.
pub(crate) fn look(state: &mut State, output: &mut Output, task: TaskId) {
    let Some(definition) = said(state, task) else { return };
    let Some(wait) = wait_of(&definition, task) else { return };
    let Some(awaited) = awaited(state, task) else { return };
    let now = state.now();
    let is_overdue = awaited.until.is_some_and(|until| until <= now);
    let (end, note) = match state.judge(wait, awaited, &Standing::Open) {
        Standing::Holds => (TaskEnd::Succeeded, None),
        Standing::Fails(why) => (TaskEnd::Failed, Some(why)),
        Standing::Open if is_overdue => (wait.on_timeout.end(), Some(TOO_LONG.to_owned())),
        Standing::Open => {
            let looks = state.judge(wait, awaited, &Standing::Holds) == Standing::Holds;
            let times = awaited.terms.iter().filter_map(|progress| match progress {
                Progress::Time(at) => Some(*at),
                Progress::Runs(_) | Progress::Look => None,
            });
            let times = times.chain(awaited.until).chain(looks.then_some(awaited.next_look));
            let wakes = times.filter(|at| *at > now).min();
            let is_due = looks && awaited.next_look <= now;
            set_alarm(state, task, wakes);
            ask_worker(state, output, task, is_due);
            return;
        }
    };
    state.task_mut(task).note = note;
    settle::overrule(state, output, task, Ruling { end, outputs: None });
}

/// Queues the sensor check if it is due, or dequeues it if it can no longer decide the condition.
fn ask_worker(state: &mut State, output: &mut Output, task: TaskId, is_due: bool) {
    let Ok(status) = state.task(task).map(|found| &found.status) else { return };
    if is_due && *status == TaskStatus::Awaiting {
        settle::queue(state, output, task, TaskStatus::Ready);
    } else if !is_due && *status == TaskStatus::Ready {
        state.unmark_ready(task);
        state.task_mut(task).status = TaskStatus::Awaiting;
        output.events.push(Event::Task(task));
    }
}

/// Discards a sensor's success if another term of the condition has since failed or reopened.
pub(crate) fn weigh(state: &State, task: TaskId, ruling: Option<&Ruling>, outcome: &mut Outcome) {
    let Some(definition) = said(state, task) else { return };
    let Some(wait) = wait_of(&definition, task) else { return };
    let is_enough = match (ruling, awaited(state, task)) {
        (Some(ruling), _) => ruling.end == TaskEnd::Succeeded,
        (None, Some(awaited)) => state.judge(wait, awaited, &Standing::Holds) == Standing::Holds,
        (None, None) => true,
    };
    if matches!(outcome, Outcome::Succeeded { .. }) && !is_enough {
        *outcome = Outcome::Exited { code: NOT_YET };
    }
}

fn awaited(state: &State, task: TaskId) -> Option<&Awaited> {
    state.task(task).ok()?.awaited.as_deref()
}

impl OnOverdue {
    fn end(self) -> TaskEnd {
        match self {
            Self::Fail => TaskEnd::TimedOut,
            Self::Skip => TaskEnd::Skipped,
        }
    }
}

/// Combines the states of subconditions. A failure counts only once no other operand can offset it.
fn join(needs_all: bool, parts: Vec<Standing>) -> Standing {
    let is_open = parts.contains(&Standing::Open);
    let holds = parts.contains(&Standing::Holds);
    let why = parts.into_iter().find(|part| matches!(part, Standing::Fails(_)));
    match why {
        Some(why) if needs_all || !(is_open || holds) => why,
        Some(_) | None if holds && !(needs_all && is_open) => Standing::Holds,
        Some(_) | None => Standing::Open,
    }
}

impl State {
    /// Evaluates a condition, assuming the state `looks` for every sensor.
    fn judge(&self, wait: &Wait, awaited: &Awaited, looks: &Standing) -> Standing {
        let standings = wait.terms().zip(&awaited.terms).map(|(term, progress)| match progress {
            Progress::Look => looks.clone(),
            Progress::Time(_) | Progress::Runs(_) => self.standing(wait, term, progress),
        });
        wait.fold(standings, join).unwrap_or(Standing::Open)
    }

    /// Evaluates one term of a condition.
    pub(crate) fn standing(&self, wait: &Wait, term: &Term, progress: &Progress) -> Standing {
        let (wanted, stretches) = match (term, progress) {
            (Term::Runs(wanted), Progress::Runs(stretches)) => (wanted, stretches),
            (_, Progress::Time(at)) if *at <= self.now() => return Standing::Holds,
            (_, Progress::Time(_) | Progress::Runs(_) | Progress::Look) => return Standing::Open,
        };
        let all = || stretches.iter().map(|stretch| stretch.latest);
        if all().all(|latest| latest.is_some_and(|run| run.holds == Some(true))) {
            return Standing::Holds;
        }
        let Dependency { workflow, .. } = wanted;
        let is_gone = !self.workflows.contains_key(workflow);
        let goes_on = all().flatten().any(|run| run.holds.is_none());
        let failed = all().flatten().find(|run| run.holds == Some(false));
        // Stored text: part of format 1, do not reword.
        match failed {
            Some(Sighting { run, .. }) if !wait.is_patient || is_gone => {
                let task =
                    wanted.task.as_ref().map(|task| format!("{task} in ")).unwrap_or_default();
                let verb = wanted.wanted.verb();
                Standing::Fails(format!("{task}run {run} of {workflow} did not {verb}"))
            }
            Some(_) | None if is_gone && !goes_on => {
                Standing::Fails(format!("the workflow {workflow} was deleted"))
            }
            Some(_) | None => Standing::Open,
        }
    }
}

fn set_alarm(state: &mut State, task: TaskId, wakes: Option<UnixMs>) {
    let before = awaited(state, task).and_then(|awaited| awaited.wakes);
    if before == wakes {
        return;
    }
    if let Some(at) = before {
        state.unset_timer(at, Timer::Wait(task));
    }
    if let Some(at) = wakes {
        state.set_timer(at, Timer::Wait(task));
    }
    if let Some(awaited) = &mut state.task_mut(task).awaited {
        awaited.wakes = wakes;
    }
}

/// Ends a task's wait: removes its timer and its subscriptions to runs.
pub(crate) fn leave(state: &mut State, task: TaskId) {
    if awaited(state, task).is_none() {
        return;
    }
    set_alarm(state, task, None);
    state.task_mut(task).awaited = None;
    let Some(definition) = said(state, task) else { return };
    for wanted in wait_of(&definition, task).into_iter().flat_map(Wait::dependencies) {
        let Some(waiting) = state.awaited.get_mut(&wanted.workflow) else { continue };
        waiting.remove(&task);
        if waiting.is_empty() {
            state.awaited.remove(&wanted.workflow);
        }
    }
}

/// Marks a run as changed, if any task waits for its workflow.
pub(crate) fn stir(state: &State, output: &mut Output, run: RunId) {
    if !state.awaited.is_empty()
        && state.runs.get(&run).is_some_and(|found| state.awaited.contains_key(&found.workflow))
    {
        output.stirred.insert(run);
    }
}

/// Notifies waiting tasks of the runs that a command changed. Returns `false` if there were none.
pub(crate) fn tell(state: &mut State, output: &mut Output) -> bool {
    let stirred = std::mem::take(&mut output.stirred);
    for &id in &stirred {
        let Some(run) = state.runs.get(&id).map(Arc::clone) else { continue };
        let definition = Arc::clone(state.definition(run.definition));
        for task in state.awaited.get(&run.workflow).cloned().unwrap_or_default() {
            if task.run != id && take_in(state, task, id, &run, &definition) {
                look(state, output, task);
            }
        }
    }
    !stirred.is_empty()
}

/// Records a run in a task's wait. Returns whether anything changed.
fn take_in(state: &mut State, task: TaskId, id: RunId, run: &Run, definition: &Definition) -> bool {
    let Some(around) = said(state, task) else { return false };
    let Some(wait) = wait_of(&around, task) else { return false };
    let Some(awaited) = awaited(state, task) else { return false };
    // Work on a copy, because mutable access marks the waiting run as changed.
    let mut terms = awaited.terms.clone();
    let mut is_new = false;
    for (term, progress) in wait.terms().zip(&mut terms) {
        if let Term::Runs(wanted) = term {
            is_new |= progress.take_in(wanted, id, run, definition);
        }
    }
    if is_new && let Some(awaited) = &mut state.task_mut(task).awaited {
        awaited.terms = terms;
    }
    is_new
}

/// Reevaluates the waits on a deleted workflow, whose runs may now never come.
pub(crate) fn lose_workflow(state: &mut State, output: &mut Output, workflow: &Name) {
    for task in state.awaited.get(workflow).cloned().unwrap_or_default() {
        look(state, output, task);
    }
}

/// Schedules the next check of a sensor that found nothing, unless it has timed out.
pub(crate) fn look_again(state: &mut State, output: &mut Output, task: TaskId, poll: Poll) {
    let now = state.now();
    if let Some(awaited) = &mut state.task_mut(task).awaited {
        // Schedule the last check early enough to finish before the timeout.
        let last = awaited.until.map_or(now, |until| UnixMs(until.0.saturating_sub(PERIOD_MIN.0)));
        awaited.next_look = now.after(poll.every).min(last.max(now.after(PERIOD_MIN)));
        go_on(state, output, task);
        return;
    }
    let since = state.task(task).ok().and_then(|found| found.ready).map_or(now, |ready| ready.at);
    let until = since.after(poll.timeout);
    if until <= now {
        state.task_mut(task).note = Some(TOO_LONG.to_owned());
        settle::end_task(state, output, task, poll.on_timeout.end());
        return;
    }
    let at = now.after(poll.every).min(until);
    state.task_mut(task).status = TaskStatus::Delayed { at };
    state.set_timer(at, Timer::Ready(task));
    output.events.push(Event::Task(task));
}
