//! The task page: a task's attempts and the log of one attempt.

use askama::Template;
use quorate_model::{Name, RunId};
use quorate_wire::error::Problem;
use quorate_wire::view::{AttemptState, AttemptView, RunView, TaskState, TaskView};

use super::log::Part;
use super::run::{PendingDecision, pairs};
use super::steps::Steps;
use crate::console::actions::Action;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::worker_names::WorkerNames;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "task.html")]
struct TaskPage<'a> {
    context: &'a PageContext,
    run: RunView,
    task: &'a TaskView,
    workers: WorkerNames,
    tried: Option<&'a AttemptView>,
    outputs: Vec<(String, String)>,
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
        runs && self.context.param("find").is_empty() && !self.log.has_more
    }
}

/// `GET /runs/{run}/tasks/{task}?attempt=1`. Defaults to the last attempt. `find` filters the log
/// lines, and `from` is the byte offset to start at.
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
    let has_failed = attempt.is_some_and(|attempt| match attempt.state {
        AttemptState::Failed | AttemptState::Lost => true,
        // A cancelled attempt has no error to look for.
        AttemptState::Stopped => task.state == TaskState::TimedOut,
        AttemptState::Running
        | AttemptState::Succeeded
        | AttemptState::Returned
        | AttemptState::Preempted => false,
    });
    if !context.param("find").is_empty() {
        log.link("", number);
    }
    let trouble = log.trouble().filter(|_| has_failed).map(|at| match log.is_silent() {
        true => format!("?attempt={number}&find=error"),
        false => log.rows[at].place(),
    });
    let steps = Steps::read(&context, &path, &log).await;
    let outputs = pairs(task.outputs.as_ref());
    let questions = PendingDecision::of(&context, id, std::slice::from_ref(&task));
    let ids = attempt.map(|attempt| attempt.worker).into_iter().collect();
    let workers = WorkerNames::fetch(&context, ids).await;
    let (context, task) = (&context, &task);
    render(&TaskPage {
        context,
        run,
        task,
        tried: attempt,
        workers,
        outputs,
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
    match Part::read(context, path, from, context.param("find")).await {
        Ok(log) => (log, None),
        Err(PageError(problem)) => (Part::default(), Some(problem)),
    }
}
