//! Holds back the success of an attempt until its artifacts are on another node.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_raft::platform;
use tokio_util::sync::CancellationToken;

use super::{Host, MemoExtension};
use crate::outbox::{SavedResults, reported_dispatch};
use crate::replicator::DurableCopier;
use crate::workspace::AttemptDir;

/// How long the success may be only in memory. Most copies take less, and need no extra fsync.
const SAVE_AFTER: Duration = Duration::from_millis(250);

/// See the [module](self).
pub(super) struct Replication {
    copier: Arc<DurableCopier>,
    results: SavedResults,
}

impl Replication {
    /// Returns `None` if the attempt needs no copy.
    pub(super) fn of(extension: &MemoExtension, host: &Host) -> Option<Self> {
        extension
            .replicate_artifacts
            .then(|| Self { copier: Arc::clone(&host.copier), results: host.results.clone() })
    }

    /// Copies the artifacts, and keeps `success` on disk meanwhile.
    pub(super) async fn copy(
        self,
        place: &AttemptDir,
        success: ReportTask,
        interrupt: &CancellationToken,
    ) -> Result<(), String> {
        let dispatch = reported_dispatch(&success);
        let mut copy = pin!(self.copier.copy(dispatch, place, interrupt.cancelled()));
        if let Ok(copied) = tokio::time::timeout(SAVE_AFTER, &mut copy).await {
            return copied;
        }
        let (results, own) = (self.results.clone(), place.clone());
        let save = platform::blocking(move || {
            if let Err(error) = own.sync_artifacts().and_then(|()| results.save(success)) {
                tracing::warn!(%dispatch, %error, "cannot save a result; keeping it in memory");
            }
        });
        let (copied, _) = tokio::join!(copy, save);
        self.results.remove(dispatch.task, dispatch.token);
        copied
    }
}
