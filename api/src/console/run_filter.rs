//! Converts the query of the run list to filters of the API.

use quorate_model::Name;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::time::TimeRange;
use quorate_wire::view::{WorkflowSummary, WorkflowView};

use super::api::PageError;
use super::clock::{Clock, ZoneChoice};
use super::context::PageContext;
use crate::server::error::{ApiError, bad_query};

/// The query parameters that select runs. Only `label` may be repeated.
pub(crate) const FILTERS: [&str; 7] = ["state", "workflow", "id", "trigger", "from", "to", "label"];

/// The state filter for all unfinished runs.
pub(crate) const UNDER_WAY: &str = "under_way";

/// Returns the API's filters for the page's query. Other parameters are ignored.
pub(crate) async fn api_filters(
    context: &PageContext,
) -> Result<Vec<(&'static str, String)>, PageError> {
    let is_repeated = |name: &&str| *name != "label" && context.params(name).count() > 1;
    if let Some(name) = FILTERS.into_iter().find(is_repeated) {
        return Err(bad_query(name, "must not be repeated").into());
    }
    let mut filters = Vec::new();
    for name in ["id", "trigger", "label"] {
        filters.extend(context.params(name).map(|value| (name, value.to_owned())));
    }
    let states = context.params("state").flat_map(states_of);
    filters.extend(states.map(|state| ("state", state.to_owned())));
    filters.extend(workflows(context).await?.into_iter().map(|name| ("workflow", name)));
    let range = date_range(context).await?;
    filters.extend(range.start.map(|at| ("logical_after", at.to_string())));
    filters.extend(range.end.map(|at| ("logical_before", at.to_string())));
    Ok(filters)
}

/// Returns the clock for `from` and `to`. A range has one time zone, so the workflow's zone applies
/// only if the filter names one workflow.
pub(crate) async fn range_clock(context: &PageContext) -> Result<Clock, PageError> {
    if !context.now.follows_workflow() {
        return Ok(context.now.clone());
    }
    Ok(match named_workflow(context).await? {
        Some(workflow) => context.now.for_workflow(&workflow.timezone),
        None => context.now.clone(),
    })
}

async fn date_range(context: &PageContext) -> Result<TimeRange, PageError> {
    for tz in context.params("tz") {
        ZoneChoice::parse(tz)?;
    }
    let (from, to) = (context.params("from").next(), context.params("to").next());
    if from.or(to).is_none() {
        return Ok(TimeRange::default());
    }
    let range = TimeRange::parse(from, to, &range_clock(context).await?.zone());
    Ok(range.map_err(|error| ApiError::new(Code::BadQuery, error.to_string()))?)
}

/// Expands a state filter to run states.
fn states_of(word: &str) -> Vec<&str> {
    match word {
        UNDER_WAY => vec!["queued", "running", "paused"],
        "failed" => vec!["failed", "timed_out"],
        state => vec![state],
    }
}

/// Returns the text of the workflow filter. An empty repeat of the parameter must not hide it.
fn workflow_text(context: &PageContext) -> &str {
    context.params("workflow").next().unwrap_or_default().trim()
}

/// Returns the stored workflow whose name is the filter text.
async fn named_workflow(context: &PageContext) -> Result<Option<WorkflowView>, PageError> {
    let Ok(name) = Name::parse_full(workflow_text(context)) else { return Ok(None) };
    match context.get(&format!("/v1/workflows/{name}"), &[]).await {
        Ok(workflow) => Ok(Some(workflow)),
        Err(PageError(problem)) if [403, 404].contains(&problem.status) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the workflows whose name contains the filter text. An exact match excludes all others.
async fn workflows(context: &PageContext) -> Result<Vec<String>, PageError> {
    let piece = workflow_text(context);
    if piece.is_empty() {
        return Ok(Vec::new());
    }
    let query = [("q", piece), ("limit", "1000")];
    let found: Page<WorkflowSummary> = context.get("/v1/workflows", &query).await?;
    let mut names: Vec<_> = found.items.iter().map(|workflow| workflow.name.to_string()).collect();
    let stored = Name::parse_full(piece).map(|name| context.namespace.resolve(&name));
    if found.items.iter().any(|workflow| stored.as_ref() == Ok(&workflow.name)) {
        return Ok(vec![piece.to_owned()]);
    }
    if found.next_page_token.is_some() {
        let why = format!("{piece:?} matches more than 1,000 workflows; type more of the name");
        let exact = named_workflow(context).await?.ok_or_else(|| bad_query("workflow", why))?;
        return Ok(vec![exact.name.to_string()]);
    }
    names.retain(|name| name.to_lowercase().contains(&piece.to_lowercase()));
    // Runs outlive their workflow. An invalid name that matches nothing gets the API's error.
    if names.is_empty() || stored.is_ok_and(|name| context.may_read(&name)) {
        names.push(piece.to_owned());
    }
    Ok(names)
}
