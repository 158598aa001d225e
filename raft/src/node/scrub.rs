//! Reads the history, the snapshots and the bundles, to find damage while it can still be repaired.

use std::io;
use std::sync::atomic::Ordering;

use crate::node::Node;
use crate::replica::state_machine::Replica;
use crate::store::snapshot::SnapshotReader;

impl Node {
    /// Verifies this node's history, snapshots and bundles, and starts their repair. Passes the size
    /// of each read to `pace`, and stops when that returns `false`. Blocks.
    pub fn scrub(&self, pace: &mut dyn FnMut(u64) -> bool) {
        self.history().scrub(pace);
        if let Err(error) = scrub_snapshots(&self.inner.replica, pace) {
            tracing::warn!(%error, "could not verify the snapshots");
        }
        for id in self.with_state(|state| state.bundles().keys().copied().collect::<Vec<_>>()) {
            // Opening deletes a damaged bundle, and the server fetches missing ones.
            let size =
                self.bundles().open(id).and_then(|file| file.map(|it| it.metadata()).transpose());
            let size = size.inspect_err(
                |error| tracing::warn!(%error, bundle = %id, "could not verify a bundle"),
            );
            if !pace(size.ok().flatten().map_or(0, |found| found.len())) {
                return;
            }
        }
    }
}

/// The state in memory replaces a damaged snapshot. The file stays until a newer one is verified.
fn scrub_snapshots(replica: &Replica, pace: &mut dyn FnMut(u64) -> bool) -> io::Result<()> {
    let current = replica.current().as_ref().and_then(|(meta, _)| meta.last_log_id);
    let mut newest_intact = None;
    for (index, file) in replica.snapshots.list()? {
        match SnapshotReader::open(&file).and_then(|reader| reader.verify(pace)) {
            Ok(false) => return Ok(()),
            Ok(true) => newest_intact = newest_intact.or(Some(index.0)),
            Err(error) => {
                tracing::error!(file = %file.path().display(), %error, "a snapshot is damaged");
                replica.needs_snapshot.store(true, Ordering::Relaxed);
                if newest_intact > Some(index.0) {
                    replica.snapshots.delete(index)?;
                }
            }
        }
    }
    replica.needs_snapshot.fetch_or(newest_intact < current.map(|id| id.index), Ordering::Relaxed);
    Ok(())
}
