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
    filters.extend(date_range(context).await?);
    Ok(filters)
}

/// Returns the clock for `from` and `to`, or `None` if they are days in the time zone of each run's
/// workflow.
pub(crate) async fn range_clock(context: &PageContext) -> Result<Option<Clock>, PageError> {
    if context.params("tz").next().is_some() && !context.now.follows_workflow() {
        return Ok(Some(context.now.clone()));
    }
    if context.params("from").chain(context.params("to")).all(is_day) {
        return Ok(None);
    }
    let workflow = named_workflow(context).await?;
    Ok(Some(context.now.for_dates(workflow.as_ref().map(|it| it.timezone.as_str()))))
}

/// Whether a bound is a date without a time of day.
pub(crate) fn is_day(text: &str) -> bool {
    text.parse::<jiff::civil::Date>().is_ok_and(|day| day.to_string() == text)
}

async fn date_range(context: &PageContext) -> Result<Vec<(&'static str, String)>, PageError> {
    for tz in context.params("tz") {
        ZoneChoice::parse(tz)?;
    }
    let (from, to) = (context.params("from").next(), context.params("to").next());
    let clock = range_clock(context).await?;
    let range = TimeRange::parse(from, to, &clock.as_ref().unwrap_or(&context.now).zone());
    let range = range.map_err(|error| ApiError::new(Code::BadQuery, error.to_string()))?;
    let bounds = if clock.is_some() {
        [
            ("logical_after", range.start.map(String::from)),
            ("logical_before", range.end.map(String::from)),
        ]
    } else {
        [("logical_from", from.map(str::to_owned)), ("logical_to", to.map(str::to_owned))]
    };
    Ok(bounds.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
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
