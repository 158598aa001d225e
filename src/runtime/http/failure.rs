//! The error of a call to an external service.

use hyper::StatusCode;

/// An error message, and whether the call is worth retrying.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    message: String,
    may_pass: bool,
}

impl Failure {
    /// Creates a permanent failure, which a retry would not fix.
    pub fn permanent(message: impl Into<String>) -> Self {
        Self { message: message.into(), may_pass: false }
    }

    /// Creates a transient failure, which a retry may fix.
    pub fn transient(message: impl Into<String>) -> Self {
        Self { message: message.into(), may_pass: true }
    }

    /// Classifies an unexpected HTTP status. 5xx and 429 are transient, and all others are
    /// permanent.
    pub fn of_status(status: StatusCode, message: String) -> Self {
        let may_pass = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        Self { message, may_pass }
    }

    /// Puts the step that failed in front of the message.
    pub(super) fn prefixed(self, step: &str) -> Self {
        Self { message: format!("{step}: {}", self.message), ..self }
    }

    /// Returns whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        self.may_pass
    }

    /// Returns the human-readable message.
    pub fn message(&self) -> &str {
        &self.message
    }
}
