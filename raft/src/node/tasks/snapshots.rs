//! Decides when to take a snapshot, and which snapshots and log entries to delete.
//!
//! Regular snapshots are far apart, and several are kept so that the log reaches back far enough.
//! Between them, a busy node takes checkpoints to bound the replay at its next start. A checkpoint
//! is an ordinary snapshot file that is deleted as soon as a newer snapshot exists. One that
//! survives a restart counts as a regular snapshot.
//!
//! An upgrade can shrink the state. The node then takes two snapshots at once, so that it needs the
//! large old ones neither for a restart nor as a fallback.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::command::AdvanceClock;
use quorate_model::{Command, FormatVersion, LogIndex, State};
use tokio::time::Instant;

use crate::node::{Inner, Node};
use crate::platform;
use crate::replica::state_machine::Totals;

/// An idle node takes a snapshot at this fraction of the usual entry or byte threshold.
const IDLE_DIVISOR: u64 = 4;

/// A busy node waits until the new entries are as large as its last snapshot, but for at most this
/// multiple of the byte threshold. Otherwise a large state would be rewritten for small changes.
const LARGE_STATE_FACTOR: u64 = 4;

/// How long a round waits for the entry that separates two snapshots.
const PROPOSE_WITHIN: Duration = Duration::from_secs(1);

/// How long a node must see little traffic to count as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// This many entries or bytes between two rounds count as busy. Bytes matter because one entry can
/// hold many requests.
const BUSY_ENTRIES: u64 = 10;
const BUSY_BYTES: u64 = 16 * 1024;

/// A checkpoint is due after this many requests and events, which take about half a second to
/// replay.
const CHECKPOINT_STEPS: u64 = 100_000;

/// With a large state, a checkpoint waits for one request or event per this many bytes of the last
/// snapshot. That keeps its cost a small share of the work that it saves.
const CHECKPOINT_BYTES_PER_STEP: u64 = 256;

/// The state that snapshot maintenance keeps between rounds.
#[derive(Debug)]
pub(super) struct Snapshots {
    /// How many entries must stay readable, and the entries between regular snapshots.
    look_back: u64,
    /// The same two limits in bytes of entries. The limit that is reached first applies.
    after_bytes: u64,
    /// The index of the newest snapshot, and of the newest regular one with the bytes applied then.
    newest: u64,
    regular: (u64, u64),
    /// Whether the snapshot that was requested last is a checkpoint.
    wants_checkpoint: bool,
    /// The applied index and bytes in the last round, and when the node was last busy.
    seen: (u64, u64),
    busy_at: Option<Instant>,
    /// The cluster version for which no large outdated snapshots remain.
    settled_format: FormatVersion,
}

/// The position of a node in its log.
#[derive(Clone, Copy, Debug)]
struct Position {
    applied: u64,
    totals: Totals,
    /// The totals when the newest snapshot was started, and its size.
    at_snapshot: Totals,
    snapshot_bytes: u64,
}

impl Snapshots {
    pub(super) fn new(look_back: u64, after_bytes: u64) -> Self {
        Self {
            look_back,
            after_bytes,
            newest: 0,
            regular: (0, 0),
            wants_checkpoint: false,
            seen: (0, 0),
            busy_at: None,
            settled_format: FormatVersion::V1,
        }
    }

    /// Runs one round.
    pub(super) async fn run(&mut self, inner: &Arc<Inner>) {
        let replica = &inner.replica;
        let newest = inner.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
        let (totals, at_snapshot) = replica.totals();
        if newest > self.newest {
            let obsolete = self.note_snapshot(newest, at_snapshot);
            let large =
                inner.log().ok().and_then(|log| log.entries_holding(self.after_bytes, newest));
            purge_log(inner, obsolete, self.look_back.min(large.unwrap_or(u64::MAX))).await;
        }
        let format = replica.cluster_version();
        if format > self.settled_format && replica.damage.get().is_none() {
            return self.replace_outdated(inner, format).await;
        }
        let applied = replica.applied.borrow().0;
        let snapshot_bytes = replica.snapshot_bytes();
        let position = Position { applied, totals, at_snapshot, snapshot_bytes };
        let is_needed = replica.needs_snapshot.swap(false, Ordering::Relaxed);
        self.wants_checkpoint &= !is_needed;
        if is_needed || self.is_due(position, Instant::now()) || replica.damage.get().is_some() {
            // If the core is gone, the node stops anyway.
            let _ = inner.raft.trigger().snapshot().await;
        }
    }

    /// Takes one step toward replacing the large snapshots of formats before `format`.
    async fn replace_outdated(&mut self, inner: &Arc<Inner>, format: FormatVersion) {
        if inner.replica.with_state(State::is_packing_versions) {
            return;
        }
        let snapshots = inner.replica.snapshots.clone();
        let is_outdated = platform::blocking(move || snapshots.is_outdated(format)).await;
        if !matches!(is_outdated, Ok(Ok(true))) {
            self.settled_format = format;
            return;
        }
        self.wants_checkpoint = false;
        let applied = inner.replica.applied.borrow().0;
        // The next round repeats a step that fails.
        if applied > self.newest {
            let _ = inner.raft.trigger().snapshot().await;
        } else {
            // Two snapshots need different indexes, and an idle cluster writes no entries.
            let node = Node { inner: Arc::clone(inner) };
            let _ =
                node.propose(Command::AdvanceClock(AdvanceClock {}).into(), PROPOSE_WITHIN).await;
        }
    }

    /// Records a new snapshot. Returns the checkpoint that it replaces.
    fn note_snapshot(&mut self, index: u64, at_snapshot: Totals) -> Option<LogIndex> {
        let obsolete = (self.newest > self.regular.0).then_some(LogIndex(self.newest));
        self.newest = index;
        if !std::mem::take(&mut self.wants_checkpoint) {
            self.regular = (index, at_snapshot.bytes);
        }
        obsolete
    }

    /// Whether to take a snapshot of either kind.
    fn is_due(&mut self, position: Position, now: Instant) -> bool {
        let Position { applied, totals, at_snapshot, snapshot_bytes } = position;
        let entries = applied.saturating_sub(self.regular.0);
        let bytes = totals.bytes.saturating_sub(self.regular.1);
        let is_long =
            entries > self.look_back / IDLE_DIVISOR || bytes > self.after_bytes / IDLE_DIVISOR;
        let is_idle = self.is_idle(applied, totals.bytes, now);
        // Without a checkpoint, openraft itself counts the entries.
        let is_overdue = self.newest > self.regular.0 && entries >= self.look_back;
        let bytes_max = snapshot_bytes
            .clamp(self.after_bytes, self.after_bytes.saturating_mul(LARGE_STATE_FACTOR));
        if is_overdue || bytes > bytes_max || (is_idle && is_long) {
            self.wants_checkpoint = false;
            if applied <= self.newest {
                // Nothing has changed since the newest snapshot, so keep that one.
                self.regular = (self.newest, totals.bytes);
            }
            return applied > self.newest;
        }
        let steps_max = CHECKPOINT_STEPS.max(snapshot_bytes / CHECKPOINT_BYTES_PER_STEP);
        let is_due = totals.steps.saturating_sub(at_snapshot.steps) > steps_max;
        self.wants_checkpoint |= is_due;
        is_due
    }

    /// Records the current progress, and returns whether the node is idle.
    fn is_idle(&mut self, applied: u64, bytes: u64, now: Instant) -> bool {
        if applied >= self.seen.0.saturating_add(BUSY_ENTRIES)
            || bytes >= self.seen.1.saturating_add(BUSY_BYTES)
        {
            self.busy_at = Some(now);
        }
        self.seen = (applied, bytes);
        self.busy_at.is_none_or(|at| now.duration_since(at) >= IDLE_AFTER)
    }
}

/// Purges the log up to the oldest retained snapshot. That snapshot and the remaining log rebuild
/// the state if a newer snapshot is damaged. The history is durable up to every snapshot.
async fn purge_log(inner: &Inner, checkpoint: Option<LogIndex>, look_back: u64) {
    let snapshots = inner.replica.snapshots.clone();
    let retain = move || {
        checkpoint.map_or(Ok(()), |index| snapshots.delete(index))?;
        snapshots.retain(look_back)
    };
    match platform::blocking(retain).await {
        Ok(Ok(Some(oldest))) => {
            tracing::info!(upto = oldest.0, "purging the log");
            // If the core is gone, the node stops anyway.
            let _ = inner.raft.trigger().purge_log(oldest.0).await;
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::warn!(%error, "could not remove old snapshots"),
        Err(error) => tracing::warn!(%error, "could not remove old snapshots"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies entries of 100 requests and events. Returns the snapshots that are kept, and the
    /// most work that a restart would have replayed.
    fn simulate(entries: u64, snapshot_bytes: u64) -> (Vec<u64>, u64) {
        let (mut snapshots, now) = (Snapshots::new(10_000, u64::MAX), Instant::now());
        let (mut kept, mut at_snapshot, mut replay_max) = (Vec::new(), Totals::default(), 0);
        for applied in (100..=entries).step_by(100) {
            let totals = Totals { bytes: applied * 1_000, steps: applied * 100 };
            replay_max = replay_max.max(totals.steps - at_snapshot.steps);
            if snapshots.is_due(Position { applied, totals, at_snapshot, snapshot_bytes }, now) {
                at_snapshot = totals;
                let obsolete = snapshots.note_snapshot(applied, at_snapshot);
                kept.retain(|&index| Some(LogIndex(index)) != obsolete);
                kept.push(applied);
            }
        }
        (kept, replay_max)
    }

    #[test]
    fn checkpoints_bound_the_replay_and_only_the_newest_is_kept() {
        assert_eq!(simulate(23_000, 0), (vec![10_000, 20_000, 22_200], 110_000));
    }

    #[test]
    fn an_idle_node_keeps_a_checkpoint_that_is_up_to_date() {
        let (mut snapshots, now) = (Snapshots::new(10_000, u64::MAX), Instant::now());
        let (totals, at_snapshot) = (Totals { bytes: 1, steps: 300_000 }, Totals::default());
        let busy = Position { applied: 3_000, totals, at_snapshot, snapshot_bytes: 0 };
        assert!(snapshots.is_due(busy, now));
        snapshots.note_snapshot(3_000, totals);
        assert!(!snapshots.is_due(Position { at_snapshot: totals, ..busy }, now + IDLE_AFTER));
        assert_eq!(snapshots.note_snapshot(4_000, totals), None);
    }

    #[test]
    fn a_large_state_takes_fewer_checkpoints() {
        assert_eq!(simulate(9_000, 400_000 * CHECKPOINT_BYTES_PER_STEP), (vec![8_200], 410_000));
    }
}
