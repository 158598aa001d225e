//! Protection against cross-site request forgery (CSRF) and DNS rebinding.
//!
//! Any page open in a user's browser can send requests to a port that the user can reach, and it
//! can start a run without reading the response. Browser headers reveal a request's origin.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use quorate_wire::error::Code;

use crate::server::auth_mode::AuthMode;
use crate::server::error::ApiError;

/// `same-origin`, `same-site`, `cross-site`, or `none` if the user started the request. Browsers
/// send this header only to `https` and loopback addresses.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Rejects cross-site writes. Clients other than browsers send no origin headers and pass. In
/// loopback mode, also rejects every request whose `Host` is not local.
pub(crate) fn check_origin(auth_mode: AuthMode, request: &Request) -> Result<(), ApiError> {
    let header = |name: &HeaderName| request.headers().get(name).map(|value| value.to_str());
    if auth_mode == AuthMode::Loopback
        && !header(&header::HOST).is_none_or(|host| host.is_ok_and(is_local))
    {
        let detail = "this server accepts only local requests; connect to 127.0.0.1 or localhost";
        return Err(ApiError::new(Code::CrossSite, detail));
    }
    let is_ours = match (header(&FETCH_SITE), header(&header::ORIGIN)) {
        (Some(site), _) => matches!(site, Ok("same-origin" | "none")),
        (None, Some(origin)) => {
            let origin = origin.ok().and_then(|origin| origin.parse::<Uri>().ok());
            let host = header(&header::HOST).and_then(Result::ok);
            host.is_some()
                && origin.as_ref().and_then(Uri::authority).map(|from| from.as_str()) == host
        }
        (None, None) => true,
    };
    if is_ours || request.method().is_safe() {
        return Ok(());
    }
    let detail = "cross-site request rejected; perform this action in the console";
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
