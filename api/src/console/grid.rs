//! The last runs of a workflow side by side, task by task: what fails now and then, and since
//! when.

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_wire::view::{RunView, TaskDefinitionView, TaskState, of_ten};

use super::mark;

/// Cells that are drawn. A workflow of many tasks shows fewer runs.
const CELLS_MAX: usize = 2_000;

/// The height of the bar of the longest run, in pixels.
const BAR_HEIGHT: u64 = 36;

/// Runs in a grid: about as many as fit beside the names.
pub(super) const RUNS_MAX: usize = 30;

/// Runs by tasks.
#[derive(Clone, Debug, Template)]
#[template(path = "grid.html")]
pub(super) struct Grid {
    /// The oldest first, each with how high its bar is: as high as it took long.
    runs: Vec<(RunView, u64)>,
    /// What they usually take, and what nine of ten stay below, in milliseconds.
    usual_ms: Option<(u64, u64)>,
    rows: Vec<(TaskDefinitionView, Vec<Option<TaskState>>)>,
}

impl HtmlSafe for Grid {}

impl Grid {
    /// Where a bar begins, that all stand on one line.
    fn top(high: &u64) -> u64 {
        BAR_HEIGHT - high
    }

    /// Of runs as they are listed, the newest first, with the states of their tasks.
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
