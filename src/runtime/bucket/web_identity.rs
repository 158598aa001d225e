//! Exchanges a web identity token for temporary keys, with `AssumeRoleWithWebIdentity`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method};
use object_store::aws::AwsCredential;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Url;

use super::{Endpoint, credentials};
use crate::http::failure::Failure;
use crate::http::{HttpRequest, RequestOptions, Route, address};
use crate::text_file;

/// The lifetime that is asked for. It is the longest that every role allows.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// How long keys are used before a renewal is tried. They stay in use while it fails.
const RENEW_AFTER: Duration = Duration::from_secs(900);

/// The delay after a failed renewal.
const RETRY_AFTER: Duration = Duration::from_secs(5);

const TIMEOUT: Duration = Duration::from_secs(20);

/// The settings in a key file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WebIdentity {
    pub(super) token_file: PathBuf,
    role: String,
    endpoint: Option<Url>,
}

impl WebIdentity {
    pub(super) fn new(file: &str, role: &str, endpoint: Option<&str>) -> Result<Self, String> {
        let endpoint = endpoint.map(address).transpose();
        let endpoint = endpoint.map_err(|_| "sts_endpoint must be a URL without a password")?;
        Ok(Self { token_file: file.into(), role: role.to_owned(), endpoint })
    }
}

struct Session {
    identity: WebIdentity,
    /// The latest keys with their end, or why there are none.
    keys: Result<(Arc<AwsCredential>, Instant), Failure>,
    renew_at: Instant,
}

/// A client for the token service of one bucket.
pub(super) struct Sts {
    /// Amazon's regional service, or else the bucket's own server, as with MinIO.
    default: String,
    route: Route,
    session: Mutex<Option<Session>>,
}

#[derive(Deserialize)]
struct Answer {
    #[serde(rename = "AssumeRoleWithWebIdentityResult")]
    result: Assumed,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Assumed {
    credentials: Issued,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Issued {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    expiration: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Refusal {
    error: Reason,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Reason {
    code: String,
    message: String,
}

impl std::fmt::Debug for Sts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.default)
    }
}

impl Sts {
    pub(super) fn new(given: Option<&str>, bucket: &Endpoint, route: Route) -> Self {
        let origin = bucket.url.origin().ascii_serialization();
        let default =
            if given.is_some() { origin } else { origin.replacen("://s3.", "://sts.", 1) };
        Self { default, route, session: Mutex::new(None) }
    }

    /// Returns valid keys, and renews them when that is due.
    pub(super) async fn keys(&self, identity: WebIdentity) -> Result<Arc<AwsCredential>, Failure> {
        let mut slot = self.session.lock().await;
        let session = match slot.take().filter(|session| session.identity == identity) {
            Some(session) if Instant::now() < session.renew_at => session,
            before => {
                let (assumed, now) = (Box::pin(self.assume(&identity)).await, Instant::now());
                let renew_at = match &assumed {
                    Ok((_, until)) => now + (until.duration_since(now) / 2).min(RENEW_AFTER),
                    Err(_) => now + RETRY_AFTER,
                };
                let valid = before.and_then(|it| it.keys.ok()).filter(|(_, until)| now < *until);
                Session {
                    identity,
                    keys: assumed.or_else(|failure| valid.ok_or(failure)),
                    renew_at,
                }
            }
        };
        slot.insert(session).keys.clone().map(|(keys, _)| keys)
    }

    async fn assume(
        &self,
        identity: &WebIdentity,
    ) -> Result<(Arc<AwsCredential>, Instant), Failure> {
        let file = identity.token_file.clone();
        let read = tokio::task::spawn_blocking(move || text_file::read(&file)).await;
        let token = read.map_err(std::io::Error::other).flatten().map_err(|error| {
            Failure::permanent(format!("cannot read {}: {error}", identity.token_file.display()))
        })?;
        let form = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", "AssumeRoleWithWebIdentity")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &identity.role)
            .append_pair("RoleSessionName", "quorate")
            .append_pair("DurationSeconds", &LIFETIME.as_secs().to_string())
            .append_pair("WebIdentityToken", token.trim())
            .finish();
        let url = identity.endpoint.clone().map_or_else(|| address(&self.default), Ok)?;
        let service = url.origin().ascii_serialization();
        let media = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, media)]);
        let request = HttpRequest { method: Method::POST, url, headers, body: form.into() };
        let Route { allowed, trust, proxies } = &self.route;
        let options = RequestOptions { allowed, trust, redirects_max: 0, timeout: TIMEOUT };
        let response = options.ask_through(proxies, request).await?;
        let Ok(Answer { result }) = quick_xml::de::from_reader(response.body()) else {
            let Refusal { error } = quick_xml::de::from_reader(response.body()).unwrap_or_default();
            let reason = format!("{} {}", error.code, error.message);
            let reason = reason.split(token.trim()).collect::<Vec<_>>().join("***");
            let reason: String = reason.trim().chars().take(200).collect();
            let message = format!(
                "{service} gave no keys for the web identity token ({}: {reason}); check role_arn, \
                 sts_endpoint and the token's audience",
                response.status
            );
            return Err(Failure::of_status(response.status, message));
        };
        let Issued { access_key_id, secret_access_key, session_token, expiration } =
            result.credentials;
        let keys = credentials::checked(&access_key_id, &secret_access_key, Some(&session_token));
        let end = expiration.parse::<jiff::Timestamp>().ok();
        let left = end.and_then(|end| end.duration_since(jiff::Timestamp::now()).try_into().ok());
        let until = Instant::now() + left.unwrap_or(RETRY_AFTER).min(LIFETIME);
        Ok((Arc::new(keys.map_err(Failure::permanent)?), until))
    }
}
