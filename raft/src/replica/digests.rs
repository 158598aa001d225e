//! Hashes of the state at fixed log intervals, which nodes compare to detect divergence.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::{FormatVersion, LogIndex, State};

use crate::platform;

/// Several digests are kept, because nodes reach the same index at different times.
const DIGESTS_KEPT: usize = 8;

/// Identifies comparable digests. Both the release and the CPU architecture affect the state's
/// memory layout, so both must match. During a rolling upgrade, a node of another kind counts as
/// not having responded.
pub(crate) fn digest_kind() -> String {
    let (version, arch) = (env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    format!("{version}, format {}, {arch}", FormatVersion::LATEST)
}

/// Recent digests of this node's state.
#[derive(Debug)]
pub(crate) struct Digests {
    /// The interval between digests, in entries.
    every: u64,
    /// The last index of the log replay at startup.
    replay_end: u64,
    /// Ordered by index, oldest first.
    kept: Mutex<VecDeque<(LogIndex, u64)>>,
    /// Whether a digest is being computed.
    is_busy: AtomicBool,
}

impl Digests {
    /// Creates an empty set for a node that replays its log up to `replay_end`.
    pub(crate) fn new(every: u64, replay_end: u64) -> Self {
        let (kept, is_busy) = (Mutex::default(), AtomicBool::new(false));
        Self { every: every.max(1), replay_end, kept, is_busy }
    }

    /// Whether to hash the state at `index`. During replay only the last interval is hashed,
    /// because an earlier divergence also shows there.
    pub(crate) fn is_due(&self, index: LogIndex) -> bool {
        index.0.is_multiple_of(self.every) && index.0.saturating_add(self.every) > self.replay_end
    }

    /// Hashes a copy of the state at `index` in the background. Does nothing if the previous
    /// digest is still being computed.
    pub(crate) fn make(self: &Arc<Self>, index: LogIndex, copy: impl FnOnce() -> State) {
        if self.is_busy.swap(true, Ordering::AcqRel) {
            return;
        }
        let (digests, state) = (Arc::clone(self), copy());
        platform::spawn(async move {
            if let Ok(digest) = platform::blocking(move || state.hash()).await {
                digests.note(index, digest);
            }
            digests.is_busy.store(false, Ordering::Release);
        });
    }

    /// Stores a digest, unless `index` already has one.
    pub(crate) fn note(&self, index: LogIndex, digest: u64) {
        let mut kept = self.kept();
        if kept.iter().all(|&(known, _)| known != index) {
            kept.push_back((index, digest));
        }
        while kept.len() > DIGESTS_KEPT {
            kept.pop_front();
        }
    }

    /// The digest at `index`, if this node computed it and still has it.
    pub(crate) fn of(&self, index: LogIndex) -> Option<u64> {
        self.kept().iter().find(|&&(known, _)| known == index).map(|&(_, digest)| digest)
    }

    pub(crate) fn newest(&self) -> Option<(LogIndex, u64)> {
        self.kept().iter().max().copied()
    }

    fn kept(&self) -> MutexGuard<'_, VecDeque<(LogIndex, u64)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: u64 = 16;

    #[test]
    fn only_the_last_digests_are_kept() {
        let digests = Digests::new(EVERY, 3 * EVERY + 1);
        for round in 1..=DIGESTS_KEPT as u64 + 1 {
            digests.note(LogIndex(round * EVERY), round);
        }
        assert_eq!(digests.of(LogIndex(EVERY)), None);
        assert_eq!(digests.of(LogIndex(2 * EVERY)), Some(2));
        let due: Vec<u64> = (0..=5 * EVERY).filter(|&at| digests.is_due(LogIndex(at))).collect();
        assert_eq!(due, [3 * EVERY, 4 * EVERY, 5 * EVERY], "replay skips earlier digests");
    }
}
