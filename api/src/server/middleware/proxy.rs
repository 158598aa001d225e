//! Support for reverse proxies. This middleware runs before routing.
//!
//! A proxy may rewrite `Host`, remove a path prefix and add no header of its own, so a node cannot
//! always tell whether a request came through one. Both kinds of request must therefore work: the
//! prefix is optional in every path, and the console's links are relative.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use ipnet::IpNet;
use quorate_wire::error::{PROBLEM_JSON, Problem};
use quorate_wire::header::{END_MARK, MARK_END};

use crate::server::external_url::ExternalUrl;

pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// The headers that count only if a trusted proxy sent them.
pub(crate) const PROXY_HEADERS: [HeaderName; 3] = [FORWARDED_FOR, FORWARDED_PROTO, FORWARDED_HOST];

/// With the value `no`, makes nginx pass on each chunk at once.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The reverse proxies in front of a node.
#[derive(Clone, Debug, Default)]
pub struct ProxyOptions {
    /// The URL that users open. If it is not on loopback, a node in
    /// [`AuthMode::Loopback`](crate::AuthMode::Loopback) also serves the proxy's remote clients.
    pub external_url: Option<ExternalUrl>,
    /// The addresses whose `X-Forwarded-*` headers are trusted.
    pub trusted: Vec<IpNet>,
}

/// A request extension with the facts about the request's way to this node.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    options: Arc<ProxyOptions>,
    /// Whether a proxy may be in between. It is a guess, and must never grant anything.
    pub(crate) may_be_proxied: bool,
    /// Whether the path had the prefix of the external URL.
    pub(crate) had_prefix: bool,
    /// The host that the client asked for, according to a trusted proxy.
    pub(crate) host: Option<String>,
    /// Whether the client used HTTPS, according to a trusted proxy.
    pub(crate) is_https: Option<bool>,
    /// Whether any proxy, trusted or not, names a client on another machine.
    pub(crate) is_remote: bool,
}

impl Arrival {
    pub(crate) fn external_url(&self) -> Option<&ExternalUrl> {
        self.options.external_url.as_ref()
    }

    /// Returns the path of the external URL, or an empty string.
    pub(crate) fn prefix(&self) -> &str {
        self.options.prefix()
    }
}

impl ProxyOptions {
    fn prefix(&self) -> &str {
        self.external_url.as_ref().map_or("", ExternalUrl::prefix)
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Returns the rightmost address that is not a trusted proxy. The client may have forged all
    /// entries to the left of it.
    fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let (mut client, mut entries) = (peer, entries(headers, &FORWARDED_FOR).rev());
        while self.trusts(client)
            && let Some(before) = entries.next().and_then(parse_address)
        {
            client = before;
        }
        client
    }
}

/// Returns the comma-separated entries of all headers with this name. An entry that is not text is
/// returned as an empty string, so that the others keep their positions.
fn entries<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    let entries = lines.flat_map(|line| line.as_bytes().split(|&byte| byte == b','));
    entries.map(|entry| str::from_utf8(entry).unwrap_or_default().trim())
}

/// Parses an IP address. Some proxies add the port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
    let address: IpAddr = text.trim_matches(['[', ']']).parse().ok().or_else(with_port)?;
    Some(address.to_canonical())
}

/// The proxy options, and whether the node requires HTTPS.
type ProxyState = (Arc<ProxyOptions>, bool);

/// Removes the path prefix, finds the client's address, and adapts the response to a proxy.
pub(crate) async fn adapt(
    State((options, requires_https)): State<ProxyState>,
    mut request: Request,
    next: Next,
) -> Response {
    let prefix = options.prefix();
    if !prefix.is_empty() && request.uri().path() == prefix {
        // Relative links need the trailing slash.
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        return Redirect::temporary(&format!("{prefix}/{query}")).into_response();
    }
    let arrival = inspect(&options, &mut request);
    // The listener allows plain HTTP from loopback, which must not extend to a proxy's clients.
    if requires_https && arrival.is_remote && arrival.is_https == Some(false) {
        return https_required();
    }
    request.extensions_mut().insert(arrival);
    let marks_end =
        request.version() == Version::HTTP_10 && request.headers().contains_key(MARK_END);
    let mut response = next.run(request).await;
    prefix_api_location(prefix, response.headers_mut());
    if is_stream(&response) {
        response.headers_mut().insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
        if marks_end {
            response.headers_mut().insert(MARK_END, HeaderValue::from_static("true"));
            response = response.map(with_end_mark);
        }
    }
    response
}

/// Describes a request. Also replaces its peer address with the client's, and removes the prefix.
fn inspect(options: &Arc<ProxyOptions>, request: &mut Request) -> Arrival {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip());
    let trusted = peer.filter(|&peer| options.trusts(peer));
    if let Some(peer) = trusted {
        let client = options.client(peer, request.headers());
        request.extensions_mut().insert(ConnectInfo(SocketAddr::new(client, 0)));
    }
    let stripped = without_prefix(options.prefix(), request.uri());
    let headers = request.headers();
    // The nearest proxy writes the last entry.
    let reported = |name: &HeaderName| trusted.and_then(|_| entries(headers, name).next_back());
    let is_local = |entry| parse_address(entry).is_some_and(|address| address.is_loopback());
    let arrival = Arrival {
        options: Arc::clone(options),
        // No browser uses HTTP/1.0, but nginx does by default.
        may_be_proxied: !options.prefix().is_empty()
            || request.version() == Version::HTTP_10
            || PROXY_HEADERS.iter().any(|name| headers.contains_key(name)),
        had_prefix: stripped.is_some(),
        host: reported(&FORWARDED_HOST).map(str::to_owned),
        is_https: reported(&FORWARDED_PROTO).map(|scheme| scheme.eq_ignore_ascii_case("https")),
        is_remote: !entries(headers, &FORWARDED_FOR).all(is_local),
    };
    if let Some(uri) = stripped {
        *request.uri_mut() = uri;
    }
    arrival
}

/// Returns the URI without `prefix`, or `None` if it does not have the prefix.
fn without_prefix(prefix: &str, uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(prefix)?;
    (!prefix.is_empty() && rest.starts_with('/')).then(|| rest.parse().ok())?
}

/// Adds the prefix to the location of a new resource. The result also works at the node's own port.
fn prefix_api_location(prefix: &str, headers: &mut HeaderMap) {
    if let Some(location) = headers.get_mut(header::LOCATION)
        && location.as_bytes().starts_with(b"/v1/")
        && let Ok(full) =
            HeaderValue::from_bytes(&[prefix.as_bytes(), location.as_bytes()].concat())
    {
        *location = full;
    }
}

/// Whether the length of a response is unknown because its content is still being produced.
fn is_stream(response: &Response) -> bool {
    let has = |name| response.headers().contains_key(name);
    response.body().size_hint().exact().is_none()
        && !has(header::CONTENT_LENGTH)
        && !has(header::CONTENT_ENCODING)
}

/// Appends the end mark. An error closes the connection before the mark is reached.
fn with_end_mark(body: Body) -> Body {
    let mark = stream::iter([Ok(Bytes::from_static(END_MARK))]);
    Body::from_stream(body.into_data_stream().chain(mark))
}

fn https_required() -> Response {
    let status = StatusCode::UPGRADE_REQUIRED;
    let detail = "this server requires HTTPS, but X-Forwarded-Proto says that the request reached \
                  the proxy unencrypted: use https:// in the address";
    let problem = Problem {
        kind: "urn:quorate:problem:https-required".to_owned(),
        title: "HTTPS required".to_owned(),
        status: status.as_u16(),
        detail: detail.to_owned(),
        code: "https-required".to_owned(),
        ..Problem::default()
    };
    (status, [(header::CONTENT_TYPE, PROBLEM_JSON)], axum::Json(problem)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_the_rightmost_untrusted_address() {
        let trusted = vec!["10.0.0.0/8".parse().unwrap()];
        let options = ProxyOptions { trusted, external_url: None };
        for (peer, lines, client) in [
            ("192.0.2.9", &["192.0.2.1"][..], "192.0.2.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("::ffff:10.0.0.1", &["192.0.2.1:5000"], "192.0.2.1"),
            ("10.0.0.1", &["127.0.0.1, 192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.7", "[2001:db8::1]:80"], "2001:db8::1"),
            ("10.0.0.1", &["192.0.2.7, unknown, 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &["é, 192.0.2.1"], "192.0.2.1"),
        ] {
            let value = |line: &&str| HeaderValue::from_bytes(line.as_bytes()).unwrap();
            let headers = lines.iter().map(|line| (FORWARDED_FOR, value(line))).collect();
            let found = options.client(peer.parse().unwrap(), &headers);
            assert_eq!(found.to_string(), client, "{peer} {lines:?}");
        }
    }

    #[test]
    fn prefix_matches_whole_segments_only() {
        let strip = |uri| without_prefix("/q", &Uri::from_static(uri)).map(|uri| uri.to_string());
        assert_eq!(strip("/q/runs?a=/q/").as_deref(), Some("/runs?a=/q/"));
        assert_eq!((strip("/queue"), strip("/runs/q/")), (None, None));
    }
}
