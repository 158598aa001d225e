//! Splits the archives of older workflow versions, so that they share their unchanged parts.
//!
//! The archive of a latest version stays whole, because it is read often and opens faster. A quota
//! counts shared bytes once, so the whole archives of a namespace must fit in that quota too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::backend::BundleError;
use quorate_model::{BundleId, State};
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
        if self.node.with_state(|state| state.bundles().len() < 2) {
            return Ok(());
        }
        let whole = self.on_disk(|store| store.list_whole()).await?;
        let disk = self.node.status().storage.usage.bytes_total;
        let chosen = self.node.with_state(|state| {
            let old = superseded(state, whole.clone());
            &beyond_quota(state, &(&whole - &old), disk) | &old
        });
        for id in chosen {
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

/// Returns the oldest archives among `ids` that exceed the limit of their namespace at full size.
fn beyond_quota(state: &State, ids: &BTreeSet<BundleId>, disk: u64) -> BTreeSet<BundleId> {
    let limits = state.namespaces().filter_map(|(name, record)| {
        let share = (!name.is_default() && disk > 0).then_some(disk / 10);
        Some((record.created.index, record.quotas.stored_bytes.or(share)?))
    });
    let mut room: BTreeMap<_, _> = limits.collect();
    let mut whole: Vec<_> = ids.iter().filter_map(|id| state.bundles().get_key_value(id)).collect();
    whole.sort_by_key(|(_, bundle)| bundle.created_at);
    let mut beyond = BTreeSet::new();
    for (&id, bundle) in whole.into_iter().rev() {
        match room.get_mut(&*bundle.uploader) {
            Some(left) if *left >= bundle.bytes => *left -= bundle.bytes,
            Some(_) => beyond.extend([id]),
            None => {}
        }
    }
    beyond
}
