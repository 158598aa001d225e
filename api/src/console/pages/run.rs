//! The pages of a run: graph and timeline, events, and inputs and outputs.

use askama::Template;
use quorate_model::RunId;
use quorate_wire::page::Page;
use quorate_wire::view::{ArtifactView, RunState, RunView, TaskState, TaskView, TransitionView};

use super::approval::PendingDecision;
use super::calls::Calls;
use super::cause::{self, Cause};
use super::later::LaterRun;
use super::log::{Part, Row};
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::picture::{self, Picture};
use crate::console::widgets::timeline::Timeline;
use crate::console::worker_names::WorkerNames;
use crate::language::{self, Topic, t};
use crate::server::request::Path;

/// Maximum tasks fetched for a run page.
pub(super) const TASKS_MAX: &str = "1000";

/// Maximum rows in the task table.
const ROWS_MAX: usize = 200;

/// Lines of context around the error line.
const LINES_BEFORE: usize = 4;
const LINES_AFTER: usize = 1;

#[derive(Template)]
#[template(path = "run.html")]
struct RunPage<'a> {
    context: &'a PageContext,
    run: &'a RunView,
    later: Option<LaterRun>,
    picture: Option<Picture>,
    timeline: Timeline<'a>,
    calls: Option<Calls<'a>>,
    /// Number of tasks omitted from the table.
    more: usize,
    /// The next page token of the full task list.
    next: Option<String>,
    /// The first failed task, its cause, and an excerpt of the cause's log.
    failure: Option<(&'a TaskView, Cause, LogExcerpt)>,
    questions: Vec<PendingDecision<'a>>,
}

impl RunPage<'_> {
    /// Returns the shortcut of the logs tab. After a failure, `l` jumps to the error line instead.
    fn logs_key(&self) -> &'static str {
        if self.failure.is_some() { "o" } else { "l" }
    }
}

/// `GET /runs/{run}`. With `tasks=all`, lists all tasks of a run that is too large for this page.
pub(crate) async fn page(Path(id): Path<RunId>, context: PageContext) -> PageResult {
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let path = format!("/v1/runs/{id}/tasks");
    if context.param("tasks") == "all" {
        return list(&context, &run, &path).await;
    }
    let tasks: Page<TaskView> = context.get(&path, &[("limit", TASKS_MAX)]).await?;
    let has_more = tasks.next_page_token.is_some();
    let mut tasks = tasks.items;
    if has_more {
        tasks.extend(notable_tasks_after(&context, &path, &tasks).await?);
    }
    let failed = tasks.iter().find(|task| cause::is_at_fault(task) && !task.is_handled);
    let failed = failed.filter(|_| run.state.is_final() || !run.failed_tasks.is_empty());
    let mut failure = None;
    if let Some(task) = failed {
        let cause = Cause::of(&context, id, task).await;
        let excerpt = error_excerpt(&context, cause.run, &cause.task).await;
        failure = Some((task, cause, excerpt));
    }
    let mut timeline = Timeline::of(&run, &tasks, *context.now);
    timeline.shorten(ROWS_MAX);
    let shown = timeline.rows.len();
    let later = LaterRun::of(&context, &run).await;
    render(&RunPage {
        context: &context,
        run: &run,
        later,
        picture: picture::of_run(&context, id, &tasks).await?,
        more: (run.tasks.total as usize).saturating_sub(shown),
        next: None,
        timeline,
        calls: tasks.iter().find_map(|task| Calls::of(&context, id, task)),
        failure,
        questions: PendingDecision::all(&context, &run).await?,
    })
}

/// Renders a paginated list of a run's tasks, in workflow order.
async fn list(context: &PageContext, run: &RunView, path: &str) -> PageResult {
    let limit = ROWS_MAX.to_string();
    let tasks: Page<TaskView> = context.get_page(path, &[("limit", &limit)]).await?;
    let mut timeline = Timeline::of(run, &tasks.items, *context.now);
    timeline.list();
    let (next, picture, failure) = (tasks.next_page_token, None, None);
    let later = LaterRun::of(context, run).await;
    render(&RunPage {
        context,
        run,
        later,
        picture,
        timeline,
        calls: None,
        more: 0,
        next,
        failure,
        questions: Vec::new(),
    })
}

/// Fetches the failed and active tasks that come after the first page of a large run.
async fn notable_tasks_after(
    context: &PageContext,
    path: &str,
    tasks: &[TaskView],
) -> Result<Vec<TaskView>, PageError> {
    use TaskState::{Asking, Failed, Lost, Retrying, Running, TimedOut};
    let last = tasks.last().map(|task| task.position);
    let mut notable = Vec::new();
    for states in [[Failed, TimedOut, Lost], [Running, Retrying, Asking]] {
        let states = states.map(|state| ("state", state.text()));
        let query = [&states[..], &[("limit", TASKS_MAX)]].concat();
        let found: Page<TaskView> = context.get(path, &query).await?;
        notable.extend(found.items.into_iter().filter(|task| Some(task.position) > last));
    }
    Ok(notable)
}

/// The log excerpt that explains a failure.
#[derive(Clone, Debug, Default)]
struct LogExcerpt {
    rows: Vec<Row>,
    /// Byte offset of the error line.
    at: Option<u64>,
}

/// Reads the lines around the error line of a task's log. Empty if the log is unavailable.
async fn error_excerpt(context: &PageContext, run: RunId, task: &TaskView) -> LogExcerpt {
    let Some(attempt) = task.attempts.last() else { return LogExcerpt::default() };
    let log = format!("/v1/runs/{run}/tasks/{}/attempts/{}/log", task.id, attempt.attempt);
    let Ok(mut part) = Part::read(context, &log, None, "").await else {
        return LogExcerpt::default();
    };
    let Some(line) = part.trouble() else { return LogExcerpt::default() };
    let at = Some(part.rows[line].at);
    part.rows.truncate(line + 1 + LINES_AFTER);
    LogExcerpt { rows: part.rows.split_off(line.saturating_sub(LINES_BEFORE)), at }
}

#[derive(Template)]
#[template(path = "events.html")]
struct EventsPage<'a> {
    context: &'a PageContext,
    run: &'a RunView,
    later: Option<LaterRun>,
    events: Page<TransitionView>,
    workers: WorkerNames,
}

/// `GET /runs/{run}/events`.
pub(crate) async fn events(Path(id): Path<RunId>, context: PageContext) -> PageResult {
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let events: Page<TransitionView> =
        context.get_page(&format!("/v1/runs/{id}/events"), &[("limit", "200")]).await?;
    let ids = events.items.iter().filter_map(|event| event.worker).collect();
    let workers = WorkerNames::fetch(&context, ids).await;
    let later = LaterRun::of(&context, &run).await;
    render(&EventsPage { context: &context, run: &run, later, events, workers })
}

#[derive(Template)]
#[template(path = "data.html")]
struct DataPage<'a> {
    context: &'a PageContext,
    run: &'a RunView,
    later: Option<LaterRun>,
    /// Each section's title, with its names and values.
    groups: Vec<(&'static str, Vec<(String, String)>)>,
    artifacts: Page<ArtifactView>,
}

/// `GET /runs/{run}/data`: parameters, outputs, labels, artifacts.
pub(crate) async fn data(Path(id): Path<RunId>, context: PageContext) -> PageResult {
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let artifacts: Page<ArtifactView> =
        context.get_page(&format!("/v1/runs/{id}/artifacts"), &[]).await?;
    let labels = run.labels.iter().map(|(name, value)| (name.to_string(), value.clone()));
    let missing = run.missing_outputs.iter();
    let missing = missing.map(|(name, why)| {
        (name.to_string(), t!("not available: {why}", language::sentence(Topic::Error, why)))
    });
    let groups = vec![
        ("Parameters", pairs(run.params.as_ref())),
        ("Outputs", pairs(run.outputs.as_ref()).into_iter().chain(missing).collect()),
        ("Labels", labels.collect()),
    ];
    let later = LaterRun::of(&context, &run).await;
    render(&DataPage { context: &context, run: &run, later, groups, artifacts })
}

/// Returns the fields of an object, formatted as strings.
pub(crate) fn pairs(value: Option<&serde_json::Value>) -> Vec<(String, String)> {
    let fields = value.and_then(serde_json::Value::as_object).into_iter().flatten();
    fields.map(|(name, value)| (name.clone(), widgets::value(value))).collect()
}
