//! The task page: a task's attempts and the log of one attempt.

use askama::Template;
use quorate_model::{Name, RunId};

use super::act::Act;
use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::log::Part;
use super::mark;
use super::run::{Question, pairs};
use super::visit::Visit;
use crate::answer::At;
use crate::error::Problem;
use crate::view::{AttemptState, AttemptView, RunView, TaskState, TaskView};

#[derive(Template)]
#[template(path = "task.html")]
struct TaskPage<'a> {
    visit: &'a Visit,
    run: RunView,
    task: &'a TaskView,
    tried: Option<&'a AttemptView>,
    outputs: Vec<(String, String)>,
    log: Part,
    /// The API path of the full log.
    path: String,
    /// A link to the error line, or to a search for error lines.
    trouble: Option<String>,
    /// The error from reading the log, if it is missing or its worker is unreachable.
    problem: Option<Box<Problem>>,
    questions: Vec<Question<'a>>,
}

impl TaskPage<'_> {
    /// Whether the page should follow the log for new lines.
    fn is_followed(&self) -> bool {
        let runs = self.tried.is_some_and(|attempt| attempt.state == AttemptState::Running);
        runs && self.visit.asked("find").is_empty() && !self.log.has_more
    }
}

/// `GET /runs/{run}/tasks/{task}?attempt=1`. Defaults to the last attempt. `find` filters the log
/// lines, and `from` is the byte offset to start at.
pub(super) async fn page(At((id, name)): At<(RunId, Name)>, visit: Visit) -> Drawn {
    let run: RunView = visit.get(&format!("/v1/runs/{id}"), &[]).await?;
    let task: TaskView = visit.get(&format!("/v1/runs/{id}/tasks/{name}"), &[]).await?;
    let wanted: Option<u32> = visit.asked("attempt").parse().ok();
    let is_wanted = |attempt: &&AttemptView| wanted.is_none_or(|wanted| attempt.attempt == wanted);
    let attempt = task.attempts.iter().rfind(is_wanted);
    let number = attempt.map_or(1, |attempt| attempt.attempt);
    let path = format!("/v1/runs/{id}/tasks/{name}/attempts/{number}/log");
    let (mut log, problem) = match attempt {
        None => (Part::default(), None),
        Some(_) => read(&visit, &path).await,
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
    if !visit.asked("find").is_empty() {
        log.link("", number);
    }
    let trouble = log.trouble().filter(|_| has_failed).map(|at| match log.is_silent() {
        true => format!("?attempt={number}&find=error"),
        false => log.rows[at].place(),
    });
    let outputs = pairs(task.outputs.as_ref());
    let questions = Question::of(&visit, id, std::slice::from_ref(&task));
    let (visit, task) = (&visit, &task);
    draw(&TaskPage {
        visit,
        run,
        task,
        tried: attempt,
        outputs,
        log,
        path,
        trouble,
        problem,
        questions,
    })
}

async fn read(visit: &Visit, path: &str) -> (Part, Option<Box<Problem>>) {
    let from = visit.asked("from").parse().ok();
    match Part::read(visit, path, from, visit.asked("find")).await {
        Ok(log) => (log, None),
        Err(Trouble(problem)) => (Part::default(), Some(problem)),
    }
}
