//! A client for the key-value engines of Vault, in both versions.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::PoisonError;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use quorate_api::time::now;
use quorate_model::{DurationMs, SourcePath, UnixMs};
use quorate_runtime::http::failure::Failure;
use quorate_runtime::http::{HttpRequest, LOOPBACK, Network, RequestOptions, Response, TlsOptions};
use quorate_runtime::protocol::secret::Secret;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Url;

use super::vault_config::{AppRole, Jwt, Login, VaultConfig};
use super::{Fields, file};

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How many characters of an error response a message quotes.
const QUOTE_MAX: usize = 200;

/// The statuses below 500 with which a healthy Vault asks for another try: a stale replica, a rate
/// limit, and two kinds of standby.
const PASSING: [u16; 4] = [412, 429, 472, 473];

const MOUNTS: &str = "sys/internal/ui/mounts";

/// How long a refused secret ID is not sent again. By default, Vault locks the role for all nodes
/// after five failures that are less than 15 minutes apart.
const REFUSAL_TTL: Duration = Duration::from_secs(3_600);

const DAY_SECONDS: u64 = 24 * 3_600;

/// A configured server.
#[derive(Debug)]
pub(super) struct Vault {
    address: Url,
    namespace: Option<HeaderValue>,
    login: Login,
    allowed: Vec<Network>,
    trust: TlsOptions,
    /// The token of the latest sign-in, and when to replace it.
    session: Mutex<Option<(Secret, Option<Instant>)>>,
    /// The end of a token that lives longer than a day, in the last tenth of its life. Vault Agent
    /// replaces a token before that.
    expiry: std::sync::Mutex<Option<UnixMs>>,
    /// An AppRole secret ID that Vault has refused, when, and why.
    refusal: std::sync::Mutex<Option<(Secret, Instant, Failure)>>,
}

/// Lifetimes in seconds. They are zero for a token that never expires.
#[derive(Deserialize)]
struct OwnToken {
    creation_ttl: u64,
    ttl: u64,
}

#[derive(Deserialize)]
struct Data<T> {
    data: T,
}

#[derive(Deserialize)]
struct Mount {
    path: String,
    #[serde(rename = "type")]
    engine: String,
    options: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct SignIn {
    auth: Lease,
}

#[derive(Deserialize)]
struct Lease {
    client_token: String,
    lease_duration: u32,
}

#[derive(Default, Deserialize)]
struct Errors {
    errors: Vec<String>,
}

type RawFields = BTreeMap<String, Option<Box<RawValue>>>;

impl Vault {
    pub(super) fn load(file: &Path, allowed: &[Network]) -> Result<Self, String> {
        let config = VaultConfig::read(file)?;
        let namespace = config.namespace.as_deref().map(HeaderValue::try_from).transpose();
        let trust = TlsOptions::with_ca(config.ca_cert.clone());
        if config.ca_cert.is_some() {
            trust.config().map_err(|failure| format!("ca_cert: {}", failure.message()))?;
        }
        Ok(Self {
            address: config.address()?,
            namespace: namespace.map_err(|_| "namespace must be one line of text")?,
            login: config.login()?,
            allowed: allowed.iter().copied().chain(LOOPBACK).collect(),
            trust,
            session: Mutex::new(None),
            expiry: std::sync::Mutex::default(),
            refusal: std::sync::Mutex::default(),
        })
    }

    pub(super) fn address(&self) -> &str {
        self.address.as_str().trim_end_matches('/')
    }

    /// Reads the newest version of the secret at a path.
    pub(super) async fn read(&self, path: &SourcePath) -> Result<Fields, Failure> {
        let mount = self.get(&format!("{MOUNTS}/{path}")).await?;
        let Data::<Mount> { data: mount } = parse(&mount)?;
        // Reading from another engine can create credentials.
        if !matches!(mount.engine.as_str(), "kv" | "generic") {
            let Mount { path, engine, .. } = mount;
            return Err(Failure::permanent(format!(
                "{path} is a {engine} engine, not a KV engine"
            )));
        }
        let rest = path.as_str().strip_prefix(&mount.path);
        let rest =
            rest.ok_or_else(|| Failure::permanent("the path names a mount, not a secret"))?;
        let fields =
            if mount.options.is_some_and(|it| it.get("version").is_some_and(|it| it == "2")) {
                let response = self.get(&format!("{}data/{rest}", mount.path)).await?;
                parse::<Data<Data<RawFields>>>(&response)?.data.data
            } else {
                parse::<Data<RawFields>>(&self.get(path.as_str()).await?)?.data
            };
        // A number keeps its digits, and an object stays JSON.
        let text = |raw: &RawValue| {
            serde_json::from_str(raw.get()).unwrap_or_else(|_| raw.get().to_owned())
        };
        let fields = fields.into_iter().filter_map(|(name, raw)| Some((name, text(&raw?))));
        Ok(fields.map(|(name, value): (String, String)| (name, Secret::new(value))).collect())
    }

    /// Checks the credential, and notes when a token from a file expires.
    pub(super) async fn check(&self) -> Result<(), Failure> {
        let response = self.get("auth/token/lookup-self").await?;
        // The policy may deny the lookup. A server replaces the token of its own sign-in.
        let own = parse::<Data<OwnToken>>(&response).ok().map(|it| it.data);
        let own = own.filter(|_| matches!(self.login, Login::TokenFile(_)));
        let notice = own.filter(|it| it.creation_ttl > DAY_SECONDS).and_then(|it| {
            let is_near = it.ttl <= (it.creation_ttl / 10).min(14 * DAY_SECONDS);
            is_near.then(|| now().after(DurationMs(it.ttl * 1_000)))
        });
        *self.expiry.lock().unwrap_or_else(PoisonError::into_inner) = notice;
        Ok(())
    }

    /// Returns the token file and the end of its token, if that is near.
    pub(super) fn expiry(&self) -> Option<(&Path, UnixMs)> {
        let at = *self.expiry.lock().unwrap_or_else(PoisonError::into_inner);
        Some((self.login.file(), at?))
    }

    /// Sends a GET request, and signs in again if Vault no longer knows the token. A credential
    /// that Vault rejects counts as an outage, because no task has caused it.
    async fn get(&self, path: &str) -> Result<Response, Failure> {
        let mut rejected = None;
        for _ in 0..2 {
            let token = self.token(rejected.as_ref()).await?;
            let response = self.send(path, Some(&token), None).await?;
            // Any valid token may list its mounts, whatever its policy.
            if response.status != StatusCode::FORBIDDEN
                || self.send(MOUNTS, Some(&token), None).await?.status != StatusCode::FORBIDDEN
            {
                return Ok(response);
            }
            rejected = Some(token);
        }
        let file = self.login.file().display();
        Err(Failure::transient(format!("the token has expired or was revoked; replace {file}")))
    }

    /// Returns a token other than `rejected`, if one can be had.
    async fn token(&self, rejected: Option<&Secret>) -> Result<Secret, Failure> {
        let mut session = self.session.lock().await;
        if let Some((token, until)) = &*session
            && rejected != Some(token)
            && until.is_none_or(|until| Instant::now() < until)
        {
            return Ok(token.clone());
        }
        let credential = self.credential().await?;
        let refusal = self.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((refused, at, failure)) = refusal
            && refused == credential
            && at.elapsed() < REFUSAL_TTL
        {
            return Err(failure);
        }
        let (mount, body) = match &self.login {
            Login::TokenFile(_) => return Ok(credential),
            Login::AppRole(AppRole { role_id, mount, .. }) => (
                mount.as_deref().unwrap_or("approle"),
                json!({"role_id": role_id, "secret_id": credential.reveal()}),
            ),
            Login::Jwt(Jwt { role, mount, .. }) => (
                mount.as_deref().unwrap_or("jwt"),
                json!({"role": role, "jwt": credential.reveal()}),
            ),
        };
        let path = format!("auth/{}/login", mount.trim_matches('/'));
        let response = self.send(&path, None, Some(body.to_string())).await?;
        if !response.status.is_success() {
            return Err(self.refused(&response, credential));
        }
        let SignIn { auth: Lease { client_token, lease_duration } } = parse(&response)?;
        let lasts = Duration::from_secs(lease_duration.into()) * 2 / 3;
        let token = Secret::new(client_token);
        *session = Some((token.clone(), (lease_duration > 0).then(|| Instant::now() + lasts)));
        Ok(token)
    }

    /// Explains a refused sign-in, and notes a secret ID that must not be sent again.
    fn refused(&self, response: &Response, credential: Secret) -> Failure {
        let (reason, file) =
            (describe(response).replace(credential.reveal(), "***"), self.login.file());
        let is_approle = matches!(self.login, Login::AppRole(_));
        if is_approle && response.status == StatusCode::FORBIDDEN {
            let advice = "the role may be locked; see sys/locked-users in Vault";
            return Failure::transient(format!("it refused the sign-in ({reason}); {advice}"));
        }
        let failure = Failure::transient(format!(
            "it refused the sign-in ({reason}); check {}",
            file.display()
        ));
        let refusal = is_approle.then(|| (credential, Instant::now(), failure.clone()));
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = refusal;
        failure
    }

    /// Allows one more sign-in with a refused secret ID.
    pub(super) fn forget_refusal(&self) {
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Reads the credential again, because an agent or Kubernetes replaces it.
    async fn credential(&self) -> Result<Secret, Failure> {
        let path = self.login.file().to_owned();
        let read = tokio::task::spawn_blocking(move || file::read_value(&path)).await;
        let read = read.map_err(std::io::Error::other).flatten().map_err(|it| it.to_string());
        let read = read.map(|text| Secret::new(text.reveal().trim()));
        let read = read
            .and_then(|it| if it.reveal().is_empty() { Err("it is empty".into()) } else { Ok(it) });
        // An agent may not have written the file yet.
        read.map_err(|why| {
            Failure::transient(format!("cannot read {}: {why}", self.login.file().display()))
        })
    }

    /// Sends a GET request, or a POST request if there is a body. Only an outage is an error.
    async fn send(
        &self,
        path: &str,
        token: Option<&Secret>,
        body: Option<String>,
    ) -> Result<Response, Failure> {
        let mut url = self.address.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().push("v1").extend(path.split('/'));
        }
        let mut headers = HeaderMap::new();
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        if let Some(namespace) = &self.namespace {
            headers.insert("x-vault-namespace", namespace.clone());
        }
        if let Some(token) = token {
            let invalid = |_| Failure::permanent("the Vault token is not one line of ASCII text");
            headers.insert("x-vault-token", token.reveal().try_into().map_err(invalid)?);
        }
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let request = HttpRequest { method, url, headers, body: body.unwrap_or_default().into() };
        let (allowed, trust) = (&self.allowed[..], &self.trust);
        let options = RequestOptions { allowed, trust, redirects_max: 0, timeout: TIMEOUT };
        let response = options.ask(request).await.map_err(|it| Failure::transient(it.message()))?;
        let status = response.status;
        // A standby redirects while it cannot forward. Only the configured address gets the token.
        if status.is_server_error() || status.is_redirection() || PASSING.contains(&status.as_u16())
        {
            return Err(Failure::transient(describe(&response)));
        }
        // Vault answers with its errors, or with the record of a deleted version.
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !status.is_success() && !body["errors"].is_array() && !body["request_id"].is_string() {
            return Err(Failure::transient(format!(
                "{status}, which is not from Vault; check `address`"
            )));
        }
        Ok(response)
    }
}

/// Returns the status and Vault's own messages, on one line.
fn describe(response: &Response) -> String {
    let Errors { errors } = serde_json::from_slice(response.body()).unwrap_or_default();
    let words: Vec<&str> = errors.iter().flat_map(|error| error.split_whitespace()).collect();
    let quote: String = words.join(" ").chars().take(QUOTE_MAX).collect();
    let separator = if quote.is_empty() { "" } else { ": " };
    format!("{}{separator}{quote}", response.status)
}

/// Parses a successful response. An error never quotes one, because it holds secrets.
fn parse<T: DeserializeOwned>(response: &Response) -> Result<T, Failure> {
    let refusal = match response.status {
        StatusCode::OK => {
            let unknown = |_| Failure::transient("the response is not from Vault; check `address`");
            return serde_json::from_slice(response.body()).map_err(unknown);
        }
        StatusCode::NOT_FOUND => "Vault has no secret at this path; write the path as `vault kv \
                                  get` takes it, without `data/`"
            .to_owned(),
        StatusCode::FORBIDDEN => format!(
            "Vault denied access ({}); check the path, and the policy of the servers' credential",
            describe(response)
        ),
        _ => format!("Vault refused the request ({})", describe(response)),
    };
    Err(Failure::permanent(refusal))
}

#[cfg(test)]
mod tests {
    use axum::Router;

    use super::*;

    #[tokio::test]
    async fn only_an_answer_of_vault_is_a_refusal() {
        for (status, body, is_outage) in [
            (StatusCode::NOT_FOUND, "<h1>no such upstream</h1>", true),
            (StatusCode::BAD_REQUEST, r#"{"message": "blocked"}"#, true),
            (StatusCode::NOT_FOUND, r#"{"errors": []}"#, false),
            (StatusCode::NOT_FOUND, r#"{"request_id": "1", "data": {}}"#, false),
        ] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (address, folder) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
            let app = Router::new().fallback(async move || (status, body));
            tokio::spawn(axum::serve(listener, app).into_future());
            let (token, config) = (folder.path().join("token"), folder.path().join("vault.toml"));
            std::fs::write(&token, "t").unwrap();
            let text = format!("address = 'http://{address}'\ntoken_file = '{}'", token.display());
            std::fs::write(&config, text).unwrap();
            let vault = Vault::load(&config, &[]).unwrap();
            let failure = vault.read(&"kv/a".parse().unwrap()).await.unwrap_err();
            assert_eq!(failure.is_transient(), is_outage, "{body}: {}", failure.message());
        }
    }
}
