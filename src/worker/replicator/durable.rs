//! Makes the artifacts that a later task takes durable, before their attempt is reported.
//!
//! The attempt counts as running meanwhile. If the agent exits, the keeper hands the finished
//! attempt to the next agent, which starts again.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::Dispatch;
use quorate_raft::platform;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{PeerSet, ReplicationError};
use crate::disk_fault::{Fault, is_of_disk, patiently};
use crate::lease_handle::LeaseHandle;
use crate::servers::Servers;
use crate::sys;
use crate::workspace::directory::AttemptDir;

/// How long to retry before the attempt fails. It covers the restart of a node.
const PATIENCE: Duration = Duration::from_secs(300);

/// The first pause between rounds. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(50);

const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a copy may continue after an interruption.
const LAST_CHANCE: Duration = Duration::from_secs(2);

/// See the [module](self).
pub(crate) struct DurableCopier {
    /// Where to ask for other nodes.
    pub(crate) servers: Arc<dyn Servers>,
    /// The node in this process, if any. It shares this disk, so it receives no copies.
    pub(crate) node: Option<u64>,
    /// Whether this disk goes with the process, so that the files here are never enough.
    pub(crate) is_ephemeral: bool,
    /// Tells whether the cluster can be reached.
    pub(crate) lease_handle: Arc<LeaseHandle>,
}

impl DurableCopier {
    /// Fsyncs an attempt's files here, and on another node if the cluster has one. Cancel-safe.
    ///
    /// After `interrupt`, the files of a permanent worker are enough, and the background replication
    /// copies them later. To wait any longer would get the attempt declared lost.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the files cannot be read, or no node accepts them in time.
    pub(crate) async fn copy(
        &self,
        dispatch: Dispatch,
        place: &AttemptDir,
        interrupt: impl Future<Output = ()>,
    ) -> Result<(), String> {
        // Simulated servers store no copies. The marker is from an earlier agent.
        if platform::simulated().is_some() || place.copied().exists() {
            return Ok(());
        }
        let sync = || {
            let own = place.clone();
            let synced = platform::blocking(move || own.sync_artifacts());
            async { synced.await.map_err(io::Error::other).flatten().map_err(|it| unreadable(&it)) }
        };
        patiently(&CancellationToken::new(), sync).await?;
        let given_up = async {
            interrupt.await;
            tokio::time::sleep(LAST_CHANCE).await;
            tracing::warn!(%dispatch, "reporting a success whose artifacts have no copy yet");
        };
        tokio::select! {
            biased;
            sent = self.send_until_taken(dispatch, place) => sent,
            () = given_up, if !self.is_ephemeral => Ok(()),
        }
    }

    async fn send_until_taken(&self, dispatch: Dispatch, place: &AttemptDir) -> Result<(), String> {
        let (mut deadline, mut pause) = (None, PAUSE_MIN);
        loop {
            let reason = match self.send(dispatch, place).await {
                Ok(()) => return Ok(()),
                Err(ReplicationError::Unreadable(error)) if is_of_disk(&error) => error.to_string(),
                Err(ReplicationError::Unreadable(error)) => return Err(unreadable(&error).reason),
                Err(ReplicationError::Refused(reason)) => reason,
                Err(error @ ReplicationError::Foreign) => error.to_string(),
            };
            if deadline.is_none() {
                tracing::warn!(%dispatch, reason, "cannot replicate artifacts; will retry");
            }
            // An outage must not fail work that is done, unless the worker has to leave some time.
            if !self.is_ephemeral && self.lease_handle.held(sys::boottime()).is_none() {
                deadline = Some(Instant::now() + PATIENCE);
            }
            if *deadline.get_or_insert_with(|| Instant::now() + PATIENCE) < Instant::now() {
                return Err(format!(
                    "the artifacts need a second copy, but no other node took one: {reason}; \
                     check `quorate cluster health` and the free disk space"
                ));
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    async fn send(&self, dispatch: Dispatch, place: &AttemptDir) -> Result<(), ReplicationError> {
        let others = PeerSet::find(&*self.servers, self.node).await;
        let mut others = others.map_err(ReplicationError::Refused)?;
        if others.nodes.is_empty() {
            return Ok(());
        }
        others.is_durable = true;
        others.deliver(dispatch.task, dispatch.attempt, place.clone()).await?;
        // Without the marker, the files are merely sent again in the background.
        let _ = File::create(place.copied());
        Ok(())
    }
}

fn unreadable(error: &io::Error) -> Fault {
    Fault::new("cannot save artifacts", error)
}
