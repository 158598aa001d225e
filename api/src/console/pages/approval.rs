//! The approvals page: tasks of all runs that wait for a person.

use askama::Template;
use futures_util::future::try_join_all;
use quorate_model::{Name, RunId};
use quorate_wire::error::Problem;
use quorate_wire::page::Page;
use quorate_wire::view::{RunView, TaskView};

use super::run::PendingDecision;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Form;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::{actions, widgets};
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "approvals.html")]
struct ApprovalsPage<'a> {
    context: &'a PageContext,
    /// Each run with its pending approvals.
    runs: Vec<(RunView, Vec<PendingDecision<'a>>)>,
    next: Option<String>,
}

/// `GET /approvals`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let query = [("asking", "true"), ("limit", "20")];
    let runs: Page<RunView> = context.get_page("/v1/runs", &query).await?;
    let context = &context;
    let pending = runs.items.into_iter().map(|run| async move {
        let questions = PendingDecision::all(context, &run).await?;
        Ok::<_, PageError>((run, questions))
    });
    let with_questions = try_join_all(pending).await?;
    render(&ApprovalsPage { context, runs: with_questions, next: runs.next_page_token })
}

#[derive(Template)]
#[template(path = "refused.html")]
struct RefusedPage<'a> {
    context: &'a PageContext,
    run: RunId,
    problem: &'a Problem,
    questions: Vec<PendingDecision<'a>>,
}

/// `POST /runs/{run}/tasks/{task}/approve`. Validation errors are shown next to their fields.
pub(crate) async fn answer(
    Path((run, task)): Path<(RunId, Name)>,
    context: PageContext,
    form: Form,
) -> PageResult {
    let problem = match actions::forward_form(&context, &form).await {
        Err(PageError(problem)) if !problem.errors.is_empty() => problem,
        done => return done,
    };
    let task: TaskView = context.get(&format!("/v1/runs/{run}/tasks/{task}"), &[]).await?;
    let pending = PendingDecision::of(&context, run, std::slice::from_ref(&task));
    let questions = pending.into_iter().map(|one| one.refused(&form, &problem)).collect();
    render(&RefusedPage { context: &context, run, problem: &problem, questions })
}
