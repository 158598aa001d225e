//! Sends one HTTP request and follows redirects up to a limit.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap};
use hyper::{Method, Request, StatusCode, http};
use hyper_util::rt::TokioIo;
use quorate_expression::Context;
use quorate_model::UnixMs;
use quorate_model::plan::RESPONSE;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use url::{Position, Url};

use super::egress_policy::{self, Network};
use super::failure::Failure;
use super::tls::TlsOptions;

/// The maximum response size, since the body is held in memory. Larger downloads belong in a `run`
/// task with an artifact.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct HttpRequest {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// A response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
    url: Url,
}

impl Response {
    /// Returns the expression context that defines `response`.
    pub(crate) fn known(&self) -> Context {
        let text = self.text();
        let mut response = json!({
            "status": self.status.as_u16(),
            "headers": self.headers,
            "url": self.url.as_str(),
        });
        // A body that is not JSON has no `json` field, so that referring to it is an error.
        if let Ok(body) = serde_json::from_str::<Value>(&text) {
            response["json"] = body;
        }
        response["text"] = text.into();
        let mut context = Context::default();
        context.set(RESPONSE, &response);
        context
    }

    /// Returns the URL without its query, and the body size in bytes, for logging.
    pub(crate) fn source(&self) -> (&str, usize) {
        (&self.url[..Position::AfterPath], self.body.len())
    }

    /// Returns the body as text, with invalid UTF-8 replaced.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Options for outgoing requests.
pub(crate) struct RequestOptions<'a> {
    /// Networks allowed in addition to the default egress policy.
    pub(crate) allowed: &'a [Network],
    /// The TLS settings.
    pub(crate) trust: &'a TlsOptions,
    /// The maximum number of redirects to follow.
    pub(crate) redirects_max: u32,
    /// The timeout for the whole request, including redirects.
    pub(crate) timeout: Duration,
}

impl RequestOptions<'_> {
    /// Sends a request and follows redirects.
    ///
    /// # Errors
    ///
    /// Fails if there is no response, or if the target or a redirect is not allowed.
    pub(crate) async fn ask(&self, outgoing: HttpRequest) -> Result<Response, Failure> {
        let shown = outgoing.url.clone();
        let result = tokio::time::timeout(self.timeout, self.follow(outgoing)).await;
        result.unwrap_or_else(|_| {
            let timeout = self.timeout;
            Err(Failure::transient(format!(
                "{} did not respond within {timeout:?}",
                origin(&shown)
            )))
        })
    }

    async fn follow(&self, mut outgoing: HttpRequest) -> Result<Response, Failure> {
        for _ in 0..=self.redirects_max {
            let response = self.exchange(&outgoing).await?;
            let to = match response.headers.get("location") {
                Some(to) if response.status.is_redirection() && self.redirects_max > 0 => to,
                Some(_) | None => return Ok(response),
            };
            let to = outgoing.url.join(to).map_err(|error| {
                Failure::permanent(format!("invalid redirect location {to:?}: {error}"))
            })?;
            redirect(&mut outgoing, response.status, to)?;
        }
        Err(Failure::permanent(format!("more than {} redirects", self.redirects_max)))
    }

    async fn exchange(&self, outgoing: &HttpRequest) -> Result<Response, Failure> {
        let url = &outgoing.url;
        let stream = self.connect(url).await?;
        if url.scheme() == "http" {
            return send_request(stream, outgoing).await;
        }
        let (stream, _) = self.secure(url, stream).await?;
        send_request(stream, outgoing).await
    }

    /// Performs the TLS handshake and verifies the server.
    async fn secure(
        &self,
        url: &Url,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, ServerName<'static>), Failure> {
        let failed = |error: &dyn std::fmt::Display| {
            Failure::transient(format!("TLS handshake with {} failed: {error}", origin(url)))
        };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|error| failed(&error))?;
        let connector = TlsConnector::from(Arc::new(self.trust.config()?));
        let secured = connector.connect(name.clone(), stream).await;
        Ok((secured.map_err(|error| failed(&error))?, name))
    }

    /// Returns when the server's certificate expires, if that is before `before`.
    ///
    /// # Errors
    ///
    /// Fails if the certificate is not trusted now.
    pub(crate) async fn certificate_expiry(
        &self,
        url: &Url,
        stream: TcpStream,
        before: UnixMs,
    ) -> Result<Option<UnixMs>, Failure> {
        let (stream, name) = self.secure(url, stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let before = UnixTime::since_unix_epoch(Duration::from_millis(before.0));
        let lapse = self.trust.certificate_expiry(chain, &name, before)?;
        Ok(lapse.map(|at| UnixMs(at.as_secs().saturating_mul(1_000))))
    }

    /// Connects to an allowed address. It uses the checked address and does not resolve again.
    ///
    /// # Errors
    ///
    /// Fails if no address is allowed or none accepts the connection.
    pub(crate) async fn connect(&self, url: &Url) -> Result<TcpStream, Failure> {
        let port = url.port_or_known_default().unwrap_or(80);
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let mut last = None;
        for address in resolve_host(self.allowed, host, port).await? {
            match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = Some(error),
            }
        }
        let why = last.map_or_else(|| "no address found".to_owned(), |error| error.to_string());
        Err(Failure::transient(format!("could not connect to {}: {why}", origin(url))))
    }
}

/// Resolves a host and returns the addresses that the egress policy allows.
///
/// # Errors
///
/// Fails if the host does not resolve or all its addresses are blocked.
pub(crate) async fn resolve_host(
    allowed: &[Network],
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, Failure> {
    let found = tokio::net::lookup_host((host, port)).await;
    let unknown = |error| Failure::transient(format!("could not resolve {host}: {error}"));
    let (reachable, denied): (Vec<SocketAddr>, Vec<SocketAddr>) =
        found.map_err(unknown)?.partition(|address| egress_policy::admits(allowed, address.ip()));
    match denied.first() {
        Some(address) if reachable.is_empty() => Err(Failure::permanent(format!(
            "{host} resolves to {address}, which is blocked for tasks and alerts; to allow it, \
             start the node with --http-allow {address}",
            address = address.ip()
        ))),
        Some(_) | None => Ok(reachable),
    }
}

/// Parses and validates a request URL.
///
/// # Errors
///
/// Fails if the URL is invalid, is not HTTP or HTTPS, or contains credentials.
pub(crate) fn address(text: &str) -> Result<Url, Failure> {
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

/// Returns a URL's origin, omitting the parts that may contain secrets.
fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Rewrites a request to follow a redirect.
fn redirect(outgoing: &mut HttpRequest, status: StatusCode, to: Url) -> Result<(), Failure> {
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
    let keeps_body =
        matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
    if !keeps_body && outgoing.method != Method::HEAD {
        outgoing.method = Method::GET;
        outgoing.body = Bytes::new();
        outgoing.headers.remove(header::CONTENT_TYPE);
    }
    if outgoing.url.origin() != to.origin() {
        // Never send one origin's headers or body to another: they may contain credentials.
        if !outgoing.body.is_empty() {
            let message =
                format!("refused a redirect that would send the request body to {}", origin(&to));
            return Err(Failure::permanent(message));
        }
        let accept = outgoing.headers.remove(header::ACCEPT);
        outgoing.headers.clear();
        outgoing.headers.extend(accept.map(|accept| (header::ACCEPT, accept)));
    }
    outgoing.url = to;
    Ok(())
}

async fn send_request<S>(stream: S, outgoing: &HttpRequest) -> Result<Response, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let url = &outgoing.url;
    let failed = |error: hyper::Error| {
        Failure::transient(format!("connection to {} failed: {error}", origin(url)))
    };
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(failed)?;
    let connection = tokio::spawn(connection);
    let request = request(outgoing).map_err(|error| Failure::permanent(error.to_string()))?;
    let response = sender.send_request(request).await.map_err(failed)?;
    let (status, headers) = (response.status(), header_strings(response.headers()));
    let body = read(response.into_body(), url).await;
    connection.abort();
    Ok(Response { status, headers, body: body?, url: url.clone() })
}

fn request(outgoing: &HttpRequest) -> http::Result<Request<Full<Bytes>>> {
    let HttpRequest { method, url, headers, body } = outgoing;
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let mut request = Request::builder()
        .method(method)
        .uri(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, host)
        .header(header::USER_AGENT, concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .body(Full::new(body.clone()))?;
    for (name, value) in headers {
        request.headers_mut().insert(name, value.clone());
    }
    Ok(request)
}

/// Converts headers to strings. Values of a repeated header are joined with commas.
fn header_strings(headers: &HeaderMap) -> BTreeMap<String, String> {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for (name, value) in headers {
        let value = String::from_utf8_lossy(value.as_bytes());
        let text = texts.entry(name.as_str().to_owned()).or_default();
        if !text.is_empty() {
            text.push_str(", ");
        }
        text.push_str(&value);
    }
    texts
}

async fn read(mut body: Incoming, url: &Url) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            Failure::transient(format!("connection to {} failed: {error}", origin(url)))
        })?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[], |read| read));
        if bytes.len() > RESPONSE_BYTES_MAX {
            return Err(Failure::permanent(format!(
                "the response is larger than {} MiB; download it in a task of kind `run` and save \
                 it as an artifact",
                RESPONSE_BYTES_MAX / 1024 / 1024
            )));
        }
    }
    Ok(bytes)
}
