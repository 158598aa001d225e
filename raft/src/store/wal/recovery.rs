//! Log recovery: replays the segments and distinguishes torn writes from corruption.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::index::Index;
use super::record::Record;
use super::segment::{self, FORMAT_VERSION, FrameFound, HEAD_BYTES, Head, HeadFault, Owner};
use super::state::LogState;
use super::writer::{Sealed, Segment, location_of};
use super::{OpenError, WalOptions};
use crate::platform::disk::{Disk, DiskFile};

/// The result of recovery.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) index: Index,
    pub(super) segment: Segment,
    pub(super) sealed: VecDeque<Sealed>,
}

/// A segment file loaded into memory.
struct Read {
    number: u64,
    name: String,
    file: Arc<dyn DiskFile>,
    bytes: Vec<u8>,
    head: Head,
}

/// Replays the log and rewrites its last frame. Returns `None` if there is no log.
///
/// # Errors
///
/// If the log is unreadable, is corrupt anywhere but at its tail, or belongs to another node.
pub(super) fn recover(
    disk: &dyn Disk,
    owner: Owner,
    options: &WalOptions,
) -> Result<Option<Recovered>, OpenError> {
    let numbers = segment_numbers(disk)?;
    let mut replay = Replay { disk, index: None, sealed: VecDeque::new(), options };
    let mut current: Option<Read> = None;
    for (at, &number) in numbers.iter().enumerate() {
        let is_last = at + 1 == numbers.len();
        let Some(next) = read_segment(disk, number, owner, is_last)? else { break };
        if let Some(ended) = current.replace(next) {
            let end = current.as_ref().map_or(0, |next| next.head.previous_end);
            replay.sealed(&ended, end)?;
        }
    }
    let Some(last) = current else { return Ok(None) };
    let segment = replay.last(last)?;
    let Replay { index, sealed, .. } = replay;
    let index = index.expect("the last segment was replayed");
    let first = sealed.front().map_or(segment.number, |first| first.number);
    check_start(disk, &index, first)?;
    Ok(Some(Recovered { index, segment, sealed }))
}

/// Lists the segment numbers, which must be consecutive.
pub(super) fn segment_numbers(disk: &dyn Disk) -> Result<Vec<u64>, OpenError> {
    let names = disk.list().map_err(|source| OpenError::io("listing", disk.path(""), source))?;
    let mut numbers: Vec<u64> =
        names.iter().filter_map(|name| segment::file_number(name)).collect();
    numbers.sort_unstable();
    match numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        Some(pair) => Err(OpenError::Missing { path: disk.path(&segment::file_name(pair[0] + 1)) }),
        None => Ok(numbers),
    }
}

/// Reads a segment file and parses its header.
///
/// A crash may have interrupted the creation of the last segment. Nothing in it was acknowledged,
/// so it is deleted and `None` is returned.
fn read_segment(
    disk: &dyn Disk,
    number: u64,
    owner: Owner,
    is_last: bool,
) -> Result<Option<Read>, OpenError> {
    let name = segment::file_name(number);
    let failed = |source| OpenError::io("reading", disk.path(&name), source);
    let file = disk.open(&name).map_err(failed)?;
    let bytes = file.read_all().map_err(failed)?;

    let state_frame = segment::frame_at(number, &bytes, HEAD_BYTES);
    match Head::decode(&bytes) {
        Ok(head) if head.number != number => {
            Err(corrupt(disk, &name, 0, "the segment number does not match the file name"))
        }
        Ok(head) if head.owner != owner => {
            Err(OpenError::Foreign { path: disk.path(&name), found: head.owner, owner })
        }
        Ok(head) if state_frame.is_some() => Ok(Some(Read { number, name, file, bytes, head })),
        Err(HeadFault::Version(found)) => {
            Err(OpenError::Version { path: disk.path(&name), found, known: FORMAT_VERSION })
        }
        Ok(_) | Err(HeadFault::Unreadable) => {
            if !is_last || segment::frame_after(number, &bytes, HEAD_BYTES).is_some() {
                return Err(corrupt(disk, &name, 0, "invalid segment header"));
            }
            tracing::warn!(
                file = %disk.path(&name).display(),
                "deleting an incomplete log segment"
            );
            let deleted = disk.delete(&name).and_then(|()| disk.sync_directory());
            deleted.map_err(|source| OpenError::io("deleting", disk.path(&name), source))?;
            Ok(None)
        }
    }
}

/// Checks that there is no gap between the purged entries and the first stored entry.
fn check_start(disk: &dyn Disk, index: &Index, first_segment: u64) -> Result<(), OpenError> {
    let purged = index.state.purged.map(|purged| purged.index);
    let missing = match (index.first(), purged) {
        (Some(first), Some(purged)) => first > purged + 1,
        (None, Some(purged)) => index.state.last.is_some_and(|last| last.index > purged),
        (_, None) => first_segment != 1,
    };
    if missing {
        let path = disk.path(&segment::file_name(first_segment.saturating_sub(1)));
        return Err(OpenError::Missing { path });
    }
    Ok(())
}

struct Replay<'a> {
    disk: &'a dyn Disk,
    options: &'a WalOptions,
    index: Option<Index>,
    sealed: VecDeque<Sealed>,
}

impl Replay<'_> {
    /// Replays a sealed segment, which must be valid up to `end`.
    fn sealed(&mut self, read: &Read, end: u64) -> Result<(), OpenError> {
        // A stale commit index hint may follow `end`. Ignore it.
        let limit = usize::try_from(end).unwrap_or(usize::MAX);
        let Frames { end: reached, index_max, .. } = self.frames(read, limit)?;
        if reached as u64 != end {
            let what = format!("expected valid data up to byte {end}");
            return Err(corrupt(self.disk, &read.name, reached, &what));
        }
        self.sealed.push_back(Sealed { number: read.number, index_max });
        Ok(())
    }

    /// Replays the last segment and truncates a torn write at its end.
    fn last(&mut self, read: Read) -> Result<Segment, OpenError> {
        let Frames { last, end, index_max } = self.frames(&read, read.bytes.len())?;
        let mut length = read.bytes.len() as u64;
        let torn = read.bytes[end..].iter().rposition(|byte| *byte != 0);
        if let Some(torn) = torn {
            if let Some(valid) = segment::frame_after(read.number, &read.bytes, end) {
                let what = format!("invalid data is followed by valid data at byte {valid}");
                return Err(corrupt(self.disk, &read.name, end, &what));
            }
            let path = self.disk.path(&read.name);
            tracing::warn!(
                path = %path.display(),
                at = end,
                bytes = torn + 1,
                "truncating a torn write at the end of the log"
            );
            let cut = read.file.truncate(end as u64).and_then(|()| read.file.sync());
            cut.map_err(|source| OpenError::io("truncating", path, source))?;
            length = end as u64;
        }
        rewrite_tail(self.disk, &read, last..end)?;
        let Read { number, file, .. } = read;
        Ok(Segment { number, file, end: end as u64, length, index_max })
    }

    /// Replays all valid frames that start before `limit`.
    fn frames(&mut self, read: &Read, limit: usize) -> Result<Frames, OpenError> {
        let mut offset = HEAD_BYTES;
        let mut last = 0;
        let mut index_max = None;
        while offset < limit
            && let Some(FrameFound { records, end }) =
                segment::frame_at(read.number, &read.bytes, offset)
        {
            let fault = |what: &str| corrupt(self.disk, &read.name, offset, what);
            if offset == HEAD_BYTES {
                let state = head_state(records).ok_or_else(|| fault(UNKNOWN_RECORD))?;
                let cache_bytes = self.options.cache_bytes;
                let index = self.index.get_or_insert_with(|| Index::new(state, cache_bytes));
                if index.state != state {
                    return Err(fault("the segment does not continue from the previous one"));
                }
                index.files.insert(read.number, Arc::clone(&read.file));
            } else {
                let index = self.index.as_mut().expect("the state frame comes first");
                let at = offset + segment::FRAME_HEAD_BYTES;
                let max = replay_frame(index, read.number, at as u64, records)
                    .map_err(|what| corrupt(self.disk, &read.name, offset, &what))?;
                index_max = index_max.max(max);
            }
            // The segment header and the first frame were written together.
            last = if offset == HEAD_BYTES { 0 } else { offset };
            offset = end;
        }
        Ok(Frames { last, end: offset, index_max })
    }
}

/// The extent of a segment's valid frames.
struct Frames {
    /// The start offset of the last write.
    last: usize,
    end: usize,
    /// The greatest entry index in these frames.
    index_max: Option<u64>,
}

/// Rewrites and syncs the last frame. A failed fsync leaves its pages in the page cache marked
/// clean, so they stay readable until power is lost. All earlier frames were synced successfully.
fn rewrite_tail(disk: &dyn Disk, read: &Read, last: Range<usize>) -> Result<(), OpenError> {
    let rewritten = read.file.write_at(last.start as u64, &read.bytes[last]);
    let synced = rewritten.and_then(|()| read.file.sync()).and_then(|()| disk.sync_directory());
    synced.map_err(|source| OpenError::io("rewriting the end of", disk.path(&read.name), source))
}

const UNKNOWN_RECORD: &str = "unknown record type; use the version that wrote it, or a later one";

/// Decodes a state frame.
fn head_state(mut records: &[u8]) -> Option<LogState> {
    let mut state = LogState::default();
    while !records.is_empty() {
        state.note(&Record::decode(&mut records)?);
    }
    Some(state)
}

/// Applies a frame's records to the index. Returns the greatest entry index among them.
fn replay_frame(
    index: &mut Index,
    segment: u64,
    start: u64,
    records: &[u8],
) -> Result<Option<u64>, String> {
    let mut rest = records;
    let mut index_max = None;
    while !rest.is_empty() {
        let offset = records.len() - rest.len();
        let record = Record::decode(&mut rest).ok_or(UNKNOWN_RECORD)?;
        match record {
            Record::Entry(entry) => {
                index_max = index_max.max(Some(entry.position.index));
                let bytes = &records[offset..records.len() - rest.len()];
                let crc = crc32c::crc32c(bytes);
                let location = location_of(segment, start + offset as u64, bytes.len(), crc);
                index.append(entry, Some(location)).map_err(|error| error.to_string())?;
            }
            Record::Truncate(last) => index.cut(last),
            Record::Purge(upto) => {
                index.purge(upto);
            }
            Record::Ballot(_) | Record::Committed(_) | Record::Incarnation(_) | Record::Last(_) => {
                index.state.note(&record)
            }
        }
        // Otherwise the next entry would be stored under another entry's index.
        if !index.ends_at_last() {
            return Err("a record ends the log at an entry that the log does not have".to_owned());
        }
    }
    Ok(index_max)
}

fn corrupt(disk: &dyn Disk, name: &str, offset: usize, what: &str) -> OpenError {
    OpenError::Broken { path: disk.path(name), offset: offset as u64, what: what.to_owned() }
}

impl OpenError {
    fn io(action: &'static str, path: std::path::PathBuf, source: io::Error) -> Self {
        Self::Io { action, path, source }
    }
}
