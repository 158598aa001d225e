//! The retry page: shows the API's dry run of a rerun, and starts the rerun.

use askama::Template;
use axum::http::Method;
use quorate_model::RunId;
use quorate_wire::error::{Problem, ValidationIssue};
use quorate_wire::view::{Preview, RunView, TaskView};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::later::LaterRun;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{self, Action, Field, Form, KEEP_RESULTS, REPEAT_SUCCESSES};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::term;
use crate::server::request::Path;

/// The form field that identifies the plan that the user has seen. It is not sent to the API.
const DIGEST: &str = "digest";

/// The fields of the request that the page's query selects.
const OPTIONS: [&str; 3] = ["from", "version", KEEP_RESULTS];

#[derive(Template)]
#[template(path = "retry.html")]
struct RetryPage<'a> {
    context: &'a PageContext,
    run: RunView,
    later: Option<LaterRun>,
    plan: Option<Plan>,
    problem: Option<Box<Problem>>,
    /// Whether the user has confirmed another plan than this one.
    has_changed: bool,
    /// Whether a refused rerun could start if it kept the results.
    can_keep: bool,
}

struct Plan {
    version: u32,
    /// Each treatment, with the tasks that get it.
    groups: Vec<(&'static str, String)>,
    warnings: Vec<String>,
    repeats_success: bool,
}

impl Plan {
    fn of(Preview { run, tasks, resumed, warnings }: Preview) -> Self {
        let names = |is_wanted: &dyn Fn(&TaskView) -> bool| {
            let wanted = tasks.iter().filter(|task| is_wanted(task));
            wanted.map(|task| task.id.as_str()).collect::<Vec<_>>().join(", ")
        };
        let resumes = |task: &TaskView| resumed.contains(&task.id);
        let is_open = |task: &TaskView| !task.state.is_final() && !resumes(task);
        let groups = vec![
            (term("Run in full"), names(&|task| is_open(task) && task.hook.is_none())),
            (term("Resume, and keep unchanged work that succeeded"), names(&resumes)),
            (term("Keep their results"), names(&|task| task.done_by.is_some() && !resumes(task))),
            (term("Hooks that may run"), names(&|task| task.hook.is_some())),
        ];
        let repeats_success = warnings.iter().any(ValidationIssue::repeats_success);
        let warnings = warnings.into_iter().map(|warning| warning.message).collect();
        Self { version: run.version, groups, warnings, repeats_success }
    }
}

impl<'a> RetryPage<'a> {
    async fn read(context: &'a PageContext, id: RunId) -> Result<Self, PageError> {
        let path = format!("/v1/runs/{id}");
        let run: RunView = context.get(&path, &[]).await?;
        let (mut plan, mut problem, mut can_keep) = (None, None, false);
        if context.may(&context.path) {
            let mut body = json!({"dry_run": true});
            for name in OPTIONS.into_iter().filter(|name| !context.param(name).is_empty()) {
                body[name] =
                    if name == KEEP_RESULTS { true.into() } else { context.param(name).into() };
            }
            let (api, path) = (&context.console.api, format!("{path}/retry"));
            match api.send(Method::POST, &path, &[], &body).await {
                Ok(preview) => plan = Some(Plan::of(preview)),
                Err(PageError(found)) => problem = Some(found),
            }
            if problem.is_some() {
                body[KEEP_RESULTS] = true.into();
                let kept: Result<Preview, _> = api.send(Method::POST, &path, &[], &body).await;
                can_keep = kept.is_ok();
            }
        }
        let later = LaterRun::of(context, &run).await;
        Ok(Self { context, run, later, plan, problem, has_changed: false, can_keep })
    }

    /// Whether to offer to keep the results. A refusal may be about a task that must not repeat.
    fn repeats_success(&self) -> bool {
        self.plan.as_ref().map_or(self.can_keep, |plan| plan.repeats_success)
    }

    fn form(&self) -> Action<'a> {
        let form = Action::confirm("Retry", self.context).only(DIGEST, self.digest());
        let form = OPTIONS.into_iter().fold(form, |form, it| form.only(it, self.context.param(it)));
        form.signed(Field::text("reason", "Reason").key("r"))
    }

    fn digest(&self) -> String {
        let plan = self.plan.as_ref().map(|plan| {
            let tasks: Vec<_> = plan.groups.iter().map(|(_, names)| names).collect();
            json!([plan.version, tasks, plan.warnings])
        });
        let shown = json!([plan, self.later.as_ref().map(|later| later.id)]);
        format!("{:016x}", xxh3_64(shown.to_string().as_bytes()))
    }
}

/// `GET /runs/{run}/retry`. `from` selects a task, and `version=latest` the latest version.
pub(crate) async fn page(Path(id): Path<RunId>, context: PageContext) -> PageResult {
    render(&RetryPage::read(&context, id).await?)
}

/// `POST /runs/{run}/retry`: starts the rerun, unless its plan has changed since the page showed it.
pub(crate) async fn start(Path(id): Path<RunId>, context: PageContext, form: Form) -> PageResult {
    let mut request = form.request(&context)?;
    if !form.one(DIGEST).is_empty() {
        let page = RetryPage::read(&context, id).await?;
        if page.digest() != form.one(DIGEST) {
            return render(&RetryPage { has_changed: page.plan.is_some(), ..page });
        }
        // The user has confirmed this very plan.
        request.body[REPEAT_SUCCESSES] = page.repeats_success().into();
    }
    request.finish().await
}
