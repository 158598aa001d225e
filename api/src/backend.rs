//! The interface between the API server and the rest of a node. The server implements it on top of
//! Raft, and tests implement it on a plain state machine.

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_model::command::RewrapSecrets;
use quorate_model::{
    Answer, ArchivedRun, Attempt, AuditRecord, BundleId, Command, DurationMs, Event, KeyId,
    LogIndex, Name, Namespace, Request, RunEnd, RunId, RunOutline, RunRecord, RunSummary, Sealed,
    State, TaskId, UnixMs, WorkerId,
};
use quorate_wire::bundle;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::view::{CopiesView, HistoryDamageView, Isolation};
use tokio::sync::{broadcast, mpsc};

pub use quorate_wire::cluster::{
    Cluster, CommittedEntry, ConsistencyCheck, Measurements, Member, MemberMeasurements,
    MemberVersion, MetricsSample, Storage, WorkerLiveness,
};
#[doc(inline)]
pub use quorate_wire::read::{Chunk, READ_BYTES_MAX, READ_WAIT_MAX, Read, ReadError, ReadFrom};

/// A failed sign-in through a provider.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// The code or the ID token is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The provider knows the user, but the user has no access to this cluster.
    #[error("{0}")]
    Denied(String),
    /// The provider is unreachable or misconfigured.
    #[error("{0}")]
    Unavailable(String),
}

/// The operations that the API server needs. Methods may be called concurrently.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Commits a request through the leader. Returns once the leader and this node have applied it.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`]. After [`ProposeError::Unknown`], the request may still be applied.
    async fn propose(&self, request: Request) -> Result<Committed, ProposeError>;

    /// Waits until [`with_state`](Self::with_state) shows everything that was committed when
    /// this was called.
    ///
    /// # Errors
    ///
    /// If no leader confirms in time, or this node has no disk space for the missing entries.
    async fn catch_up(&self) -> Result<LogIndex, ProposeError>;

    /// Runs a closure on the applied state. This blocks apply, so read at most one page.
    fn with_state(&self, read: &mut dyn FnMut(&State));

    /// Subscribes to all future events, in order and with their log index. A lagging receiver gets
    /// an error. An event must be sent promptly after [`with_state`](Self::with_state) shows its
    /// change, and never before, because it wakes blocking queries.
    fn events(&self) -> broadcast::Receiver<(LogIndex, Event)>;

    /// Gets a run from the history. A run must be available here before it disappears from
    /// [`with_state`](Self::with_state): it may be in both, but never in neither.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_run(&self, run: RunId) -> Result<Option<ArchivedRun>, StoreError>;

    /// Lists runs from the history, newest first by `(created at, id)`. A result shorter than the
    /// limit means that there are no more.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_runs(&self, query: &FinishedQuery) -> Result<Vec<ArchivedRun>, StoreError>;

    /// Like [`finished_runs`](Self::finished_runs), but may skip the child runs of `for_each`
    /// tasks, which can be large. The caller must still filter them out. By default, skips none.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_runs_skipping_for_each(
        &self,
        query: &FinishedQuery,
    ) -> Result<Vec<ArchivedRun>, StoreError> {
        self.finished_runs(query)
    }

    /// Like [`finished_runs_skipping_for_each`](Self::finished_runs_skipping_for_each), but returns
    /// only outlines. By default, this reads the whole runs.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_outlines(&self, query: &FinishedQuery) -> Result<Vec<RunOutline>, StoreError> {
        let runs = self.finished_runs_skipping_for_each(query)?;
        Ok(runs.iter().filter_map(|found| RunOutline::of(found.id, &found.run)).collect())
    }

    /// Like [`finished_runs`](Self::finished_runs), but returns only summaries, and accepts a limit
    /// of up to 10,000. By default, this reads the whole runs.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn finished_summaries(&self, query: &FinishedQuery) -> Result<Vec<RunSummary>, StoreError> {
        let (mut summaries, mut next) = (Vec::new(), query.clone());
        while summaries.len() < query.limit {
            next.limit = (query.limit - summaries.len()).min(PAGE_LIMIT_MAX);
            let runs = self.finished_runs(&next)?;
            summaries.extend(runs.iter().filter_map(|found| RunSummary::of(found.id, &found.run)));
            if runs.len() < next.limit {
                break;
            }
            next.before = runs.last().map(|found| (found.run.created.at, found.id));
        }
        Ok(summaries)
    }

    /// Returns summaries of a workflow's runs in the history that were created since `since`, in
    /// any order. Sub-workflow runs that a parent task waited for are excluded.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn courses(&self, workflow: &Name, since: UnixMs) -> Result<Vec<RunSummary>, StoreError>;

    /// Returns the records of at least the newest `dates_max` logical dates of a workflow in a range,
    /// in any order. By default, this reads all runs of the workflow.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn date_records(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        _dates_max: usize,
    ) -> Result<Vec<RunRecord>, StoreError> {
        let (workflows, limit) = (vec![workflow.to_string()], PAGE_LIMIT_MAX);
        let mut query = FinishedQuery { workflows, children: true, limit, ..Default::default() };
        let mut records = Vec::new();
        loop {
            let runs = self.finished_runs(&query)?;
            let within = runs.iter().filter(|found| range.contains(&found.run.logical_time));
            records.extend(within.filter_map(|it| RunRecord::of(it.id, &it.run, &it.definition)));
            let Some(last) = runs.get(limit - 1) else { return Ok(records) };
            query.before = Some((last.run.created.at, last.id));
        }
    }

    /// Lists audit records, newest first, optionally before the record numbered `before`. A result
    /// shorter than the limit means that there are no more.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    fn deeds(&self, before: Option<u64>, limit: usize) -> Result<Vec<AuditRecord>, StoreError>;

    /// Returns this node's view of the cluster.
    fn cluster(&self) -> Cluster;

    /// The release that each member runs right now. By default none is known.
    async fn member_versions(&self) -> Vec<MemberVersion> {
        let unknown = |Member { id, address, .. }| MemberVersion { id, address, release: None };
        self.cluster().members.into_iter().map(unknown).collect()
    }

    /// Adds a node as a learner and, if requested, promotes it once it has caught up.
    async fn add_member(&self, join: Join) -> Result<Joined, ProposeError>;

    /// Promotes a learner to a voter once it has caught up.
    async fn promote_member(&self, node: u64) -> Result<(), ProposeError>;

    /// Removes a node permanently. Its ID is never reused.
    async fn remove_member(&self, node: u64) -> Result<(), ProposeError>;

    /// Transfers leadership to the voter `to`, or to any other voter if `None`.
    async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), ProposeError>;

    /// Streams a backup of everything committed before the call, or of the state after entry `at`.
    /// An error ends the stream.
    async fn backup(&self, at: Option<LogIndex>) -> Result<ByteStream, LogReadError>;

    /// Lists up to `limit` applied log entries, starting at `from`, or else the latest.
    async fn entries(
        &self,
        from: Option<LogIndex>,
        limit: usize,
    ) -> Result<Vec<CommittedEntry>, LogReadError>;

    /// Reads part of an attempt's log or artifact from a worker that has it.
    async fn read(&self, read: Read) -> Result<Chunk, ReadError>;

    /// Returns the leader's count of logs and artifacts with too few copies. If the count is older
    /// than `age_max`, the leader starts a new one. By default, nothing is counted.
    async fn copies(&self, _age_max: Option<DurationMs>) -> Result<CopiesView, ProposeError> {
        Ok(CopiesView::default())
    }

    /// Stores the archive of a bundle. Returns once its hash and contents are valid and a quorum of
    /// voters has it on disk; the caller then proposes `PutBundle`. An error in the stream aborts
    /// the upload. By default, bundles are not supported.
    async fn put_bundle(
        &self,
        _id: BundleId,
        _archive: ByteStream,
    ) -> Result<bundle::Summary, BundleError> {
        Err(BundleError::Storage("this server does not store bundles".to_owned()))
    }

    /// Like [`put_bundle`](Self::put_bundle), but may return `None` and store nothing if the
    /// [`project_bytes`](Self::project_bytes) of a namespace would exceed a number.
    async fn put_bundle_within(
        &self,
        id: BundleId,
        archive: ByteStream,
        _quota: Option<(Namespace, u64)>,
    ) -> Result<Option<bundle::Summary>, BundleError> {
        self.put_bundle(id, archive).await.map(Some)
    }

    /// Returns the size of a namespace's bundles, together with a stored one that is not listed
    /// yet. By default, bundles share no bytes.
    async fn project_bytes(
        &self,
        owner: &Namespace,
        unlisted: Option<&bundle::Summary>,
    ) -> Result<u64, BundleError> {
        let mut bytes = unlisted.map_or(0, |it| it.bytes);
        self.with_state(&mut |state| bytes += state.project_bytes().get(owner).unwrap_or(&0));
        Ok(bytes)
    }

    /// Opens the archive of a bundle at its start, after fetching it from a peer if necessary.
    async fn open_bundle(&self, id: BundleId) -> Result<std::fs::File, BundleError> {
        Err(BundleError::NotFound(format!("bundle {id} not found")))
    }

    /// Checks a command against the node's caps on runs and workflows, using the local state.
    ///
    /// # Errors
    ///
    /// The reason for the refusal, which names the setting.
    fn check_caps(&self, _command: &Command) -> Result<(), String> {
        Ok(())
    }

    /// Returns how many more workflows the node's cap allows, using the local state.
    fn workflow_room(&self) -> u64 {
        u64::MAX
    }

    /// Returns the maximum size of an uploaded archive, in bytes.
    fn bundle_max_size(&self) -> u64 {
        bundle::SIZE_MAX_DEFAULT
    }

    /// Encrypts a secret with the cluster's key, or with this node's newest key if there are no
    /// secrets yet.
    ///
    /// # Errors
    ///
    /// If this node does not have the key.
    fn seal(&self, name: &Name, value: &str) -> Result<Sealed, KeyError>;

    /// Decrypts a secret, or the credentials of a connection.
    ///
    /// # Errors
    ///
    /// If this node does not have the key. By default, it has none.
    fn unseal(&self, name: &Name, _sealed: &Sealed) -> Result<String, KeyError> {
        Err(KeyError(format!("this server cannot decrypt {name}")))
    }

    /// Reads a secret's source unless a recent value is known, so that [`unseal`](Self::unseal) and
    /// [`signs`](Self::signs) have it. They report a refusal. Returns the outage, if the value is an old one.
    ///
    /// # Errors
    ///
    /// Describes the outage, if the store is down and no value is known.
    async fn load_secret(&self, _name: &Name) -> Result<Option<String>, String> {
        Ok(None)
    }

    /// Reads a secret's source now, or decrypts the secret.
    ///
    /// # Errors
    ///
    /// If that fails.
    async fn test_secret(&self, name: &Name, sealed: &Sealed) -> Result<(), KeyError> {
        self.unseal(name, sealed).map(drop)
    }

    /// Returns the token of an attempt under each cluster key. By default, there is no key.
    fn attempt_tokens(&self, _fence: quorate_model::Fence) -> Vec<String> {
        Vec::new()
    }

    /// Finds the attempt that holds an artifact of a task or of one of its items, also in the run
    /// from which the result was reused. Returns `None` only if the file was never saved.
    async fn locate_artifact(
        &self,
        _task: TaskId,
        _item: Option<u32>,
        path: &str,
    ) -> Result<Option<(TaskId, Attempt)>, ReadError> {
        Err(ReadError::NotFound(format!("this server cannot locate {path}")))
    }

    /// Checks in constant time whether `tag` is the HMAC-SHA256 of `message` under a secret.
    ///
    /// # Errors
    ///
    /// If the secret does not exist or this node cannot decrypt it.
    fn signs(&self, secret: &Name, message: &[u8], tag: &[u8]) -> Result<bool, KeyError>;

    /// Builds the command that re-encrypts all secrets with this node's newest key.
    ///
    /// # Errors
    ///
    /// If this node has no key, or lacks the key that the secrets are encrypted with.
    fn rewrap(&self) -> Result<RewrapSecrets, KeyError>;

    /// Lists the conditions that this node sees. By default, there are none.
    fn conditions(&self) -> Vec<(quorate_model::Condition, quorate_wire::view::ConditionView)> {
        Vec::new()
    }

    /// Checks the ID token of a CI job against the issuer and the audience, and returns its claims.
    ///
    /// # Errors
    ///
    /// If the token is invalid or the issuer cannot be reached. By default, none can be.
    async fn verify_id_token(
        &self,
        _trust: &quorate_model::Trust,
        _token: &str,
    ) -> Result<serde_json::Map<String, serde_json::Value>, ProviderError> {
        Err(ProviderError::Unavailable("this server contacts no issuer".to_owned()))
    }

    /// Whether this node has the given encryption key.
    fn has_key(&self, key: KeyId) -> bool;

    /// Lists the keys that this node would have after a restart, newest first. By default they are
    /// unknown, and a rotation checks no other node.
    fn key_ids(&self) -> Option<Vec<KeyId>> {
        None
    }

    /// Returns what this node has measured about the members and the time. By default, there is
    /// one right clock.
    fn measurements(&self) -> Measurements {
        let now = quorate_wire::time::now();
        Measurements { log_time: now, agreed_time: Some(now), ..Measurements::default() }
    }

    /// Describes the damage to this node's history. By default, there is none.
    fn history_damage(&self) -> Option<HistoryDamageView> {
        None
    }

    /// Declares the history complete without its lost records.
    async fn accept_history_loss(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Sends a test notification from this node to an existing channel.
    ///
    /// # Errors
    ///
    /// A human-readable reason why the delivery failed.
    async fn try_channel(&self, name: &Name) -> Result<(), String>;

    /// Returns all metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;

    /// Returns this node's retained metrics samples, oldest first.
    fn vitals(&self) -> Vec<MetricsSample>;

    /// Returns the workers connected to this node. On the leader, these are all connected workers.
    fn attendance(&self) -> BTreeMap<WorkerId, WorkerLiveness>;

    /// Returns how a worker that is connected to this node isolates new tasks, if that is known.
    fn isolation(&self, _worker: WorkerId) -> Option<Isolation> {
        None
    }

    /// Returns whether a worker that is connected to this node reports a stalled disk.
    fn is_stalled(&self, _worker: WorkerId) -> bool {
        false
    }

    /// Returns the latest report of a worker that is connected to this node about its machine.
    fn machine(&self, _worker: WorkerId) -> Option<quorate_wire::view::MachineView> {
        None
    }

    /// Returns whether this node follows a leader to which it cannot connect.
    fn is_cut_off(&self) -> bool {
        false
    }

    /// Returns why this node cannot use the object store. By default, there is no store.
    fn object_store_problem(&self) -> Option<String> {
        None
    }

    /// Returns the address and the release of a worker that is connected to this node.
    fn worker_origin(&self, _worker: WorkerId) -> WorkerOrigin {
        WorkerOrigin::default()
    }
}

/// An error from reading past entries or state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogReadError {
    /// The entry was compacted or does not exist yet. The message gives the available range.
    #[error("{0}")]
    NotKept(String),
    /// The commit index could not be confirmed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Reading from disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// An error from storing or opening a bundle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    /// The upload is not a valid bundle, or does not match its id.
    #[error("{0}")]
    Invalid(String),
    /// No node has the bundle.
    #[error("{0}")]
    NotFound(String),
    /// Too few nodes could be reached. Try again.
    #[error("{0}")]
    Unavailable(String),
    /// Reading or writing this node's disk failed.
    #[error("{0}")]
    Storage(String),
    /// The cluster cannot accept the bundle now, for example because a disk is full.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// A file streamed in chunks.
pub type ByteStream = mpsc::Receiver<std::io::Result<Bytes>>;

/// A node lacks an encryption key for secrets. The message explains the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);

/// The result of a committed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The log index of the request.
    pub index: LogIndex,
    /// The state machine's response.
    pub answer: Answer,
}

/// An error from proposing a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader is known, or it lost its quorum before the request was proposed. Nothing
    /// happened; try again.
    #[error("no leader: the cluster has no quorum or is electing a leader")]
    NoLeader,
    /// The request was proposed, but it is unknown whether it was committed.
    #[error("the outcome is unknown: retry the request with the same idempotency key")]
    Unknown,
    /// Too many requests are pending. Nothing happened; try again later.
    #[error("too many pending requests; try again in a moment")]
    Overloaded,
    /// The request exceeds the maximum entry size.
    #[error("request of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The size of the request.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// The membership change is not possible in the cluster's current state.
    #[error("{0}")]
    Membership(String),
    /// This node is shutting down.
    #[error("this node is stopping")]
    Stopping,
    /// A disk is full. The message names it and explains the fix. Nothing happened. A read can be
    /// forwarded to the leader.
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
    /// Only runs before this position in the sort order `(created at, id)`.
    pub before: Option<(UnixMs, RunId)>,
    /// Only runs of these workflows, as names or patterns such as `sales-*`. Empty means all.
    pub workflows: Vec<String>,
    /// Only runs with these results. Empty means all.
    pub ends: Vec<RunEnd>,
    /// Includes sub-workflow runs that a parent task waited for.
    pub children: bool,
    /// The maximum number of runs.
    pub limit: usize,
}

/// Where a connected worker runs, and which release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerOrigin {
    /// The source address of the worker's connection.
    pub address: Option<std::net::IpAddr>,
    /// The release that the worker reported.
    pub version: Option<String>,
}

/// A request to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The address of the joining node.
    pub address: String,
    /// Whether the node should become a voter.
    pub voter: bool,
}

/// The response to a join request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The ID assigned to the node.
    pub node: u64,
    /// The cluster ID.
    pub cluster: String,
}

/// Runs a closure on a backend's applied state.
pub(crate) fn read_state<T>(backend: &dyn Backend, read: impl FnOnce(&State) -> T) -> T {
    let (mut read, mut result) = (Some(read), None);
    backend.with_state(&mut |state| {
        if let Some(read) = read.take() {
            result = Some(read(state));
        }
    });
    result.expect("with_state calls its closure")
}
