//! Background work on every node: fetch missing bundles, verify stored ones, delete unlisted ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use quorate_api::backend::BundleError;
use quorate_model::BundleId;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::Bundles;

/// How often to look for newly listed bundles. A request for one does not wait for this.
const POLL_EVERY: Duration = Duration::from_millis(250);

/// How often to list the disk, collect unlisted archives and verify one archive.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// How often to look for bundles that were removed from the state.
const RELEASE_EVERY: Duration = Duration::from_secs(2);

/// The first and the longest delay after a failed fetch. The delay doubles in between.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));

/// Timeout for confirming that the state is up to date.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// The state that the loop keeps between passes.
#[derive(Debug, Default)]
struct Progress {
    /// The archives that were on disk at the last sweep, or were fetched since.
    stored: BTreeSet<BundleId>,
    /// For each failed fetch: when to try again, and the delay before that time.
    retries: BTreeMap<BundleId, (Instant, Duration)>,
    /// The archive that the last sweep verified.
    verified: Option<BundleId>,
    /// The bundles that the state has listed, and whose archives were not released since.
    listed: BTreeSet<BundleId>,
    released: Option<Instant>,
}

impl Bundles {
    /// Keeps this node's archives in line with the state. Never returns.
    pub(crate) async fn synchronize(&self) {
        let stored = self.on_disk(|store| store.list()).await.unwrap_or_default();
        let mut progress = Progress { stored, listed: self.listed(), ..Progress::default() };
        let mut swept = Instant::now();
        loop {
            self.fetch_missing(&mut progress).await;
            tokio::time::sleep(POLL_EVERY).await;
            if let Err(error) = self.release_removed(&mut progress).await {
                warn!(%error, "could not delete removed bundles");
            }
            if swept.elapsed() >= SWEEP_EVERY {
                if let Err(error) = self.sweep(&mut progress).await {
                    warn!(%error, "could not check the stored bundles");
                }
                swept = Instant::now();
            }
        }
    }

    async fn fetch_missing(&self, progress: &mut Progress) {
        let Progress { stored, retries, .. } = progress;
        let missing: BTreeSet<BundleId> = self.node.with_state(|state| {
            state.bundles().keys().copied().filter(|id| !stored.contains(id)).collect()
        });
        retries.retain(|id, _| missing.contains(id));
        for id in missing {
            let retry = retries.get(&id).copied();
            if retry.is_some_and(|(at, _)| Instant::now() < at) {
                continue;
            }
            match self.get(id).await {
                Ok(_) => drop(stored.insert(id)),
                Err(error) => {
                    debug!(bundle = %id, %error, "could not fetch a bundle; will retry");
                    let delay = retry.map_or(BACKOFF.0, |(_, delay)| (2 * delay).min(BACKOFF.1));
                    retries.insert(id, (Instant::now() + delay, delay));
                }
            }
        }
    }

    /// Frees the space of the bundles that this node has seen removed from the state.
    async fn release_removed(&self, progress: &mut Progress) -> Result<(), BundleError> {
        if progress.released.is_some_and(|at| at.elapsed() < RELEASE_EVERY) {
            return Ok(());
        }
        progress.released = Some(Instant::now());
        progress.listed.extend(self.listed());
        let is_current = progress.listed.len() == self.listed().len();
        // A node that replays its log may see a removal that a later upload has undone.
        if is_current || self.node.catch_up(CATCH_UP_MAX).await.is_err() {
            return Ok(());
        }
        let listed = self.listed();
        let removed = &progress.listed - &listed;
        progress.stored.retain(|id| !removed.contains(id));
        let kept = self.on_disk(move |store| store.release(&removed)).await?;
        progress.listed = &listed | &kept;
        Ok(())
    }

    async fn sweep(&self, progress: &mut Progress) -> Result<(), BundleError> {
        // Verifying deletes a corrupt archive, which the listing below then finds missing.
        let after = progress.verified.map_or(Bound::Unbounded, Bound::Excluded);
        let next = progress.stored.range((after, Bound::Unbounded)).next();
        progress.verified = next.or_else(|| progress.stored.first()).copied();
        if let Some(id) = progress.verified {
            self.local(id).await?;
        }
        progress.stored = self.on_disk(|store| store.list()).await?;
        // A node that lags may hold an archive that the cluster has listed in the meantime.
        if progress.stored.is_empty() || self.node.catch_up(CATCH_UP_MAX).await.is_err() {
            return Ok(());
        }
        let listed = self.listed();
        let deleted = self.on_disk(move |store| store.collect(&listed, Instant::now())).await?;
        if deleted > 0 {
            info!(bundles = deleted, "deleted unused bundles");
        }
        Ok(())
    }
}
