//! The state and its one entry point.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::format::{FormatVersion, Since};
use crate::keys::Keys;
use crate::lane::{self, LaneName, Lanes};
use crate::queue::Queue;
use crate::workflow::{Definition, DefinitionId, Graph, TaskDefinition, Workflow};
use crate::{
    Amendment, Asker, Attempt, Backfill, BackfillId, Command, Deed, Dispatch, Effect, Epoch, Event,
    IdempotencyKey, LogIndex, Mailbox, Mark, MessageId, Name, Pool, Rejection, Reply, Run, RunId,
    ScheduleId, SettingKind, Settings, StopReason, Task, TaskId, TaskStatus, Token, TriggerName,
    UnixMs, Worker, WorkerId, wait,
};

/// One log entry: a batch of requests and the time they were proposed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's clock when it proposed the entry.
    pub proposed_at: UnixMs,
    /// The requests, in the order they are applied.
    pub requests: Vec<Request>,
}

/// A command with its idempotency key and its caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// If this key was seen before, the cached reply is returned and the command is not applied.
    pub key: Option<IdempotencyKey>,
    /// The caller, for the audit trail. `None` if the cluster itself proposed the command.
    pub asker: Option<Asker>,
    /// The command to apply.
    pub command: Command,
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Self { key: None, asker: None, command }
    }
}

/// The results of applying one entry.
#[derive(Debug, Default)]
pub struct Applied {
    /// One answer per request, in order.
    pub answers: Vec<Answer>,
    /// Side effects for the leader to perform, in order.
    pub effects: Vec<Effect>,
    /// Change notifications for watchers.
    pub events: Vec<Event>,
    /// Finished runs that left the live state, to be stored in the history.
    pub retired: Vec<Retired>,
    /// Runs to delete from the history.
    pub pruned: Vec<RunId>,
    /// Amendments to runs that are not live. The history ignores those for unknown runs.
    pub amended: Vec<(RunId, Amendment, Mark)>,
    /// Audit records, to be stored in the history.
    pub deeds: Vec<Deed>,
}

/// The answer to one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The result, for the proposer of the command.
    pub reply: Result<Reply, Rejection>,
    /// Whether this is the cached answer to an earlier request with the same idempotency key.
    pub replayed: bool,
}

/// A finished run with its definition, as stored in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retired {
    /// The run id.
    pub id: RunId,
    /// The final state of the run.
    pub run: Arc<Run>,
    /// The definition that the run executed.
    pub definition: Arc<Definition>,
}

/// Collects everything that the commands of an entry produce besides their replies.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) effects: Vec<Effect>,
    pub(crate) events: Vec<Event>,
    pub(crate) retired: Vec<Retired>,
    pub(crate) pruned: Vec<RunId>,
    pub(crate) amended: Vec<(RunId, Amendment, Mark)>,
    pub(crate) deeds: Vec<Deed>,
    /// Whether a schedule or a backfill made progress.
    pub(crate) schedules_went_on: bool,
    /// Concurrency groups in which a queued run may now be able to start.
    pub(crate) lanes: BTreeSet<LaneName>,
    /// Changed runs whose waiting tasks have not been notified yet.
    pub(crate) stirred: BTreeSet<RunId>,
}

impl Output {
    /// Adds an effect that stops an attempt, replacing an earlier one for the same attempt.
    pub(crate) fn stop(&mut self, dispatch: Dispatch, why: StopReason) {
        let is_it = |effect: &&mut Effect| matches!(effect, Effect::Stop(stopped, _) if *stopped == dispatch);
        match self.effects.iter_mut().find(is_it) {
            Some(said) => *said = Effect::Stop(dispatch, why),
            None => self.effects.push(Effect::Stop(dispatch, why)),
        }
    }
}

/// The replicated state of a cluster.
///
/// Runs are copy-on-write. Cloning the state for a snapshot therefore costs one pointer per live
/// run, and changing a run while a clone exists copies only that run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct State {
    /// Log time: the greatest `proposed_at` applied so far. Never decreases.
    now: UnixMs,
    /// The last entry applied.
    applied: LogIndex,
    /// The last id allocated.
    minted: u64,
    definitions: BTreeMap<DefinitionId, StoredDefinition>,
    pub(crate) workflows: BTreeMap<Name, Workflow>,
    pub(crate) settings: BTreeMap<SettingKind, Settings>,
    pub(crate) tokens: BTreeMap<Name, Token>,
    /// The number of audit records written so far.
    deeds: u64,
    pub(crate) runs: BTreeMap<RunId, Arc<Run>>,
    /// The ids of the live runs, by workflow.
    pub(crate) runs_of: BTreeMap<Name, BTreeSet<RunId>>,
    /// Tasks that wait for runs, by the upstream workflow.
    pub(crate) awaited: BTreeMap<Name, BTreeSet<TaskId>>,
    /// Triggers that fire when a run ends, by the workflow of that run.
    pub(crate) listeners: BTreeMap<Name, BTreeSet<TriggerName>>,
    /// Triggers that fire when a file appears.
    pub(crate) watched: BTreeSet<TriggerName>,
    /// Finished runs and the triggers that the leader still has to fire for them.
    pub(crate) due_triggers: BTreeSet<(RunId, TriggerName)>,
    pub(crate) workers: BTreeMap<WorkerId, Worker>,
    pub(crate) lanes: Lanes,
    pub(crate) pools: BTreeMap<Name, Pool>,
    /// Ready tasks of active runs.
    pub(crate) ready: Queue,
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
    pub(crate) mailboxes: BTreeMap<Name, Mailbox>,
    /// Nodes that a leader reported as unreachable and that have not been reached since.
    pub(crate) lost_nodes: BTreeSet<u64>,
    #[cfg_attr(mutant, serde(serialize_with = "Keys::serialize_unless_forgotten"))]
    pub(crate) keys: Keys,
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) cluster_version: Since<2, FormatVersion>,
}

/// An action that is due at a point in log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// A task's start delay or retry delay ends.
    Ready(TaskId),
    /// A ready task reaches its dispatch timeout.
    Offer(TaskId),
    /// An approval times out.
    Answer(TaskId),
    /// An attempt times out.
    TaskTimeout(TaskId, Attempt),
    /// An attempt misses its deadline.
    TaskDeadline(TaskId, Attempt),
    /// A run times out.
    RunTimeout(RunId),
    /// A run misses its deadline.
    RunDeadline(RunId),
    /// A finished run moves to the history.
    Retire(RunId),
    /// A worker without a lease is removed.
    ForgetWorker(WorkerId, Epoch),
    /// A notification batch is sent or resent.
    Tell(MessageId),
    /// A wait condition is reevaluated.
    Wait(TaskId),
}

/// A definition, shared by the versions and runs that use it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct StoredDefinition {
    pub(crate) definition: Arc<Definition>,
    pub(crate) graph: Arc<Graph>,
    /// The number of versions and live runs that use the definition. At zero it is dropped.
    pub(crate) uses: u64,
}

impl State {
    /// Applies one committed entry.
    ///
    /// Runs on every node, in log order, and must leave every node in the same state. A rejected
    /// request still counts as applied. It changes only the log time and, if it has an idempotency
    /// key, the cache of replies.
    ///
    /// # Panics
    ///
    /// If an invariant is broken, because halting is safer than diverging. No entry can break one,
    /// however malformed it is.
    pub fn apply(&mut self, index: LogIndex, entry: Entry) -> Applied {
        self.advance(index, entry.proposed_at);
        let mut output = Output::default();
        let answers =
            entry.requests.into_iter().map(|request| self.answer(request, &mut output)).collect();
        #[rustfmt::skip]
        let Output {
            effects, mut events, retired, pruned, amended, deeds, schedules_went_on,
            lanes: _, stirred: _,
        } = output;
        events.extend(schedules_went_on.then_some(Event::Schedules));
        Applied { answers, effects, events, retired, pruned, amended, deeds }
    }

    /// Applies a request, or returns the cached answer if it is a repeat.
    fn answer(&mut self, request: Request, output: &mut Output) -> Answer {
        let Request { key, asker, command } = request;
        let Some(key) = key else {
            return Answer { reply: self.carry_out(command, asker, output), replayed: false };
        };
        self.keys.forget(self.now);
        match self.keys.answered(self.now, &key) {
            Ok(Some(reply)) => Answer { reply, replayed: true },
            Err(rejection) => Answer { reply: Err(rejection), replayed: false },
            Ok(None) => {
                let is_final = !command.is_of_event();
                let reply = self.carry_out(command, asker, output);
                if is_final || reply.is_ok() {
                    self.keys.remember(self.now, key, reply.clone());
                }
                Answer { reply, replayed: false }
            }
        }
    }

    /// Applies a command and its consequences. Starting queued runs can wake waiting tasks, which
    /// can free places for more runs, so both repeat until nothing changes.
    fn carry_out(
        &mut self,
        command: Command,
        asker: Option<Asker>,
        output: &mut Output,
    ) -> Result<Reply, Rejection> {
        // Describe the action first, because the command may delete the object that it names.
        let gist = asker.as_ref().and_then(|_| command.gist(self));
        let reply = command.apply(self, output)?;
        lane::fill(self, output);
        while wait::tell(self, output) {
            lane::fill(self, output);
        }
        if let (Some(asker), Some(gist)) = (asker, gist)
            && reply.changed()
        {
            let number = self.next_audit_number();
            output.deeds.push(Deed { number, mark: self.mark(), asker, gist });
        }
        Ok(reply)
    }

    /// Moves to the next log entry. Log time never goes back, even if the leader's clock does.
    pub(crate) fn advance(&mut self, index: LogIndex, proposed_at: UnixMs) {
        self.now = self.now.max(proposed_at);
        self.applied = index;
    }

    /// Allocates the sequence number of an audit record.
    pub(crate) fn next_audit_number(&mut self) -> u64 {
        self.deeds = self.deeds.saturating_add(1);
        self.deeds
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
                let flight = self.task(id).ok()?.flight()?;
                let dispatch = Dispatch::of(id, flight);
                Some(flight.stop.map_or(Effect::Start(dispatch), |why| Effect::Stop(dispatch, why)))
            })
            .collect()
    }

    /// Returns the log time of the next timer. It may be in the past, if more timers were due than
    /// one entry may fire.
    #[must_use]
    pub fn next_deadline(&self) -> Option<UnixMs> {
        self.timers.first().map(|&(at, _)| at)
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
    pub fn answered(&self, key: &IdempotencyKey) -> Option<Answer> {
        match self.keys.answered(self.now, key) {
            Ok(None) => None,
            Ok(Some(reply)) => Some(Answer { reply, replayed: true }),
            Err(rejection) => Some(Answer { reply: Err(rejection), replayed: false }),
        }
    }

    /// Returns the number of cached idempotency keys.
    #[must_use]
    pub fn keys_count(&self) -> usize {
        self.keys.count()
    }

    /// Returns the number of tasks that wait for a worker.
    #[must_use]
    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }

    /// Returns the live runs of a workflow, including finished ones.
    pub fn runs_of(&self, workflow: &str) -> impl Iterator<Item = (RunId, &Arc<Run>)> {
        let runs = self.runs_of.get(workflow).into_iter().flatten();
        runs.filter_map(|&id| Some((id, self.runs.get(&id)?)))
    }

    /// Returns the definition with this id.
    ///
    /// # Panics
    ///
    /// If the id does not come from a workflow version or a live run of this state.
    #[must_use]
    pub fn definition(&self, id: DefinitionId) -> &Arc<Definition> {
        &self.stored(id).definition
    }

    /// Copies some runs and workflows with their definitions, and the settings. The copy is only
    /// for reading: it has no indexes, so it does not satisfy the invariants.
    pub(crate) fn excerpt(&self, runs: &BTreeSet<RunId>, workflows: &BTreeSet<&Name>) -> Self {
        let mut excerpt = Self { now: self.now, applied: self.applied, ..Self::default() };
        let run = |id: &RunId| Some((*id, Arc::clone(self.runs.get(id)?)));
        excerpt.runs.extend(runs.iter().filter_map(run));
        let workflow = |&name: &&Name| Some((name.clone(), self.workflows.get(name)?.clone()));
        excerpt.workflows.extend(workflows.iter().filter_map(workflow));
        let versions = excerpt.workflows.values().flat_map(|found| found.versions.values());
        let used = excerpt.runs.values().map(|run| run.definition);
        let used = used.chain(versions.map(|version| version.definition));
        excerpt.definitions.extend(used.map(|id| (id, self.stored(id).clone())));
        excerpt.settings.clone_from(&self.settings);
        excerpt
    }

    /// Returns a task of a live run.
    ///
    /// # Errors
    ///
    /// If the run is not live, or has no such task.
    pub fn task(&self, id: TaskId) -> Result<&Task, Rejection> {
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

    /// Returns the definition of a task, if the task is ready for a decision by the leader.
    pub(crate) fn deciding_task(&self, id: TaskId) -> Result<&TaskDefinition, Rejection> {
        let found = self.task(id)?;
        if found.status != TaskStatus::Deciding {
            return Err(Rejection::NotDeciding { task: id, status: found.status.to_string() });
        }
        if self.is_held(id.run) {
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

    pub(crate) fn mark(&self) -> Mark {
        Mark { index: self.applied, at: self.now }
    }

    /// Allocates a unique id: the index of the current entry, or the next unused number if that is
    /// taken. Never returns 0 or 1, because 1 is the id of the node that founds a cluster.
    pub(crate) fn mint(&mut self) -> u64 {
        self.minted = self.applied.0.max(self.minted.saturating_add(1)).max(2);
        self.minted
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
        let changed = self.mark();
        let run = self.runs.get_mut(&id).expect("the caller checked that the run is live");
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
    }

    /// Decrements the reference count of a definition, and drops it at zero.
    pub(crate) fn release_definition(&mut self, id: DefinitionId) {
        let Some(stored) = self.definitions.get_mut(&id) else { return };
        stored.uses = stored.uses.saturating_sub(1);
        if stored.uses == 0 {
            self.definitions.remove(&id);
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

    /// Moves a finished run out of the live state.
    pub(crate) fn retire_run(&mut self, output: &mut Output, id: RunId) {
        let Some(run) = self.runs.remove(&id) else { return };
        let applied = self.applied();
        if let Some(workflow) = self.workflows.get_mut(&run.workflow) {
            workflow.left = applied;
        }
        if let Some(others) = self.runs_of.get_mut(&run.workflow) {
            others.remove(&id);
            if others.is_empty() {
                self.runs_of.remove(&run.workflow);
            }
        }
        let definition = Arc::clone(self.definition(run.definition));
        self.release_definition(run.definition);
        output.retired.push(Retired { id, run, definition });
    }

    /// Returns the unfinished tasks of `run`.
    pub(crate) fn open_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| !matches!(task.status, TaskStatus::Ended(_)))
    }

    /// Returns the tasks of `run` that are assigned to a worker.
    pub(crate) fn running_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| task.flight().is_some())
    }

    /// Returns the finished tasks of `run`.
    pub(crate) fn ended_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| task.end().is_some())
    }

    /// Returns the ready and deciding tasks of `run`, even if it is paused.
    pub(crate) fn due_tasks(&self, run: RunId) -> Vec<TaskId> {
        self.tasks_where(run, |task| {
            matches!(task.status, TaskStatus::Ready | TaskStatus::Deciding)
        })
    }

    fn tasks_where(&self, run: RunId, is_meant: impl Fn(&Task) -> bool) -> Vec<TaskId> {
        let tasks = self.runs.get(&run).map_or(&[][..], |found| &found.tasks);
        let positions = tasks.iter().enumerate().filter(|(_, task)| is_meant(task));
        positions.map(|(position, _)| TaskId::new(run, position)).collect()
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} requests at {}", self.requests.len(), self.proposed_at)
    }
}
