//! Checks the ID tokens of CI jobs, with the public keys of their issuers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, Method};
use quorate_api::ProviderError;
use quorate_model::Trust;
use quorate_runtime::http::{HttpRequest, Network, RequestOptions, TlsOptions};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

use super::config::secure_url;
use super::id_token::{self, Claims, Expected, KeySet};
use super::{FAILURE_TTL, TIMEOUT};

/// How long an issuer's keys are cached.
const KEYS_TTL: Duration = Duration::from_secs(60);

/// The latest keys of one issuer, and when they were fetched. Its lock allows one request at a time.
type Cached = tokio::sync::Mutex<Option<(Result<Arc<KeySet>, String>, Instant)>>;

#[derive(Deserialize)]
struct Metadata {
    jwks_uri: String,
}

/// The issuers that the tokens of the cluster name.
#[derive(Debug)]
pub(crate) struct Issuers {
    /// The admin of any namespace can name an issuer, so the egress policy applies in full.
    allowed: Vec<Network>,
    keys: Mutex<BTreeMap<String, Arc<Cached>>>,
}

impl Issuers {
    pub(crate) fn new(allowed: Vec<Network>) -> Self {
        Self { allowed, keys: Mutex::default() }
    }

    /// Returns the claims of a token that the issuer has signed for our audience.
    pub(crate) async fn verify(&self, trust: &Trust, token: &str) -> Result<Claims, ProviderError> {
        let Trust { issuer, audience, .. } = trust;
        let keys = |ttl| async move {
            self.keys_of(issuer, ttl).await.map_err(|why| {
                ProviderError::Unavailable(format!("cannot get the keys of {issuer}: {why}"))
            })
        };
        let now = Duration::from_millis(quorate_api::time::now().0).as_secs_f64();
        let expected = Expected { issuer, client_id: audience, nonce: None, now };
        let mut checked = id_token::validate(token, &*keys(KEYS_TTL).await?, expected);
        if checked.is_err() {
            // The issuer may have a new key.
            checked = id_token::validate(token, &*keys(FAILURE_TTL).await?, expected);
        }
        checked.map_err(|why| {
            ProviderError::Invalid(if why == id_token::WRONG_AUDIENCE {
                format!("invalid ID token: request it for the audience {audience}")
            } else {
                format!("invalid ID token: {why}")
            })
        })
    }

    async fn keys_of(&self, issuer: &str, ttl: Duration) -> Result<Arc<KeySet>, String> {
        let cached = {
            let mut all = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(all.entry(issuer.to_owned()).or_default())
        };
        let mut cached = cached.lock().await;
        if let Some((found, at)) = &*cached
            && at.elapsed() < if found.is_ok() { ttl } else { FAILURE_TTL }
        {
            return found.clone();
        }
        let found = self.fetch_keys(issuer).await.map(Arc::new);
        *cached = Some((found.clone(), Instant::now()));
        found
    }

    async fn fetch_keys(&self, issuer: &str) -> Result<KeySet, String> {
        let discovery =
            format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let discovery = secure_url(&discovery).map_err(|why| format!("the issuer {why}"))?;
        let Metadata { jwks_uri } = self.get(discovery.clone()).await?;
        let keys = secure_url(&jwks_uri).ok().filter(|url| url.origin() == discovery.origin());
        self.get(keys.ok_or("its keys are on another server, which no admin has named")?).await
    }

    async fn get<T: DeserializeOwned>(&self, url: Url) -> Result<T, String> {
        let (allowed, trust) = (&self.allowed[..], &TlsOptions::with_ca(None));
        let options = RequestOptions { allowed, trust, redirects_max: 0, timeout: TIMEOUT };
        let (path, headers) = (url.path().to_owned(), HeaderMap::new());
        let request = HttpRequest { method: Method::GET, url, headers, body: Vec::new().into() };
        let response = options.ask(request).await.map_err(|it| it.message().to_owned())?;
        let found = serde_json::from_slice(response.body()).ok();
        found.filter(|_| response.status.is_success()).ok_or_else(|| {
            format!("{path} returned {}, without the expected JSON", response.status)
        })
    }
}
