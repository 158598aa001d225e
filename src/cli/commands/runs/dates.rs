//! `dates`: shows the state of a workflow's logical dates.

use std::io::Write as _;

use quorate_client::DateQuery;
use quorate_model::DateState;
use quorate_wire::page::Page;
use quorate_wire::view::{DateNumbersView, DateTaskView, DateView, NumberView, TaskState};

use crate::commands::runs::list;
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, print_list};
use crate::render::stdio::{eprint_line, eprint_note, stdout};
use crate::session::connect::{self, now_ms};
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Tasks named in the row of a date.
const NAMED_MAX: usize = 3;

const HAS_EARLIER: &str = "earlier dates are not shown; raise --limit or set --to";

/// Arguments of `quorate dates`.
#[derive(Clone, Debug, clap::Args)]
pub struct DatesArgs {
    /// Workflow name
    #[arg(value_name = "WORKFLOW")]
    workflow: String,
    /// First day or time, in the workflow's time zone
    #[arg(long, value_name = "DATE")]
    from: Option<String>,
    /// Last day or time, inclusive
    #[arg(long, value_name = "DATE")]
    to: Option<String>,
    /// Filter by state (repeatable)
    #[arg(
        long = "state",
        value_name = "STATE",
        value_delimiter = ',',
        value_parser = ["missing", "running", "incomplete", "failed", "succeeded", "stale"]
    )]
    states: Vec<String>,
    /// Show every task of each date
    #[arg(long)]
    tasks: bool,
    /// Show the numeric outputs and row counts of each date
    #[arg(long, conflicts_with = "tasks")]
    numbers: bool,
    /// Show the numbers of only this task
    #[arg(long, value_name = "ID", requires = "numbers")]
    task: Option<String>,
    /// Maximum number of dates to show, newest first
    #[arg(long, default_value_t = 50, value_parser = list::limit)]
    limit: usize,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the dates of a workflow, newest first.
///
/// # Errors
///
/// Fails if the cluster is unreachable, the workflow does not exist or a date is invalid.
pub(crate) async fn dates(global: &Global, args: DatesArgs) -> anyhow::Result<Exit> {
    let DatesArgs { workflow, from, to, states, tasks, numbers, task, limit, output } = args;
    let query = DateQuery { from, to, states, tasks, limit: Some(limit), ..DateQuery::default() };
    let name = workflow.strip_prefix("workflow/").unwrap_or(&workflow);
    let client = connect::client(global).await?;
    if numbers {
        return print_numbers(&client.numbers(name, task.as_deref(), &query).await?, &output);
    }
    let page = client.dates(name, &query).await?;
    let mut out = stdout();
    if tasks && output.is_human_readable() {
        print_list(&mut out, &output, &task_rows(&page), &page, now_ms())?;
    } else {
        print_list(&mut out, &output, &page.items, &page, now_ms())?;
    }
    out.flush()?;
    if page.next_page_token.is_some() && !output.is_machine_readable() {
        eprint_line(HAS_EARLIER);
    }
    if page.items.iter().any(|date| date.stale.is_none()) {
        eprint_note("too many upstream dates to check, so more may be stale; narrow the range");
    }
    Ok(Exit::Done)
}

impl Item for DateView {
    const KIND: &'static str = "date";
    const HEADINGS: &'static [&'static str] =
        &["DATE", "STATE", "TASKS", "RUNS", "DETAIL", "LATEST RUN", "VERSION", "DATA SINCE"];
    const WIDE: usize = 3;

    fn id(&self) -> String {
        self.local.clone()
    }

    fn cells(&self, _now_ms: u64) -> Vec<Cell> {
        let latest = self.runs.first().filter(|run| !run.ignored);
        vec![
            self.local.clone().into(),
            Cell::state(self.label()),
            Cell::maybe(latest.map(|_| format!("{}/{}", self.tasks_succeeded, self.task_count))),
            self.run_count.to_string().into(),
            Cell::maybe(detail(self)),
            Cell::maybe(latest.map(|run| run.id)),
            Cell::maybe(latest.map(|run| run.version)),
            Cell::maybe(self.data_since.map(local_time::show)),
        ]
    }
}

/// Names the tasks that failed or never ran, or else the input that changed.
fn detail(date: &DateView) -> Option<String> {
    let named = |state: DateState| {
        let is_cause = |task: &&DateTaskView| task.result != Some(TaskState::UpstreamFailed);
        let tasks = date.tasks.iter().filter(|task| task.state == state).filter(is_cause);
        let mut names: Vec<_> = tasks.map(|task| task.id.as_str()).take(NAMED_MAX + 1).collect();
        if let Some(extra) = names.get_mut(NAMED_MAX) {
            *extra = "...";
        }
        (!names.is_empty()).then(|| format!("{state}: {}", names.join(", ")))
    };
    named(DateState::Failed)
        .or_else(|| named(DateState::Missing))
        .or_else(|| date.tasks.iter().find_map(changed_input))
        .or_else(|| {
            date.runs.iter().any(|run| run.ignored).then(|| "runs with --var do not count".into())
        })
}

fn changed_input(task: &DateTaskView) -> Option<String> {
    Some(format!("outdated input: {}", task.stale.as_ref()?.describe(local_time::show)))
}

/// A task of a date, or a missing date.
#[derive(serde::Serialize)]
struct TaskRow<'a>(&'a DateView, Option<&'a DateTaskView>);

fn task_rows(page: &Page<DateView>) -> Vec<TaskRow<'_>> {
    let rows = page.items.iter().flat_map(|date| {
        (0..date.tasks.len().max(1)).map(move |at| TaskRow(date, date.tasks.get(at)))
    });
    rows.collect()
}

impl Item for TaskRow<'_> {
    const KIND: &'static str = "date";
    const HEADINGS: &'static [&'static str] = &["DATE", "TASK", "STATE", "RUN", "DETAIL"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.0.id()
    }

    fn cells(&self, _now_ms: u64) -> Vec<Cell> {
        let Self(date, task) = self;
        vec![
            date.id().into(),
            Cell::maybe(task.map(|task| &task.id)),
            Cell::state(task.map_or_else(|| date.label(), DateTaskView::label)),
            Cell::maybe(task.and_then(|task| task.run)),
            Cell::maybe(task.and_then(changed_input)),
        ]
    }
}

/// A number of a date, or a date without numbers.
#[derive(serde::Serialize)]
struct NumberRow<'a>(&'a DateNumbersView, Option<&'a NumberView>);

fn print_numbers(page: &Page<DateNumbersView>, output: &OutputArgs) -> anyhow::Result<Exit> {
    let rows = page.items.iter().flat_map(|date| {
        (0..date.numbers.len().max(1)).map(move |at| NumberRow(date, date.numbers.get(at)))
    });
    let mut out = stdout();
    print_list(&mut out, output, &rows.collect::<Vec<_>>(), page, now_ms())?;
    out.flush()?;
    if page.next_page_token.is_some() && !output.is_machine_readable() {
        eprint_line(HAS_EARLIER);
    }
    if page.items.iter().any(|date| date.truncated) {
        eprint_line("some dates have more numbers; choose a task with --task");
    }
    Ok(Exit::Done)
}

impl Item for NumberRow<'_> {
    const KIND: &'static str = "date";
    const HEADINGS: &'static [&'static str] = &["DATE", "STATE", "TASK", "NUMBER", "VALUE", "RUN"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.0.local.clone()
    }

    fn cells(&self, _now_ms: u64) -> Vec<Cell> {
        let Self(date, number) = self;
        vec![
            self.id().into(),
            Cell::state(date.state.text()),
            Cell::maybe(number.map(|it| &it.task)),
            Cell::maybe(number.map(|it| it.output.as_deref().unwrap_or("(rows)"))),
            Cell::maybe(number.map(|it| &it.value)),
            Cell::maybe(number.map(|it| it.run)),
        ]
    }
}
