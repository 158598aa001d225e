//! The table of API error codes, and the body of error responses ([`Problem`], RFC 9457).

use http::StatusCode;
use quorate_model::RunId;
use quorate_spec::{Diagnostic, Warning};
use serde::{Deserialize, Serialize};

/// The media type of a [`Problem`].
pub const PROBLEM_JSON: &str = "application/problem+json";

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = $text:literal $status:literal $retryable:literal $title:literal,)+) => {
        /// Machine-readable error code. Append-only: a code keeps its name and its meaning.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($(#[$doc])* #[doc = concat!("`", $text, "`, ", $status, ": ", $title, ".")] $code,)+
        }

        impl Code {
            /// All codes, for documentation and tests.
            pub const ALL: &'static [Self] = &[$(Self::$code),+];

            /// Returns the code as it appears in responses.
            #[must_use]
            pub fn text(self) -> &'static str {
                match self { $(Self::$code => $text),+ }
            }

            fn row(self) -> (u16, bool, &'static str) {
                match self { $(Self::$code => ($status, $retryable, $title)),+ }
            }
        }
    };
}

// Variant = code, HTTP status, whether the request is retryable, title.
codes! {
    Syntax = "syntax" 400 false "Malformed request body",
    BadQuery = "bad-query" 400 false "Invalid query parameter",
    UnknownParameter = "unknown-parameter" 400 false "Unknown query parameter",
    UnknownField = "unknown-field" 400 false "Unknown field",
    BadPageToken = "bad-page-token" 400 false "Invalid page token",
    BadHeader = "bad-header" 400 false "Invalid header",
    BadPath = "bad-path" 400 false "Invalid path",
    BadKey = "bad-idempotency-key" 400 false "Invalid idempotency key",
    Unauthorized = "unauthorized" 401 false "Authentication required",
    Forbidden = "forbidden" 403 false "Permission denied",
    BadSignature = "bad-signature" 401 false "Missing or invalid signature",
    CrossSite = "cross-site" 403 false "Cross-site request rejected",
    NoSuchRoute = "no-such-route" 404 false "Route not found",
    NoSuchWorkflow = "no-such-workflow" 404 false "Workflow not found",
    NoSuchVersion = "no-such-version" 404 false "Workflow version not found",
    NoSuchSchedule = "no-such-schedule" 404 false "Schedule not found",
    NoSuchBackfill = "no-such-backfill" 404 false "Backfill not found",
    NoSuchDeploy = "no-such-deploy" 404 false "Deploy not found",
    NoSuchTrigger = "no-such-trigger" 404 false "Trigger not found",
    NoSuchInstant = "no-such-instant" 404 false "Scheduled time not found",
    NoSuchRun = "no-such-run" 404 false "Run not found",
    NoSuchTask = "no-such-task" 404 false "Task not found",
    NoSuchAttempt = "no-such-attempt" 404 false "Attempt not found",
    NoSuchFile = "no-such-file" 404 false "File not found",
    NoSuchWorker = "no-such-worker" 404 false "Worker not found",
    NoSuchPool = "no-such-pool" 404 false "Pool not found",
    NoSuchToken = "no-such-token" 404 false "Token not found",
    NoSuchSetting = "no-such-setting" 404 false "Setting not found",
    NoSuchEntry = "no-such-entry" 404 false "Log entry not found or no longer retained",
    NoSuchMember = "no-such-member" 404 false "Cluster member not found",
    MethodNotAllowed = "method-not-allowed" 405 false "Method not allowed",
    BodyTimeout = "body-timeout" 408 true "Timed out reading the request body",
    WorkflowExists = "workflow-exists" 409 false "Workflow already exists",
    RunExists = "run-exists" 409 false "Run already exists",
    RunEnded = "run-ended" 409 false "Run has already finished",
    RunSkipped = "run-skipped" 409 false "Run skipped: concurrency limit reached",
    EventRepeated = "event-repeated" 409 false "Event has already started a run",
    TokenExists = "token-exists" 409 false "Token already exists",
    PoolInUse = "pool-in-use" 409 false "Pool is in use",
    RunGoesOn = "run-goes-on" 409 false "Run has not finished",
    UnderWay = "under-way" 409 true "A request with this idempotency key is in progress",
    NoSuchAsset = "no-such-asset" 404 false "Asset not found",
    NothingFailed = "nothing-failed" 409 false "No failed tasks to rerun",
    Conflict = "conflict" 409 false "Request conflicts with the current state",
    SettingInUse = "setting-in-use" 409 false "Setting is used by a workflow",
    NoKey = "no-secret-key" 409 false "Encryption key for secrets is missing on this node",
    Membership = "membership" 409 false "Membership change rejected",
    UpgradeRequired = "upgrade-required" 409 false "The request needs a newer cluster version",
    AmbiguousFile = "ambiguous-file" 409 false "Several tasks produced a file with this name",
    VersionMismatch = "version-mismatch" 412 false "Version does not match",
    BodyTooLarge = "body-too-large" 413 false "Request body too large",
    UnsupportedMediaType = "unsupported-media-type" 415 false "Unsupported media type",
    BadRange = "bad-range" 416 false "Range is outside the file",
    Validation = "validation" 422 false "Validation failed",
    KeyReused = "idempotency-key-reused" 422 false "Idempotency key reused for another request",
    HeadersTooLarge = "headers-too-large" 431 false "Request headers too large",
    Overloaded = "overloaded" 429 true "Too many pending requests",
    TooManyStreams = "too-many-streams" 429 true "Too many open streams",
    Internal = "internal" 500 false "Internal server error",
    HistoryUnreadable = "history-unreadable" 500 false "Cannot read the history",
    ChannelFailed = "channel-failed" 502 false "Notification delivery failed",
    NoLeader = "no-leader" 503 true "The cluster has no leader",
    Stopping = "stopping" 503 true "Node is shutting down",
    NotReady = "not-ready" 503 true "Node is not ready",
    WorkerUnreachable = "worker-unreachable" 503 true "Worker is unreachable",
    DiskFull = "disk-full" 503 true "Not enough disk space for new work",
    CommitUnknown = "commit-unknown" 504 true "Outcome of the write is unknown",
    NoSuchBundle = "no-such-bundle" 404 false "Bundle not found",
    BundleUnavailable = "bundle-unavailable" 503 true "Bundle cannot be stored or read now",
    HistoryRepairing = "history-repairing" 503 true "Node is repairing its history",
    SecretStoreUnavailable = "secret-store-unavailable" 503 true "The store of a secret is unavailable",
    TooManyFailures = "too-many-failures" 429 true "Too many failed authentication attempts",
    NoSuchCredential = "no-such-credential" 404 false "Worker credential not found",
    CredentialExists = "credential-exists" 409 false "Worker credential already exists",
    NoSuchUser = "no-such-user" 404 false "User not found",
    NoSuchSession = "no-such-session" 404 false "Session not found",
    UserExists = "user-exists" 409 false "User already exists",
    ProviderFailed = "provider-failed" 502 false "The identity provider cannot be used",
    LimitReached = "limit-reached" 409 false "Too many unfinished runs or workflows",
    AlreadyRerun = "already-rerun" 409 false "Run already has a rerun",
    NoSuchNamespace = "no-such-namespace" 404 false "Namespace not found",
    NoSuchPermission = "no-such-permission" 404 false "Namespace member or grant not found",
    NamespaceExists = "namespace-exists" 409 false "Namespace already exists",
    RepeatsSuccess = "repeats-success" 409 false "The request would repeat work that has succeeded",
}

impl Code {
    /// Returns the HTTP status for this code.
    #[must_use]
    pub fn status(self) -> StatusCode {
        StatusCode::from_u16(self.row().0).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Whether the same request, with the same idempotency key, may succeed later.
    #[must_use]
    pub fn is_retryable(self) -> bool {
        self.row().1
    }

    /// Returns a human-readable summary, which is the same for every error with this code.
    #[must_use]
    pub fn title(self) -> &'static str {
        self.row().2
    }
}

/// The body of every error response, sent as `application/problem+json` (RFC 9457).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// Problem type: `urn:quorate:problem:` followed by the code.
    #[serde(rename = "type")]
    pub kind: String,
    /// Human-readable summary, the same for every error with this code.
    pub title: String,
    /// HTTP status code.
    pub status: u16,
    /// Human-readable description of this error and how to fix it.
    pub detail: String,
    /// Machine-readable error code, such as `no-such-run`.
    pub code: String,
    /// Whether the same request, with the same idempotency key, may succeed later.
    pub retryable: bool,
    /// Path of the request.
    #[serde(default)]
    pub instance: String,
    /// Value of the `Request-Id` header. Use it to find the request in the server logs.
    #[serde(default)]
    pub request_id: String,
    /// ID of the run that the error is about, or that caused the conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
    /// All validation errors in the workflow file or request body, with their positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<ValidationIssue>,
}

/// A validation error or warning in a workflow file or request body. Lines and columns start at 1,
/// and the end position is exclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ValidationIssue {
    /// Machine-readable code.
    #[serde(default)]
    pub code: String,
    /// Name of a warning or a note, as `accept_warnings` takes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `error`, `warning` or `note`.
    #[serde(default)]
    pub severity: String,
    /// Human-readable description of the problem.
    pub message: String,
    /// Location of the problem, as a JSON pointer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// Start line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// Start column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<u32>,
    /// End line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_line: Option<u32>,
    /// End column (exclusive).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_column: Option<u32>,
    /// Human-readable hint on how to fix the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub help: Option<String>,
}

impl ValidationIssue {
    /// The code of a dry run's warning that a concurrency limit would refuse the run.
    #[doc(hidden)]
    pub const WOULD_NOT_START: &str = "would_not_start";

    /// Creates a warning or a note that has no position.
    #[must_use]
    pub fn remark(name: Warning, message: impl Into<String>) -> Self {
        let (severity, name) = (name.severity().to_string(), Some(name.to_string()));
        Self { severity, name, message: message.into(), ..Self::default() }
    }

    /// Creates a note that has no name, because it only says what a request does.
    #[must_use]
    pub fn note(message: impl Into<String>) -> Self {
        Self { severity: "note".to_owned(), message: message.into(), ..Self::default() }
    }

    /// Whether the warning says that a rerun repeats work that has succeeded, or may have.
    #[must_use]
    pub fn repeats_success(&self) -> bool {
        matches!(self.warning(), Some(Warning::RepeatedSuccess | Warning::RepeatedLostWork))
    }

    /// The row of the catalog, unless this is an error or its name is unknown to this release.
    #[must_use]
    pub fn warning(&self) -> Option<Warning> {
        Warning::named(self.name.as_deref()?)
    }

    /// Creates an error located at a JSON pointer.
    #[must_use]
    pub fn at(pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            severity: "error".to_owned(),
            pointer: Some(pointer.into()),
            message: message.into(),
            ..Self::default()
        }
    }
}

impl From<Diagnostic> for ValidationIssue {
    fn from(found: Diagnostic) -> Self {
        let Diagnostic { severity, code, name, message, span, pointer, labels: _, help } = found;
        let code = serde_json::to_value(code).ok();
        Self {
            code: code.and_then(|code| Some(code.as_str()?.to_owned())).unwrap_or_default(),
            name: name.map(|name| name.to_string()),
            severity: severity.to_string(),
            message,
            pointer: Some(pointer),
            line: span.map(|span| span.line),
            column: span.map(|span| span.column),
            end_line: span.map(|span| span.end_line),
            end_column: span.map(|span| span.end_column),
            help,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn codes_are_unique() {
        let names: BTreeSet<&str> = Code::ALL.iter().map(|code| code.text()).collect();
        assert_eq!(names.len(), Code::ALL.len());
    }

    #[test]
    fn only_transient_errors_are_retryable() {
        for &code in Code::ALL {
            let status = code.status().as_u16();
            let expected = matches!(status, 408 | 429 | 503 | 504) || code == Code::UnderWay;
            assert_eq!(code.is_retryable(), expected, "{}", code.text());
        }
    }
}
