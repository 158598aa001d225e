//! Snapshot files. They hold the state and, when sent to a peer or used as a backup, the history.
//! A backup also holds the bundles.
//!
//! ```text
//! file    = "QRTSNAP1" | format: u32 LE | frame(section)…        (frames: see codec)
//! section = Head | State… | History… | Bundle… | End
//! ```
//!
//! A file is written under a temporary name, fsynced and renamed. A file with its final name is
//! therefore complete unless it was damaged later. Every frame has a checksum, and the last frame
//! has the section count. At least two snapshots are kept, with the log from the oldest one, so an
//! older snapshot and the log can replace a damaged one.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model::format::{Since, since};
use quorate_model::{BundleId, FormatVersion, LogIndex, State};
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::platform::disk::{Directory, Disk, DiskFile};
use crate::store::health::forbid_retry;
use crate::store::history::{History, Page, Record};
use crate::types::{LeaderId, LogId, MemberNode, Membership, SnapshotMeta, StoredMembership};

pub(crate) mod backup;
#[cfg(test)]
mod crash;
pub(crate) mod newer;
mod reader;
mod retention;

pub(crate) use reader::SnapshotReader;

const MAGIC: [u8; 8] = *b"QRTSNAP1";

/// The size of a section: small enough for memory, large enough to amortize the frame overhead.
const SECTION_BYTES: usize = 256 * 1024;

const SUFFIX: &str = "snapshot";
const PARTIAL: &str = "partial";

/// One part of a snapshot, on disk and on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Section {
    /// The first section: the snapshot's metadata.
    Head(Head),
    /// A chunk of the encoded state.
    State(Bytes),
    /// A chunk of the encoded history records.
    History(Bytes),
    /// The last section: the number of sections before it.
    End(u64),
    /// A chunk of the archive of a bundle. Only a backup has these, after its history.
    #[serde(serialize_with = "since::<2, _, _>")]
    Bundle((BundleId, Bytes)),
}

/// The metadata of a snapshot. It avoids openraft's types, whose encoding may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    applied: Option<LogPosition>,
    membership_at: Option<LogPosition>,
    voters: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, MemberNode>,
    history: HistoryCoverage,
    /// The format of the state: its cluster version. The receiver writes it into the file header.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    format: Since<2, FormatVersion>,
    /// In a backup, a description of the history records that no node had.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    loss: Since<3, Option<String>>,
}

/// How much of the history a snapshot includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HistoryCoverage {
    Nothing,
    Whole,
    /// A partial history, from a node that has lost runs.
    Remains,
}

impl HistoryCoverage {
    /// The coverage that `history` can provide.
    fn of(history: &History) -> io::Result<Self> {
        let has_gaps = history.is_missing_runs().map_err(io::Error::other)?;
        Ok(if has_gaps { Self::Remains } else { Self::Whole })
    }
}

/// A position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LogPosition {
    term: u64,
    leader: u64,
    index: u64,
}

impl Head {
    fn new(meta: &SnapshotMeta, state: &State, history: HistoryCoverage) -> Self {
        let membership = meta.last_membership.membership();
        Self {
            applied: meta.last_log_id.map(LogPosition::from),
            membership_at: meta.last_membership.log_id().map(LogPosition::from),
            voters: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(&id, node)| (id, node.clone())).collect(),
            history,
            format: Since(state.cluster_version()),
            loss: Since(None),
        }
    }

    /// The bytes before the first section.
    fn file_header(&self) -> Vec<u8> {
        [&MAGIC[..], &u32::from(self.format.0.0).to_le_bytes()].concat()
    }

    fn meta(&self) -> io::Result<SnapshotMeta> {
        let membership = if self.voters.is_empty() {
            Membership::default()
        } else {
            Membership::new(self.voters.clone(), self.nodes.clone()).map_err(broken)?
        };
        let membership_at = self.membership_at.map(LogId::from);
        Ok(SnapshotMeta {
            last_log_id: self.applied.map(LogId::from),
            last_membership: StoredMembership::new(membership_at, membership),
        })
    }
}

impl From<LogId> for LogPosition {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogPosition> for LogId {
    fn from(place: LogPosition) -> Self {
        let leader_id = LeaderId { term: place.term, node_id: place.leader };
        Self { leader_id, index: place.index }
    }
}

/// Whether the file name is that of a finished snapshot.
pub(crate) fn is_snapshot_name(name: &OsStr) -> bool {
    Path::new(name).extension().is_some_and(|suffix| suffix == SUFFIX)
}

/// The snapshots of a node.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotStore {
    disk: Arc<dyn Disk>,
}

/// A finished snapshot file.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    name: String,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
}

impl SnapshotStore {
    /// Opens the directory and deletes unfinished snapshots.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        Self::open_on(Arc::new(Directory::open(dir)?))
    }

    fn open_on(disk: Arc<dyn Disk>) -> io::Result<Self> {
        for name in disk.list()? {
            if name.strip_suffix(PARTIAL).is_some_and(|stem| stem.ends_with('.')) {
                disk.delete(&name)?;
            }
        }
        // An earlier rename can be visible without being durable.
        disk.sync_directory()?;
        Ok(Self { disk })
    }

    /// Writes a snapshot of `state`; the history must be durable up to it. Blocks.
    pub(crate) fn write(&self, meta: &SnapshotMeta, state: &State) -> io::Result<SnapshotFile> {
        let mut incoming = self.begin("own")?;
        incoming.push(&Section::Head(Head::new(meta, state, HistoryCoverage::Nothing)))?;
        incoming.push_state(state)?;
        incoming.end()
    }

    /// Starts writing a local or received snapshot. `name` distinguishes concurrent writers.
    pub(crate) fn begin(&self, name: &str) -> io::Result<SnapshotWriter> {
        let name = format!("{name}.{PARTIAL}");
        match self.disk.delete(&name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let file = self.disk.create(&name)?;
        let sequence = FileCursor { file: Arc::clone(&file), offset: 0, end: u64::MAX };
        let writer = BufWriter::with_capacity(SECTION_BYTES, sequence);
        let disk = Arc::clone(&self.disk);
        Ok(SnapshotWriter { disk, name, file, writer, head: None, sections: 0, ended: false })
    }

    /// All snapshots with their indexes, newest first.
    pub(crate) fn list(&self) -> io::Result<Vec<(LogIndex, SnapshotFile)>> {
        let mut found = Vec::new();
        for name in self.disk.list()? {
            let Some((stem, SUFFIX)) = name.rsplit_once('.') else { continue };
            let Some(Ok(index)) = stem.split('-').next().map(str::parse) else { continue };
            let (path, file) = (self.disk.path(&name), self.disk.open(&name)?);
            found.push((LogIndex(index), SnapshotFile { name, path, file }));
        }
        found.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| b.1.name.cmp(&a.1.name)));
        Ok(found)
    }

    /// Deletes the snapshot at `index`, if it exists.
    pub(crate) fn delete(&self, index: LogIndex) -> io::Result<()> {
        let mut files = self.list()?.into_iter().filter(|&(at, _)| at == index);
        files.try_for_each(|(_, file)| self.disk.delete(&file.name))
    }

    /// Deletes the snapshots older than `kept`. Newer ones stay, as one may await installation.
    pub(crate) fn retain_from(&self, kept: &SnapshotFile) -> io::Result<()> {
        let older = self.list()?.into_iter().skip_while(|(_, file)| file.name != kept.name).skip(1);
        older.map(|(_, file)| file.name).try_for_each(|name| self.disk.delete(&name))
    }
}

/// A snapshot that is being written. Dropping it before it is finished deletes the file.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    name: String,
    file: Arc<dyn DiskFile>,
    writer: BufWriter<FileCursor>,
    head: Option<Head>,
    sections: u64,
    ended: bool,
}

impl SnapshotWriter {
    /// Adds a section. Blocks.
    pub(crate) fn push(&mut self, section: &Section) -> io::Result<()> {
        match section {
            Section::Head(head) if self.sections == 0 => {
                self.writer.write_all(&head.file_header())?;
                self.head = Some(head.clone());
            }
            Section::State(_) | Section::History(_) if self.head.is_some() && !self.ended => {}
            &Section::End(sections) if sections == self.sections && !self.ended => {
                self.ended = true;
            }
            Section::Head(_)
            | Section::State(_)
            | Section::History(_)
            | Section::End(_)
            | Section::Bundle(_) => {
                return Err(broken("a snapshot section is missing or out of order"));
            }
        }
        self.sections += 1;
        let mut frame = Vec::with_capacity(SECTION_BYTES + 64);
        let format = self.head.as_ref().map(|head| *head.format).unwrap_or_default();
        format.scope(|| codec::append_frame(&mut frame, section)).map_err(io::Error::other)?;
        self.writer.write_all(&frame)
    }

    /// The last entry that the snapshot covers, according to its head.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.head.as_ref()?.applied.map(LogId::from)
    }

    /// The number of bytes written so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.writer.get_ref().offset + self.writer.buffer().len() as u64
    }

    fn push_state(&mut self, state: &State) -> io::Result<()> {
        let mut pieces = SectionWriter::new(Section::State, |section| self.push(&section));
        state.cluster_version().scope(|| codec::encode_into(state, &mut pieces))?;
        pieces.finish()
    }

    fn end(mut self) -> io::Result<SnapshotFile> {
        self.push(&Section::End(self.sections))?;
        let (_, file) = self.finish()?;
        Ok(file)
    }

    /// Makes the snapshot durable under its final name.
    pub(crate) fn finish(mut self) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let head = self.head.take().filter(|_| self.ended);
        let head = head.ok_or_else(|| broken("the snapshot is truncated"))?;
        self.writer.flush()?;
        forbid_retry(self.file.sync())?;
        let (term, index) = head.applied.map_or((0, 0), |place| (place.term, place.index));
        let name = format!("{index:020}-{term}.{SUFFIX}");
        self.disk.rename(&self.name, &name)?;
        forbid_retry(self.disk.sync_directory())?;
        let (path, file) = (self.disk.path(&name), Arc::clone(&self.file));
        Ok((head.meta()?, SnapshotFile { name, path, file }))
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        // A finished file was renamed. If the delete fails, the next start cleans up.
        let _ = self.disk.delete(&self.name);
    }
}

impl SnapshotFile {
    /// The size of the file in bytes.
    pub(crate) fn bytes(&self) -> io::Result<u64> {
        self.file.length()
    }

    /// The path, for messages.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// Sequential reads or writes on a file.
#[derive(Debug)]
struct FileCursor {
    file: Arc<dyn DiskFile>,
    offset: u64,
    end: u64,
}

impl Read for FileCursor {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.offset).unwrap_or(usize::MAX);
        let read = left.min(into.len());
        self.file.read_at(self.offset, &mut into[..read])?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl Write for FileCursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_at(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Splits a byte stream into sections.
struct SectionWriter<F> {
    wrap: fn(Bytes) -> Section,
    emit: F,
    piece: Vec<u8>,
}

impl<F: FnMut(Section) -> io::Result<()>> SectionWriter<F> {
    fn new(wrap: fn(Bytes) -> Section, emit: F) -> Self {
        Self { wrap, emit, piece: Vec::with_capacity(SECTION_BYTES) }
    }

    fn finish(mut self) -> io::Result<()> {
        if self.piece.is_empty() { Ok(()) } else { (self.emit)((self.wrap)(self.piece.into())) }
    }
}

impl<F: FnMut(Section) -> io::Result<()>> Write for SectionWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(SECTION_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..taken]);
        if self.piece.len() == SECTION_BYTES {
            let piece = std::mem::replace(&mut self.piece, Vec::with_capacity(SECTION_BYTES));
            (self.emit)((self.wrap)(piece.into()))?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Emits the sections of a snapshot for a peer: the state from the file, and the current history,
/// which is at least as recent. Blocks.
pub(crate) fn sections_for_peer(
    snapshot: &SnapshotFile,
    history: &History,
    emit: impl FnMut(Section) -> io::Result<()>,
) -> io::Result<()> {
    let mut emitted = 0;
    let mut reader = SnapshotReader::open(snapshot)?;
    let mut emit = emit;
    let mut count = |section| {
        emitted += 1;
        emit(section)
    };
    let coverage = HistoryCoverage::of(history)?;
    count(Section::Head(Head { history: coverage, ..reader.head.clone() }))?;
    while matches!(reader.section, Section::State(_)) {
        count(reader.section.clone())?;
        reader.advance()?;
    }
    emit_history(history, coverage, |_| Ok(true), count)?;
    emit(Section::End(emitted))
}

/// Emits the wanted history records as sections. Fails if the history is no longer as complete as
/// `promised`. Blocks.
fn emit_history(
    history: &History,
    promised: HistoryCoverage,
    is_wanted: impl Fn(&Record) -> io::Result<bool>,
    emit: impl FnMut(Section) -> io::Result<()>,
) -> io::Result<()> {
    let mut pieces = SectionWriter::new(Section::History, emit);
    let mut last = None;
    loop {
        let page = history.page(last, SECTION_BYTES).map_err(io::Error::other)?;
        let Page { records, has_gaps } = page;
        if has_gaps && promised == HistoryCoverage::Whole {
            return Err(io::Error::other("the history was replaced or found damaged; try again"));
        }
        let Some(record) = records.last() else { return pieces.finish() };
        last = Some(record.id());
        for record in records {
            if is_wanted(&record)? {
                codec::encode_into(&record, &mut pieces)?;
            }
        }
    }
}

fn broken(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
