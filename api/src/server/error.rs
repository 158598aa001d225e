//! The error type of handlers, and its conversion to a response.
//!
//! A handler returns an [`ApiError`]. The outermost layer adds the request's path and ID and
//! renders it as a [`Problem`] (RFC 9457).

use std::fmt::Display;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_model::{AccountError, Name, NamespaceError, Rejection, RunId};
use quorate_wire::error::{Code, Problem, ValidationIssue};
use quorate_wire::header::REPLAYED;

use crate::backend::{BundleError, KeyError, LogReadError, ProposeError, ReadError, StoreError};

/// Value of `Retry-After`, in seconds: about the duration of an election.
const RETRY_AFTER_SECONDS: &str = "1";

/// Value of `Retry-After` while a disk is full. It is longer, because an operator must free space.
const RETRY_AFTER_FULL_SECONDS: &str = "10";

/// The error type of handlers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: Code,
    pub(crate) detail: String,
    pub(crate) run: Option<RunId>,
    pub(crate) errors: Vec<ValidationIssue>,
    /// Whether this is the replayed response to an earlier request with the same idempotency key.
    pub(crate) replayed: bool,
    /// The value of `Retry-After`, if it differs from the default for the code.
    pub(crate) retry_after_seconds: Option<u64>,
    /// The rejection behind the error, for a handler that can explain it better.
    pub(crate) rejection: Option<Box<Rejection>>,
}

impl ApiError {
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
            run: None,
            errors: Vec::new(),
            replayed: false,
            retry_after_seconds: None,
            rejection: None,
        }
    }

    pub(crate) fn of_run(self, run: RunId) -> Self {
        Self { run: Some(run), ..self }
    }

    pub(crate) fn with_errors(self, errors: Vec<ValidationIssue>) -> Self {
        Self { errors, ..self }
    }

    pub(crate) fn no_such_run(run: RunId) -> Self {
        Self::new(Code::NoSuchRun, format!("run {run} not found")).of_run(run)
    }

    /// Converts to a problem. The caller fills in the request's path and ID.
    pub(crate) fn problem(self) -> Problem {
        let Self { code, detail, run, errors, .. } = self;
        Problem {
            kind: format!("urn:quorate:problem:{}", code.text()),
            title: code.title().to_owned(),
            status: code.status().as_u16(),
            detail,
            code: code.text().to_owned(),
            retryable: code.is_retryable(),
            instance: String::new(),
            request_id: String::new(),
            run,
            errors,
        }
    }
}

/// Returns the error for a workflow that does not exist.
pub(crate) fn no_such_workflow(name: &Name) -> ApiError {
    ApiError::new(Code::NoSuchWorkflow, format!("workflow {name} not found"))
}

/// Marks a response as replayed from an earlier request with the same idempotency key.
pub(crate) fn mark_replayed(headers: &mut HeaderMap) {
    headers.insert(REPLAYED, HeaderValue::from_static("true"));
}

/// Leaves the body empty. The outermost layer takes the failure from the extensions and renders it.
impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = self.code.status().into_response();
        if self.code.is_retryable() {
            let is_full = self.code == Code::DiskFull;
            let seconds = if is_full { RETRY_AFTER_FULL_SECONDS } else { RETRY_AFTER_SECONDS };
            let seconds = self
                .retry_after_seconds
                .map_or_else(|| HeaderValue::from_static(seconds), Into::into);
            response.headers_mut().insert(header::RETRY_AFTER, seconds);
        }
        if self.code.status() == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
        }
        if self.replayed {
            mark_replayed(response.headers_mut());
        }
        response.extensions_mut().insert(self);
        response
    }
}

pub(crate) fn bad_header(name: &HeaderName, why: impl Display) -> ApiError {
    ApiError::new(Code::BadHeader, format!("header {name}: {why}"))
}

pub(crate) fn bad_query(name: &str, why: impl Display) -> ApiError {
    ApiError::new(Code::BadQuery, format!("parameter {name}: {why}"))
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let detail = rejection.to_string();
        let (code, run) = classify(&rejection);
        Self { run, rejection: Some(Box::new(rejection)), ..Self::new(code, detail) }
    }
}

/// Returns the error code of a rejection, and the run that it concerns.
#[expect(clippy::too_many_lines, reason = "one line per rejection")]
fn classify(rejection: &Rejection) -> (Code, Option<RunId>) {
    match *rejection {
        Rejection::NoSuchWorkflow { .. } => (Code::NoSuchWorkflow, None),
        Rejection::NoSuchVersion { .. } => (Code::NoSuchVersion, None),
        Rejection::VersionMismatch { .. }
        | Rejection::SettingMismatch { .. }
        | Rejection::PoolMismatch { .. } => (Code::VersionMismatch, None),
        Rejection::BadDefinition(_)
        | Rejection::BadSlots { .. }
        | Rejection::BadHeadStart { .. }
        | Rejection::BadPool { .. }
        | Rejection::BadScope { .. }
        | Rejection::BadBackfill { .. } => (Code::Validation, None),
        Rejection::NoSuchBundle { .. } => (Code::NoSuchBundle, None),
        Rejection::NoSuchPool { .. } => (Code::NoSuchPool, None),
        Rejection::NoSuchToken { .. } => (Code::NoSuchToken, None),
        Rejection::TokenExists { .. } => (Code::TokenExists, None),
        Rejection::NoSuchWorkerCredential { .. } => (Code::NoSuchCredential, None),
        Rejection::WorkerCredentialExists { .. } => (Code::CredentialExists, None),
        Rejection::PoolInUse { .. } => (Code::PoolInUse, None),
        Rejection::OtherKey { .. } => (Code::NoKey, None),
        Rejection::SettingInUse { .. } => (Code::SettingInUse, None),
        Rejection::NoSuchSetting { .. } => (Code::NoSuchSetting, None),
        Rejection::ParamsTooLarge { .. }
        | Rejection::OutputsTooLarge { .. }
        | Rejection::SettingTooLarge { .. } => (Code::BodyTooLarge, None),
        Rejection::RunExists { run } => (Code::RunExists, Some(run)),
        Rejection::NoSuchRun { run } => (Code::NoSuchRun, Some(run)),
        Rejection::RunGoesOn { run } => (Code::RunGoesOn, Some(run)),
        Rejection::RunEnded { run } => (Code::RunEnded, Some(run)),
        Rejection::RunSkipped { run, .. } => (Code::RunSkipped, Some(run)),
        Rejection::EventRepeated { .. } => (Code::EventRepeated, None),
        Rejection::RunStopping { run } | Rejection::RunPaused { run } => {
            (Code::Conflict, Some(run))
        }
        Rejection::NoSuchTask { task } => (Code::NoSuchTask, Some(task.run)),
        Rejection::NotReady { task, .. }
        | Rejection::NotHeld { task, .. }
        | Rejection::TaskEnded { task, .. }
        | Rejection::NotDeciding { task, .. }
        | Rejection::NoSuchBranch { task }
        | Rejection::NestedTooDeep { task }
        | Rejection::TooManyItems { task }
        | Rejection::StaleAttempt { task, .. }
        | Rejection::TokenNotNewer { task }
        | Rejection::LabelsDiffer { task, .. }
        | Rejection::ResourcesTaken { task, .. }
        | Rejection::PoolTaken { task, .. } => (Code::Conflict, Some(task.run)),
        Rejection::NoSuchWorker { .. } => (Code::NoSuchWorker, None),
        Rejection::QueueFull { .. }
        | Rejection::CalendarNeeded { .. }
        | Rejection::StaleEpoch { .. }
        | Rejection::NoFreeSlot { .. }
        | Rejection::TooManySettings { .. }
        | Rejection::TooManyTokens
        | Rejection::TooManyWorkerCredentials { .. }
        | Rejection::LabelNotAllowed { .. }
        | Rejection::TooManyBundles { .. }
        | Rejection::SecretsChanged
        | Rejection::Ineligible { .. }
        | Rejection::ScheduleMovedOn { .. }
        | Rejection::RunsMovedOn { .. }
        | Rejection::NotTriggered { .. }
        | Rejection::BackfillOver { .. }
        | Rejection::BackfillMovedOn { .. }
        | Rejection::NoSuchMessage { .. }
        | Rejection::WorkerLive { .. }
        | Rejection::Job(_)
        | Rejection::TooManyBackfills => (Code::Conflict, None),
        Rejection::Namespace(ref error) => (namespace_code(error), None),
        Rejection::Account(ref error) => (account_code(error), None),
        Rejection::MembershipRefused { .. } => (Code::Membership, None),
        Rejection::ChannelRefused { .. } => (Code::ChannelFailed, None),
        Rejection::KeyReused { .. } => (Code::KeyReused, None),
        Rejection::BadKey { .. } => (Code::BadKey, None),
        Rejection::NoSuchBackfill { .. } => (Code::NoSuchBackfill, None),
        Rejection::NoSuchSchedule { .. } => (Code::NoSuchSchedule, None),
    }
}

fn namespace_code(error: &NamespaceError) -> Code {
    match error {
        NamespaceError::BadName(_) | NamespaceError::BadMember(_) | NamespaceError::Invalid(_) => {
            Code::Validation
        }
        NamespaceError::NotGranted { .. } | NamespaceError::OutsideVaultPath { .. } => {
            Code::Forbidden
        }
        NamespaceError::NotFound(_) => Code::NoSuchNamespace,
        NamespaceError::NoSuchMember(..) | NamespaceError::NoSuchGrant(_) => Code::NoSuchPermission,
        NamespaceError::Exists(_) => Code::NamespaceExists,
        NamespaceError::NotEmpty { .. }
        | NamespaceError::Deleting(_)
        | NamespaceError::TooMany { .. }
        | NamespaceError::AlreadyShared { .. }
        | NamespaceError::QuotaExceeded { .. } => Code::Conflict,
    }
}

fn account_code(error: &AccountError) -> Code {
    match error {
        AccountError::UserExists(_) => Code::UserExists,
        AccountError::NoSuchUser(_) => Code::NoSuchUser,
        AccountError::NoSuchSession(_) => Code::NoSuchSession,
        AccountError::BadScope | AccountError::BadGroups | AccountError::BadName => {
            Code::Validation
        }
        AccountError::PasswordChanged => Code::Unauthorized,
        AccountError::TooManyUsers | AccountError::SessionExists(_) => Code::Conflict,
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        let detail = error.to_string();
        let code = match error {
            ProposeError::NoLeader => Code::NoLeader,
            ProposeError::Unknown => Code::CommitUnknown,
            ProposeError::Overloaded => Code::Overloaded,
            ProposeError::TooLarge { .. } => Code::BodyTooLarge,
            ProposeError::Membership(_) => Code::Membership,
            ProposeError::Stopping => Code::Stopping,
            ProposeError::DiskFull(_) => Code::DiskFull,
            ProposeError::UpgradeRequired(_) => Code::UpgradeRequired,
        };
        Self::new(code, detail)
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        let is_repairing = quorate_model::plan::is_history_repairing(&error.0);
        let code = if is_repairing { Code::HistoryRepairing } else { Code::HistoryUnreadable };
        Self::new(code, error.to_string())
    }
}

impl From<LogReadError> for ApiError {
    fn from(error: LogReadError) -> Self {
        match error {
            LogReadError::NotKept(detail) => Self::new(Code::NoSuchEntry, detail),
            LogReadError::Propose(error) => error.into(),
            LogReadError::Store(error) => error.into(),
        }
    }
}

impl From<BundleError> for ApiError {
    fn from(error: BundleError) -> Self {
        match error {
            BundleError::Invalid(detail) => Self::new(Code::Validation, detail),
            BundleError::NotFound(detail) => Self::new(Code::NoSuchBundle, detail),
            BundleError::Unavailable(detail) => Self::new(Code::BundleUnavailable, detail),
            BundleError::Storage(detail) => Self::new(Code::Internal, detail),
            BundleError::Propose(error) => error.into(),
        }
    }
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        Self::new(Code::NoKey, error.to_string())
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotFound(detail) => Self::new(Code::NoSuchFile, detail),
            ReadError::Unavailable(detail) => Self::new(Code::WorkerUnreachable, detail),
        }
    }
}
