//! Looks up the servers' names ahead of a try, whose timeouts are too short for a slow resolver.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::time::{Instant, timeout};

/// Timeout of a lookup. The resolver waits 5 s before it asks the next name server.
pub(crate) const LOOKUP_MAX: Duration = Duration::from_secs(12);

/// How long an answer is used, unless a connection to it fails.
const KEPT_FOR: Duration = Duration::from_secs(60);

type Answers = BTreeMap<String, (Instant, Vec<SocketAddr>)>;

/// The recent answers. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(Arc<Mutex<Answers>>);

impl Names {
    /// Makes the next connection to `url` need no lookup. A failure shows in that connection.
    pub(crate) async fn prepare(&self, url: &Url, limit: Duration) {
        if let Some(name) = url.domain() {
            drop(timeout(limit, self.addresses(name)).await);
        }
    }

    pub(crate) fn forget(&self, url: &Url) {
        self.answers().remove(url.domain().unwrap_or_default());
    }

    async fn addresses(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let known = self.answers().get(name).filter(|(at, _)| at.elapsed() < KEPT_FOR).cloned();
        if let Some((_, addresses)) = known {
            return Ok(addresses);
        }
        let addresses: Vec<_> = tokio::net::lookup_host((name, 0)).await?.collect();
        self.answers().insert(name.to_owned(), (Instant::now(), addresses.clone()));
        Ok(addresses)
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Resolve for Names {
    fn resolve(&self, name: Name) -> Resolving {
        let names = self.clone();
        Box::pin(
            async move { Ok(Box::new(names.addresses(name.as_str()).await?.into_iter()) as Addrs) },
        )
    }
}
