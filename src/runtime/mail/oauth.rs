//! Gets an access token for a mail server (RFC 6749, sections 4.4 and 6).

use std::time::Duration;

use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Deserialize;
use url::{Url, form_urlencoded};

use super::Fault;
use crate::http::{HttpRequest, Network, Proxies, RequestOptions, TlsOptions};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The scope with which a Microsoft 365 application sends mail.
const SCOPE_DEFAULT: &str = "https://outlook.office365.com/.default";

/// The password. It names the issuer too, so that no option can send it elsewhere.
#[derive(Deserialize)]
struct Client {
    token_uri: String,
    client_id: String,
    client_secret: String,
    refresh_token: Option<String>,
    scope: Option<String>,
}

#[derive(Default, Deserialize)]
struct Answer {
    access_token: Option<String>,
    error: Option<String>,
}

pub(super) async fn token(
    password: &str,
    allowed: &[Network],
    proxies: &Proxies,
) -> Result<String, Fault> {
    let shape = "the password must be JSON with token_uri, client_id and client_secret";
    let client: Client = serde_json::from_str(password).map_err(|_| Fault::new(shape, true))?;
    let url = Url::parse(&client.token_uri).ok().filter(|it| it.scheme() == "https");
    let url = url.ok_or_else(|| Fault::new("token_uri must start with https://", true))?;
    let Client { client_id, client_secret, refresh_token, scope, .. } = &client;
    let (grant, scope) = match refresh_token {
        Some(_) => ("refresh_token", scope.as_deref()),
        None => ("client_credentials", Some(scope.as_deref().unwrap_or(SCOPE_DEFAULT))),
    };
    let fields = [
        ("grant_type", Some(grant)),
        ("client_id", Some(client_id)),
        ("client_secret", Some(client_secret)),
        ("refresh_token", refresh_token.as_deref()),
        ("scope", scope),
    ];
    let fields = fields.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    let form = HeaderValue::from_static("application/x-www-form-urlencoded");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
    let request = HttpRequest { method: Method::POST, url, headers, body: body.into() };
    let trust = &TlsOptions::default();
    let options = RequestOptions { allowed, trust, redirects_max: 0, timeout: TIMEOUT };
    let response = options.ask_through(proxies, request).await;
    let response = response.map_err(|it| Fault::new(it.message(), !it.is_transient()))?;
    let Answer { access_token, error } =
        serde_json::from_slice(response.body()).unwrap_or_default();
    access_token.ok_or_else(|| {
        // The description of an error may repeat a secret, so only its code is shown.
        let is_refusal = error.is_some() && matches!(response.status.as_u16(), 400 | 401);
        let code: String = error.unwrap_or_default().chars().take(64).collect();
        Fault::new(format!("the issuer answered {} {code}", response.status), is_refusal)
    })
}
