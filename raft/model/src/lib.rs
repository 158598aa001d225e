//! The replicated state machine of a Quorate cluster.
//!
//! Every node applies the same log of [`Command`]s to a [`State`] and so reaches the same state.
//! [`State::apply`] is the only way to change it, and is a pure function: time, run ids and
//! scheduling decisions arrive in the log entry, and nothing is read from the environment.
//!
//! The crate has five layers. Each imports only from those listed before it.
//!
//! 1. [`mod@format`]: format versions, which let stored types grow between releases.
//! 2. `types`: plain data, such as [`Run`], [`Task`], [`Worker`] and [`workflow`] definitions.
//! 3. `state`: the [`State`], its indexes, queries and invariants.
//! 4. `apply`: the [`command`]s and their consequences. Runs on every node.
//! 5. [`plan`]: the policies that choose which commands to propose. Runs on the leader.
//!
//! The crate does no I/O. `quorate-raft` replicates the log and stores snapshots and the history.
//! The server performs the [`Effect`]s that apply returns, and times worker leases.

mod apply;
pub mod format;
pub mod plan;
mod state;
mod types;

/// The commands that change the state.
pub mod command {
    pub use crate::apply::command::*;
    pub use crate::types::rejection::Rejection;
    pub use crate::types::reply::Reply;
    pub use crate::types::worker::SLOTS_MAX;
}

/// Compiled workflow definitions, their versions and their validation.
pub mod workflow {
    pub use crate::types::job::{JobKind, SlotKind};
    pub use crate::types::workflow::*;
}

#[doc(hidden)]
pub use types::work::measure as measure_work;

pub use apply::command::Command;
pub use apply::entry::{Applied, Entry, Request};
pub use format::{Feature, FormatVersion};
pub use state::State;
pub use state::blocker::BlockedReason;
pub use state::concurrency::QueueBlockers;
pub use state::deploy::{ChangedSetting, ChangedWorkflow, DeployRecord};
pub use state::fence::Fence;
pub use state::idempotency::{IdempotencyKey, KEY_BYTES_MAX};
pub use state::job::JobBlocker;
pub use state::live_runs::{RunKey, RunPhase, RunSelection};
pub use state::log_time::{CLOCK_TICK, RETENTION_WAIT};
pub use state::project::TaskProject;
pub use state::quota::NamespaceUsage;
pub use state::ready_queue::QueueKey;
pub use state::usage::WorkflowUse;
pub use state::versions::VersionOutline;
pub use types::account::{
    AccountError, GROUPS_MAX, Grant, Identity, LoginSession, PasswordHash, SESSIONS_MAX,
    SESSIONS_PER_USER_MAX, Salt, SessionId, USERS_MAX, User, is_valid_claim,
};
pub use types::alert::{
    ALERTS_KEPT_MAX, Alert, AlertFacts, AlertKind, AlertRule, DETAIL_BYTES_MAX, Notification,
    Subject,
};
pub use types::alert_key::AlertKey;
pub use types::alert_outbox::{
    AlertOutbox, CHANNELS_MAX, Channel, DeliveryError, DroppedMessages, NOTIFICATIONS_MAX,
    NotificationBatch, OPEN_PROBLEMS_MAX, Problem,
};
pub use types::asset::{
    ASSET_BYTES_MAX, ASSET_EVENTS, ASSET_EVENTS_BYTES_MAX, ASSETS_MAX, AssetCondition, AssetEvent,
    AssetQueue, AssetSource, AssetTerm,
};
pub use types::audit::{Actor, AuditAction, AuditRecord};
pub use types::backfill::{
    BACKFILL_TIMES_MAX, BACKFILLS_MAX, Backfill, BackfillRuns, BackfillStatus, BackfillTime,
    DEPENDENTS_MAX, PARALLEL_MAX, Variant,
};
pub use types::bundle::{BUNDLES_MAX, Bundle, BundleId, BundleIdError};
pub use types::calendar::{Calendar, Shift, calendar};
pub use types::checkpoint::{
    AUTOCOMMIT_CHECKPOINT, CHECKPOINT_BYTES_MAX, Checkpoint, Doubt, RESTORED_CHECKPOINT,
};
pub use types::checksum::{AttemptFiles, Checksum};
pub use types::child::{COLLECTED_BYTES_MAX, Child, Items, NESTING_MAX, OnceOnly, Parent};
pub use types::concurrency::{ConcurrencyTicket, DateOptions, Preemption, QUEUED_RUNS_MAX};
pub use types::condition::Condition;
pub use types::connection::{
    AttemptConnections, Connection, ConnectionUse, Endpoint, PinnedConnection,
};
pub use types::date::{Date, DateState, DateTask, Staleness};
pub use types::date_record::{DATE_RUNS_MAX, EXPIRED_RECORDS_MAX, Expiry, Outline, RunRecord};
pub use types::deploy::{
    Content, Declared, DeployCause, DeployHead, Edit, Edited, Provenance, SettingKey, Withdrawal,
    WorkflowChange,
};
pub use types::effect::{Dispatch, Effect, Event};
pub use types::exit::{ExitCodes, Reschedule, SAVED_STATE_BYTES_MAX};
pub use types::failure::FailedTask;
pub use types::freshness::{Freshness, OVERDUE_DATES_KEPT_MAX, Overdue, Watchlist};
pub use types::gate::{Gap, Gate, WatchedDates};
pub use types::id::{
    Attempt, BackfillId, DeployId, DurationMs, Epoch, FencingToken, Json, LogIndex, MessageId,
    NAME_BYTES_MAX, NAME_CHARS_MAX, NAME_UTF8_BYTES_MAX, NAMESPACE_BYTES_MAX, Name, NameError,
    RunId, TaskId, UnixMs, WorkerId,
};
pub use types::intervention::{
    Amendment, Attribution, INTERVENTIONS_KEPT_MAX, Intervention, InterventionKind, Pause,
    PauseScope,
};
pub use types::job::{
    JOB_ID_BYTES_MAX, JOB_LINK_BYTES_MAX, JOB_STATUS_BYTES_MAX, Job, JobEnd, JobError, JobPhase,
    JobRecord, Orphan, TAKE_OVERS_MAX, WORKER_KINDS_MAX, WorkerKinds, job_name, task_of_job,
};
pub use types::journal::{
    CALL_RESULT_BYTES_MAX, CALLS_MAX, Call, CallEnd, CallSpec, Handling, JOURNAL_BYTES_MAX,
    Journal, OPEN_STEPS_MAX, Replay,
};
pub use types::late_result::{LateReport, LateResult};
pub use types::namespace::{Audience, Namespace};
pub use types::namespace_error::NamespaceError;
pub use types::namespace_record::{
    Access, Collection, GRANTS_MAX, MEMBERS_MAX, Member, NAMESPACES_MAX, NamespaceGrant,
    NamespaceRecord, QuotaKind, Quotas, WEIGHT_MAX,
};
pub use types::pool::Pool;
pub use types::progress::{
    CHANGED_ROWS, CURSOR_NAMES, CURSOR_VARIABLES, CURSORS_MAX, ChangedRows, CursorMark,
    CursorReset, CursorSpec, LOAD_FACTS, LoadFacts, Restart,
};
pub use types::reason::{Reason, ReasonArgument, ReasonCode};
pub use types::received::{RECEIVED_MAX, Received};
pub use types::rejection::Rejection;
pub use types::renames::Renames;
pub use types::repair::{KeptTasks, RepairDate, RepairMode, RepairStep, RunValues};
pub use types::reply::{Answer, Reply};
pub use types::reuse::{Origin, ReusedTask, ReusedTasks};
pub use types::rollback::Rollback;
pub use types::run::{ArchivedRun, Run, RunEnd, RunStatus, RunStop, Trigger, UNSAVED_VERSION};
pub use types::run_summary::{RunOutline, RunSummary};
pub use types::schedule::{
    MAIN, Next, PausedInterval, PriorVersion, Schedule, ScheduleId, SkipReason, Tick, TickCounts,
    TickEnd, Upcoming,
};
pub use types::secret::{KeyId, Sealed, SecretPlace, SecretSlot, check_secret_length};
pub use types::secret_source::{SecretSource, SourcePath};
pub use types::serial::Serial;
pub use types::setting::{
    SETTING_BYTES_MAX, SETTINGS_MAX, Setting, SettingKind, SettingValue, Settings,
};
pub use types::standing::Standing;
pub use types::task::{
    ATTEMPTS_KEPT_MAX, AttemptRecord, Decision, ForcedResult, LOSSES_MAX, LogStamp, ManualAction,
    OUTPUT_BYTES_MAX, Outcome, Rendered, RunningAttempt, StopReason, Task, TaskEnd, TaskStatus,
    UpstreamCounts, UpstreamResult, Usage,
};
pub use types::timer::Timer;
pub use types::token::{
    PATTERNS_MAX, Role, TOKENS_MAX, Token, TokenCreator, TokenDigest, WorkflowPattern,
};
pub use types::token_terms::{SIGN_IN_LIFETIME, TokenTerms, Trust};
pub use types::trigger::{CHAIN_MAX, Refusal, TriggerName, TriggerState};
pub use types::turn::TurnState;
pub use types::version_tag::VersionTag;
pub use types::wait::{
    DEPENDENCY_WINDOWS_MAX, DependencyWindow, Lookup, ObservedRun, Progress, WaitState,
};
pub use types::worker::{
    Containment, Drain, EPOCH_LABEL, LeaseEnd, Quarantine, Registration, SLOTS_MAX, Worker,
    WorkerProfile, WorkerStatus,
};
pub use types::worker_credential::{
    CredentialId, CredentialVerifier, WORKER_CREDENTIALS_MAX, WorkerCredential,
};
