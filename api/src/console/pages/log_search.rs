//! The page that searches the logs of a workflow's runs.

use askama::Template;
use quorate_model::Name;
use quorate_wire::time::TimeRange;
use quorate_wire::view::{LogSearchView, WorkflowView};

use crate::console::api::PageError;
use crate::console::clock::Clock;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "log_search.html")]
struct LogSearchPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    clock: Clock,
    found: Option<LogSearchView>,
    problem: Option<String>,
}

/// `GET /workflows/{name}/logs`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let clock = context.now.for_dates(Some(&workflow.timezone));
    let (found, problem) = match search(&context, &name, &clock).await {
        Ok(found) => (found, None),
        Err(problem) => (None, Some(problem)),
    };
    render(&LogSearchPage { context: &context, workflow: &workflow, clock, found, problem })
}

async fn search(
    context: &PageContext,
    name: &Name,
    clock: &Clock,
) -> Result<Option<LogSearchView>, String> {
    if context.param("text").is_empty() {
        return Ok(None);
    }
    let (from, to) = (context.params("from").next(), context.params("to").next());
    let range = TimeRange::parse(from, to, &clock.zone()).map_err(|error| error.to_string())?;
    let [after, before] =
        [range.start, range.end].map(|at| at.map(String::from).unwrap_or_default());
    let mut query = ["text", "task", "page_token"].map(|key| (key, context.param(key))).to_vec();
    query.extend([("ignore_case", "true"), ("logical_after", &after), ("logical_before", &before)]);
    query.retain(|(_, value)| !value.is_empty());
    let found = context.get(&format!("/v1/workflows/{name}/logs"), &query).await;
    found.map(Some).map_err(|PageError(problem)| problem.detail)
}
