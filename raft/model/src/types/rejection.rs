//! Reasons for rejecting a command.
//!
//! The fields of a [`Rejection`] are stored under idempotency keys. When a schedule, backfill,
//! trigger or sub-workflow task fails to start a run, apply stores a [`Reason`](crate::Reason)
//! instead of the `Display` text, which is therefore free to change.

use serde::{Deserialize, Serialize};

use crate::types::account::AccountError;
use crate::types::backfill::{BACKFILL_TIMES_MAX, BACKFILLS_MAX, DEPENDENTS_MAX, PARALLEL_MAX};
use crate::types::bundle::BundleId;
use crate::types::child::NESTING_MAX;
use crate::types::id::{Attempt, BackfillId, Epoch, MessageId, Name, RunId, TaskId, WorkerId};
use crate::types::job::JobError;
use crate::types::namespace_error::NamespaceError;
use crate::types::schedule::ScheduleId;
use crate::types::secret::KeyId;
use crate::types::setting::SettingKind;
use crate::types::token::{PATTERNS_MAX, TOKENS_MAX};
use crate::types::worker::SLOTS_MAX;
use crate::types::workflow::validate::DefinitionError;
use crate::types::workflow::{ITEMS_BYTES_MAX, ITEMS_MAX, POOL_SLOTS_MAX};

/// The reason a command was rejected. Deterministic, so every node rejects in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The workflow does not exist.
    #[error("workflow {workflow} not found")]
    NoSuchWorkflow {
        /// The workflow name.
        workflow: Name,
    },
    /// The workflow version does not exist, or is no longer kept.
    #[error("workflow {workflow} has no version {version}")]
    NoSuchVersion {
        /// The workflow name.
        workflow: Name,
        /// The requested version.
        version: u32,
    },
    /// The workflow changed after the caller read it.
    #[error(
        "workflow {workflow} is at version {current}, but version {expected}{} was expected",
        recreated_hint(*current, *expected)
    )]
    VersionMismatch {
        /// The workflow name.
        workflow: Name,
        /// The version the caller expected; 0 means that the workflow must not exist.
        expected: u32,
        /// The current version; 0 means that the workflow does not exist.
        current: u32,
    },
    /// The workflow definition is invalid.
    #[error("invalid workflow: {0}")]
    BadDefinition(DefinitionError),
    /// The parameters, variables and labels are too large.
    #[error(
        "the parameters, variables and labels are too large: {bytes} bytes, limit \
         {bytes_max}"
    )]
    ParamsTooLarge {
        /// Their total size in bytes.
        bytes: u64,
        /// [`PARAMS_BYTES_MAX`](crate::command::PARAMS_BYTES_MAX).
        bytes_max: u64,
    },
    /// A run with this id already exists.
    #[error("run {run} already exists")]
    RunExists {
        /// The run id.
        run: RunId,
    },
    /// The run is unknown, or has finished and left the live state.
    #[error("no active run with id {run}")]
    NoSuchRun {
        /// The run id.
        run: RunId,
    },
    /// The run has finished.
    #[error("run {run} has already finished")]
    RunEnded {
        /// The run id.
        run: RunId,
    },
    /// The run is being stopped, so no more of its tasks start.
    #[error("run {run} is being stopped")]
    RunStopping {
        /// The run id.
        run: RunId,
    },
    /// The run is paused.
    #[error("run {run} is paused")]
    RunPaused {
        /// The run id.
        run: RunId,
    },
    /// The run has no task at that position.
    #[error("task {task} not found")]
    NoSuchTask {
        /// The task.
        task: TaskId,
    },
    /// The task is not waiting for a worker.
    #[error("task {task} is {status}, not ready")]
    NotReady {
        /// The task.
        task: TaskId,
        /// The task's current status.
        status: String,
    },
    /// The task is not waiting for a decision by the leader.
    #[error("task {task} is {status}, not waiting for a decision")]
    NotDeciding {
        /// The task.
        task: TaskId,
        /// The task's current status.
        status: String,
    },
    /// The command does not fit the task: for example, the task is not a switch, has no such arm,
    /// or is a switch and must take an arm.
    #[error("the requested branch or action does not apply to task {task}")]
    NoSuchBranch {
        /// The task.
        task: TaskId,
    },
    /// The attempt was superseded, or has already finished.
    #[error("attempt {attempt} of task {task} is not running; the latest attempt is {current}")]
    StaleAttempt {
        /// The task.
        task: TaskId,
        /// The attempt named by the command.
        attempt: Attempt,
        /// The latest attempt.
        current: Attempt,
    },
    /// The task is not waiting to be retried.
    #[error("task {task} is {status}, not held")]
    NotHeld {
        /// The task.
        task: TaskId,
        /// The task's current status.
        status: String,
    },
    /// The outputs exceed the size limit.
    #[error("the outputs are too large: {bytes} bytes, limit {bytes_max}")]
    OutputsTooLarge {
        /// Their size in bytes.
        bytes: u64,
        /// The limit in bytes.
        bytes_max: u64,
    },
    /// The same log entry has already assigned the task, so the fencing token would not increase.
    #[error("task {task} was already assigned with the fencing token of this log entry")]
    TokenNotNewer {
        /// The task.
        task: TaskId,
    },
    /// The worker is unknown; it must register without an id.
    #[error("worker {worker} not found")]
    NoSuchWorker {
        /// The worker id.
        worker: WorkerId,
    },
    /// The registration was superseded, or its lease has ended.
    #[error("worker {worker} no longer holds a lease for epoch {epoch}")]
    StaleEpoch {
        /// The worker id.
        worker: WorkerId,
        /// The epoch named by the command.
        epoch: Epoch,
    },
    /// The worker is drained, shutting down or quarantined.
    #[error("worker {worker} is not accepting tasks: it is drained, shutting down or quarantined")]
    Ineligible {
        /// The worker id.
        worker: WorkerId,
    },
    /// All slots of the worker are in use.
    #[error("worker {worker} has no free slot")]
    NoFreeSlot {
        /// The worker id.
        worker: WorkerId,
    },
    /// The worker lacks a label that the task requires.
    #[error("worker {worker} lacks a label that task {task} requires")]
    LabelsDiffer {
        /// The worker id.
        worker: WorkerId,
        /// The task.
        task: TaskId,
    },
    /// The worker registered with an invalid number of slots.
    #[error("a worker must have 1 to {SLOTS_MAX} slots, not {slots}")]
    BadSlots {
        /// The requested number of slots.
        slots: u32,
    },
    /// The idempotency key was already used for a different request.
    #[error("idempotency key {key:?} was already used for a different request; use a new key")]
    KeyReused {
        /// The idempotency key.
        key: String,
    },
    /// The idempotency key is empty or too long.
    #[error("an idempotency key must be 1 to {bytes_max} bytes long")]
    BadKey {
        /// [`KEY_BYTES_MAX`](crate::KEY_BYTES_MAX).
        bytes_max: u32,
    },
    /// The workflow is at its concurrency limit and is configured to skip new runs.
    #[error(
        "workflow {workflow} is at its concurrency limit of {limit}; wait for run \
         {run} or cancel it"
    )]
    RunSkipped {
        /// The workflow name.
        workflow: Name,
        /// The oldest run that counts against the limit.
        run: RunId,
        /// The concurrency limit.
        limit: u32,
    },
    /// The event has already started a run of the workflow.
    #[error(
        "trigger {trigger} of workflow {workflow} already started a run for this event; send a new \
         event id, or a different body if only the body is signed"
    )]
    EventRepeated {
        /// The workflow name.
        workflow: Name,
        /// The trigger name.
        trigger: Name,
    },
    /// An earlier version of a schedule uses the calendar and still has unprocessed scheduled
    /// times.
    #[error(
        "schedule {schedule} still has unprocessed scheduled times that use calendar {calendar}; \
         resume the schedule if it is paused, then try again"
    )]
    CalendarNeeded {
        /// The calendar name.
        calendar: Name,
        /// The schedule with unprocessed times.
        schedule: ScheduleId,
    },
    /// The queue already holds [`QUEUED_RUNS_MAX`](crate::QUEUED_RUNS_MAX) runs.
    #[error(
        "the queue of workflow {workflow} is full (limit {queued_max}); cancel some \
         queued runs"
    )]
    QueueFull {
        /// The workflow name.
        workflow: Name,
        /// The maximum number of queued runs.
        queued_max: u64,
    },
    /// The pool does not exist.
    #[error("pool {pool} not found")]
    NoSuchPool {
        /// The pool named by the command or the task.
        pool: Name,
    },
    /// The pool has fewer free slots than the task needs.
    #[error("pool {pool} does not have enough free slots for task {task}")]
    PoolTaken {
        /// The task's pool.
        pool: Name,
        /// The task.
        task: TaskId,
    },
    /// Running tasks hold slots of the pool.
    #[error("pool {pool} is in use; set its slots to 0 and delete it after its tasks finish")]
    PoolInUse {
        /// The pool name.
        pool: Name,
    },
    /// The pool size exceeds the limit.
    #[error("a pool must have 0 to {POOL_SLOTS_MAX} slots, not {slots}")]
    BadPool {
        /// The requested number of slots.
        slots: u32,
    },
    /// The worker does not have enough free resources for the task.
    #[error("worker {worker} does not have enough free CPU or memory for task {task}")]
    ResourcesTaken {
        /// The worker id.
        worker: WorkerId,
        /// The task.
        task: TaskId,
    },
    /// The task has finished, and its result cannot change.
    #[error("task {task} has already finished: {status}")]
    TaskEnded {
        /// The task.
        task: TaskId,
        /// The task's final status.
        status: String,
    },
    /// The task cannot be marked as already finished in a new run, or be its first task.
    #[error("the task at position {position} cannot be reused or be the first task of the run")]
    BadHeadStart {
        /// The task's position in the definition.
        position: u32,
    },
    /// The latest version of the workflow has no such schedule.
    #[error("schedule {schedule} not found")]
    NoSuchSchedule {
        /// The schedule.
        schedule: ScheduleId,
    },
    /// The backfill does not exist, or is no longer kept.
    #[error("backfill {backfill} not found")]
    NoSuchBackfill {
        /// The backfill id.
        backfill: BackfillId,
    },
    /// The backfill has finished or was cancelled.
    #[error("backfill {backfill} has already finished or was cancelled")]
    BackfillOver {
        /// The backfill id.
        backfill: BackfillId,
    },
    /// The backfill changed after the leader read it.
    #[error("backfill {backfill} changed after this command was prepared")]
    BackfillMovedOn {
        /// The backfill id.
        backfill: BackfillId,
    },
    /// The backfill is empty or exceeds a limit.
    #[error(
        "invalid backfill: {instants} scheduled times (allowed: 1 to {BACKFILL_TIMES_MAX}), \
         {parallel} parallel runs (allowed: 1 to {PARALLEL_MAX}), {dependents} dependents \
         (allowed: up to {DEPENDENTS_MAX}); split the backfill if it is too large"
    )]
    BadBackfill {
        /// The number of scheduled times.
        instants: u64,
        /// The number of parallel runs.
        parallel: u32,
        /// The number of dependent schedules.
        dependents: u64,
    },
    /// The limit on unfinished backfills is reached.
    #[error("too many unfinished backfills (limit {BACKFILLS_MAX}); wait for one or cancel one")]
    TooManyBackfills,
    /// The schedule changed after the leader read it, or is paused.
    #[error("schedule {schedule} changed after this command was prepared")]
    ScheduleMovedOn {
        /// The schedule.
        schedule: ScheduleId,
    },
    /// The child run would exceed the nesting limit.
    #[error("the run of task {task} would be nested more than {NESTING_MAX} levels deep")]
    NestedTooDeep {
        /// The task.
        task: TaskId,
    },
    /// The task's `for_each` list has too many items, or is too large.
    #[error(
        "task {task} has too many items; the limit is {ITEMS_MAX} items and {ITEMS_BYTES_MAX} \
         bytes in total"
    )]
    TooManyItems {
        /// The task.
        task: TaskId,
    },
    /// The setting does not exist.
    #[error("{kind} {name} not found")]
    NoSuchSetting {
        /// The kind of setting.
        kind: SettingKind,
        /// The setting name.
        name: Name,
    },
    /// The setting changed after the caller read it.
    #[error(
        "{kind} {name} is at version {current}, but version {expected}{} was expected",
        recreated_hint(*current, *expected)
    )]
    SettingMismatch {
        /// The kind of setting.
        kind: SettingKind,
        /// The setting name.
        name: Name,
        /// The version the caller expected; 0 means that the setting must not exist.
        expected: u32,
        /// The current version; 0 means that the setting does not exist.
        current: u32,
    },
    /// The value is too large.
    #[error("{kind} {name} is too large: {bytes} bytes, limit {bytes_max}")]
    SettingTooLarge {
        /// The kind of setting.
        kind: SettingKind,
        /// The setting name.
        name: Name,
        /// The size of the value in bytes.
        bytes: u64,
        /// [`SETTING_BYTES_MAX`](crate::SETTING_BYTES_MAX).
        bytes_max: u64,
    },
    /// The cluster's secrets are encrypted with a different key.
    #[error("this secret is encrypted with key {other}, but the cluster's secrets use key {key}")]
    OtherKey {
        /// The key of the existing secrets.
        key: KeyId,
        /// The key that the command used.
        other: KeyId,
    },
    /// Secrets were set or deleted during a key rotation.
    #[error("secrets changed during the key rotation; try again")]
    SecretsChanged,
    /// The limit on settings of this kind is reached.
    #[error("too many {kind}s (limit {}); delete an unused one", kind.count_max())]
    TooManySettings {
        /// The kind of setting.
        kind: SettingKind,
    },
    /// A workflow sends alerts to the channel, or has a schedule that uses the calendar.
    #[error("{kind} {name} is used by workflow {workflow}; remove it from the workflow first")]
    SettingInUse {
        /// The kind of setting.
        kind: SettingKind,
        /// The setting name.
        name: Name,
        /// The first workflow that uses it.
        workflow: Name,
    },
    /// The message was already delivered, or was never sent.
    #[error("channel {channel} is not delivering message {message}")]
    NoSuchMessage {
        /// The channel name.
        channel: Name,
        /// The message id.
        message: MessageId,
    },
    /// A token with this name already exists.
    #[error("token {token} already exists; revoke it or choose another name")]
    TokenExists {
        /// The token name.
        token: Name,
    },
    /// The token does not exist.
    #[error("token {token} not found")]
    NoSuchToken {
        /// The token name.
        token: Name,
    },
    /// The token has too many workflow patterns, or is an admin token with patterns.
    #[error(
        "invalid workflow scope for token {token}: use at most {PATTERNS_MAX} patterns, and none \
         for an admin token"
    )]
    BadScope {
        /// The token name.
        token: Name,
    },
    /// The limit on tokens is reached.
    #[error("too many tokens (limit {TOKENS_MAX}); revoke an unused one")]
    TooManyTokens,
    /// More runs moved to the history after the leader searched it.
    #[error("runs of workflow {workflow} moved to the history after this command was prepared")]
    RunsMovedOn {
        /// The workflow whose runs the task waits for.
        workflow: Name,
    },
    /// The end of this run triggers nothing, or the trigger has already fired.
    #[error("workflow {workflow} has no pending trigger for the end of run {run}")]
    NotTriggered {
        /// The workflow name.
        workflow: Name,
        /// The run id.
        run: RunId,
    },
    /// The run has not finished, or its parent run has not collected its outputs yet.
    #[error("run {run} is still active")]
    RunGoesOn {
        /// The run id.
        run: RunId,
    },
    /// The worker still holds a lease.
    #[error("worker {worker} still holds a lease; stop it first")]
    WorkerLive {
        /// The worker id.
        worker: WorkerId,
    },
    /// The pool changed after the caller read it.
    #[error(
        "pool {pool} is at version {current}, but version {expected}{} was expected",
        recreated_hint(*current, *expected)
    )]
    PoolMismatch {
        /// The pool name.
        pool: Name,
        /// The version the caller expected; 0 means that the pool must not exist.
        expected: u32,
        /// The current version; 0 means that the pool does not exist.
        current: u32,
    },
    /// The membership change was rejected.
    #[error("{reason}")]
    MembershipRefused {
        /// A human-readable reason.
        reason: String,
    },
    /// A notification channel did not accept a message.
    #[error("{reason}")]
    ChannelRefused {
        /// A human-readable reason.
        reason: String,
    },
    /// The definition's bundle was never uploaded, or has been collected.
    #[error("bundle {bundle} not found; upload the project files again with `quorate apply`")]
    NoSuchBundle {
        /// The bundle id.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        bundle: BundleId,
    },
    /// The limit on bundles is reached.
    #[error("too many bundles (limit {bundles_max}); shorten the retention of the history")]
    TooManyBundles {
        /// The limit.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        bundles_max: u64,
    },
    /// A worker credential with this name already exists.
    #[error("worker credential {credential} already exists; revoke it or choose another name")]
    WorkerCredentialExists {
        /// The credential name.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        credential: Name,
    },
    /// The worker credential does not exist, or was revoked.
    #[error("worker credential {credential} not found")]
    NoSuchWorkerCredential {
        /// The credential name.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        credential: Name,
    },
    /// The limit on worker credentials is reached.
    #[error("too many worker credentials (limit {credentials_max}); revoke an unused one")]
    TooManyWorkerCredentials {
        /// The limit.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        credentials_max: u64,
    },
    /// A worker registered with a label that its credential does not allow.
    #[error(
        "worker credential {credential} does not allow the worker's label {label}; start the \
         worker with the labels that `quorate worker credential ls` shows"
    )]
    LabelNotAllowed {
        /// The credential name.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        credential: Name,
        /// The key of the label.
        label: Name,
    },
    /// A command about a user or a session is invalid.
    #[error("{0}")]
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    Account(AccountError),
    /// A command about a remote job is invalid.
    #[error("{0}")]
    #[serde(serialize_with = "crate::format::since::<2, _, _>")]
    Job(JobError),
    /// A command about a namespace is invalid, or crosses the boundary of one.
    #[error("{0}")]
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    Namespace(NamespaceError),
}

impl From<NamespaceError> for Rejection {
    fn from(error: NamespaceError) -> Self {
        Self::Namespace(error)
    }
}

impl From<JobError> for Rejection {
    fn from(error: JobError) -> Self {
        Self::Job(error)
    }
}

impl From<AccountError> for Rejection {
    fn from(error: AccountError) -> Self {
        Self::Account(error)
    }
}

impl Rejection {
    /// Whether the rejection is intended and needs no alert: the workflow is configured to skip
    /// overlapping runs.
    #[must_use]
    pub fn is_intended(&self) -> bool {
        matches!(self, Self::RunSkipped { .. })
    }
}

/// Explains a mismatch between equal version numbers: the object was deleted and created again.
fn recreated_hint(current: u32, expected: u32) -> &'static str {
    if current == expected { " of a deleted object with the same name" } else { "" }
}
