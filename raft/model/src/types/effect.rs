//! Side effects that the leader performs after apply, and change events for watchers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::{Attempt, Epoch, FencingToken, RunId, TaskId, WorkerId};
use crate::types::task::{RunningAttempt, StopReason};

/// A side effect. Every node emits it, but only the leader performs it.
///
/// Effects are hints, not state: a new leader rebuilds those still outstanding with
/// [`State::outstanding`](crate::State::outstanding). Losing one must therefore be
/// harmless, and so must carrying one out twice.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    /// Start an attempt on a worker. The instructions are in the state.
    Start(Dispatch),
    /// Kill an attempt on a worker, or prevent it from starting.
    Stop(Dispatch, StopReason),
}

/// Identifies an attempt, its worker and its fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dispatch {
    /// The task.
    pub task: TaskId,
    /// Lets the worker ignore a duplicate, and lets apply reject a stale report.
    pub attempt: Attempt,
    /// Lets the worker, and any system that the task writes to, reject an older attempt.
    pub token: FencingToken,
    /// The assigned worker.
    pub worker: WorkerId,
    /// The worker's registration. The worker rejects a dispatch for any other epoch.
    pub epoch: Epoch,
}

impl Dispatch {
    /// Describes the running attempt of `task`.
    pub(crate) fn of(task: TaskId, running: &RunningAttempt) -> Self {
        let RunningAttempt { attempt, worker, epoch, token, .. } = *running;
        Self { task, attempt, token, worker, epoch }
    }
}

/// A change notification. Watchers that must not miss a change rely on log indexes instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    /// A run started, changed or finished.
    Run(RunId),
    /// A task changed.
    Task(TaskId),
    /// A workflow changed. The log index identifies which one.
    Workflows,
    /// Schedules or backfills advanced. Emitted once per entry, since a thousand may advance each
    /// second.
    Schedules,
    /// A worker joined, changed or left.
    Worker(WorkerId),
    /// A variable, an environment, a secret, a calendar, a channel, a pool or a token changed.
    Settings,
}

impl fmt::Display for Dispatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { task, attempt, token, worker, epoch } = self;
        write!(f, "{task}{attempt} {token} on {worker}/{epoch}")
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(dispatch) => write!(f, "start {dispatch}"),
            Self::Stop(dispatch, StopReason::Cancelled) => write!(f, "stop {dispatch}: cancelled"),
            Self::Stop(dispatch, StopReason::TimedOut) => write!(f, "stop {dispatch}: timed out"),
            Self::Stop(dispatch, StopReason::Preempted) => write!(f, "stop {dispatch}: preempted"),
            Self::Stop(dispatch, StopReason::CancelledWithin(grace)) => {
                write!(f, "stop {dispatch}: cancelled within {} ms", grace.0)
            }
        }
    }
}
