//! The node's single port. HTTP, Raft, worker sessions and file transfers share it, and a
//! connection's first bytes select the protocol. With TLS, the protocol that the client offers
//! (ALPN) separates nodes and workers from HTTPS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_api::Encrypted;
use quorate_api::backend::ProposeError;
use quorate_api::error::{Code, PROBLEM_JSON, Problem};
use quorate_model::FormatVersion;
use quorate_raft::Node;
use quorate_raft::codec::{self, Accepted, Connection, FrameError, Hello, Service, Unverified};
use quorate_raft::platform::Stream;
use quorate_runtime::protocol::link;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::{self, ServerConfig};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;
use tracing::{debug, warn};

use super::backend::NodeBackend;
use super::credential;
use super::leader::Sessions;

/// How long a new connection may take to identify its protocol.
pub const FIRST_BYTES_MAX: Duration = Duration::from_secs(10);

/// The poll interval while only part of the magic bytes has arrived, which is rare and brief.
const PEEK_AGAIN: Duration = Duration::from_millis(10);

/// The timeout for HTTP request headers and for idle connections. It keeps slow clients from using
/// up the connection limit.
const HEADERS_MAX: Duration = Duration::from_secs(30);

/// The limit on concurrent connections of all kinds, well below the file descriptor limit.
const CONNECTIONS_MAX: usize = 8_192;

/// The delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The TCP keepalive idle time and probe interval. The kernel drops the connection after nine
/// unanswered probes.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// How long a request waits for a state that this release serves.
const SERVING_WITHIN: Duration = Duration::from_secs(5);

/// The paths that describe only this node, and so respond at every cluster version.
const DIAGNOSTICS: [&str; 4] = ["/healthz", "/metrics", "/v1/cluster", "/v1/version"];

/// The first byte of a TLS connection: the type of a handshake record.
const TLS_HANDSHAKE: u8 = 22;

/// The protocol that a connection starts with.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    /// The protocol of nodes and workers, in plaintext.
    Internal,
    Tls,
    Http,
}

/// Accepts connections and routes them to the services.
#[derive(Debug)]
pub struct Acceptor {
    node: Node,
    sessions: Arc<Sessions>,
    backend: Arc<NodeBackend>,
    app: axum::Router,
    https: Option<Arc<ServerConfig>>,
    free: Arc<Semaphore>,
}

impl Acceptor {
    /// Creates an acceptor that passes HTTP requests to `app`, and serves HTTPS with `https`.
    pub fn new(
        node: Node,
        sessions: Arc<Sessions>,
        backend: Arc<NodeBackend>,
        app: axum::Router,
        https: Option<Arc<ServerConfig>>,
    ) -> Self {
        let app = app.layer(middleware::from_fn_with_state(node.clone(), require_current_state));
        Self {
            node,
            sessions,
            backend,
            app,
            https,
            free: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    /// Serves the connections of `listener` until `stop` is cancelled.
    pub(crate) async fn accept(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        loop {
            let free = Arc::clone(&self.free).acquire_owned().await;
            let free = free.expect("the semaphore is never closed");
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    let (acceptor, stop) = (Arc::clone(&self), stop.clone());
                    tokio::spawn(async move {
                        let _free = free;
                        tokio::select! {
                            () = stop.cancelled() => {}
                            () = acceptor.serve_connection(stream, from) => {}
                        }
                    });
                }
                Err(error) => {
                    warn!(%error, "could not accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Detects a connection's protocol from its first bytes and serves it.
    async fn serve_connection(&self, stream: TcpStream, from: SocketAddr) {
        // Messages are small and wait for replies, so Nagle's algorithm would add 40 ms to each.
        drop(stream.set_nodelay(true));
        // Without keepalive, a peer that vanishes would hold its connection until this node stops.
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        drop(SockRef::from(&stream).set_tcp_keepalive(&keepalive));
        let served = match timeout(FIRST_BYTES_MAX, detect_protocol(&stream)).await {
            Ok(Ok(Protocol::Internal)) => self.serve_plain(Box::new(stream), from).await,
            // Boxed, so that other connections do not reserve memory for the TLS state.
            Ok(Ok(Protocol::Tls)) => Box::pin(self.serve_tls(stream, from)).await,
            Ok(Ok(Protocol::Http)) => return self.serve_http(Box::new(stream), from, false).await,
            Ok(Err(error)) => return debug!(%from, %error, "connection lost"),
            Err(_) => return debug!(%from, "connection timed out before sending any data"),
        };
        match served {
            Ok(()) => {}
            Err(error @ FrameError::Left) => debug!(%from, %error, "connection lost"),
            Err(error) if error.is_tls_required() => debug!(%from, "refused plaintext"),
            Err(error) => warn!(%from, %error, "connection refused"),
        }
    }

    async fn serve_tls(&self, stream: TcpStream, from: SocketAddr) -> Result<(), FrameError> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
        let Ok(Ok(start)) = timeout(FIRST_BYTES_MAX, start).await else {
            debug!(%from, "received no valid TLS ClientHello");
            return Ok(());
        };
        if codec::is_internal(&start.client_hello()) {
            let (own, version) = (self.node.endpoint(), self.node.cluster_version());
            return match codec::accept_tls(start, own, version, FIRST_BYTES_MAX).await? {
                Accepted::Member(connection, hello) => {
                    self.serve_member(connection, hello, from).await
                }
                Accepted::Unverified(connection) => self.serve_credential(connection, from).await,
            };
        }
        let Some(config) = self.https.clone() else {
            debug!(%from, "refused HTTPS, because this node has no certificate");
            // Respond like any plain HTTP server, so that the client can name the cause.
            let mut stream = start.io;
            drop(stream.write_all(b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n").await);
            return Ok(());
        };
        match timeout(FIRST_BYTES_MAX, start.into_stream(config)).await {
            Ok(Ok(stream)) => self.serve_http(Box::new(stream), from, true).await,
            Ok(Err(error)) => debug!(%from, %error, "TLS handshake failed"),
            Err(_) => debug!(%from, "TLS handshake timed out"),
        }
        Ok(())
    }

    async fn serve_http(&self, stream: Box<dyn Stream>, from: SocketAddr, is_encrypted: bool) {
        let app = if is_encrypted || allows_plain_http(self.node.security().is_strict(), from) {
            self.app.clone()
        } else {
            axum::Router::new().fallback(async || https_required())
        };
        let app = app.map_request(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(from));
            if is_encrypted {
                request.extensions_mut().insert(Encrypted);
            }
            request
        });
        let service = TowerToHyperService::new(app);
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADERS_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .await;
        if let Err(error) = served {
            debug!(%from, %error, "connection lost");
        }
    }

    async fn serve_plain(
        &self,
        stream: Box<dyn Stream>,
        from: SocketAddr,
    ) -> Result<(), FrameError> {
        let (own, version) = (self.node.endpoint(), self.node.cluster_version());
        let (connection, hello) =
            codec::accept_plain(stream, own, version, FIRST_BYTES_MAX).await?;
        self.serve_member(connection, hello, from).await
    }

    /// Serves a worker that has a worker credential.
    async fn serve_credential(
        &self,
        connection: Unverified,
        from: SocketAddr,
    ) -> Result<(), FrameError> {
        let service = connection.hello().service;
        let (connection, principal) = credential::authenticate(&self.node, connection).await?;
        match service {
            Service::Worker => {
                let link = link::from_connection(connection).with_peer(from.ip());
                Arc::clone(&self.sessions).serve_as(link, Some(principal)).await;
                Ok(())
            }
            Service::Files => self.backend.serve_worker_files(connection, principal).await,
            Service::Raft | Service::Forward => {
                Err(FrameError::Refused("only nodes may use this service".to_owned()))
            }
        }
    }

    /// Serves a caller that has the cluster key, or any caller if the cluster has no key.
    async fn serve_member(
        &self,
        connection: Connection<Box<dyn Stream>>,
        hello: Hello,
        from: SocketAddr,
    ) -> Result<(), FrameError> {
        match hello.service {
            Service::Raft | Service::Forward => self.node.serve(connection, hello).await,
            Service::Worker => {
                Arc::clone(&self.sessions)
                    .serve(link::from_connection(connection).with_peer(from.ip()))
                    .await
            }
            Service::Files => self.backend.serve_files(connection).await?,
        }
        Ok(())
    }
}

/// Holds a request back while the state is below the version of the previous release. That is the
/// case until a leader has raised an old cluster, and until a new member has caught up.
async fn require_current_state(
    State(node): State<Node>,
    request: axum::extract::Request,
    next: Next,
) -> Response {
    if node.can_serve()
        || DIAGNOSTICS.contains(&request.uri().path())
        || timeout(SERVING_WITHIN, node.until_serving()).await.is_ok()
    {
        return next.run(request).await;
    }
    let detail = if node.status().quorate {
        format!(
            "this node serves nothing until it has reached cluster version {}; if the leader \
             runs the previous release, run `quorate cluster upgrade finalize` there",
            FormatVersion::PREVIOUS
        )
    } else {
        ProposeError::NoLeader.to_string()
    };
    let code = if request.uri().path() == "/readyz" { Code::NotReady } else { Code::NoLeader };
    let problem = Problem {
        kind: format!("urn:quorate:problem:{}", code.text()),
        title: code.title().to_owned(),
        status: code.status().as_u16(),
        detail,
        code: code.text().to_owned(),
        retryable: code.is_retryable(),
        instance: request.uri().path().to_owned(),
        ..Problem::default()
    };
    let headers = [(header::CONTENT_TYPE, PROBLEM_JSON), (header::RETRY_AFTER, "1")];
    (code.status(), headers, axum::Json(problem)).into_response()
}

/// Whether to serve unencrypted HTTP. A strict node serves it only to its own machine.
pub(super) fn allows_plain_http(is_strict: bool, from: SocketAddr) -> bool {
    !is_strict || from.ip().to_canonical().is_loopback()
}

/// The response to plain HTTP that is not allowed. It is no redirect, because a client that
/// followed one would keep sending its token unencrypted first.
pub(super) fn https_required() -> Response {
    let status = StatusCode::UPGRADE_REQUIRED;
    let problem = Problem {
        kind: "urn:quorate:problem:https-required".to_owned(),
        title: "HTTPS required".to_owned(),
        status: status.as_u16(),
        detail: "this server requires HTTPS: use https:// in its address".to_owned(),
        code: "https-required".to_owned(),
        ..Problem::default()
    };
    let headers = [(header::CONTENT_TYPE, PROBLEM_JSON), (header::CONNECTION, "close")];
    (status, headers, axum::Json(problem)).into_response()
}

/// Detects a connection's protocol without consuming any bytes.
pub(super) async fn detect_protocol(stream: &TcpStream) -> io::Result<Protocol> {
    let mut first = [0; codec::MAGIC.len()];
    loop {
        // Check for EOF before peeking, so that the peek sees all the bytes that were sent.
        let is_closed = stream.ready(Interest::READABLE).await?.is_read_closed();
        let length = stream.peek(&mut first).await?;
        if is_closed || length == first.len() || !codec::MAGIC.starts_with(&first[..length]) {
            return Ok(match first {
                codec::MAGIC => Protocol::Internal,
                [TLS_HANDSHAKE, ..] => Protocol::Tls,
                _ => Protocol::Http,
            });
        }
        // Only part of the magic has arrived. The socket is already readable, so poll for the rest.
        tokio::time::sleep(PEEK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_node_serves_plain_http_only_to_loopback() {
        for (from, is_local) in [
            ("127.0.0.1:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("192.0.2.1:1", false),
            ("[::ffff:192.0.2.1]:1", false),
        ] {
            assert_eq!(allows_plain_http(true, from.parse().unwrap()), is_local, "{from}");
            assert!(allows_plain_http(false, from.parse().unwrap()), "{from}");
        }
    }
}
