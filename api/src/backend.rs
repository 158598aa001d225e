//! The ports that the edge needs. Owned here, implemented by the server, and by a bare state
//! in tests.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_model::command::RewrapSecrets;
use quorate_model::{
    Answer, Attempt, Course, Deed, DurationMs, Event, KeyId, LogIndex, Name, Request, Retired,
    RunEnd, RunId, Sealed, State, TaskId, UnixMs, WorkerId,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{broadcast, mpsc};

pub use quorate_wire::cluster::{
    Agreement, Attendance, Cluster, Logged, Member, MemberVersion, Storage, Vital,
};

/// What answers the edge's questions. Cheap to share; every method may be called at once.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Commits a request, wherever the leader is, and answers once it is applied there and here.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`]; after [`ProposeError::Unknown`] it may or may not happen yet.
    async fn propose(&self, request: Request) -> Result<Committed, ProposeError>;

    /// Waits until [`with_state`](Self::with_state) shows everything that was committed when
    /// this was called.
    ///
    /// # Errors
    ///
    /// If no leader could confirm in time, or this node has no room for what it misses.
    async fn catch_up(&self) -> Result<LogIndex, ProposeError>;

    /// Shows the state as this node has applied it. Holds up apply: be quick, one page at most.
    fn with_state(&self, look: &mut dyn FnMut(&State));

    /// Every change from now on, in order, as `(entry, event)`. A receiver that lags is told.
    /// A change is told only once [`with_state`](Self::with_state) shows it, and this does not
    /// fall behind what it shows by more than a moment: whoever waits is woken by it.
    fn events(&self) -> broadcast::Receiver<(LogIndex, Event)>;

    /// A finished run that left the live state. Must be here by the time that
    /// [`with_state`](Self::with_state) no longer shows it: a run is in both rather than in
    /// neither.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_run(&self, run: RunId) -> Result<Option<Retired>, StoreError>;

    /// Finished runs that left the live state, newest first by `(created at, id)`. Fewer than
    /// the limit means that there are no more.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_runs(&self, query: &FinishedQuery) -> Result<Vec<Retired>, StoreError>;

    /// How the finished runs of a workflow went that left the live state and were created since an
    /// instant, in any order; without those that a task of another run waited for.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn courses(&self, workflow: &Name, since: UnixMs) -> Result<Vec<Course>, StoreError>;

    /// What people did, newest first: before the deed of that number if one is given. Fewer than
    /// the limit means that there are no more.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn deeds(&self, before: Option<u64>, limit: usize) -> Result<Vec<Deed>, StoreError>;

    /// The cluster as this node sees it.
    fn cluster(&self) -> Cluster;

    /// The release that each member runs right now. By default none is known.
    async fn member_versions(&self) -> Vec<MemberVersion> {
        let unknown = |Member { id, address, .. }| MemberVersion { id, address, release: None };
        self.cluster().members.into_iter().map(unknown).collect()
    }

    /// Has a node join: first as a learner, and as a voter once it has caught up.
    async fn add_member(&self, join: Join) -> Result<Joined, ProposeError>;

    /// Has a node become a voter once it has caught up.
    async fn promote_member(&self, node: u64) -> Result<(), ProposeError>;

    /// Removes a node for good. Its id is never used again.
    async fn remove_member(&self, node: u64) -> Result<(), ProposeError>;

    /// Hands leadership to another voter; to any if `None`.
    async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), ProposeError>;

    /// A backup of everything that was committed when this was called, or of what there was after
    /// the entry `at`, as the pieces of a file. An error among them is the last.
    async fn backup(&self, at: Option<LogIndex>) -> Result<Pieces, PastError>;

    /// Entries of the log that this node has applied, at most `limit`: from `from` on, or the last.
    async fn entries(&self, from: Option<LogIndex>, limit: usize)
    -> Result<Vec<Logged>, PastError>;

    /// Bytes that an attempt wrote, from whichever worker has them.
    async fn read(&self, read: Read) -> Result<Chunk, ReadError>;

    /// Seals a secret with the key of the cluster, or with the newest of this node if there are
    /// no secrets yet.
    ///
    /// # Errors
    ///
    /// If this node does not have the key.
    fn seal(&self, name: &Name, value: &str) -> Result<Sealed, KeyError>;

    /// Whether `tag` is the HMAC-SHA256 of a message with a secret. Takes as long for any.
    ///
    /// # Errors
    ///
    /// If there is no such secret, or this node cannot open it.
    fn signs(&self, secret: &Name, message: &[u8], tag: &[u8]) -> Result<bool, KeyError>;

    /// What changes the key of all secrets to the newest of this node.
    ///
    /// # Errors
    ///
    /// If this node has none, or not the one that they are sealed with.
    fn rewrap(&self) -> Result<RewrapSecrets, KeyError>;

    /// Whether this node has a key for secrets.
    fn has_key(&self, key: KeyId) -> bool;

    /// Tells something on a channel that exists, from this node.
    ///
    /// # Errors
    ///
    /// Why it was not taken, for people.
    async fn try_channel(&self, name: &Name) -> Result<(), String>;

    /// All metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;

    /// How this node did lately, the oldest first: as far as it remembers.
    fn vitals(&self) -> Vec<Vital>;

    /// The workers that are connected here; if this node leads, those are all there are.
    fn attendance(&self) -> BTreeMap<WorkerId, Attendance>;
}

/// Why the past cannot be shown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PastError {
    /// The entry is not kept, or has yet to come; says which are there.
    #[error("{0}")]
    NotKept(String),
    /// Nobody could say what is committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The disk did not give it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A file on its way.
pub type Pieces = mpsc::Receiver<std::io::Result<Bytes>>;

/// A node lacks a key for secrets; says the way out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);

/// The answer to a request, and the entry it stands in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The entry.
    pub index: LogIndex,
    /// The state machine's answer.
    pub answer: Answer,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader is known, or it lost its quorum before the request was proposed. Nothing
    /// happened; try again.
    #[error("no leader: the cluster has no quorum or is electing a leader")]
    NoLeader,
    /// The request was proposed, and whether it is committed is not known.
    #[error("the outcome is unknown: retry the request with the same idempotency key")]
    Unknown,
    /// Too many requests wait. Nothing happened; try again later.
    #[error("too many pending requests; try again in a moment")]
    Overloaded,
    /// The request is larger than an entry may be.
    #[error("request of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Its size.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// A change of the membership that cannot be made as things stand.
    #[error("{0}")]
    Membership(String),
    /// This node is going down.
    #[error("this node is stopping")]
    Stopping,
    /// The disk that it would need has no room; it says which, and the way out. Nothing happened.
    /// A read can be answered by the leader.
    #[error("{0}")]
    DiskFull(String),
    /// The request needs a newer cluster version. Nothing happened; the message names the nodes.
    #[error("{0}")]
    UpgradeRequired(String),
}

/// The history could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("could not read the history: {0}")]
pub struct StoreError(pub String);

/// Which finished runs to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedQuery {
    /// Only those created before this one: `(created at, id)`, as the order is by both.
    pub before: Option<(UnixMs, RunId)>,
    /// Only those of these workflows; empty for all.
    pub workflows: Vec<String>,
    /// Only those that ended so; empty for all.
    pub ends: Vec<RunEnd>,
    /// Also those that a task of another run waited for.
    pub children: bool,
    /// At most this many.
    pub limit: usize,
}

/// A node that asks to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// Where it can be reached.
    pub address: String,
    /// Whether it is to become a voter.
    pub voter: bool,
}

/// What a node needs to know to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// Its id.
    pub node: u64,
    /// The cluster's id.
    pub cluster: String,
}

/// Bytes of a log or an artifact in one answer: a page, and a frame of moderate size.
pub const READ_BYTES_MAX: u32 = 256 * 1024;

/// How long a read may wait for more to be written: well under the timeouts of proxies.
pub const READ_WAIT_MAX: DurationMs = DurationMs(10_000);

/// A range of something that an attempt wrote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// Of which task.
    pub task: TaskId,
    /// Of which attempt.
    pub attempt: Attempt,
    /// An artifact by its path, or the log.
    pub artifact: Option<String>,
    /// From where.
    pub from: ReadFrom,
    /// At most this many bytes, and never more than [`READ_BYTES_MAX`].
    pub bytes_max: u32,
    /// How long to wait for the first byte if the attempt still runs; never longer than
    /// [`READ_WAIT_MAX`].
    pub wait: DurationMs,
}

/// Where a read begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadFrom {
    /// At this byte.
    Offset(u64),
    /// At the beginning of the last so many lines.
    Tail(u64),
}

/// Some bytes of a file. Those of a log are lines of `TIME stdout|stderr F|P TEXT`: time in
/// RFC 3339 UTC, and `P` for a piece of a line that goes on in the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// Where they begin.
    pub offset: u64,
    /// May be empty: at the end, or if nothing came in time.
    pub bytes: Vec<u8>,
    /// The size of the whole file as of now.
    pub size: u64,
    /// Nothing will be added to it.
    pub complete: bool,
}

/// Why there is nothing to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReadError {
    /// There is no such attempt or file.
    #[error("{0}")]
    NotFound(String),
    /// The worker that has it, or the leader that knows the way, cannot be reached.
    #[error("{0}")]
    Unavailable(String),
}

/// Runs a closure on a backend's applied state.
pub(crate) fn look_at<T>(backend: &dyn Backend, look: impl FnOnce(&State) -> T) -> T {
    let (mut look, mut seen) = (Some(look), None);
    backend.with_state(&mut |state| {
        if let Some(look) = look.take() {
            seen = Some(look(state));
        }
    });
    seen.expect("with_state calls its closure")
}
