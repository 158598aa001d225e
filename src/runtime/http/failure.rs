//! The error of a call to an external service.

use hyper::StatusCode;

/// An error message, and whether the call is worth retrying.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    message: String,
    may_pass: bool,
    is_invalid: bool,
    follows_effect: bool,
    details: Vec<(&'static str, String)>,
}

impl Failure {
    /// Creates a permanent failure, which a retry would not fix.
    pub fn permanent(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            may_pass: false,
            is_invalid: false,
            follows_effect: false,
            details: Vec::new(),
        }
    }

    /// Creates a permanent failure that no change in the service would fix, such as a syntax error.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { is_invalid: true, ..Self::permanent(message) }
    }

    /// Creates a transient failure, which a retry may fix.
    pub fn transient(message: impl Into<String>) -> Self {
        Self { may_pass: true, ..Self::permanent(message) }
    }

    /// Classifies an unexpected HTTP status. 5xx and 429 are transient, and all others are
    /// permanent.
    pub fn of_status(status: StatusCode, message: String) -> Self {
        let may_pass = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        Self { may_pass, ..Self::permanent(message) }
    }

    /// Puts the step that failed in front of the message.
    pub(super) fn prefixed(self, step: &str) -> Self {
        Self { message: format!("{step}: {}", self.message), ..self }
    }

    /// Returns whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        self.may_pass
    }

    /// Returns whether the failure is [`invalid`](Self::invalid).
    pub fn is_invalid(&self) -> bool {
        self.is_invalid
    }

    /// Marks a failure that came after the service had accepted the call.
    #[must_use]
    pub fn after_effect(self) -> Self {
        Self { follows_effect: true, ..self }
    }

    /// Returns whether the failure came [after the effect](Self::after_effect).
    pub fn follows_effect(&self) -> bool {
        self.follows_effect
    }

    /// Adds labelled texts for the log. Unlike the message, they are not sent in alerts.
    #[must_use]
    pub fn with_details(self, details: Vec<(&'static str, String)>) -> Self {
        Self { details, ..self }
    }

    /// Returns the labelled texts for the log.
    pub fn details(&self) -> &[(&'static str, String)] {
        &self.details
    }

    /// Returns the human-readable message.
    pub fn message(&self) -> &str {
        &self.message
    }
}
