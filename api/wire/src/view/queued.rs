//! Wire type for queued tasks.

use quorate_model::workflow::{JobKind, SlotKind};
use quorate_model::{BlockedReason, Name, RunId, State, TaskId};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// A task that is ready but not yet assigned to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueuedView {
    /// Run ID.
    pub run: RunId,
    /// Task ID.
    pub task: Name,
    /// Workflow name.
    pub workflow: Name,
    /// When the task became ready.
    pub queued_at: Time,
    /// What the task is waiting for, such as a free slot, a worker with matching labels, or a pool.
    pub waits_for: String,
    /// Whether the task cannot start without operator action.
    pub stuck: bool,
}

impl QueuedView {
    /// Builds the view from the stored state.
    pub fn of(state: &State, id: TaskId) -> Option<Self> {
        let spec = state.task_definition(id).ok()?;
        let obstacle = state.blocked_reason(id)?;
        Some(Self {
            run: id.run,
            task: spec.id.clone(),
            workflow: state.runs().get(&id.run)?.workflow.clone(),
            queued_at: Time(state.task(id).ok()?.ready?.at),
            waits_for: explain(&obstacle),
            stuck: obstacle.needs_operator(),
        })
    }
}

/// Describes what a task waits for. Adds the prerequisite of a kind, which the model does not know.
pub(super) fn explain(reason: &BlockedReason) -> String {
    let Some(JobKind { kind, slot }) = reason.missing_kind() else { return reason.to_string() };
    let needs = quorate_spec::prerequisite(kind.as_str());
    let slots = match slot {
        SlotKind::Local => "",
        SlotKind::Remote => ", and `remote_slots` above 0",
    };
    format!("{reason}. A worker needs {needs}{slots}. Its `kinds` setting overrides the detection")
}

#[cfg(test)]
mod tests {
    use quorate_model::JobBlocker;

    use super::*;

    #[test]
    fn missing_kind_names_its_prerequisite() {
        let job = JobKind { kind: "spark".parse().unwrap(), slot: SlotKind::Remote };
        let reason = BlockedReason::NoKind { job, labels: String::new() };
        let text = "a worker that can run spark tasks; no live worker can. A worker needs \
                    spark-submit on its PATH, and `remote_slots` above 0. Its `kinds` setting \
                    overrides the detection";
        assert_eq!(explain(&reason), text);
        let take_over = BlockedReason::Job(JobBlocker::NoSuccessor(Box::new(reason)));
        assert!(explain(&take_over).ends_with(text));
    }
}
