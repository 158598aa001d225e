//! The unique bytes of each namespace's bundles, which count toward its quota.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::backend::BundleError;
use quorate_model::{BundleId, LogIndex, Namespace};
use quorate_raft::{IncomingBundle, platform};

use super::Bundles;

const COUNT_EVERY: Duration = Duration::from_secs(1);

type Sizes = BTreeMap<BundleId, u64>;

impl Bundles {
    /// Returns the entry that created a namespace, and its bundles.
    fn owned_by(&self, name: &Namespace) -> Option<(LogIndex, Sizes)> {
        self.node.with_state(|state| {
            let owner = state.namespace(name.as_str())?.created.index;
            let own = state.bundles().iter().filter(|(_, it)| *it.uploader == owner);
            Some((owner, own.map(|(&id, it)| (id, it.bytes)).collect()))
        })
    }

    /// Counts the bundles of a namespace, together with a stored one that is not listed yet.
    pub(crate) async fn unique_bytes(
        &self,
        name: &Namespace,
        unlisted: Option<BundleId>,
    ) -> Result<u64, BundleError> {
        let Some((owner, listed)) = self.owned_by(name) else { return Ok(0) };
        self.on_disk(move |store| match unlisted {
            Some(id) => store.unique_bytes_with(owner, &listed, id, None),
            None => Ok(store.unique_bytes(owner, &listed)),
        })
        .await
    }

    /// Deletes an upload with which a namespace would exceed its quota, and returns any other.
    pub(super) async fn admit(
        &self,
        incoming: IncomingBundle,
        quota: Option<(Namespace, u64)>,
    ) -> Result<Option<IncomingBundle>, BundleError> {
        let tight = quota
            .and_then(|(name, most)| Some((self.owned_by(&name)?, most)))
            .filter(|((_, listed), most)| listed.values().sum::<u64>() + incoming.bytes() > *most);
        let Some(((owner, listed), most)) = tight else { return Ok(Some(incoming)) };
        self.on_disk(move |store| {
            let used = store.unique_bytes_with(owner, &listed, incoming.id(), Some(&incoming))?;
            Ok((used <= most).then_some(incoming))
        })
        .await
    }

    /// Keeps the counts current for alerts and metrics. Never returns.
    pub(crate) async fn count(&self) {
        let mut had_any = false;
        loop {
            let mut all = BTreeMap::<LogIndex, Sizes>::new();
            self.node.with_state(|state| {
                for (&id, bundle) in state.bundles() {
                    all.entry(*bundle.uploader).or_default().insert(id, bundle.bytes);
                }
            });
            if std::mem::replace(&mut had_any, !all.is_empty()) || had_any {
                let store = self.node.bundles().clone();
                // This fails only while the node stops.
                drop(platform::blocking(move || store.recount(&all)).await);
            }
            tokio::time::sleep(COUNT_EVERY).await;
        }
    }
}
