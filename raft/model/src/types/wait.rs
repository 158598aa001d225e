//! The progress of a task that waits for a time, for other runs, or for sensors.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::{LogIndex, RunId, UnixMs};
use crate::types::run::{Run, RunEnd};
use crate::types::task::TaskEnd;
use crate::types::workflow::{Definition, Dependency};

/// Maximum number of windows per term; more than any window keyword produces.
pub const DEPENDENCY_WINDOWS_MAX: usize = 200;

/// The progress of a wait task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WaitState {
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
    Runs(Vec<DependencyWindow>),
    /// True when a sensor succeeds.
    Look,
}

/// A range of logical dates in which an upstream run is needed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DependencyWindow {
    /// The start, inclusive.
    pub from: UnixMs,
    /// The end, exclusive.
    pub to: UnixMs,
    /// The run that decides the window, if any.
    pub latest: Option<ObservedRun>,
    /// The progress of the leader's lookup, if one run is not enough to decide.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub lookup: Since<3, Lookup>,
}

/// The progress of looking up a window's dates in the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Lookup {
    /// The result depends on no earlier run.
    #[default]
    None,
    /// A date changed in this entry. The window is open until the leader has looked.
    Due(LogIndex),
    /// The result combines several runs.
    Done,
    /// This date is missing or incomplete, and no run is working on it.
    Lacks(UnixMs),
    /// The window requires no date, so it is satisfied.
    Empty,
}

impl DependencyWindow {
    pub(crate) fn new(dates: Range<UnixMs>) -> Self {
        Self { from: dates.start, to: dates.end, latest: None, lookup: Since::default() }
    }

    /// Whether the window has the expected result; `None` while it is open.
    #[must_use]
    pub fn holds(&self) -> Option<bool> {
        match *self.lookup {
            Lookup::None | Lookup::Done => self.latest?.holds,
            Lookup::Due(_) | Lookup::Lacks(_) => None,
            Lookup::Empty => Some(true),
        }
    }

    /// Whether the window can be decided without a new run.
    pub(crate) fn is_in_progress(&self) -> bool {
        match *self.lookup {
            Lookup::None | Lookup::Done => self.latest.is_some_and(|run| run.holds.is_none()),
            Lookup::Due(_) => true,
            Lookup::Lacks(_) | Lookup::Empty => false,
        }
    }

    pub(crate) fn due_since(&self) -> Option<LogIndex> {
        if let Lookup::Due(index) = *self.lookup { Some(index) } else { None }
    }
}

impl WaitState {
    /// Returns the earliest change that the leader has yet to look up.
    pub(crate) fn due_since(&self) -> Option<LogIndex> {
        self.terms.iter().flat_map(Progress::windows).filter_map(DependencyWindow::due_since).min()
    }
}

/// An observed upstream run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ObservedRun {
    /// The run.
    pub run: RunId,
    /// The log entry that started the run.
    pub started: LogIndex,
    /// Whether the run has the expected result; `None` while it has no result.
    pub holds: Option<bool>,
}

impl Progress {
    pub(crate) fn windows(&self) -> &[DependencyWindow] {
        if let Self::Runs(windows) = self { windows } else { &[] }
    }

    pub(crate) fn windows_mut(&mut self) -> &mut [DependencyWindow] {
        if let Self::Runs(windows) = self { windows } else { &mut [] }
    }

    /// Like [`observe_run`](Self::observe_run), from format 3: a run that does not decide its
    /// window alone makes a lookup due. Changes before the entry `since` are already known.
    /// With `may_overlap`, no run decides alone, because an older one may end after it.
    pub(crate) fn observe_date(
        &mut self,
        expected: &Dependency,
        (id, run, definition): (RunId, &Run, &Definition),
        (since, now): (LogIndex, LogIndex),
        may_overlap: bool,
    ) -> bool {
        if run.workflow != expected.workflow || !run.standing().is_seen() {
            return false;
        }
        let about = |it: &&mut DependencyWindow| (it.from..it.to).contains(&run.logical_time);
        let Some(window) = self.windows_mut().iter_mut().find(about) else { return false };
        let position = expected.task.as_ref().and_then(|task| definition.position(task.as_str()));
        let task_changed = position.and_then(|at| run.tasks.get(at)).is_some_and(|task| {
            // An unfinished task matters only if it may have been reopened.
            let may_be_decided = window.holds().is_some() || window.due_since().is_some();
            task.ended.map_or(may_be_decided, |ended| ended.index >= since)
        });
        let started = run.created.index;
        if !(task_changed || started >= since || run.has_ended()) {
            return false;
        }
        let before = window.clone();
        let is_older = window.latest.is_some_and(|latest| latest.started > started);
        if may_overlap || *expected.every_time || (is_older && *window.lookup != Lookup::None) {
            window.lookup.0 = Lookup::Due(now);
        } else if !is_older {
            let decides = run.decides_date(definition) && !definition.has_separate_schedules();
            let holds = expected.has_expected_result(run, definition).filter(|_| decides);
            window.latest = Some(ObservedRun { run: id, started, holds });
            window.lookup.0 = if decides { Lookup::None } else { Lookup::Due(now) };
        }
        *window != before
    }

    /// Records a run if it falls into a window and no run there started later. Returns whether
    /// anything changed.
    pub fn observe_run(
        &mut self,
        expected: &Dependency,
        id: RunId,
        run: &Run,
        definition: &Definition,
    ) -> bool {
        let Self::Runs(windows) = self else { return false };
        if run.workflow != expected.workflow || !run.standing().is_seen() {
            return false;
        }
        let about =
            |window: &&mut DependencyWindow| (window.from..window.to).contains(&run.logical_time);
        let Some(window) = windows.iter_mut().find(about) else { return false };
        let started = run.created.index;
        let seen = Some(ObservedRun {
            run: id,
            started,
            holds: expected.has_expected_result(run, definition),
        });
        let is_older = window.latest.is_some_and(|latest| latest.started > started);
        if is_older || window.latest == seen {
            return false;
        }
        window.latest = seen;
        true
    }
}

impl Dependency {
    /// Whether a run has the expected result; `None` while it has no result.
    fn has_expected_result(&self, run: &Run, definition: &Definition) -> Option<bool> {
        let Some(task) = &self.task else {
            return run.end().map(|end| self.wanted.is_met(end == RunEnd::Succeeded));
        };
        // The run's version may not have this task.
        let Some(position) = definition.position(task.as_str()) else { return Some(false) };
        let end = run.tasks.get(position)?.end()?;
        Some(self.wanted.is_met(matches!(end, TaskEnd::Succeeded | TaskEnd::Disabled)))
    }
}
