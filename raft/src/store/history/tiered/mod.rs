//! The storage engine of the history: a log-structured merge tree whose journal is in sled.
//!
//! sled alone needs memory and startup time in proportion to its contents, and its file does not
//! shrink. So it holds only the recent changes, and older ones move to compressed segment files.
//! A read consults these layers, newest first:
//!
//! 1. The active write buffer. A write changes only this, and touches no file.
//! 2. The frozen buffer, while the background thread seals it into a segment.
//! 3. The segments.
//! 4. The plain store, which is all that release 0.1.0 knows: one sled tree for each tree.
//!
//! Until [`Store::upgrade`], the plain store is the only layer and takes all writes. Afterwards it
//! is read-only, until it has been converted to a segment.
//!
//! A sync copies the new changes of both buffers to the journal. Each commit of the journal or of a
//! segment covers all changes up to some point, so a crash preserves a prefix of them.
//!
//! Damage fails no read or write; see [`Damage`]. A damaged segment stays on disk until the caller
//! has repaired the loss, so a restart cannot hide it.

mod block;
mod buffer;
mod compaction;
mod folder;
mod journal;
mod layers;
mod segment;
#[cfg(test)]
mod tests;
mod tree;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fmt, io};

use crate::error::HistoryError;
use crate::platform::damage::{Damage, TreeSet};
use crate::platform::disk::Disk;
use crate::platform::kv::{Store, Tree};
use block::{Block, Change};
use buffer::Buffer;
use folder::{Folder, HistoryFolder};
use journal::{BLOCK_WEIGHT, Catalog, Journal};
use layers::{Layers, Plain};
use segment::{Cache, Segment, SegmentId};
use tree::TieredTree;

/// A tree's position here is the first byte of its keys. Part of the on-disk format: only append.
const TREES: [&str; 9] =
    ["runs", "definitions", "uses", "by_end", "by_workflow", "deeds", "meta", "by_date", "expired"];

const SIZES: Sizes = Sizes { block: 16 << 10, buffer: 2 << 20 };

/// A writer waits for the background thread when the active buffer is this many times too large.
const WAIT_RATIO: usize = 4;

/// On a full disk a writer does not wait, and fails at this multiple.
const FAIL_RATIO: usize = 32;

/// Sizes in bytes, which tests reduce.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// A block ends at this uncompressed size.
    block: usize,
    /// The write buffer is sealed at this size.
    buffer: usize,
}

/// The store. Dropping it stops the background thread, and loses the changes since the last sync.
#[derive(Debug)]
pub(super) struct TieredStore(Arc<Shared>);

struct Shared {
    folder: Box<dyn Folder>,
    sizes: Sizes,
    /// `None` until the upgrade. Held during each commit, and always locked before `state`.
    durable: Mutex<Option<Durable>>,
    state: Mutex<State>,
    /// Wakes the background thread and waiting writers.
    changed: Condvar,
    cache: Cache,
    damage: Arc<Damage>,
    next_number: AtomicU64,
    /// Set when the plain store could not be read to its end.
    is_unconvertible: AtomicBool,
}

#[derive(Debug)]
struct Durable {
    journal: Journal,
    disk: Arc<dyn Disk>,
    /// Segments that a crash left behind. They stay until the caller has accepted the store, in
    /// case the catalog is what is wrong.
    orphans: Vec<u64>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether writes go to the buffer instead of the plain store.
    is_tiered: bool,
    active: Buffer,
    layers: Arc<Layers>,
    worker: Worker,
    /// Set while the frozen buffer cannot be sealed because the disk is full.
    is_stalled: bool,
    /// Wakes the background thread to rewrite damaged segments.
    wants_rewrite: bool,
    /// The first failed write or fsync. Every later write and sync returns it.
    failure: Option<String>,
}

#[derive(Debug, Default)]
enum Worker {
    /// The thread starts when there is work.
    #[default]
    Unstarted,
    Running(JoinHandle<()>),
    /// A test calls [`Shared::compact`] itself.
    #[cfg(test)]
    Manual,
    Stopped,
}

impl TreeSet {
    /// Whether the set includes the tree with this name.
    pub(super) fn has(self, name: &str) -> bool {
        TREES.iter().position(|known| *known == name).is_none_or(|id| (self.0 >> id) & 1 == 1)
    }
}

impl TieredStore {
    /// Whether `dir` holds more than a plain store.
    pub(super) fn is_tiered(dir: &Path) -> bool {
        HistoryFolder(dir.to_owned()).is_tiered()
    }

    /// Opens the store in `dir`, creating a plain one if there is none.
    pub(super) fn open(dir: &Path) -> Result<Self, HistoryError> {
        let opened = Self::open_in(Box::new(HistoryFolder(dir.to_owned())), SIZES);
        opened.map_err(|error| HistoryError(error.to_string()))
    }

    fn open_in(folder: Box<dyn Folder>, sizes: Sizes) -> io::Result<Self> {
        let (mut state, mut layers) = (State::default(), Layers::default());
        let (mut durable, mut next_number) = (None, 0);
        let damage = Arc::<Damage>::default();
        if folder.is_tiered() {
            let disk = folder.segments()?;
            let mut orphans: Vec<u64> =
                disk.list()?.iter().filter_map(|name| segment::parse_file_name(name)).collect();
            orphans.sort_unstable();
            let (journal, catalog, active) = Journal::recover(&*folder).unwrap_or_else(|error| {
                tracing::error!(%error, "the history's journal is lost; keeping its segments");
                damage.report(TreeSet::ALL);
                if folder.converted_bytes() > 0 {
                    layers.plain = folder.plain().and_then(Plain::open_closed).ok().map(Arc::new);
                }
                let segments = orphans.iter().copied().map(SegmentId::unlisted).collect();
                (Journal::default(), Catalog { has_plain: false, segments }, Buffer::default())
            });
            for &id in &catalog.segments {
                layers.segments.push(Arc::new(Segment::salvage(&*disk, id, &damage)));
            }
            if catalog.has_plain {
                layers.plain = Some(Arc::new(Plain::open_closed(folder.plain()?)?));
            }
            let listed = catalog.segments.iter().map(|id| &id.number);
            next_number = orphans.iter().chain(listed).max().map_or(0, |last| last + 1);
            orphans.retain(|&number| catalog.segments.iter().all(|id| id.number != number));
            (state.is_tiered, state.active) = (true, active);
            durable = Some(Durable { journal, disk, orphans });
        } else {
            layers.plain = Some(Arc::new(Plain::open(folder.plain()?)?));
        }
        state.layers = Arc::new(layers);
        Ok(Self(Arc::new(Shared {
            folder,
            sizes,
            durable: Mutex::new(durable),
            state: Mutex::new(state),
            changed: Condvar::new(),
            cache: Cache::new(),
            damage,
            next_number: AtomicU64::new(next_number),
            is_unconvertible: AtomicBool::new(false),
        })))
    }
}

impl Store for TieredStore {
    fn tree(&self, name: &str) -> Result<Box<dyn Tree>, HistoryError> {
        let found = (0..).zip(TREES).find(|(_, known)| *known == name);
        let (id, _) = found.ok_or_else(|| HistoryError(format!("it has no tree {name:?}")))?;
        Ok(Box::new(TieredTree { shared: Arc::clone(&self.0), id }))
    }

    fn sync(&self) -> Result<(), HistoryError> {
        let mut durable = self.0.durable();
        self.0.state().check()?;
        match (&mut *durable, &self.0.layers().plain) {
            (Some(it), _) => self.0.sync(&mut it.journal).map_err(|error| self.0.fail(&error)),
            (None, plain) => plain.iter().try_for_each(|plain| plain.store.sync()),
        }
    }

    /// The journal preallocates after each commit, so only the plain store needs this.
    fn secure_room(&self) {
        let state = self.0.state();
        let plain = state.layers.plain.clone().filter(|_| !state.is_tiered);
        drop(state);
        plain.iter().for_each(|plain| plain.store.secure_room());
    }

    fn upgrade(&self) -> Result<(), HistoryError> {
        let shared = &self.0;
        let mut durable = shared.durable();
        shared.state().check()?;
        if let Some(Durable { journal, disk, orphans }) = &mut *durable {
            journal.restore_copies(&*shared.folder, &shared.layers().catalog());
            if !shared.damage.exists() {
                orphans.drain(..).for_each(|number| segment::delete(&**disk, number));
            }
            if shared.layers().plain.is_none() {
                shared.delete_plain(None);
            }
        } else {
            *durable = Some(shared.begin_tiers().map_err(|error| shared.fail(&error))?);
        }
        let mut state = shared.state();
        if state.layers.plain.is_some() || !state.layers.segments.is_empty() {
            shared.start(&mut state)?;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), HistoryError> {
        let layers = self.0.layers();
        let fault = layers.segments.iter().find_map(|segment| {
            segment.scrub(&mut |_| true);
            segment.fault().cloned()
        });
        fault.map_or(Ok(()), |fault| Err(HistoryError(fault)))
    }

    fn damage(&self) -> Arc<Damage> {
        Arc::clone(&self.0.damage)
    }

    fn scrub(&self, pace: &mut dyn FnMut(u64) -> bool) {
        let shared = &self.0;
        let mut durable = shared.durable();
        let Some(Durable { journal, disk, .. }) = &mut *durable else { return };
        if shared.state().check().is_err() {
            return;
        }
        journal.restore_copies(&*shared.folder, &shared.layers().catalog());
        let mut segments = Vec::new();
        for segment in &shared.layers().segments {
            segment.reopen(&**disk).unwrap_or_else(|error| segment.note_fault(&error));
            // A slow scrub must not keep merged files on disk.
            segments.push(Arc::downgrade(segment));
        }
        drop(durable);
        if segments.iter().filter_map(Weak::upgrade).all(|segment| segment.scrub(pace)) {
            self.rewrite_damaged();
        }
    }

    fn rewrite_damaged(&self) {
        let mut state = self.0.state();
        if state.layers.segments.iter().any(|segment| segment.fault().is_some()) {
            state.wants_rewrite = true;
            // The next scrub tries again.
            let _ = self.0.start(&mut state);
        }
    }
}

impl Drop for TieredStore {
    fn drop(&mut self) {
        let worker = std::mem::replace(&mut self.0.state().worker, Worker::Stopped);
        self.0.changed.notify_all();
        if let Worker::Running(thread) = worker {
            // An error means a panic, which has already been printed.
            let _ = thread.join();
        }
    }
}

impl Shared {
    /// Applies a change to a key that begins with the id of its tree.
    fn write(self: &Arc<Self>, key: &[u8], change: Change<'_>) -> Result<(), HistoryError> {
        let mut state = self.state();
        if let Some(plain) = state.layers.plain.as_ref().filter(|_| !state.is_tiered) {
            return match change {
                Change::Put(value) => plain.tree(key[0]).insert(&key[1..], value.to_vec()),
                Change::Delete(_) => plain.tree(key[0]).remove(&key[1..]),
            };
        }
        let must_wait = |state: &mut State| {
            state.active.bytes >= WAIT_RATIO * self.sizes.buffer
                && matches!(state.worker, Worker::Running(_))
                && !state.is_stalled
                && state.failure.is_none()
        };
        state = self.changed.wait_while(state, must_wait).unwrap_or_else(PoisonError::into_inner);
        state.check()?;
        if state.is_stalled && state.active.bytes >= FAIL_RATIO * self.sizes.buffer {
            return Err(HistoryError("the disk is full; free some disk space".into()));
        }
        let was_due = self.is_due(&state) && matches!(state.worker, Worker::Running(_));
        state.active.apply(key, change);
        if !was_due && self.is_due(&state) { self.start(&mut state) } else { Ok(()) }
    }

    /// Whether the active buffer should be sealed. Deletions count with the space that they free.
    fn is_due(&self, state: &State) -> bool {
        state.active.bytes + state.active.garbage >= self.sizes.buffer
    }

    /// Starts or wakes the background thread.
    fn start(self: &Arc<Self>, state: &mut State) -> Result<(), HistoryError> {
        if matches!(state.worker, Worker::Unstarted) {
            let shared = Arc::clone(self);
            let thread = thread::Builder::new().name("history".into()).spawn(move || shared.work());
            let failed = |error| HistoryError(format!("could not start a thread: {error}"));
            state.worker = Worker::Running(thread.map_err(failed)?);
        }
        self.changed.notify_all();
        Ok(())
    }

    fn sync(&self, journal: &mut Journal) -> io::Result<()> {
        let unsynced = |buffer: &Buffer| {
            let mut blocks: Vec<Block> = Vec::new();
            for (key, change) in buffer.since(journal.sequence) {
                match blocks.last_mut().filter(|last| last.bytes() < self.sizes.block) {
                    Some(last) => last.push(key, change),
                    None => blocks.push_mut(Block::default()).push(key, change),
                }
            }
            (blocks, buffer.sequence)
        };
        let mut state = self.state();
        let (layers, active) = (Arc::clone(&state.layers), unsynced(&state.active));
        state.active.bytes += BLOCK_WEIGHT * active.0.len();
        if self.is_due(&state) {
            self.changed.notify_all();
        }
        drop(state);
        let frozen = layers.frozen.as_deref().map(unsynced);
        for (blocks, sequence) in frozen.into_iter().chain([active]) {
            journal.append(&blocks, sequence);
        }
        journal.commit(&*self.folder, &layers.catalog())
    }

    /// Closes the plain store and creates the other layers. A crash before the directory of the
    /// segments exists leaves a plain store.
    fn begin_tiers(&self) -> io::Result<Durable> {
        let mut journal = Journal::default();
        self.state().is_tiered = true;
        let mut layers = Layers::clone(&self.layers());
        let empty = layers.plain.take_if(|plain| plain.all().next().is_none());
        layers.plain.iter().try_for_each(|plain| plain.close())?;
        journal.create(&*self.folder, &layers.catalog())?;
        let disk = self.folder.segments()?;
        journal.restore_copies(&*self.folder, &layers.catalog());
        if empty.is_some() {
            Arc::make_mut(&mut self.state().layers).plain = None;
            self.delete_plain(empty);
        }
        Ok(Durable { journal, disk, orphans: Vec::new() })
    }

    /// Deletes the plain store, which no new read can reach. The next start retries after a
    /// failure.
    fn delete_plain(&self, plain: Option<Arc<Plain>>) {
        // A read holds the layers for one batch at most.
        while plain.as_ref().is_some_and(|plain| Arc::strong_count(plain) > 1) {
            thread::sleep(Duration::from_millis(1));
        }
        drop(plain);
        if let Err(error) = self.folder.delete_plain() {
            tracing::warn!(%error, "could not delete the history's files of the old format");
        }
    }

    /// Refuses all further writes, which stops the node.
    fn fail(&self, error: &io::Error) -> HistoryError {
        let cause = error.to_string();
        let is_first = {
            let mut state = self.state();
            let is_first = state.failure.is_none();
            state.failure.get_or_insert_with(|| cause.clone());
            is_first
        };
        self.changed.notify_all();
        if is_first {
            tracing::error!(cause, "the history of finished runs has failed");
        }
        HistoryError(cause)
    }

    fn disk(&self) -> io::Result<Arc<dyn Disk>> {
        let durable = self.durable();
        Ok(Arc::clone(&durable.as_ref().ok_or(io::ErrorKind::NotFound)?.disk))
    }

    fn layers(&self) -> Arc<Layers> {
        Arc::clone(&self.state().layers)
    }

    fn durable(&self) -> MutexGuard<'_, Option<Durable>> {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl State {
    fn check(&self) -> Result<(), HistoryError> {
        self.failure.clone().map_or(Ok(()), |cause| Err(HistoryError(cause)))
    }
}
