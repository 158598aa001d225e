//! Merges the lines of one namespace by priority, then by waiting time.

use std::collections::{BTreeMap, BTreeSet, btree_set};

use crate::state::ready_queue::QueueKey;
use crate::types::workflow::Requirements;

/// The most lines of a namespace that a pass scans. Beyond this limit, unplaceable tasks can block
/// others, but the scan cannot stall the leader.
pub(super) const LINES_MAX: usize = 10_000;

/// A task and its requirements.
pub(super) type Head<'s> = (QueueKey, &'s Requirements);

type Line<'s> = (&'s Requirements, btree_set::Iter<'s, QueueKey>);

/// The first remaining task of each line.
pub(super) struct Heads<'s> {
    /// Kept apart, so that a namespace with one line needs no allocation.
    first: Option<(QueueKey, Line<'s>)>,
    others: BTreeMap<QueueKey, Line<'s>>,
}

impl<'s> Heads<'s> {
    pub(super) fn new(
        lines: impl Iterator<Item = (&'s Requirements, &'s BTreeSet<QueueKey>)>,
    ) -> Self {
        let mut heads = Self { first: None, others: BTreeMap::new() };
        for (demand, line) in lines.take(LINES_MAX) {
            heads.insert((demand, line.iter()));
        }
        heads
    }

    pub(super) fn first(&self) -> Option<Head<'s>> {
        self.first.as_ref().map(|(key, (demand, _))| (*key, *demand))
    }

    /// Returns the heads in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Head<'s>> {
        self.first().into_iter().chain(self.others.iter().map(|(key, line)| (*key, line.0)))
    }

    /// Removes the first task. Returns the next one of its line.
    pub(super) fn advance(&mut self) -> Option<QueueKey> {
        let (_, line) = std::mem::replace(&mut self.first, self.others.pop_first())?;
        self.insert(line)
    }

    /// Removes the first task and the rest of its line.
    pub(super) fn skip_line(&mut self) {
        self.first = self.others.pop_first();
    }

    fn insert(&mut self, mut line: Line<'s>) -> Option<QueueKey> {
        let key = *line.1.next()?;
        if self.first.as_ref().is_some_and(|(first, _)| *first < key) {
            self.others.insert(key, line);
        } else if let Some((later, line)) = self.first.replace((key, line)) {
            self.others.insert(later, line);
        }
        Some(key)
    }
}
