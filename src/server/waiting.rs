//! The port of a node that is not serving yet. It answers probes, and the questions of the other
//! nodes that are forming a cluster.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use quorate_api::error::{PROBLEM_JSON, Problem};
use quorate_model::FormatVersion;
use quorate_raft::Formation;
use quorate_raft::codec::{self, Accepted, Connection, FrameError, Hello, Service};
use quorate_raft::platform::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::{self, ServerConfig};
use tracing::debug;

use super::acceptor::{
    FIRST_BYTES_MAX, Protocol, allows_plain_http, detect_protocol, https_required,
};

/// The limit on concurrent connections. Each carries one request, within [`FIRST_BYTES_MAX`].
const CONNECTIONS_MAX: usize = 512;

/// The delay after a failed accept.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The services of a waiting node.
#[derive(Clone, Debug)]
pub struct WaitingPort {
    /// `None` if the node already belongs to a cluster.
    pub formation: Option<Formation>,
    pub https: Option<Arc<ServerConfig>>,
    /// Whether plain HTTP is served only to this machine.
    pub is_strict: bool,
}

impl WaitingPort {
    /// Serves `listener`. Dropping the future closes all its connections.
    pub async fn serve(self, listener: &TcpListener) -> Infallible {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((stream, from)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            };
            let served = Box::pin(self.clone().serve_connection(stream, from));
            connections.spawn(async move {
                // The caller reports a refusal, and would repeat it here in every round.
                if let Ok(Err(error)) = timeout(FIRST_BYTES_MAX, served).await {
                    debug!(%from, %error, "closed a connection while waiting for a cluster");
                }
            });
        }
    }

    async fn serve_connection(self, stream: TcpStream, from: SocketAddr) -> Result<(), FrameError> {
        stream.set_nodelay(true)?;
        match detect_protocol(&stream).await? {
            Protocol::Http => {
                serve_http(Box::new(stream), allows_plain_http(self.is_strict, from)).await;
                Ok(())
            }
            Protocol::Internal => {
                let Some(formation) = &self.formation else { return Ok(()) };
                let (stream, own): (Box<dyn Stream>, _) = (Box::new(stream), formation.endpoint());
                let (connection, hello) =
                    codec::accept_plain(stream, own, FormatVersion::V1, FIRST_BYTES_MAX).await?;
                serve_peer(formation, connection, hello).await
            }
            Protocol::Tls => self.serve_tls(stream).await,
        }
    }

    async fn serve_tls(self, stream: TcpStream) -> Result<(), FrameError> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        if !codec::is_internal(&start.client_hello()) {
            if let Some(config) = self.https {
                serve_http(Box::new(start.into_stream(config).await?), true).await;
            }
            return Ok(());
        }
        let Some(formation) = &self.formation else { return Ok(()) };
        let own = formation.endpoint();
        match codec::accept_tls(start, own, FormatVersion::V1, FIRST_BYTES_MAX).await? {
            Accepted::Member(connection, hello) => serve_peer(formation, connection, hello).await,
            Accepted::Unverified(_) => Ok(()),
        }
    }
}

async fn serve_peer(
    formation: &Formation,
    connection: Connection<Box<dyn Stream>>,
    hello: Hello,
) -> Result<(), FrameError> {
    if hello.service == Service::Forward { formation.serve(connection).await } else { Ok(()) }
}

async fn serve_http(stream: Box<dyn Stream>, is_allowed: bool) {
    let app = if is_allowed {
        axum::Router::new().route("/healthz", get(async || "ok\n")).fallback(async || not_ready())
    } else {
        axum::Router::new().fallback(async || https_required())
    };
    let service = TowerToHyperService::new(app);
    let served =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        debug!(%error, "connection lost");
    }
}

/// The response to every request but the liveness probe. The caller is not authenticated, so the
/// response names no peer.
fn not_ready() -> Response {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let problem = Problem {
        kind: "urn:quorate:problem:not-ready".to_owned(),
        title: "Node is not ready".to_owned(),
        status: status.as_u16(),
        detail: "this node is waiting to form or join a cluster; its log gives the reason"
            .to_owned(),
        code: "not-ready".to_owned(),
        retryable: true,
        ..Problem::default()
    };
    let headers = [(header::CONTENT_TYPE, PROBLEM_JSON), (header::RETRY_AFTER, "1")];
    (status, headers, axum::Json(problem)).into_response()
}
