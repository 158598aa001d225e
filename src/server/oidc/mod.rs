//! An OpenID Connect client: discovery, the authorization code flow with PKCE, and group mapping.
//!
//! A node contacts the provider only during a sign-in, so it starts and serves existing sessions
//! while the provider is down. The provider's tokens are used once and never stored.

mod config;
mod id_token;
mod identity;
mod issuers;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, Method};
use quorate_api::encoding::{percent_encode, to_base64};
use quorate_api::{IdentityProvider, ProviderError, pkce};
use quorate_model::Grant;
use quorate_runtime::http::{HttpRequest, LOOPBACK, Network, RequestOptions, Response, TlsOptions};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use url::form_urlencoded::Serializer;

use config::{OidcConfig, secure_url};
pub(crate) use id_token::Claims;
use id_token::{Expected, KeySet};
use identity::{identify, is_complete};
pub(crate) use issuers::Issuers;

/// The timeout of one request to the provider.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long the provider's metadata is cached.
const METADATA_TTL: Duration = Duration::from_secs(300);

/// How long a failed discovery is cached, so that anonymous requests cannot flood the provider.
const FAILURE_TTL: Duration = Duration::from_secs(5);

/// Maximum concurrent code exchanges per node.
const EXCHANGES_MAX: usize = 32;

/// The provider's metadata (OpenID Connect Discovery 1.0, section 3).
#[derive(Debug, Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

type Discovery = Result<Arc<Metadata>, ProviderError>;

/// The response of the token endpoint. It has no `Debug`, because it holds credentials.
#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// A configured provider.
#[derive(Debug)]
pub struct Provider {
    config: OidcConfig,
    console_url: String,
    allowed: Vec<Network>,
    trust: TlsOptions,
    /// The latest discovery, and when it expires.
    discovery: Mutex<Option<(Discovery, Instant)>>,
    exchanges: Semaphore,
}

impl Provider {
    /// Reads the settings. The provider may be on loopback, in `allowed` or on another machine.
    ///
    /// # Errors
    ///
    /// Returns a message if the file is unreadable or a setting is invalid.
    pub fn load(
        file: &Path,
        allowed: &[Network],
        external_url: Option<&str>,
    ) -> Result<Self, String> {
        let config = OidcConfig::read(file)?;
        Ok(Self {
            console_url: config.console(external_url)?,
            allowed: allowed.iter().copied().chain(LOOPBACK).collect(),
            trust: TlsOptions::with_ca(config.ca_cert.clone()),
            discovery: Mutex::new(None),
            exchanges: Semaphore::new(EXCHANGES_MAX),
            config,
        })
    }

    fn redirect_uri(&self) -> String {
        format!("{}{}", self.console_url, pkce::CALLBACK_PATH)
    }

    async fn metadata(&self) -> Discovery {
        let mut cached = self.discovery.lock().await;
        if let Some((found, _)) = cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return found.clone();
        }
        let found = self.discover().await;
        let ttl = if found.is_ok() { METADATA_TTL } else { FAILURE_TTL };
        *cached = Some((found.clone(), Instant::now() + ttl));
        found
    }

    async fn discover(&self) -> Discovery {
        let issuer = &self.config.issuer;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let metadata: Metadata = parse(&url, &self.send(&url, None, None).await?, &[])?;
        if metadata.issuer != *issuer {
            let named = metadata.issuer;
            return Err(unavailable(&format!(
                "its issuer is {named:?}; use that in the --oidc file"
            )));
        }
        Ok(Arc::new(metadata))
    }

    /// Sends a GET request, or a POST request if there is a form.
    async fn send(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<Response, ProviderError> {
        let url = secure_url(url).map_err(|why| unavailable(&format!("{url:?} {why}")))?;
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        let authorization = authorization.and_then(|text| HeaderValue::try_from(text).ok());
        headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
        let media = HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.extend(form.is_some().then_some((CONTENT_TYPE, media)));
        let method = if form.is_some() { Method::POST } else { Method::GET };
        let request = HttpRequest { method, url, headers, body: form.unwrap_or_default().into() };
        let (allowed, trust) = (&self.allowed[..], &self.trust);
        let options = RequestOptions { allowed, trust, redirects_max: 0, timeout: TIMEOUT };
        options.ask(request).await.map_err(|failure| unavailable(failure.message()))
    }

    /// Exchanges a code for tokens (RFC 6749, section 4.1.3).
    async fn exchange(
        &self,
        metadata: &Metadata,
        code: &str,
        verifier: &str,
    ) -> Result<Tokens, ProviderError> {
        let (id, redirect_uri) = (self.config.client_id.as_str(), self.redirect_uri());
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", redirect_uri.as_str()),
        ];
        let secret = self.config.client_secret.as_ref().map(|secret| secret.0.as_str());
        let methods = &metadata.token_endpoint_auth_methods_supported;
        let has_basic =
            methods.is_empty() || methods.iter().any(|one| one == "client_secret_basic");
        let mut authorization = None;
        let mut hidden: Vec<String> =
            secret.into_iter().flat_map(|it| [it.to_owned(), percent_encode(it)]).collect();
        match secret {
            Some(secret) if has_basic => {
                let pair = format!("{}:{}", percent_encode(id), percent_encode(secret));
                let pair = to_base64(pair.as_bytes());
                authorization = Some(format!("Basic {pair}"));
                hidden.push(pair);
            }
            Some(secret) => fields.extend([("client_id", id), ("client_secret", secret)]),
            None => fields.push(("client_id", id)),
        }
        let form = Serializer::new(String::new()).extend_pairs(fields).finish();
        let response = self.send(&metadata.token_endpoint, authorization, Some(form)).await?;
        let error = oauth_error(&response.text(), &hidden);
        if let Some(error) = error.filter(|error| error.starts_with("invalid_grant")) {
            return Err(ProviderError::Invalid(format!(
                "the provider rejected the authorization code ({error}); sign in again"
            )));
        }
        parse(&metadata.token_endpoint, &response, &hidden)
    }

    /// Returns the claims of a valid ID token. Many providers leave the name or the groups out of
    /// it, so missing claims come from the user info endpoint.
    async fn claims(
        &self,
        metadata: &Metadata,
        tokens: Tokens,
        nonce: &str,
    ) -> Result<Claims, ProviderError> {
        // Sign-ins are rare, and fresh keys make a key rotation at the provider seamless.
        let response = self.send(&metadata.jwks_uri, None, None).await?;
        let keys: KeySet = parse(&metadata.jwks_uri, &response, &[])?;
        let OidcConfig { issuer, client_id, .. } = &self.config;
        let now = Duration::from_millis(quorate_api::time::now().0).as_secs_f64();
        let expected = Expected { issuer, client_id, nonce: Some(nonce), now };
        let claims = id_token::validate(&tokens.id_token, &keys, expected)
            .map_err(|why| ProviderError::Invalid(format!("invalid ID token: {why}")))?;
        let is_complete = is_complete(&self.config, &claims);
        let more = metadata.userinfo_endpoint.as_ref().zip(tokens.access_token);
        let Some((url, access)) = more.filter(|_| !is_complete) else { return Ok(claims) };
        let response = self.send(url, Some(format!("Bearer {access}")), None).await?;
        let mut all: Claims = parse(url, &response, &[access])?;
        if all.get("sub") != claims.get("sub") {
            return Err(unavailable("its user info describes another user than its ID token"));
        }
        all.extend(claims);
        Ok(all)
    }
}

#[async_trait]
impl IdentityProvider for Provider {
    fn console_url(&self) -> &str {
        &self.console_url
    }

    async fn authorization_url(
        &self,
        challenge: &str,
        state: &str,
    ) -> Result<String, ProviderError> {
        let metadata = self.metadata().await?;
        let mut url = secure_url(&metadata.authorization_endpoint)
            .map_err(|why| unavailable(&format!("its authorization endpoint {why}")))?;
        // Some providers need the scope `groups`, and others reject a scope that they do not know.
        let has_groups = metadata.scopes_supported.iter().any(|scope| scope == "groups");
        let default = ["email", "profile"].into_iter().chain(has_groups.then_some("groups"));
        let scopes: Vec<&str> = match &self.config.scopes {
            Some(scopes) => scopes.iter().map(String::as_str).filter(|s| *s != "openid").collect(),
            None => default.collect(),
        };
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.config.client_id)
            .append_pair("redirect_uri", &self.redirect_uri())
            .append_pair("scope", format!("openid {}", scopes.join(" ")).trim_end())
            .append_pair("state", state)
            .append_pair("nonce", &pkce::nonce(challenge))
            .append_pair("code_challenge", challenge)
            .append_pair("code_challenge_method", "S256");
        Ok(url.into())
    }

    async fn redeem(&self, code: &str, verifier: &str) -> Result<(String, Grant), ProviderError> {
        self.redeem_with_members(code, verifier, &BTreeSet::new()).await
    }

    async fn redeem_with_members(
        &self,
        code: &str,
        verifier: &str,
        members: &BTreeSet<String>,
    ) -> Result<(String, Grant), ProviderError> {
        let busy = |_| unavailable("too many sign-ins are in progress; try again in a moment");
        let _turn = self.exchanges.try_acquire().map_err(busy)?;
        let metadata = self.metadata().await?;
        let tokens = self.exchange(&metadata, code, verifier).await?;
        let nonce = pkce::nonce(&pkce::challenge(verifier));
        identify(&self.config, &self.claims(&metadata, tokens, &nonce).await?, members)
    }
}

/// Parses a successful response. An error never quotes the whole body, which may hold a token.
fn parse<T: DeserializeOwned>(
    url: &str,
    response: &Response,
    hidden: &[String],
) -> Result<T, ProviderError> {
    if !response.status.is_success() {
        let error = oauth_error(&response.text(), hidden).map(|error| format!(" ({error})"));
        let (status, error) = (response.status, error.unwrap_or_default());
        return Err(unavailable(&format!("{url} returned {status}{error}")));
    }
    serde_json::from_str(&response.text())
        .map_err(|_| unavailable(&format!("{url} did not return the expected JSON")))
}

/// Returns the OAuth error in a body, such as `invalid_client`, with its description. Anonymous
/// users see the text, so the request's credentials in `hidden` are masked.
fn oauth_error(body: &str, hidden: &[String]) -> Option<String> {
    let body: Value = serde_json::from_str(body).ok()?;
    let description = body["error_description"].as_str().unwrap_or_default().to_owned();
    let hidden = hidden.iter().filter(|secret| !secret.is_empty());
    let description = hidden.fold(description, |text, secret| text.replace(secret, "***"));
    Some(ProviderError::describe(body["error"].as_str()?, &description))
}

fn unavailable(why: &str) -> ProviderError {
    ProviderError::Unavailable(format!("cannot use the OpenID Connect provider: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_is_one_line_without_credentials() {
        let body = r#"{"error": "invalid_client", "error_description": "hunter2\nhas expired"}"#;
        let error = oauth_error(body, &["hunter2".to_owned()]);
        assert_eq!(error.unwrap(), "invalid_client: *** has expired");
        assert_eq!(oauth_error(r#"{"error": "a"}"#, &[]).unwrap(), "a");
        assert_eq!(oauth_error("[]", &[]), None);
    }
}
