//! Keeps a learner from becoming a voter before it has the cluster's bundles.
//!
//! An upload is durable on a quorum of voters. Without this rule, replacing the voters one by one
//! could leave a bundle on none of them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::BundleId;

use crate::codec::Service;
use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::node::{Inner, Node};
use crate::platform;
use crate::store::bundles::BundleStore;
use crate::transport::rpc_client::RpcClient;

/// How long a member may take to accept a connection, and then to list its bundles.
const PROBE_DEADLINE: Duration = Duration::from_secs(1);

impl Node {
    /// The archives on this node. The caller fills the store; see [`BundleStore`].
    #[must_use]
    pub fn bundles(&self) -> &BundleStore {
        &self.inner.bundles
    }
}

impl Inner {
    /// Lists the archives on this node's disk.
    pub(crate) async fn stored_bundles(&self) -> Result<BTreeSet<BundleId>, ProposeError> {
        let store = self.bundles.clone();
        let stored = platform::blocking(move || store.list()).await;
        let failed = |error| ProposeError::Membership(format!("could not list bundles: {error}"));
        stored.map_err(|_| ProposeError::Stopping)?.map_err(failed)
    }

    /// Returns those of `learners` that have every needed bundle.
    pub(crate) async fn with_all_bundles(&self, learners: BTreeSet<u64>) -> BTreeSet<u64> {
        if learners.is_empty() {
            return learners;
        }
        let needed = self.needed_bundles();
        if needed.is_empty() {
            return learners;
        }
        let mut ready = BTreeSet::new();
        for learner in learners {
            if self.bundles_of(learner).await.is_some_and(|stored| needed.is_subset(&stored)) {
                ready.insert(learner);
            }
        }
        ready
    }

    /// Whether every needed bundle is on `successor` and on a majority of `voters`.
    pub(crate) async fn are_bundles_durable(&self, successor: u64, voters: &BTreeSet<u64>) -> bool {
        let needed = self.needed_bundles();
        if needed.is_empty() {
            return true;
        }
        if !self.bundles_of(successor).await.is_some_and(|stored| needed.is_subset(&stored)) {
            return false;
        }
        let stored = join_all(voters.iter().map(|&voter| self.bundles_of(voter))).await;
        let copies =
            |id: &BundleId| stored.iter().flatten().filter(|stored| stored.contains(id)).count();
        needed.iter().all(|id| copies(id) > voters.len() / 2)
    }

    /// The listed bundles. One that no member has does not count, because it would block every
    /// promotion.
    fn needed_bundles(&self) -> BTreeSet<BundleId> {
        let mut needed: BTreeSet<BundleId> =
            self.replica.with_state(|state| state.bundles().keys().copied().collect());
        needed.retain(|&id| !self.bundles.is_lost(id));
        needed
    }

    async fn bundles_of(&self, member: u64) -> Option<BTreeSet<BundleId>> {
        if member == self.id {
            return self.stored_bundles().await.ok();
        }
        let address = self.member(member).ok()?.address;
        let deadline = self.delays.for_network(PROBE_DEADLINE);
        let client = RpcClient::open(&address, &self.endpoint, Service::Forward, deadline).await;
        let (client, request) = (client.ok()?, (0_u64, ForwardRequest::Bundles(())));
        let response =
            client.call::<_, Result<ForwardResponse, ProposeError>>(&request, deadline).await;
        let Ok(Ok(ForwardResponse::Bundles((node, stored)))) = response else { return None };
        // Another node may have taken over the address of a dead member.
        (node == member).then_some(stored)
    }
}
