//! The servers that a worker was given, and the members that it has learned from the leader.
//!
//! A member's advertised address may be wrong from here: behind NAT or a load balancer, it can be
//! unreachable or lead to another cluster. The given addresses therefore always stay in the list,
//! and every connection is checked against the cluster's id.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use quorate_raft::ClusterId;
use quorate_raft::platform::{self, ADDRESSES_FILE};
use quorate_runtime::output::replicas::FileConnection;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::servers::{Link, NEXT_SERVER_AFTER, Servers};
use crate::state_file::StateFile;

/// The file in the worker's directory that holds [`Saved`].
const FILE: &str = "members.json";

/// How long an address is tried after the others, once it has failed.
const DEMOTED_FOR: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
struct Saved {
    /// The addresses through which the members were learned. Others may mean another cluster.
    given: BTreeSet<String>,
    cluster: String,
    members: Vec<String>,
}

/// See the [module](self).
pub(crate) struct KnownServers {
    given: Arc<dyn Servers>,
    file: Option<StateFile>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    cluster: Option<ClusterId>,
    members: Vec<String>,
    /// The address of the latest session.
    connected: Option<String>,
    /// When each address last failed, unless it has worked since.
    failed: BTreeMap<String, Instant>,
    /// The members that the latest check could not reach.
    unreachable: BTreeSet<String>,
}

/// A connection attempt. A silent address loses a race without an error, so an attempt also counts
/// as failed if it is dropped after a long wait.
struct Try<'a> {
    servers: &'a KnownServers,
    address: &'a str,
    /// `None` once the attempt has ended.
    begun: Option<Instant>,
}

impl<'a> Try<'a> {
    fn begin(servers: &'a KnownServers, address: &'a str) -> Self {
        Self { servers, address, begun: Some(Instant::now()) }
    }

    /// Records the cluster that was reached, if any. Returns whether it is the worker's own.
    fn end(mut self, reached: Option<ClusterId>) -> bool {
        self.begun = None;
        let is_own = reached.is_some_and(|cluster| !self.servers.is_foreign(cluster));
        if is_own {
            self.servers.lock().failed.remove(self.address);
        } else {
            self.servers.demote(self.address);
        }
        is_own
    }
}

impl Drop for Try<'_> {
    fn drop(&mut self) {
        if self.begun.is_some_and(|begun| begun.elapsed() >= NEXT_SERVER_AFTER) {
            self.servers.demote(self.address);
        }
    }
}

impl KnownServers {
    /// Wraps the given servers. With `dir`, the members are kept there across restarts.
    pub(crate) fn open(given: Arc<dyn Servers>, dir: Option<&Path>) -> Self {
        let path = dir.map(|dir| dir.join(FILE));
        // A missing or damaged file is replaced in the next session.
        let saved = path.as_ref().and_then(|it| serde_json::from_slice(&fs::read(it).ok()?).ok());
        let saved = saved.filter(|it: &Saved| it.given == BTreeSet::from_iter(given.addresses()));
        let inner = saved.and_then(|Saved { cluster, members, .. }| {
            Some(Inner { cluster: Some(cluster.parse().ok()?), members, ..Inner::default() })
        });
        let warning = "cannot save the members; a restart will need a server from --server";
        let file = path.map(|path| StateFile::new(path, warning));
        Self { given, file, inner: Mutex::new(inner.unwrap_or_default()) }
    }

    /// Recalls the addresses that the last process saved in `dir` for the servers' names, and keeps
    /// them current for as long as the list exists.
    pub(crate) fn keep_addresses(self: &Arc<Self>, dir: &Path) {
        let path = dir.join(ADDRESSES_FILE);
        // A missing or damaged file only means that the first lookups must succeed.
        let saved = fs::read_to_string(&path).unwrap_or_default();
        platform::recall_addresses(&saved);
        let file =
            StateFile::new(path, "cannot save the servers' addresses; a restart will need DNS");
        let save = move |text: String| {
            file.replace(move |_| text.clone());
            std::future::ready(())
        };
        let servers = Arc::downgrade(self);
        let names = move || Some(servers.upgrade()?.addresses());
        platform::spawn(platform::keep_addresses(saved, names, save));
    }

    pub(crate) fn is_given(&self, address: &str) -> bool {
        self.given.addresses().iter().any(|given| given == address)
    }

    /// Whether the worker belongs to a cluster other than `cluster`.
    pub(crate) fn is_foreign(&self, cluster: ClusterId) -> bool {
        self.lock().cluster.is_some_and(|own| own != cluster)
    }

    /// Makes the worker belong to `cluster`, and forgets the members of any other.
    pub(crate) fn join(&self, cluster: ClusterId) {
        let mut inner = self.lock();
        if inner.cluster != Some(cluster) {
            *inner = Inner { cluster: Some(cluster), ..Inner::default() };
        }
    }

    /// Records the address of a new session.
    pub(crate) fn set_connected(&self, address: &str) {
        self.lock().connected = Some(address.to_owned());
    }

    /// Replaces the members with the leader's list.
    pub(crate) fn learn(&self, members: Vec<String>) {
        let mut inner = self.lock();
        let Some(cluster) = inner.cluster.filter(|_| !members.is_empty()) else { return };
        if inner.members == members {
            return self.file.iter().for_each(StateFile::retry);
        }
        inner.members.clone_from(&members);
        drop(inner);
        tracing::debug!(?members, "learned the members");
        let Some(file) = &self.file else { return };
        let given = BTreeSet::from_iter(self.given.addresses());
        let saved = Saved { given, cluster: cluster.to_string(), members };
        let text = serde_json::json!(saved).to_string();
        file.replace(move |_| format!("{text}\n"));
    }

    /// Moves an address behind the others for a while.
    pub(crate) fn demote(&self, address: &str) {
        let mut inner = self.lock();
        inner.failed.retain(|_, at| at.elapsed() < DEMOTED_FOR);
        inner.failed.insert(address.to_owned(), Instant::now());
    }

    /// Returns the members whose addresses may be wrong from here. That is all of them if the
    /// session uses another address, such as a load balancer's, and otherwise none.
    pub(crate) fn doubtful_members(&self) -> Vec<String> {
        let inner = self.lock();
        let is_direct = inner.connected.as_ref().is_some_and(|it| inner.members.contains(it));
        if is_direct { Vec::new() } else { inner.members.clone() }
    }

    /// Records which of the [doubtful members](Self::doubtful_members) cannot be reached.
    pub(crate) fn set_unreachable(&self, unreachable: BTreeSet<String>) {
        self.lock().unreachable = unreachable;
    }

    /// Adapts the leader's comma-separated URLs of the API to this machine. The address of the
    /// session comes first, because it is known to lead to the cluster. The scheme stays the same.
    pub(crate) fn api_urls(&self, advertised: &str) -> String {
        let Some((scheme, _)) = advertised.split_once("://") else { return advertised.to_owned() };
        let members = advertised.split(',').filter_map(|url| Some(url.split_once("://")?.1));
        let inner = self.lock();
        let members = members.filter(|it| !inner.unreachable.contains(*it)).map(str::to_owned);
        let all = inner.connected.iter().cloned().chain(members).chain(self.given.addresses());
        let urls: Vec<_> = inner.order(all).iter().map(|it| format!("{scheme}://{it}")).collect();
        urls.join(",")
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn has_failed(&self, address: &str) -> bool {
        self.failed.get(address).is_some_and(|at| at.elapsed() < DEMOTED_FOR)
    }

    /// Removes duplicates, and moves the addresses that have failed to the end.
    fn order(&self, addresses: impl Iterator<Item = String>) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let mut addresses: Vec<_> = addresses.filter(|it| seen.insert(it.clone())).collect();
        addresses.sort_by_key(|address| self.has_failed(address));
        addresses
    }
}

#[async_trait]
impl Servers for KnownServers {
    fn addresses(&self) -> Vec<String> {
        let inner = self.lock();
        let learned = inner.connected.iter().chain(&inner.members).cloned();
        inner.order(self.given.addresses().into_iter().chain(learned))
    }

    fn has_failed(&self, address: &str) -> bool {
        self.lock().has_failed(address)
    }

    /// The caller must check the link's cluster.
    async fn connect(&self, address: &str) -> io::Result<Link> {
        let attempt = Try::begin(self, address);
        let link = self.given.connect(address).await;
        attempt.end(link.as_ref().ok().map(|link| link.cluster));
        link
    }

    async fn files(&self, address: &str) -> io::Result<FileConnection> {
        let attempt = Try::begin(self, address);
        let connection = self.given.files(address).await;
        if attempt.end(connection.as_ref().ok().map(|connection| connection.cluster)) {
            return connection;
        }
        connection.and_then(|_| Err(io::Error::other("the server belongs to another cluster")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::SeedServers;

    fn known(given: &str, dir: &Path) -> KnownServers {
        let given = SeedServers::new(vec![given.to_owned()], ClusterId::NONE.into());
        KnownServers::open(Arc::new(given), Some(dir))
    }

    fn learn(servers: &KnownServers, members: &[&str]) {
        servers.join(ClusterId(1));
        servers.learn(members.iter().map(|&it| it.to_owned()).collect());
    }

    #[test]
    fn saved_members_count_only_for_the_same_given_addresses() {
        let dir = tempfile::tempdir().unwrap();
        learn(&known("a:1", dir.path()), &["a:1", "b:1"]);
        let again = known("a:1", dir.path());
        assert_eq!(again.addresses(), ["a:1", "b:1"]);
        assert!(again.is_foreign(ClusterId(2)));
        let moved = known("x:1", dir.path());
        assert_eq!(moved.addresses(), ["x:1"]);
        assert!(!moved.is_foreign(ClusterId(2)));
        fs::write(dir.path().join(FILE), "{\"given").unwrap();
        assert_eq!(known("a:1", dir.path()).addresses(), ["a:1"]);
    }

    #[test]
    fn task_gets_the_session_address_first_and_no_unreachable_member() {
        let dir = tempfile::tempdir().unwrap();
        let servers = known("balancer:1", dir.path());
        learn(&servers, &["a:1", "b:1"]);
        servers.set_connected("balancer:1");
        servers.set_unreachable(["a:1".to_owned()].into());
        assert_eq!(servers.api_urls("https://a:1,https://b:1"), "https://balancer:1,https://b:1");
    }
}
