//! Backups: snapshots that leave the cluster.
//!
//! They are what another node would get, but for one thing. That node has the log behind the
//! snapshot, which brings what the history lacks and puts right what it has too early. Behind a
//! backup there is nothing, so its history ends where its state does.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{FormatVersion, State, UnixMs};
use serde::Serialize;

use super::{
    Carried, Head, Pieces, Section, SnapshotFile, SnapshotReader, SnapshotStore, give_history,
};
use crate::codec;
use crate::history::{History, Record};
use crate::types::SnapshotMeta;

/// What a backup holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// The last entry in it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The time of the log then. Whoever prints it has a form for times.
    #[serde(skip)]
    pub at: UnixMs,
    /// The nodes of its cluster then, and where they were.
    pub members: BTreeMap<u64, String>,
    /// How many workflows there are.
    pub workflows: usize,
    /// Runs that were under way, or had just ended.
    pub runs_live: usize,
    /// Finished runs in the history.
    pub runs_finished: u64,
    /// The key that its secrets are sealed with. It is not in the backup.
    pub secret_key: Option<String>,
    /// The digest of its state, as `GET /v1/cluster?hash=true` had it.
    pub state_hash: String,
    /// The size of the file.
    pub bytes: u64,
}

/// Reads a backup to its end, so that it is known to be whole. Blocks.
///
/// # Errors
///
/// If it cannot be read, is damaged, or a newer version wrote it.
pub fn inspect(file: &Path) -> io::Result<Backup> {
    let mut reader = SnapshotReader::open(&SnapshotFile::at(file)?)?;
    let state = reader.state()?;
    let runs_live = state.runs().values().filter(|run| run.end().is_none()).count();
    // Those that have ended stay in the state for a while, before the history has them.
    let mut runs_finished = (state.runs().len() - runs_live) as u64;
    while let Some(record) = reader.next_record()? {
        runs_finished += u64::from(record.run().map_err(io::Error::other)?.is_some());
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
    })
}

/// A backup taken apart.
#[derive(Debug)]
pub struct Unpacked {
    /// The leader that wrote its last entry, and in which term.
    pub leader: (u64, u64),
    /// How all stood after it.
    pub state: State,
    /// The runs that had left the state.
    pub history: History,
}

/// Takes a backup apart, with its history in a folder that must be empty. Blocks.
///
/// # Errors
///
/// If it cannot be read, is damaged, or the disk fails.
pub fn unpack(file: &Path, folder: &Path) -> io::Result<Unpacked> {
    let mut reader = SnapshotReader::open(&SnapshotFile::at(file)?)?;
    let state = reader.state()?;
    let history = History::open(folder).map_err(io::Error::other)?;
    let live = state.runs().keys().copied().collect();
    let replaced = history.replace(|| reader.next_record(), &live, state.applied());
    replaced.map_err(io::Error::other)?;
    let leader = reader.head.applied.map_or((0, 0), |place| (place.leader, place.term));
    reader.end()?;
    Ok(Unpacked { leader, state, history })
}

/// Gives the bytes of a backup of `state`, which covers what `meta` says. The history must have
/// all that retired up to there. Blocks.
pub(crate) fn write(
    meta: &SnapshotMeta,
    state: &State,
    history: &History,
    give: &mut dyn FnMut(Bytes) -> io::Result<()>,
) -> io::Result<()> {
    let carried = Carried::of(history)?;
    let (head, format) = (Head::new(meta, state, carried), state.cluster_version());
    give(head.file_header().into())?;
    let mut outgoing = Outgoing { give, format, sections: 0 };
    outgoing.push(&Section::Head(head))?;
    let mut pieces = Pieces::new(Section::State, |section| outgoing.push(&section));
    format.scope(|| codec::encode_into(state, &mut pieces))?;
    pieces.finish()?;
    let is_wanted = |record: &Record| is_known(state, record);
    give_history(history, carried, is_wanted, |section| outgoing.push(&section))?;
    outgoing.push(&Section::End(outgoing.sections))
}

/// A backup on its way out.
struct Outgoing<'a> {
    give: &'a mut dyn FnMut(Bytes) -> io::Result<()>,
    format: FormatVersion,
    sections: u64,
}

impl Outgoing<'_> {
    fn push(&mut self, section: &Section) -> io::Result<()> {
        self.sections += 1;
        let mut frame = Vec::new();
        self.format.scope(|| codec::append_frame(&mut frame, section)).map_err(io::Error::other)?;
        (self.give)(frame.into())
    }
}

/// Whether a record was in the history when the state was as it is here. A definition that no
/// run uses is left out by whoever takes the records in.
fn is_known(state: &State, record: &Record) -> io::Result<bool> {
    let Some((id, run)) = record.run().map_err(io::Error::other)? else { return Ok(true) };
    Ok(run.created.index <= state.applied() && !state.runs().contains_key(&id))
}

impl SnapshotFile {
    /// A file that lies anywhere, to be read.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let name = path.display().to_string();
        Ok(Self { name, path: path.to_owned(), file: Arc::new(File::open(path)?) })
    }
}

impl SnapshotStore {
    /// Writes a snapshot of `state`, with the history of the backup that it was read from.
    pub(crate) fn write_with_history(
        &self,
        meta: &SnapshotMeta,
        state: &State,
        mut backup: SnapshotReader,
    ) -> io::Result<()> {
        let mut incoming = self.begin("restored")?;
        incoming.push(&Section::Head(Head::new(meta, state, Carried::Whole)))?;
        incoming.push_state(state)?;
        while matches!(backup.section, Section::History(_)) {
            incoming.push(&backup.section)?;
            backup.advance()?;
        }
        backup.end()?;
        incoming.end().map(drop)
    }
}
