//! The list of runs, newest first.

use askama::Template;
use quorate_model::Name;

use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::mark;
use super::visit::Visit;
use crate::error::Problem;
use crate::page::Page;
use crate::view::{RunView, WorkflowSummary};

/// The value and label of each state filter.
const STATES: [(&str, &str); 7] = [
    ("", "All"),
    (UNDER_WAY, "Active"),
    ("failed", "Failed"),
    ("succeeded", "Succeeded"),
    ("queued", "Queued"),
    ("paused", "Paused"),
    ("cancelled", "Cancelled"),
];

/// The filter for all unfinished runs.
const UNDER_WAY: &str = "under_way";

/// Expands a filter from [`STATES`] to run states.
fn states_of(word: &str) -> Vec<&str> {
    match word {
        "" => Vec::new(),
        UNDER_WAY => vec!["queued", "running", "paused"],
        "failed" => vec!["failed", "timed_out"],
        state => vec![state],
    }
}

#[derive(Template)]
#[template(path = "runs.html")]
struct RunsPage<'a> {
    visit: &'a Visit,
    states: &'static [(&'static str, &'static str)],
    runs: Page<RunView>,
    /// The error from an invalid filter.
    problem: Option<Box<Problem>>,
}

/// `GET /runs`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let filters = ["workflow", "label", "id", "page_token"];
    let given = filters.map(|name| (name, visit.asked(name)));
    let names = workflows(&visit).await?;
    let given = given.into_iter().filter(|(_, value)| !value.is_empty());
    let given = given.filter(|(name, _)| names.is_empty() || *name != "workflow");
    let states = states_of(visit.asked("state")).into_iter().map(|state| ("state", state));
    let named = names.iter().map(|name| ("workflow", name.as_str()));
    let query: Vec<_> = given.chain(states).chain(named).collect();
    let (runs, problem) = match visit.get("/v1/runs", &query).await {
        Ok(runs) => (runs, None),
        Err(Trouble(problem)) if problem.status == 400 => (Page::whole(Vec::new()), Some(problem)),
        Err(trouble) => return Err(trouble),
    };
    draw(&RunsPage { visit: &visit, states: &STATES, runs, problem })
}

/// Returns the workflows whose name contains the filter text. An exact match excludes all others.
async fn workflows(visit: &Visit) -> Result<Vec<Name>, Trouble> {
    let piece = visit.asked("workflow").trim();
    if piece.is_empty() {
        return Ok(Vec::new());
    }
    let query = [("q", piece), ("limit", "1000")];
    let found: Page<WorkflowSummary> = visit.get("/v1/workflows", &query).await?;
    let mut names: Vec<_> = found.items.into_iter().map(|workflow| workflow.name).collect();
    if names.iter().any(|name| name.as_str() == piece) {
        names.retain(|name| name.as_str() == piece);
    }
    names.retain(|name| name.as_str().to_lowercase().contains(&piece.to_lowercase()));
    // Runs outlive their workflow.
    if let Ok(whole) = piece.parse::<Name>()
        && !names.contains(&whole)
    {
        names.push(whole);
    }
    Ok(names)
}

/// A bar chart of run durations, oldest first.
#[derive(Clone, Debug, Template)]
#[template(path = "bars.html")]
pub(super) struct Bars {
    bars: Vec<Bar>,
    width: usize,
}

impl askama::filters::HtmlSafe for Bars {}

#[derive(Clone, Debug)]
struct Bar {
    run: RunView,
    x: usize,
    /// At most [`Bars::HEIGHT`].
    height: u32,
}

impl Bars {
    /// Distance between bars, in pixels.
    const STEP: usize = 7;
    /// Maximum bar height.
    const HEIGHT: u32 = 28;

    /// Builds the chart from runs that are sorted newest first.
    pub(super) fn of(runs: Vec<RunView>) -> Self {
        // A logarithmic scale keeps both a second and an hour visible.
        let log = |run: &RunView| run.duration_ms.map_or(0, |ms| (ms + 2).ilog2());
        let most = runs.iter().map(log).max().unwrap_or(0).max(1);
        let width = runs.len() * Self::STEP;
        let bars = runs.into_iter().rev().enumerate().map(|(at, run)| {
            let height = 8 + (Self::HEIGHT - 8) * log(&run) / most;
            Bar { run, x: at * Self::STEP, height }
        });
        Self { bars: bars.collect(), width }
    }
}
