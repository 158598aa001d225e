//! Wire types for tasks, artifacts and log lines.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use quorate_model::workflow::{
    Action, Definition, Hook, OnLost, OnMasterLoss, Resources, SlotKind, TaskDefinition,
    TriggerRule,
};
use quorate_model::{
    ArchivedRun, Attempt, BlockedReason, Decision, Json, ManualAction, Name, Outcome, Pause,
    PauseScope, Reason, Run, RunEnd, RunId, RunStatus, State, Task, TaskEnd, TaskId, TaskStatus,
    UnixMs, WorkerId,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::attempt::{AttemptState, AttemptView};
use super::call::CallsView;
use super::child::ChildView;
use super::job::JobView;
use super::reason::{MessagePart, ReasonView, text_and_code};
use super::workflow::{ParamView, is_unset};
use super::{text_and_ms, wait};
use crate::time::Time;

/// Maximum number of upstream tasks named in `waits_for`.
const WAITS_FOR_MAX: usize = 3;

/// Exit code of a sensor poll that found nothing: `EX_TEMPFAIL` from sysexits.h.
const FOUND_NOTHING: i32 = 75;

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// The task is waiting for upstream tasks, a delay or a wait condition.
    Waiting,
    /// The task is ready and waiting for a worker.
    Queued,
    /// The task is waiting for approval.
    Asking,
    /// The task is running.
    Running,
    /// An attempt failed, and the task is waiting for a retry.
    Retrying,
    /// The task succeeded.
    Succeeded,
    /// The last attempt failed, or the task could not be started.
    Failed,
    /// The last attempt exceeded its timeout.
    TimedOut,
    /// The trigger rule or condition was not met, or the task is disabled.
    Skipped,
    /// An upstream task failed.
    UpstreamFailed,
    /// The run was cancelled or timed out.
    Cancelled,
    /// The worker was lost and the outcome is unknown. This state is final unless the task is held.
    Lost,
}

impl TaskState {
    /// All states.
    pub const ALL: [Self; 12] = [
        Self::Waiting,
        Self::Queued,
        Self::Asking,
        Self::Running,
        Self::Retrying,
        Self::Succeeded,
        Self::Failed,
        Self::TimedOut,
        Self::Skipped,
        Self::UpstreamFailed,
        Self::Cancelled,
        Self::Lost,
    ];

    /// The state on the wire.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Queued => "queued",
            Self::Asking => "asking",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::Skipped => "skipped",
            Self::UpstreamFailed => "upstream_failed",
            Self::Cancelled => "cancelled",
            Self::Lost => "lost",
        }
    }

    /// Whether the task itself did not succeed. An upstream failure does not count.
    #[must_use]
    pub fn is_failure(self) -> bool {
        [Self::Failed, Self::TimedOut, Self::Cancelled, Self::Lost].contains(&self)
    }

    /// Whether the task has finished, unless it is held.
    #[must_use]
    pub fn is_final(self) -> bool {
        let open = [Self::Waiting, Self::Queued, Self::Asking, Self::Running, Self::Retrying];
        !open.contains(&self)
    }
}

/// Error from parsing a [`TaskState`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid task state {0:?}; valid values: {known}",
    known = TaskState::ALL.map(TaskState::text).join(", ")
)]
pub struct TaskStateError(String);

impl FromStr for TaskState {
    type Err = TaskStateError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|state| state.text() == text);
        found.ok_or_else(|| TaskStateError(text.to_owned()))
    }
}

impl From<&TaskStatus> for TaskState {
    fn from(status: &TaskStatus) -> Self {
        match status {
            TaskStatus::Waiting(_) | TaskStatus::Delayed { .. } | TaskStatus::Awaiting => {
                Self::Waiting
            }
            TaskStatus::Deciding | TaskStatus::Ready => Self::Queued,
            TaskStatus::Asking { .. } => Self::Asking,
            TaskStatus::Running(_) | TaskStatus::Nested => Self::Running,
            TaskStatus::Retrying { .. } => Self::Retrying,
            TaskStatus::Held => Self::Lost,
            TaskStatus::Ended(end) => Self::from(*end),
        }
    }
}

impl From<TaskEnd> for TaskState {
    fn from(end: TaskEnd) -> Self {
        match end {
            TaskEnd::Succeeded => Self::Succeeded,
            TaskEnd::Failed => Self::Failed,
            TaskEnd::TimedOut => Self::TimedOut,
            TaskEnd::Skipped | TaskEnd::Disabled => Self::Skipped,
            TaskEnd::UpstreamFailed => Self::UpstreamFailed,
            TaskEnd::Cancelled => Self::Cancelled,
            TaskEnd::Lost => Self::Lost,
        }
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

/// A task of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskView {
    /// Task ID, unique within the run.
    pub id: Name,
    /// Position in the workflow, starting at 0.
    pub position: u32,
    /// Display name. Default: the task ID.
    pub title: String,
    /// Task kind, such as `run`.
    pub kind: String,
    /// State of the task.
    pub state: TaskState,
    /// Whether the running attempt has been asked to stop.
    pub stopping: bool,
    /// Whether the task is lost and held for a manual decision.
    #[serde(default)]
    pub held: bool,
    /// Whether the task's worker has lost its lease. The attempt may still run there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
    /// Human-readable description of what the task is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// `waits_for` in parts, if it mentions a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for_parts: Vec<MessagePart>,
    /// Whether the task cannot start or finish without operator action.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    /// For a hook, the point in the run at which it executes. Hooks are not part of the DAG.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<Hook>,
    /// IDs of the upstream tasks.
    pub needs: Vec<Name>,
    /// Which upstream results allow the task to run.
    pub trigger_rule: TriggerRule,
    /// Labels that the worker must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub runs_on: BTreeMap<Name, String>,
    /// For a remote job, the kind that the worker must advertise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_kind: Option<Name>,
    /// Whether the task takes one of a worker's remote slots instead of an ordinary slot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remote_slot: bool,
    /// Worker resources reserved while the task runs.
    #[serde(default, skip_serializing_if = "is_unset")]
    pub resources: Resources,
    /// Number of attempts started, including a running one.
    pub attempts_begun: u32,
    /// Number of attempts that failed or timed out.
    pub failures: u32,
    /// Number of attempts whose worker was lost.
    pub losses: u32,
    /// Whether the task was assigned again although a lost attempt had run to its end. See the
    /// `late_result` of that attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ran_twice: bool,
    /// Maximum number of retries after the first attempt.
    pub retries_max: u32,
    /// Action when the worker is lost: `retry`, `fail` or `hold`.
    #[serde(default)]
    pub on_lost: OnLost,
    /// Action when the worker cannot reach a leader for longer than its lease: `stop` or
    /// `continue`.
    #[serde(default)]
    pub on_master_loss: OnMasterLoss,
    /// How long the running attempt continues without a leader, if it has such a grace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnect_grace: Option<String>,
    /// For an approval task, the message shown to the approver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub question: Option<String>,
    /// Input fields of a pending approval.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inputs: BTreeMap<Name, ParamView>,
    /// The latest manual action or approval response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<DecisionView>,
    /// For a reused task, the run that executed it. That run has the attempts, logs and artifacts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done_by: Option<RunId>,
    /// ID of the worker that is running the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerId>,
    /// When the task last became ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_at: Option<Time>,
    /// When the first attempt was assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When an attempt missed the task's deadline, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_at: Option<Time>,
    /// When the task reached its final state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Time from the first assignment to the final state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    /// `duration` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// For a retrying task, when it will be queued again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Time>,
    /// Human-readable explanation of the result, if no attempt provides one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Code and arguments of `note`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note_code: Option<ReasonView>,
    /// Whether the task failed but the failure was handled, so the run succeeded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_handled: bool,
    /// Outputs of the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outputs: Option<Value>,
    /// Retained attempts, oldest first. A running attempt is last.
    pub attempts: Vec<AttemptView>,
    /// Child runs of a sub-workflow or `for_each` task, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<ChildView>,
    /// In the child run of a `for_each` task, the item that this task processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<Value>,
    /// For a flow, its calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls: Option<CallsView>,
}

/// Returns a task's attempts. A worker reports a sensor poll that found nothing as a failure, so
/// such an attempt gets a reason that explains it.
fn tries(task: &Task, spec: &TaskDefinition) -> Vec<AttemptView> {
    let mut tries = AttemptView::all(task);
    let polls = tries.iter_mut().filter(|_| spec.poll.is_some());
    for poll in polls.filter(|poll| poll.exit_code == Some(FOUND_NOTHING) && poll.reason.is_none())
    {
        (poll.reason, poll.reason_code) = text_and_code(Some(Reason::poll_found_nothing()));
    }
    tries
}

impl AttemptView {
    /// Whether this is a sensor poll that found nothing, which is not a failure.
    pub fn is_empty_poll(&self) -> bool {
        // Older servers send no `reason_code`. Only a poll or a limit gives an exit a reason.
        self.exit_code == Some(FOUND_NOTHING)
            && self.state == AttemptState::Failed
            && self.reason.is_some()
            && self.limit_reached.is_none()
    }
}

impl TaskView {
    /// The task at a position, which must be within the run.
    pub fn of(found: &ArchivedRun, position: usize) -> Option<Self> {
        let ArchivedRun { run, definition, .. } = found;
        let (task, spec) = (run.tasks.get(position)?, definition.tasks.get(position)?);
        let id = |&need: &u32| definition.tasks.get(need as usize).map(|need| need.id.clone());
        let first_look = task.ready.filter(|_| spec.poll.is_some() && !task.attempts.is_empty());
        let started_at = first_look.map(|mark| mark.at).or_else(|| first_assigned_at(task));
        let started_at = started_at.map(Time);
        let ended_at = task.ended.map(|mark| Time(mark.at));
        let span = started_at.zip(ended_at).map(|(from, to)| to.since(from));
        let (note, note_code) = text_and_code(explain(task, spec, definition));
        let parts = waits_for(run, definition, task, spec);
        let has_time = |parts: &Vec<MessagePart>| parts.iter().any(|part| part.time.is_some());
        Some(Self {
            id: spec.id.clone(),
            position: u32::try_from(position).unwrap_or(u32::MAX),
            title: if spec.title.is_empty() { spec.id.to_string() } else { spec.title.clone() },
            kind: spec.action.kind().to_owned(),
            state: TaskState::from(&task.status),
            stopping: task.running_attempt().is_some_and(|flight| flight.stop.is_some()),
            held: task.status == TaskStatus::Held,
            waits_for: parts.as_ref().map(|parts| parts.iter().map(|part| &*part.text).collect()),
            waits_for_parts: parts.filter(has_time).unwrap_or_default(),
            stuck: false,
            unreachable: false,
            hook: spec.hook,
            needs: spec.direct_needs().filter_map(id).collect(),
            trigger_rule: spec.trigger_rule,
            runs_on: spec.demand.labels.clone(),
            worker_kind: spec.demand.job.as_ref().map(|job| job.kind.clone()),
            remote_slot: spec.demand.slot() == SlotKind::Remote,
            resources: spec.demand.resources,
            attempts_begun: task.attempts_begun.0,
            failures: task.failures,
            losses: task.losses,
            ran_twice: task.attempts.iter().any(|record| task.has_repeated(record)),
            retries_max: spec.retry.limit,
            on_lost: spec.on_lost,
            on_master_loss: spec.on_master_loss,
            disconnect_grace: text_and_ms(task.running_attempt().and_then(|flight| *flight.grace))
                .0,
            question: task.question.clone(),
            inputs: inputs(task, spec),
            decision: task.decision.as_ref().map(DecisionView::of),
            done_by: task.reused_from().map(|origin| origin.run),
            worker: task.running_attempt().map(|flight| flight.worker),
            queued_at: task.ready.map(|mark| Time(mark.at)),
            started_at,
            late_at: task.late.map(|mark| Time(mark.at)),
            ended_at,
            duration: span.map(|span| span.to_string()),
            duration_ms: span.map(|span| span.0.0),
            retry_at: retry_at(&task.status),
            note,
            note_code,
            is_handled: run.end() == Some(RunEnd::Succeeded)
                && task.end().is_some_and(TaskEnd::is_failure),
            outputs: task.outputs.as_ref().map(Json::value),
            attempts: tries(task, spec),
            calls: CallsView::of(task),
            runs: task.children.iter().map(ChildView::of).collect(),
            item: run.items().and_then(|items| items.values.get(position)).map(Json::value),
        })
    }
}

/// Returns the input fields of a pending approval.
fn inputs(task: &Task, spec: &TaskDefinition) -> BTreeMap<Name, ParamView> {
    match (&task.status, &spec.action) {
        (TaskStatus::Asking { .. }, Action::Approval(approval)) => {
            approval.inputs.iter().map(|(name, param)| (name.clone(), param.into())).collect()
        }
        _ => BTreeMap::new(),
    }
}

impl TaskView {
    /// Returns the remote job of the latest attempt.
    #[must_use]
    pub fn job(&self) -> Option<&JobView> {
        self.attempts.last()?.job.as_ref()
    }

    /// Adds what blocks a ready task, a remote job, or a task on an unreachable worker.
    pub fn within(self, state: &State, run: RunId) -> Self {
        let id = TaskId { run, index: self.position };
        let status = state.task(id).map(|task| &task.status);
        let may_begin =
            matches!(status, Ok(TaskStatus::Ready)) && !state.is_held(run) && !state.is_gated(run);
        let is_unstarted = matches!(status, Ok(TaskStatus::Waiting(_)))
            && state.runs().get(&run).is_some_and(|it| {
                it.status == RunStatus::Queued && it.turn_state.is_some() && it.waits_for_turn()
            });
        if is_unstarted || may_begin && state.awaits_turn(id) {
            let waits_for = super::run::turn_reason(state.queue_blockers(run)).or(self.waits_for);
            return Self { waits_for, ..self };
        }
        if !may_begin && !matches!(status, Ok(TaskStatus::Running(_))) {
            return self;
        }
        let Some(obstacle) = state.blocked_reason(id) else { return self };
        Self {
            waits_for: Some(super::queued::explain(&obstacle)),
            stuck: obstacle.needs_operator(),
            unreachable: matches!(
                obstacle,
                BlockedReason::InGrace { .. } | BlockedReason::Away { .. }
            ),
            ..self
        }
    }
}

/// A manual action on a task, or a response to an approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DecisionView {
    /// The action taken.
    pub verdict: ManualAction,
    /// Name given by the requester. It is not verified.
    pub by: String,
    /// Comment on the action.
    pub comment: String,
    /// When the action was taken.
    pub at: Time,
    /// Log index of the action.
    pub index: u64,
}

impl DecisionView {
    fn of(made: &Decision) -> Self {
        let Decision { verdict, by, comment, mark } = made.clone();
        Self { verdict, by, comment, at: Time(mark.at), index: mark.index.0 }
    }
}

/// Explains the result of a task. A manual action comes first, because the task's own note may be
/// about an earlier attempt.
fn explain(task: &Task, spec: &TaskDefinition, definition: &Definition) -> Option<Reason> {
    let decision = task.decision.as_ref().filter(|made| took_effect(made.verdict, task));
    if let Some(Decision { by, comment, .. }) = decision {
        return Some(match (by.is_empty(), comment.is_empty()) {
            (true, true) => Reason::decided(),
            (true, false) => Reason::decided_with_comment(comment),
            (false, true) => Reason::decided_by(by),
            (false, false) => Reason::decided_by_with_comment(by, comment),
        });
    }
    if let Some(reason) = task.reason() {
        return Some(reason);
    }
    if task.end() == Some(TaskEnd::Skipped)
        && let Some(Outcome::Skipped(code)) = task.attempts.last().map(|last| &last.outcome)
    {
        return Some(Reason::skipped_itself(code));
    }
    if let Some(origin) = task.reused_from() {
        return Some(Reason::reused(&origin.run));
    }
    if task.end() == Some(TaskEnd::Disabled) {
        return Some(if spec.disabled { Reason::disabled() } else { Reason::not_selected() });
    }
    let (switch, arm) = spec.action.switch().zip(task.branch)?;
    let targets = switch.targets(arm);
    if targets.is_empty() {
        return Some(Reason::selected_none());
    }
    let shown = targets.iter().take(WAITS_FOR_MAX);
    let names = shown.filter_map(|&at| Some(definition.tasks.get(at as usize)?.id.as_str()));
    let names = names.collect::<Vec<_>>().join(", ");
    Some(match targets.len().saturating_sub(WAITS_FOR_MAX) {
        0 => Reason::selected(&names),
        more => Reason::selected_many(&names, more as u64),
    })
}

/// Whether the task ended as the manual action requested. A running attempt may finish first.
fn took_effect(verdict: ManualAction, task: &Task) -> bool {
    match verdict {
        ManualAction::Retry => false,
        ManualAction::Succeeded => task.end() == Some(TaskEnd::Succeeded),
        ManualAction::Failed => task.end() == Some(TaskEnd::Failed),
        ManualAction::Skipped => task.end() == Some(TaskEnd::Skipped),
        ManualAction::Killed => task.end() == Some(TaskEnd::Cancelled),
    }
}

fn retry_at(status: &TaskStatus) -> Option<Time> {
    match status {
        TaskStatus::Retrying { at } => Some(Time(*at)),
        TaskStatus::Waiting(_)
        | TaskStatus::Deciding
        | TaskStatus::Delayed { .. }
        | TaskStatus::Asking { .. }
        | TaskStatus::Ready
        | TaskStatus::Running(_)
        | TaskStatus::Held
        | TaskStatus::Nested
        | TaskStatus::Awaiting
        | TaskStatus::Ended(_) => None,
    }
}

fn waits_for(
    run: &Run,
    definition: &Definition,
    task: &Task,
    spec: &TaskDefinition,
) -> Option<Vec<MessagePart>> {
    let plain = |text: &str| Some(vec![MessagePart::text(text)]);
    let timed = |text: &str, time| Some(vec![MessagePart::text(text), time]);
    match &task.status {
        TaskStatus::Delayed { .. } | TaskStatus::Awaiting if task.deferral.is_some() => {
            plain(task.deferral.as_deref()?)
        }
        TaskStatus::Waiting(_)
            if run.waits_for_quota()
                || run.waits_for_writer().is_some()
                || run.status == RunStatus::Queued && run.turn_state.is_some() =>
        {
            plain(&super::run::queued_reason(run, definition))
        }
        TaskStatus::Waiting(_) if run.status == RunStatus::Queued => plain("its run to start"),
        TaskStatus::Waiting(_) if spec.hook.is_some() => plain("the run to finish"),
        TaskStatus::Waiting(_) if run.items().is_some() => plain("a free slot under max_parallel"),
        TaskStatus::Waiting(_) => plain(&open_needs(run, definition, spec)),
        TaskStatus::Ready | TaskStatus::Deciding if run.pause.is_some() => {
            plain(&waits_for_resume(run.pause.as_ref()?))
        }
        TaskStatus::Ready | TaskStatus::Deciding if run.preemption().is_some() => {
            plain("its preempted run to continue")
        }
        TaskStatus::Ready | TaskStatus::Deciding if run.is_gated() => plain(
            super::run::gated_reason(run).as_deref().unwrap_or("a check of its upstream dates"),
        ),
        TaskStatus::Deciding => plain("its condition to be evaluated"),
        TaskStatus::Ready if run.waits_for_turn() && spec.needs_turn() => {
            plain(&super::run::queued_reason(run, definition))
        }
        TaskStatus::Ready => plain(&BlockedReason::full(&spec.demand).to_string()),
        TaskStatus::Delayed { at } if task.attempts_begun > Attempt(0) && spec.poll.is_none() => {
            timed("its next attempt ", MessagePart::at(*at))
        }
        TaskStatus::Delayed { at } if task.attempts_begun > Attempt(0) => {
            timed("its sensor condition; next poll ", MessagePart::at(*at))
        }
        TaskStatus::Awaiting => wait::open(spec, task.awaited.as_deref()?),
        TaskStatus::Delayed { at } => timed("its delay to end ", MessagePart::at(*at)),
        TaskStatus::Retrying { at } => timed("its next attempt ", MessagePart::at(*at)),
        TaskStatus::Asking { until: Some(at) } => timed("approval until ", MessagePart::time(*at)),
        TaskStatus::Asking { until: None } => plain("approval"),
        TaskStatus::Held => plain("a manual decision"),
        TaskStatus::Nested => {
            let run = task.child().map(|child| child.run).or_else(|| task.open_steps().next())?;
            plain(&format!("child run {run}"))
        }
        TaskStatus::Running(_) | TaskStatus::Ended(_) => None,
    }
}

/// What a task of a paused run waits for.
fn waits_for_resume(pause: &Pause) -> String {
    let what = match pause.scope {
        PauseScope::Run => "its run",
        PauseScope::Workflow => "its workflow",
        PauseScope::Schedule => "its schedule",
        PauseScope::Parent => "its parent run",
    };
    if pause.by.is_empty() {
        format!("{what} to be resumed")
    } else {
        format!("{what} to be resumed (paused by {})", pause.by)
    }
}

fn open_needs(run: &Run, definition: &Definition, spec: &TaskDefinition) -> String {
    let open = spec.needs.iter().map(|&need| need as usize);
    let open = open.filter(|&need| run.tasks.get(need).is_some_and(|task| task.end().is_none()));
    let mut names: Vec<&str> =
        open.filter_map(|need| Some(definition.tasks.get(need)?.id.as_str())).collect();
    if names.len() <= WAITS_FOR_MAX {
        return names.join(", ");
    }
    let more = names.split_off(WAITS_FOR_MAX).len();
    format!("{} and {more} more", names.join(", "))
}

/// Returns when the oldest retained attempt was assigned, or when the first child run started.
pub(super) fn first_assigned_at(task: &Task) -> Option<UnixMs> {
    let ended = task.attempts.first().map(|record| record.assigned_at);
    let begun = || task.children.first().map(|child| child.begun.at);
    ended.or_else(|| task.running_attempt().map(|flight| flight.assigned_at)).or_else(begun)
}
