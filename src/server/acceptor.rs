//! The node's single port. HTTP, Raft, worker sessions and file transfers share it, and a
//! connection's first bytes select the protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ConnectInfo;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_raft::Node;
use quorate_raft::codec::{self, Service};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;
use tracing::{debug, warn};

use super::backend::NodeBackend;
use super::leader::Sessions;
use crate::protocol::link;

/// How long a new connection may take to identify its protocol.
pub(crate) const FIRST_BYTES_MAX: Duration = Duration::from_secs(10);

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

/// Accepts connections and routes them to the services.
#[derive(Debug)]
pub(crate) struct Acceptor {
    node: Node,
    sessions: Arc<Sessions>,
    backend: Arc<NodeBackend>,
    app: axum::Router,
    free: Arc<Semaphore>,
}

impl Acceptor {
    /// Creates an acceptor that passes HTTP requests to `app`.
    pub(crate) fn new(
        node: Node,
        sessions: Arc<Sessions>,
        backend: Arc<NodeBackend>,
        app: axum::Router,
    ) -> Self {
        Self { node, sessions, backend, app, free: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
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
        match tokio::time::timeout(FIRST_BYTES_MAX, begins_with_magic(&stream)).await {
            Ok(Ok(true)) => match self.serve_internal(stream).await {
                Ok(()) => {}
                Err(error @ codec::FrameError::Left) => debug!(%from, %error, "connection lost"),
                Err(error) => warn!(%from, %error, "connection refused"),
            },
            Ok(Ok(false)) => self.serve_http(stream, from).await,
            Ok(Err(error)) => debug!(%from, %error, "connection lost"),
            Err(_) => debug!(%from, "connection timed out before sending any data"),
        }
    }

    async fn serve_http(&self, stream: TcpStream, from: SocketAddr) {
        let app = self.app.clone().map_request(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(from));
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

    async fn serve_internal(&self, stream: TcpStream) -> Result<(), codec::FrameError> {
        let (connection, hello) = codec::accept_for(
            stream,
            self.node.credentials(),
            self.node.cluster_version(),
            FIRST_BYTES_MAX,
        )
        .await?;
        match hello.service {
            Service::Raft | Service::Forward => self.node.serve(connection, hello).await,
            Service::Worker => {
                Arc::clone(&self.sessions).serve(link::from_connection(connection)).await
            }
            Service::Files => self.backend.serve_files(connection).await?,
        }
        Ok(())
    }
}

/// Whether a connection speaks the protocol of nodes and workers; otherwise it is HTTP.
async fn begins_with_magic(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0; codec::MAGIC.len()];
    loop {
        // Check for EOF before peeking, so that the peek sees all the bytes that were sent.
        let is_closed = stream.ready(Interest::READABLE).await?.is_read_closed();
        let length = stream.peek(&mut first).await?;
        if is_closed || length == first.len() || !codec::MAGIC.starts_with(&first[..length]) {
            return Ok(first == codec::MAGIC);
        }
        // Only part of the magic has arrived. The socket is already readable, so poll for the rest.
        tokio::time::sleep(PEEK_AGAIN).await;
    }
}
