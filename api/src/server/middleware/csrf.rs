//! Protection against cross-site request forgery (CSRF) and DNS rebinding.
//!
//! Any page open in a user's browser can send requests to a port that the user can reach, and it
//! can start a run without reading the response. Browser headers reveal a request's origin.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use quorate_wire::error::Code;

use super::proxy::Arrival;
use crate::server::auth_mode::AuthMode;
use crate::server::error::ApiError;

/// `same-origin`, `same-site`, `cross-site`, or `none` if the user started the request. Browsers
/// send this header only to `https` and loopback addresses.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Rejects cross-site writes. Clients other than browsers send no origin headers and pass. In
/// loopback mode, also rejects every request that is not local.
pub(crate) fn check_origin(auth_mode: AuthMode, request: &Request) -> Result<(), ApiError> {
    let header = |name: &HeaderName| {
        request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
    };
    let arrival = request.extensions().get::<Arrival>();
    let host = header(&header::HOST);
    let host_at_proxy = arrival.and_then(|arrival| arrival.host.as_deref());
    if auth_mode == AuthMode::Loopback {
        // Check both: a local browser has the address of a local proxy, and can send its headers.
        check_local(host, arrival)?;
        check_local(host_at_proxy, arrival)?;
    }
    if request.method().is_safe() {
        return Ok(());
    }
    let rejected = "cross-site request rejected; perform this action in the console";
    let detail = match (header(&FETCH_SITE), header(&header::ORIGIN)) {
        (Some("same-origin" | "none"), _) | (None, None) => return Ok(()),
        (Some(_), _) => rejected.to_owned(),
        (None, Some(origin)) => {
            let external = arrival.and_then(Arrival::external_url);
            let uri = origin.parse::<Uri>().ok();
            let from = uri.as_ref().and_then(Uri::authority).map(Authority::as_str);
            let is_known = from.is_some() && [host, host_at_proxy].contains(&from);
            if is_known || external.is_some_and(|it| it.origin() == origin) {
                return Ok(());
            }
            let fix = match external {
                Some(url) => format!("Open {}/, or correct --external-url", url.as_str()),
                None => "If this is your reverse proxy, start the server with --external-url and \
                         the console's address"
                    .to_owned(),
            };
            format!(
                "cross-site request rejected: it comes from {origin:.100}, which is not a known \
                 address of this server. {fix}"
            )
        }
    };
    Err(ApiError::new(Code::CrossSite, detail))
}

/// Rejects other host names and a proxy's remote clients, unless the external URL is public.
fn check_local(host: Option<&str>, arrival: Option<&Arrival>) -> Result<(), ApiError> {
    let public = arrival.and_then(Arrival::external_url).filter(|url| !url.is_loopback());
    let is_public = |host: &str| {
        let name = host.parse::<Authority>();
        public.is_some_and(|url| name.is_ok_and(|name| name.host() == url.host()))
    };
    let is_remote = public.is_none() && arrival.is_some_and(|arrival| arrival.is_remote);
    if !is_remote && host.is_none_or(|host| is_local(host) || is_public(host)) {
        return Ok(());
    }
    let detail = "this server accepts only local requests; connect to 127.0.0.1 or localhost. To \
                  serve others through a proxy, start it without --dev and --no-tokens";
    Err(ApiError::new(Code::CrossSite, detail))
}

/// Whether `host` is an IP address or a `localhost` name, which DNS cannot redirect.
fn is_local(host: &str) -> bool {
    let authority = host.parse::<Authority>();
    authority.is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name.parse::<IpAddr>().is_ok() || name == "localhost" || name.ends_with(".localhost")
    })
}

/// Returns the value of a cookie.
pub(crate) fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    let all = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = all.flat_map(|text| text.split(';')).map(str::trim);
    let pair = pairs.find(|pair| pair.split('=').next() == Some(name))?;
    form_urlencoded::parse(pair.as_bytes()).next().map(|(_, value)| value.into_owned())
}
