//! Wire types for runs.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use quorate_model::plan::{missing_outputs, render_outputs};
use quorate_model::workflow::Definition;
use quorate_model::{
    ArchivedRun, Name, QueueBlockers, Run, RunEnd, RunId, RunStatus, ScheduleId, State, Task,
    TaskEnd, TaskStatus, Trigger,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::channel::AlertView;
use super::child::ParentView;
use super::intervention::{InterventionView, PauseView};
use super::reason::{ReasonView, text_and_code};
use super::serial::SerialView;
use super::tally::TaskTally;
use super::task::{TaskState, TaskView, first_assigned_at};
use super::trigger::EventView;
use crate::error::ValidationIssue;
use crate::time::Time;

/// Maximum length of `failed_tasks`. The task list has all of them.
const FAILED_TASKS_MAX: usize = 10;

/// Maximum number of blocking runs named in `waits_for`.
const AHEAD_MAX: usize = 3;

/// The state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// The run is waiting because its workflow is at its concurrency limit.
    Queued,
    /// Some tasks have not finished.
    Running,
    /// No new tasks start until the run is resumed. Running tasks continue.
    Paused,
    /// No task failed.
    Succeeded,
    /// A task failed.
    Failed,
    /// The run was cancelled.
    Cancelled,
    /// The run exceeded its timeout.
    TimedOut,
}

impl RunState {
    /// All states, in lifecycle order.
    pub const ALL: [Self; 7] = [
        Self::Queued,
        Self::Running,
        Self::Paused,
        Self::Succeeded,
        Self::Failed,
        Self::Cancelled,
        Self::TimedOut,
    ];

    /// The state on the wire.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::TimedOut => "timed_out",
        }
    }

    /// Whether the run has finished.
    #[must_use]
    pub fn is_final(self) -> bool {
        self.end().is_some()
    }

    /// Returns the run's result if this is a final state.
    pub fn end(self) -> Option<RunEnd> {
        match self {
            Self::Queued | Self::Running | Self::Paused => None,
            Self::Succeeded => Some(RunEnd::Succeeded),
            Self::Failed => Some(RunEnd::Failed),
            Self::Cancelled => Some(RunEnd::Cancelled),
            Self::TimedOut => Some(RunEnd::TimedOut),
        }
    }
}

impl From<&Run> for RunState {
    fn from(run: &Run) -> Self {
        match run.status {
            RunStatus::Ended { end, .. } => Self::from(end),
            _ if run.pause.is_some() => Self::Paused,
            _ if run.is_queued() => Self::Queued,
            RunStatus::Queued
            | RunStatus::Running
            | RunStatus::Stopping(_)
            | RunStatus::Ending { .. } => Self::Running,
        }
    }
}

impl From<RunEnd> for RunState {
    fn from(end: RunEnd) -> Self {
        match end {
            RunEnd::Succeeded => Self::Succeeded,
            RunEnd::Failed => Self::Failed,
            RunEnd::Cancelled => Self::Cancelled,
            RunEnd::TimedOut => Self::TimedOut,
        }
    }
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

/// Error from parsing a [`RunState`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid run state {0:?}; valid values: queued, running, paused, succeeded, failed, \
     cancelled, timed_out"
)]
pub struct RunStateError(String);

impl FromStr for RunState {
    type Err = RunStateError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|state| state.text() == text);
        found.ok_or_else(|| RunStateError(text.to_owned()))
    }
}

/// The number of a run's tasks in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[expect(missing_docs, reason = "each field is named after the state that it counts")]
pub struct TaskCounts {
    pub total: u32,
    pub waiting: u32,
    pub queued: u32,
    pub asking: u32,
    pub running: u32,
    pub retrying: u32,
    pub succeeded: u32,
    pub failed: u32,
    pub timed_out: u32,
    pub skipped: u32,
    pub upstream_failed: u32,
    pub cancelled: u32,
    pub lost: u32,
    /// Number of lost tasks that are held for a manual decision.
    pub held: u32,
}

impl TaskCounts {
    fn of(tasks: &[Task]) -> Self {
        let mut counts = Self::default();
        for task in tasks {
            counts.total += 1;
            *counts.counter(TaskState::from(&task.status)) += 1;
            counts.held += u32::from(task.status == TaskStatus::Held);
        }
        counts
    }

    fn counter(&mut self, state: TaskState) -> &mut u32 {
        match state {
            TaskState::Waiting => &mut self.waiting,
            TaskState::Queued => &mut self.queued,
            TaskState::Asking => &mut self.asking,
            TaskState::Running => &mut self.running,
            TaskState::Retrying => &mut self.retrying,
            TaskState::Succeeded => &mut self.succeeded,
            TaskState::Failed => &mut self.failed,
            TaskState::TimedOut => &mut self.timed_out,
            TaskState::Skipped => &mut self.skipped,
            TaskState::UpstreamFailed => &mut self.upstream_failed,
            TaskState::Cancelled => &mut self.cancelled,
            TaskState::Lost => &mut self.lost,
        }
    }

    /// Returns the number of finished tasks.
    #[must_use]
    pub fn ended(&self) -> u32 {
        let open = self.waiting + self.queued + self.asking + self.running + self.retrying;
        self.total - open - self.held
    }
}

/// A run of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunView {
    /// Run ID.
    pub id: RunId,
    /// Workflow name.
    pub workflow: Name,
    /// Workflow version, or 0 if the workflow file was run without being saved.
    pub version: u32,
    /// State of the run.
    pub state: RunState,
    /// Whether the run is stopping and waiting for its running tasks to exit.
    pub stopping: bool,
    /// Human-readable description of what a queued run is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// Who paused the run, when and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
    /// Manual actions on the run, oldest first. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub interventions: Vec<InterventionView>,
    /// Alerts raised for the run, oldest first. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<AlertView>,
    /// The run's result, present while its final hooks are running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ending: Option<RunState>,
    /// Why the run was stopped, such as the cancellation reason or the task that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Code and arguments of `reason`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonView>,
    /// What started the run: `manual`, `retry`, `schedule`, `backfill`, `task` or `event`.
    pub trigger: String,
    /// The event that started the run, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<EventView>,
    /// For a rerun, the original run and who requested the rerun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryOfView>,
    /// For a scheduled or backfill run, the schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleId>,
    /// Start of the run's data interval. Absent if it equals `logical_time`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_since: Option<Time>,
    /// For a child run, the task that started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<ParentView>,
    /// Labels, for filtering.
    pub labels: BTreeMap<Name, String>,
    /// Priority. Tasks of runs with a higher priority are dispatched first.
    #[serde(default)]
    pub priority: i32,
    /// Logical date of the run.
    pub logical_time: Time,
    /// IANA time zone of the run's workflow. Absent if the workflow sets none, which means UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// When the run was submitted.
    pub created_at: Time,
    /// When the first attempt was assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When the run missed its deadline, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_at: Option<Time>,
    /// When the run finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Time from submission to finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    /// `duration` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// Number of tasks in each state.
    pub tasks: TaskCounts,
    /// The tasks as a logical date counts them. Present only if hooks or handled failures make
    /// this differ from the succeeded and skipped ones of all `tasks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tally: Option<TaskTally>,
    /// The first 10 tasks that failed, excluding upstream failures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_tasks: Vec<Name>,
    /// Log index at which the run was created.
    pub created_index: u64,
    /// Log index of the last change to the run or its tasks.
    pub index: u64,
    /// Values of all parameters. Omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub params: Option<Value>,
    /// State of each task. Present only in lists with `?tasks=true`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub task_states: BTreeMap<Name, TaskState>,
    /// Variables overridden for this run. Omitted in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vars: BTreeMap<Name, Value>,
    /// Outputs of the run, once it has finished. Omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outputs: Option<Value>,
    /// Declared outputs that were not produced, each with the reason. Omitted in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_outputs: BTreeMap<Name, String>,
    /// The workflow's latest version, if a rerun of this finished run can move to it. Absent in
    /// lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_version: Option<u32>,
    /// Integer ID. Absent if the run was created before cluster version 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<SerialView>,
    /// ID of the backfill that started the run, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<quorate_model::BackfillId>,
    /// Whether that backfill is part of a repair.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repair: bool,
    /// The parameters that were set to the value of their default. Only a workflow with
    /// `api_access` records them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub explicit_defaults: Vec<Name>,
    /// Whether the run is the result of another scheduler.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
    /// That scheduler's own record of the run. Absent in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<Value>,
}

impl RunView {
    /// For lists and streams.
    pub fn brief(found: &ArchivedRun) -> Self {
        let ArchivedRun { id, run, definition } = found;
        let stopping = matches!(run.status, RunStatus::Stopping(_));
        let (reason, reason_code) = text_and_code(run.stop_reason());
        let tasks = TaskCounts::of(&run.tasks);
        let ended_at = run.ended_at().map(Time);
        let span = ended_at.map(|ended| ended.since(Time(run.created.at)));
        Self {
            id: *id,
            workflow: run.workflow.clone(),
            version: run.version,
            state: RunState::from(&**run),
            stopping,
            waits_for: (run.is_queued() || run.waits_for_turn())
                .then(|| queued_reason(run, definition))
                .or_else(|| gated_reason(run)),
            pause: run.pause.as_ref().map(PauseView::of),
            interventions: Vec::new(),
            alerts: Vec::new(),
            ending: ending(&run.status),
            reason,
            reason_code,
            trigger: run.trigger.to_string(),
            event: EventView::of(&run.trigger, definition),
            retry: RetryOfView::of(&run.trigger),
            schedule: run.schedule(),
            data_since: Some(run.data_since()).filter(|at| *at != run.logical_time).map(Time),
            parent: run.parent.as_deref().map(ParentView::of),
            labels: run.labels.clone(),
            priority: run.priority,
            logical_time: Time(run.logical_time),
            timezone: definition.timezone.clone(),
            created_at: Time(run.created.at),
            started_at: run.tasks.iter().filter_map(first_assigned_at).min().map(Time),
            late_at: run.late.map(|mark| Time(mark.at)),
            ended_at,
            duration: span.map(|span| span.to_string()),
            duration_ms: span.map(|span| span.0.0),
            tasks,
            tally: TaskTally::of(found, &tasks),
            failed_tasks: failed_tasks(run, definition),
            created_index: run.created.index.0,
            index: run.changed.index.0,
            params: None,
            task_states: BTreeMap::new(),
            vars: BTreeMap::new(),
            outputs: None,
            missing_outputs: BTreeMap::new(),
            newer_version: None,
            serial: SerialView::of(*run.serial),
            backfill: if let Trigger::Backfill { backfill, .. } = run.trigger {
                Some(backfill)
            } else {
                None
            },
            repair: *run.is_repair,
            imported: run.is_imported(),
            record: None,
            explicit_defaults: run.explicit_defaults.to_vec(),
        }
    }

    /// Like `brief`, with the state of each task.
    pub fn with_tasks(found: &ArchivedRun) -> Self {
        let tasks = found.run.tasks.iter().zip(&found.definition.tasks);
        let states = tasks.map(|(task, spec)| (spec.id.clone(), TaskState::from(&task.status)));
        Self { task_states: states.collect(), ..Self::brief(found) }
    }

    /// The detailed view.
    pub fn full(found: &ArchivedRun) -> Self {
        let ArchivedRun { id, run, definition } = found;
        let outputs = || render_outputs(definition, *id, run).value();
        let missing = || missing_outputs(definition, *id, run);
        Self {
            interventions: run.interventions.iter().map(InterventionView::of).collect(),
            params: Some(run.params.value()),
            vars: run.vars.iter().map(|(name, value)| (name.clone(), value.value())).collect(),
            outputs: run.has_ended().then(outputs),
            missing_outputs: run.has_ended().then(missing).unwrap_or_default(),
            record: run.imported_record().map(|record| record.value()),
            ..Self::brief(found)
        }
    }

    /// Adds the runs that block a queued run, and the delivery status of alerts.
    pub fn within(self, found: &ArchivedRun, state: &State) -> Self {
        let alerts = found.run.alerts.iter().map(|alert| AlertView::of(alert, state)).collect();
        if found.run.waits_for_quota() {
            let record = state.namespace(found.run.workflow.namespace_str());
            let limit = record.and_then(|record| record.quotas.live_runs);
            let waits_for = self.waits_for.as_ref().zip(limit);
            let waits_for = waits_for.map(|(quota, limit)| format!("{quota} (limit {limit})"));
            return Self { alerts, waits_for, ..self };
        }
        if found.run.waits_for_writer().is_some() {
            return Self { alerts, ..self };
        }
        let ahead = state.queue_blockers(found.id);
        if awaits_turn(&found.run) {
            let waits_for = self.waits_for.map(|brief| turn_reason(ahead).unwrap_or(brief));
            return Self { alerts, waits_for, ..self };
        }
        Self { alerts, ..self.with_blockers(ahead) }
    }

    fn with_blockers(self, ahead: Option<QueueBlockers>) -> Self {
        let Some(QueueBlockers { begun, queued }) = ahead else { return self };
        let mut names: Vec<String> =
            begun.iter().take(AHEAD_MAX).map(ToString::to_string).collect();
        if begun.len() > AHEAD_MAX {
            names.push(format!("{} more", begun.len() - AHEAD_MAX));
        }
        let end = match (&names[..], queued) {
            // The run will start with the next log entry.
            ([], _) => return self,
            ([run], 0) => format!("run {run} to finish"),
            ([run], more) => format!("run {run} to finish, with {more} more queued ahead"),
            (_, 0) => format!("one of the runs {} to finish", names.join(", ")),
            (_, more) => {
                format!(
                    "one of the runs {} to finish, with {more} more queued ahead",
                    names.join(", ")
                )
            }
        };
        Self { waits_for: Some(end), ..self }
    }
}

/// Describes what a queued run waits for, without looking at other runs.
pub(super) fn queued_reason(run: &Run, definition: &Definition) -> String {
    if let Some(writer) = run.waits_for_writer() {
        return format!("run {writer} to finish, because it has the same date and values");
    }
    if run.waits_for_quota() {
        return format!("the live runs quota of namespace {}", run.workflow.namespace_str());
    }
    if awaits_turn(run) {
        return "its turn, because one run works at a time".to_owned();
    }
    let limit = definition.concurrency.as_ref().map_or(1, |spec| spec.limit);
    let limit = run.turn.as_ref().and_then(|turn| *turn.raised_limit).unwrap_or(limit);
    format!("a free slot (workflow {} has a concurrency limit of {limit})", run.workflow)
}

/// Whether a run that cannot start, or cannot start a task, lacks its turn.
fn awaits_turn(run: &Run) -> bool {
    if run.is_queued() { run.turn_state.is_some() } else { run.waits_for_turn() }
}

/// Names the run that has the turn.
pub(super) fn turn_reason(ahead: Option<QueueBlockers>) -> Option<String> {
    let QueueBlockers { begun, queued } = ahead?;
    let run = begun.first()?;
    Some(match queued {
        0 => format!("its turn, after run {run}; `concurrency` lets runs overlap"),
        more => {
            format!("its turn, after run {run} and {more} more; `concurrency` lets runs overlap")
        }
    })
}

/// Describes the upstream date for which the ready tasks of a run wait.
pub(super) fn gated_reason(run: &Run) -> Option<String> {
    let gap = run.awaited_date()?;
    Some(format!("{} to finish its run for {}", gap.workflow, gap.local))
}

/// The origin of a rerun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetryOfView {
    /// ID of the original run.
    pub of: RunId,
    /// Name given by the requester. It is not verified.
    pub by: String,
    /// Reason for the rerun.
    pub reason: String,
}

impl RetryOfView {
    /// Builds the view from the stored state.
    pub fn of(trigger: &Trigger) -> Option<Self> {
        match trigger.clone() {
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Import { .. }
            | Trigger::Schedule { .. }
            | Trigger::Backfill { .. }
            | Trigger::Task { .. }
            | Trigger::Event { .. } => None,
            Trigger::Retry { of, by, reason, since: _ } => Some(Self { of, by, reason }),
        }
    }
}

fn ending(status: &RunStatus) -> Option<RunState> {
    match status {
        RunStatus::Ending { end, .. } => Some(RunState::from(*end)),
        RunStatus::Queued
        | RunStatus::Running
        | RunStatus::Stopping(_)
        | RunStatus::Ended { .. } => None,
    }
}

fn failed_tasks(run: &Run, definition: &Definition) -> Vec<Name> {
    let by_itself = |task: &Task| match task.end() {
        _ if task.reused_from().is_some() => false,
        Some(TaskEnd::Failed | TaskEnd::TimedOut | TaskEnd::Lost) => true,
        Some(
            TaskEnd::Succeeded
            | TaskEnd::Skipped
            | TaskEnd::Disabled
            | TaskEnd::UpstreamFailed
            | TaskEnd::Cancelled,
        )
        | None => false,
    };
    let tasks = run.tasks.iter().zip(&definition.tasks);
    let failed = tasks.filter(|(task, _)| by_itself(task)).map(|(_, spec)| spec.id.clone());
    failed.take(FAILED_TASKS_MAX).collect()
}

/// The run that was started. A repeated request gets the same response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Started {
    /// Run ID.
    pub id: RunId,
    /// Workflow name.
    pub workflow: Name,
    /// Workflow version, or 0 if the workflow file was run without being saved.
    pub version: u32,
    /// Warnings, for example about an inline workflow file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ValidationIssue>,
}

/// A preview of a run, returned for `dry_run`. Nothing is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Preview {
    /// The run as it would start. No run with this ID exists.
    pub run: RunView,
    /// The run's tasks, in workflow order.
    pub tasks: Vec<TaskView>,
    /// The `for_each` and sub-workflow tasks that keep the successful work of an earlier run, as
    /// far as its inputs and version are unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resumed: Vec<Name>,
    /// Warnings, for example about an inline workflow file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ValidationIssue>,
}

/// The run that the request was accepted for. The effect, such as a cancellation, may still be in
/// progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Accepted {
    /// Run ID.
    pub id: RunId,
}
