//! The terms under which a token can be used.

use quorate_model::{TokenTerms, Trust};
use quorate_wire::request::TokenUse;

use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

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
pub(crate) fn terms(context: &RequestContext, usage: TokenUse) -> Result<TokenTerms, ApiError> {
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
