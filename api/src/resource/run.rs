//! Looks up runs, and checks the values that several requests set on them.

use std::collections::BTreeMap;

use quorate_model::workflow::PRIORITY_MAX;
use quorate_model::{ArchivedRun, DurationMs, LogIndex, Name, RunId};
use quorate_wire::error::Code;
use quorate_wire::request::CancelOptions;
use quorate_wire::time::{Span, SpanError};

use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// Returns a run, or a not-found error.
pub(crate) fn find(app: &AppState, id: RunId) -> Result<ArchivedRun, ApiError> {
    app.run(id)?.ok_or_else(|| ApiError::no_such_run(id))
}

/// Returns a run with the index of its last change, or a not-found error.
pub(crate) fn find_indexed(app: &AppState, id: RunId) -> Result<(LogIndex, ArchivedRun), ApiError> {
    find(app, id).map(|found| (found.run.changed.index, found))
}

/// Turns "run not found" into "run has finished" if the run is in the history. The state machine
/// knows only live runs.
pub(crate) fn explain_not_found(app: &AppState, run: RunId, failure: ApiError) -> ApiError {
    let is_finished =
        failure.code == Code::NoSuchRun && matches!(app.backend.finished_run(run), Ok(Some(_)));
    if !is_finished {
        return failure;
    }
    let detail = format!("run {run} has already finished");
    ApiError { code: Code::RunEnded, detail, ..failure }
}

pub(crate) fn grace_period(body: CancelOptions) -> Result<Option<DurationMs>, ApiError> {
    let Some(text) = body.grace else { return Ok(body.force.then_some(DurationMs(0))) };
    let Span(grace) = text.parse().map_err(|error: SpanError| invalid("grace", error))?;
    if body.force && grace != DurationMs(0) {
        return Err(invalid(
            "grace",
            "cannot be combined with `force`, which allows no grace period",
        ));
    }
    Ok(Some(grace))
}

/// Maximum labels per run.
const LABELS_MAX: usize = 64;

/// Maximum length of a label value, in bytes.
const LABEL_BYTES_MAX: usize = 256;

/// Checks the number and length of a run's labels.
pub(crate) fn check_labels(labels: &BTreeMap<Name, String>) -> Result<(), ApiError> {
    if labels.len() > LABELS_MAX {
        return Err(invalid("labels", format!("at most {LABELS_MAX} labels are allowed")));
    }
    if labels.values().any(|value| value.len() > LABEL_BYTES_MAX) {
        return Err(invalid(
            "labels",
            format!("a label value must be at most {LABEL_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Checks that a priority is in range.
pub(crate) fn check_priority(priority: Option<i32>) -> Result<(), ApiError> {
    if priority.is_some_and(|one| !(-PRIORITY_MAX..=PRIORITY_MAX).contains(&one)) {
        return Err(invalid(
            "priority",
            format!("must be between -{PRIORITY_MAX} and {PRIORITY_MAX}"),
        ));
    }
    Ok(())
}
