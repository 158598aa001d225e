//! The write-ahead log, which makes votes and entries durable before they are acknowledged.
//!
//! Invariants:
//! 1. All operations pass through one queue and reach the disk in queue order.
//! 2. Operations queued during an fsync share the next write and fsync (group commit).
//! 3. An operation is acknowledged only after the fsync that covers it.
//! 4. Entries can be read as soon as they are queued.
//! 5. A failed write or fsync stops all writing until the process restarts. So does any other
//!    storage failure on the node: nothing is acknowledged after it.
//! 6. On a full disk, a write and its caller wait for space. Nothing is lost, because the write has
//!    not been acknowledged.
//! 7. Recovery repairs a torn last frame, the only damage a crash can cause, and refuses any other.
//!    It also rewrites the last frame, because a failed fsync may have left it only in the page
//!    cache, where it looks durable.
//!
//! The log is a sequence of segment files, each holding frames of [`record`]s. A segment is deleted
//! when all of its entries are purged. This module knows only votes and opaque entries;
//! [`log_store`](crate::store::log_store) adapts it to openraft.

mod index;
pub mod record;
mod recovery;
mod segment;
mod state;
mod writer;

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::{mpsc, watch};

use self::index::{Found, Index, read_location};
use self::record::{Ballot, Entry, PAYLOAD_BYTES_MAX, Position, Record};
use self::recovery::Recovered;
use self::segment::Head;
pub use self::segment::Owner;
pub(crate) use self::writer::FloorHook;
use self::writer::{Done, Operation, Work, Writer, create_segment};
use crate::platform::Thread;
use crate::platform::disk::Disk;
use crate::store::health::Storage;

/// The queue capacity. A full queue applies backpressure, so a slow disk slows Raft down instead of
/// exhausting memory.
const QUEUE_OPERATIONS_MAX: usize = 1024;

/// The largest allowed segment size. Offsets within a segment are stored in 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Recovery advice for an unusable log.
const RECOVERY_ADVICE: &str = "do not delete individual log files; move the whole data directory \
                               aside and join the cluster as a new node, or restore a backup if \
                               this was the only node";

/// Tuning options for the log.
#[derive(Clone, Copy, Debug)]
pub struct WalOptions {
    /// The size in bytes at which a segment is rolled over. At most 1 GiB.
    pub segment_bytes: u64,
    /// Bytes of recent entries cached in memory for replication. Older entries are read from disk.
    pub cache_bytes: usize,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, cache_bytes: 4 << 20 }
    }
}

/// Why the log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O operation failed.
    #[error("{action} {} failed", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// A file is corrupt in a way that a crash cannot explain.
    #[error("{} is corrupt at byte {offset}: {what}; {RECOVERY_ADVICE}", path.display())]
    Broken {
        /// The file.
        path: PathBuf,
        /// The byte offset of the corruption.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
    /// A segment is missing.
    #[error("{} is missing, so log entries are lost; {RECOVERY_ADVICE}", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The log belongs to another node.
    #[error(
        "{} belongs to node {} of cluster {}, but this is node {} of cluster {}; return each \
         data directory to its own node",
        path.display(), found.node, found.cluster, owner.node, owner.cluster
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The owner recorded in the file.
        found: Owner,
        /// The node that opened the file.
        owner: Owner,
    },
    /// The log has a newer format.
    #[error(
        "{} has format {found}, but this version supports formats up to {known}; use the \
         version that wrote it, or a later one",
        path.display()
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's format.
        found: u32,
        /// The newest format that this version supports.
        known: u32,
    },
    /// The log does not match the node's identity.
    #[error(transparent)]
    Identity(#[from] crate::store::identity::IdentityError),
}

/// Why an operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// The log accepts no more writes. Writes in progress may or may not be on disk.
    #[error("{0}; the node must stop, and will recover from disk when restarted")]
    Failed(String),
    /// The entry would leave a gap or already exists.
    #[error("entry {index} cannot follow entry {last}")]
    Gap {
        /// The entry's index.
        index: u64,
        /// The index of the last entry in the log.
        last: u64,
    },
    /// The entry is too large.
    #[error("entry {index} of {bytes} bytes exceeds the limit of {PAYLOAD_BYTES_MAX}")]
    TooLarge {
        /// The entry's index.
        index: u64,
        /// The size of its payload.
        bytes: usize,
    },
    /// The truncation would remove committed entries, which Raft guarantees never happens.
    #[error("entry {index} is committed and cannot be truncated")]
    Committed {
        /// The last committed index.
        index: u64,
    },
    /// An entry could not be read back from disk.
    #[error("cannot read entry {index}: {what}")]
    Unreadable {
        /// The entry's index.
        index: u64,
        /// The cause.
        what: String,
    },
}

/// An open log. Clones share it, and dropping the last clone waits for queued writes.
#[derive(Clone, Debug)]
pub struct Wal {
    shared: Arc<Shared>,
}

struct Shared {
    index: Arc<Mutex<Index>>,
    /// `None` once the log is being dropped.
    queue: Option<mpsc::Sender<Operation>>,
    writer: Option<Thread>,
    storage: Storage,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal").field("failed", &self.storage.cause()).finish_non_exhaustive()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.queue = None;
        self.storage.close();
        if let Some(writer) = self.writer.take() {
            writer.join();
        }
    }
}

/// A recovered log whose writer has not started yet.
#[derive(Debug)]
pub(crate) struct Opened {
    disk: Arc<dyn Disk>,
    storage: Storage,
    owner: Owner,
    options: WalOptions,
    recovered: Recovered,
}

impl Opened {
    /// Whether `disk` holds a log.
    pub(crate) fn exists(disk: &dyn Disk) -> Result<bool, OpenError> {
        recovery::segment_numbers(disk).map(|numbers| !numbers.is_empty())
    }

    /// Recovers the log on `disk`, creating it if there is none.
    pub(crate) fn read(
        disk: Arc<dyn Disk>,
        storage: Storage,
        owner: Owner,
        options: WalOptions,
    ) -> Result<Self, OpenError> {
        let segment_bytes = options.segment_bytes.min(SEGMENT_BYTES_MAX);
        let options = WalOptions { segment_bytes, ..options };
        let recovered = match recovery::recover(&*disk, owner, &options)? {
            Some(recovered) => recovered,
            None => create(&*disk, &storage, owner, &options)?,
        };
        Ok(Self { disk, storage, owner, options, recovered })
    }

    /// The index of the last entry, even if it has been purged.
    pub(crate) fn last(&self) -> Option<u64> {
        self.recovered.index.state.last.map(|last| last.index)
    }

    /// The last incarnation (start count) recorded in the log.
    pub(crate) fn incarnation(&self) -> u64 {
        self.recovered.index.state.incarnation
    }

    /// Durably records the incarnation and starts the writer.
    pub(crate) fn start(
        self,
        incarnation: u64,
        on_floor: Option<FloorHook>,
    ) -> Result<Wal, OpenError> {
        let path = self.disk.path("");
        let failed = |source| OpenError::Io { action: "starting to write", path, source };
        let Self { disk, storage, owner, options, recovered } = self;
        let Recovered { index, segment, sealed } = recovered;
        let state = index.state;
        let index = Arc::new(Mutex::new(index));
        let mut writer = Writer {
            disk,
            owner,
            segment_bytes: options.segment_bytes,
            index: Arc::clone(&index),
            state,
            segment,
            sealed,
            committed: None,
            confirmed: None,
            storage: storage.clone(),
            on_floor,
        };
        let started = writer.begin(incarnation).and_then(|()| {
            let (sender, queue) = mpsc::channel(QUEUE_OPERATIONS_MAX);
            Ok((sender, Thread::start("wal", writer.run(queue))?))
        });
        let (sender, thread) = started.map_err(failed)?;
        let shared = Shared { index, queue: Some(sender), writer: Some(thread), storage };
        Ok(Wal { shared: Arc::new(shared) })
    }
}

/// Creates the first segment.
fn create(
    disk: &dyn Disk,
    storage: &Storage,
    owner: Owner,
    options: &WalOptions,
) -> Result<Recovered, OpenError> {
    let index = Index::new(state::LogState::default(), options.cache_bytes);
    let head = Head { number: 1, owner, previous_end: 0 };
    let segment = create_segment(disk, storage, head, &index.state);
    let failed = |source| OpenError::Io { action: "creating", path: disk.path(""), source };
    let segment = segment.map_err(failed)?;
    let mut recovered = Recovered { index, segment, sealed: VecDeque::new() };
    recovered.index.files.insert(1, Arc::clone(&recovered.segment.file));
    Ok(recovered)
}

impl Wal {
    /// Opens the log on `disk` without an identity, creating it if there is none. A node uses
    /// [`LogStore::open_as`](crate::store::log_store::LogStore::open_as) instead.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn open(disk: Arc<dyn Disk>, options: WalOptions) -> Result<Self, OpenError> {
        let storage = Storage::new(&disk.path(""));
        let opened = Opened::read(disk, storage, Owner::default(), options)?;
        let incarnation = opened.incarnation().saturating_add(1);
        opened.start(incarnation, None)
    }

    /// Appends entries. They can be read when this returns, and are durable when `done` is
    /// called.
    ///
    /// # Errors
    ///
    /// If the log has failed, an entry is too large, or the indexes are not consecutive.
    pub async fn append(
        &self,
        entries: Vec<Entry>,
        done: impl FnOnce(Result<(), WalError>) + Send + 'static,
    ) -> Result<(), WalError> {
        for Entry { position, payload, .. } in &entries {
            if payload.len() > PAYLOAD_BYTES_MAX {
                return Err(WalError::TooLarge { index: position.index, bytes: payload.len() });
            }
        }
        let permit = self.permit().await?;
        let mut index = self.index();
        let before = index.state.last;
        for entry in &entries {
            index.append(entry.clone(), None).inspect_err(|_| index.cut(before))?;
        }
        let done: Done = Box::new(done);
        permit.send(Operation { work: Work::Append(entries), done: Some(done) });
        Ok(())
    }

    /// Saves a vote. It is durable when this returns.
    ///
    /// # Errors
    ///
    /// If the log has failed.
    pub async fn save_ballot(&self, ballot: Ballot) -> Result<(), WalError> {
        self.record(|index| {
            index.state.ballot = Some(ballot);
            Ok(Some(Record::Ballot(ballot)))
        })
        .await
    }

    /// Like [`save_ballot`](Self::save_ballot) for a ballot that only marks the stored vote as won.
    /// It becomes durable with the next synced write. Until then, the stored vote refuses the same
    /// candidates and leaders.
    pub(crate) async fn confirm_ballot(&self, ballot: Ballot) -> Result<(), WalError> {
        let permit = self.permit().await?;
        let mut index = self.index();
        index.state.ballot = Some(ballot);
        permit.send(Operation { work: Work::Record(Record::Ballot(ballot)), done: None });
        Ok(())
    }

    /// Removes all entries after `after`, or all entries if `None`. Durable when this returns.
    ///
    /// # Errors
    ///
    /// If the log has failed or committed entries would be removed.
    pub async fn truncate(&self, after: Option<u64>) -> Result<(), WalError> {
        self.record(|index| index.truncate(after)).await
    }

    /// Purges all entries up to `upto`, which may lie past the end of the log. Durable when this
    /// returns. Segments are deleted later.
    ///
    /// # Errors
    ///
    /// If the log has failed.
    pub async fn purge(&self, upto: Position) -> Result<(), WalError> {
        self.record(|index| Ok(index.purge(upto).then_some(Record::Purge(upto)))).await
    }

    /// Like [`purge`](Self::purge) for an entry of this log, but returns before the fsync. A crash
    /// can only bring back entries that a snapshot covers.
    pub(crate) async fn compact(&self, upto: Position) -> Result<(), WalError> {
        let permit = self.permit().await?;
        let mut index = self.index();
        if index.purge(upto) {
            let work = Work::Record(Record::Purge(upto));
            permit.send(Operation { work, done: Some(Box::new(drop)) });
        }
        Ok(())
    }

    /// Records that entries up to `upto` are committed. Becomes durable with the next synced write.
    ///
    /// # Errors
    ///
    /// If the log has failed.
    pub async fn save_committed(&self, upto: Position) -> Result<(), WalError> {
        let permit = self.permit().await?;
        self.index().state.committed = Some(upto);
        permit.send(Operation { work: Work::Committed(upto), done: None });
        Ok(())
    }

    /// Applies a change to the index and waits until its record is durable.
    async fn record(
        &self,
        change: impl FnOnce(&mut Index) -> Result<Option<Record>, WalError>,
    ) -> Result<(), WalError> {
        let permit = self.permit().await?;
        let (sender, receiver) = tokio::sync::oneshot::channel();
        {
            let mut index = self.index();
            let Some(record) = change(&mut index)? else { return Ok(()) };
            let done: Done = Box::new(move |result| {
                // The caller may have stopped waiting.
                let _ = sender.send(result);
            });
            permit.send(Operation { work: Work::Record(record), done: Some(done) });
        }
        receiver.await.unwrap_or_else(|_| Err(self.failed()))
    }

    /// Reserves a queue slot. Callers reserve it before locking the index and send under that lock,
    /// so the disk and readers see operations in the same order.
    async fn permit(&self) -> Result<mpsc::Permit<'_, Operation>, WalError> {
        if self.shared.storage.has_failed() {
            return Err(self.failed());
        }
        let queue = self.shared.queue.as_ref().expect("the queue lives as long as the log");
        queue.reserve().await.map_err(|_| self.failed())
    }

    fn failed(&self) -> WalError {
        WalError::Failed(self.shared.storage.cause().unwrap_or_default())
    }

    /// Reads the existing entries in `range`. Stops after `bytes_max` bytes, but reads at least one
    /// entry.
    ///
    /// # Errors
    ///
    /// If an entry cannot be read from disk. This fails the log, because acknowledged data is lost.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, WalError> {
        let found = self.index().find(range, bytes_max);
        let entry = |found| match found {
            Found::Cached(entry) => Ok(entry),
            Found::Stored(file, position, location) => read_location(&*file, position, location),
        };
        found.into_iter().map(entry).collect::<Result<_, _>>().inspect_err(|error| {
            self.shared.storage.fail(|| error.to_string());
        })
    }

    /// The last vote.
    #[must_use]
    pub fn ballot(&self) -> Option<Ballot> {
        self.index().state.ballot
    }

    /// The last entry known to be committed.
    #[must_use]
    pub fn committed(&self) -> Option<Position> {
        self.index().state.committed
    }

    /// The last purged entry.
    #[must_use]
    pub fn purged(&self) -> Option<Position> {
        self.index().state.purged
    }

    /// The last entry, even if it has been purged.
    #[must_use]
    pub fn last(&self) -> Option<Position> {
        self.index().state.last
    }

    /// A watch that receives the cause when the log fails. The node must then stop.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.shared.storage.failed()
    }

    /// Counts entries backward from `last` until they hold `bytes`. `None` if the log is shorter.
    pub(crate) fn entries_holding(&self, bytes: u64, last: u64) -> Option<u64> {
        self.index().entries_holding(bytes, last)
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.shared.index.lock().expect("the index lock is not poisoned")
    }
}
