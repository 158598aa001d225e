//! Counts the tasks of a run in the way that its logical date does.

use quorate_model::{ArchivedRun, Date, DateState, RunEnd, RunRecord, TaskEnd};
use serde::{Deserialize, Serialize};

use super::{RunView, TaskCounts};

/// The number of tasks without hooks, and how many of them count as succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskTally {
    /// Number of tasks that succeeded, were skipped, or had a failure that was handled.
    pub succeeded: usize,
    /// Number of tasks, without hooks.
    pub total: usize,
}

impl TaskTally {
    /// Returns `None` if the tally follows from `counts`.
    pub(super) fn of(found: &ArchivedRun, counts: &TaskCounts) -> Option<Self> {
        let ArchivedRun { id, run, definition } = found;
        let tasks = run.tasks.iter().zip(&definition.tasks).filter(|(_, spec)| spec.hook.is_none());
        let failures =
            tasks.clone().filter(|(task, _)| task.end().is_some_and(TaskEnd::is_failure));
        let has_failed = run.end() == Some(RunEnd::Failed);
        // A failed run has a failure that nothing handled, so only a second one can be handled.
        let record =
            (has_failed && failures.count() > 1).then(|| RunRecord::of(*id, run, definition));
        let date = record.flatten().map(|record| Date::fold(run.logical_time, vec![record]));
        let succeeded = tasks.clone().filter(|(task, spec)| {
            let of_date = date.as_ref().and_then(|date| date.task(spec.id.as_str()));
            task.end().is_some_and(|end| !end.is_failure() && end != TaskEnd::Cancelled)
                || run.end() == Some(RunEnd::Succeeded)
                || of_date.is_some_and(|task| task.state == DateState::Succeeded)
        });
        let tally = Self { succeeded: succeeded.count(), total: tasks.count() };
        (tally != Self::plain(counts)).then_some(tally)
    }

    fn plain(counts: &TaskCounts) -> Self {
        Self {
            succeeded: (counts.succeeded + counts.skipped) as usize,
            total: counts.total as usize,
        }
    }
}

impl RunView {
    /// Counts the tasks as the run's logical date does.
    #[must_use]
    pub fn task_tally(&self) -> TaskTally {
        self.tally.unwrap_or_else(|| TaskTally::plain(&self.tasks))
    }
}
