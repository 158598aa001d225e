//! Manual actions on runs and workflows, and their records.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::state::{Output, State};
use crate::{
    Dispatch, DurationMs, Event, Mark, Name, Run, RunId, StopReason, TaskId, TaskStatus, UnixMs,
    child, lane,
};

/// Maximum number of manual actions kept per run; the oldest is dropped. Users perform few, and a
/// script that performs many adds little information with each.
pub const INTERVENTIONS_KEPT_MAX: usize = 32;

/// The record of a manual action on a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Intervention {
    /// The action.
    pub act: Act,
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The reason given; may be empty.
    pub reason: String,
    /// When the action was applied.
    pub mark: Mark,
}

/// A manual action on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// The run was paused.
    Pause,
    /// The run was resumed.
    Resume,
    /// The run was cancelled.
    Cancel,
    /// A note was added, or the run's labels or priority were changed.
    Amend,
}

/// A change to a run's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amendment {
    /// A note to record on the run; may be empty.
    pub note: String,
    /// Labels and their new values. `None` removes a label.
    pub labels: BTreeMap<Name, Option<String>>,
    /// The new priority; `None` leaves it unchanged.
    pub priority: Option<i32>,
    /// The self-reported name of the user; may be empty.
    pub by: String,
}

impl Amendment {
    /// Returns the size of the labels in bytes.
    pub(crate) fn label_bytes(&self) -> usize {
        let bytes = |(name, value): (&Name, &Option<String>)| {
            name.as_str().len() + value.as_ref().map_or(0, String::len)
        };
        self.labels.iter().map(bytes).sum()
    }
}

impl Run {
    /// Applies and records an amendment. Idempotent, because entries are replayed after a crash.
    pub fn amend(&mut self, amendment: &Amendment, mark: Mark) {
        let Amendment { note, labels, priority, by } = amendment.clone();
        let made = Intervention { act: Act::Amend, by, reason: note, mark };
        for (name, value) in labels {
            match value {
                Some(value) => drop(self.labels.insert(name, value)),
                None => drop(self.labels.remove(&name)),
            }
        }
        self.priority = priority.unwrap_or(self.priority);
        self.changed = mark;
        if !self.interventions.contains(&made) {
            self.note(made);
        }
    }
}

/// The record of a pause.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pause {
    /// What was paused.
    pub scope: PauseScope,
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The reason given; may be empty.
    pub reason: String,
    /// When the pause began.
    pub mark: Mark,
}

/// The object that was paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseScope {
    /// The run itself. Resume the run to continue.
    Run,
    /// The workflow. Resume the workflow or the run to continue.
    Workflow,
    /// The schedule itself. Resume the schedule to continue.
    Schedule,
    /// The parent run. Resume the parent or this run to continue.
    Parent,
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Cancel => "cancel",
            Self::Amend => "amend",
        })
    }
}

/// Pauses a run. Its ready tasks leave the queue but keep their status.
pub(crate) fn pause_run(state: &mut State, output: &mut Output, run: RunId, pause: Pause) {
    hold(state, run);
    let found = state.run_mut(run);
    // Keep the original pause time, so that the timeout is extended by the whole pause.
    let mark = found.pause.take().map_or(pause.mark, |before| before.mark);
    let pause = Pause { mark, ..pause };
    found.pause = Some(pause.clone());
    lane::file(state, output, run);
    output.events.push(Event::Run(run));
    child::pause(state, output, run, &pause);
}

/// Removes a run's ready tasks from the queue and suspends its timeout.
pub(crate) fn hold(state: &mut State, run: RunId) {
    state.unset_run_timeout(run);
    for task in state.due_tasks(run) {
        state.unmark_ready(task);
    }
}

/// Resumes a paused run. It stays held if it or an ancestor is preempted.
pub(crate) fn resume_run(state: &mut State, output: &mut Output, run: RunId) {
    let is_within = state.is_within_preempted(run);
    let found = state.run_mut(run);
    if let Some(pause) = found.pause.as_mut().filter(|_| is_within) {
        pause.scope = PauseScope::Parent;
        return;
    }
    let Some(pause) = found.pause.take() else { return };
    if let Some(preemption) = found.preemption_mut() {
        preemption.since = preemption.since.min(pause.mark.at);
        lane::file(state, output, run);
        output.events.push(Event::Run(run));
    } else {
        go_on(state, output, run, pause.mark.at);
    }
}

/// Continues a run that was held from `since`. Its ready tasks regain their queue positions.
pub(crate) fn go_on(state: &mut State, output: &mut Output, run: RunId, since: UnixMs) {
    let now = state.now();
    let found = state.run_mut(run);
    found.timed_from = found.timed_from.after(now.since(since));
    state.set_run_timeout(run);
    for task in state.due_tasks(run) {
        state.enqueue(task);
    }
    lane::file(state, output, run);
    output.events.push(Event::Run(run));
    child::resume(state, output, run);
}

/// Sets the grace period of the run's stopping attempts, including those of awaited child runs. An
/// attempt never gets more time than it already had.
pub(crate) fn hurry(state: &mut State, output: &mut Output, run: RunId, grace: DurationMs) {
    let tasks = state.runs.get(&run).map_or(0, |found| found.tasks.len());
    for task in (0..tasks).map(|position| TaskId::new(run, position)) {
        let child = state.task(task).ok().and_then(|found| found.child()).map(|child| child.run);
        if let Some(child) = child {
            hurry(state, output, child, grace);
        } else if state
            .task(task)
            .is_ok_and(|found| found.flight().is_some_and(|f| f.stop.is_some()))
            && let TaskStatus::Running(flight) = &mut state.task_mut(task).status
        {
            let why = StopReason::CancelledWithin(grace);
            flight.stop = Some(why);
            output.stop(Dispatch::of(task, flight), why);
            output.events.push(Event::Task(task));
        }
    }
}
