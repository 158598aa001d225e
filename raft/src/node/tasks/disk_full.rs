//! Disk-full mode: a node without space steps aside, and recovers by itself when space returns.
//!
//! openraft rightly treats a failed write as fatal. So no write may fail for lack of space, and
//! work that needs space is held back before it reaches the disk:
//!
//! - A leader rejects proposals, and transfers leadership to a voter that has space. If there is
//!   none, it stays leader so that reads and leases still work.
//! - A follower rejects entries and snapshots, which the leader resends after a backoff. It still
//!   handles heartbeats and votes. It stands for election only if no other node takes over, because
//!   running tasks need a leader to renew their leases.
//! - Writes in progress fit into the margin that [`DiskPressure::Full`] leaves, plus the ballast
//!   file. If another process takes that too, the log writer, and so the node, waits for space
//!   ([`Storage::with_space`](crate::store::health::Storage::with_space)). Apply also waits,
//!   because sled cannot.
//!
//! Before that, at [`DiskPressure::Low`], a leader rejects only requests that start work.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_model::{Command, LogIndex, Request};
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::node::forward::{ForwardRequest, Forwarder};
use crate::node::tasks::pace::Pace;
use crate::node::{Inner, Node};
use crate::platform::disk_space::DiskPressure;
use crate::store::health::{POLL_INTERVAL, StorageState};
use crate::store::snapshot::SnapshotWriter;

/// Timeout for asking a voter whether it has space.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Timeout for the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a read waits for a full node to catch up. Missing entries will not arrive, but those
/// that the node has may be about to be applied.
const CATCH_UP_MAX: Duration = Duration::from_millis(200);

/// How long a full node leaves an election to the nodes that have space.
const STAND_AFTER: Duration = Duration::from_secs(1);

/// Monitors free disk space until the node is dropped.
pub(crate) async fn watch_disk_space(node: Weak<Inner>) {
    let Some(applied) = node.upgrade().map(|inner| inner.replica.applied.subscribe()) else {
        return;
    };
    let (mut previous, mut pace) = (StorageState::Ok, Pace::new(POLL_INTERVAL, applied));
    loop {
        let Some(inner) = node.upgrade() else { return };
        inner.storage.refresh_usage();
        inner.replica.history.secure_room();
        let status = inner.storage.status();
        let now = status.state;
        if now != previous {
            tracing::warn!(
                before = previous.as_str(),
                now = now.as_str(),
                free_mib = status.usage.bytes_free >> 20,
                total_mib = status.usage.bytes_total >> 20,
                "disk space level changed"
            );
            previous = now;
        }
        inner.step_down_if_full().await;
        drop(inner);
        if now != StorageState::Ok {
            pace.stay_alert();
        }
        pace.pause().await;
    }
}

impl Node {
    /// Like [`confirm_leadership`](Self::confirm_leadership), but does not wait until the entries
    /// of `term` itself are applied, which a full disk can prevent.
    ///
    /// # Errors
    ///
    /// If this node does not lead in `term`, or no quorum confirms that in time.
    pub async fn confirm_term(&self, term: u64, deadline: Duration) -> Result<(), ProposeError> {
        let until = Instant::now() + self.inner.delays.for_network(deadline);
        let point = self.inner.reads.point(until).await?;
        let known = self.inner.leadership.borrow();
        let leads = point.term == term && known.term == term && known.leads;
        if leads { Ok(()) } else { Err(ProposeError::NoLeader { leader: None }) }
    }
}

impl Inner {
    /// Whether entries can be stored.
    pub(crate) fn has_space(&self) -> bool {
        self.storage.pressure() > DiskPressure::Full
    }

    pub(crate) fn disk_full(&self) -> ProposeError {
        ProposeError::DiskFull { node: self.id }
    }

    /// Rejects `requests` if this node lacks the disk space to propose them.
    pub(crate) fn admit(&self, requests: &[Request]) -> Result<(), ProposeError> {
        let is_admitted = match self.storage.pressure() {
            DiskPressure::Ample => true,
            DiskPressure::Low => !requests.iter().any(starts_work),
            DiskPressure::Full => false,
        };
        if is_admitted {
            return Ok(());
        }
        // This node is not the leader, or is stepping down. The next leader may have space.
        let leads = self.leadership.borrow().leads;
        if !leads || self.is_stepping_down.load(Ordering::Acquire) {
            return Err(ProposeError::NoLeader { leader: None });
        }
        Err(self.disk_full())
    }

    /// Waits until `index` is applied on this node. Gives up early if the disk is full.
    pub(crate) async fn wait_applied(&self, index: LogIndex, until: Instant) -> bool {
        let until = if self.has_space() { until } else { until.min(Instant::now() + CATCH_UP_MAX) };
        self.replica.wait_applied(index, until).await
    }

    /// Whether there is space to install a received snapshot, which writes its history again.
    pub(crate) fn has_space_for(&self, snapshot: &SnapshotWriter) -> bool {
        let free = self.storage.status().usage.bytes_free;
        self.has_space() && 2 * snapshot.bytes() <= free
    }

    /// On a full disk, delays elections and transfers leadership to a voter with space.
    async fn step_down_if_full(&self) {
        let others = self.voters_by_progress();
        // A single voter must still elect itself, so that it can serve reads.
        let stand_after = STAND_AFTER + self.delays.lease();
        let is_needed = others.is_empty() || self.contact.age().is_none_or(|age| age > stand_after);
        let (config, may_stand) = (self.raft.runtime_config(), self.has_space() || is_needed);
        // Setting it wakes the core, even without a change.
        if config.is_elect_enabled() != may_stand {
            config.elect(may_stand);
        }
        if self.has_space() || !self.raft.is_leader() {
            self.is_stepping_down.store(false, Ordering::Release);
            return;
        }
        for (voter, address) in others {
            let until = Instant::now() + self.delays.for_network(REQUEST_TIMEOUT);
            let response = Forwarder::default()
                .call(&self.endpoint, &address, &ForwardRequest::Room, until)
                .await;
            if let Err(error) = response {
                tracing::debug!(voter, %error, "voter cannot take over leadership");
                continue;
            }
            self.is_stepping_down.store(true, Ordering::Release);
            let until = Instant::now() + self.delays.for_disks(TRANSFER_TIMEOUT);
            match self.transfer_as_leader(Some(voter), until).await {
                Ok(()) => tracing::warn!(voter, "disk is full; transferred leadership"),
                Err(error) => tracing::warn!(voter, %error, "could not transfer leadership"),
            }
            return;
        }
    }
}

/// Whether a request creates work, and so further writes later.
fn starts_work(request: &Request) -> bool {
    matches!(
        request.command,
        Command::StartRun(_)
            | Command::PutWorkflow(_)
            | Command::SetBundle(_)
            | Command::AdvanceSchedule(_)
            | Command::StartBackfill(_)
            | Command::AdvanceBackfill(_)
    )
}

#[cfg(test)]
mod tests {
    use quorate_model::BackfillId;
    use quorate_model::command::{AdvanceBackfill, AdvanceClock};

    use super::*;

    #[test]
    fn advancing_a_backfill_counts_as_starting_work() {
        let (backfill, given) = (BackfillId(1), Err(String::new()));
        let step = AdvanceBackfill { backfill, position: 0, given, repair: Default::default() };
        assert!(starts_work(&Command::AdvanceBackfill(step).into()));
        assert!(!starts_work(&Command::AdvanceClock(AdvanceClock {}).into()));
    }
}
