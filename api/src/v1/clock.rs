//! Recovery from a wrong time that the cluster has accepted.

use axum::http::StatusCode;
use quorate_model::Command;
use quorate_model::command::ResetClock;
use quorate_wire::error::Code;
use quorate_wire::request::Empty;

use crate::server::error::ApiError;
use crate::server::request::WriteRequest;
use crate::server::response::ApiResult;

pub(super) async fn reset(write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    let backend = &write.context.app.backend;
    backend.catch_up().await?;
    let to = backend.measurements().agreed_time.ok_or_else(|| {
        let message = "the clocks of the voters disagree; correct them, and then try again";
        ApiError::new(Code::Conflict, message)
    });
    let done = write.commit(to.map(|to| Command::ResetClock(ResetClock { to }))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}
