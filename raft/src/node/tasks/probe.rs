//! Probes every other member for its round trip, its fsync time and its clock.
//!
//! Between voters, a probe also repeats the greeting of the connection for votes. That keeps the
//! connection ready for an election, and keeps each node's watermark of the other current.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::{FormatVersion, State};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::codec::Service;
use crate::error::ProposeError;
use crate::node::Inner;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::node::vitals::VitalsReport;
use crate::platform;
use crate::transport::rpc_client::RpcClient;

/// The interval between probes. After a failure, it starts lower and doubles.
const PROBE_EVERY: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_millis(125);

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
    let (mut client, mut retry_after) = (None, RETRY_FIRST);
    loop {
        let Some(inner) = node.upgrade() else { return };
        leadership.mark_unchanged();
        let (endpoint, network) = (inner.endpoint.clone(), inner.network.clone());
        let (replica, peers) = (Arc::clone(&inner.replica), Arc::clone(&inner.peers));
        let is_voter = inner.may_stand() && inner.other_voters().any(|(id, _)| id == peer);
        // A silent peer must not keep this node alive.
        drop(inner);
        if client.as_ref().is_none_or(RpcClient::is_broken) {
            client = RpcClient::open(&address, &endpoint, Service::Forward, DEADLINE).await.ok();
        }
        let started = Instant::now();
        let report = match &client {
            Some(client) => ask(client, peer).await,
            None => None,
        };
        let Some(VitalsReport { clock, is_agreed, sync, .. }) = report else {
            client = None;
            // A new leader shows that the peer may be back.
            drop(tokio::time::timeout(retry_after, leadership.changed()).await);
            retry_after = (2 * retry_after).min(PROBE_EVERY);
            continue;
        };
        let round_trip = started.elapsed();
        network.delays.note_peer(peer, round_trip, sync);
        replica.clock.note_peer(peer, clock, is_agreed, round_trip, replica.with_state(State::now));
        if is_voter {
            network.keep_ready(peer, &address).await;
        }
        peers.save_floors().await;
        drop((network, replica, peers));
        retry_after = RETRY_FIRST;
        tokio::time::sleep(PROBE_EVERY).await;
    }
}

async fn ask(client: &RpcClient, peer: u64) -> Option<VitalsReport> {
    let is_current = client.format() >= FormatVersion::V4;
    let request = if is_current { ForwardRequest::Vitals(()) } else { ForwardRequest::Clock };
    let response: Result<ForwardResponse, ProposeError> =
        client.call(&(0_u64, request), DEADLINE).await.ok()?;
    if let Ok(ForwardResponse::Clock(clock)) = response {
        return Some(VitalsReport { node: peer, clock, is_agreed: false, sync: None });
    }
    let Ok(ForwardResponse::Vitals(report)) = response else { return None };
    // Another node may have taken over the address of a dead member.
    (report.node == peer).then_some(report)
}
