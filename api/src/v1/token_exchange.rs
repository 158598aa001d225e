//! Lets a CI job exchange its ID token for a short sign-in, so that CI stores no token.

use axum::Json;
use axum::http::StatusCode;
use quorate_model::command::ExchangeToken;
use quorate_model::{Command, Name, SIGN_IN_LIFETIME, TokenDigest, Trust};
use quorate_wire::error::Code;
use quorate_wire::request::{ExchangeTokenRequest, Password};
use quorate_wire::time::{Time, now};
use quorate_wire::token::mint;
use quorate_wire::view::NewToken;
use serde_json::{Map, Value};

use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

const ID_TOKEN_BYTES_MAX: usize = 16 * 1_024;

pub(super) async fn exchange(Path(name): Path<Name>, mut write: WriteRequest) -> ApiResult {
    // The key's hash would cover the ID token, and a replay could not return the sign-in.
    write.key = None;
    let ExchangeTokenRequest { id_token: Password(id_token) } = write.read()?;
    if id_token.len() > ID_TOKEN_BYTES_MAX {
        return Err(invalid("id_token", format!("is longer than {ID_TOKEN_BYTES_MAX} bytes")));
    }
    let app = std::sync::Arc::clone(&write.context.app);
    // Counted by the ID token, so that a stranger cannot lock out the jobs.
    let attempt = app.throttle.begin_sign_in(&write.context.caller.asker.from, &id_token)?;
    app.backend.catch_up().await?;
    let token = app.with_state(|state| state.tokens().get(&name).cloned());
    let token = token.filter(|token| !token.has_expired(now()));
    let Some((token, trust)) = token.as_ref().and_then(|it| Some((it, it.terms.trust.as_ref()?)))
    else {
        let detail = format!(
            "there is no valid token {name} with an issuer; check its name and namespace, or ask an \
             admin to run `quorate token create --issuer`"
        );
        return Err(ApiError::new(Code::Unauthorized, detail));
    };
    let claims = app.backend.verify_id_token(trust, id_token.trim()).await?;
    check_claims(trust, &claims)?;
    attempt.succeeded();
    let claim = |name: &str| claims.get(name).map(Value::to_string).unwrap_or_default();
    tracing::info!(token = %name, sub = %claim("sub"), jti = %claim("jti"), "a CI job signs in");

    let (text, until) = (mint(), now().after(SIGN_IN_LIFETIME));
    let expires_at = token.expires_at.map_or(until, |at| at.min(until));
    write.context.caller.asker.who = name.to_string();
    let (checked, digest) = (token.digest, TokenDigest::of(&text));
    let exchange = ExchangeToken { name: name.clone(), checked, digest, expires_at };
    let done = write.commit(Ok(Command::ExchangeToken(exchange))).await?;
    let expires_at = Some(Time(expires_at));
    let view = NewToken { name, role: token.role, token: text, audience: None, expires_at };
    Ok(done.on((StatusCode::CREATED, Json(view))))
}

/// Compares the claims. An error quotes only the job's own value, because anyone can get it.
fn check_claims(trust: &Trust, claims: &Map<String, Value>) -> Result<(), ApiError> {
    // Some issuers write IDs and flags as JSON numbers and booleans.
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let differs =
        |(key, wanted): &(&String, &String)| claims.get(*key).map(text).as_ref() != Some(wanted);
    let Some((key, _)) = trust.claims.iter().find(differs) else { return Ok(()) };
    let detail = claims.get(key).map_or_else(
        || format!("the ID token lacks the claim {key}"),
        |own| format!("the claim {key} of the ID token is {own}, which this token does not accept"),
    );
    Err(ApiError::new(Code::Unauthorized, detail))
}
