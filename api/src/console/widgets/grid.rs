//! A grid of a workflow's recent runs by task. It shows which tasks fail, and since when.

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::UnixMs;
use quorate_wire::time::Time;
use quorate_wire::view::{RunView, TaskDefinitionView, TaskState, decile};

use crate::console::clock::Clock;
use crate::console::widgets;

/// Maximum cells. A workflow with many tasks shows fewer runs.
const CELLS_MAX: usize = 2_000;

/// The height of the bar of the longest run, in pixels.
const BAR_HEIGHT: u64 = 36;

/// Maximum runs: about as many as fit next to the task names.
pub(crate) const RUNS_MAX: usize = 30;

/// Task states, with a column per run and a row per task.
#[derive(Clone, Debug, Template)]
#[template(path = "grid.html")]
pub(crate) struct Grid {
    /// The runs by logical date, each with a bar height proportional to its duration.
    runs: Vec<(RunView, u64)>,
    /// The p50 and p90 duration, in milliseconds.
    usual_ms: Option<(u64, u64)>,
    rows: Vec<(TaskDefinitionView, Vec<Option<TaskState>>)>,
    clock: Clock,
}

impl HtmlSafe for Grid {}

impl Grid {
    /// Returns the top of a bar, so that all bars share a baseline.
    fn top(high: &u64) -> u64 {
        BAR_HEIGHT - high
    }

    /// Builds the grid from runs that are sorted newest first and include task states.
    pub(crate) fn of(tasks: &[TaskDefinitionView], mut runs: Vec<RunView>) -> Self {
        runs.truncate((CELLS_MAX / tasks.len().max(1)).max(1));
        runs.sort_by_key(|run| (run.logical_time, run.created_at, run.id));
        let mut spans: Vec<u64> = runs.iter().filter_map(|run| run.duration_ms).collect();
        spans.sort_unstable();
        let usual_ms = decile(&spans, 5).zip(decile(&spans, 9));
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
        let clock = Clock::utc(Time(UnixMs(0)));
        Self { runs: runs.into_iter().map(with_height).collect(), usual_ms, rows, clock }
    }

    /// Labels the axis in the user's time zone instead of UTC.
    pub(crate) fn with_clock(self, clock: &Clock) -> Self {
        let clock = self.runs.last().map_or_else(|| clock.clone(), |(run, _)| clock.for_run(run));
        Self { clock, ..self }
    }

    /// Returns the logical date of each column, with only the parts that tell the dates apart.
    fn labels(&self) -> Vec<String> {
        let dates = self.runs.iter().map(|(run, _)| self.clock.zoned(run.logical_time));
        let dates: Vec<_> = dates.collect();
        let (mut day, mut time) = ("%b %-d", "");
        for (one, next) in dates.iter().zip(dates.iter().skip(1)) {
            if one.year() != next.year() {
                day = "%Y-%m-%d";
            }
            if one.date() != next.date() || one.timestamp() == next.timestamp() {
                continue;
            }
            if (one.hour(), one.minute()) == (next.hour(), next.minute())
                && one.offset() == next.offset()
            {
                time = " %H:%M:%S";
            } else if time.is_empty() {
                time = " %H:%M";
            }
        }
        let format = format!("{day}{time}");
        dates.iter().map(|date| date.strftime(&format).to_string()).collect()
    }
}
