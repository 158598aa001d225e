//! The count of logs and artifacts that have too few copies.

use quorate_model::RunId;
use serde::{Deserialize, Serialize};

/// The leader's count of files with too few copies. The artifacts of an attempt count as one file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopiesView {
    /// Whether all runs were counted with the present members, and within `max_age` if given.
    pub current: bool,
    /// Files that are waiting for a repair.
    pub under_replicated: u64,
    /// Files that cannot be repaired. They count until they expire or their run is deleted.
    pub lost: u64,
    /// Up to 20 runs with lost files.
    pub lost_runs: Vec<RunId>,
    /// Why the count or the repairs cannot finish.
    pub problem: Option<String>,
}

impl CopiesView {
    /// Describes each problem in one line.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let Self { under_replicated, lost, lost_runs, problem, .. } = self;
        let mut lines = Vec::new();
        if *under_replicated > 0 {
            lines.push(format!("logs and artifacts with too few copies: {under_replicated}"));
        }
        lines.extend(problem.iter().map(|problem| format!("copies are delayed: {problem}")));
        if let Some(run) = lost_runs.first() {
            let others = if lost_runs.len() > 1 { " and others" } else { "" };
            lines.push(format!("lost logs and artifacts: {lost}, in run {run}{others}"));
        }
        lines
    }
}
