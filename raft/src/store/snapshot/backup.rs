//! Backups: snapshots exported from the cluster.
//!
//! A backup has the same format as a snapshot sent to a peer. A peer also receives the log after
//! the snapshot, which corrects a history that is behind or ahead of the state. No log follows a
//! backup, so its history must end exactly where its state does. No peer supplies the bundles
//! either, so a backup ends with their archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{AuditRecord, BundleId, Feature, FormatVersion, State, UnixMs};
use serde::Serialize;

use super::{
    Head, HistoryCoverage, Section, SectionWriter, SnapshotFile, SnapshotReader, SnapshotStore,
    emit_history,
};
use crate::codec;
use crate::store::bundles::{self, BundleStore, IncomingBundle};
use crate::store::history::{History, HistoryCondition, Record, repairing};
use crate::types::SnapshotMeta;

/// A summary of a backup's contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// The index of the last included entry.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The log time at that entry. Not serialized, because callers format times themselves.
    #[serde(skip)]
    pub at: UnixMs,
    /// The cluster's nodes and their addresses at that entry.
    pub members: BTreeMap<u64, String>,
    /// The number of workflows.
    pub workflows: usize,
    /// The number of unfinished runs.
    pub runs_live: usize,
    /// The number of finished runs.
    pub runs_finished: u64,
    /// Identifies the key that encrypts the secrets. The key itself is not in the backup.
    pub secret_key: Option<String>,
    /// The state hash, as reported by `GET /v1/cluster?hash=true`.
    pub state_hash: String,
    /// The size of the file.
    pub bytes: u64,
    /// The bundles of project files that the state lists but the backup lacks, because no node had
    /// them. After a restore, tasks that need them fail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_bundles: Vec<BundleId>,
    /// Describes the finished runs and audit records that the backup lacks, because no node had them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_history: Option<String>,
}

impl Backup {
    /// Whether the backup has all of its history and bundles.
    pub fn is_complete(&self) -> bool {
        self.missing_bundles.is_empty() && self.missing_history.is_none()
    }
}

/// Reads and verifies a whole backup and summarizes it. Blocks.
///
/// # Errors
///
/// If the file is unreadable, corrupt, or written by a newer version.
pub fn inspect(file: &Path) -> io::Result<Backup> {
    let mut reader = SnapshotReader::open(&SnapshotFile::at(file)?)?;
    let state = reader.state()?;
    let runs_live = state.runs().values().filter(|run| run.end().is_none()).count();
    // Finished runs stay in the state for a while before they are archived.
    let mut runs_finished = (state.runs().len() - runs_live) as u64;
    while let Some(record) = reader.next_record()? {
        runs_finished += u64::from(record.run().map_err(io::Error::other)?.is_some());
    }
    let mut missing: BTreeSet<BundleId> = state.bundles().keys().copied().collect();
    while let Section::Bundle((id, _)) = &reader.section {
        missing.remove(id);
        reader.advance()?;
    }
    let (head, bytes) = (reader.head.clone(), reader.bytes);
    reader.end()?;
    let (term, index) = head.applied.map_or((0, 0), |place| (place.term, place.index));
    Ok(Backup {
        index,
        term,
        at: state.now(),
        members: head.nodes.into_iter().map(|(id, node)| (id, node.address)).collect(),
        workflows: state.workflows().len(),
        runs_live,
        runs_finished,
        secret_key: state.secret_key().map(|key| key.to_string()),
        state_hash: format!("{:016x}", state.hash()),
        bytes,
        missing_bundles: missing.into_iter().collect(),
        missing_history: (head.history == HistoryCoverage::Remains)
            .then(|| head.loss.0.unwrap_or_else(|| "some finished runs".to_owned())),
    })
}

/// Decodes only the state of a backup. Blocks.
///
/// # Errors
///
/// If the file cannot be read, or its state is damaged.
pub fn state_of_backup(file: &Path) -> io::Result<State> {
    SnapshotReader::open(&SnapshotFile::at(file)?)?.state()
}

/// The decoded contents of a backup.
#[derive(Debug)]
pub struct Unpacked {
    /// The leader that wrote the last entry, and its term.
    pub leader: (u64, u64),
    /// The state after that entry.
    pub state: State,
    /// The archived runs.
    pub history: History,
}

/// Decodes a backup, writing its history into `folder`, which must be empty. Blocks.
///
/// # Errors
///
/// If the file is unreadable or corrupt, or writing the history fails.
pub fn unpack(file: &Path, folder: &Path) -> io::Result<Unpacked> {
    let mut reader = SnapshotReader::open(&SnapshotFile::at(file)?)?;
    let state = reader.state()?;
    let history = History::open(folder).map_err(io::Error::other)?;
    history.use_format(FormatVersion::LATEST).map_err(io::Error::other)?;
    history.follow(state.renames());
    let live = state.runs().keys().copied().collect();
    let replaced = history.replace(|| reader.next_record(), &live, state.applied());
    replaced.map_err(io::Error::other)?;
    let leader = reader.head.applied.map_or((0, 0), |place| (place.leader, place.term));
    reader.end()?;
    Ok(Unpacked { leader, state, history })
}

/// Streams a backup of `state`, described by `meta`, to `sink`. The history must contain every run
/// archived up to that point, and `store` every bundle in `ids`. Blocks.
pub(crate) fn write(
    meta: &SnapshotMeta,
    state: &State,
    history: &History,
    (store, ids): (&BundleStore, &[BundleId]),
    sink: &mut dyn FnMut(Bytes) -> io::Result<()>,
) -> io::Result<()> {
    let condition = history.condition();
    let (carried, loss) = match &condition {
        HistoryCondition::Complete => (HistoryCoverage::Whole, None),
        HistoryCondition::Repairing => return Err(io::Error::other(repairing())),
        HistoryCondition::Lost(loss) => (HistoryCoverage::Remains, Some(loss.to_string())),
    };
    let (mut head, format) = (Head::new(meta, state, carried), state.cluster_version());
    head.loss.0 = loss.filter(|_| format.has(Feature::HistoryLoss));
    sink(head.file_header().into())?;
    let mut outgoing = Outgoing { sink, format, sections: 0 };
    outgoing.push(&Section::Head(head))?;
    let mut pieces = SectionWriter::new(Section::State, |section| outgoing.push(&section));
    format.scope(|| codec::encode_into(state, &mut pieces))?;
    pieces.finish()?;
    let is_wanted = |record: &Record| is_archived_in(state, record);
    emit_history(history, carried, is_wanted, |section| outgoing.push(&section))?;
    if history.condition() != condition {
        return Err(io::Error::other(repairing()));
    }
    ids.iter().try_for_each(|&id| emit_bundle(store, id, &mut outgoing))?;
    outgoing.push(&Section::End(outgoing.sections))
}

fn emit_bundle(store: &BundleStore, id: BundleId, outgoing: &mut Outgoing<'_>) -> io::Result<()> {
    match store.open(id)? {
        Some(mut file) => bundles::for_each_piece(&mut file, &mut |piece| {
            outgoing.push(&Section::Bundle((id, Bytes::copy_from_slice(piece))))
        }),
        None if store.is_lost(id) => {
            tracing::warn!(bundle = %id, "the backup omits a bundle that no node has");
            Ok(())
        }
        None => Err(io::Error::other(format!(
            "this node does not have bundle {id} yet; try again, or use another node"
        ))),
    }
}

/// Verifies and stores the bundles of a backup whose history has been read.
fn restore_bundles(backup: &mut SnapshotReader, store: &BundleStore) -> io::Result<()> {
    let mut current: Option<IncomingBundle> = None;
    while let Section::Bundle((id, piece)) = &backup.section {
        if let Some(complete) = current.take_if(|incoming| incoming.id() != *id) {
            complete.commit()?;
        }
        let incoming = match &mut current {
            Some(incoming) => incoming,
            None => current.insert(store.receive(*id)?),
        };
        incoming.append(piece)?;
        backup.advance()?;
    }
    current.map_or(Ok(()), IncomingBundle::commit)
}

/// Frames and counts the sections of a backup.
struct Outgoing<'a> {
    sink: &'a mut dyn FnMut(Bytes) -> io::Result<()>,
    format: FormatVersion,
    sections: u64,
}

impl Outgoing<'_> {
    fn push(&mut self, section: &Section) -> io::Result<()> {
        self.sections += 1;
        let mut frame = Vec::new();
        self.format.scope(|| codec::append_frame(&mut frame, section)).map_err(io::Error::other)?;
        (self.sink)(frame.into())
    }
}

/// Whether a record was already in the history as of `state`. The importer drops unused
/// definitions.
fn is_archived_in(state: &State, record: &Record) -> io::Result<bool> {
    if let Record::Deed { number, .. } = record {
        return Ok(*number <= state.audit_count());
    }
    if let Some(expired) = record.expired().map_err(io::Error::other)? {
        let has_ended = expired.ended.is_some_and(|(_, mark)| mark.index <= state.applied());
        return Ok(has_ended && state.has(Feature::CompleteDates));
    }
    let Some((id, run)) = record.run().map_err(io::Error::other)? else { return Ok(true) };
    Ok(run.created.index <= state.applied() && !state.runs().contains_key(&id))
}

impl SnapshotFile {
    /// Opens a snapshot file at any path for reading.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let name = path.display().to_string();
        Ok(Self { name, path: path.to_owned(), file: Arc::new(File::open(path)?) })
    }
}

impl SnapshotStore {
    /// Writes a snapshot of `state`, with the history of the backup that it was read from and the
    /// `audited` records. The backup's bundles go to `bundles`.
    pub(crate) fn write_with_history(
        &self,
        meta: &SnapshotMeta,
        state: &State,
        mut backup: SnapshotReader,
        audited: &[AuditRecord],
        bundles: &BundleStore,
    ) -> io::Result<()> {
        let mut incoming = self.begin("restored")?;
        // A restore must not hide a loss that no operator has accepted.
        let coverage = if backup.head.loss.is_some() {
            HistoryCoverage::Remains
        } else {
            HistoryCoverage::Whole
        };
        incoming.push(&Section::Head(Head::new(meta, state, coverage)))?;
        incoming.push_state(state)?;
        while matches!(backup.section, Section::History(_)) {
            incoming.push(&backup.section)?;
            backup.advance()?;
        }
        let mut pieces = SectionWriter::new(Section::History, |section| incoming.push(&section));
        audited.iter().try_for_each(|it| codec::encode_into(&Record::audit(it), &mut pieces))?;
        pieces.finish()?;
        restore_bundles(&mut backup, bundles)?;
        backup.end()?;
        incoming.end().map(drop)
    }
}
