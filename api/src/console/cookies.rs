//! Gives the console's cookies the path and the `Secure` attribute that fit the browser's address.
//!
//! A browser drops a cookie that does not fit, and the user would see the sign-in form again. A
//! proxy may hide the address, so the browser's own `Referer` and `Origin` come first. Forging them
//! affects only the sender's cookies.

use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use quorate_wire::pkce;

use super::Console;
use crate::server::encryption::Encrypted;
use crate::server::middleware::proxy::Arrival;

/// The attribute that handlers write.
const ROOT: &str = "; Path=/;";

/// Middleware that adjusts every `Set-Cookie` header.
pub(crate) async fn adjust(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    let arrival = request.extensions().get::<Arrival>().cloned();
    let (is_secure, is_external) = locate(&console, &request, arrival.as_ref());
    let mut response = next.run(request).await;
    if !response.headers().contains_key(header::SET_COOKIE) {
        return response;
    }
    let prefix = arrival.as_ref().map_or("", Arrival::prefix);
    let secure = if is_secure { "; Secure" } else { "" };
    let written = response.headers().get_all(header::SET_COOKIE).into_iter();
    let mut cookies = Vec::new();
    for cookie in written.filter_map(|cookie| cookie.to_str().ok()) {
        // A deletion covers both paths, because the browser may hold the cookie under either.
        let is_deletion = cookie.contains("; Max-Age=0;");
        if prefix.is_empty() || !is_external || is_deletion {
            cookies.push(format!("{cookie}{secure}"));
        }
        if !prefix.is_empty() && (is_external || is_deletion) {
            cookies.push(cookie.replacen(ROOT, &format!("; Path={prefix};"), 1) + secure);
        }
    }
    let headers = response.headers_mut();
    headers.remove(header::SET_COOKIE);
    for cookie in cookies.into_iter().filter_map(|cookie| HeaderValue::try_from(cookie).ok()) {
        headers.append(header::SET_COOKIE, cookie);
    }
    response
}

/// Returns whether the browser uses HTTPS, and whether it is at the external URL.
fn locate(console: &Console, request: &Request, arrival: Option<&Arrival>) -> (bool, bool) {
    let external = arrival.and_then(Arrival::external_url);
    if let Some(provider) = &console.app.sign_in.provider
        && [pkce::START_PATH, pkce::CALLBACK_PATH].contains(&request.uri().path())
    {
        // The provider sends the browser to this URL, wherever the sign-in started.
        let url = provider.console_url();
        return (url.starts_with("https://"), external.is_some_and(|known| known.as_str() == url));
    }
    // A link may come from any site, but a form is accepted only from the console.
    let is_form = !request.method().is_safe();
    let sent = |name| request.headers().get(name)?.to_str().ok().filter(|_| is_form);
    let origin = sent(header::ORIGIN).filter(|origin| origin.contains("://"));
    let is_secure = origin
        .map(|origin| origin.starts_with("https://"))
        .or_else(|| arrival?.is_https)
        .unwrap_or_else(|| request.extensions().get::<Encrypted>().is_some());
    let is_external = external.is_some_and(|external| match (sent(header::REFERER), origin) {
        (Some(page), _) => external.contains(page),
        (None, Some(origin)) => origin == external.origin(),
        (None, None) => arrival.is_some_and(|arrival| arrival.had_prefix),
    });
    (is_secure, is_external)
}
