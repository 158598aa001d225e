//! Signs in with a password, and describes the caller.

use axum::http::header;
use axum::response::IntoResponse as _;
use quorate_wire::view::{CallerView, NewSession};
use serde_json::json;

use crate::call::{Answer, Call, success};
use crate::codes;
use crate::failure::Status;

pub(super) async fn login(call: &Call) -> Answer {
    let (user, password) = (call.required("userName")?, call.required("userPassword")?);
    let body = json!({"user": user, "password": password});
    let session: NewSession = call.api.post("/v1/sessions", &body).await.map_err(|failure| {
        if failure.http == 401 { Status::WrongPassword.because(failure.message) } else { failure }
    })?;
    let (token, secure) = (session.token.0, if call.options.is_https { "; Secure" } else { "" });
    let cookie = format!("sessionId={token}; HttpOnly; SameSite=Strict{secure}");
    Ok(([(header::SET_COOKIE, cookie)], success(json!({"sessionId": token}))).into_response())
}

/// No caller is an admin of this API, which has no routes for administration.
pub(super) async fn user(call: &Call) -> Answer {
    let caller: CallerView = call.api.get("/v1/auth/me").await?;
    Ok(success(json!({
        "id": codes::id(codes::of_name(&caller.name)), "userName": caller.name, "state": 1,
        "userType": "GENERAL_USER", "tenantId": -1, "tenantCode": "default",
        "timeZone": call.options.timezone,
    })))
}
