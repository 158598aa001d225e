//! The approvals page: tasks of all runs that wait for a person.

use std::convert::Infallible;

use askama::Template;
use askama::filters::HtmlSafe;
use futures_util::future::try_join_all;
use quorate_model::{Name, RunId};
use quorate_wire::page::Page;
use quorate_wire::view::{RunView, TaskState, TaskView};
use serde_json::Value;

use super::run::TASKS_MAX;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::params::Params;
use crate::console::form::{Action, Field, Form};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::term;
use crate::planning::approver::check_approver;
use crate::resource::task::look_up;
use crate::server::request::Path;

/// A task that waits for a person.
#[derive(Clone, Debug, Template)]
#[template(path = "question.html")]
pub(crate) struct PendingDecision<'a> {
    context: &'a PageContext,
    run: RunId,
    task: TaskView,
    /// The people who may answer, if the user is not among them.
    others: Option<String>,
}

impl HtmlSafe for PendingDecision<'_> {}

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
        Ok(tasks.items.iter().filter_map(|task| Self::of(context, run, task)).collect())
    }

    /// Returns `None` unless the task awaits approval or is held.
    pub(crate) fn of(context: &'a PageContext, run: &RunView, task: &TaskView) -> Option<Self> {
        (task.held || task.state == TaskState::Asking).then_some(())?;
        let spec = look_up(&context.console.app, run.id, task.id.as_str());
        let others = if let Ok((_, spec)) = spec
            && let quorate_model::workflow::Action::Approval(it) = spec.action
        {
            check_approver(&it, &context.caller, &run.workflow)
                .err()
                .map(|_| it.approvers.join(", "))
        } else {
            None
        };
        Some(Self { context, run: run.id, task: task.clone(), others })
    }

    /// Returns the prompt.
    pub(crate) fn words(&self) -> &str {
        if self.task.held {
            return term("The task's worker was lost, so its progress is unknown.");
        }
        self.task.question.as_deref().unwrap_or_else(|| term("Continue?"))
    }

    fn form(&self) -> Action<'a> {
        let path = |verb: &str| format!("/runs/{}/tasks/{}/{verb}", self.run, self.task.id);
        let form = if self.task.held {
            // The decision must not affect an attempt that has started since.
            let retry =
                Action::button("Retry", self.context, path("retry")).only("only_held", true);
            retry.or("Mark success", path("mark-success")).or("Mark failed", path("mark-failed"))
        } else {
            let approve = Action::button("Approve", self.context, path("approve"));
            approve.fields(inputs(&self.task).fields()).or("Reject", path("reject"))
        };
        form.signed(Field::text("comment", "Comment"))
    }
}

fn inputs(task: &TaskView) -> Params<'_> {
    Params { object: "inputs", declared: &task.inputs, earlier: &Value::Null }
}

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

/// `POST /runs/{run}/tasks/{task}/approve`.
pub(crate) async fn answer(
    Path((run, task)): Path<(RunId, Name)>,
    context: PageContext,
    form: Form,
) -> PageResult {
    let task: TaskView = context.get(&format!("/v1/runs/{run}/tasks/{task}"), &[]).await?;
    let mut request = form.request(&context)?;
    // The API converts text to the type of its input.
    let Ok(values) = inputs(&task).values(&form, |_, text| Ok::<_, Infallible>(text.into()));
    request.body["inputs"] = values.into();
    request.finish().await
}
