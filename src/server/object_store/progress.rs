//! Tells each node which runs are uploaded, so that no size limit deletes the only copies.
//!
//! The leader writes its progress to the store, and all nodes read it there. During an outage
//! their knowledge stops advancing, which is the safe direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_model::{LogIndex, RunId};
use quorate_runtime::bucket::{Bucket, PROGRESS};
use quorate_runtime::http::failure::Failure;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::lock;
use crate::retention::Retainer;

/// The shortest time between two warnings in the server's log.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// The longest time between two reads, and so until an outage shows.
const READ_EVERY_MAX: Duration = Duration::from_secs(10);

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
    /// Whether the last read or write of the progress has failed.
    pub(crate) is_down: bool,
}

/// An access to the progress, which also shows whether the store works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read,
    Write,
}

#[derive(Debug, Default)]
struct Shared {
    /// `None` without a store.
    progress: Option<Progress>,
    report: UploadReport,
    warned: Option<Instant>,
    /// The cause, for each kind of access whose last try has failed.
    problems: BTreeMap<Access, String>,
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
        let shared = lock(&self.0);
        UploadReport { is_down: !shared.problems.is_empty(), ..shared.report }
    }

    /// Returns why this node cannot use the store.
    pub(crate) fn problem(&self) -> Option<String> {
        lock(&self.0).problems.values().next().cloned()
    }

    /// Records the result of an access.
    pub(super) fn note(&self, access: Access, failure: Option<&Failure>) {
        let Some(failure) = failure else { return drop(lock(&self.0).problems.remove(&access)) };
        lock(&self.0).problems.insert(access, failure.message().to_owned());
        let action =
            if access == Access::Read { "read the progress" } else { "write the progress" };
        self.fail(action, failure.message());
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

/// Returns the time between two writes.
pub(super) fn period(retainer: &Retainer) -> Duration {
    retainer.interval().clamp(Duration::from_secs(1), Duration::from_secs(60))
}

/// Reads the progress periodically. This also reveals bad keys on a follower. Never returns.
pub(super) async fn follow(bucket: &Bucket, retainer: &Retainer) {
    loop {
        let found = bucket.get(&key(retainer)).await;
        retainer.uploads.note(Access::Read, found.as_ref().err());
        if let Ok(found) = found {
            let progress = found.and_then(|bytes| serde_json::from_slice(&bytes).ok());
            retainer.uploads.set_progress(progress.unwrap_or_default());
        }
        tokio::time::sleep(period(retainer).min(READ_EVERY_MAX)).await;
    }
}
