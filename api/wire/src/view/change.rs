//! Wire types for the change stream.

use quorate_model::{Name, RunId, WorkerId};
use serde::{Deserialize, Serialize};

use super::{RunView, TaskView, WorkerView};

/// An event in the change stream.
///
/// An event carries the object's state at the time of sending, which may be later than `index`. Two
/// changes in quick succession may therefore both show the second state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum ChangeView {
    /// A run started, changed or finished.
    #[serde(rename = "run.updated")]
    Run {
        /// Log index of the change.
        index: u64,
        /// The run, with the fields shown in lists.
        run: Box<RunView>,
    },
    /// A task changed.
    #[serde(rename = "task.updated")]
    Task {
        /// Log index of the change.
        index: u64,
        /// ID of the task's run.
        run: RunId,
        /// The task.
        task: Box<TaskView>,
    },
    /// A workflow was created, updated or deleted.
    #[serde(rename = "workflow.updated")]
    Workflow {
        /// Log index of the change.
        index: u64,
        /// Workflow name. Absent if the workflow was deleted or has changed again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<Name>,
    },
    /// A schedule or backfill changed. List them to see which.
    #[serde(rename = "schedules.updated")]
    Schedules {
        /// Log index of the change.
        index: u64,
    },
    /// A cluster-wide setting or a token changed. List them to see which.
    #[serde(rename = "settings.updated")]
    Settings {
        /// Log index of the change.
        index: u64,
    },
    /// A worker registered, changed or left.
    #[serde(rename = "worker.updated")]
    Worker {
        /// Log index of the change.
        index: u64,
        /// Worker ID.
        id: WorkerId,
        /// The worker, with the fields shown in lists. Absent if it was removed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        worker: Option<Box<WorkerView>>,
    },
    /// The leader known to this node changed.
    #[serde(rename = "cluster.leader")]
    Leader {
        /// Node ID of the leader, or null if there is none.
        leader: Option<u64>,
        /// This node's Raft term.
        term: u64,
    },
    /// Events were missed, so reload the watched objects. The stream continues after `index`.
    #[serde(rename = "reset")]
    Reset {
        /// Last applied log index.
        index: u64,
    },
}

impl ChangeView {
    /// The type on the wire.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Run { .. } => "run.updated",
            Self::Task { .. } => "task.updated",
            Self::Workflow { .. } => "workflow.updated",
            Self::Schedules { .. } => "schedules.updated",
            Self::Settings { .. } => "settings.updated",
            Self::Worker { .. } => "worker.updated",
            Self::Leader { .. } => "cluster.leader",
            Self::Reset { .. } => "reset",
        }
    }

    /// Returns the log index, or `None` for an event that is not in the log.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        match *self {
            Self::Run { index, .. }
            | Self::Task { index, .. }
            | Self::Workflow { index, .. }
            | Self::Schedules { index }
            | Self::Settings { index }
            | Self::Worker { index, .. }
            | Self::Reset { index } => Some(index),
            Self::Leader { .. } => None,
        }
    }
}
