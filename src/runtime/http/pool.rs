//! Keeps connections to one server open, for clients that send it many requests.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use super::connection::{self, origin};
use super::exchange::{self, HttpRequest};
use super::failure::Failure;
use super::proxy::{Proxies, Proxy};
use super::{Network, TlsOptions};

/// Servers and firewalls drop connections that are idle for much longer.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// The rules for reaching a server.
#[derive(Clone)]
pub struct Route {
    /// Networks allowed in addition to the default egress policy.
    pub allowed: Vec<Network>,
    pub trust: TlsOptions,
    pub proxies: Proxies,
}

struct Link {
    sender: SendRequest<Full<Bytes>>,
    /// The proxy that reads the requests. A tunnel has none.
    proxy: Option<Proxy>,
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

/// See the [module](self). It follows no redirects, and the caller sets the timeout.
pub(crate) struct Pool {
    server: Url,
    route: Route,
    idle: Mutex<Vec<(Instant, Link)>>,
}

impl Pool {
    pub(crate) fn new(server: Url, route: Route) -> Self {
        Self { server, route, idle: Mutex::default() }
    }

    pub(crate) fn origin(&self) -> String {
        origin(&self.server)
    }

    /// Sends a request, and reads a response of up to `bytes_max` bytes.
    pub(crate) async fn send(
        &self,
        outgoing: &HttpRequest,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, Failure> {
        if outgoing.url.origin() != self.server.origin() {
            let (to, server) = (origin(&outgoing.url), self.origin());
            return Err(Failure::permanent(format!("refused to contact {to} instead of {server}")));
        }
        let reused = self.idle().pop();
        let mut link = match reused {
            Some((_, link)) => link,
            None => Box::pin(self.connect()).await?,
        };
        let request = exchange::request(outgoing, link.proxy.as_ref());
        let request = request.map_err(|error| Failure::permanent(error.to_string()))?;
        let broken = |error| connection::broken(&self.server, &error);
        link.sender.ready().await.map_err(broken)?;
        let (head, body) = link.sender.send_request(request).await.map_err(broken)?.into_parts();
        if let Some(proxy) = &link.proxy
            && head.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED
        {
            return Err(connection::refused(proxy, &self.server, head.status));
        }
        let body = exchange::read(body, &self.server, bytes_max).await?;
        self.idle().push((Instant::now(), link));
        Ok(Response::from_parts(head, body.into()))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Link)>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(since, link)| since.elapsed() < IDLE_MAX && !link.sender.is_closed());
        idle
    }

    async fn connect(&self) -> Result<Link, Failure> {
        let Route { allowed, trust, proxies } = &self.route;
        let (stream, proxy) = connection::establish(allowed, trust, proxies, &self.server).await?;
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, driver) =
            handshake.map_err(|error| connection::broken(&self.server, &error))?;
        Ok(Link { sender, proxy, _driver: AbortOnDropHandle::new(tokio::spawn(driver)) })
    }
}
