//! Keeps a learner from becoming a voter before it has the cluster's bundles.
//!
//! An upload is durable on a quorum of voters. Without this rule, replacing the voters one by one
//! could leave a bundle on none of them.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_model::BundleId;

use crate::codec::Service;
use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, ForwardResponse};
use crate::node::{Inner, Node};
use crate::platform;
use crate::store::bundles::BundleStore;
use crate::transport::rpc_client::RpcClient;

/// How long a learner may take to accept a connection, and then to list its bundles.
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

    /// Returns those of `learners` that have every listed bundle. A bundle that no member has does
    /// not count, because it would block every promotion.
    pub(crate) async fn with_all_bundles(&self, learners: BTreeSet<u64>) -> BTreeSet<u64> {
        if learners.is_empty() {
            return learners;
        }
        let mut needed: BTreeSet<BundleId> =
            self.replica.with_state(|state| state.bundles().keys().copied().collect());
        needed.retain(|&id| !self.bundles.is_lost(id));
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

    async fn bundles_of(&self, learner: u64) -> Option<BTreeSet<BundleId>> {
        let address = self.member(learner).ok()?.address;
        let client =
            RpcClient::open(&address, &self.endpoint, Service::Forward, PROBE_DEADLINE).await;
        let (client, request) = (client.ok()?, (0_u64, ForwardRequest::Bundles(())));
        let response =
            client.call::<_, Result<ForwardResponse, ProposeError>>(&request, PROBE_DEADLINE).await;
        let Ok(Ok(ForwardResponse::Bundles((node, stored)))) = response else { return None };
        // Another node may have taken over the address of a dead member.
        (node == learner).then_some(stored)
    }
}
