//! The approvals page: tasks of all runs that wait for a person.

use askama::Template;
use futures_util::future::try_join_all;
use quorate_model::{Name, RunId};

use super::act;
use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::form::Form;
use super::mark;
use super::run::Question;
use super::visit::Visit;
use crate::answer::At;
use crate::error::Problem;
use crate::page::Page;
use crate::view::{RunView, TaskView};

#[derive(Template)]
#[template(path = "approvals.html")]
struct ApprovalsPage<'a> {
    visit: &'a Visit,
    /// Each run with its pending approvals.
    runs: Vec<(RunView, Vec<Question<'a>>)>,
    next: Option<String>,
}

/// `GET /approvals`.
pub(super) async fn page(visit: Visit) -> Drawn {
    let query = [("asking", "true"), ("limit", "20")];
    let runs: Page<RunView> = visit.get_page("/v1/runs", &query).await?;
    let visit = &visit;
    let pending = runs.items.into_iter().map(|run| async move {
        let questions = Question::all(visit, &run).await?;
        Ok::<_, Trouble>((run, questions))
    });
    let with_questions = try_join_all(pending).await?;
    draw(&ApprovalsPage { visit, runs: with_questions, next: runs.next_page_token })
}

#[derive(Template)]
#[template(path = "refused.html")]
struct RefusedPage<'a> {
    visit: &'a Visit,
    run: RunId,
    problem: &'a Problem,
    questions: Vec<Question<'a>>,
}

/// `POST /runs/{run}/tasks/{task}/approve`. Validation errors are shown next to their fields.
pub(super) async fn answer(At((run, task)): At<(RunId, Name)>, visit: Visit, form: Form) -> Drawn {
    let problem = match act::press(&visit, &form).await {
        Err(Trouble(problem)) if !problem.errors.is_empty() => problem,
        done => return done,
    };
    let task: TaskView = visit.get(&format!("/v1/runs/{run}/tasks/{task}"), &[]).await?;
    let pending = Question::of(&visit, run, std::slice::from_ref(&task));
    let questions = pending.into_iter().map(|one| one.refused(&form, &problem)).collect();
    draw(&RefusedPage { visit: &visit, run, problem: &problem, questions })
}
