//! Errors, with DolphinScheduler's numbers and envelope.

use std::fmt::Display;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use quorate_wire::error::Problem;
use serde_json::json;

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// The `code` of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Internal = 10000,
    BadParameter = 10001,
    NoSuchTask = 10008,
    WrongPassword = 10013,
    NoSuchProject = 10018,
    ProjectExists = 10019,
    ScheduleOnline = 10023,
    ProjectNotDeleted = 10050,
    NotConverted = 10105,
    ProjectNotEmpty = 10137,
    TaskState = 10166,
    WorkflowExists = 10168,
    NoSuchSchedule = 10203,
    ScheduleExists = 10204,
    NoSuchResource = 20004,
    ResourceExists = 20005,
    ResourceNotText = 20006,
    ResourceInUse = 20014,
    Forbidden = 30001,
    NoSuchInstance = 50001,
    NoSuchWorkflow = 50003,
    Offline = 50004,
    InstanceState = 50006,
    NoChild = 50007,
    NotEditable = 50008,
    NoParent = 50010,
    NotStarted = 50014,
    NotControlled = 50015,
    Online = 50021,
    NoSuchTaskDefinition = 50030,
}

impl Status {
    pub(crate) fn because(self, message: impl Into<String>) -> Failure {
        Failure { status: self, message: message.into(), http: 0 }
    }
}

#[derive(Debug)]
pub(crate) struct Failure {
    status: Status,
    pub(crate) message: String,
    /// The HTTP status from `/v1`, or 0 if the error arose here.
    pub(crate) http: u16,
}

impl Failure {
    pub(crate) fn internal(error: impl Display) -> Self {
        Status::Internal.because(error.to_string())
    }

    pub(crate) fn bad(message: impl Into<String>) -> Self {
        Status::BadParameter.because(message)
    }

    /// Gives a refusal by `/v1` the code of the route.
    pub(crate) fn refused_as(self, status: Status) -> Self {
        if self.status == Status::BadParameter { Self { status, ..self } } else { self }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        let status = match problem.status {
            401 | 403 => Status::Forbidden,
            429 | 500.. => Status::Internal,
            _ => Status::BadParameter,
        };
        let mut message = problem.detail;
        for issue in problem.errors {
            if !message.contains(&issue.message) {
                message = format!("{message}; {}", issue.message);
            }
        }
        Self { status, message, http: problem.status }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let http = if self.http == 401 { StatusCode::UNAUTHORIZED } else { StatusCode::OK };
        let envelope = json!({
            "code": self.status as u32, "msg": self.message, "data": null,
            "failed": true, "success": false,
        });
        (http, Json(envelope)).into_response()
    }
}
