//! Opens the connection for a request: directly or through a proxy, with or without TLS.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use super::egress_policy::{self, Network};
use super::failure::Failure;
use super::proxy::{self, Proxies, Proxy};
use super::tls::{self, TlsOptions};

/// How long to wait for DNS before leaving a name to the proxy. Many networks with a proxy do not
/// answer queries for outside names.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);

/// A byte stream of any kind.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Io for T {}

/// Returns a URL's origin, omitting the parts that may contain secrets.
pub(super) fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Returns a URL's host, without the brackets of an IPv6 address, and its port.
fn host_and_port(url: &Url) -> (&str, u16) {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    (host, url.port_or_known_default().unwrap_or(80))
}

/// Resolves a host and returns the addresses that the egress policy allows.
///
/// # Errors
///
/// Fails if the host does not resolve or all its addresses are blocked.
pub async fn resolve_host(
    allowed: &[Network],
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, Failure> {
    // RFC 6761 reserves these names for loopback, but not every resolver knows that.
    let name = if host.ends_with(".localhost") { "localhost" } else { host };
    let found = tokio::net::lookup_host((name, port)).await;
    let unknown = |error| Failure::transient(format!("could not resolve {host}: {error}"));
    let (reachable, denied): (Vec<SocketAddr>, Vec<SocketAddr>) =
        found.map_err(unknown)?.partition(|address| egress_policy::admits(allowed, address.ip()));
    match denied.first() {
        Some(address) if reachable.is_empty() => Err(blocked(host, address.ip())),
        Some(_) | None => Ok(reachable),
    }
}

fn blocked(host: &str, address: IpAddr) -> Failure {
    Failure::permanent(format!(
        "{host} resolves to {address}, which is blocked for tasks and alerts; to allow it, start \
         the node with --http-allow {address}"
    ))
}

/// Connects to an allowed address. It uses the checked address and does not resolve again.
pub(super) async fn direct(allowed: &[Network], url: &Url) -> Result<TcpStream, Failure> {
    let (host, port) = host_and_port(url);
    let addresses = resolve_host(allowed, host, port).await?;
    let stream = TcpStream::connect(addresses.as_slice()).await;
    // Otherwise the end of a request can wait for a delayed acknowledgement.
    stream.inspect(|stream| drop(stream.set_nodelay(true))).map_err(|error| {
        Failure::transient(format!("could not connect to {}: {error}", origin(url)))
    })
}

/// Opens a stream that is ready for requests. Also returns the proxy that will read them, if any.
pub(super) async fn establish(
    allowed: &[Network],
    trust: &TlsOptions,
    proxies: &Proxies,
    url: &Url,
) -> Result<(Box<dyn Io>, Option<Proxy>), Failure> {
    let proxy = proxies.select(url)?;
    let stream = open(allowed, url, proxy.as_ref()).await?;
    if url.scheme() != "https" {
        return Ok((stream, proxy));
    }
    // The tunnel leads to the server, which must not see the proxy's credentials.
    Ok((Box::new(secure(trust, url, stream).await?.0), None))
}

/// Opens a stream for a request to `url`. The caller adds TLS if the URL needs it.
///
/// With a proxy, the stream is a tunnel for an `https` URL, and ends at the proxy otherwise.
pub(super) async fn open(
    allowed: &[Network],
    url: &Url,
    proxy: Option<&Proxy>,
) -> Result<Box<dyn Io>, Failure> {
    let Some(proxy) = proxy else { return Ok(Box::new(direct(allowed, url).await?)) };
    check_target(allowed, url).await?;
    let stream = reach(allowed, proxy).await;
    let stream = stream.map_err(|failure| failure.prefixed("could not use the proxy"))?;
    if url.scheme() == "https" { tunnel(stream, proxy, url).await } else { Ok(stream) }
}

/// Applies the egress policy to a URL that a proxy will connect to. The proxy may pick any address
/// of the host, so all must be allowed. A name that only the proxy can resolve passes.
async fn check_target(allowed: &[Network], url: &Url) -> Result<(), Failure> {
    let (host, port) = host_and_port(url);
    let addresses = match proxy::ip_address(url) {
        Some(address) => vec![address],
        None if proxy::is_loopback(url) => {
            vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
        }
        None => look_up(host.to_owned(), port).await.unwrap_or_default(),
    };
    let denied = addresses.into_iter().find(|address| !egress_policy::admits(allowed, *address));
    denied.map_or(Ok(()), |address| Err(blocked(host, address)))
}

/// Resolves a name within [`LOOKUP_TIME_MAX`]. It uses its own thread, because a task process
/// cannot exit while a lookup occupies one of the runtime's threads.
async fn look_up(host: String, port: u16) -> Option<Vec<IpAddr>> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || drop(sender.send((host, port).to_socket_addrs())));
    let found = tokio::time::timeout(LOOKUP_TIME_MAX, receiver).await.ok()?.ok()?.ok()?;
    Some(found.map(|address| address.ip()).collect())
}

/// Connects to the proxy itself.
async fn reach(allowed: &[Network], proxy: &Proxy) -> Result<Box<dyn Io>, Failure> {
    let allowed = if proxy.is_trusted { &egress_policy::EVERYWHERE[..] } else { allowed };
    let stream = direct(allowed, &proxy.url).await?;
    if proxy.url.scheme() == "http" {
        return Ok(Box::new(stream));
    }
    // A task's `tls` settings are meant for its server, and may turn verification off.
    Ok(Box::new(secure(&TlsOptions::default(), &proxy.url, stream).await?.0))
}

/// Asks a proxy for a tunnel to the server of `url`.
async fn tunnel(stream: Box<dyn Io>, proxy: &Proxy, url: &Url) -> Result<Box<dyn Io>, Failure> {
    let target = format!("{}:{}", url.host_str().unwrap_or_default(), host_and_port(url).1);
    let request = Request::connect(&target).header(HOST, &target).body(Full::default());
    let mut request = request.map_err(|error| Failure::permanent(error.to_string()))?;
    let credentials = proxy.authorization.clone().map(|value| (PROXY_AUTHORIZATION, value));
    request.headers_mut().extend(credentials);
    let (response, _connection) = round_trip(stream, request, &proxy.url).await?;
    if !response.status().is_success() {
        return Err(refused(proxy, url, response.status()));
    }
    let upgraded = hyper::upgrade::on(response).await;
    Ok(Box::new(TokioIo::new(upgraded.map_err(|error| broken(&proxy.url, &error))?)))
}

/// The error for a request that a proxy did not pass on.
pub(super) fn refused(proxy: &Proxy, url: &Url, status: StatusCode) -> Failure {
    let (proxy, server) = (origin(&proxy.url), origin(url));
    let message = format!("the proxy {proxy} returned {status} for {server}");
    if matches!(status, StatusCode::PROXY_AUTHENTICATION_REQUIRED | StatusCode::UNAUTHORIZED) {
        let fix = "put a valid user and password in the proxy URL: http://USER:PASSWORD@HOST:PORT";
        return Failure::permanent(format!("{message}; {fix}"));
    }
    let message = format!("{message}; to connect directly, add the host to NO_PROXY");
    Failure::of_status(status, message)
}

/// Performs the TLS handshake and verifies the server.
pub(super) async fn secure<S: Io>(
    trust: &TlsOptions,
    url: &Url,
    stream: S,
) -> Result<(TlsStream<S>, ServerName<'static>), Failure> {
    let failed = |error: &dyn std::fmt::Display, hint: &str| {
        Failure::transient(format!("TLS handshake with {} failed: {error}{hint}", origin(url)))
    };
    let host = host_and_port(url).0.to_owned();
    let name = ServerName::try_from(host).map_err(|error| failed(&error, ""))?;
    let connector = TlsConnector::from(Arc::new(trust.config()?));
    // Boxed because the handshake's state is large.
    let secured = Box::pin(connector.connect(name.clone(), stream)).await;
    Ok((secured.map_err(|error| failed(&error, tls::hint(&error)))?, name))
}

/// Sends a request to `peer` and returns the start of the response. Dropping the handle closes the
/// connection.
pub(super) async fn round_trip(
    stream: Box<dyn Io>,
    request: Request<Full<Bytes>>,
    peer: &Url,
) -> Result<(hyper::Response<Incoming>, AbortOnDropHandle<hyper::Result<()>>), Failure> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| broken(peer, &error))?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection.with_upgrades()));
    let response = sender.send_request(request).await.map_err(|error| broken(peer, &error))?;
    Ok((response, connection))
}

/// The error for a connection that failed after it was opened.
pub(super) fn broken(peer: &Url, error: &hyper::Error) -> Failure {
    Failure::transient(format!("connection to {} failed: {error}", origin(peer)))
}
