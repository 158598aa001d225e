//! Splits the archives of older workflow versions, so that they share their unchanged parts.
//!
//! The archive of a latest version stays whole, because it is read often and opens faster.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::backend::BundleError;
use quorate_model::{BundleId, FormatVersion, State};
use tracing::warn;

use super::Bundles;

/// How often to look for archives to split.
const CHECK_EVERY: Duration = Duration::from_secs(3);

/// The delay after a failure, such as a full disk.
const RETRY_AFTER: Duration = Duration::from_secs(300);

/// A smaller archive has too few chunks to share.
const BYTES_MIN: u64 = 128 * 1024;

impl Bundles {
    /// Splits archives in the background. Never returns.
    pub(crate) async fn compact(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(error) = self.split_superseded().await {
                warn!(%error, "could not compact the stored bundles; will retry");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }

    async fn split_superseded(&self) -> Result<(), BundleError> {
        // Below version 3, the node may go back to a release that reads only whole archives.
        let can_share = |state: &State| {
            state.cluster_version() >= FormatVersion::V3 && state.bundles().len() > 1
        };
        if !self.node.with_state(can_share) {
            return Ok(());
        }
        let whole = self.on_disk(|store| store.list_whole()).await?;
        for id in self.node.with_state(|state| superseded(state, whole)) {
            self.on_disk(move |store| store.split(id)).await?;
        }
        Ok(())
    }
}

/// Returns the large archives among `ids` that were used, but belong to no latest version.
fn superseded(state: &State, mut ids: BTreeSet<BundleId>) -> BTreeSet<BundleId> {
    ids.retain(|id| {
        state.bundles().get(id).is_some_and(|it| it.bytes >= BYTES_MIN && it.last_used.is_some())
    });
    for workflow in state.workflows().values() {
        if ids.is_empty() {
            break;
        }
        if let Some(id) = state.definition(workflow.latest().1.definition).bundle.0 {
            ids.remove(&id);
        }
    }
    ids
}
