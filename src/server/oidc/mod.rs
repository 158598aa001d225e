//! An OpenID Connect client: discovery, the authorization code flow with PKCE, and group mapping.
//!
//! A node contacts the provider only during a sign-in, so it starts and serves existing sessions
//! while the provider is down. The provider's tokens are used once and never stored.

mod config;
mod id_token;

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
use id_token::{Claims, Expected, KeySet};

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
        let metadata: Metadata = parse(&url, &self.send(&url, None, None).await?)?;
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
        match secret {
            Some(secret) if has_basic => {
                let pair = format!("{}:{}", percent_encode(id), percent_encode(secret));
                authorization = Some(format!("Basic {}", to_base64(pair.as_bytes())));
            }
            Some(secret) => fields.extend([("client_id", id), ("client_secret", secret)]),
            None => fields.push(("client_id", id)),
        }
        let form = Serializer::new(String::new()).extend_pairs(fields).finish();
        let response = self.send(&metadata.token_endpoint, authorization, Some(form)).await?;
        if error_code(&response).as_deref() == Some("invalid_grant") {
            let detail = "the provider rejected the authorization code; sign in again";
            return Err(ProviderError::Invalid(detail.to_owned()));
        }
        parse(&metadata.token_endpoint, &response)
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
        let keys: KeySet = parse(&metadata.jwks_uri, &response)?;
        let OidcConfig { issuer, client_id, username_claim, groups_claim, .. } = &self.config;
        let now = Duration::from_millis(quorate_api::time::now().0).as_secs_f64();
        let expected = Expected { issuer, client_id, nonce, now };
        let claims = id_token::validate(&tokens.id_token, &keys, expected)
            .map_err(|why| ProviderError::Invalid(format!("invalid ID token: {why}")))?;
        let is_complete =
            [username_claim, groups_claim].iter().all(|c| claim(&claims, c).is_some());
        let more = metadata.userinfo_endpoint.as_ref().zip(tokens.access_token);
        let Some((url, access)) = more.filter(|_| !is_complete) else { return Ok(claims) };
        let response = self.send(url, Some(format!("Bearer {access}")), None).await?;
        let mut all: Claims = parse(url, &response)?;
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
        let busy = |_| unavailable("too many sign-ins are in progress; try again in a moment");
        let _turn = self.exchanges.try_acquire().map_err(busy)?;
        let metadata = self.metadata().await?;
        let tokens = self.exchange(&metadata, code, verifier).await?;
        let nonce = pkce::nonce(&pkce::challenge(verifier));
        identify(&self.config, &self.claims(&metadata, tokens, &nonce).await?)
    }
}

/// Returns the name and the permissions of the user with these claims.
fn identify(config: &OidcConfig, claims: &Claims) -> Result<(String, Grant), ProviderError> {
    let OidcConfig { username_claim, groups_claim, .. } = config;
    let Some(name) = claim(claims, username_claim).and_then(Value::as_str) else {
        let why =
            format!("it sent no claim {username_claim:?}; check username_claim in the --oidc file");
        return Err(unavailable(&why));
    };
    let verified = claims.get("email_verified").filter(|_| username_claim == "email");
    if verified.is_some_and(|verified| *verified != true && *verified != "true") {
        return Err(ProviderError::Denied(format!("the provider has not verified {name:?}")));
    }
    let groups = claim(claims, groups_claim).map_or(&[][..], |groups| {
        groups.as_array().map_or_else(|| std::slice::from_ref(groups), Vec::as_slice)
    });
    let groups: BTreeSet<String> =
        groups.iter().filter_map(Value::as_str).map(Into::into).collect();
    let count = groups.len();
    let grant = config.grant(groups).ok_or_else(|| {
        ProviderError::Denied(format!(
            "{name:?} is in no group that has access to this cluster (the claim {groups_claim:?} \
             lists {count}); ask an admin to add one to the --oidc file"
        ))
    })?;
    Ok((name.to_owned(), grant))
}

/// Finds a claim by its full name, which may contain dots, or else by a path such as `a.b`.
fn claim<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        rest.split('.').try_fold(claims.get(first)?, |value, key| value.get(key))
    })
}

/// Parses a successful response. An error never quotes the body, which may hold a token.
fn parse<T: DeserializeOwned>(url: &str, response: &Response) -> Result<T, ProviderError> {
    if !response.status.is_success() {
        let code = error_code(response).map(|code| format!(" ({})", code.escape_debug()));
        let (status, code) = (response.status, code.unwrap_or_default());
        return Err(unavailable(&format!("{url} returned {status}{code}")));
    }
    serde_json::from_str(&response.text())
        .map_err(|_| unavailable(&format!("{url} did not return the expected JSON")))
}

/// Returns the OAuth error code of a response, such as `invalid_client`.
fn error_code(response: &Response) -> Option<String> {
    let body: Value = serde_json::from_str(&response.text()).ok()?;
    Some(body.get("error")?.as_str()?.chars().take(64).collect())
}

fn unavailable(why: &str) -> ProviderError {
    ProviderError::Unavailable(format!("cannot use the OpenID Connect provider: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn identified(settings: &str, claims: &Value) -> Result<String, ProviderError> {
        let base = "issuer = 'https://i'\nclient_id = 'c'\nconsole_url = 'https://q'\n\
                    groups.ops = { role = 'operator' }";
        let config = toml::from_str(&format!("{base}\n{settings}")).unwrap();
        identify(&config, claims.as_object().unwrap()).map(|(name, _)| name)
    }

    #[test]
    fn groups_may_be_a_list_a_string_or_nested() {
        for (settings, claims) in [
            ("", json!({"email": "a@b", "groups": ["x", "ops"]})),
            ("", json!({"email": "a@b", "groups": "ops", "email_verified": "true"})),
            ("groups_claim = 'realm.roles'", json!({"email": "a@b", "realm": {"roles": ["ops"]}})),
            ("groups_claim = 'https://x.y/g'", json!({"email": "a@b", "https://x.y/g": ["ops"]})),
            ("username_claim = 'sub'", json!({"sub": "a@b", "groups": ["ops"]})),
        ] {
            assert_eq!(identified(settings, &claims), Ok("a@b".to_owned()), "{claims}");
        }
    }

    #[test]
    fn unverified_address_and_unmapped_groups_are_denied() {
        for claims in [
            json!({"email": "a@b", "groups": ["ops"], "email_verified": false}),
            json!({"email": "a@b", "groups": ["ops"], "email_verified": "false"}),
            json!({"email": "a@b", "groups": ["Ops"]}),
            json!({"email": "a@b"}),
        ] {
            assert!(matches!(identified("", &claims), Err(ProviderError::Denied(_))), "{claims}");
        }
    }
}
