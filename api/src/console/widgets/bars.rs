//! A small bar chart of recent runs: one bar per run, colored by state.

use askama::Template;
use quorate_wire::view::{RecentRun, RunState, RunView};

use crate::console::translate::Translate;
use crate::console::widgets;

/// A bar chart of run durations, oldest first.
#[derive(Clone, Debug, Template)]
#[template(path = "bars.html")]
pub(crate) struct Bars {
    bars: Vec<Bar>,
    width: usize,
}

impl askama::filters::HtmlSafe for Bars {}

#[derive(Clone, Debug)]
struct Bar {
    /// The workflow name. Empty if all runs belong to one workflow.
    workflow: String,
    run: RecentRun,
    x: usize,
    /// At most [`Bars::HEIGHT`].
    height: u32,
}

impl Bars {
    /// Distance between bars, in pixels.
    const STEP: usize = 7;
    /// Maximum bar height.
    const HEIGHT: u32 = 28;

    /// Builds the chart from runs of any workflows, sorted newest first.
    pub(crate) fn of(runs: Vec<RunView>) -> Self {
        let named = |RunView { workflow, id, state, created_at, duration_ms, .. }: RunView| {
            (workflow.to_string(), RecentRun { id, state, created_at, duration_ms })
        };
        Self::new(runs.into_iter().map(named).collect())
    }

    /// Builds the chart from the runs of one workflow, sorted newest first.
    pub(crate) fn of_workflow(runs: &[RecentRun]) -> Self {
        Self::new(runs.iter().map(|&run| (String::new(), run)).collect())
    }

    fn new(runs: Vec<(String, RecentRun)>) -> Self {
        // A logarithmic scale keeps both a second and an hour visible.
        let log = |run: &RecentRun| run.duration_ms.map_or(0, |ms| (ms + 2).ilog2());
        let most = runs.iter().map(|(_, run)| log(run)).max().unwrap_or(0).max(1);
        let width = runs.len() * Self::STEP;
        let bars = runs.into_iter().rev().enumerate().map(|(at, (workflow, run))| {
            let height = 8 + (Self::HEIGHT - 8) * log(&run) / most;
            Bar { workflow, run, x: at * Self::STEP, height }
        });
        Self { bars: bars.collect(), width }
    }

    /// Returns the number of runs that failed or timed out.
    fn failed(&self) -> usize {
        let is_failed = |bar: &&Bar| matches!(bar.run.state, RunState::Failed | RunState::TimedOut);
        self.bars.iter().filter(is_failed).count()
    }
}
