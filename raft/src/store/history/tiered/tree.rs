//! One tree of the store: the keys that begin with its id.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use super::Shared;
use super::block::Change;
use super::layers::{Cursor, merge};
use crate::error::HistoryError;
use crate::platform::kv::{ALL, Pair, Range, Tree};

/// A scan reads batches that grow from the first size to the second, in keys.
const BATCH_KEYS_MIN: usize = 4;
const BATCH_KEYS_MAX: usize = 1024;

/// A batch also ends at this size.
const BATCH_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct TieredTree {
    pub(super) shared: Arc<Shared>,
    pub(super) id: u8,
}

impl TieredTree {
    fn key(&self, key: &[u8]) -> Vec<u8> {
        [&[self.id], key].concat()
    }

    /// The least key that is greater than `key`.
    fn after(&self, key: &[u8]) -> Vec<u8> {
        [&[self.id], key, &[0]].concat()
    }

    fn read<T>(&self, key: &[u8], read: fn(&[u8]) -> T) -> Result<Option<T>, HistoryError> {
        let (key, state) = (self.key(key), self.shared.state());
        if let Some(change) = state.active.get(&key) {
            return Ok(change.value().map(read));
        }
        let layers = Arc::clone(&state.layers);
        drop(state);
        layers.get(&key, &self.shared.cache, read).map_err(|error| HistoryError(error.to_string()))
    }
}

impl Tree for TieredTree {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, HistoryError> {
        self.read(key, <[u8]>::to_vec)
    }

    fn contains(&self, key: &[u8]) -> Result<bool, HistoryError> {
        Ok(self.read(key, |_| ())?.is_some())
    }

    fn insert(&self, key: &[u8], value: Vec<u8>) -> Result<(), HistoryError> {
        self.shared.write(&self.key(key), Change::Put(&value))
    }

    fn remove(&self, key: &[u8]) -> Result<(), HistoryError> {
        self.remove_sized(key, 0)
    }

    fn remove_sized(&self, key: &[u8], value_bytes: usize) -> Result<(), HistoryError> {
        self.shared.write(&self.key(key), Change::Delete(value_bytes))
    }

    fn clear(&self) -> Result<(), HistoryError> {
        let remove = |(key, value): (Vec<u8>, Vec<u8>)| self.remove_sized(&key, value.len());
        self.range(ALL).try_for_each(|pair| pair.and_then(remove))
    }

    fn range(&self, (from, to): Range) -> Box<dyn Iterator<Item = Pair> + Send> {
        let from = match from {
            Bound::Included(key) => self.key(&key),
            Bound::Excluded(key) => self.after(&key),
            Bound::Unbounded => vec![self.id],
        };
        let to = match to {
            Bound::Included(key) => self.after(&key),
            Bound::Excluded(key) => self.key(&key),
            Bound::Unbounded => vec![self.id + 1],
        };
        let (shared, batch) = (Arc::clone(&self.shared), Vec::new().into_iter());
        Box::new(Scan { shared, from: Some(from), to, keys: BATCH_KEYS_MIN, batch })
    }
}

/// Reads a range in batches. Each batch sees the whole store at one moment, and nothing is held
/// between batches, so a slow reader keeps neither old files nor blocks alive.
struct Scan {
    shared: Arc<Shared>,
    /// `None` after the last batch.
    from: Option<Vec<u8>>,
    to: Vec<u8>,
    /// The number of keys in the next batch, including deleted ones.
    keys: usize,
    batch: std::vec::IntoIter<(Vec<u8>, Vec<u8>)>,
}

impl Scan {
    fn read_batch(&mut self, from: &[u8]) -> io::Result<()> {
        let state = self.shared.state();
        let active = state.active.copy(from, &self.to, self.keys);
        let layers = Arc::clone(&state.layers);
        drop(state);
        let mut cursors = layers.cursors((from, &self.to), self.keys, &self.shared.cache)?;
        cursors.insert(0, Cursor::of(active));
        let (mut pairs, mut keys, mut bytes, mut next) = (Vec::new(), 0, 0, None);
        merge(cursors, &self.to, |key, change| {
            if let Some(value) = change.value() {
                pairs.push((key[1..].to_vec(), value.to_vec()));
                bytes += value.len();
            }
            keys += 1;
            if keys == self.keys || bytes >= BATCH_BYTES_MAX {
                next = Some([key, &[0]].concat());
            }
            Ok(next.is_none())
        })?;
        (self.batch, self.from) = (pairs.into_iter(), next);
        self.keys = BATCH_KEYS_MAX.min(4 * self.keys);
        Ok(())
    }
}

impl Iterator for Scan {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        loop {
            if let Some(pair) = self.batch.next() {
                return Some(Ok(pair));
            }
            let from = self.from.take().filter(|from| *from < self.to)?;
            if let Err(error) = self.read_batch(&from) {
                return Some(Err(HistoryError(error.to_string())));
            }
        }
    }
}
