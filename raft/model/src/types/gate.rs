//! The gate of a run: it keeps tasks from starting while an upstream date is incomplete.
//!
//! ```text
//!            a task becomes ready         the leader finds no gap
//! Unchecked ──────────────────────► Due ───────────────────────────► Open
//!     ▲                             │ ▲                               │
//!     │       the date is running   ▼ │ its run ends                  │
//!     │                            Closed                             │
//!     └──────────────────── a task of an upstream date starts ────────┘
//! ```
//!
//! If the date has failed instead, the ready tasks that read it fail, and the gate is unchecked.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::date::DateState;
use crate::types::id::{LogIndex, Name, UnixMs};
use crate::types::run::{Run, RunStatus};
use crate::types::workflow::{
    Definition, EventSource, ExpectedResult, Graph, TriggerDefinition, TriggerRule,
};

/// The gate of an unfinished run that reads the dates of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Gate {
    pub(crate) status: GateStatus,
    pub(crate) watched: BTreeSet<WatchedDates>,
    /// Whether `watched` is complete. Until then, every date of an upstream workflow matters.
    pub(crate) knows_dates: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum GateStatus {
    /// The upstream dates are complete, and none of their tasks has started since.
    Open,
    /// The leader must look before another task becomes ready.
    Unchecked,
    /// No task starts until the leader has looked at this entry or a later one.
    Due(LogIndex),
    /// No task starts while a run works on an upstream date.
    Closed(Gap),
    /// The user asked to start regardless of the upstream dates.
    Waived,
}

/// A range of upstream dates that a run reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WatchedDates {
    pub(crate) workflow: Name,
    /// Set if the run reads only this task.
    pub(crate) task: Option<Name>,
    pub(crate) from: UnixMs,
    pub(crate) to: UnixMs,
}

/// An upstream date that is not complete.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gap {
    /// The position of the task whose wait needs the date. `None` if a trigger needs it.
    pub wait: Option<u32>,
    /// The upstream workflow.
    pub workflow: Name,
    /// The logical date.
    pub at: UnixMs,
    /// The logical date in the time zone of the reading workflow.
    pub local: String,
    /// The state of the date, or of the task that the wait names.
    pub state: DateState,
}

impl Gate {
    pub(crate) fn new(status: GateStatus) -> Self {
        Self { knows_dates: status == GateStatus::Open, status, watched: BTreeSet::new() }
    }

    /// Whether a task of an upstream date matters. Without `task`, whether its run does.
    pub(crate) fn watches(&self, (workflow, at): (&Name, UnixMs), task: Option<&Name>) -> bool {
        let covers = |dates: &WatchedDates| {
            dates.workflow == *workflow
                && (dates.from..dates.to).contains(&at)
                && dates.task.as_ref().zip(task).is_none_or(|(read, task)| read == task)
        };
        !self.knows_dates || self.watched.iter().any(covers)
    }
}

impl Gap {
    /// Marks the tasks that may read the date: those that would not start if its wait had failed.
    /// A trigger supplies the first tasks.
    #[must_use]
    pub fn readers(&self, definition: &Definition, graph: &Graph) -> Vec<bool> {
        let tasks = &definition.tasks;
        let is_hook = |at: &u32| tasks.get(*at as usize).is_none_or(|it| it.hook.is_some());
        let is_first = |at: &u32| !is_hook(at) && tasks[*at as usize].needs.iter().all(is_hook);
        let first = || (0..).take(tasks.len()).filter(is_first).collect();
        let mut open: Vec<u32> = self.wait.map_or_else(first, |wait| vec![wait]);
        // Only the task itself reads its previous date.
        let is_past = |at: u32| tasks.get(at as usize).is_some_and(|it| it.past.is_some());
        let spreads = !self.wait.is_some_and(is_past);
        let needs_success = |at: &u32| {
            spreads
                && matches!(
                    tasks[*at as usize].trigger_rule,
                    TriggerRule::AllSuccess
                        | TriggerRule::NoneFailed
                        | TriggerRule::NoneFailedMinOneSuccess
                )
        };
        let mut marks = vec![false; tasks.len()];
        while let Some(at) = open.pop() {
            if let Some(mark) = marks.get_mut(at as usize).filter(|mark| !**mark) {
                *mark = true;
                open.extend(graph.successors(at as usize).iter().copied().filter(needs_success));
            }
        }
        marks
    }
}

impl Run {
    pub(crate) fn gate_status(&self) -> Option<&GateStatus> {
        self.gate.as_ref().map(|gate| &gate.status)
    }

    /// Whether no task may start before the upstream dates are known to be complete.
    #[must_use]
    pub fn is_gated(&self) -> bool {
        self.status == RunStatus::Running
            && matches!(self.gate_status(), Some(GateStatus::Due(_) | GateStatus::Closed(_)))
    }

    /// Returns the running upstream date for which the ready tasks wait.
    #[must_use]
    pub fn awaited_date(&self) -> Option<&Gap> {
        if let GateStatus::Closed(gap) = self.gate_status()? { Some(gap) } else { None }
    }
}

impl TriggerDefinition {
    /// Returns the window and the result of the upstream dates that a triggered run reads. A
    /// trigger on failures reads none.
    pub(crate) fn reads(&self) -> Option<(&str, ExpectedResult)> {
        match &self.source {
            EventSource::Runs { wanted: ExpectedResult::Failed, .. }
            | EventSource::Webhook { .. }
            | EventSource::File { .. } => None,
            EventSource::Runs { wanted, .. } => Some(("same", *wanted)),
            EventSource::AllRuns { window, .. } => Some((window, ExpectedResult::Succeeded)),
        }
    }
}
