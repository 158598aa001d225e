//! The events of a run, in log order.

use quorate_model::{
    ArchivedRun, AttemptRecord, Child, Intervention, InterventionKind, LogStamp, Name, RunId,
    RunningAttempt, Task, UnixMs, WorkerId,
};
use serde::{Deserialize, Serialize};

use super::{AttemptState, AttemptView, RetryOfView, RunState, TaskState};
use crate::time::Time;

/// The type of a run event. Events from the same log entry are sorted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "TransitionKind"))]
pub enum Transition {
    /// The run was submitted.
    #[serde(rename = "run.created")]
    RunCreated,
    /// An attempt was assigned to a worker.
    #[serde(rename = "attempt.assigned")]
    AttemptAssigned,
    /// The end of an attempt was recorded.
    #[serde(rename = "attempt.ended")]
    AttemptEnded,
    /// A child run started as an attempt of the task.
    #[serde(rename = "child.started")]
    ChildStarted,
    /// The child run finished.
    #[serde(rename = "child.ended")]
    ChildEnded,
    /// An attempt missed its task's deadline and continues to run.
    #[serde(rename = "task.late")]
    TaskLate,
    /// A task lost its worker and is held for a manual decision.
    #[serde(rename = "task.held")]
    TaskHeld,
    /// A user took a manual action on a task.
    #[serde(rename = "task.decided")]
    TaskDecided,
    /// The run was paused.
    #[serde(rename = "run.paused")]
    RunPaused,
    /// The run was resumed.
    #[serde(rename = "run.resumed")]
    RunResumed,
    /// Cancellation of the run was requested.
    #[serde(rename = "run.cancelled")]
    RunCancelled,
    /// A task reached its final state.
    #[serde(rename = "task.ended")]
    TaskEnded,
    /// A task became ready. Only the latest occurrence is kept.
    #[serde(rename = "task.ready")]
    TaskReady,
    /// The run missed its deadline and continues.
    #[serde(rename = "run.late")]
    RunLate,
    /// The run finished.
    #[serde(rename = "run.ended")]
    RunEnded,
    /// The run's note, labels or priority changed.
    #[serde(rename = "run.amended")]
    RunAmended,
}

/// An event of a run or of one of its tasks, derived from the run's stored state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TransitionView {
    /// Log index of the event.
    pub index: u64,
    /// When the event occurred, by the leader's clock.
    pub at: Time,
    /// Node ID of the leader at that time. Absent if the log entry is no longer retained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
    /// Event type.
    pub event: Transition,
    /// Task ID. Absent for an event of the run itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Name>,
    /// Position of the task in the workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u32>,
    /// Attempt number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// ID of the attempt's worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerId>,
    /// Fencing token of the attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// ID of the child run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<RunId>,
    /// Final state of the attempt, task or run, or the manual action taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Name given by the requester of a manual action. It is not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Comment or reason given for a manual action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

/// An event's sort key within its run. Unlike an ordinal, it is stable when events are added.
pub type TransitionKey = (u64, Transition, u32, u32);

impl TransitionView {
    /// Returns all retained events of a run, in order.
    pub fn all(found: &ArchivedRun) -> Vec<Self> {
        let ArchivedRun { run, definition, .. } = found;
        let retry = RetryOfView::of(&run.trigger);
        let mut all = vec![Self {
            by: retry.as_ref().map(|retry| retry.by.clone()),
            comment: retry.map(|retry| retry.reason),
            ..Self::new(run.created, Transition::RunCreated)
        }];
        for ((task, spec), position) in run.tasks.iter().zip(&definition.tasks).zip(0..) {
            let of_task = Self::of_task(task);
            let named = of_task.map(|transition| Self {
                task: Some(spec.id.clone()),
                position: Some(position),
                ..transition
            });
            all.extend(named);
        }
        all.extend(run.interventions.iter().map(Self::of_intervention));
        all.extend(run.late.map(|mark| Self::new(mark, Transition::RunLate)));
        if let quorate_model::RunStatus::Ended { mark, .. } = run.status {
            let state = Some(RunState::from(&**run).to_string());
            all.push(Self { state, ..Self::new(mark, Transition::RunEnded) });
        }
        all.sort_by_key(Self::sort_key);
        all
    }

    fn of_intervention(made: &Intervention) -> Self {
        let event = match made.act {
            InterventionKind::Pause => Transition::RunPaused,
            InterventionKind::Resume => Transition::RunResumed,
            InterventionKind::Cancel => Transition::RunCancelled,
            InterventionKind::Amend => Transition::RunAmended,
        };
        let (by, comment) = (Some(made.by.clone()), Some(made.reason.clone()));
        Self { by, comment, ..Self::new(made.mark, event) }
    }

    fn of_task(task: &Task) -> impl Iterator<Item = Self> {
        let ready = task.ready.map(|mark| Self::new(mark, Transition::TaskReady));
        let records = task.attempts.iter().flat_map(Self::of_record);
        let in_flight = task.running_attempt().map(|flight| {
            let RunningAttempt { attempt, worker, token, assigned_at, .. } = *flight;
            Self::assigned(attempt.0, worker, token.0, assigned_at)
        });
        let ended = task.ended.map(|mark| {
            let state = Some(TaskState::from(&task.status).to_string());
            Self { state, ..Self::new(mark, Transition::TaskEnded) }
        });
        let late = task.late.map(|mark| Self::new(mark, Transition::TaskLate));
        let held = task.held.map(|mark| Self::new(mark, Transition::TaskHeld));
        let decided = task.decision.as_ref().map(|made| Self {
            state: Some(made.verdict.to_string()),
            by: Some(made.by.clone()),
            comment: Some(made.comment.clone()),
            ..Self::new(made.mark, Transition::TaskDecided)
        });
        let all = ready.into_iter().chain(records).chain(in_flight);
        let all = all.chain(task.children.iter().flat_map(Self::of_child));
        all.chain(late).chain(held).chain(decided).chain(ended)
    }

    fn of_record(record: &AttemptRecord) -> [Self; 2] {
        let AttemptRecord { attempt, worker, token, assigned_at, ended, .. } = *record;
        let assigned = Self::assigned(attempt.0, worker, token.0, assigned_at);
        let state = AttemptView::ended(record).state;
        let ended = Self {
            index: ended.index.0,
            at: Time(ended.at),
            event: Transition::AttemptEnded,
            state: Some(AttemptState::text(state).to_owned()),
            ..assigned.clone()
        };
        [assigned, ended]
    }

    fn of_child(child: &Child) -> impl Iterator<Item = Self> + use<> {
        let &Child { attempt, run, begun, ended, .. } = child;
        let began = Self {
            attempt: Some(attempt.0),
            child: Some(run),
            ..Self::new(begun, Transition::ChildStarted)
        };
        let over = ended.map(|(end, mark)| Self {
            attempt: Some(attempt.0),
            child: Some(run),
            state: Some(RunState::from(end).to_string()),
            ..Self::new(mark, Transition::ChildEnded)
        });
        std::iter::once(began).chain(over)
    }

    fn assigned(attempt: u32, worker: WorkerId, token: u64, at: UnixMs) -> Self {
        // The token is the index of the entry that assigned it.
        let mark = LogStamp { index: quorate_model::LogIndex(token), at };
        Self {
            attempt: Some(attempt),
            worker: Some(worker),
            token: Some(token),
            ..Self::new(mark, Transition::AttemptAssigned)
        }
    }

    fn new(mark: LogStamp, event: Transition) -> Self {
        Self {
            index: mark.index.0,
            at: Time(mark.at),
            leader: None,
            event,
            task: None,
            position: None,
            attempt: None,
            worker: None,
            token: None,
            child: None,
            state: None,
            by: None,
            comment: None,
        }
    }

    /// Returns the sort key.
    pub fn sort_key(&self) -> TransitionKey {
        (self.index, self.event, self.position.unwrap_or(0), self.attempt.unwrap_or(0))
    }
}
