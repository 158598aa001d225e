//! The keys of a node or worker, and whether it requires TLS.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{ClusterKey, Credentials};
use crate::platform::cluster_id::ClusterId;

/// How a node or worker protects its connections. Clones share the keys, which can change while
/// connections are open.
///
/// A strict end uses only TLS. A lenient end accepts both plaintext and TLS. It dials in plaintext,
/// which every release understands, and dials again with TLS if the peer is strict.
#[derive(Clone, Debug)]
pub struct Security(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    is_strict: bool,
    keys: Mutex<Vec<HeldKey>>,
    changes: watch::Sender<()>,
}

/// A key, and the signal that closes the connections that it authenticated.
#[derive(Clone, Debug)]
pub(super) struct HeldKey {
    pub(super) key: ClusterKey,
    pub(super) removed: CancellationToken,
}

impl HeldKey {
    fn new(key: ClusterKey) -> Self {
        Self { key, removed: CancellationToken::new() }
    }
}

impl Security {
    /// Requires TLS and one of `keys`. With no keys, every connection is refused.
    #[must_use]
    pub fn strict(keys: impl IntoIterator<Item = ClusterKey>) -> Self {
        Self::new(keys, true)
    }

    /// Allows plaintext, and requires one of `keys`. With no keys, nothing is authenticated.
    #[must_use]
    pub fn lenient(keys: impl IntoIterator<Item = ClusterKey>) -> Self {
        Self::new(keys, false)
    }

    fn new(keys: impl IntoIterator<Item = ClusterKey>, is_strict: bool) -> Self {
        let keys = Mutex::new(keys.into_iter().map(HeldKey::new).collect());
        Self(Arc::new(Shared { is_strict, keys, changes: watch::Sender::new(()) }))
    }

    /// Whether plaintext is refused.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.0.is_strict
    }

    /// The accepted keys. The first is the primary key, which is tried first when dialing.
    #[must_use]
    pub fn keys(&self) -> Vec<ClusterKey> {
        self.held().iter().map(|held| held.key).collect()
    }

    /// Returns a receiver that is notified each time the keys are replaced.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Replaces the keys, and closes the connections that a removed key authenticated.
    ///
    /// Returns `false` and changes nothing if no current key is among `keys`. That would cut this
    /// end off from its cluster, or turn authentication on or off.
    #[must_use]
    pub fn replace_keys(&self, keys: &[ClusterKey]) -> bool {
        let mut held = self.0.keys.lock().unwrap_or_else(PoisonError::into_inner);
        if !held.iter().any(|held| keys.contains(&held.key)) {
            return false;
        }
        for removed in held.iter().filter(|held| !keys.contains(&held.key)) {
            removed.removed.cancel();
        }
        let kept = |key| held.iter().find(|held| held.key == key).cloned();
        let next = keys.iter().map(|&key| kept(key).unwrap_or_else(|| HeldKey::new(key))).collect();
        *held = next;
        drop(held);
        self.0.changes.send_replace(());
        true
    }

    pub(super) fn held(&self) -> Vec<HeldKey> {
        self.0.keys.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// One end of a connection: its cluster, and how it protects the connection.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The cluster, or [`ClusterId::NONE`] if it is not known yet.
    pub cluster: ClusterId,
    /// The keys and the TLS policy.
    pub security: Security,
}

impl From<Credentials> for Endpoint {
    fn from(Credentials { cluster, key }: Credentials) -> Self {
        Self { cluster, security: Security::lenient(key) }
    }
}

impl From<ClusterId> for Endpoint {
    fn from(cluster: ClusterId) -> Self {
        Credentials::from(cluster).into()
    }
}
