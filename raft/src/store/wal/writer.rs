//! The log writer thread. It implements group commit: it drains the queue into one frame, fsyncs
//! once, and notifies all waiters.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use tokio::sync::mpsc;

use super::WalError;
use super::index::{Index, Location};
use super::record::{Ballot, Entry, Position, Record};
use super::segment::{self, Frame, HEAD_BYTES, Head, Owner};
use super::state::LogState;
use crate::platform::disk::{Disk, DiskFile};
use crate::store::health::{LogBounds, Storage, forbid_retry, is_full};

/// The file is zero-filled ahead of the log in steps of this size, so that an fsync need not also
/// write a new file size. `fallocate` would not help, because the first write to an unwritten
/// extent also changes metadata.
const ZEROS_BYTES: u64 = 1 << 20;

/// Called when an operation is durable or has failed.
pub(super) type Done = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// Called on segment rollover, segment deletion and close with the log's floor: an index below
/// which the log will never end again.
pub(crate) type FloorHook = Box<dyn FnMut(u64) -> io::Result<()> + Send>;

/// A queued write.
pub(super) struct Operation {
    pub(super) work: Work,
    /// `None` for a commit index or a confirmed vote, which wait for the next synced write.
    pub(super) done: Option<Done>,
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.work.fmt(f)
    }
}

/// The content of an operation.
#[derive(Debug)]
pub(super) enum Work {
    Append(Vec<Entry>),
    /// Any record other than an entry or a commit index.
    Record(Record),
    Committed(Position),
}

/// The active segment.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) file: Arc<dyn DiskFile>,
    /// The offset of the next frame.
    pub(super) end: u64,
    /// The file length, including the zero fill.
    pub(super) length: u64,
    /// The greatest index of an entry in it.
    pub(super) index_max: Option<u64>,
}

/// A segment that is no longer written to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sealed {
    pub(super) number: u64,
    pub(super) index_max: Option<u64>,
}

/// An unsynced frame, and the log state once it is durable.
struct Pending {
    frame: Frame,
    entries: Vec<(Position, usize, usize)>,
    state: LogState,
}

pub(super) struct Writer {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) owner: Owner,
    pub(super) segment_bytes: u64,
    pub(super) index: Arc<Mutex<Index>>,
    /// The durable log state.
    pub(super) state: LogState,
    pub(super) segment: Segment,
    /// Oldest first, which is the order of deletion.
    pub(super) sealed: VecDeque<Sealed>,
    /// A commit index that is not durable yet. At most it is written as a hint past the end of the
    /// log.
    pub(super) committed: Option<Position>,
    /// A confirmed vote that is not durable yet.
    pub(super) confirmed: Option<Ballot>,
    pub(super) storage: Storage,
    pub(super) on_floor: Option<FloorHook>,
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("segment", &self.segment).finish_non_exhaustive()
    }
}

impl Writer {
    /// Durably records that the node has started for the `incarnation`-th time.
    pub(super) fn begin(&mut self, incarnation: u64) -> io::Result<()> {
        let mut pending = Pending::new(self.state);
        pending.push(&Record::Incarnation(incarnation));
        self.index().state.incarnation = incarnation;
        self.write(&mut pending)?;
        let started = self.storage.syncing();
        self.sync(&pending)?;
        self.storage.synced(started.elapsed());
        Ok(())
    }

    /// Processes the queue until all senders are dropped.
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Operation>) {
        while let Some(first) = queue.recv().await {
            self.storage.set_busy(true);
            self.commit(first, &mut queue).await;
            // Deleting a large file takes milliseconds, so check for queued writes after each one.
            while self.delete_oldest() && queue.is_empty() {
                self.storage.set_busy(true);
            }
            self.storage.set_busy(false);
        }
        self.close().await;
    }

    /// Writes `first` and the operations queued after it as one batch.
    async fn commit(&mut self, first: Operation, queue: &mut mpsc::Receiver<Operation>) {
        let mut batch = Batch::new(self.state);
        if let Some(ballot) = self.confirmed {
            batch.add(Operation { work: Work::Record(Record::Ballot(ballot)), done: None });
        }
        let mut next = Some(first);
        while let Some(operation) = next {
            if let Work::Record(Record::Ballot(ballot)) = operation.work {
                self.confirmed = Some(ballot);
            }
            batch.add(operation);
            next = if batch.is_full() { None } else { queue.try_recv().ok() };
        }
        let Batch { full, open, waiting, committed } = batch;
        self.committed = committed.or(self.committed);

        let result = if waiting.is_empty() {
            self.hint_committed()
        } else {
            self.confirmed = None;
            self.write_all(full, open).await
        };
        // Acknowledge nothing after a storage failure, even one in another component.
        let result = result.and_then(|()| self.check()).map_err(|error| self.fail(&error));
        for done in waiting {
            done(result.clone());
        }
    }

    async fn write_all(&mut self, full: Vec<Pending>, mut last: Pending) -> io::Result<()> {
        self.check()?;
        if let Some(committed) = self.committed.take() {
            last.push(&Record::Committed(committed));
        }
        for mut pending in full.into_iter().chain([last]) {
            if pending.frame.is_empty() {
                continue;
            }
            self.write(&mut pending)?;
            let started = self.storage.syncing();
            if let Some(time) = self.disk.sync_time() {
                tokio::time::sleep(time).await;
            }
            self.sync(&pending)?;
            self.storage.synced(started.elapsed());
            self.storage.set_busy(true);
        }
        Ok(())
    }

    /// Appends a frame without syncing it.
    fn write(&mut self, pending: &mut Pending) -> io::Result<()> {
        let size = pending.frame.size() as u64;
        if self.segment.end + size > self.segment_bytes {
            self.roll()?;
        }
        let Segment { number, end, .. } = self.segment;
        self.fill(end + size)?;
        let bytes = pending.frame.seal(number, end);
        self.storage.with_space(|| self.segment.file.write_at(end, bytes))
    }

    /// Syncs the frame that was written last.
    fn sync(&mut self, pending: &Pending) -> io::Result<()> {
        forbid_retry(self.segment.file.sync())?;

        let Segment { number, end, .. } = self.segment;
        self.segment.end += pending.frame.size() as u64;
        self.state = pending.state;
        self.storage.set_log_bounds(LogBounds {
            floor: self.state.floor().unwrap_or(0),
            last: self.state.last.map_or(0, |last| last.index),
        });
        let index_max = pending.entries.iter().map(|(position, ..)| position.index).max();
        self.segment.index_max = self.segment.index_max.max(index_max);
        self.index().location(&pending.places(number, end));
        Ok(())
    }

    /// Writes the commit index as a hint at the offset that the next frame will overwrite. Losing
    /// the hint is harmless, so it is not synced and is skipped on a full disk.
    fn hint_committed(&mut self) -> io::Result<()> {
        self.check()?;
        let Some(committed) = self.committed else { return Ok(()) };
        match self.write_hint(committed) {
            Err(error) if is_full(&error) => Ok(()),
            other => other,
        }
    }

    fn write_hint(&mut self, committed: Position) -> io::Result<()> {
        let mut frame = Frame::new();
        frame.push(&Record::Committed(committed));
        let Segment { number, end, .. } = self.segment;
        let after = end + frame.size() as u64;
        if after > self.segment_bytes {
            return Ok(());
        }
        if after > self.segment.length {
            self.extend(after)?;
        }
        self.segment.file.write_at(end, frame.seal(number, end))
    }

    /// Extends the file to at least `end`, waiting for space if needed.
    fn fill(&mut self, end: u64) -> io::Result<()> {
        if end <= self.segment.length {
            return Ok(());
        }
        let storage = self.storage.clone();
        storage.with_space(|| self.extend(end))
    }

    fn extend(&mut self, end: u64) -> io::Result<()> {
        let length = end.next_multiple_of(ZEROS_BYTES).min(self.segment_bytes.max(end));
        let zeros =
            vec![0; usize::try_from(length - self.segment.length).map_err(io::Error::other)?];
        self.segment.file.write_at(self.segment.length, &zeros)?;
        self.segment.length = length;
        Ok(())
    }

    /// Seals the active segment and starts the next.
    fn roll(&mut self) -> io::Result<()> {
        let number = self.segment.number + 1;
        let head = Head { number, owner: self.owner, previous_end: self.segment.end };
        let next = create_segment(&*self.disk, &self.storage, head, &self.state)?;
        let full = std::mem::replace(&mut self.segment, next);
        self.sealed.push_back(Sealed { number: full.number, index_max: full.index_max });
        self.index().files.insert(number, Arc::clone(&self.segment.file));
        let storage = self.storage.clone();
        storage.with_space(|| self.raise_floor())
    }

    fn raise_floor(&mut self) -> io::Result<()> {
        match (&mut self.on_floor, self.state.floor()) {
            (Some(on_floor), Some(floor)) => on_floor(floor),
            (None, _) | (_, None) => Ok(()),
        }
    }

    fn is_purged(&self, sealed: &Sealed) -> bool {
        self.state.purged.is_some_and(|purged| sealed.index_max <= Some(purged.index))
    }

    /// Deletes the oldest segment if all of its entries are purged. Returns whether it did.
    fn delete_oldest(&mut self) -> bool {
        let Some(oldest) = self.sealed.front().copied() else { return false };
        if self.storage.has_failed() || !self.is_purged(&oldest) {
            return false;
        }
        match self.raise_floor() {
            // Try again later. Waiting here would wait for the space that this deletion frees.
            Err(error) if is_full(&error) => return false,
            Err(error) => {
                self.fail(&error);
                return false;
            }
            Ok(()) => {}
        }
        self.sealed.pop_front();
        self.index().files.remove(&oldest.number);
        // Sync the directory after each deletion, so that a crash cannot leave a gap between
        // segments.
        let deleted = self.disk.delete(&segment::file_name(oldest.number));
        let deleted = deleted.and_then(|()| self.disk.sync_directory());
        deleted.map_err(|error| self.fail(&error)).is_ok()
    }

    /// Persists the pending commit index and the floor.
    async fn close(mut self) {
        let last = Pending::new(self.state);
        let written = match self.committed {
            Some(_) => self.write_all(Vec::new(), last).await,
            None => self.check(),
        };
        match written.and_then(|()| self.raise_floor()) {
            // Neither write was acknowledged, so both can be skipped on a full disk.
            Err(error) if is_full(&error) => {}
            Err(error) => drop(self.fail(&error)),
            Ok(()) => {}
        }
    }

    fn check(&self) -> io::Result<()> {
        match self.storage.cause() {
            None => Ok(()),
            Some(cause) => Err(io::Error::other(cause)),
        }
    }

    /// Stops all writing permanently. After a failed fsync the disk contents are unknown, and a
    /// retry could succeed without writing anything.
    fn fail(&self, error: &io::Error) -> WalError {
        WalError::Failed(self.storage.fail(|| {
            let path = self.disk.path(&segment::file_name(self.segment.number));
            format!("writing the log at {} failed: {error}", path.display())
        }))
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().expect("the index lock is not poisoned")
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if thread::panicking() {
            self.fail(&io::Error::other("the writer panicked"));
        }
    }
}

/// Durably creates a segment that starts with `state`.
pub(super) fn create_segment(
    disk: &dyn Disk,
    storage: &Storage,
    head: Head,
    state: &LogState,
) -> io::Result<Segment> {
    let mut frame = Frame::new();
    for record in state.records() {
        frame.push(&record);
    }
    let mut bytes = head.encode();
    bytes.extend_from_slice(frame.seal(head.number, HEAD_BYTES as u64));

    let file = storage.with_space(|| create_file(disk, head.number, &bytes))?;
    forbid_retry(file.sync())?;
    forbid_retry(disk.sync_directory())?;
    let end = bytes.len() as u64;
    Ok(Segment { number: head.number, file, end, length: end, index_max: None })
}

/// Creates a segment file containing `bytes`. Deletes it again if the disk is full.
fn create_file(disk: &dyn Disk, number: u64, bytes: &[u8]) -> io::Result<Arc<dyn DiskFile>> {
    let name = segment::file_name(number);
    let file = disk.create(&name)?;
    match file.write_at(0, bytes) {
        Err(error) if is_full(&error) => disk.delete(&name).and(Err(error)),
        written => written.map(|()| file),
    }
}

/// The operations of one group commit.
struct Batch {
    /// Frames that are full.
    full: Vec<Pending>,
    open: Pending,
    waiting: Vec<Done>,
    committed: Option<Position>,
}

impl Batch {
    fn new(state: LogState) -> Self {
        Self { full: Vec::new(), open: Pending::new(state), waiting: Vec::new(), committed: None }
    }

    fn is_full(&self) -> bool {
        !self.full.is_empty() || self.open.frame.is_full()
    }

    fn add(&mut self, operation: Operation) {
        match operation.work {
            Work::Append(entries) => entries.into_iter().for_each(|entry| self.append(entry)),
            Work::Record(record) => self.open.push(&record),
            Work::Committed(upto) => self.committed = Some(upto),
        }
        self.waiting.extend(operation.done);
    }

    fn append(&mut self, entry: Entry) {
        if self.open.frame.is_full() {
            let next = Pending::new(self.open.state);
            self.full.push(std::mem::replace(&mut self.open, next));
        }
        self.open.push(&Record::Entry(entry));
    }
}

impl Pending {
    fn new(state: LogState) -> Self {
        Self { frame: Frame::new(), entries: Vec::new(), state }
    }

    fn push(&mut self, record: &Record) {
        let offset = self.frame.push(record);
        self.state.note(record);
        if let Record::Entry(entry) = record {
            self.entries.push((entry.position, offset, entry.record_bytes()));
        }
    }

    /// The locations of the frame's entries when it is written at `start`.
    fn places(&self, segment: u64, start: u64) -> Vec<(Position, Location)> {
        let location = |&(position, offset, length): &(Position, usize, usize)| {
            let crc = crc32c::crc32c(self.frame.record(offset, length));
            (position, location_of(segment, start + offset as u64, length, crc))
        };
        self.entries.iter().map(location).collect()
    }
}

/// Builds a `Location`, narrowing the offset and length to 32 bits.
pub(super) fn location_of(segment: u64, offset: u64, length: usize, crc: u32) -> Location {
    Location {
        segment,
        offset: u32::try_from(offset).expect("a segment is smaller than 4 GiB"),
        length: u32::try_from(length).expect("a record is bounded"),
        crc,
    }
}
