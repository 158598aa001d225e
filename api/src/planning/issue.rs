//! The errors and warnings of a plan.

use quorate_spec::{Diagnostic, Severity};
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

pub(crate) fn warning(message: String, help: String) -> ValidationIssue {
    let (severity, help) = ("warning".to_owned(), Some(help));
    ValidationIssue { severity, message, help, ..ValidationIssue::default() }
}
