//! A task of a run: its attempts, and what one of them wrote.

use askama::Template;
use quorate_model::{Name, RunId};
use quorate_wire::error::Problem;
use quorate_wire::view::{AttemptState, AttemptView, RunView, TaskState, TaskView};

use super::act::Act;
use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::log::Part;
use super::mark;
use super::run::{Question, pairs};
use super::visit::Visit;
use crate::server::response::At;

#[derive(Template)]
#[template(path = "task.html")]
struct TaskPage<'a> {
    visit: &'a Visit,
    run: RunView,
    task: &'a TaskView,
    tried: Option<&'a AttemptView>,
    outputs: Vec<(String, String)>,
    log: Part,
    /// Where the API has the whole log.
    path: String,
    /// The way to the line that says what went wrong, or to those that may.
    trouble: Option<String>,
    /// Why there is no log: nobody has it, or nobody can be asked.
    problem: Option<Box<Problem>>,
    questions: Vec<Question<'a>>,
}

impl TaskPage<'_> {
    /// Whether more may be written behind what is shown.
    fn is_followed(&self) -> bool {
        let runs = self.tried.is_some_and(|tried| tried.state == AttemptState::Running);
        runs && self.visit.asked("find").is_empty() && !self.log.has_more
    }
}

/// `GET /runs/{run}/tasks/{task}?attempt=1`: the last attempt unless one is named. `find` shows
/// the lines that contain it, `from` those after a place.
pub(super) async fn page(At((id, name)): At<(RunId, Name)>, visit: Visit) -> Drawn {
    let run: RunView = visit.get(&format!("/v1/runs/{id}"), &[]).await?;
    let task: TaskView = visit.get(&format!("/v1/runs/{id}/tasks/{name}"), &[]).await?;
    let wanted: Option<u32> = visit.asked("attempt").parse().ok();
    let is_wanted = |tried: &&AttemptView| wanted.is_none_or(|wanted| tried.attempt == wanted);
    let tried = task.attempts.iter().rfind(is_wanted);
    let number = tried.map_or(1, |tried| tried.attempt);
    let path = format!("/v1/runs/{id}/tasks/{name}/attempts/{number}/log");
    let (mut log, problem) = match tried {
        None => (Part::default(), None),
        Some(_) => read(&visit, &path).await,
    };
    let has_failed = tried.is_some_and(|tried| match tried.state {
        AttemptState::Failed | AttemptState::Lost => true,
        // Nobody asks what went wrong with what was cancelled.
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
    draw(&TaskPage { visit, run, task, tried, outputs, log, path, trouble, problem, questions })
}

async fn read(visit: &Visit, path: &str) -> (Part, Option<Box<Problem>>) {
    let from = visit.asked("from").parse().ok();
    match Part::read(visit, path, from, visit.asked("find")).await {
        Ok(log) => (log, None),
        Err(Trouble(problem)) => (Part::default(), Some(problem)),
    }
}
