//! The API server's backend. Requests are served by this node or forwarded to the leader.

mod files;
mod locate;
mod project;
mod resume;
mod signature;
mod worker_files;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use quorate_api::backend::{
    Backend, BundleError, ByteStream, Chunk, Cluster, Committed, CommittedEntry, ConsistencyCheck,
    FinishedQuery, Join, Joined, KeyError, LogReadError, Member, MemberVersion, MetricsSample,
    ProposeError, Read, ReadError, Storage, StoreError, WorkerLiveness,
};
use quorate_api::bundle;
use quorate_api::view::{ClusterView, CopiesView, HistoryDamageView};
use quorate_model::command::RewrapSecrets;
use quorate_model::{
    AlertKind, ArchivedRun, Attempt, AuditRecord, BundleId, Command, DurationMs, Event, Fence,
    KeyId, LogIndex, Name, Namespace, Notification, Request, RunId, RunOutline, RunSummary, Sealed,
    SettingKind, State, Subject, TaskId, UnixMs, WorkerId,
};
use quorate_raft::{History, HistoryCondition, HistoryQuery, MemberRelease, Node, Release};
use quorate_runtime::output::saved::SavedArtifacts;
use quorate_runtime::protocol::secret::Secret;
use quorate_runtime::protocol::status::WorkerProbe;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use super::backups::BackupStatus;
use super::bundles::Bundles;
use super::caps::Caps;
use super::conditions::Conditions;
use super::copies::Copies;
use super::keyring::{self, Keyring};
use super::leader::Sessions;
use super::metrics;
use super::metrics_history::MetricsHistory;
use super::notifier::{Batch, Destination, Notifier};
use super::oidc::Issuers;
use super::retention::Retainer;
use super::run_metrics::RunMetrics;
use super::tls::Https;

/// Timeout of a write or a linearizable read. It is longer than an election and shorter than the
/// client's timeout.
const DEADLINE: Duration = Duration::from_secs(5);

/// The most lost runs that a status lists.
const LOST_RUNS_MAX: usize = 1_000;

/// Timeout of a membership change.
const MEMBERSHIP_DEADLINE: Duration = Duration::from_secs(20);

/// The files that a node stores beside the log.
#[derive(Clone, Debug)]
pub struct FileStores {
    /// Replicas of logs and artifacts.
    pub copies: Arc<Copies>,
    /// Project files.
    pub bundles: Arc<Bundles>,
    /// Decides what to delete from both stores, from the history and from workers.
    pub retainer: Retainer,
}

impl FileStores {
    /// Keeps both stores in line with the state until `stop` is cancelled.
    pub(crate) async fn maintain(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.bundles.synchronize() => {}
            () = self.retainer.run(self.copies.packs()) => {}
            () = self.copies.run(&self.retainer) => {}
            () = self.bundles.compact() => {}
            () = self.bundles.count() => {}
        }
    }
}

/// Implements the API's [`Backend`] on top of this node.
#[derive(Debug)]
pub struct NodeBackend {
    node: Node,
    sessions: Arc<Sessions>,
    keyring: Arc<Keyring>,
    notifier: Arc<Notifier>,
    /// The worker of this process, if it has one.
    worker: Option<Box<dyn WorkerProbe>>,
    copies: Arc<Copies>,
    bundles: Arc<Bundles>,
    retainer: Retainer,
    run_metrics: RunMetrics,
    vitals: MetricsHistory,
    /// The caps on runs and workflows.
    pub caps: Arc<Caps>,
    /// The state of scheduled backups.
    pub backups: BackupStatus,
    /// The artifacts of tasks that ran on another node. Only a local run sets them.
    pub saved: Arc<OnceLock<SavedArtifacts>>,
    pub(crate) conditions: Conditions,
    issuers: Issuers,
}

impl NodeBackend {
    /// Creates the backend of `node`, whose workers are connected to `sessions`.
    #[must_use]
    pub fn new(
        node: Node,
        sessions: Arc<Sessions>,
        keyring: Arc<Keyring>,
        notifier: Arc<Notifier>,
        worker: Option<Box<dyn WorkerProbe>>,
        FileStores { copies, bundles, retainer }: FileStores,
        samples: MetricsHistory,
    ) -> Self {
        let run_metrics = RunMetrics::begin(&node);
        Self {
            conditions: Conditions {
                node: node.clone(),
                keyring: Arc::clone(&keyring),
                https: None,
            },
            issuers: Issuers::new(notifier.allowed.clone()),
            node,
            sessions,
            keyring,
            notifier,
            worker,
            copies,
            bundles,
            retainer,
            run_metrics,
            vitals: samples,
            caps: Arc::new(Caps::unlimited()),
            backups: BackupStatus::default(),
            saved: Arc::default(),
        }
    }

    /// Sets the certificates whose expiry is watched.
    #[must_use]
    pub fn with_https(mut self, https: Option<Arc<Https>>) -> Self {
        self.conditions.https = https;
        self
    }

    /// Sets the caps on runs and workflows.
    #[must_use]
    pub fn with_caps(self, caps: Caps) -> Self {
        Self { caps: Arc::new(caps), ..self }
    }
}

#[async_trait]
impl Backend for NodeBackend {
    async fn propose(&self, request: Request) -> Result<Committed, ProposeError> {
        let committed = self.node.propose(request, DEADLINE).await.map_err(propose_error)?;
        Ok(Committed { index: committed.index, answer: committed.answer })
    }

    async fn catch_up(&self) -> Result<LogIndex, ProposeError> {
        self.node.catch_up(DEADLINE).await.map_err(propose_error)
    }

    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        self.node.with_state(read);
    }

    fn events(&self) -> broadcast::Receiver<(LogIndex, Event)> {
        self.node.events()
    }

    fn finished_run(&self, run: RunId) -> Result<Option<ArchivedRun>, StoreError> {
        self.node.history().get(run).map_err(|error| StoreError(error.0))
    }

    fn finished_runs(&self, query: &FinishedQuery) -> Result<Vec<ArchivedRun>, StoreError> {
        finished_runs(self.node.history(), query)
    }

    fn finished_runs_skipping_for_each(
        &self,
        query: &FinishedQuery,
    ) -> Result<Vec<ArchivedRun>, StoreError> {
        let runs = self.node.history().list_skipping_for_each(&history_query(query));
        runs.map_err(|error| StoreError(error.0))
    }

    fn finished_outlines(&self, query: &FinishedQuery) -> Result<Vec<RunOutline>, StoreError> {
        self.node.history().outlines(&history_query(query)).map_err(|error| StoreError(error.0))
    }

    fn finished_summaries(&self, query: &FinishedQuery) -> Result<Vec<RunSummary>, StoreError> {
        let summaries = self.node.history().summaries(&history_query(query));
        summaries.map_err(|error| StoreError(error.0))
    }

    fn courses(&self, workflow: &Name, since: UnixMs) -> Result<Vec<RunSummary>, StoreError> {
        run_summaries(self.node.history(), workflow, since)
    }

    fn date_records(
        &self,
        workflow: &Name,
        range: std::ops::Range<UnixMs>,
        dates_max: usize,
    ) -> Result<Vec<quorate_model::RunRecord>, StoreError> {
        self.node.history().date_records(workflow, range, dates_max).map_err(|it| StoreError(it.0))
    }

    fn deeds(&self, before: Option<u64>, limit: usize) -> Result<Vec<AuditRecord>, StoreError> {
        audit_records(self.node.history(), before, limit)
    }

    fn cluster(&self) -> Cluster {
        let status = self.node.status();
        Cluster {
            id: status.cluster.to_string(),
            node: status.node,
            leader: status.leader,
            term: status.term,
            last_index: status.last_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            snapshot_at: self.node.snapshot_written_at().and_then(unix_ms),
            last_contact_ms: status.last_contact.map(milliseconds),
            quorate: status.quorate,
            members: status.members.into_iter().map(member).collect(),
            storage: storage(status.storage, self.node.stalled_for()),
            agreement: agreement(status.agreement),
        }
    }

    async fn member_versions(&self) -> Vec<MemberVersion> {
        let version = |MemberRelease { id, address, release }| {
            let release = release.map(|Release { version, format }| (version, format));
            MemberVersion { id, address, release }
        };
        self.node.member_releases().await.into_iter().map(version).collect()
    }

    async fn add_member(&self, join: Join) -> Result<Joined, ProposeError> {
        if self.sessions.is_drill {
            let reason = "this cluster is a restore drill, which has only one node";
            return Err(ProposeError::Membership(reason.to_owned()));
        }
        let joined = self.node.announce(&join.address, join.voter, MEMBERSHIP_DEADLINE).await;
        let joined = joined.map_err(propose_error)?;
        Ok(Joined { node: joined.node, cluster: joined.cluster.to_string() })
    }

    async fn promote_member(&self, node: u64) -> Result<(), ProposeError> {
        self.node.promote(node, MEMBERSHIP_DEADLINE).await.map_err(propose_error)
    }

    async fn remove_member(&self, node: u64) -> Result<(), ProposeError> {
        self.node.remove(node, MEMBERSHIP_DEADLINE).await.map_err(propose_error)
    }

    async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), ProposeError> {
        self.node.transfer_leadership(to, MEMBERSHIP_DEADLINE).await.map_err(propose_error)
    }

    async fn backup(&self, at: Option<LogIndex>) -> Result<ByteStream, LogReadError> {
        self.catch_up().await?;
        self.bundles.complete().await.map_err(|error| StoreError(error.to_string()))?;
        self.node.backup(at, DEADLINE).await.map_err(log_read_error)
    }

    async fn entries(
        &self,
        from: Option<LogIndex>,
        limit: usize,
    ) -> Result<Vec<CommittedEntry>, LogReadError> {
        let entries = self.node.entries(from, limit).await.map_err(log_read_error)?;
        let logged = |entry: quorate_raft::CommittedEntry| {
            let quorate_raft::CommittedEntry { index, term, leader, entry } = entry;
            CommittedEntry { index, term, leader, entry }
        };
        Ok(entries.into_iter().map(logged).collect())
    }

    async fn read(&self, read: Read) -> Result<Chunk, ReadError> {
        self.find(read).await
    }

    async fn copies(&self, age_max: Option<DurationMs>) -> Result<CopiesView, ProposeError> {
        self.copies.count(age_max).await
    }

    async fn put_bundle_within(
        &self,
        id: BundleId,
        archive: ByteStream,
        quota: Option<(Namespace, u64)>,
    ) -> Result<Option<bundle::Summary>, BundleError> {
        self.bundles.upload(id, archive, quota).await
    }

    async fn project_bytes(
        &self,
        owner: &Namespace,
        unlisted: Option<&bundle::Summary>,
    ) -> Result<u64, BundleError> {
        self.bundles.unique_bytes(owner, unlisted.map(|it| it.id)).await
    }

    async fn open_bundle(&self, id: BundleId) -> Result<std::fs::File, BundleError> {
        self.bundles.get(id).await
    }

    fn check_caps(&self, command: &Command) -> Result<(), String> {
        self.node.with_state(|state| self.caps.check(state, command))
    }

    fn workflow_room(&self) -> u64 {
        let stored = self.node.with_state(|state| state.workflows().len());
        self.caps.workflows_max.saturating_sub(stored as u64)
    }

    fn bundle_max_size(&self) -> u64 {
        self.bundles.size_max()
    }

    fn seal(&self, name: &Name, value: &str) -> Result<Sealed, KeyError> {
        let key = self.node.with_state(State::secret_key);
        let key =
            key.map_or_else(|| self.keyring.newest(), Ok).map_err(|error| key_error(&error))?;
        self.keyring.seal(key, name, &Secret::new(value)).map_err(|error| key_error(&error))
    }

    fn unseal(&self, name: &Name, sealed: &Sealed) -> Result<String, KeyError> {
        Ok(self.keyring.open(name, sealed).map_err(|error| key_error(&error))?.reveal().to_owned())
    }

    async fn load_secret(&self, name: &Name) -> Result<Option<String>, String> {
        let source = self.node.with_state(|state| state.secret(name.as_str())?.source());
        let Some(source) = source else { return Ok(None) };
        self.keyring.sources.load(name, &source).await;
        self.keyring.sources.outage_of(name, &source)
    }

    async fn test_secret(&self, name: &Name, sealed: &Sealed) -> Result<(), KeyError> {
        let tested = match sealed.source() {
            Some(source) => self.keyring.sources.test(name, &source).await,
            None => self.keyring.open(name, sealed).map(drop).map_err(|it| it.to_string()),
        };
        let node = self.node.id();
        tested.map_err(|why| KeyError(format!("cannot read secret {name} on node {node}: {why}")))
    }

    fn attempt_tokens(&self, fence: Fence) -> Vec<String> {
        let keys = self.node.security().keys();
        keys.iter().map(|key| crate::api_access::sign(&self.node, key, fence)).collect()
    }

    async fn locate_artifact(
        &self,
        task: TaskId,
        item: Option<u32>,
        path: &str,
    ) -> Result<Option<(TaskId, Attempt)>, ReadError> {
        self.locate(task, item, path).await
    }

    fn signs(&self, secret: &Name, message: &[u8], tag: &[u8]) -> Result<bool, KeyError> {
        let sealed = self.node.with_state(|state| state.secret(secret.as_str()).cloned());
        let sealed = sealed.ok_or_else(|| {
            KeyError(format!(
                "secret {secret} does not exist; set it with `quorate secret set {secret}`"
            ))
        })?;
        let opened = self.keyring.open(secret, &sealed).map_err(|error| key_error(&error))?;
        Ok(signature::verify_hmac(opened.reveal(), message, tag))
    }

    fn rewrap(&self) -> Result<RewrapSecrets, KeyError> {
        let key = self.keyring.newest().map_err(|error| key_error(&error))?;
        let rewrap = |kind| -> Result<BTreeMap<_, _>, KeyError> {
            let mut wrapped = BTreeMap::new();
            for (name, setting) in self.node.with_state(|state| state.settings(kind)).iter() {
                let Some(sealed) = setting.value.encrypted() else { continue };
                let data_key =
                    self.keyring.rewrap(key, name, sealed).map_err(|error| key_error(&error))?;
                wrapped.insert(name.clone(), (setting.changed.index, data_key));
            }
            Ok(wrapped)
        };
        let connections = quorate_model::format::Since(rewrap(SettingKind::Connection)?);
        let channels = quorate_model::format::Since(rewrap(SettingKind::Channel)?);
        Ok(RewrapSecrets { key, wrapped: rewrap(SettingKind::Secret)?, connections, channels })
    }

    fn conditions(&self) -> Vec<(quorate_model::Condition, quorate_api::view::ConditionView)> {
        self.conditions.views()
    }

    async fn verify_id_token(
        &self,
        trust: &quorate_model::Trust,
        token: &str,
    ) -> Result<crate::oidc::Claims, quorate_api::ProviderError> {
        self.issuers.verify(trust, token).await
    }

    fn has_key(&self, key: KeyId) -> bool {
        self.keyring.has(key)
    }

    fn key_ids(&self) -> Option<Vec<KeyId>> {
        Some(self.keyring.configured())
    }

    fn measurements(&self) -> quorate_api::backend::Measurements {
        crate::measurements::of(&self.node)
    }

    fn history_damage(&self) -> Option<HistoryDamageView> {
        match self.node.history().condition() {
            HistoryCondition::Complete => None,
            HistoryCondition::Repairing => {
                Some(HistoryDamageView { holds_decisions: true, ..HistoryDamageView::default() })
            }
            HistoryCondition::Lost(loss) => Some(HistoryDamageView {
                loss: Some(loss.to_string()),
                lost_runs: loss.runs.iter().copied().take(LOST_RUNS_MAX).collect(),
                holds_decisions: loss.affects_dates,
            }),
        }
    }

    async fn accept_history_loss(&self) -> Result<(), StoreError> {
        self.node.accept_history_loss().await.map_err(|error| StoreError(error.0))
    }

    async fn try_channel(&self, name: &Name) -> Result<(), String> {
        let to = self.node.with_state(|state| Destination::find(state, name));
        let to = to.ok_or_else(|| "the channel no longer exists".to_owned())?;
        let at = self.node.log_time();
        let about = Subject::Node(self.node.id());
        let notices = [Notification::new(AlertKind::Test, at, about, String::new())];
        let key = self.notifier.key(format_args!("test-{at}"));
        let batch = Batch { key: &key, notices: &notices, count: 1 };
        let delivered = tokio::time::timeout(DEADLINE, self.notifier.deliver(&to, batch)).await;
        delivered.unwrap_or_else(|_| Err(format!("delivery timed out after {DEADLINE:?}")))
    }

    fn metrics(&self) -> String {
        let tolerance = ClusterView::of(self.cluster()).failure_tolerance;
        let worker = self.worker.as_deref();
        metrics::metrics(
            &self.node,
            &self.sessions,
            worker,
            &self.run_metrics,
            (&self.caps, self.backups.read(), self.retainer.uploads.report()),
            tolerance,
            self.copies.report(),
        )
    }

    fn vitals(&self) -> Vec<MetricsSample> {
        self.vitals.read()
    }

    fn attendance(&self) -> BTreeMap<WorkerId, WorkerLiveness> {
        self.sessions.attendance()
    }

    fn isolation(&self, worker: WorkerId) -> Option<quorate_api::view::Isolation> {
        self.sessions.isolation(worker)
    }

    fn is_stalled(&self, worker: WorkerId) -> bool {
        self.sessions.is_stalled(worker)
    }

    fn machine(&self, worker: WorkerId) -> Option<quorate_api::view::MachineView> {
        self.sessions.machine(worker).as_deref().cloned()
    }

    fn is_cut_off(&self) -> bool {
        self.node.is_cut_off()
    }

    fn object_store_problem(&self) -> Option<String> {
        self.retainer.uploads.problem()
    }

    fn worker_origin(&self, worker: WorkerId) -> quorate_api::backend::WorkerOrigin {
        self.sessions.origin(worker)
    }
}

fn unix_ms(time: SystemTime) -> Option<UnixMs> {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    u64::try_from(since.as_millis()).ok().map(UnixMs)
}

/// Lists finished runs from the history.
///
/// # Errors
///
/// Fails if the history cannot be read.
pub(crate) fn finished_runs(
    history: &History,
    query: &FinishedQuery,
) -> Result<Vec<ArchivedRun>, StoreError> {
    history.list(&history_query(query)).map_err(|error| StoreError(error.0))
}

fn history_query(query: &FinishedQuery) -> HistoryQuery {
    let FinishedQuery { before, workflows, ends, children, limit } = query.clone();
    HistoryQuery { before, workflows, ends, children, limit }
}

/// Lists the summaries of a workflow's finished runs from the history.
///
/// # Errors
///
/// Fails if the history cannot be read.
pub(crate) fn run_summaries(
    history: &History,
    workflow: &Name,
    since: UnixMs,
) -> Result<Vec<RunSummary>, StoreError> {
    history.run_summaries(workflow.as_str(), since).map_err(|error| StoreError(error.0))
}

/// Lists audit records from the history.
///
/// # Errors
///
/// Fails if the history cannot be read.
pub(crate) fn audit_records(
    history: &History,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<AuditRecord>, StoreError> {
    history.audit_records(before, limit).map_err(|error| StoreError(error.0))
}

fn storage(status: quorate_raft::StorageStatus, stall: Option<Duration>) -> Storage {
    let longest = status.syncs.longest.max(stall.unwrap_or_default()).as_millis();
    Storage {
        state: stall.map_or(status.state.as_str(), |_| "stalled").to_owned(),
        bytes_total: status.usage.bytes_total,
        bytes_free: status.usage.bytes_free,
        sync_max_ms: u64::try_from(longest).unwrap_or(u64::MAX),
    }
}

fn milliseconds(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn agreement(consistency: quorate_raft::ConsistencyCheck) -> ConsistencyCheck {
    let quorate_raft::ConsistencyCheck { index, difference } = consistency;
    let different_at = difference.as_ref().map(|difference| difference.index);
    let different = difference.map(|difference| difference.nodes).unwrap_or_default();
    ConsistencyCheck { index, different, different_at }
}

fn member(member: quorate_raft::Member) -> Member {
    Member {
        id: member.id,
        address: member.address,
        voter: member.voter,
        matched_index: member.matched_index,
        last_contact_ms: member.last_contact.map(milliseconds),
    }
}

fn key_error(error: &keyring::KeyError) -> KeyError {
    KeyError(error.to_string())
}

fn log_read_error(error: quorate_raft::LogReadError) -> LogReadError {
    use quorate_raft::LogReadError as Refused;
    let reason = error.to_string();
    match error {
        Refused::NotKept { .. } => LogReadError::NotKept(reason),
        Refused::Propose(error) => propose_error(error).into(),
        Refused::Refilling | Refused::Storage(_) => StoreError(reason).into(),
    }
}

fn propose_error(error: quorate_raft::ProposeError) -> ProposeError {
    use quorate_raft::ProposeError as Refused;
    let reason = error.to_string();
    match error {
        Refused::DiskFull { .. } => ProposeError::DiskFull(reason),
        Refused::NoLeader { .. } => ProposeError::NoLeader,
        Refused::Unknown => ProposeError::Unknown,
        Refused::Overloaded => ProposeError::Overloaded,
        Refused::TooLarge { bytes, bytes_max } => ProposeError::TooLarge { bytes, bytes_max },
        Refused::Membership(reason) => ProposeError::Membership(reason),
        Refused::UpgradeRequired(reason) => ProposeError::UpgradeRequired(reason),
        Refused::Stopping => ProposeError::Stopping,
    }
}
