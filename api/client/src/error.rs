//! The client's error type.

use std::path::PathBuf;

use quorate_model::RunId;
use quorate_wire::error::Problem;

use crate::tls::TlsFailure;

/// An error from a client call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server returned an error.
    #[error("{}", .0.detail)]
    Problem(Box<Problem>),
    /// No address responded in time, or none could be [verified](Self::tls_failure). The request
    /// had no effect.
    #[error("cannot reach {addresses}: {reason}")]
    Unreachable {
        /// The addresses that were tried.
        addresses: String,
        /// Why the last try failed.
        reason: String,
    },
    /// A write was interrupted and could not be retried in time. It may have been applied.
    #[error("the request may or may not have been applied: {reason}")]
    Unknown {
        /// Why the last try failed.
        reason: String,
    },
    /// The response is not a valid Quorate response.
    #[error("unexpected response from the server: {reason}")]
    Unexpected {
        /// The problem with the response.
        reason: String,
    },
    /// An address is invalid.
    #[error("invalid address {address:?}: {reason}")]
    BadAddress {
        /// The address as given.
        address: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The token is not a valid header value.
    #[error("the token contains invalid characters")]
    BadToken,
    /// No run ID has this prefix or suffix.
    #[error("run {0} not found")]
    NoSuchRun(String),
    /// Several run IDs have this prefix or suffix.
    #[error("{text} matches {} runs; give more digits of the run ID", found.len())]
    Ambiguous {
        /// The partial ID as given.
        text: String,
        /// Some of the matching runs.
        found: Vec<RunId>,
    },
}

/// An error from uploading a file.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The file could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The request failed.
    #[error(transparent)]
    Api(#[from] Error),
}

impl Error {
    /// Returns the server's error code; see [`Code`](quorate_wire::error::Code).
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.problem().map(|problem| problem.code.as_str())
    }

    /// Returns the HTTP status of the server's error.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        self.problem().map(|problem| problem.status)
    }

    /// Returns why HTTPS failed, if that made the servers unreachable.
    #[must_use]
    pub fn tls_failure(&self) -> Option<TlsFailure> {
        let Self::Unreachable { reason, .. } = self else { return None };
        TlsFailure::of_reason(reason)
    }

    /// Returns the server's error, if the server sent one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Problem(problem) => Some(problem),
            Self::Unreachable { .. }
            | Self::Unknown { .. }
            | Self::Unexpected { .. }
            | Self::BadAddress { .. }
            | Self::BadToken
            | Self::NoSuchRun(_)
            | Self::Ambiguous { .. } => None,
        }
    }
}
