//! Parsing of workflow files in request bodies.

use quorate_model::workflow::Definition;
use quorate_model::{Name, Settings};
use quorate_spec::{Diagnostic, Parsed, Severity};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::time::now;
use quorate_wire::view::{ValidationResult, forecast};

use crate::server::error::ApiError;
use crate::server::request::WriteRequest;

/// Upcoming times shown per schedule: enough to check what a pattern means.
const FORECAST: usize = 3;

/// A valid workflow file.
#[derive(Clone, Debug)]
pub(super) struct Document {
    pub(super) name: Name,
    pub(super) definition: Definition,
    pub(super) warnings: Vec<ValidationIssue>,
}

/// A valid workflow file, or all of its errors and warnings.
pub(super) type Read = Result<Document, Vec<Diagnostic>>;

impl Document {
    /// Parses the body as a workflow file, and fails if it is invalid.
    pub(super) async fn of(
        write: &WriteRequest,
        default_name: Option<String>,
    ) -> Result<Self, ApiError> {
        Self::parse(write, default_name).await?.map_err(refused)
    }

    /// Parses the body as a workflow file, and returns the diagnostics if it is invalid.
    pub(super) async fn parse(
        write: &WriteRequest,
        default_name: Option<String>,
    ) -> Result<Read, ApiError> {
        // YAML is a superset of JSON, so one parser reads both. The content type is still checked.
        write.format()?;
        Self::read(write.text()?.to_owned(), default_name).await
    }

    /// Parses a workflow file on a blocking thread, because a large file takes a while.
    pub(super) async fn read(text: String, default_name: Option<String>) -> Result<Read, ApiError> {
        let read = move || {
            let Parsed { name, definition, warnings } =
                quorate_spec::parse(&text, default_name.as_deref())?;
            let warnings = warnings.into_iter().map(ValidationIssue::from).collect();
            Ok(Self { name, definition, warnings })
        };
        let read = tokio::task::spawn_blocking(read).await;
        read.map_err(|error| {
            ApiError::new(Code::Internal, format!("cannot parse the workflow file: {error}"))
        })
    }
}

/// Converts diagnostics to an API error.
pub(super) fn refused(found: Vec<Diagnostic>) -> ApiError {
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

/// Builds the validation result for a workflow file.
pub(super) fn validity(read: Read, calendars: &Settings) -> ValidationResult {
    match read {
        Ok(Document { name, definition, warnings }) => ValidationResult {
            valid: true,
            name: Some(name),
            tasks: Some(definition.tasks.len()),
            schedules: forecast(&definition, calendars, now(), FORECAST),
            graph: None,
            errors: Vec::new(),
            warnings,
        },
        Err(found) => {
            let (errors, warnings): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|found| found.severity == Severity::Error);
            ValidationResult {
                valid: false,
                name: None,
                tasks: None,
                schedules: Vec::new(),
                graph: None,
                errors: errors.into_iter().map(ValidationIssue::from).collect(),
                warnings: warnings.into_iter().map(ValidationIssue::from).collect(),
            }
        }
    }
}
