//! A running cluster member. [`Node`] is the handle that the rest of Quorate uses.
//!
//! A write goes from [`Node::propose`] through [`forward`] to the leader, where [`proposals`]
//! batches it into an entry. A linearizable read first gets a read index from [`reads`].
//! [`rpc_server`] handles the requests of peers, and [`tasks`] holds the background loops.
//!
//! Invariants:
//!
//! - A proposal succeeds only after a quorum has committed it and the leader has applied it.
//! - [`ProposeError::Unknown`] is the only error after which a request can still commit.
//! - A node whose storage has failed acknowledges nothing.
//!
//! Each deadline that a caller gives is for fast machines, and is lengthened by the measured delays.
//!
//! Votes and replication are left to openraft. The caller accepts connections and passes them
//! to [`Node::serve`]. The caller also carries out the effects of applied entries.
//!
//! The body of an `async fn` is compiled again in every crate that awaits it. Large bodies
//! therefore live in `*_boxed` functions, which are never inlined and so are compiled only here.

mod bundles;
mod election;
mod fitness;
pub(crate) mod formation;
pub(crate) mod forward;
mod inner;
pub(crate) mod leadership;
pub(crate) mod membership;
pub(crate) mod open;
pub(crate) mod proposals;
mod reads;
mod rpc_server;
mod scrub;
pub(crate) mod status;
pub(crate) mod tasks;
pub(crate) mod time_travel;
pub(crate) mod upgrade;
pub(crate) mod vitals;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use quorate_model::{ArchivedRun, Event, LogIndex, Request, State, UnixMs};
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

use crate::codec::{self, ClusterKey, Credentials, Endpoint, Security, Service};
use crate::error::{JoinError, OpenError, ProposeError};
use crate::node::forward::{ForwardRequest, ForwardResponse, Forwarder};
use crate::node::leadership::Leadership;
use crate::node::membership::Joined;
use crate::node::proposals::Committed;
use crate::node::status::Status;
use crate::options::Options;
use crate::platform::cluster_id::ClusterId;
use crate::replica::state_machine::Effects;
use crate::replica::wall_clock::ClockJump;
use crate::store::history::History;

pub(crate) use inner::Inner;

/// How long to wait for a leadership change before retrying a request.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Timeout for connecting to the seed node when joining.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// How long a request that can be repeated still waits for a replaced leader, which may be dead.
const REPLACED_LEADER_WAIT: Duration = Duration::from_millis(100);

/// How long a new leader waits for the clocks of its peers.
const CLOCKS_DEADLINE: Duration = Duration::from_millis(500);

/// How long a node that shuts down waits for the leadership transfer.
const HAND_OVER_DEADLINE: Duration = Duration::from_secs(1);

/// A cluster member. Clones are cheap and refer to the same node. [`shutdown`](Self::shutdown)
/// stops it gracefully, and dropping the last handle stops it abruptly.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

impl Node {
    /// Opens the node in a data directory and starts participating in the cluster.
    ///
    /// # Errors
    ///
    /// If the directory is corrupt, holds no node, or holds a different node than requested.
    pub async fn open(options: Options) -> Result<Self, OpenError> {
        let security = Security::lenient(options.cluster_key);
        Self::open_boxed(options, security).await
    }

    /// Like [`open`](Self::open), with `security` in place of [`Options::cluster_key`].
    ///
    /// # Errors
    ///
    /// As for [`open`](Self::open).
    pub async fn open_secured(options: Options, security: Security) -> Result<Self, OpenError> {
        Self::open_boxed(options, security).await
    }

    #[inline(never)]
    fn open_boxed(
        options: Options,
        security: Security,
    ) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(open::open(options, security))
    }

    /// The node's id. Ids are never reused.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// The id of the node's cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.inner.endpoint.cluster
    }

    /// The node's cluster and primary key. To connect as this node, use [`Self::endpoint`].
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        Credentials { cluster: self.cluster(), key: self.security().keys().first().copied() }
    }

    /// The node's end of its connections to peers and workers.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.inner.endpoint
    }

    /// The node's keys and TLS policy.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.inner.endpoint.security
    }

    /// Commits a request through the leader and returns once it is applied there and on this node.
    /// Waits for a leader if there is none. A request with an idempotency key is retried until
    /// `deadline` if its outcome is unknown.
    ///
    /// A committed request succeeds even if this node does not apply it in time.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`]. Only after [`ProposeError::Unknown`] can the request still commit.
    pub async fn propose(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<Committed, ProposeError> {
        self.propose_boxed(request, deadline).await
    }

    #[inline(never)]
    fn propose_boxed(
        &self,
        request: Request,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            let until = self.until(deadline);
            self.check_format(&request, deadline).await?;
            let response =
                self.call_leader(&ForwardRequest::Propose(Box::new(request)), until).await?;
            let ForwardResponse::Committed(committed) = response else {
                return Err(unexpected(&response));
            };
            // The request is committed, so return it even if the local apply times out.
            let _ = self.inner.wait_applied(committed.index, until).await;
            Ok(committed)
        })
    }

    /// Commits requests in one entry if this node is the leader in exactly `term`. Meant for the
    /// leader's own loops, so it bypasses overload shedding.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NoLeader`] once the term has ended.
    pub async fn propose_as(
        &self,
        term: u64,
        requests: &[Request],
        deadline: Duration,
    ) -> Result<Vec<Committed>, ProposeError> {
        self.propose_as_boxed(term, requests, deadline).await
    }

    #[inline(never)]
    fn propose_as_boxed<'a>(
        &'a self,
        term: u64,
        requests: &'a [Request],
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<Committed>, ProposeError>> {
        Box::pin(async move {
            if requests.is_empty() {
                return Ok(Vec::new());
            }
            self.inner.admit(requests)?;
            self.inner.submit(requests, Some(term), self.until(deadline)).await
        })
    }

    /// The barrier for linearizable reads. Waits until this node has applied everything committed
    /// before the call, as confirmed by a quorum, and returns that read index.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NoLeader`] if no leader confirmed in time or this node did not catch up.
    /// [`ProposeError::DiskFull`] if it did not catch up because its disk is full; it can still
    /// serve stale reads.
    pub async fn catch_up(&self, deadline: Duration) -> Result<LogIndex, ProposeError> {
        self.catch_up_boxed(deadline).await
    }

    #[inline(never)]
    fn catch_up_boxed(&self, deadline: Duration) -> BoxFuture<'_, Result<LogIndex, ProposeError>> {
        Box::pin(async move {
            let until = self.until(deadline);
            let index = match self.call_leader(&ForwardRequest::ReadIndex, until).await {
                Ok(ForwardResponse::Index(index)) => index,
                Ok(other) => return Err(unexpected(&other)),
                // A read has no side effects, so its outcome is never unknown.
                Err(ProposeError::Unknown) => return Err(ProposeError::NoLeader { leader: None }),
                Err(error) => return Err(error),
            };
            if self.inner.wait_applied(index, until).await {
                Ok(index)
            } else if !self.inner.has_space() {
                Err(self.inner.disk_full())
            } else {
                Err(ProposeError::NoLeader { leader: self.leader_address() })
            }
        })
    }

    /// Confirms with a quorum that this node is the leader in `term` at some point after the call,
    /// then waits until all earlier commits are applied. Later reads of the state are at least as
    /// recent as the call.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NoLeader`] if this node is not that leader, or the quorum or the apply times
    /// out.
    pub async fn confirm_leadership(
        &self,
        term: u64,
        deadline: Duration,
    ) -> Result<(), ProposeError> {
        self.confirm_leadership_boxed(term, deadline).await
    }

    #[inline(never)]
    fn confirm_leadership_boxed(
        &self,
        term: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let until = self.until(deadline);
            let point = self.inner.reads.point(until).await?;
            if point.term == term && self.inner.wait_applied(point.index, until).await {
                Ok(())
            } else {
                Err(ProposeError::NoLeader { leader: self.leader_address() })
            }
        })
    }

    /// Runs `read` on the locally applied state. This blocks apply, so `read` must be fast and must
    /// not wait.
    pub fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.inner.replica.with_state(read)
    }

    /// The archive of finished runs, as applied on this node.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.inner.replica.history
    }

    /// The timestamp for a new entry: the cluster's time, or the log's time if that is later.
    #[must_use]
    pub fn log_time(&self) -> UnixMs {
        self.inner.replica.log_time()
    }

    /// The cluster's time, which follows the wall clocks of a quorum and waits out their jumps.
    #[must_use]
    pub fn wall_time(&self) -> UnixMs {
        self.inner.replica.clock.wall_time()
    }

    /// Waits briefly until this node has read the clocks of a quorum. It does so every few seconds,
    /// so only a node that has just started has to wait.
    pub async fn compare_clocks(&self) {
        self.compare_clocks_boxed().await
    }

    #[inline(never)]
    fn compare_clocks_boxed(&self) -> BoxFuture<'_, ()> {
        let until = self.until(CLOCKS_DEADLINE);
        Box::pin(async move {
            _ = tokio::time::timeout_at(until, self.inner.replica.clock.known()).await
        })
    }

    /// How far this node's clock is from the cluster's time, if that is a minute or more.
    #[must_use]
    pub fn clock_jump(&self) -> Option<ClockJump> {
        self.inner.replica.clock.jump()
    }

    /// The last entry that this node has applied.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.inner.replica.applied.subscribe()
    }

    /// Waits up to `wait` for the applied index to exceed `index`, and returns the applied index.
    pub async fn applied_after(&self, index: LogIndex, wait: Duration) -> LogIndex {
        let mut applied = self.applied();
        // On timeout or shutdown, still return the current index.
        let _ = tokio::time::timeout(wait, applied.wait_for(|&applied| applied > index)).await;
        *self.inner.replica.applied.borrow()
    }

    /// The current leader, as far as this node knows.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Subscribes to the effects that the leader must execute. A lagging receiver gets an error and
    /// must resynchronize from [`State::outstanding`].
    #[must_use]
    pub fn effects(&self) -> broadcast::Receiver<Arc<Effects>> {
        self.inner.replica.effects.subscribe()
    }

    /// Subscribes to state change events. A lagging receiver gets an error.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<(LogIndex, Event)> {
        self.inner.replica.events.subscribe()
    }

    /// Subscribes to runs as they are archived, a few seconds after they finish.
    #[must_use]
    pub fn archived_runs(&self) -> broadcast::Receiver<Arc<Vec<ArchivedRun>>> {
        self.inner.replica.retired.subscribe()
    }

    /// The node's disk usage in bytes, by component.
    #[must_use]
    pub fn bytes_stored(&self) -> [(&'static str, u64); 3] {
        self.inner.storage.bytes_stored()
    }

    /// When the newest snapshot was written, if there is one.
    #[must_use]
    pub fn snapshot_written_at(&self) -> Option<SystemTime> {
        self.inner.storage.snapshot_written_at()
    }

    /// The node and its cluster, as this node sees them.
    #[must_use]
    pub fn status(&self) -> Status {
        self.inner.status()
    }

    /// Waits until the node stops, on its own or through [`shutdown`](Self::shutdown), and returns
    /// the reason.
    pub async fn stopped(&self) -> String {
        let mut stopped = self.inner.stopped.subscribe();
        let reason = stopped.wait_for(Option::is_some).await.map(|reason| reason.clone());
        reason.ok().flatten().unwrap_or_default()
    }

    /// Allocates an id for a node that will start at `address`, and adds it as a learner. The node
    /// receives that id when it joins. If the leader has changed by then, the node gets a new id
    /// and replaces the learner.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`]. An unknown outcome is safe to retry: an unused id is harmless, and a
    /// learner that never started is replaced by the next one at its address.
    pub async fn announce(
        &self,
        address: &str,
        voter: bool,
        deadline: Duration,
    ) -> Result<Joined, ProposeError> {
        let request = ForwardRequest::Announce { address: address.to_owned(), voter };
        let response = self.call_leader(&request, self.until(deadline)).await?;
        let ForwardResponse::Joined(joined) = response else { return Err(unexpected(&response)) };
        Ok(joined)
    }

    /// Promotes a learner to voter as soon as it has caught up.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`].
    pub async fn promote(&self, node: u64, deadline: Duration) -> Result<(), ProposeError> {
        let response =
            self.call_leader(&ForwardRequest::Promote { node }, self.until(deadline)).await?;
        expect_done(&response)
    }

    /// Removes a node permanently, whether or not it is running. To replace a dead node, remove it
    /// and let the new one join.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`].
    pub async fn remove(&self, node: u64, deadline: Duration) -> Result<(), ProposeError> {
        let response =
            self.call_leader(&ForwardRequest::Remove { node }, self.until(deadline)).await?;
        expect_done(&response)
    }

    /// Transfers leadership to another voter. `None` picks the most up-to-date one.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`].
    pub async fn transfer_leadership(
        &self,
        to: Option<u64>,
        deadline: Duration,
    ) -> Result<(), ProposeError> {
        let response =
            self.call_leader(&ForwardRequest::Transfer { to }, self.until(deadline)).await?;
        expect_done(&response)
    }

    /// Transfers leadership if this node is the leader, then stops. Skipping this call loses no
    /// acknowledged write.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await
    }

    #[inline(never)]
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let inner = &self.inner;
            if inner.raft.is_leader() {
                let until = self.until(HAND_OVER_DEADLINE);
                if let Err(error) = inner.transfer_as_leader(None, until).await {
                    tracing::info!(%error, "could not transfer leadership");
                }
            }
            inner.stop("the node was shut down".to_owned()).await;
        })
    }

    /// Sends a request to the leader, local or remote, retrying until `until`.
    #[inline(never)]
    pub(crate) fn call_leader<'a>(
        &'a self,
        request: &'a ForwardRequest,
        until: Instant,
    ) -> BoxFuture<'a, Result<ForwardResponse, ProposeError>> {
        Box::pin(self.call_with_retries(request, until))
    }

    async fn call_with_retries(
        &self,
        request: &ForwardRequest,
        until: Instant,
    ) -> Result<ForwardResponse, ProposeError> {
        let mut leadership = self.leadership();
        let mut in_doubt = false;
        loop {
            if self.inner.stopping.is_cancelled() {
                return Err(if in_doubt { ProposeError::Unknown } else { ProposeError::Stopping });
            }
            let error = match self.call_once(request, until).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let unknown = error == ProposeError::Unknown;
            in_doubt |= unknown;
            let again = error.is_no_leader() || (unknown && request.is_idempotent());
            if !again || Instant::now() + RETRY_PAUSE >= until {
                return Err(self.final_error(error, in_doubt));
            }
            // Retry on a leadership change, or after a pause in case the same leader now accepts.
            let _ = tokio::time::timeout(RETRY_PAUSE, leadership.changed()).await;
        }
    }

    async fn call_once(
        &self,
        request: &ForwardRequest,
        until: Instant,
    ) -> Result<ForwardResponse, ProposeError> {
        let leader = self.inner.leadership.borrow().leader.clone();
        match leader {
            Some((id, _)) if id == self.inner.id => {
                self.inner.handle_forwarded(request, until).await
            }
            Some((id, address)) => {
                let replaced = async {
                    let is_other =
                        |now: &Leadership| now.leader.as_ref().is_some_and(|it| it.0 != id);
                    drop(self.leadership().wait_for(is_other).await);
                    tokio::time::sleep(self.inner.delays.for_network(REPLACED_LEADER_WAIT)).await;
                };
                let call =
                    self.inner.forwarder.call(&self.inner.endpoint, &address, request, until);
                tokio::select! {
                    biased;
                    response = call => response,
                    () = replaced, if request.is_idempotent() => Err(ProposeError::Unknown),
                }
            }
            None => Err(ProposeError::NoLeader { leader: None }),
        }
    }

    /// The error to report. If an earlier attempt may have been proposed, the outcome is unknown
    /// regardless of the last error.
    fn final_error(&self, error: ProposeError, in_doubt: bool) -> ProposeError {
        if in_doubt {
            return ProposeError::Unknown;
        }
        if error == (ProposeError::NoLeader { leader: None }) {
            return ProposeError::NoLeader { leader: self.leader_address() };
        }
        error
    }

    fn until(&self, deadline: Duration) -> Instant {
        Instant::now() + self.deadline_for(deadline)
    }

    fn leader_address(&self) -> Option<String> {
        self.inner.leadership.borrow().leader.as_ref().map(|(_, address)| address.clone())
    }
}

impl ForwardRequest {
    /// Whether the request is idempotent.
    fn is_idempotent(&self) -> bool {
        match self {
            Self::Propose(request) => request.key.is_some(),
            Self::ReadIndex
            | Self::History { .. }
            | Self::Room
            | Self::Clock
            | Self::Vitals(())
            | Self::Release(())
            | Self::Bundles(())
            | Self::Digest { .. }
            | Self::Move { .. }
            | Self::Promote { .. } => true,
            Self::Join { .. }
            | Self::Announce { .. }
            | Self::Remove { .. }
            | Self::Transfer { .. } => false,
        }
    }
}

/// Asks any member of a cluster to allocate an id and add this node.
///
/// # Errors
///
/// See [`JoinError`].
pub async fn ask_to_join(
    seed: &str,
    key: Option<ClusterKey>,
    advertise_address: &str,
    voter: bool,
    deadline: Duration,
) -> Result<Joined, JoinError> {
    ask_to_join_boxed(seed, Security::lenient(key), advertise_address, voter, deadline).await
}

/// Like [`ask_to_join`], for a node that may have several keys or be strict.
///
/// # Errors
///
/// See [`JoinError`].
pub async fn ask_to_join_secured(
    seed: &str,
    security: Security,
    advertise_address: &str,
    voter: bool,
    deadline: Duration,
) -> Result<Joined, JoinError> {
    ask_to_join_boxed(seed, security, advertise_address, voter, deadline).await
}

#[inline(never)]
fn ask_to_join_boxed<'a>(
    seed: &'a str,
    security: Security,
    advertise_address: &'a str,
    voter: bool,
    deadline: Duration,
) -> BoxFuture<'a, Result<Joined, JoinError>> {
    Box::pin(async move {
        let request = ForwardRequest::Join { address: advertise_address.to_owned(), voter };
        let until = Instant::now() + deadline;
        let own = Endpoint { cluster: ClusterId::NONE, security };
        // Connect first to get a precise error. The forwarder only reports that there was no response.
        if let Err(error) = codec::dial(seed, &own, Service::Forward, CONNECT_DEADLINE).await {
            return Err(JoinError::Unreachable {
                seed: seed.to_owned(),
                reason: error.to_string(),
            });
        }
        let response = Forwarder::default().call(&own, seed, &request, until).await;
        match response {
            Ok(ForwardResponse::Joined(joined)) => Ok(joined),
            Ok(other) => Err(JoinError::Failed(unexpected(&other))),
            Err(ProposeError::Unknown) => Err(JoinError::Late { seed: seed.to_owned(), deadline }),
            Err(error) => Err(JoinError::Failed(error)),
        }
    })
}

fn expect_done(response: &ForwardResponse) -> Result<(), ProposeError> {
    if matches!(response, ForwardResponse::Done) { Ok(()) } else { Err(unexpected(response)) }
}

/// Handles a response of the wrong type, which leaves the outcome unknown.
fn unexpected(response: &ForwardResponse) -> ProposeError {
    tracing::error!(?response, "unexpected response type from the leader");
    ProposeError::Unknown
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::EntryPayload;
    use openraft::async_runtime::WatchReceiver;
    use quorate_model::Command;
    use quorate_model::command::MintNodeId;

    use super::*;
    use crate::options::Start;
    use crate::types::{LogEntry, Membership};

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn bootstrap(dir: &std::path::Path) -> Node {
        let node = Node::open(Options::new(dir, "127.0.0.1:1", Start::Bootstrap)).await.unwrap();
        node.leadership().wait_for(|leadership| leadership.leads).await.unwrap();
        node
    }

    async fn wait_until(node: &Node, holds: impl Fn(&Status) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(&node.status()) {
            assert!(Instant::now() < deadline, "{:?}", node.status());
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn stops_at_undecodable_entry() {
        let dir = tempfile::tempdir().unwrap();
        let node = bootstrap(dir.path()).await;
        let poison = LogEntry(vec![1, 255, 255, 255].into());
        let written = node.inner.raft.client_write(poison).await;
        assert!(written.is_err(), "the entry must not be reported as applied");
        let reason = tokio::time::timeout(TIMEOUT, node.stopped()).await.unwrap();
        assert!(reason.contains("upgrade this node"), "{reason}");
        let mint = Command::MintNodeId(MintNodeId {}).into();
        let refused = node.propose(mint, TIMEOUT).await;
        assert_eq!(refused, Err(ProposeError::Stopping));
        drop(node);

        // Timing decides whether the log already marks the entry as committed. If it does, the node
        // fails to start. Otherwise it stops once it becomes leader and commits the entry.
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Resume);
        let refused = match Node::open(options).await {
            Err(error) => error.to_string(),
            Ok(node) => tokio::time::timeout(TIMEOUT, node.stopped()).await.unwrap(),
        };
        assert!(refused.contains("upgrade this node"), "{refused}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn completes_interrupted_membership_change() {
        let dir = tempfile::tempdir().unwrap();
        let node = bootstrap(dir.path()).await;
        let raft = &node.inner.raft;
        let voters = BTreeSet::from([1]);
        let nodes = raft.metrics().borrow_watched().membership_config.clone();
        let nodes = nodes.membership().nodes().map(|(&id, node)| (id, node.clone()));
        let nodes: std::collections::BTreeMap<_, _> = nodes.collect();
        let halfway = Membership::new(vec![voters.clone(), voters], nodes).unwrap();
        raft.append_membership(halfway, EntryPayload::Blank, []).await.unwrap();
        wait_until(&node, |status| status.members_changing).await;
        wait_until(&node, |status| !status.members_changing).await;
        assert_eq!(node.status().members.len(), 1);
        node.shutdown().await;
    }
}
