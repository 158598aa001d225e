//! The last step of every request that starts a run.

use axum::Json as Body;
use axum::http::{HeaderValue, StatusCode, header};
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::{Dates, Review, same_work};
use quorate_model::{Command, DurationMs, Name, Reply};
use quorate_wire::error::ValidationIssue;
use quorate_wire::time::now;
use quorate_wire::view::Started;

use super::issue::drop_accepted;
use super::preview::preview;
use super::safeguard::Safeguard;
use super::{consent, date_check, followers};
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::server::error::ApiError;
use crate::server::request::{RequestContext, WriteRequest};
use crate::server::response::ApiResult;

/// Like [`begin`], for a run that a caller has submitted. It needs consent to append rows again.
pub(crate) async fn begin_manual(
    write: &WriteRequest,
    start: Result<StartRun, ApiError>,
    (is_dry, repeat_successes): (bool, bool),
    workflow: Name,
    mut warnings: Vec<ValidationIssue>,
) -> ApiResult {
    let start = start.and_then(|start| {
        let repeats = repeats(&write.context, &start)?;
        warnings.extend(consent::check_without_results(is_dry || repeat_successes, repeats)?);
        Ok(start)
    });
    begin(write, start, is_dry, workflow, warnings).await
}

/// Describes the rows that a manual run would append again to its date.
fn repeats(context: &RequestContext, start: &StartRun) -> Result<Vec<String>, ApiError> {
    let (name, at) = (start.source.name(), start.logical_time);
    let is_checked = start.options.is_dated && context.caller.may_read(name);
    let found = is_checked.then(|| date_check::own_definition(context, start)).flatten();
    let Some(definition) = found else { return Ok(Vec::new()) };
    let (source, mut found) = (BackendDates(&*context.app.backend), Vec::new());
    let named = Vec::from_iter(start.head_start.first);
    let review = Review { named, ..Review::of_all(&source, &definition) };
    if review.guards_any() {
        let date = same_work(&source, (start, &definition), &start.params).map_err(StoreError)?;
        let review = Review { date: Some(&date), ..review };
        found = review.repeats(Some(start)).map_err(StoreError)?;
        found.extend(review.appends_for_other_values(start).map_err(StoreError)?);
        let is_coming = at > now() && {
            let times = Dates::new(&source).due(name, at..at.after(DurationMs(1)), 1);
            !times.map_err(StoreError)?.is_empty()
        };
        found.extend(is_coming.then(|| "the schedule is going to run this date too".to_owned()));
    }
    if !matches!(start.source, WorkflowSource::Unsaved { .. }) {
        found.extend(followers::repeats(context, start, &definition)?);
    }
    Ok(found)
}

/// Starts a run, or previews it if `is_dry` is set.
pub(crate) async fn begin(
    write: &WriteRequest,
    start: Result<StartRun, ApiError>,
    is_dry: bool,
    workflow: Name,
    mut warnings: Vec<ValidationIssue>,
) -> ApiResult {
    let guard = Safeguard::of(&write.context);
    let mut start = start.and_then(|start| guard.check_scripts(&start.source).map(|()| start));
    if let Ok(planned) = &start {
        match date_check::check(&write.context, planned).await {
            Ok(more) => warnings.extend(more),
            Err(refusal) => start = Err(refusal),
        }
    }
    if is_dry {
        let (start, RequestContext { app, caller, .. }) = (start?, &write.context);
        caller.check_readable(&workflow)?;
        caller.check_source(app, &start.source).await?;
        return preview(app, start, warnings);
    }
    let is_replacing = start.as_ref().is_ok_and(|start| start.options.replaces);
    let source = start.as_ref().ok().and_then(|start| file_of(&write.context, &start.source));
    let done = write.commit(start.map(|start| Command::StartRun(Box::new(start)))).await?;
    let Reply::RunStarted { run, version } = done.reply else {
        return Err(done.unexpected());
    };
    warnings.extend(write.context.app.with_state(|it| date_check::overlaps(it, run, is_replacing)));
    drop_accepted(&mut warnings, &source.unwrap_or_default());
    let location = HeaderValue::from_str(&format!("/v1/runs/{run}"));
    let location = location.expect("a run ID is a valid header value");
    let view = Started { id: run, workflow, version, warnings };
    let headers = [(header::LOCATION, location)];
    Ok(done.on((StatusCode::CREATED, headers, Body(&view))))
}

/// Returns the text of the workflow file.
fn file_of(context: &RequestContext, source: &WorkflowSource) -> Option<String> {
    match source {
        WorkflowSource::Stored { name, version } => {
            let stored =
                context.app.with_state(|state| state.version_definition(name, *version))?;
            Some(stored.source.clone())
        }
        WorkflowSource::Executed { definition, .. }
        | WorkflowSource::Inline { definition, .. }
        | WorkflowSource::Unsaved { definition, .. } => Some(definition.source.clone()),
    }
}
