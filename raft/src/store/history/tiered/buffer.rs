//! The write buffer: the changes that are not in a segment yet.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::block::{Block, Change};

/// The memory that an entry needs besides its key and value.
const ENTRY_BYTES: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Buffer {
    slots: BTreeMap<Box<[u8]>, Slot>,
    /// The number of the latest change. Numbers continue from one buffer to the next.
    pub(super) sequence: u64,
    /// An upper bound on the memory in use, and on the size of this buffer's part of the journal.
    pub(super) bytes: usize,
    /// The bytes in segments that the tombstones here hide.
    pub(super) garbage: usize,
}

#[derive(Debug)]
struct Slot {
    sequence: u64,
    /// `None` for a tombstone.
    value: Option<Box<[u8]>>,
    freed: usize,
}

impl Slot {
    fn change(&self) -> Change<'_> {
        self.value.as_deref().map_or(Change::Delete(self.freed), Change::Put)
    }
}

impl Buffer {
    pub(super) fn apply(&mut self, key: &[u8], change: Change<'_>) {
        self.sequence += 1;
        self.bytes += ENTRY_BYTES + key.len() + change.value().map_or(0, <[u8]>::len);
        self.garbage += change.garbage(key);
        let (value, freed) = match change {
            Change::Put(value) => (Some(value.into()), 0),
            Change::Delete(freed) => (None, freed),
        };
        self.slots.insert(key.into(), Slot { sequence: self.sequence, value, freed });
    }

    /// Takes the contents, and leaves an empty buffer that continues the sequence.
    pub(super) fn take(&mut self) -> Self {
        std::mem::replace(self, Self { sequence: self.sequence, ..Self::default() })
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Change<'_>> {
        self.slots.get(key).map(Slot::change)
    }

    /// Copies the first `count` changes with keys in `from..to`, which must not be reversed.
    pub(super) fn copy(&self, from: &[u8], to: &[u8], count: usize) -> Block {
        let mut block = Block::default();
        let slots = self.slots.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        slots.take(count).for_each(|(key, slot)| block.push(key, slot.change()));
        block
    }

    /// The changes with numbers above `sequence`, in key order.
    pub(super) fn since(&self, sequence: u64) -> impl Iterator<Item = (&[u8], Change<'_>)> {
        let slots = self.slots.iter().filter(move |(_, slot)| slot.sequence > sequence);
        slots.map(|(key, slot)| (&**key, slot.change()))
    }
}
