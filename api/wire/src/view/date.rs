//! The state of a workflow's logical dates.

use quorate_model::{Date, DateState, DateTask, Name, RunEnd, RunId, RunRecord, Staleness};
use serde::{Deserialize, Serialize};

use super::{RunState, TaskState};
use crate::time::Time;

/// Maximum runs listed per date.
const RUNS_MAX: usize = 20;

/// Maximum tasks listed per date, unless all are requested.
const TASKS_MAX: usize = 20;

/// The state of one logical date, combined over all of its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DateView {
    /// Logical date.
    pub logical_time: Time,
    /// The same time in the workflow's time zone.
    pub local: String,
    /// Start of the data interval, which ends at the logical date. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_since: Option<Time>,
    /// Overall state.
    pub state: DateState,
    /// Whether an input has changed since a task read it. Absent if the search of upstream dates
    /// was skipped or reached its limit, and found nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<bool>,
    /// Schedule that has this time, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Name>,
    /// Number of tasks, without hooks. 0 for a missing date.
    pub task_count: usize,
    /// Number of those tasks that have succeeded.
    pub tasks_succeeded: usize,
    /// Up to 20 tasks that have not succeeded or are stale. With `tasks=true`, all tasks and hooks.
    pub tasks: Vec<DateTaskView>,
    /// Number of runs.
    pub run_count: usize,
    /// Up to 20 runs, newest first. Ignored runs come last.
    pub runs: Vec<DateRunView>,
}

/// The state of one task on a date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DateTaskView {
    /// Task ID.
    pub id: Name,
    /// State. A skipped task and a handled failure count as `succeeded`.
    pub state: DateState,
    /// Exact result, if the task has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<TaskState>,
    /// Run that has the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
    /// The input that has changed, if the result is stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<StaleInputView>,
}

/// An input that has changed or is stale itself: a task on the same date, or an upstream date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StaleInputView {
    /// Upstream task on the same date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Name>,
    /// Upstream workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Name>,
    /// Logical date of the upstream workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_time: Option<Time>,
    /// Set if the task's own code or settings were withdrawn: the version in which it ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn_version: Option<u32>,
}

/// One run of a date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DateRunView {
    /// Run ID.
    pub id: RunId,
    /// Workflow version.
    pub version: u32,
    /// The run's own result, or `running` while it is unfinished.
    pub state: RunState,
    /// Time from creation to the end, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// Whether retention has deleted the run. Its results still count.
    pub expired: bool,
    /// Whether the run only records the result of another scheduler.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
    /// Whether the date ignores the run, because it overrides variables.
    pub ignored: bool,
    /// For a run that did not succeed: the later run that has done its work, or is doing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<RunId>,
}

/// The number of logical dates on one day, by state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DayDatesView {
    /// The day, such as `2026-11-20`.
    pub day: String,
    /// Scheduled times without a run.
    pub missing: u32,
    /// Running dates.
    pub running: u32,
    /// Incomplete dates.
    pub incomplete: u32,
    /// Failed dates.
    pub failed: u32,
    /// Dates that succeeded but are stale.
    pub stale: u32,
    /// Dates that succeeded and are not stale.
    pub succeeded: u32,
}

impl DayDatesView {
    /// Counts one date.
    pub fn add(&mut self, date: &Date) {
        self.count(date.state, date.is_stale());
    }

    /// Counts a date, or a task on a date, that is in this state.
    pub fn count(&mut self, state: DateState, is_stale: bool) {
        *match state {
            DateState::Missing => &mut self.missing,
            DateState::Running => &mut self.running,
            DateState::Incomplete => &mut self.incomplete,
            DateState::Failed => &mut self.failed,
            DateState::Succeeded if is_stale => &mut self.stale,
            DateState::Succeeded => &mut self.succeeded,
        } += 1;
    }
}

impl DateView {
    /// Describes a date, with all of its tasks or only those that need attention.
    #[must_use]
    pub fn of(date: &Date, local: String, has_all_tasks: bool) -> Self {
        let is_done = |task: &DateTask| task.state == DateState::Succeeded;
        let tasks = if has_all_tasks {
            date.tasks().chain(date.hooks()).map(DateTaskView::of).collect()
        } else {
            let open = date.tasks().filter(|(_, task)| !is_done(task) || task.stale.is_some());
            open.take(TASKS_MAX).map(DateTaskView::of).collect()
        };
        let runs = date.other_runs.iter().chain(&date.runs).rev().take(RUNS_MAX);
        Self {
            logical_time: Time(date.at),
            local,
            data_since: (date.since < date.at).then_some(Time(date.since)),
            state: date.state,
            stale: Some(date.is_stale()),
            schedule: date.schedule.clone(),
            task_count: date.tasks().count(),
            tasks_succeeded: date.tasks().filter(|(_, task)| is_done(task)).count(),
            tasks,
            run_count: date.runs.len() + date.other_runs.len(),
            runs: runs.map(|run| DateRunView::of(date, run)).collect(),
        }
    }

    /// Returns the state as people see it: `stale` takes the place of `succeeded`.
    #[must_use]
    pub fn label(&self) -> &'static str {
        let is_stale = self.state == DateState::Succeeded && self.stale == Some(true);
        if is_stale { "stale" } else { self.state.text() }
    }
}

impl DateTaskView {
    /// Returns the state as people see it: `stale`, or else the exact result if there is one.
    #[must_use]
    pub fn label(&self) -> &'static str {
        let exact = self.result.map_or_else(|| self.state.text(), TaskState::text);
        if self.stale.is_some() { "stale" } else { exact }
    }

    fn of((id, task): (&Name, &DateTask)) -> Self {
        let stale = task.stale.clone().map(|cause| match cause {
            Staleness::Task(task) => StaleInputView { task: Some(task), ..Default::default() },
            Staleness::Upstream(workflow, at) => StaleInputView {
                workflow: Some(workflow),
                logical_time: Some(Time(at)),
                ..Default::default()
            },
            Staleness::Withdrawn(version) => {
                StaleInputView { withdrawn_version: Some(version), ..Default::default() }
            }
        });
        let result = task.end.map(TaskState::from);
        Self { id: id.clone(), state: task.state, result, run: task.run, stale }
    }
}

impl StaleInputView {
    /// Names the input, such as `task extract`. `time` formats a logical date.
    pub fn describe(&self, time: impl Fn(Time) -> String) -> String {
        if let Some(version) = self.withdrawn_version {
            return format!("withdrawn code or settings of version {version}");
        }
        match (&self.workflow, self.logical_time, &self.task) {
            (Some(workflow), Some(at), _) => format!("{workflow} of {}", time(at)),
            (_, _, Some(task)) => format!("task {task}"),
            _ => "an input".to_owned(),
        }
    }
}

impl DateRunView {
    fn of(date: &Date, run: &RunRecord) -> Self {
        let state = match run.ended {
            None => RunState::Running,
            Some((RunEnd::Succeeded, _)) => RunState::Succeeded,
            Some((RunEnd::Failed, _)) => RunState::Failed,
            Some((RunEnd::Cancelled, _)) => RunState::Cancelled,
            Some((RunEnd::TimedOut, _)) => RunState::TimedOut,
        };
        let is_bad = !matches!(state, RunState::Running | RunState::Succeeded);
        Self {
            id: run.run,
            version: run.version,
            state,
            duration_ms: run.ended.map(|(_, mark)| mark.at.since(run.created.at).0),
            expired: run.is_expired,
            imported: run.is_imported,
            ignored: date.other_runs.iter().any(|other| other.run == run.run),
            superseded_by: is_bad.then(|| date.superseding(run.run)).flatten(),
        }
    }
}
