//! Lets a CI job exchange its ID token for a short sign-in, so that CI stores no token.

use axum::Json;
use axum::http::StatusCode;
use quorate_model::command::ExchangeToken;
use quorate_model::{Command, Name, SIGN_IN_LIFETIME, TokenDigest, TokenTerms, Trust};
use quorate_wire::error::Code;
use quorate_wire::request::{ExchangeTokenRequest, Password, TokenUse};
use quorate_wire::time::{Time, now};
use quorate_wire::token::mint;
use quorate_wire::view::NewToken;
use serde_json::{Map, Value};

use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::ApiResult;

const ID_TOKEN_BYTES_MAX: usize = 16 * 1_024;
const CLAIMS_MAX: usize = 16;

/// Maximum length of an issuer, and of a claim with its value.
const TEXT_BYTES_MAX: usize = 1_024;

/// The claims that name one repository or project. A public issuer signs for everybody, so any
/// other claim alone, such as a branch, would let strangers in.
const IDENTIFYING: [&str; 7] = [
    "sub",
    "repository",
    "repository_id",
    "project_path",
    "project_id",
    "repositoryUuid",
    "oidc.circleci.com/project-id",
];

/// Checks the terms of a new token.
pub(super) fn terms(context: &RequestContext, usage: TokenUse) -> Result<TokenTerms, ApiError> {
    let TokenUse { metrics_only: is_metrics_only, issuer, claims } = usage;
    let Some(issuer) = issuer else {
        if !claims.is_empty() {
            return Err(invalid("claims", "needs an issuer"));
        }
        return Ok(TokenTerms { is_metrics_only, trust: None });
    };
    if !is_issuer(&issuer) {
        let why = "must be an https:// URL without a query or a password, or http:// on loopback";
        return Err(invalid("issuer", why));
    }
    let is_too_long = |(key, value): (&String, &String)| key.len() + value.len() > TEXT_BYTES_MAX;
    if claims.len() > CLAIMS_MAX || claims.iter().any(is_too_long) {
        let why = format!("at most {CLAIMS_MAX} claims of {TEXT_BYTES_MAX} bytes each are allowed");
        return Err(invalid("claims", why));
    }
    if let Some((key, _)) = claims.iter().find(|(_, it)| it.is_empty() || it.contains('*')) {
        return Err(invalid("claims", format!("{key} needs an exact value, without wildcards")));
    }
    if !IDENTIFYING.iter().any(|key| claims.contains_key(*key)) {
        let why = format!(
            "one claim must identify the repository, or any job at this issuer could sign in; add \
             one of {}",
            IDENTIFYING.join(", ")
        );
        return Err(invalid("claims", why));
    }
    let audience = format!("quorate:{}", context.app.backend.cluster().id);
    Ok(TokenTerms { is_metrics_only, trust: Some(Trust { issuer, audience, claims }) })
}

fn is_issuer(text: &str) -> bool {
    let uri = text.parse::<axum::http::Uri>().ok().filter(|_| text.len() <= TEXT_BYTES_MAX);
    uri.is_some_and(|uri| {
        let is_local = matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"));
        let is_secure =
            uri.scheme_str().is_some_and(|it| it == "https" || it == "http" && is_local);
        is_secure && !text.contains(['@', '?', '#'])
    })
}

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
    check_claims(trust, &app.backend.verify_id_token(trust, id_token.trim()).await?)?;
    attempt.succeeded();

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
