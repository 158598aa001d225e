//! A grid of a workflow's recent runs by task. It shows which tasks fail, and since when.

use askama::Template;
use askama::filters::HtmlSafe;

use super::mark;
use crate::view::{RunView, TaskDefinitionView, TaskState, of_ten};

/// Maximum cells. A workflow with many tasks shows fewer runs.
const CELLS_MAX: usize = 2_000;

/// The height of the bar of the longest run, in pixels.
const BAR_HEIGHT: u64 = 36;

/// Maximum runs: about as many as fit next to the task names.
pub(super) const RUNS_MAX: usize = 30;

/// Task states, with a column per run and a row per task.
#[derive(Clone, Debug, Template)]
#[template(path = "grid.html")]
pub(super) struct Grid {
    /// The runs, oldest first, each with a bar height proportional to its duration.
    runs: Vec<(RunView, u64)>,
    /// The p50 and p90 duration, in milliseconds.
    usual_ms: Option<(u64, u64)>,
    rows: Vec<(TaskDefinitionView, Vec<Option<TaskState>>)>,
}

impl HtmlSafe for Grid {}

impl Grid {
    /// Returns the top of a bar, so that all bars share a baseline.
    fn top(high: &u64) -> u64 {
        BAR_HEIGHT - high
    }

    /// Builds the grid from runs that are sorted newest first and include task states.
    pub(super) fn of(tasks: &[TaskDefinitionView], mut runs: Vec<RunView>) -> Self {
        runs.truncate((CELLS_MAX / tasks.len().max(1)).max(1));
        runs.reverse();
        let mut spans: Vec<u64> = runs.iter().filter_map(|run| run.duration_ms).collect();
        spans.sort_unstable();
        let usual_ms = of_ten(&spans, 5).zip(of_ten(&spans, 9));
        let most = spans.last().copied().unwrap_or(0).max(1);
        let row = |task: &TaskDefinitionView| {
            let states = runs.iter().map(|run| run.task_states.get(&task.id).copied());
            (task.clone(), states.collect())
        };
        let rows = tasks.iter().map(row).collect();
        let with_height = |run: RunView| {
            let part = run.duration_ms.unwrap_or(0).saturating_mul(BAR_HEIGHT) / most;
            (run, part.max(2))
        };
        Self { runs: runs.into_iter().map(with_height).collect(), usual_ms, rows }
    }
}
