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
    let (Empty {}, Empty {}) = write.fields()?;
    let is_forced = write.context.query(&["force"])?.flag("force")?;
    let backend = &write.context.app.backend;
    backend.catch_up().await?;
    let conflict = |message| Err(ApiError::new(Code::Conflict, message));
    let is_doubtful = |to| write.context.app.with_state(|state| state.is_ahead_without_jump(to));
    let to = match backend.measurements().agreed_time {
        None => conflict("the clocks of the voters disagree; correct them, and then try again"),
        Some(to) if !is_forced && is_doubtful(to) => conflict(
            "the log's time made no such jump in the last day, so the clocks may be behind, and a \
             reset would run past dates again; check the clocks, and use --force if they are right",
        ),
        Some(to) => Ok(to),
    };
    let done = write.commit(to.map(|to| Command::ResetClock(ResetClock { to }))).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}
