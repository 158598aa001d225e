//! The state of one run of a workflow.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::alert::Alert;
use crate::types::child::Parent;
use crate::types::concurrency::{ConcurrencyTicket, Preemption};
use crate::types::gate::Gate;
use crate::types::id::{BackfillId, DurationMs, Json, Name, RunId, UnixMs};
use crate::types::intervention::{INTERVENTIONS_KEPT_MAX, Intervention, InterventionKind, Pause};
use crate::types::reason::ReasonCode;
use crate::types::schedule::ScheduleId;
use crate::types::serial::Serial;
use crate::types::task::{LogStamp, Task};
use crate::types::turn::TurnState;
use crate::types::workflow::{Definition, DefinitionId, is_preemptible};

/// How long a finished run stays in the live state, so that waiting clients can see the result.
const ARCHIVE_AFTER: DurationMs = DurationMs(10_000);

/// The version of a run whose definition was never stored. Stored versions start at 1.
pub const UNSAVED_VERSION: u32 = 0;

/// One execution of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Run {
    /// The workflow name.
    pub workflow: Name,
    /// The workflow version, or [`UNSAVED_VERSION`].
    pub version: u32,
    /// The definition that the run executes.
    pub definition: DefinitionId,
    /// The values of all parameters, as a JSON object.
    pub params: Json,
    /// Variables for this run. They override the workflow's variables.
    pub vars: BTreeMap<Name, Json>,
    /// Labels for filtering.
    pub labels: BTreeMap<Name, String>,
    /// Ready tasks of runs with a higher priority are dispatched first.
    pub priority: i32,
    /// What started the run.
    pub trigger: Trigger,
    /// The logical date, which expressions use as the current time. Defaults to the submission
    /// time.
    pub logical_time: UnixMs,
    /// When the run was submitted.
    pub created: LogStamp,
    /// The last change to the run or one of its tasks.
    pub changed: LogStamp,
    /// When the run missed its deadline, if it did.
    pub late: Option<LogStamp>,
    /// The current status.
    pub status: RunStatus,
    /// The run's position in its concurrency group; `None` if it belongs to no group.
    pub turn: Option<ConcurrencyTicket>,
    /// Set while the run is paused. No task starts until it is resumed.
    pub pause: Option<Pause>,
    /// The start of the timeout period: the start time plus the time spent paused.
    pub timed_from: UnixMs,
    /// The position of a task that starts first, regardless of its trigger rule.
    pub first: Option<u32>,
    /// The last [`INTERVENTIONS_KEPT_MAX`] manual actions on the run, oldest first.
    pub interventions: Vec<Intervention>,
    /// The last [`ALERTS_KEPT_MAX`](crate::ALERTS_KEPT_MAX) alerts about the run, oldest first.
    pub alerts: Vec<Alert>,
    /// The tasks, in definition order.
    pub tasks: Vec<Task>,
    /// The number of unfinished tasks. The run ends when this reaches zero.
    pub tasks_open: u32,
    /// The parent task, if this is a child run.
    pub parent: Option<Box<Parent>>,
    /// The code of a cancellation; see [`Self::stop_reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub stop_code: ReasonCode,
    /// The integer id.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub serial: Since<3, Serial>,
    /// Whether a repair started the run. Its trigger is then a backfill.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_repair: Since<3, bool>,
    /// Set while the run's tasks depend on upstream dates for which no task is waiting.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub gate: Since<4, Option<Box<Gate>>>,
    /// Whether the run serves a call from another namespace, directly or not. It then counts for no
    /// date.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_foreign_call: Since<4, bool>,
    /// The parameters that a user set to the value of their default.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub explicit_defaults: Since<4, Box<[Name]>>,
    /// Whether the run was stopped, and now runs the tasks that outlast a stop. It is then ending,
    /// and `timed_from` is the start of that phase.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_tearing_down: Since<5, bool>,
    /// Set if the run takes turns with the other runs that Quorate starts.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub turn_state: Since<6, Option<TurnState>>,
    /// Since when the run has [waited for its turn](Self::waits_for_turn).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub turn_wait: Since<6, Option<UnixMs>>,
}

/// The status of a run.
///
/// ```text
/// Queued ──its turn──► Running ──all tasks ended──────────────────► Ended(Succeeded | Failed)
///    └──cancel──┐         └──cancel, timeout, failure──► Stopping ──ditto──► Ended(Cancelled
///               └──────────────────────────────────────► Ended(Cancelled)   | TimedOut | Failed)
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RunStatus {
    /// Some tasks have not finished.
    Running,
    /// No further task starts; the running ones are being killed.
    Stopping(RunStop),
    /// The result is settled. The hooks are running, or before them the teardowns of a stopped run.
    Ending {
        /// The result that the run will have.
        end: RunEnd,
        /// Why the run was stopped, if it was.
        stop: Option<RunStop>,
    },
    /// Finished.
    Ended {
        /// The result.
        end: RunEnd,
        /// When the run finished.
        mark: LogStamp,
        /// Why the run was stopped, if it was.
        stop: Option<RunStop>,
    },
    /// Waiting for its turn, or because the workflow is at its concurrency limit.
    Queued,
}

/// The reason a run was stopped before its tasks finished.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RunStop {
    /// The run was cancelled.
    Cancelled {
        /// The reason given; may be empty.
        reason: String,
    },
    /// The run exceeded the workflow's timeout.
    TimedOut,
    /// A task failed, and the workflow is configured to stop on failure.
    Failed {
        /// The failed task.
        task: Name,
    },
    /// A newer run replaced this run.
    Replaced {
        /// The newer run.
        by: RunId,
    },
}

impl RunStop {
    /// The result of a run that was stopped for this reason.
    pub(crate) fn end(&self) -> RunEnd {
        match self {
            Self::Cancelled { .. } | Self::Replaced { .. } => RunEnd::Cancelled,
            Self::TimedOut => RunEnd::TimedOut,
            Self::Failed { .. } => RunEnd::Failed,
        }
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunEnd {
    /// No task failed.
    Succeeded,
    /// A task failed.
    Failed,
    /// The run was cancelled, and all its processes have exited.
    Cancelled,
    /// The run timed out, and all its processes have exited.
    TimedOut,
}

/// What started a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Trigger {
    /// A request from a user or a program.
    Manual,
    /// A rerun of a finished run.
    Retry {
        /// The original run.
        of: RunId,
        /// The self-reported name of the user; may be empty.
        by: String,
        /// The reason given; may be empty.
        reason: String,
        /// The start of the data interval of both runs.
        since: UnixMs,
    },
    /// A schedule. The scheduled time is the run's logical date.
    Schedule {
        /// The schedule name.
        schedule: Name,
        /// The start of the data interval: the previous scheduled time.
        since: UnixMs,
    },
    /// A backfill of a past scheduled time.
    Backfill {
        /// The backfill id.
        backfill: BackfillId,
        /// The schedule name.
        schedule: Name,
        /// The start of the data interval: the previous scheduled time.
        since: UnixMs,
    },
    /// A task of a parent run.
    Task {
        /// The start of the data interval of both runs.
        since: UnixMs,
    },
    /// An event trigger.
    Event {
        /// The trigger name.
        trigger: Name,
        /// Identifies the event: a run, a file or a request.
        event: String,
        /// The start of the data interval.
        since: UnixMs,
        /// The number of earlier runs in this chain of triggered runs.
        depth: u32,
    },
    /// A request from a user or a program, for a logical date that is a scheduled time.
    ManualAt {
        /// The start of the data interval: the previous scheduled time.
        #[serde(serialize_with = "crate::format::since::<3, _, _>")]
        since: UnixMs,
    },
    /// A request to record the result of another scheduler. The run is finished from the start.
    Import {
        /// The start of the data interval.
        #[serde(serialize_with = "crate::format::since::<3, _, _>")]
        since: UnixMs,
        /// The schedule that has the logical date, if any.
        schedule: Option<Name>,
        /// Whether the run succeeded.
        succeeded: bool,
        /// The other scheduler's own record of the run, which Quorate does not read.
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        record: Since<5, Option<Json>>,
    },
}

impl Trigger {
    /// Returns the start of the data interval for a run with the logical date `time`.
    #[must_use]
    pub fn since(&self, time: UnixMs) -> UnixMs {
        match self {
            Self::Manual => time,
            Self::Retry { since, .. }
            | Self::Schedule { since, .. }
            | Self::Backfill { since, .. }
            | Self::Task { since }
            | Self::ManualAt { since }
            | Self::Import { since, .. }
            | Self::Event { since, .. } => *since,
        }
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Manual | Self::ManualAt { .. } | Self::Import { .. } => "manual",
            Self::Retry { .. } => "retry",
            Self::Schedule { .. } => "schedule",
            Self::Backfill { .. } => "backfill",
            Self::Task { .. } => "task",
            Self::Event { .. } => "event",
        })
    }
}

impl Run {
    /// Creates a queued run of a workflow version.
    #[must_use]
    pub(crate) fn new(
        workflow: Name,
        version: u32,
        definition: DefinitionId,
        tasks: Vec<Task>,
        created: LogStamp,
    ) -> Self {
        let open = tasks.iter().filter(|task| task.end().is_none()).count();
        Self {
            workflow,
            version,
            definition,
            params: Json::new(&serde_json::Value::Object(serde_json::Map::new())),
            vars: BTreeMap::new(),
            labels: BTreeMap::new(),
            priority: 0,
            trigger: Trigger::Manual,
            logical_time: created.at,
            created,
            changed: created,
            late: None,
            status: RunStatus::Queued,
            turn: None,
            pause: None,
            timed_from: created.at,
            first: None,
            interventions: Vec::new(),
            alerts: Vec::new(),
            tasks,
            tasks_open: u32::try_from(open).unwrap_or(u32::MAX),
            parent: None,
            stop_code: ReasonCode::default(),
            serial: Since::default(),
            is_repair: Since(false),
            gate: Since(None),
            is_foreign_call: Since(false),
            explicit_defaults: Since::default(),
            is_tearing_down: Since(false),
            turn_state: Since(None),
            turn_wait: Since(None),
        }
    }

    /// Whether the run executes a definition that was never stored. Such a run satisfies no wait
    /// and fires no trigger. It does share the pause and the concurrency limit of the stored
    /// workflow with its name, because both protect what the workflow's tasks work on.
    #[must_use]
    pub fn is_unsaved(&self) -> bool {
        self.version == UNSAVED_VERSION
    }

    /// Whether the run or its child runs may reuse the results of earlier runs. A run of a repair
    /// is a backfill run, and a resumed task loses its origin when its child run starts.
    #[must_use]
    pub fn may_reuse_results(&self) -> bool {
        let reuses = |task: &Task| task.origin.is_some() || !task.children.is_empty();
        matches!(self.trigger, Trigger::Retry { .. })
            || (matches!(self.trigger, Trigger::Backfill { .. }) && self.tasks.iter().any(reuses))
    }

    /// Whether the run has finished.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.status, RunStatus::Ended { .. })
    }

    /// Whether the run is preemptible. Backfill runs are, and so are runs derived from them, unless
    /// their priority was raised.
    #[must_use]
    pub fn is_preemptible(&self) -> bool {
        is_preemptible(self.priority)
    }

    /// Returns the start of the data interval, which ends at the logical date. For a run without an
    /// interval, the two are equal.
    #[must_use]
    pub fn data_since(&self) -> UnixMs {
        self.trigger.since(self.logical_time)
    }

    /// Whether the run only records the result of another scheduler. Its tasks have no outputs.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        matches!(self.trigger, Trigger::Import { .. })
    }

    /// Returns the other scheduler's own record of an imported run.
    #[must_use]
    pub fn imported_record(&self) -> Option<&Json> {
        let Trigger::Import { record, .. } = &self.trigger else { return None };
        record.as_ref()
    }

    /// Returns the schedule, for a scheduled or backfill run.
    #[must_use]
    pub fn schedule(&self) -> Option<ScheduleId> {
        match &self.trigger {
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Import { schedule: None, .. }
            | Trigger::Retry { .. }
            | Trigger::Task { .. }
            | Trigger::Event { .. } => None,
            Trigger::Schedule { schedule, .. }
            | Trigger::Backfill { schedule, .. }
            | Trigger::Import { schedule: Some(schedule), .. } => {
                Some(ScheduleId { workflow: self.workflow.clone(), name: schedule.clone() })
            }
        }
    }

    /// Returns the result, if the run has finished.
    #[must_use]
    pub fn end(&self) -> Option<RunEnd> {
        match self.status {
            RunStatus::Ended { end, .. } => Some(end),
            RunStatus::Queued
            | RunStatus::Running
            | RunStatus::Stopping(_)
            | RunStatus::Ending { .. } => None,
        }
    }

    /// Returns the end time, if the run has finished.
    #[must_use]
    pub fn ended_at(&self) -> Option<UnixMs> {
        match self.status {
            RunStatus::Ended { mark: stamp, .. } => Some(stamp.at),
            RunStatus::Queued
            | RunStatus::Running
            | RunStatus::Stopping(_)
            | RunStatus::Ending { .. } => None,
        }
    }
}

impl Run {
    /// Whether ready tasks may start: the run or its hooks are running, and it is neither held nor
    /// gated.
    #[must_use]
    pub fn can_start_tasks(&self) -> bool {
        let has_begun = matches!(self.status, RunStatus::Running | RunStatus::Ending { .. });
        has_begun && !self.is_held() && !self.is_gated()
    }

    /// Whether the run is stopping or running its final hooks.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        matches!(self.status, RunStatus::Stopping(_) | RunStatus::Ending { .. })
    }

    /// Whether the run is paused or preempted.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.pause.is_some() || self.preemption().is_some()
    }

    /// Returns the preemption state, if the run is preempted.
    #[must_use]
    pub fn preemption(&self) -> Option<&Preemption> {
        self.turn.as_ref()?.preemption.as_ref()
    }

    pub(crate) fn preemption_mut(&mut self) -> Option<&mut Preemption> {
        self.turn.as_mut()?.preemption.as_mut()
    }

    /// Whether the run is waiting on the concurrency limit, to start or to resume after preemption.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        self.status == RunStatus::Queued || self.preemption().is_some_and(|found| found.is_quiet)
    }

    /// Whether the run is queued for its namespace's quota of live runs.
    #[must_use]
    pub fn waits_for_quota(&self) -> bool {
        self.status == RunStatus::Queued && self.turn.as_ref().is_some_and(|turn| *turn.over_quota)
    }

    /// Returns the run for which a queued run waits, because both have the same date and values.
    #[must_use]
    pub fn waits_for_writer(&self) -> Option<RunId> {
        self.turn.as_ref().filter(|_| self.status == RunStatus::Queued)?.behind.0
    }

    /// Returns when the run times out. The timeout is suspended while the run is held.
    pub(crate) fn timeout_at(&self, timeout: Option<DurationMs>) -> Option<UnixMs> {
        let is_timed = self.status == RunStatus::Running && !self.is_held();
        let given = self.parent.as_ref().and_then(|parent| parent.timeout);
        let timeout = timeout.into_iter().chain(given).min();
        timeout.filter(|_| is_timed).map(|timeout| self.timed_from.after(timeout))
    }

    /// Whether a cancel has stopped the run, or has reached it in its teardowns.
    pub(crate) fn has_been_cancelled(&self) -> bool {
        matches!(self.status, RunStatus::Ending { stop: Some(RunStop::Cancelled { .. }), .. })
            || self.interventions.iter().any(|it| matches!(it.act, InterventionKind::Cancel))
    }

    /// Records a manual action.
    pub(crate) fn note(&mut self, intervention: Intervention) {
        if self.interventions.len() >= INTERVENTIONS_KEPT_MAX {
            self.interventions.remove(0);
        }
        self.interventions.push(intervention);
    }

    /// Returns when the run misses its deadline.
    pub(crate) fn deadline_at(&self, deadline: Option<DurationMs>) -> Option<UnixMs> {
        let given = self.parent.as_ref().and_then(|parent| parent.deadline);
        given.or(deadline).map(|deadline| self.created.at.after(deadline))
    }

    /// Returns when a finished run leaves the live state.
    pub(crate) fn archives_at(&self) -> Option<UnixMs> {
        self.ended_at().map(|at| at.after(ARCHIVE_AFTER))
    }
}

impl fmt::Display for RunStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queued => f.write_str("queued"),
            Self::Running => f.write_str("running"),
            Self::Stopping(_) => f.write_str("stopping"),
            Self::Ending { end, .. } => write!(f, "ending {end}"),
            Self::Ended { end, .. } => end.fmt(f),
        }
    }
}

impl fmt::Display for RunEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::TimedOut => "timed_out",
        })
    }
}

/// A finished run with its definition, as stored in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedRun {
    /// The run id.
    pub id: RunId,
    /// The final state of the run.
    pub run: Arc<Run>,
    /// The definition that the run executed.
    pub definition: Arc<Definition>,
}
