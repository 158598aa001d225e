//! Recovery from a wrong time that the cluster has accepted.

use axum::Json;
use quorate_model::Command;
use quorate_model::command::ResetClock;
use quorate_wire::error::Code;
use quorate_wire::request::Empty;
use quorate_wire::time::Time;
use quorate_wire::view::ClockResetView;

use crate::server::error::ApiError;
use crate::server::request::WriteRequest;
use crate::server::response::ApiResult;

pub(super) async fn reset(write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    let backend = &write.context.app.backend;
    backend.catch_up().await?;
    let measured = backend.measurements();
    let to = measured.agreed_time.ok_or_else(|| {
        let message = "the clocks of the voters disagree; correct them, and then try again";
        ApiError::new(Code::Conflict, message)
    });
    let view = ClockResetView {
        log_time: Time(measured.agreed_time.unwrap_or_default()),
        set_back_ms: measured.log_ahead().unwrap_or_default().0,
    };
    let done = write.commit(to.map(|to| Command::ResetClock(ResetClock { to }))).await?;
    Ok(done.on(Json(view)))
}
