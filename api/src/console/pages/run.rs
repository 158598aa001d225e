//! The pages of a run: graph and timeline, logs, events, and inputs and outputs.

use askama::Template;
use futures_util::future::join_all;
use quorate_model::RunId;
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::view::{ArtifactView, RunState, RunView, TaskState, TaskView, TransitionView};

use super::calls::Calls;
use super::cause::{self, Cause};
use super::later::LaterRun;
use super::log::{Part, Row};
use crate::console::actions::{Action, BACK, INPUT};
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Form;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::field::{Field, attach_error, fields};
use crate::console::widgets::picture::{self, Picture};
use crate::console::widgets::timeline::Timeline;
use crate::console::worker_names::WorkerNames;
use crate::language::{self, Topic, t, term};
use crate::server::request::Path;

/// Maximum tasks fetched for a run page.
const TASKS_MAX: &str = "1000";

/// Maximum rows in the task table.
const ROWS_MAX: usize = 200;

/// Lines of context around the error line.
const LINES_BEFORE: usize = 4;
const LINES_AFTER: usize = 1;

/// Maximum logs per page, and lines per log.
const LOGS_MAX: usize = 40;
const LOG_LINES: usize = 50;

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

/// A task that waits for a person.
#[derive(Clone, Debug, Template)]
#[template(path = "question.html")]
pub(crate) struct PendingDecision<'a> {
    context: &'a PageContext,
    run: RunId,
    task: TaskView,
    fields: Vec<Field>,
    /// The page to return to afterwards.
    back: String,
    by: String,
    comment: String,
}

impl askama::filters::HtmlSafe for PendingDecision<'_> {}

impl<'a> PendingDecision<'a> {
    /// Fetches all tasks of a run that wait for a person.
    pub(crate) async fn all(
        context: &'a PageContext,
        run: &RunView,
    ) -> Result<Vec<Self>, PageError> {
        if run.tasks.asking + run.tasks.held == 0 {
            return Ok(Vec::new());
        }
        let path = format!("/v1/runs/{}/tasks", run.id);
        let asking = [("asking", "true"), ("limit", TASKS_MAX)];
        let tasks: Page<TaskView> = context.get(&path, &asking).await?;
        Ok(Self::of(context, run.id, &tasks.items))
    }

    /// Returns the prompt.
    pub(crate) fn words(&self) -> &str {
        if self.task.held {
            return term("The task's worker was lost, so its progress is unknown.");
        }
        self.task.question.as_deref().unwrap_or_else(|| term("Continue?"))
    }

    /// Builds a form for each task that awaits approval or is held.
    pub(crate) fn of(context: &'a PageContext, run: RunId, tasks: &[TaskView]) -> Vec<Self> {
        let pending = tasks.iter().filter(|task| task.held || task.state == TaskState::Asking);
        let question = |task: &TaskView| {
            let (fields, back) = (fields(INPUT, &task.inputs), context.path.clone());
            let (task, by, comment) = (task.clone(), context.by.clone(), String::new());
            Self { context, run, task, fields, back, by, comment }
        };
        pending.map(question).collect()
    }

    /// Refills the form after a rejected submission, with the user's input and the errors.
    pub(crate) fn refused(mut self, form: &Form, problem: &Problem) -> Self {
        let value = |name: &str| form.one(name).to_owned();
        self.fields.iter_mut().for_each(|field| field.value = value(&field.name));
        problem.errors.iter().for_each(|fault| attach_error(&mut self.fields, fault));
        Self { back: value(BACK), by: value("by"), comment: value("comment"), ..self }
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
    let failed = tasks.iter().find(|task| cause::has_failed(task) && !task.is_handled);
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
#[template(path = "logs.html")]
struct LogsPage<'a> {
    context: &'a PageContext,
    run: &'a RunView,
    later: Option<LaterRun>,
    /// Each started task, with the tail of its log or the error from reading it.
    logs: Vec<(&'a TaskView, Part, Option<Box<Problem>>)>,
    /// Position of the first task on the next page.
    next: Option<usize>,
}

/// `GET /runs/{run}/logs`: the log tail of each task, in start order.
pub(crate) async fn logs(Path(id): Path<RunId>, context: PageContext) -> PageResult {
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let path = format!("/v1/runs/{id}/tasks");
    let tasks: Page<TaskView> = context.get(&path, &[("limit", TASKS_MAX)]).await?;
    let mut started: Vec<_> = tasks.items.iter().filter(|task| !task.attempts.is_empty()).collect();
    started.sort_by_key(|task| (task.started_at, task.position));
    let from: usize = context.param("from").parse().unwrap_or(0);
    let next = Some(from.saturating_add(LOGS_MAX)).filter(|&next| next < started.len());
    let shown = started.into_iter().skip(from).take(LOGS_MAX);
    let logs = join_all(shown.map(|task| end_of_log(&context, id, task))).await;
    let later = LaterRun::of(&context, &run).await;
    render(&LogsPage { context: &context, run: &run, later, logs, next })
}

/// Returns a task with the tail of its log, or with the error from reading it.
async fn end_of_log<'a>(
    context: &PageContext,
    run: RunId,
    task: &'a TaskView,
) -> (&'a TaskView, Part, Option<Box<Problem>>) {
    let number = task.attempts.last().map_or(1, |attempt| attempt.attempt);
    let path = format!("/runs/{run}/tasks/{}", task.id);
    match Part::end(context, &format!("/v1{path}/attempts/{number}/log"), LOG_LINES).await {
        Ok(mut log) => {
            log.link(&path, number);
            (task, log, None)
        }
        Err(PageError(problem)) => (task, Part::default(), Some(problem)),
    }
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
