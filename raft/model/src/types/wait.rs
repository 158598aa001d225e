//! The progress of a task that waits for a time, for other runs, or for sensors.

use serde::{Deserialize, Serialize};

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
    /// The most recently started run in the window, if any.
    pub latest: Option<ObservedRun>,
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
        if run.workflow != expected.workflow || !run.counts_for_dependents() {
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
