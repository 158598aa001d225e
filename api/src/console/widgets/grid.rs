//! A grid of a workflow's logical dates by task. It shows which tasks fail, and since when.

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use jiff::ZonedDateTime;
use quorate_model::{DateState, Name, RunId};
use quorate_wire::view::{
    DateTaskView, DateView, RunView, StaleInputView, TaskDefinitionView, WorkflowView, decile,
};

use crate::console::clock::Clock;
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::{t, term};

/// Maximum cells. A workflow with many tasks shows fewer dates.
const CELLS_MAX: usize = 2_000;

/// The height of the bar of the longest run, in pixels.
const BAR_HEIGHT: u64 = 36;

/// Maximum dates: about as many as fit next to the task names.
pub(crate) const COLUMNS_MAX: usize = 30;

/// Task states, with a column per date and a row per task.
#[derive(Clone, Debug, Template)]
#[template(path = "grid.html")]
pub(crate) struct Grid {
    workflow: Name,
    /// Oldest first, each with a bar height proportional to the duration of its newest run.
    dates: Vec<(DateView, u64)>,
    /// The p50 and p90 duration, in milliseconds.
    usual_ms: Option<(u64, u64)>,
    rows: Vec<(TaskDefinitionView, Vec<Option<Cell>>)>,
    clock: Clock,
}

impl HtmlSafe for Grid {}

#[derive(Clone, Debug)]
struct Cell {
    state: &'static str,
    title: String,
    /// The run that has the result, unless it has expired.
    run: Option<RunId>,
}

impl Cell {
    fn missing() -> Self {
        let state = DateState::Missing.text();
        Self { state, title: term(state).to_owned(), run: None }
    }

    fn of(date: &DateView, task: &DateTaskView, runs: &[RunView], clocks: &Clocks<'_>) -> Self {
        let active = runs.iter().find(|run| task.result.is_none() && Some(run.id) == task.run);
        let exact = active.and_then(|run| run.task_states.get(&task.id));
        let state = exact.map_or_else(|| task.label(), |state| state.text());
        let title = match &task.stale {
            Some(input) => t!("outdated input: {input}", describe(input, clocks)),
            None => term(&state.replace('_', " ")).to_owned(),
        };
        let run = task.run.filter(|&id| !date.runs.iter().any(|run| run.id == id && run.expired));
        Self { state, title, run }
    }
}

/// Returns the clock for the logical dates of an upstream workflow.
type Clocks<'a> = dyn Fn(&Name) -> Clock + 'a;

fn describe(input: &StaleInputView, clocks: &Clocks<'_>) -> String {
    if let Some(version) = input.withdrawn_version {
        return t!("withdrawn code or settings of version {version}", version);
    }
    match (&input.workflow, input.logical_time, &input.task) {
        (Some(workflow), Some(at), _) => {
            t!("{workflow} of {date}", workflow, clocks(workflow).logical(&at))
        }
        (_, _, Some(task)) => t!("task {task}", task),
        _ => t!("an input"),
    }
}

impl Grid {
    /// Returns the top of a bar, so that all bars share a baseline.
    fn top(high: &u64) -> u64 {
        BAR_HEIGHT - high
    }

    /// Returns the number of dates to show.
    pub(crate) fn columns(workflow: &WorkflowView) -> usize {
        (CELLS_MAX / workflow.tasks.len().max(1)).clamp(1, COLUMNS_MAX)
    }

    /// Builds the grid from dates that are sorted newest first and include all tasks. `runs`
    /// supplies the exact states of unfinished tasks, and `zones` the time zones of upstream workflows.
    pub(crate) fn of(
        workflow: &WorkflowView,
        mut dates: Vec<DateView>,
        runs: &[RunView],
        zones: &BTreeMap<Name, String>,
        clock: &Clock,
    ) -> Self {
        dates.reverse();
        let clock = clock.for_dates(Some(&workflow.timezone));
        let clocks = |name: &Name| clock.for_dates(zones.get(name).map(String::as_str));
        let mut spans: Vec<u64> = dates.iter().filter_map(Self::took).collect();
        spans.sort_unstable();
        let usual_ms = decile(&spans, 5).zip(decile(&spans, 9));
        let most = spans.last().copied().unwrap_or(0).max(1);
        let mut rows: Vec<_> = workflow.tasks.iter().map(|it| (it.clone(), Vec::new())).collect();
        for date in &dates {
            let by_id: BTreeMap<_, _> = date.tasks.iter().map(|task| (&task.id, task)).collect();
            for (task, cells) in &mut rows {
                let cell = by_id.get(&task.id).map(|task| Cell::of(date, task, runs, &clocks));
                cells.push(cell.or_else(|| (date.state == DateState::Missing).then(Cell::missing)));
            }
        }
        let with_height = |date: DateView| {
            let part = Self::took(&date).unwrap_or(0).saturating_mul(BAR_HEIGHT) / most;
            (date, part.max(2))
        };
        let dates = dates.into_iter().map(with_height).collect();
        Self { workflow: workflow.name.clone(), dates, usual_ms, rows, clock }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.dates.is_empty()
    }

    fn took(date: &DateView) -> Option<u64> {
        date.runs.first().filter(|run| !run.ignored)?.duration_ms
    }

    /// Links to the only run of a date, or to the list of its runs.
    fn link(&self, date: &DateView) -> String {
        match &date.runs[..] {
            [run] if !run.expired => format!("/runs/{}", run.id),
            _ => format!("/runs?workflow={}&from={1}&to={1}", self.workflow, date.logical_time),
        }
    }

    /// Returns the logical date of each column, with only the parts that tell the dates apart.
    fn labels(&self) -> Vec<String> {
        let dates = self.dates.iter().map(|(date, _)| self.clock.zoned(date.logical_time));
        let dates: Vec<_> = dates.collect();
        let (mut day, mut time) = (term("%b %-d"), "");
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
        let zone = self.clock.zone();
        let label = |date: &ZonedDateTime| {
            let is_repeated = zone.to_ambiguous_timestamp(date.datetime()).is_ambiguous();
            let offset = if is_repeated && !time.is_empty() { "%:z" } else { "" };
            date.strftime(&format!("{day}{time}{offset}")).to_string()
        };
        dates.iter().map(label).collect()
    }
}
