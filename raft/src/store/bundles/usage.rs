//! Counts the unique bytes in the archives of each namespace.
//!
//! The count comes from the archives on this node and is not stored, so it covers those of any
//! release. Each namespace is counted alone, so that its number reveals nothing about another.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::{BundleId, LogIndex};

use super::{BundleStore, IncomingBundle};
use crate::store::chunks::measure;

/// The hash and the size of each chunk of an archive.
type Chunks = Vec<(BundleId, u64)>;

/// The counts, by the entry that created their namespace.
#[derive(Debug, Default)]
pub(super) struct Usage {
    tallies: Mutex<BTreeMap<LogIndex, Arc<Mutex<Tally>>>>,
    totals: Mutex<BTreeMap<LogIndex, u64>>,
}

#[derive(Debug, Default)]
struct Tally {
    counted: BTreeSet<BundleId>,
    /// The size of each chunk, and the most copies of it in one archive. All of those count,
    /// because an archive is stored and unpacked whole.
    chunks: BTreeMap<BundleId, (u64, u64)>,
    bytes: u64,
    /// Saves hashing the whole archives again when a deletion restarts the count.
    whole: BTreeMap<BundleId, Chunks>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tally {
    /// Returns the chunks of an archive that are not counted yet.
    fn missing(&self, mut chunks: Chunks) -> Chunks {
        let mut seen = BTreeMap::<BundleId, u64>::new();
        chunks.retain(|(hash, _)| {
            let copies = seen.entry(*hash).or_default();
            *copies += 1;
            self.chunks.get(hash).is_none_or(|known| known.1 < *copies)
        });
        chunks
    }

    fn add(&mut self, id: BundleId, chunks: Chunks) {
        for (hash, size) in self.missing(chunks) {
            self.chunks.entry(hash).or_insert((size, 0)).1 += 1;
            self.bytes += size;
        }
        self.counted.insert(id);
    }

    fn read(&mut self, store: &BundleStore, id: BundleId) -> io::Result<Chunks> {
        if let Some(chunks) = self.whole.get(&id) {
            return Ok(chunks.clone());
        }
        // In this order, an archive that is being split is found.
        if let Ok(archive) = File::open(store.path(id)) {
            let chunks = measure(archive)?;
            self.whole.insert(id, chunks.clone());
            return Ok(chunks);
        }
        let split = &store.0.split;
        let with_size = |hash| match self.chunks.get(&hash) {
            Some(&(size, _)) => Ok((hash, size)),
            None => split.size_of(hash).map(|size| (hash, size)),
        };
        split.chunks_of(id)?.ok_or(io::ErrorKind::NotFound)?.into_iter().map(with_size).collect()
    }

    /// Counts exactly the `listed` archives. One that cannot be read has its full size.
    fn update(&mut self, store: &BundleStore, listed: &BTreeMap<BundleId, u64>) -> u64 {
        if !self.counted.iter().eq(listed.keys()) {
            self.whole.retain(|id, _| listed.contains_key(id) && store.path(*id).exists());
        }
        if self.counted.iter().any(|id| !listed.contains_key(id)) {
            *self = Self { whole: std::mem::take(&mut self.whole), ..Self::default() };
        }
        let mut unread = 0;
        for (&id, size) in listed {
            if !self.counted.contains(&id) {
                match self.read(store, id) {
                    Ok(chunks) => self.add(id, chunks),
                    Err(_) => unread += size,
                }
            }
        }
        self.bytes + unread
    }
}

impl BundleStore {
    fn tally(&self, owner: LogIndex) -> Arc<Mutex<Tally>> {
        Arc::clone(lock(&self.0.usage.tallies).entry(owner).or_default())
    }

    /// Returns the unique bytes of a namespace. `listed` has its archives with their sizes.
    #[must_use]
    pub fn unique_bytes(&self, owner: LogIndex, listed: &BTreeMap<BundleId, u64>) -> u64 {
        let tally = self.tally(owner);
        let bytes = lock(&tally).update(self, listed);
        lock(&self.0.usage.totals).insert(owner, bytes);
        bytes
    }

    /// Returns what [`unique_bytes`](Self::unique_bytes) would be with one more archive, which is
    /// stored or is the `incoming` one.
    ///
    /// # Errors
    ///
    /// If that archive cannot be read.
    pub fn unique_bytes_with(
        &self,
        owner: LogIndex,
        listed: &BTreeMap<BundleId, u64>,
        id: BundleId,
        incoming: Option<&IncomingBundle>,
    ) -> io::Result<u64> {
        let tally = self.tally(owner);
        let mut tally = lock(&tally);
        let used = tally.update(self, listed);
        let chunks = match incoming {
            Some(incoming) => measure(File::open(incoming.path())?)?,
            None => tally.read(self, id)?,
        };
        Ok(used + tally.missing(chunks).iter().map(|(_, size)| size).sum::<u64>())
    }

    /// Counts again for every namespace that has archives, and forgets the others.
    pub fn recount(&self, all: &BTreeMap<LogIndex, BTreeMap<BundleId, u64>>) {
        let count = |(&owner, listed)| (owner, self.unique_bytes(owner, listed));
        let totals = all.iter().map(count).collect();
        *lock(&self.0.usage.totals) = totals;
        lock(&self.0.usage.tallies).retain(|owner, _| all.contains_key(owner));
    }

    /// Returns the last count of a namespace. Does not block.
    #[must_use]
    pub fn counted_bytes(&self, owner: LogIndex) -> u64 {
        lock(&self.0.usage.totals).get(&owner).copied().unwrap_or(0)
    }
}
