//! Wire types for the calls of a flow.

use std::fmt;

use quorate_model::{Call, Replay, RunId, Task};
use serde::{Deserialize, Serialize};

use super::task::TaskState;
use crate::time::Time;

/// How many calls a task shows.
const SHOWN_MAX: usize = 12;

/// A call of a `@task` function in a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallView {
    /// The function and the number of the call, as in `load#3`. In the log, each line of the call
    /// starts with this ID in square brackets.
    pub id: String,
    /// Short form of the arguments.
    pub arguments: String,
    /// `running`, `succeeded` or `failed`; `lost` if the flow stopped before the call ended.
    pub state: TaskState,
    /// The attempt that executed the call. Absent if its result comes from an earlier run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// What the author has declared for a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
    /// When the call started.
    pub started_at: Time,
    /// Time from start to end in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// How often the function ran, once the call has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// Summary of the exception.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The position of the item, from 0, for a call of a map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// The child run of a step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
}

impl CallView {
    /// The call at a position of a task's journal.
    #[must_use]
    pub fn of(task: &Task, position: usize) -> Option<Self> {
        let call = task.calls().get(position).filter(|call| is_shown(call))?;
        let end = call.end.as_ref();
        Some(Self {
            id: format!("{}#{}", call.spec.function, position + 1),
            arguments: call.spec.arguments.clone(),
            state: state_of(task, call),
            attempt: Some(call.attempt.0).filter(|&attempt| attempt > 0),
            replay: call.spec.replay,
            started_at: Time(call.started_at),
            duration_ms: end.map(|(at, _)| at.0.saturating_sub(call.started_at.0)),
            tries: end.map(|(_, end)| end.tries),
            error: end.and_then(|(_, end)| end.error.clone()),
            index: *call.spec.index,
            run: *call.step,
        })
    }
}

impl fmt::Display for CallView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.id, self.arguments)?;
        self.index.map_or(Ok(()), |index| write!(f, " [{index}]"))
    }
}

/// A rerun keeps the other calls of the earlier run only to recognize them.
fn is_shown(call: &Call) -> bool {
    call.attempt.0 > 0 || call.has_succeeded() && !call.spec.is_optional
}

fn state_of(task: &Task, call: &Call) -> TaskState {
    match call.end {
        Some(_) if call.has_succeeded() => TaskState::Succeeded,
        Some(_) => TaskState::Failed,
        None if task.open_steps().any(|run| Some(run) == *call.step) => TaskState::Running,
        None if task.running_attempt().is_some_and(|it| it.attempt == call.attempt) => {
            TaskState::Running
        }
        None => TaskState::Lost,
    }
}

/// A summary of the calls of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallsView {
    /// Number of calls.
    pub total: u64,
    /// Number of calls that have failed.
    pub failed: u64,
    /// Up to 12 calls in order: the latest of those that have not succeeded, and then the latest
    /// of the others.
    pub shown: Vec<CallView>,
}

impl CallsView {
    pub(super) fn of(task: &Task) -> Option<Self> {
        let calls = task.journal.as_ref().map(|journal| &journal.calls)?;
        let all = || calls.iter().enumerate().filter(|(_, call)| is_shown(call));
        let latest = |wanted: bool| all().rev().filter(move |(_, it)| it.has_succeeded() == wanted);
        let chosen = latest(false).chain(latest(true)).take(SHOWN_MAX);
        let mut chosen: Vec<usize> = chosen.map(|(position, _)| position).collect();
        chosen.sort_unstable();
        Some(Self {
            total: all().count() as u64,
            failed: latest(false).filter(|(_, call)| call.end.is_some()).count() as u64,
            shown: chosen.into_iter().filter_map(|at| CallView::of(task, at)).collect(),
        })
    }
}
