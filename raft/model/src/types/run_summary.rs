//! A compact summary of a finished run.

use crate::types::id::{DurationMs, RunId, UnixMs};
use crate::types::run::{Run, RunEnd};

/// A summary of a finished run, small enough to chart thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunSummary {
    /// The run id.
    pub run: RunId,
    /// When the run was created.
    pub created_at: UnixMs,
    /// The logical date.
    pub logical_time: UnixMs,
    /// The result.
    pub end: RunEnd,
    /// The time from creation to the end.
    pub took: DurationMs,
}

impl RunSummary {
    /// Summarizes a run. Returns `None` if it has not finished.
    #[must_use]
    pub fn of(id: RunId, run: &Run) -> Option<Self> {
        let (created_at, logical_time) = (run.created.at, run.logical_time);
        let took = run.ended_at()?.since(created_at);
        Some(Self { run: id, created_at, logical_time, end: run.end()?, took })
    }
}

/// A [`RunSummary`] with the facts that decide whether the run counts for its workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunOutline {
    /// The run's result and times.
    pub summary: RunSummary,
    /// Whether the run's definition was not stored as a version.
    pub is_unsaved: bool,
    /// Whether this is the child run of a `for_each` task.
    pub is_for_each: bool,
}

impl RunOutline {
    /// Outlines a run. Returns `None` if it has not finished.
    #[must_use]
    pub fn of(id: RunId, run: &Run) -> Option<Self> {
        let (is_unsaved, is_for_each) = (run.is_unsaved(), run.items().is_some());
        Some(Self { summary: RunSummary::of(id, run)?, is_unsaved, is_for_each })
    }
}
