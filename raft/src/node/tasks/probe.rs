//! Probes every other member for its round trip, its fsync time, its clock and its fitness.
//!
//! Between voters, a probe also repeats the greeting of the connection for votes. That keeps the
//! connection ready for an election, and keeps each node's watermark of the other current.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::State;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::codec::Service;
use crate::error::ProposeError;
use crate::node::Inner;
use crate::node::fitness::Fitness;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::node::vitals::VitalsReport;
use crate::platform;
use crate::store::peers::{PeerClaim, PeerWatermark};
use crate::transport::rpc_client::RpcClient;
use crate::types::MemberNode;

/// The interval between the starts of probes. After a failure, it starts lower and doubles.
const PROBE_EVERY: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_millis(125);

/// The interval at which followers probe the leader. An unfit leader must go well within a lease.
pub(super) const LEADER_PROBE_EVERY: Duration = Duration::from_secs(1);

/// The interval at which the leader collects their findings, on connections that are open.
const FOLLOWER_PROBE_EVERY: Duration = Duration::from_millis(500);

/// The deadline of each step of a probe of a nearby leader. It allows for one lost packet.
const LEADER_DEADLINE: Duration = Duration::from_millis(1_500);

/// How long a nearby node may take to show that it still runs. Each restart after a power failure
/// at another address waits this long.
const ORIGINAL_DEADLINE: Duration = Duration::from_millis(500);

/// The deadline of each step. It is fixed and long, because all other deadlines rely on the result.
const DEADLINE: Duration = Duration::from_secs(5);

/// Runs a probe task for each peer until the node is dropped.
pub(crate) async fn probe_peers(node: Weak<Inner>) {
    let Some(mut server) = node.upgrade().map(|inner| inner.raft.server_metrics()) else { return };
    let mut probes = BTreeMap::new();
    loop {
        let Some(inner) = node.upgrade() else { return };
        let membership = Arc::clone(&server.borrow_and_update().membership_config);
        let log_time = inner.replica.with_state(State::now);
        inner.replica.clock.set_voters(inner.id, membership.voter_ids().collect(), log_time);
        let peers = membership.nodes().filter(|&(&id, _)| id != inner.id);
        let peers: Vec<_> = peers.map(|(&id, member)| (id, member.address.clone())).collect();
        probes.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            let start = || platform::spawn(probe_peer(node.clone(), peer.clone()));
            probes.entry(peer.clone()).or_insert_with(|| AbortOnDropHandle::new(start()));
        }
        drop(inner);
        if server.changed().await.is_err() {
            return;
        }
    }
}

async fn probe_peer(node: Weak<Inner>, (peer, address): (u64, String)) {
    let Some(mut leadership) = node.upgrade().map(|inner| inner.leadership.subscribe()) else {
        return;
    };
    let (mut client, mut retry_after, mut saving) = (None, RETRY_FIRST, None::<JoinHandle<()>>);
    let (mut followed, mut greeting) = (false, None::<AbortOnDropHandle<()>>);
    loop {
        let begun = Instant::now();
        let Some(inner) = node.upgrade() else { return };
        let leader = leadership.borrow_and_update().leader.as_ref().map(|&(id, _)| id);
        let (endpoint, network) = (inner.endpoint.clone(), inner.network.clone());
        let (replica, peers) = (Arc::clone(&inner.replica), Arc::clone(&inner.peers));
        let is_voter = inner.may_stand() && inner.other_voters().any(|(id, _)| id == peer);
        let (follows, probed) = (leader == Some(peer), Arc::clone(&inner.probed));
        let every = match (follows, leader == Some(inner.id)) {
            (true, _) => LEADER_PROBE_EVERY,
            (_, true) => FOLLOWER_PROBE_EVERY,
            _ => PROBE_EVERY,
        };
        // A silent peer must not keep this node alive.
        drop(inner);
        if !std::mem::replace(&mut followed, follows) && follows {
            probed.forget_silence(peer);
        }
        let quick = network.delays.for_probe(peer, LEADER_DEADLINE);
        let deadline = if follows { quick.min(DEADLINE) } else { DEADLINE };
        // Workers must be able to connect to the leader, which an open connection does not show.
        if client.as_ref().is_none_or(|it: &RpcClient| it.is_broken() || follows) {
            client = RpcClient::open(&address, &endpoint, Service::Forward, deadline).await.ok();
        }
        let started = Instant::now();
        let report = match &client {
            Some(client) => ask(client, peer, deadline).await,
            None => None,
        };
        let Some(VitalsReport { clock, is_agreed, sync, fitness, .. }) = report else {
            client = None;
            // A probe that began before the peer was elected says nothing about it as the leader.
            if follows || leadership.borrow().leader.as_ref().is_none_or(|&(id, _)| id != peer) {
                probed.note_silence(peer);
                node.upgrade().inspect(|inner| inner.judge_standing(peer));
            } else {
                continue;
            }
            // A new leader shows that the peer may be back.
            drop(tokio::time::timeout(retry_after.min(every), leadership.changed()).await);
            retry_after = (2 * retry_after).min(PROBE_EVERY);
            continue;
        };
        let round_trip = started.elapsed();
        probed.note_answer(peer, fitness.0);
        node.upgrade().inspect(|inner| inner.judge_standing(peer));
        network.delays.note_peer(peer, round_trip, sync);
        replica.clock.note_peer(peer, clock, is_agreed, round_trip, replica.with_state(State::now));
        // Neither a greeting that times out nor a stalled disk may delay the next probe.
        if is_voter && greeting.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            let (network, address) = (network.clone(), address.clone());
            let greet = async move { network.keep_ready(peer, &address).await };
            greeting = Some(AbortOnDropHandle::new(platform::spawn(greet)));
        }
        if saving.as_ref().is_none_or(JoinHandle::is_finished) {
            saving = Some(platform::spawn(async move { peers.save_floors().await }));
        }
        drop((network, replica));
        retry_after = RETRY_FIRST;
        tokio::time::sleep_until(begun + every).await;
    }
}

async fn ask(client: &RpcClient, peer: u64, deadline: Duration) -> Option<VitalsReport> {
    let response: Result<ForwardResponse, ProposeError> =
        client.call(&(0_u64, ForwardRequest::Vitals(())), deadline).await.ok()?;
    let Ok(ForwardResponse::Vitals(report)) = response else { return None };
    // Another node may have taken over the address of a dead member.
    (report.node == peer).then_some(report)
}

impl Inner {
    /// Records a peer's claim and returns this node's, or else the watermark that refutes it.
    pub(crate) async fn greet(&self, claim: PeerClaim) -> Result<PeerClaim, PeerWatermark> {
        if self.is_copy(claim).await {
            tracing::error!(node = claim.node, "refused a copy of a node that is running");
            return Err(claim.past.of_another_process());
        }
        self.peers.record_claim(claim).await.map(|()| self.peers.claim())
    }

    /// Whether a peer that claims a new start is a copy of a node that still runs. Recording such a
    /// claim would make the original look like the old copy.
    async fn is_copy(&self, claim: PeerClaim) -> bool {
        let is_other = |fitness: &Fitness| fitness.mark != claim.past.mark;
        let was_other = self.probed.report_of(claim.node).is_some_and(|(it, _)| is_other(&it));
        let member = self.member(claim.node).ok().filter(|_| was_other);
        let Some(MemberNode { address, .. }) = member else { return false };
        let deadline = self.delays.for_connection(claim.node, ORIGINAL_DEADLINE);
        let report = async {
            let opened = RpcClient::open(&address, &self.endpoint, Service::Forward, deadline);
            ask(&opened.await.ok()?, claim.node, deadline).await
        };
        let Some(report) = report.await else {
            self.probed.note_silence(claim.node);
            return false;
        };
        let is_copy = report.fitness.as_ref().is_some_and(is_other);
        self.probed.note_answer(claim.node, report.fitness.0);
        is_copy
    }
}
