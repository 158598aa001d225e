//! Tells each node which runs are uploaded, so that no size limit deletes the only copies.
//!
//! The leader writes its progress to the store, and all nodes read it there. During an outage
//! their knowledge stops advancing, which is the safe direction.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_model::{LogIndex, RunId};
use quorate_runtime::bucket::{Bucket, PROGRESS};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::lock;
use crate::retention::Retainer;

/// The shortest time between two warnings in the server's log.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// All runs that last changed at or before log index `through` are uploaded, except for `pending`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) through: u64,
    pub(super) pending: BTreeSet<RunId>,
}

/// The values of a node's metrics. All zero without a store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UploadReport {
    pub(crate) pending_runs: u64,
    /// Since when the oldest of these runs has waited.
    pub(crate) oldest: Option<Instant>,
    pub(crate) bytes: u64,
    pub(crate) failures: u64,
}

#[derive(Debug, Default)]
struct Shared {
    /// `None` without a store.
    progress: Option<Progress>,
    report: UploadReport,
    warned: Option<Instant>,
}

/// A node's knowledge of uploads.
#[derive(Clone, Debug, Default)]
pub(crate) struct UploadStatus(Arc<Mutex<Shared>>);

impl UploadStatus {
    /// Returns whether a finished run may have files that are not uploaded yet.
    pub(crate) fn awaits(&self, run: RunId, changed: LogIndex) -> bool {
        let shared = lock(&self.0);
        shared
            .progress
            .as_ref()
            .is_some_and(|it| changed.0 > it.through || it.pending.contains(&run))
    }

    pub(crate) fn report(&self) -> UploadReport {
        lock(&self.0).report
    }

    pub(super) fn set_progress(&self, progress: Progress) {
        lock(&self.0).progress = Some(progress);
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut UploadReport)) {
        change(&mut lock(&self.0).report);
    }

    /// Counts a failure, and logs it unless another was logged recently.
    pub(super) fn fail(&self, action: &str, reason: &str) {
        let mut shared = lock(&self.0);
        shared.report.failures += 1;
        if shared.warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            shared.warned = Some(Instant::now());
            tracing::warn!(action, reason, "object store operation failed; retrying");
        }
    }
}

pub(super) fn key(retainer: &Retainer) -> String {
    format!("{}/{PROGRESS}", retainer.node().cluster())
}

/// Returns the time between two writes, and between two reads.
pub(super) fn period(retainer: &Retainer) -> Duration {
    retainer.interval().clamp(Duration::from_secs(1), Duration::from_secs(60))
}

/// Reads the progress periodically. This also reveals bad keys on a follower. Never returns.
pub(super) async fn follow(bucket: &Bucket, retainer: &Retainer) {
    loop {
        match bucket.get(&key(retainer)).await {
            Ok(found) => {
                let progress = found.and_then(|bytes| serde_json::from_slice(&bytes).ok());
                retainer.uploads.set_progress(progress.unwrap_or_default());
            }
            Err(failure) => retainer.uploads.fail("read the progress", failure.message()),
        }
        tokio::time::sleep(period(retainer)).await;
    }
}
