//! The replicated [`State`]: its container, its indexes, and the queries that read them.
//!
//! The state holds only live data: workflows, unfinished runs, workers and settings. A finished run
//! moves to the history, which this crate never reads. All collections are ordered, so iteration,
//! snapshots and the state hash are the same on every node.
//!
//! Indexes such as the ready queue and the timers must match the data after every log entry, and
//! [`State::check`] verifies that. The few methods here that change the state each maintain one
//! such index. Deciding when to change the state is left to the `apply` layer.

pub(crate) mod account;
pub(crate) mod active_limit;
mod asset;
pub(crate) mod blocker;
pub(crate) mod concurrency;
pub(crate) mod contest;
mod date;
pub(crate) mod deadlock;
mod delta;
pub(crate) mod deploy;
mod ephemeral;
pub(crate) mod fence;
mod freshness;
mod gate;
mod grace;
pub(crate) mod handover;
pub(crate) mod idempotency;
mod invariants;
pub(crate) mod job;
pub(crate) mod live_runs;
pub(crate) mod log_time;
mod namespace;
pub(crate) mod packed;
pub(crate) mod preemption;
pub(crate) mod progress;
pub(crate) mod project;
pub(crate) mod quota;
pub(crate) mod ready_queue;
mod returned;
pub(crate) mod run;
pub(crate) mod schedule;
pub(crate) mod setting;
pub(crate) mod share;
pub(crate) mod task_rules;
pub(crate) mod trigger;
pub(crate) mod trigger_rule;
pub(crate) mod turns;
pub(crate) mod usage;
pub(crate) mod versions;
pub(crate) mod wait;
pub(crate) mod wait_index;
pub(crate) mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::format::{FormatVersion, Since};
use crate::state::account::Accounts;
use crate::state::concurrency::ConcurrencyGroups;
use crate::state::idempotency::{IdempotencyCache, IdempotencyKey};
use crate::state::live_runs::LiveRuns;
use crate::state::packed::PackedVersions;
use crate::state::ready_queue::ReadyQueue;
use crate::types::alert_outbox::{AlertOutbox, NotificationBatch};
use crate::types::backfill::Backfill;
use crate::types::bundle::{Bundle, BundleId};
use crate::types::effect::{Dispatch, Effect};
use crate::types::freshness::Watchlist;
use crate::types::id::{BackfillId, Epoch, LogIndex, Name, RunId, TaskId, UnixMs, WorkerId};
use crate::types::lineage::LineageBacklog;
use crate::types::namespace::Namespace;
use crate::types::namespace_record::NamespaceRecord;
use crate::types::pool::Pool;
use crate::types::rejection::Rejection;
use crate::types::reply::Answer;
use crate::types::rollback::Rollback;
use crate::types::run::Run;
use crate::types::schedule::{RemovedSchedule, ScheduleId};
use crate::types::setting::{SettingKind, Settings};
use crate::types::task::{LogStamp, Task, TaskStatus};
use crate::types::timer::Timer;
use crate::types::token::Token;
use crate::types::trigger::TriggerName;
use crate::types::work;
use crate::types::worker::Worker;
use crate::types::worker_credential::WorkerCredential;
use crate::types::workflow::{
    Definition, DefinitionId, Graph, RetentionSettings, TaskDefinition, Workflow,
};
pub(crate) use date::wait_inputs;

/// The replicated state of a cluster.
///
/// Runs are copy-on-write. Cloning the state for a snapshot therefore costs a pointer and a few
/// index keys per live run, and changing a run while a clone exists copies only that run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct State {
    /// Log time: the greatest `proposed_at` applied so far. Only `ResetClock` lowers it.
    now: UnixMs,
    /// The last entry applied.
    applied: LogIndex,
    /// The last id allocated.
    #[serde(rename = "minted")]
    last_id: u64,
    definitions: BTreeMap<DefinitionId, StoredDefinition>,
    pub(crate) workflows: BTreeMap<Name, Workflow>,
    pub(crate) settings: BTreeMap<SettingKind, Settings>,
    pub(crate) tokens: BTreeMap<Name, Token>,
    /// The number of audit records written so far.
    #[serde(rename = "deeds")]
    audit_count: u64,
    pub(crate) runs: LiveRuns,
    /// The ids of the live runs, by workflow.
    pub(crate) runs_of: BTreeMap<Name, BTreeSet<RunId>>,
    /// Tasks that wait for runs, by the upstream workflow.
    #[serde(rename = "awaited")]
    pub(crate) waiters: BTreeMap<Name, BTreeSet<TaskId>>,
    /// Triggers that fire when a run ends, by the workflow of that run.
    #[serde(rename = "listeners")]
    pub(crate) run_triggers: BTreeMap<Name, BTreeSet<TriggerName>>,
    /// Triggers that fire when a file appears.
    #[serde(rename = "watched")]
    pub(crate) file_triggers: BTreeSet<TriggerName>,
    /// Finished runs and the triggers that the leader still has to fire for them.
    pub(crate) due_triggers: BTreeSet<(RunId, TriggerName)>,
    pub(crate) workers: BTreeMap<WorkerId, Worker>,
    #[serde(rename = "lanes")]
    pub(crate) groups: ConcurrencyGroups,
    pub(crate) pools: BTreeMap<Name, Pool>,
    /// Ready tasks of the active runs in `default`.
    pub(crate) ready: ReadyQueue,
    /// Tasks that wait for the leader to evaluate something, such as a condition or the outputs of
    /// a child run. The longest waiting task is first.
    pub(crate) deciding: BTreeSet<(LogIndex, TaskId)>,
    /// Tasks whose running attempt may be preempted.
    pub(crate) preemptible: BTreeSet<TaskId>,
    /// Pending timers, soonest first. A timer is removed together with its cause, so a one-day
    /// timeout does not stay for a day after its task has finished.
    pub(crate) timers: BTreeSet<(UnixMs, Timer)>,
    /// Schedules for the leader to process, soonest first. These are not timers, because only the
    /// leader computes scheduled times and decides when one is due.
    pub(crate) due_schedules: BTreeSet<(UnixMs, ScheduleId)>,
    pub(crate) backfills: BTreeMap<BackfillId, Arc<Backfill>>,
    /// Backfills that can start another run.
    pub(crate) due_backfills: BTreeSet<BackfillId>,
    /// The delivery queue of each notification channel.
    #[serde(rename = "mailboxes")]
    pub(crate) outboxes: BTreeMap<Name, AlertOutbox>,
    /// Nodes that a leader reported as unreachable and that have not been reached since.
    pub(crate) lost_nodes: BTreeSet<u64>,
    #[serde(rename = "keys")]
    pub(crate) idempotency: IdempotencyCache,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) cluster_version: Since<2, FormatVersion>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) bundles: Since<2, BTreeMap<BundleId, Bundle>>,
    /// The schedules that newer versions removed, by workflow, oldest first.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) removed_schedules: Since<2, BTreeMap<Name, Vec<RemovedSchedule>>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) worker_credentials: Since<2, BTreeMap<Name, WorkerCredential>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) accounts: Since<2, Accounts>,
    /// The retention settings of the nodes that do not use the defaults, by node id.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) retention: Since<2, BTreeMap<u64, RetentionSettings>>,
    /// The orphaned attempts, by the earliest time of their take-over.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) orphans: Since<2, BTreeSet<(UnixMs, TaskId)>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) wait_index: Since<3, wait_index::WaitIndex>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) shares: Since<3, share::Shares>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) limit_index: Since<3, active_limit::LimitIndex>,
    /// The old versions of each workflow that has any. They hold nothing in `definitions`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) packed: Since<3, BTreeMap<Name, Arc<PackedVersions>>>,
    /// The workflows that may have whole old versions, from before format 3 or a large deploy.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) packing_backlog: Since<3, Vec<Name>>,
    /// The namespaces. `default` is absent until it is changed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) namespaces: Since<3, BTreeMap<Namespace, NamespaceRecord>>,
    /// The deleted namespaces whose runs the leader has yet to prune. Their names are taken.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) deleted_namespaces: Since<3, BTreeSet<Namespace>>,
    /// The last serial number that a run or a task has taken.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) last_serial: Since<3, u64>,
    /// The jumps of the log time that retention does not count yet, oldest first.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    jumps: Since<4, Vec<log_time::Jump>>,
    /// The recent steps of the log time, of any cause, that are longer than all later ones.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    steps: Since<4, Vec<log_time::Jump>>,
    /// The latest corrections of the log time, oldest first.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) resets: Since<4, Vec<log_time::Reset>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) writers: Since<4, writers::Writers>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) gates: Since<4, gate::GateIndex>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) rollback: Since<5, Option<Rollback>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) watchlist: Since<5, Watchlist>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) conditions: Since<5, BTreeSet<crate::types::condition::Condition>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) asset_queues: Since<5, BTreeMap<ScheduleId, Arc<crate::types::asset::AssetQueue>>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) turns: Since<6, turns::Turns>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) deploys: Since<6, deploy::Deploys>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) renames: Since<6, Arc<crate::types::renames::Renames>>,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) lineage: Since<6, Option<LineageBacklog>>,
    /// By workflow and task. Like its dates, this outlasts the deletion of a workflow.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) progress: Since<6, BTreeMap<Name, progress::ByTask>>,
}

/// A definition, shared by the versions and runs that use it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct StoredDefinition {
    pub(crate) definition: Arc<Definition>,
    pub(crate) graph: Arc<Graph>,
    /// The number of whole versions and live runs that use the definition. At zero it is dropped.
    pub(crate) uses: u64,
}

impl State {
    /// Allocates the sequence number of an audit record.
    pub(crate) fn next_audit_number(&mut self) -> u64 {
        self.audit_count = self.audit_count.saturating_add(1);
        self.audit_count
    }

    /// Returns the effects whose results have not been reported, for a new leader to repeat.
    pub fn outstanding(&self) -> Vec<Effect> {
        self.workers.keys().flat_map(|&worker| self.outstanding_of(worker)).collect()
    }

    /// Returns the [`outstanding`](Self::outstanding) effects for one worker.
    pub fn outstanding_of(&self, worker: WorkerId) -> Vec<Effect> {
        let running = self.workers.get(&worker).map(|found| &found.running);
        running
            .into_iter()
            .flatten()
            .filter_map(|&id| {
                let attempt =
                    self.task(id).ok()?.running_attempt().filter(|it| !it.is_orphaned())?;
                let dispatch = Dispatch::of(id, attempt);
                Some(
                    attempt.stop.map_or(Effect::Start(dispatch), |why| Effect::Stop(dispatch, why)),
                )
            })
            .collect()
    }

    /// Returns the log time of the next timer or take-over. It may be in the past, if more timers
    /// were due than one entry may fire, or if versions remain to be packed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<UnixMs> {
        let timer = self.timers.first().map(|&(at, _)| at);
        let packing = self.is_packing_versions().then_some(self.now);
        [timer, packing, self.next_take_over(), self.next_avoidance_end()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns a hash of the whole state. Nodes with the same build and architecture that have
    /// applied the same entries return the same hash.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let mut hasher = Xxh3Default::new();
        Hash::hash(self, &mut hasher);
        hasher.finish()
    }

    /// Returns the log time: the latest proposal time of any applied entry.
    #[must_use]
    pub fn now(&self) -> UnixMs {
        self.now
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Returns the voters that were reported as unreachable.
    #[must_use]
    pub fn lost_nodes(&self) -> &BTreeSet<u64> {
        &self.lost_nodes
    }

    /// Returns the evidence that the log was rolled back, if there is any.
    #[must_use]
    pub fn rollback(&self) -> Option<&Rollback> {
        self.rollback.as_ref()
    }

    /// Returns the workflows by name.
    #[must_use]
    pub fn workflows(&self) -> &BTreeMap<Name, Workflow> {
        &self.workflows
    }

    /// Returns the API tokens by name. Expired tokens stay until the next token is created.
    #[must_use]
    pub fn tokens(&self) -> &BTreeMap<Name, Token> {
        &self.tokens
    }

    /// Returns the live runs: those that are unfinished or finished moments ago.
    #[must_use]
    pub fn runs(&self) -> &BTreeMap<RunId, Arc<Run>> {
        &self.runs
    }

    /// Returns the workers that hold a lease or held one recently.
    #[must_use]
    pub fn workers(&self) -> &BTreeMap<WorkerId, Worker> {
        &self.workers
    }

    /// Returns the worker credentials by name.
    #[must_use]
    pub fn worker_credentials(&self) -> &BTreeMap<Name, WorkerCredential> {
        &self.worker_credentials
    }

    /// Returns the retention settings of the nodes that do not use the defaults, by node id.
    #[must_use]
    pub fn retention(&self) -> &BTreeMap<u64, RetentionSettings> {
        &self.retention
    }

    /// Returns the pools by name.
    #[must_use]
    pub fn pools(&self) -> &BTreeMap<Name, Pool> {
        &self.pools
    }

    /// Returns the tasks that wait for a decision by the leader, longest waiting first.
    pub fn deciding(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.deciding.iter().map(|&(_, task)| task)
    }

    /// Returns the answer for an idempotency key that was seen before. The API server checks this
    /// first, so that it does not reject the repeat of a request that was accepted.
    #[must_use]
    pub fn cached_answer(&self, key: &IdempotencyKey) -> Option<Answer> {
        match self.idempotency.cached_answer(self.now, key) {
            Ok(None) => None,
            Ok(Some(reply)) => Some(Answer { reply, replayed: true }),
            Err(rejection) => Some(Answer { reply: Err(rejection), replayed: false }),
        }
    }

    /// Returns the number of cached idempotency keys.
    #[must_use]
    pub fn keys_count(&self) -> usize {
        self.idempotency.count()
    }

    /// Returns the number of tasks that wait for a worker.
    #[must_use]
    pub fn ready_count(&self) -> usize {
        self.queues().map(ReadyQueue::len).sum()
    }

    /// Returns the live runs of a workflow, including finished ones.
    pub fn runs_of(&self, workflow: &str) -> impl Iterator<Item = (RunId, &Arc<Run>)> {
        let runs = self.runs_of.get(workflow).into_iter().flatten();
        runs.filter_map(|&id| Some((id, self.runs.get(&id)?)))
    }

    /// Returns the definition with this id.
    ///
    /// For an old version, prefer [`version_definition`](Self::version_definition). This method
    /// searches every workflow for it, and keeps it in memory until its workflow changes.
    ///
    /// # Panics
    ///
    /// If the id does not come from a workflow version or a live run of this state.
    #[must_use]
    pub fn definition(&self, id: DefinitionId) -> &Arc<Definition> {
        let whole = self.definitions.get(&id).map(|stored| &stored.definition);
        whole.or_else(|| self.packed_definition(id)).expect("a definition is stored while in use")
    }

    /// Copies some runs and workflows with their definitions, and the settings. The copy is only
    /// for reading: it has no indexes, so it does not satisfy the invariants.
    pub(crate) fn excerpt(&self, runs: &BTreeSet<RunId>, workflows: &BTreeSet<&Name>) -> Self {
        let mut excerpt = Self { now: self.now, applied: self.applied, ..Self::default() };
        let run = |id: &RunId| Some((*id, Arc::clone(self.runs.get(id)?)));
        excerpt.runs = LiveRuns::without_index(runs.iter().filter_map(run).collect());
        let workflow = |&name: &&Name| Some((name.clone(), self.workflows.get(name)?.clone()));
        excerpt.workflows.extend(workflows.iter().filter_map(workflow));
        let packed = |&name: &&Name| Some((name.clone(), Arc::clone(self.packed.get(name)?)));
        excerpt.packed.0.extend(workflows.iter().filter_map(packed));
        let progress = |&name: &&Name| Some((name.clone(), self.progress.get(name)?.clone()));
        excerpt.progress.0.extend(workflows.iter().filter_map(progress));
        let used = excerpt.runs.values().map(|run| run.definition);
        let used = used.chain(workflows.iter().flat_map(|name| self.whole_versions(name)));
        excerpt.definitions.extend(used.map(|id| (id, self.stored(id).clone())));
        excerpt.settings.clone_from(&self.settings);
        // Only grants matter here, and most namespaces give none.
        let owners =
            workflows.iter().filter_map(|it| self.namespaces.get_key_value(it.namespace_str()));
        for (name, record) in owners.filter(|(_, record)| !record.grants.is_empty()) {
            excerpt.namespaces.0.entry(name.clone()).or_insert_with(|| record.clone());
        }
        excerpt
    }

    /// Returns a task of a live run.
    ///
    /// # Errors
    ///
    /// If the run is not live, or has no such task.
    pub fn task(&self, id: TaskId) -> Result<&Task, Rejection> {
        work::count(1);
        let run = self.runs.get(&id.run).ok_or(Rejection::NoSuchRun { run: id.run })?;
        run.tasks.get(id.position()).ok_or(Rejection::NoSuchTask { task: id })
    }

    /// Returns the definition of a task of a live run.
    ///
    /// # Errors
    ///
    /// If the run is not live, or has no such task.
    pub fn task_definition(&self, id: TaskId) -> Result<&TaskDefinition, Rejection> {
        let run = self.runs.get(&id.run).ok_or(Rejection::NoSuchRun { run: id.run })?;
        let tasks = &self.definition(run.definition).tasks;
        tasks.get(id.position()).ok_or(Rejection::NoSuchTask { task: id })
    }

    /// Returns a task with its run and its definition, in one lookup.
    pub(crate) fn task_in_run(
        &self,
        id: TaskId,
    ) -> Result<(&Run, &Task, &TaskDefinition), Rejection> {
        work::count(1);
        let run = self.runs.get(&id.run).ok_or(Rejection::NoSuchRun { run: id.run })?;
        let spec = self.definition(run.definition).tasks.get(id.position());
        let found = run.tasks.get(id.position()).zip(spec);
        found.map(|(task, spec)| (&**run, task, spec)).ok_or(Rejection::NoSuchTask { task: id })
    }

    /// Returns the definition of a task, if the task is ready for a decision by the leader.
    pub(crate) fn deciding_task(&self, id: TaskId) -> Result<&TaskDefinition, Rejection> {
        let found = self.task(id)?;
        if found.status != TaskStatus::Deciding {
            return Err(Rejection::NotDeciding { task: id, status: found.status.to_string() });
        }
        if self.is_held(id.run) || self.is_gated(id.run) {
            return Err(Rejection::RunPaused { run: id.run });
        }
        self.task_definition(id)
    }

    pub(crate) fn stored(&self, id: DefinitionId) -> &StoredDefinition {
        self.definitions.get(&id).expect("a definition is stored while it is in use")
    }

    pub(crate) fn stored_definitions(&self) -> &BTreeMap<DefinitionId, StoredDefinition> {
        &self.definitions
    }

    pub(crate) fn stamp(&self) -> LogStamp {
        LogStamp { index: self.applied, at: self.now }
    }

    /// Allocates a unique id: the index of the current entry, or the next unused number if that is
    /// taken. Never returns 0 or 1, because 1 is the id of the node that founds a cluster.
    pub(crate) fn allocate_id(&mut self) -> u64 {
        self.last_id = self.applied.0.max(self.last_id.saturating_add(1)).max(2);
        self.last_id
    }

    /// Returns the worker, if it holds a lease under this epoch.
    pub(crate) fn live_worker(&self, worker: WorkerId, epoch: Epoch) -> Result<&Worker, Rejection> {
        let found = self.workers.get(&worker).ok_or(Rejection::NoSuchWorker { worker })?;
        if found.is_live() && found.epoch == epoch {
            Ok(found)
        } else {
            Err(Rejection::StaleEpoch { worker, epoch })
        }
    }

    /// Returns a task for changing, and marks its run as changed. The task must exist.
    pub(crate) fn task_mut(&mut self, id: TaskId) -> &mut Task {
        let run = self.run_mut(id.run);
        run.tasks.get_mut(id.position()).expect("the caller checked that the task exists")
    }

    /// Returns a run for changing, and marks it as changed. The run must be live.
    pub(crate) fn run_mut(&mut self, id: RunId) -> &mut Run {
        let changed = self.stamp();
        let run = self.runs.get_mut(&id).expect("the caller checked that the run is live");
        work::count(if Arc::strong_count(run) > 1 { run.tasks.len() } else { 0 });
        let run = Arc::make_mut(run);
        run.changed = changed;
        run
    }

    /// Increments the reference count of a definition, and stores it on first use.
    pub(crate) fn hold_definition(
        &mut self,
        id: DefinitionId,
        definition: impl FnOnce() -> Definition,
    ) {
        let stored = self.definitions.entry(id).or_insert_with(|| {
            let definition = definition();
            let graph = Arc::new(Graph::new(&definition.tasks));
            StoredDefinition { definition: Arc::new(definition), graph, uses: 0 }
        });
        stored.uses = stored.uses.saturating_add(1);
        if stored.uses == 1 {
            let bundle = *stored.definition.bundle;
            self.touch_bundle(bundle);
        }
    }

    /// Decrements the reference count of a definition, and drops it at zero.
    pub(crate) fn release_definition(&mut self, id: DefinitionId) {
        let Some(stored) = self.definitions.get_mut(&id) else { return };
        stored.uses = stored.uses.saturating_sub(1);
        if stored.uses == 0 {
            let bundle = *stored.definition.bundle;
            self.definitions.remove(&id);
            self.touch_bundle(bundle);
        }
    }

    pub(crate) fn set_timer(&mut self, at: UnixMs, timer: Timer) {
        self.timers.insert((at, timer));
    }

    /// Cancels a timer. Does nothing if it has already fired.
    pub(crate) fn unset_timer(&mut self, at: UnixMs, timer: Timer) {
        self.timers.remove(&(at, timer));
    }

    pub(crate) fn pop_due_timer(&mut self) -> Option<Timer> {
        let due = self.timers.first().is_some_and(|&(at, _)| at <= self.now);
        if due { self.timers.pop_first().map(|(_, timer)| timer) } else { None }
    }

    /// Whether a live run is paused or preempted, so that none of its tasks may start.
    #[must_use]
    pub fn is_held(&self, run: RunId) -> bool {
        self.runs.get(&run).is_some_and(|found| found.is_held())
    }

    /// Returns the unfinished tasks of `run`.
    pub(crate) fn open_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| !matches!(task.status, TaskStatus::Ended(_)))
    }

    /// Returns the tasks of `run` that are assigned to a worker.
    pub(crate) fn running_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| task.running_attempt().is_some())
    }

    /// Returns the finished tasks of `run`.
    pub(crate) fn ended_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| task.end().is_some())
    }

    /// Returns the ready and deciding tasks of `run`, even if it is paused.
    pub(crate) fn ready_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| {
            matches!(task.status, TaskStatus::Ready | TaskStatus::Deciding)
        })
    }

    fn tasks_where(&self, run: RunId, predicate: impl Fn(&Task) -> bool) -> Vec<TaskId> {
        let tasks = self.runs.get(&run).map_or(&[][..], |found| &found.tasks);
        let positions = tasks.iter().enumerate().filter(|(_, task)| predicate(task));
        positions.map(|(position, _)| TaskId::new(run, position)).collect()
    }

    /// Returns the outboxes by channel. A channel that never had an alert has no outbox.
    #[must_use]
    pub fn outboxes(&self) -> &BTreeMap<Name, AlertOutbox> {
        &self.outboxes
    }

    /// Returns the messages to send now, each with its channel.
    pub fn outgoing(&self) -> impl Iterator<Item = (&Name, &NotificationBatch)> {
        let outboxes = self.outboxes.iter();
        let going = outboxes.filter_map(|(name, found)| Some((name, found.going.as_ref()?)));
        going.filter(|(_, message)| message.due.is_none())
    }

    /// Returns the unfinished backfills and the most recent finished ones.
    #[must_use]
    pub fn backfills(&self) -> &BTreeMap<BackfillId, Arc<Backfill>> {
        &self.backfills
    }
}
