//! Tracks what followers have acknowledged to this leader, to detect a follower that lost entries.
//!
//! A data directory restored from an old copy is self-consistent, so its node cannot detect the
//! loss. The leader that received the acknowledgements can.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::types::Vote;

/// The last index that each node has acknowledged, with the vote of the leader at that time.
///
/// Entries are never truncated under the same vote, so a node that reports an acknowledged entry
/// as missing has lost it.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged(Mutex<BTreeMap<u64, (Vote, u64)>>);

impl Acknowledged {
    /// Records that `node` has all entries up to `index`.
    pub(crate) fn note(&self, node: u64, leader: Vote, index: u64) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = known.entry(node).or_insert((leader, index));
        if entry.0 == leader {
            entry.1 = entry.1.max(index);
        } else {
            *entry = (leader, index);
        }
    }

    /// Returns the last index that `node` acknowledged, if that covers the entry `missing`.
    pub(crate) fn includes(&self, node: u64, leader: Vote, missing: u64) -> Option<u64> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let &(vote, index) = known.get(&node)?;
        (vote == leader && missing <= index).then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_node_that_lacks_an_acknowledged_entry() {
        let (acknowledged, leader) = (Acknowledged::default(), Vote::new(1, 1));
        acknowledged.note(2, leader, 79);
        acknowledged.note(2, leader, 70);
        assert_eq!(acknowledged.includes(2, leader, 79), Some(79));
        assert_eq!(acknowledged.includes(2, leader, 80), None);
        assert_eq!(acknowledged.includes(3, leader, 1), None);
    }

    #[test]
    fn a_new_leader_may_truncate_acknowledged_entries() {
        let (acknowledged, leader) = (Acknowledged::default(), Vote::new(1, 1));
        acknowledged.note(2, leader, 79);
        assert_eq!(acknowledged.includes(2, Vote::new(2, 3), 79), None);
        acknowledged.note(2, Vote::new(2, 3), 60);
        assert_eq!(acknowledged.includes(2, Vote::new(2, 3), 70), None);
    }
}
