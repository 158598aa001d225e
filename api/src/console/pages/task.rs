//! The task page: a task's attempts and the log of one attempt.

use askama::Template;
use askama::filters::HtmlSafe;
use futures_util::future::OptionFuture;
use quorate_model::{Name, RunId, UNSAVED_VERSION};
use quorate_wire::error::Problem;
use quorate_wire::view::{AttemptState, AttemptView, RunState, RunView, TaskState, TaskView};

use super::approval::PendingDecision;
use super::calls::Calls;
use super::cause::{self, Cause, Lineage};
use super::later::LaterRun;
use super::log::Part;
use super::nested::Nested;
use super::previews::Previews;
use super::run::pairs;
use super::steps::Steps;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::worker_names::WorkerNames;
use crate::server::request::Path;

/// Lines at the start of a log in which `::detail` lines are sought.
const DETAIL_LINES: usize = 500;

/// The header of a task's pages.
#[derive(Template)]
#[template(path = "task_head.html")]
pub(super) struct Head<'a> {
    context: &'a PageContext,
    lineage: &'a Lineage,
    pub(super) task: &'a TaskView,
    pub(super) title: String,
    has_models: bool,
    later: Option<LaterRun>,
    /// The outer tasks, each with its run, id and displayed name.
    trail: Vec<(RunId, &'a Name, String)>,
}

impl HtmlSafe for Head<'_> {}

impl<'a> Head<'a> {
    pub(super) async fn new(
        context: &'a PageContext,
        lineage: &'a Lineage,
        task: &'a TaskView,
        label: Option<String>,
        has_models: bool,
    ) -> Self {
        let mut trail = Vec::new();
        for (run, name) in lineage.trail() {
            // A task of the outermost run is never an item.
            let mut text = name.to_string();
            if !trail.is_empty()
                && let Ok(outer) =
                    context.get::<TaskView>(&format!("/v1/runs/{run}/tasks/{name}"), &[]).await
                && outer.item.is_some()
            {
                text = cause::title(&outer, None);
            }
            trail.push((run, name, text));
        }
        let later = LaterRun::of(context, &lineage.0[0]).await;
        Self { context, lineage, task, title: cause::title(task, label), has_models, later, trail }
    }

    pub(super) fn run(&self) -> &RunView {
        &self.lineage.0[0]
    }

    fn may_repair(&self) -> bool {
        widgets::needs_repair(self.lineage.root())
            && self.context.may_run(&self.lineage.root().workflow)
    }

    /// Whether this is a good result of a stored workflow's date. Its data may still be wrong.
    fn is_result_of_date(&self) -> bool {
        let (run, task) = (self.run(), self.task);
        let is_own = run.version != UNSAVED_VERSION && run.parent.is_none() && task.hook.is_none();
        is_own && run.state.is_final() && task.state == TaskState::Succeeded
    }

    /// Whether a retry must start in a parent run, which would otherwise stay failed.
    fn is_retried_from_above(&self) -> bool {
        let state = self.run().state;
        let has_failed_alone = self.task.hook.is_some() && state == RunState::Succeeded;
        state.is_final()
            && self.lineage.0.len() > 1
            && self.task.state.is_failure()
            && !has_failed_alone
    }

    /// Returns the link that reruns this task of a finished run, if a rerun can include it.
    fn rerun(&self) -> Option<Action<'a>> {
        let (run, task) = (self.run(), self.task);
        let link = Action::rerun(self.context, &run.id, "Retry…").key("r");
        // A rerun cannot start from a hook, and one that starts from a loop repeats all items.
        if task.hook.is_some() {
            return (task.state.is_failure() || run.state != RunState::Succeeded).then_some(link);
        }
        let is_unfinished = task.state.is_failure() || task.state == TaskState::Cancelled;
        let has_parts = !task.runs.is_empty() || task.calls.is_some();
        let resumes = is_unfinished && !task.is_handled && has_parts;
        Some(if resumes { link } else { link.only("from", &task.id) })
    }
}

#[derive(Template)]
#[template(path = "task.html")]
struct TaskPage<'a> {
    context: &'a PageContext,
    head: Head<'a>,
    run: &'a RunView,
    /// Why the task failed, unless the page shows an earlier attempt.
    cause: Option<Cause>,
    nested: Option<Nested<'a>>,
    calls: Option<Calls<'a>>,
    details: Vec<(String, String)>,
    task: &'a TaskView,
    workers: WorkerNames,
    tried: Option<&'a AttemptView>,
    outputs: Vec<(String, String)>,
    previews: Option<Previews>,
    steps: Steps,
    log: Part,
    /// The API path of the full log.
    path: String,
    /// A link to the error line, or to a search for error lines.
    trouble: Option<String>,
    /// The error from reading the log, if it is missing or its worker is unreachable.
    problem: Option<Box<Problem>>,
    questions: Vec<PendingDecision<'a>>,
}

impl TaskPage<'_> {
    /// Whether the page should follow the log for new lines.
    fn is_followed(&self) -> bool {
        let runs = self.tried.is_some_and(|attempt| attempt.state == AttemptState::Running);
        runs && !self.log.has_more
    }
}

/// `GET /runs/{run}/tasks/{task}?attempt=1`. Defaults to the last attempt. `find` filters the log
/// lines, and `from` or `until` is the byte offset to start or end at.
pub(crate) async fn page(
    Path((id, name)): Path<(RunId, Name)>,
    context: PageContext,
) -> PageResult {
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let task: TaskView = context.get(&format!("/v1/runs/{id}/tasks/{name}"), &[]).await?;
    let wanted: Option<u32> = context.param("attempt").parse().ok();
    let is_wanted = |attempt: &&AttemptView| wanted.is_none_or(|wanted| attempt.attempt == wanted);
    let attempt = task.attempts.iter().rfind(is_wanted);
    let number = attempt.map_or(1, |attempt| attempt.attempt);
    let path = format!("/v1/runs/{id}/tasks/{name}/attempts/{number}/log");
    let (mut log, problem) = match attempt {
        None => (Part::default(), None),
        Some(_) => read(&context, &path).await,
    };
    let has_failed = attempt.is_some_and(|attempt| has_error(&task, attempt));
    if !context.param("find").is_empty() {
        log.link("", number);
    }
    let trouble = log.trouble().filter(|_| has_failed).map(|at| match log.is_silent() {
        true => format!("?attempt={number}&find=error"),
        false => log.rows[at].place(),
    });
    let steps = Steps::read(&context, &path, &log).await;
    let details = details(&context, &path, &log).await;
    let is_last = attempt.map(|it| it.attempt) == task.attempts.last().map(|it| it.attempt);
    // If the log cannot be reached, the previews would only double the wait.
    let is_reachable = problem.as_ref().is_none_or(|problem| problem.status < 500);
    let previews = is_reachable.then(|| Previews::read(&context, id, &task));
    let previews = OptionFuture::from(previews).await.flatten();
    let has_models = steps.are_of_dbt() || previews.as_ref().is_some_and(Previews::has_models);
    let previews = previews.filter(|_| is_last);
    let lineage = Lineage::of(&context, run).await;
    let cause = is_last && cause::has_failed(&task);
    let cause = OptionFuture::from(cause.then(|| Cause::of(&context, id, &task))).await;
    let label = cause::label(&context, id, &task).await;
    let outputs = pairs(task.outputs.as_ref());
    let questions = Vec::from_iter(PendingDecision::of(&context, &lineage.0[0], &task));
    let ids = attempt.map(|attempt| attempt.worker).into_iter().collect();
    let workers = WorkerNames::fetch(&context, ids).await;
    let (context, task) = (&context, &task);
    let nested = Nested::read(context, &lineage, task).await?;
    let head = Head::new(context, &lineage, task, label, has_models).await;
    render(&TaskPage {
        context,
        head,
        run: &lineage.0[0],
        cause,
        nested,
        calls: Calls::read(context, id, task).await?,
        details,
        task,
        tried: attempt,
        workers,
        outputs,
        previews,
        steps,
        log,
        path,
        trouble,
        problem,
        questions,
    })
}

async fn read(context: &PageContext, path: &str) -> (Part, Option<Box<Problem>>) {
    let from = context.param("from").parse().ok();
    let read = match context.param("until").parse() {
        Ok(until) => Part::before(context, path, until).await,
        Err(_) => Part::read(context, path, from, context.param("find")).await,
    };
    match read {
        Ok(log) => (log, None),
        Err(PageError(problem)) => (Part::default(), Some(problem)),
    }
}

fn has_error(task: &TaskView, attempt: &AttemptView) -> bool {
    match attempt.state {
        AttemptState::Failed | AttemptState::Lost => true,
        // A cancelled attempt has no error to look for.
        AttemptState::Stopped => task.state == TaskState::TimedOut,
        AttemptState::Running
        | AttemptState::Succeeded
        | AttemptState::Returned
        | AttemptState::Preempted => false,
    }
}

/// Returns the `::detail` lines, which are at the start of a log.
async fn details(context: &PageContext, path: &str, shown: &Part) -> Vec<(String, String)> {
    if shown.begin == 0 {
        return shown.details.clone();
    }
    Part::start(context, path, DETAIL_LINES).await.map(|part| part.details).unwrap_or_default()
}
