//! The errors and warnings of a plan.

use quorate_spec::{AcceptedWarnings, Diagnostic, Severity, Warning};
use quorate_wire::error::{Code, ValidationIssue};

use crate::server::error::ApiError;

/// Converts diagnostics to an API error.
pub(crate) fn refused(found: Vec<Diagnostic>) -> ApiError {
    let is_error = |found: &&Diagnostic| found.severity == Severity::Error;
    let is_syntax = found.iter().any(|found| found.code == quorate_spec::Code::Syntax);
    let code = if is_syntax { Code::Syntax } else { Code::Validation };
    let detail = match found.iter().find(is_error) {
        Some(first) => match found.iter().filter(is_error).count() {
            1 => first.message.clone(),
            count => format!("{}, and {} more", first.message, count - 1),
        },
        None => code.title().to_owned(),
    };
    ApiError::new(code, detail).with_errors(found.into_iter().map(ValidationIssue::from).collect())
}

/// Removes the warnings that a workflow file accepts.
pub(crate) fn drop_accepted(warnings: &mut Vec<ValidationIssue>, source: &str) {
    if !warnings.is_empty() {
        let accepted = AcceptedWarnings::of(source);
        warnings.retain(|issue| !issue.warning().is_some_and(|name| accepted.contains(name)));
    }
}

/// Like [`drop_accepted`] for a preview. Repeated successes stay, because clients ask about them.
pub(crate) fn drop_accepted_from_plan(warnings: &mut Vec<ValidationIssue>, source: &str) {
    let repeats: Vec<_> = warnings.extract_if(.., |issue| issue.repeats_success()).collect();
    drop_accepted(warnings, source);
    warnings.splice(..0, repeats);
}

pub(crate) fn warning(name: Warning, message: String, help: String) -> ValidationIssue {
    ValidationIssue { help: Some(help), ..ValidationIssue::remark(name, message) }
}

pub(crate) fn note(message: String, help: String) -> ValidationIssue {
    ValidationIssue { help: Some(help), ..ValidationIssue::note(message) }
}

/// Refuses a request for the first of its `mistakes` that a workflow file does not accept.
pub(crate) fn refuse_mistakes(
    mistakes: impl IntoIterator<Item = ValidationIssue>,
    source: &str,
) -> Result<(), ApiError> {
    let mut mistakes = Vec::from_iter(mistakes);
    drop_accepted(&mut mistakes, source);
    let Some(ValidationIssue { message, help, name, .. }) = mistakes.first().cloned() else {
        return Ok(());
    };
    let (help, name) = (help.unwrap_or_default(), name.unwrap_or_default());
    let detail = format!("{message}; {help}, or add {name} to the workflow's `accept_warnings`");
    Err(ApiError::new(Code::Conflict, detail).with_errors(mistakes))
}
