//! The messages with which nodes read, count and repair each other's copies. They need format 3.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_model::{
    AttemptRecord, Checksum, DurationMs, LogStamp, Outcome, Run, RunId, TaskId, WorkerId,
};
use serde::{Deserialize, Serialize};

use super::manifest::PartId;
use super::retention::Part;

/// A request between nodes. Each gets one response, of the type named on its variant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CopyRequest {
    /// Reads from the receiving node's disk. `Result<FilePart, Miss>`.
    Read(Form, FileRange),
    /// Says that the receiving node has delivered wrong bytes. `bool`.
    MarkDamaged(PartId, Form),
    /// Asks for the node's identity and its new findings. [`Presence`].
    Poll,
    /// Asks which of these parts the node has. Its id and a [`Holding`] for each part.
    Inspect(Vec<Stored>),
    /// Tells the node to fetch a part and store it. `Result<(), ReadError>`.
    Repair(Stored),
    /// Says that retention has removed files of these runs on some node. `bool`.
    AddTombstones(Vec<RunId>),
    /// Asks the leader for its count, and for a new one if that is older than this. `CopiesView`.
    Count(Option<DurationMs>),
}

/// A part of a finished attempt, as its record describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub id: PartId,
    /// The worker that wrote the original.
    pub worker: WorkerId,
    /// `None` if the attempt was lost or ran on an earlier release. The part may then not exist.
    pub checksum: Option<Checksum>,
    pub ended: LogStamp,
}

impl Stored {
    /// Returns `None` if the record says that the attempt has no such part.
    pub fn of(task: TaskId, record: &AttemptRecord, part: Part) -> Option<Self> {
        let checksum = match (*record.files, part) {
            (Some(files), Part::Logs) => Some(files.log?),
            (Some(files), Part::Artifacts) => Some(files.artifacts?),
            (None, _) => None,
        };
        let id = PartId { task, attempt: record.attempt, part };
        Some(Self { id, worker: record.worker, checksum, ended: record.ended })
    }
}

/// Lists the parts that the finished attempts of a run have or may have.
pub fn parts_of(id: RunId, run: &Run) -> impl Iterator<Item = Stored> + '_ {
    let records = run.tasks.iter().enumerate().flat_map(move |(position, task)| {
        task.attempts.iter().map(move |record| (TaskId::new(id, position), record))
    });
    let started = records.filter(|(_, it)| it.outcome != Outcome::Returned || it.job.is_some());
    started.flat_map(|(task, record)| Part::ALL.map(|it| Stored::of(task, record, it))).flatten()
}

/// Ranks a node as a place for a run's copies, lowest first. This rendezvous hashing keeps one
/// run's copies together and spreads runs evenly. Readers query all nodes, so it may change.
pub fn rank(run: RunId, node: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (run.0.as_bytes(), node).hash(&mut hasher);
    hasher.finish()
}

/// How a node stores a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Form {
    Pack,
    /// Plain files in the folder of the node's embedded worker.
    Original,
}

impl Form {
    pub const ALL: [Self; 2] = [Self::Pack, Self::Original];
}

/// A range of a file in a part, or of its manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileRange {
    pub id: PartId,
    /// `None` for the log.
    pub path: Option<String>,
    pub offset: u64,
    pub length: u32,
}

/// Why a place did not deliver a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Miss {
    Absent,
    /// Retention has removed the file.
    Removed,
    Damaged,
    /// The place may have the file.
    Unavailable(String),
}

/// The response to [`CopyRequest::Poll`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Presence {
    pub node: u64,
    /// Differs after each restart, in which the node may have lost files.
    pub incarnation: u128,
    /// Runs whose copies should be counted again.
    pub suspects: Vec<RunId>,
}

/// The state of a part on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    pub condition: Condition,
    /// Retention has removed this part of the run here.
    pub is_expired: bool,
    /// Retention has removed all files of the run from some store.
    pub has_tombstone: bool,
}

/// The condition of a copy, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    Absent,
    Damaged,
    /// The copy is being written.
    Arriving,
    Intact,
}
