//! The members that a client learns from responses, and uses when its own addresses fail.
//!
//! An advertised address may lead elsewhere from here, as behind a load balancer or NAT. A member
//! therefore gets the token only after it has named the same cluster in a request without one.

use std::convert::Infallible;
use std::fmt;
use std::future::pending;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::select_all;
use quorate_wire::header::{CLUSTER, MEMBERS};
use reqwest::Url;
use reqwest::header::HeaderMap;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use crate::Client;
use crate::address::with_path;

/// How long a call fails before the first search. A load balancer recovers sooner.
const SEARCH_AFTER: Duration = Duration::from_millis(300);

/// The duration of a search that finds nothing, and the time until the next.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// How often a search asks a member that is not ready.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// How often a client asks for the members while it reads a stream.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

/// The members of a cluster, as its servers report them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Members {
    /// The cluster's id.
    pub cluster: String,
    /// The advertised `HOST:PORT` of each member.
    pub addresses: Vec<String>,
}

type Listener = Arc<dyn Fn(&Members) + Send + Sync>;

/// The knowledge about the members, which the clones of a client share.
#[derive(Clone, Default)]
pub(crate) struct Discovery {
    is_off: bool,
    listener: Option<Listener>,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    members: Option<Members>,
    /// The verified member that replaces the client's own addresses until it fails.
    detour: Option<Url>,
}

impl fmt::Debug for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Discovery").field("is_off", &self.is_off).finish_non_exhaustive()
    }
}

impl Client {
    /// Sets whether the client fails over to the members that it learns from responses. It does by
    /// default. Turn this off to ask only the given nodes.
    #[must_use]
    pub fn with_discovery(mut self, is_on: bool) -> Self {
        Arc::make_mut(&mut self.endpoints).discovery =
            Discovery { is_off: !is_on, ..Discovery::default() };
        self
    }

    /// Turns discovery on, starts it with the `saved` members of an earlier client, and calls
    /// `save` whenever the members change.
    #[must_use]
    pub fn with_saved_members(
        mut self,
        saved: Option<Members>,
        save: impl Fn(&Members) + Send + Sync + 'static,
    ) -> Self {
        let known = Arc::new(Mutex::new(Known { members: saved, detour: None }));
        Arc::make_mut(&mut self.endpoints).discovery =
            Discovery { is_off: false, listener: Some(Arc::new(save)), known };
        self
    }

    /// Returns the members that the client has learned, if any.
    #[must_use]
    pub fn known_members(&self) -> Option<Members> {
        self.endpoints.discovery.known().members.clone()
    }

    /// Returns the URLs of the members that the client may fail over to.
    #[must_use]
    pub fn fallback_addresses(&self) -> Vec<String> {
        let members = self.known_members().unwrap_or_default();
        candidates(&self.endpoints.urls, &members).into_iter().map(String::from).collect()
    }

    /// Keeps the members up to date, and never returns. A stream needs this, because it gets no new
    /// headers, and may outlive every server that it knew.
    pub(crate) async fn follow_members(self) -> Infallible {
        let client = self.with_deadline(REFRESH_EVERY);
        while client.known_members().is_some() {
            sleep(REFRESH_EVERY).await;
            drop(client.me().await);
        }
        pending().await
    }
}

impl Discovery {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Learns from the headers of a successful response.
    pub(crate) fn learn(&self, headers: &HeaderMap) {
        let text = |name| headers.get(name)?.to_str().ok().filter(|_| !self.is_off);
        let (Some(cluster), Some(list)) = (text(CLUSTER), text(MEMBERS)) else { return };
        let addresses = list.split(',').map(|address| address.trim().to_owned()).collect();
        let members = Members { cluster: cluster.to_owned(), addresses };
        let before = self.known().members.replace(members.clone());
        if let Some(listener) = self.listener.as_ref().filter(|_| before.as_ref() != Some(&members))
        {
            listener(&members);
        }
    }

    pub(crate) fn detour(&self) -> Option<Url> {
        self.known().detour.clone()
    }

    /// Stops using a member. It must be verified again, because its address may change hands.
    pub(crate) fn leave(&self, failed: &Url) {
        self.known().detour.take_if(|detour| detour == failed);
    }
}

/// The searches of one call for a member that is ready.
pub(crate) struct Search<'a> {
    discovery: &'a Discovery,
    /// An HTTP client without the token.
    http: &'a reqwest::Client,
    given: &'a [Url],
    due: Instant,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        discovery: &'a Discovery,
        http: &'a reqwest::Client,
        given: &'a [Url],
    ) -> Self {
        Self { discovery, http, given, due: Instant::now() + SEARCH_AFTER }
    }

    /// Asks all members at once if a search is due, and returns whether one is now the detour.
    pub(crate) async fn run(&mut self, deadline: Instant) -> bool {
        let members = self.discovery.known().members.clone().unwrap_or_default();
        let (urls, now) = (candidates(self.given, &members), Instant::now());
        if urls.is_empty() || now < self.due {
            return false;
        }
        let asking = urls.into_iter().map(|url| Box::pin(ready(self.http, url, &members.cluster)));
        let asking = select_all(asking);
        let Ok((url, ..)) = timeout_at(deadline.min(now + SEARCH_MAX), asking).await else {
            self.due = Instant::now() + SEARCH_MAX;
            return false;
        };
        tracing::debug!("failing over to the member at {url}");
        self.due = Instant::now() + SEARCH_AFTER;
        self.discovery.known().detour = Some(url);
        true
    }
}

/// Returns `url` once a ready member of `cluster` answers there.
async fn ready(http: &reqwest::Client, url: Url, cluster: &str) -> Url {
    loop {
        if let Ok(response) = http.get(with_path(&url, "/readyz")).send().await
            && response.status().is_success()
            && response.headers().get(CLUSTER).is_some_and(|id| id == cluster)
        {
            return url;
        }
        sleep(ASK_EVERY).await;
    }
}

/// Returns the URLs of the members that were not given, with the scheme of those that were.
fn candidates(given: &[Url], members: &Members) -> Vec<Url> {
    let Some(scheme) = given.first().map(Url::scheme).filter(|_| members.addresses.len() > 1)
    else {
        return Vec::new();
    };
    // Plain HTTP on loopback, such as through a tunnel, does not expose the token to a network.
    let stays_local = scheme == "http" && given.iter().all(is_loopback);
    let urls = members.addresses.iter().filter_map(|it| format!("{scheme}://{it}").parse().ok());
    urls.filter(|url| !given.contains(url) && (!stays_local || is_loopback(url))).collect()
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_never_exposes_the_token_more_than_the_given_address_does() {
        let addresses = vec!["a:1".to_owned(), "127.0.0.2:1".to_owned()];
        let members = Members { cluster: "1".to_owned(), addresses };
        for (given, expected) in [
            ("https://proxy/quorate", &["https://a:1/", "https://127.0.0.2:1/"][..]),
            ("http://a:1", &["http://127.0.0.2:1/"]),
            ("http://localhost:1", &["http://127.0.0.2:1/"]),
        ] {
            let client = Client::new([given]).unwrap();
            let client = client.with_saved_members(Some(members.clone()), |_| {});
            assert_eq!(client.fallback_addresses(), expected, "{given}");
        }
    }
}
