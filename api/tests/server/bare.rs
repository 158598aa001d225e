//! An in-memory backend without Raft. Each request becomes an entry and is applied immediately.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use quorate_api::backend::{
    Backend, BundleError, ByteStream, Chunk, Cluster, Committed, CommittedEntry, FinishedQuery,
    Join, Joined, KeyError, LogReadError, Member, MetricsSample, ProposeError, Read, ReadError,
    ReadFrom, StoreError, WorkerLiveness,
};
use quorate_api::bundle::Summary;
use quorate_model::command::{AdvanceClock, ForgetNamespace, RewrapSecrets};
use quorate_model::{
    ArchivedRun, Attempt, AuditRecord, BundleId, Command, DurationMs, Entry, Epoch, Event, KeyId,
    LogIndex, Name, Reply, Request, RunId, RunRecord, RunSummary, Sealed, SettingKind, State,
    TaskId, UnixMs, WorkerId, plan,
};
use tokio::sync::{Notify, broadcast, mpsc};

use crate::bundle_store::{self, BundleStore};

/// How many events a receiver may lag behind.
const EVENTS: usize = 256;

/// A state machine, plus controls for the conditions that tests simulate.
pub(crate) struct Bare {
    inner: Mutex<Inner>,
    events: broadcast::Sender<(LogIndex, Event)>,
    written: Notify,
    /// The number of reads of logs and artifacts.
    pub(crate) file_reads: AtomicUsize,
    pub(crate) bundles: BundleStore,
}

#[derive(Default)]
struct Inner {
    state: State,
    index: u64,
    /// All log entries.
    log: Vec<Entry>,
    /// The term and leader of each entry.
    led: Vec<(u64, u64)>,
    now: UnixMs,
    history: BTreeMap<(UnixMs, RunId), ArchivedRun>,
    dates: BTreeMap<Name, BTreeMap<(UnixMs, RunId), RunRecord>>,
    /// Oldest first.
    deeds: Vec<AuditRecord>,
    files: HashMap<(TaskId, Attempt, Option<String>), File>,
    cluster: Cluster,
    /// Errors for the next proposals, which are not applied.
    faults: Vec<ProposeError>,
    /// Errors for the next proposals, returned after they are applied.
    lost: Vec<ProposeError>,
    unreachable: bool,
    /// Whether proposals are blocked.
    held: bool,
    /// The state that this node has applied, if it is behind the cluster.
    behind: Option<State>,
    /// This node's encryption key for secrets.
    key: Option<KeyId>,
    vitals: Vec<MetricsSample>,
    attendance: BTreeMap<WorkerId, WorkerLiveness>,
}

#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    complete: bool,
}

/// A worker with its lease.
#[derive(Clone, Copy)]
pub(crate) struct Holder(pub(crate) WorkerId, pub(crate) Epoch);

impl Bare {
    pub(crate) fn new() -> Self {
        let members = (1..=3)
            .map(|id| Member {
                id,
                address: format!("127.0.0.1:{}", 7_000 + id),
                voter: true,
                matched_index: None,
                last_contact_ms: Some(0),
            })
            .collect();
        let cluster = Cluster {
            id: "c1".to_owned(),
            node: 1,
            leader: Some(1),
            term: 4,
            quorate: true,
            last_contact_ms: Some(3),
            members,
            ..Cluster::default()
        };
        let inner = Inner { now: UnixMs(1_795_167_000_000), cluster, ..Inner::default() };
        Self {
            inner: Mutex::new(inner),
            events: broadcast::Sender::new(EVENTS),
            written: Notify::new(),
            file_reads: AtomicUsize::new(0),
            bundles: BundleStore::new(),
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    /// Sets the clock. Call this before the first entry.
    pub(crate) fn start_clock_at(&self, now: UnixMs) {
        self.inner().now = now;
    }

    /// Advances the clock and fires due timers.
    pub(crate) fn pass(&self, span: DurationMs) {
        let mut inner = self.inner();
        inner.now = inner.now.after(span);
        drop(inner);
        self.commit(Command::AdvanceClock(AdvanceClock {}));
    }

    /// Runs one round of the leader's schedule and backfill planning.
    pub(crate) fn lead(&self) {
        let inner = self.inner();
        let (state, now) = (&inner.state, inner.now);
        let mut commands = plan::tick_decisions(&plan::due_schedules(state, now), now, &|fire| {
            Ok(fire.said.params.clone().into())
        });
        let steps = plan::steps(&plan::due_backfills(state), &|step| {
            Ok(step.due.backfill.params.clone().into())
        });
        commands.extend(steps);
        drop(inner);
        for command in commands {
            self.commit(command);
        }
    }

    /// Commits a command that must succeed.
    pub(crate) fn commit(&self, command: Command) -> Reply {
        self.apply(command.into()).answer.reply.unwrap()
    }

    pub(crate) fn apply(&self, request: Request) -> Committed {
        let mut inner = self.inner();
        inner.index += 1;
        let index = LogIndex(inner.index);
        let entry = Entry { proposed_at: inner.now, requests: vec![request] };
        inner.log.push(entry.clone());
        let led = (inner.cluster.term, inner.cluster.leader.unwrap_or_default());
        inner.led.push(led);
        let applied = inner.state.apply(index, entry);
        for retired in applied.retired {
            let record = RunRecord::of(retired.id, &retired.run, &retired.definition);
            let records = inner.dates.entry(retired.run.workflow.clone()).or_default();
            records.extend(record.map(|it| ((it.logical_time, it.run), it)));
            inner.history.insert((retired.run.created.at, retired.id), retired);
        }
        for (run, amendment, mark) in applied.amended {
            let of_run = inner.history.values_mut().filter(|retired| retired.id == run);
            of_run.for_each(|retired| Arc::make_mut(&mut retired.run).amend(&amendment, mark));
        }
        inner.history.retain(|(_, run), _| !applied.pruned.contains(run));
        for records in inner.dates.values_mut().filter(|_| !applied.pruned.is_empty()) {
            records.retain(|(_, run), record| {
                record.is_expired |= applied.expired.iter().any(|it| it.runs.contains(run));
                record.is_expired || !applied.pruned.contains(run)
            });
        }
        inner.deeds.extend(applied.deeds);
        inner.state.check().unwrap();
        let deleted = inner.state.deleted_namespaces().first().cloned();
        drop(inner);
        for event in applied.events {
            // There may be no receivers.
            let _ = self.events.send((index, event));
        }
        // The leader frees the name of a deleted namespace.
        if let Some(name) = deleted {
            self.commit(Command::ForgetNamespace(ForgetNamespace { name }));
        }
        let response = applied.answers.into_iter().next().unwrap();
        Committed { index, answer: response }
    }

    /// Makes the next proposals fail without being applied.
    pub(crate) fn fail_next(&self, fault: ProposeError, times: usize) {
        self.inner().faults.extend(vec![fault; times]);
    }

    /// Applies the next proposal but loses its response.
    pub(crate) fn lose_next(&self, fault: ProposeError) {
        self.inner().lost.push(fault);
    }

    /// Blocks or unblocks proposals.
    pub(crate) fn hold(&self, held: bool) {
        self.inner().held = held;
        self.written.notify_waiters();
    }

    /// Stops or resumes applying entries on this node. The cluster still commits them.
    pub(crate) fn lag(&self, lags: bool) {
        let mut inner = self.inner();
        inner.behind = lags.then(|| inner.state.clone());
    }

    pub(crate) fn cluster_becomes(&self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.inner().cluster);
    }

    /// Sets the node's health samples, one per ten seconds.
    pub(crate) fn did(&self, vitals: Vec<MetricsSample>) {
        self.inner().vitals = vitals;
    }

    /// Marks a worker as connected to this node.
    pub(crate) fn set_liveness(&self, worker: WorkerId, known: WorkerLiveness) {
        self.inner().attendance.insert(worker, known);
    }

    /// Replaces this node's encryption key for secrets.
    pub(crate) fn has_secret_key(&self, key: KeyId) {
        self.inner().key = Some(key);
    }

    /// Returns the whole log, serialized.
    pub(crate) fn written(&self) -> String {
        serde_json::to_string(&self.inner().log).unwrap()
    }

    pub(crate) fn workers_are_unreachable(&self, unreachable: bool) {
        self.inner().unreachable = unreachable;
    }

    pub(crate) fn applied(&self) -> u64 {
        self.inner().index
    }

    /// Adds copies of an archived run to the history, with the IDs 1 to `count`.
    pub(crate) fn copy_archived(&self, run: RunId, count: u128) {
        let original = self.finished_run(run).unwrap().unwrap();
        let copies = (1..=count).map(|number| {
            let id = RunId(uuid::Uuid::from_u128(number));
            ((original.run.created.at, id), ArchivedRun { id, ..original.clone() })
        });
        self.inner().history.append(&mut copies.collect());
    }

    pub(crate) fn live_runs(&self) -> usize {
        self.inner().state.runs().len()
    }

    /// Commits the leader's decisions until there are no more.
    pub(crate) fn decide(&self) {
        loop {
            let commands = plan::decisions(&self.inner().state, &BTreeSet::new());
            if commands.is_empty() {
                return;
            }
            for command in commands {
                self.commit(command);
            }
        }
    }

    /// Appends to the log or an artifact of a task's first attempt.
    pub(crate) fn write(&self, task: TaskId, artifact: Option<&str>, text: &str, complete: bool) {
        let key = (task, Attempt(1), artifact.map(str::to_owned));
        let mut inner = self.inner();
        let file = inner.files.entry(key).or_default();
        file.bytes.extend_from_slice(text.as_bytes());
        file.complete = complete;
        drop(inner);
        self.written.notify_waiters();
    }

    fn chunk(&self, read: &Read) -> Result<Chunk, ReadError> {
        let inner = self.inner();
        if inner.unreachable {
            return Err(ReadError::Unavailable("the worker is out of reach".to_owned()));
        }
        self.file_reads.fetch_add(1, Ordering::Relaxed);
        let key = (read.task, read.attempt, read.artifact.clone());
        let file = inner.files.get(&key);
        let file = file.ok_or_else(|| ReadError::NotFound("no such file".to_owned()))?;
        let size = file.bytes.len();
        let begin = match read.from {
            ReadFrom::Offset(offset) => usize::try_from(offset).unwrap().min(size),
            ReadFrom::Tail(lines) => {
                let ends = file.bytes.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
                let ends: Vec<usize> = ends.map(|(at, _)| at + 1).collect();
                let skip = ends.len().saturating_sub(usize::try_from(lines).unwrap());
                if skip == 0 { 0 } else { ends[skip - 1] }
            }
        };
        let end = size.min(begin + read.bytes_max as usize);
        Ok(Chunk {
            offset: begin as u64,
            bytes: file.bytes[begin..end].to_vec(),
            size: size as u64,
            complete: file.complete,
        })
    }
}

#[async_trait]
impl Backend for Bare {
    async fn propose(&self, request: Request) -> Result<Committed, ProposeError> {
        loop {
            let changed = self.written.notified();
            if !self.inner().held {
                break;
            }
            changed.await;
        }
        let (fault, lost) = {
            let mut inner = self.inner();
            (inner.faults.pop(), inner.lost.pop())
        };
        match (fault, lost) {
            (Some(fault), _) => Err(fault),
            (None, lost) => {
                let committed = self.apply(request);
                lost.map_or(Ok(committed), Err)
            }
        }
    }

    async fn catch_up(&self) -> Result<LogIndex, ProposeError> {
        let inner = self.inner();
        match inner.cluster.leader {
            _ if inner.cluster.storage.state == "full" => {
                Err(ProposeError::DiskFull("node 1 has no room".to_owned()))
            }
            Some(_) => Ok(LogIndex(inner.index)),
            None => Err(ProposeError::NoLeader),
        }
    }

    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        let inner = self.inner();
        read(inner.behind.as_ref().unwrap_or(&inner.state));
    }

    fn events(&self) -> broadcast::Receiver<(LogIndex, Event)> {
        self.events.subscribe()
    }

    fn finished_run(&self, run: RunId) -> Result<Option<ArchivedRun>, StoreError> {
        Ok(self.inner().history.values().find(|retired| retired.id == run).cloned())
    }

    fn finished_runs(&self, query: &FinishedQuery) -> Result<Vec<ArchivedRun>, StoreError> {
        let inner = self.inner();
        let end = query.before.map_or(Bound::Unbounded, Bound::Excluded);
        let newest_first = inner.history.range((Bound::Unbounded, end)).rev();
        let found = newest_first.filter(|(_, retired)| {
            let run = &retired.run;
            (query.children || !run.is_awaited())
                && (query.workflows.is_empty()
                    || query.workflows.iter().any(|name| {
                        name.parse::<quorate_model::WorkflowPattern>()
                            .unwrap()
                            .covers(&run.workflow)
                    }))
                && (query.ends.is_empty() || run.end().is_some_and(|end| query.ends.contains(&end)))
        });
        Ok(found.map(|(_, retired)| retired.clone()).take(query.limit).collect())
    }

    fn courses(&self, workflow: &Name, since: UnixMs) -> Result<Vec<RunSummary>, StoreError> {
        let inner = self.inner();
        let of_it = inner.history.values().filter(|retired| {
            let run = &retired.run;
            run.workflow == *workflow && run.created.at >= since && !run.is_awaited()
        });
        Ok(of_it.filter_map(|retired| RunSummary::of(retired.id, &retired.run)).collect())
    }

    fn date_records(
        &self,
        workflow: &Name,
        range: std::ops::Range<UnixMs>,
        _dates_max: usize,
    ) -> Result<Vec<RunRecord>, StoreError> {
        let (inner, first) = (self.inner(), RunId(Default::default()));
        let keys = (range.start, first)..(range.end, first);
        let within = inner.dates.get(workflow).map(|records| records.range(keys));
        Ok(within.into_iter().flatten().map(|(_, record)| record.clone()).collect())
    }

    fn deeds(&self, before: Option<u64>, limit: usize) -> Result<Vec<AuditRecord>, StoreError> {
        let inner = self.inner();
        let newest_first = inner.deeds.iter().rev();
        let found =
            newest_first.filter(|record| before.is_none_or(|before| record.number < before));
        Ok(found.take(limit).cloned().collect())
    }

    fn cluster(&self) -> Cluster {
        let inner = self.inner();
        let index = inner.index;
        let cluster = inner.cluster.clone();
        Cluster { last_index: index, applied_index: index, ..cluster }
    }

    async fn add_member(&self, join: Join) -> Result<Joined, ProposeError> {
        let mut inner = self.inner();
        if inner.cluster.members.iter().any(|member| member.address == join.address) {
            let why = format!("{} is a member already", join.address);
            return Err(ProposeError::Membership(why));
        }
        let Join { address, voter } = join;
        let member = Member { id: 9, address, voter, matched_index: None, last_contact_ms: None };
        inner.cluster.members.push(member);
        Ok(Joined { node: 9, cluster: inner.cluster.id.clone() })
    }

    async fn promote_member(&self, node: u64) -> Result<(), ProposeError> {
        let mut inner = self.inner();
        let found = inner.cluster.members.iter_mut().find(|member| member.id == node);
        found.map(|member| member.voter = true).ok_or(ProposeError::Unknown)
    }

    async fn remove_member(&self, node: u64) -> Result<(), ProposeError> {
        self.inner().cluster.members.retain(|member| member.id != node);
        Ok(())
    }

    async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), ProposeError> {
        self.inner().cluster.leader = to.or(Some(2));
        Ok(())
    }

    async fn entries(
        &self,
        from: Option<LogIndex>,
        limit: usize,
    ) -> Result<Vec<CommittedEntry>, LogReadError> {
        let inner = self.inner();
        // Log indices start at 1.
        let latest = (inner.log.len() + 1).saturating_sub(limit).max(1);
        let from = from.map_or(latest, |from| usize::try_from(from.0).unwrap());
        if from == 0 {
            return Err(LogReadError::NotKept("the log begins at @1".to_owned()));
        }
        let entries = inner.log.iter().enumerate().skip(from - 1).take(limit);
        let logged = |(at, entry): (usize, &Entry)| CommittedEntry {
            index: LogIndex(at as u64 + 1),
            term: inner.led[at].0,
            leader: inner.led[at].1,
            entry: Some(entry.clone()),
        };
        Ok(entries.map(logged).collect())
    }

    async fn backup(&self, _: Option<LogIndex>) -> Result<ByteStream, LogReadError> {
        self.catch_up().await?;
        let (sender, pieces) = mpsc::channel(3);
        for piece in ["all ", "there is"] {
            sender.send(Ok(piece.into())).await.unwrap();
        }
        if self.inner().unreachable {
            sender.send(Err(std::io::Error::other("the disk is gone"))).await.unwrap();
        }
        Ok(pieces)
    }

    async fn read(&self, read: Read) -> Result<Chunk, ReadError> {
        let deadline = tokio::time::Instant::now() + Duration::from_millis(read.wait.0);
        loop {
            let written = self.written.notified();
            let chunk = self.chunk(&read)?;
            let is_over = chunk.complete || tokio::time::Instant::now() >= deadline;
            if !chunk.bytes.is_empty() || is_over {
                return Ok(chunk);
            }
            let _ = tokio::time::timeout_at(deadline, written).await;
        }
    }

    async fn put_bundle(&self, id: BundleId, archive: ByteStream) -> Result<Summary, BundleError> {
        self.bundles.put(id, archive).await
    }

    async fn open_bundle(&self, id: BundleId) -> Result<std::fs::File, BundleError> {
        self.bundles.open(id)
    }

    fn bundle_max_size(&self) -> u64 {
        bundle_store::SIZE_MAX
    }

    fn seal(&self, _: &Name, value: &str) -> Result<Sealed, KeyError> {
        let key = self.inner().key.ok_or_else(|| KeyError("no key: make one".to_owned()))?;
        // Tests never decrypt. They only check that the stored bytes are not the plaintext.
        Ok(Sealed { key, wrapped: vec![1], body: value.bytes().rev().collect() })
    }

    async fn test_secret(&self, _: &Name, _: &Sealed) -> Result<(), KeyError> {
        Ok(())
    }

    /// The fake ID token is its subject.
    async fn verify_id_token(
        &self,
        _: &quorate_model::Trust,
        token: &str,
    ) -> Result<serde_json::Map<String, serde_json::Value>, quorate_api::ProviderError> {
        Ok([("sub".to_owned(), token.into())].into_iter().collect())
    }

    /// The fake signature is the secret's name, reversed.
    fn signs(&self, secret: &Name, _: &[u8], tag: &[u8]) -> Result<bool, KeyError> {
        Ok(secret.as_str().bytes().rev().eq(tag.iter().copied()))
    }

    fn rewrap(&self) -> Result<RewrapSecrets, KeyError> {
        let key = self.inner().key.ok_or_else(|| KeyError("no key: make one".to_owned()))?;
        let settings = self.inner().state.settings(SettingKind::Secret);
        let wrapped =
            settings.iter().map(|(name, found)| (name.clone(), (found.changed.index, vec![2])));
        Ok(RewrapSecrets {
            key,
            wrapped: wrapped.collect(),
            connections: Default::default(),
            channels: Default::default(),
        })
    }

    fn has_key(&self, key: KeyId) -> bool {
        self.inner().key == Some(key)
    }

    async fn try_channel(&self, name: &Name) -> Result<(), String> {
        if name.as_str() == "dead" { Err("nobody answers".to_owned()) } else { Ok(()) }
    }

    fn metrics(&self) -> String {
        let sample = |name| format!("quorate_workflow_failures_total{{workflow=\"{name}\"}} 0\n");
        let names: Vec<Name> = self.inner().state.workflows().keys().cloned().collect();
        names.into_iter().map(sample).collect::<String>() + "# EOF\n"
    }

    fn vitals(&self) -> Vec<MetricsSample> {
        self.inner().vitals.clone()
    }

    fn attendance(&self) -> BTreeMap<WorkerId, WorkerLiveness> {
        self.inner().attendance.clone()
    }
}

/// A workflow with a task that reads a table, and one that writes it.
pub(crate) const EARLY_READER: &str = "{name: NAME, tasks: [{id: read, sql: {connection: 'sqlite:/x.db', query: select * from t}}, \
     {id: write, sql: {connection: 'sqlite:/x.db', query: delete from t}}]}";

impl Bare {
    /// Lets the tasks of a run of [`EARLY_READER`] succeed in their order.
    pub(crate) fn read_too_early(&self, run: &str) {
        let holder = self.worker();
        for task in 0..2 {
            self.succeed(holder, run.parse().unwrap(), task, "{}");
            self.pass(DurationMs(10));
        }
    }
}
