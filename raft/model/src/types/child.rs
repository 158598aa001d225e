//! The links between a task and the child run that executes it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::failure::FailedTask;
use crate::types::id::{Attempt, DurationMs, Json, Name, RunId, TaskId};
use crate::types::received::Received;
use crate::types::run::{Run, RunEnd};
use crate::types::task::{
    ForcedResult, LogStamp, ManualAction, OUTPUT_BYTES_MAX, Outcome, Task, TaskEnd,
};
use crate::types::workflow::{OnLost, TaskDefinition};

/// Maximum nesting depth, not counting the outermost run: five sub-workflows, each with `for_each`.
/// Deeper nesting probably means that a workflow calls itself.
pub const NESTING_MAX: u32 = 10;

/// Maximum total size in bytes of the outputs of a task's items. The collected list stays in memory
/// with the run, but is not written to the log.
pub const COLLECTED_BYTES_MAX: usize = 1024 * 1024;

/// The output budget in bytes that a task's items share equally while they run. Outputs stay in
/// memory until their total is checked against [`COLLECTED_BYTES_MAX`].
const HELD_BYTES_MAX: usize = 16 * COLLECTED_BYTES_MAX;

/// An attempt that is executed as a child run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Child {
    /// The attempt number.
    pub attempt: Attempt,
    /// The child run.
    pub run: RunId,
    /// When the child run was created.
    pub begun: LogStamp,
    /// The result and when it was recorded. Always `None` if the task does not wait for the run.
    pub ended: Option<(RunEnd, LogStamp)>,
    /// The forced result that applies once the child run has stopped.
    pub ruling: Option<ForcedResult>,
    /// Why the child run failed. It may be in the history by the time its parent's alert is raised.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub cause: Since<3, Option<Box<FailedTask>>>,
    /// The stored settings that the run's successful tasks received.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub received: Since<4, Option<Box<Received>>>,
    /// Set if the finished run has work that a later attempt must not repeat.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub once_only: Since<4, Option<OnceOnly>>,
}

/// The work of a child run that may happen only once, such as a task with `on_lost: fail`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OnceOnly {
    /// The version of the run. A later attempt resumes it.
    pub version: u32,
    /// Whether the outcome of a task is unknown, so that only a user may start another attempt.
    pub is_lost: bool,
    /// Whether a task has failed after its effect, so that only a user may start another attempt.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_spent: Since<6, bool>,
}

impl Task {
    /// Whether the task, or a task in its child run, ended without a known outcome.
    #[must_use]
    pub fn is_lost(&self, spec: &TaskDefinition) -> bool {
        let once_only = self.children.last().and_then(|child| *child.once_only);
        // A held task ends as cancelled when its run is stopped.
        let was_held = spec.on_lost != OnLost::Retry
            && self.end() == Some(TaskEnd::Cancelled)
            && self.attempts.last().is_some_and(|last| last.outcome == Outcome::Lost);
        self.end() == Some(TaskEnd::Lost)
            || was_held
            || self.end().is_none_or(TaskEnd::is_failure) && once_only.is_some_and(|it| it.is_lost)
    }

    /// Like [`is_lost`](Self::is_lost), but counts every task that was cancelled while it was held.
    #[must_use]
    pub fn is_unsettled(&self, spec: &TaskDefinition) -> bool {
        let is_latest = |held: LogStamp| {
            let retry = self.decision.as_ref().filter(|it| it.verdict == ManualAction::Retry);
            let later = self.attempts.last().map(|it| it.ended).into_iter();
            later.chain(retry.map(|it| it.mark)).all(|it| it.index <= held.index)
        };
        self.is_lost(spec)
            || self.end() == Some(TaskEnd::Cancelled) && self.held.is_some_and(is_latest)
    }

    /// Whether the last attempt, or a task in its child run, may have taken effect without
    /// succeeding. Always false before cluster version 4.
    pub(crate) fn is_in_doubt(&self) -> bool {
        let job = self.attempts.last().and_then(|last| last.job.as_deref());
        let once_only = self.children.last().and_then(|child| *child.once_only);
        job.is_some_and(|job| *job.is_in_doubt) || once_only.is_some_and(|it| it.is_lost)
    }

    /// Whether the task was stopped with work left. A task with a child run is lost only then.
    pub(crate) fn was_cut_short(&self) -> bool {
        self.end() == Some(TaskEnd::Cancelled)
            || self.end() == Some(TaskEnd::Lost) && !self.children.is_empty()
    }

    /// Returns the work of earlier child runs that the next attempt must not repeat.
    #[must_use]
    pub fn once_only(&self) -> Option<OnceOnly> {
        self.children.iter().rev().find_map(|child| *child.once_only)
    }
}

/// The parent task of a child run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Parent {
    /// The task.
    pub task: TaskId,
    /// The task id within its workflow.
    pub name: Name,
    /// The attempt number.
    pub attempt: Attempt,
    /// The number of ancestor runs; at most [`NESTING_MAX`].
    pub depth: u32,
    /// Whether the task waits for the run. If not, the run is independent from the start.
    pub is_awaited: bool,
    /// The task's timeout for the run. A shorter timeout of the run's own workflow still applies.
    pub timeout: Option<DurationMs>,
    /// The task's deadline, which overrides that of the run's workflow and marks both as late.
    pub deadline: Option<DurationMs>,
    /// The items, if the parent is a `for_each` task.
    pub items: Option<Items>,
    /// Identifies the variables that the parent run overrides. An awaited run inherits them.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub vars_hash: Since<3, Option<u64>>,
    /// Whether the task belongs to another namespace than the child run.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_foreign: Since<3, bool>,
    /// Whether the parent run may call the same workflow from other tasks or items too.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_siblings: Since<4, bool>,
    /// Whether the task is a flow, and the run executes one of its steps. `items` is then empty.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_step: Since<6, bool>,
}

/// The items of a `for_each` task. Each is one task of the child run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Items {
    /// The items, in task order.
    pub values: Arc<[Json]>,
    /// How many items may run in parallel. Default: all.
    pub parallel: Option<u32>,
    /// How many items have been admitted, in order, if parallelism is limited.
    pub let_in: u32,
    /// How many items an operator ended before they were admitted.
    pub passed_over: u32,
}

impl Run {
    /// Returns the items, if this is a `for_each` child run. Such a run is part of its parent and
    /// does not count as a run of the workflow.
    #[must_use]
    pub fn items(&self) -> Option<&Items> {
        self.parent.as_ref()?.items.as_ref()
    }

    /// Whether the run executes a step of a flow.
    #[must_use]
    pub fn is_step(&self) -> bool {
        self.parent.as_ref().is_some_and(|parent| *parent.is_step)
    }

    /// Returns the output limit for one task of this run, in bytes.
    #[must_use]
    pub fn output_bytes_max(&self) -> usize {
        let share = self.items().map(|items| HELD_BYTES_MAX / items.values.len().max(1));
        share.map_or(OUTPUT_BYTES_MAX, |share| share.min(OUTPUT_BYTES_MAX))
    }

    /// Returns the parent whose variables, alert rules and retention apply to this run: one that
    /// waits for it, in the same namespace.
    #[must_use]
    pub fn owning_parent(&self) -> Option<&Parent> {
        self.parent.as_deref().filter(|parent| parent.is_awaited && !*parent.is_foreign)
    }

    /// Whether the run is listed and deleted with its [parent](Self::owning_parent).
    #[must_use]
    pub fn is_part_of_parent(&self) -> bool {
        self.owning_parent().is_some()
    }

    /// Whether a parent task waits for this run.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.parent.as_ref().is_some_and(|parent| parent.is_awaited)
    }
}
