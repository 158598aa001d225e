//! The error of a call to an external service.

/// An error message, and whether the call is worth retrying.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    message: String,
    may_pass: bool,
}

impl Failure {
    /// Creates a permanent failure, which a retry would not fix.
    pub(crate) fn permanent(message: impl Into<String>) -> Self {
        Self { message: message.into(), may_pass: false }
    }

    /// Creates a transient failure, which a retry may fix.
    pub(crate) fn transient(message: impl Into<String>) -> Self {
        Self { message: message.into(), may_pass: true }
    }

    /// Returns whether a retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        self.may_pass
    }

    /// Returns the human-readable message.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }
}
