//! Sends one HTTP request and follows redirects up to a limit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderName};
use hyper::{Method, Request, StatusCode, http};
use quorate_model::UnixMs;
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::UnixTime;
use url::{Position, Url};

use super::connection::{self, Io, origin};
use super::egress_policy::Network;
use super::failure::Failure;
use super::proxy::{Proxies, Proxy};
use super::response::{RESPONSE_BYTES_MAX, Response, too_large};
use super::tls::TlsOptions;

/// The statuses that ask a client to go to `Location` by itself. 300 and 304 do not.
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];

/// A request.
#[derive(Clone, Debug)]
pub struct HttpRequest {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl HttpRequest {
    /// Turns the request into a GET. Removes the body, and the headers that only make sense with
    /// the old method or body.
    pub fn change_to_get(&mut self) {
        let is_of_the_write = |name: &&HeaderName| {
            let prefixes = ["content-", "if-", "x-http-method", "x-method-override"];
            prefixes.iter().any(|prefix| name.as_str().starts_with(prefix))
                || matches!(name.as_str(), "digest" | "expect" | "transfer-encoding")
        };
        let names: Vec<HeaderName> = self.headers.keys().filter(is_of_the_write).cloned().collect();
        for name in names {
            self.headers.remove(name);
        }
        self.method = Method::GET;
        self.body = Bytes::new();
    }

    /// Changes the URL. Another origin gets no header but `Accept`, because any other may hold a
    /// secret.
    pub fn change_url(&mut self, to: Url) {
        if self.url.origin() != to.origin() {
            let accept = self.headers.remove(header::ACCEPT);
            self.headers.clear();
            self.headers.extend(accept.map(|accept| (header::ACCEPT, accept)));
        }
        self.url = to;
    }
}

/// Options for outgoing requests.
pub struct RequestOptions<'a> {
    /// Networks allowed in addition to the default egress policy.
    pub allowed: &'a [Network],
    /// The TLS settings.
    pub trust: &'a TlsOptions,
    /// The maximum number of redirects to follow.
    pub redirects_max: u32,
    /// The timeout for the whole request, including redirects.
    pub timeout: Duration,
}

impl RequestOptions<'_> {
    /// Sends a request with this node's proxy settings, and follows redirects.
    ///
    /// # Errors
    ///
    /// Fails if there is no response, or if the target or a redirect is not allowed.
    pub async fn ask(&self, outgoing: HttpRequest) -> Result<Response, Failure> {
        self.ask_through(&Proxies::of_node(), outgoing).await
    }

    /// Like [`Self::ask`], with the given proxy settings.
    ///
    /// # Errors
    ///
    /// As for [`Self::ask`].
    pub async fn ask_through(
        &self,
        proxies: &Proxies,
        outgoing: HttpRequest,
    ) -> Result<Response, Failure> {
        self.ask_watched(proxies, outgoing, false, &AtomicBool::default()).await
    }

    /// Like [`Self::ask_through`]. With `keeps_method`, a redirect that would change the method is
    /// the response. Sets `is_accepted` as soon as a 2xx status or a redirect to the result arrives.
    ///
    /// # Errors
    ///
    /// As for [`Self::ask`].
    pub async fn ask_watched(
        &self,
        proxies: &Proxies,
        outgoing: HttpRequest,
        keeps_method: bool,
        is_accepted: &AtomicBool,
    ) -> Result<Response, Failure> {
        self.ask_up_to(proxies, outgoing, (RESPONSE_BYTES_MAX, keeps_method), is_accepted).await
    }

    /// Like [`Self::ask`], for a body of up to `bytes_max` bytes that is not compressed.
    ///
    /// # Errors
    ///
    /// As for [`Self::ask`].
    pub async fn download(
        &self,
        outgoing: HttpRequest,
        bytes_max: usize,
    ) -> Result<Response, Failure> {
        self.ask_up_to(&Proxies::of_node(), outgoing, (bytes_max, false), &AtomicBool::default())
            .await
    }

    async fn ask_up_to(
        &self,
        proxies: &Proxies,
        outgoing: HttpRequest,
        (bytes_max, keeps_method): (usize, bool),
        is_accepted: &AtomicBool,
    ) -> Result<Response, Failure> {
        let (server, timeout) = (origin(&outgoing.url), self.timeout);
        let following =
            Box::pin(self.follow(proxies, outgoing, (bytes_max, keeps_method), is_accepted));
        let result = tokio::time::timeout(timeout, following).await;
        result.unwrap_or_else(|_| {
            Err(Failure::transient(format!("{server} did not respond within {timeout:?}")))
        })
    }

    async fn follow(
        &self,
        proxies: &Proxies,
        mut outgoing: HttpRequest,
        (bytes_max, keeps_method): (usize, bool),
        is_accepted: &AtomicBool,
    ) -> Result<Response, Failure> {
        let method = outgoing.method.clone();
        for _ in 0..=self.redirects_max {
            let mut response = self.exchange(proxies, &outgoing, bytes_max, is_accepted).await?;
            let is_followed = REDIRECTS.contains(&response.status.as_u16())
                && self.redirects_max > 0
                && !(keeps_method && becomes_get(&method, response.status));
            let Some(to) = response.header("location").filter(|_| is_followed) else {
                response.is_redirected_to_get = outgoing.method != method;
                return response.decompress();
            };
            let to = outgoing.url.join(to).map_err(|error| {
                Failure::permanent(format!("invalid redirect location {to:?}: {error}"))
            })?;
            redirect(&mut outgoing, response.status, to)?;
            is_accepted.fetch_or(outgoing.method != method, Ordering::Relaxed);
        }
        Err(Failure::permanent(format!("more than {} redirects", self.redirects_max)))
    }

    async fn exchange(
        &self,
        proxies: &Proxies,
        outgoing: &HttpRequest,
        bytes_max: usize,
        is_accepted: &AtomicBool,
    ) -> Result<Response, Failure> {
        let url = &outgoing.url;
        let (stream, proxy) = connection::establish(self.allowed, self.trust, proxies, url).await?;
        let request = request(outgoing, proxy.as_ref());
        let request = request.map_err(|error| Failure::permanent(error.to_string()))?;
        let peer = proxy.as_ref().map_or(url, |proxy| &proxy.url);
        let (response, _connection) = connection::round_trip(stream, request, peer).await?;
        let (head, body) = response.into_parts();
        if let Some(proxy) = &proxy
            && head.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED
        {
            return Err(connection::refused(proxy, url, head.status));
        }
        let is_done = head.status.is_success() || head.status == StatusCode::SEE_OTHER;
        is_accepted.fetch_or(is_done, Ordering::Relaxed);
        let body = read(body, peer, bytes_max).await?;
        Ok(Response::new(head.status, &head.headers, body, url.clone()))
    }

    /// Returns when the server's certificate expires, if that is before `before`.
    ///
    /// # Errors
    ///
    /// Fails if the certificate is not trusted now.
    pub async fn certificate_expiry(
        &self,
        url: &Url,
        stream: impl Io,
        before: UnixMs,
    ) -> Result<Option<UnixMs>, Failure> {
        let (stream, name) = connection::secure(self.trust, url, stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let before = UnixTime::since_unix_epoch(Duration::from_millis(before.0));
        let lapse = self.trust.certificate_expiry(chain, &name, before)?;
        Ok(lapse.map(|at| UnixMs(at.as_secs().saturating_mul(1_000))))
    }

    /// Connects to an allowed address without a proxy, for protocols other than HTTP.
    ///
    /// # Errors
    ///
    /// Fails if no address is allowed or none accepts the connection.
    pub async fn connect(&self, url: &Url) -> Result<TcpStream, Failure> {
        connection::direct(self.allowed, url).await
    }

    /// Connects to the server of an `https` URL by the route that [`Self::ask`] would take.
    ///
    /// # Errors
    ///
    /// Fails if the server is not allowed or cannot be reached.
    pub async fn connect_for_https(&self, url: &Url) -> Result<Box<dyn Io>, Failure> {
        let proxy = Proxies::of_node().select(url)?;
        Box::pin(connection::open(self.allowed, url, proxy.as_ref())).await
    }
}

/// Parses and validates a request URL.
///
/// # Errors
///
/// Fails if the URL is invalid, is not HTTP or HTTPS, or contains credentials.
pub fn address(text: &str) -> Result<Url, Failure> {
    let url = Url::parse(text)
        .map_err(|error| Failure::permanent(format!("`url` is not a valid URL: {error}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        let message = format!("`url` must start with http:// or https://, not {}:", url.scheme());
        return Err(Failure::permanent(message));
    }
    if !url.username().is_empty() || url.password().is_some() {
        let message =
            "`url` must not contain a user or password; send them in a header, using a secret";
        return Err(Failure::permanent(message));
    }
    Ok(url)
}

/// Rewrites a request to follow a redirect (RFC 9110, section 15.4).
fn redirect(outgoing: &mut HttpRequest, status: StatusCode, mut to: Url) -> Result<(), Failure> {
    if !matches!(to.scheme(), "http" | "https") {
        return Err(Failure::permanent(format!(
            "refused a redirect to unsupported scheme {}:",
            to.scheme()
        )));
    }
    if outgoing.url.scheme() == "https" && to.scheme() == "http" {
        let message = format!("refused a redirect from HTTPS to unencrypted {}", origin(&to));
        return Err(Failure::permanent(message));
    }
    if becomes_get(&outgoing.method, status) {
        outgoing.change_to_get();
    }
    // Like the headers, the body may hold a secret.
    if outgoing.url.origin() != to.origin() && !outgoing.body.is_empty() {
        return Err(Failure::permanent(format!(
            "refused a redirect that would send the request body to {}; if you trust that \
             server, use it in `url`",
            origin(&to)
        )));
    }
    // Credentials in a URL are never sent, and must not reach the log. Every HTTP URL has a host,
    // so this cannot fail.
    let _ = (to.set_username(""), to.set_password(None));
    outgoing.change_url(to);
    Ok(())
}

/// Builds the message for the server, or for a proxy that forwards it.
pub(super) fn request(
    outgoing: &HttpRequest,
    proxy: Option<&Proxy>,
) -> http::Result<Request<Full<Bytes>>> {
    let HttpRequest { method, url, headers, body } = outgoing;
    let start = if proxy.is_some() { Position::BeforeScheme } else { Position::BeforePath };
    let mut request = Request::builder()
        .method(method)
        .uri(&url[start..Position::AfterQuery])
        .header(header::HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(header::USER_AGENT, concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .body(Full::new(body.clone()))?;
    let sent = request.headers_mut();
    sent.extend(headers.clone());
    let credentials = proxy.and_then(|proxy| proxy.authorization.clone());
    sent.extend(credentials.map(|value| (header::PROXY_AUTHORIZATION, value)));
    // hyper omits the length of an empty body, and many servers respond with 411 to that.
    if body.is_empty() && matches!(*method, Method::POST | Method::PUT | Method::PATCH) {
        sent.insert(header::CONTENT_LENGTH, 0.into());
    }
    Ok(request)
}

pub(super) async fn read(
    mut body: Incoming,
    peer: &Url,
    bytes_max: usize,
) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| connection::broken(peer, &error))?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[], |read| read));
        if bytes.len() > bytes_max && bytes_max == RESPONSE_BYTES_MAX {
            return Err(too_large("response"));
        } else if bytes.len() > bytes_max {
            return Err(Failure::permanent(format!("it is larger than {} MiB", bytes_max >> 20)));
        }
    }
    Ok(bytes)
}

/// Whether a redirect with this status turns the request into a GET without a body.
pub fn becomes_get(method: &Method, status: StatusCode) -> bool {
    match status {
        StatusCode::SEE_OTHER => !matches!(*method, Method::GET | Method::HEAD),
        StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND => *method == Method::POST,
        _ => false,
    }
}
