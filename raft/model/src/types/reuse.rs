//! Tasks that are already finished when a run starts: reused results and excluded tasks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::child::COLLECTED_BYTES_MAX;
use crate::types::id::{Json, RunId, UnixMs};
use crate::types::journal::Journal;
use crate::types::received::Received;
use crate::types::rejection::Rejection;
use crate::types::task::{LogStamp, OUTPUT_BYTES_MAX, Task, TaskEnd, TaskStatus};
use crate::types::workflow::{Definition, ITEMS_MAX};

/// The work that a new run can skip. Computed before the log by
/// [`plan::rerun`](crate::plan::rerun) or [`plan::select_tasks`](crate::plan::select_tasks).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReusedTasks {
    /// The tasks that are already finished. Never includes hooks, which execute in every run.
    pub ended: Vec<ReusedTask>,
    /// The position of the task to start with. Its trigger rule is ignored, because the user chose
    /// the task explicitly.
    pub first: Option<u32>,
}

/// A task that is already finished when its run starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReusedTask {
    /// The task's position in the definition.
    pub task: u32,
    /// The result; [`TaskEnd::Disabled`] for an excluded task. [`TaskEnd::Cancelled`] means that
    /// the task runs, but reuses the items or sub-workflow tasks that `origin` completed.
    pub end: TaskEnd,
    /// The chosen arm, if the task is a switch.
    pub branch: Option<u32>,
    /// The outputs of a successful task: a JSON object of at most [`OUTPUT_BYTES_MAX`] bytes, or a
    /// list of item outputs of at most [`COLLECTED_BYTES_MAX`] bytes.
    pub outputs: Option<Json>,
    /// The run that executed the task; `None` for an excluded task.
    pub origin: Option<Origin>,
    /// The results of the items of a finished loop. Empty unless they decided the result.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub item_ends: Since<3, Box<[TaskEnd]>>,
    /// How many of these items have outputs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub items_with_outputs: Since<3, u32>,
    /// The stored settings that the task received.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub received: Since<4, Option<Box<Received>>>,
    /// Whether a task that resumes keeps the successes of its child run, whatever has changed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub keeps_results: Since<5, bool>,
    /// The recorded calls with which a flow resumes.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub journal: Since<5, Option<Box<Journal>>>,
}

/// The run that executed a reused task, with the details that expressions can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The run that has the task's attempts, logs and artifacts.
    pub run: RunId,
    /// When the last attempt was assigned.
    pub started_at: Option<UnixMs>,
    /// The exit code of the last attempt.
    pub exit_code: Option<i32>,
}

impl ReusedTasks {
    /// Takes the results of `newer` in place of its own for the same tasks.
    pub fn replace(&mut self, newer: Self) {
        let tasks: BTreeSet<u32> = newer.ended.iter().map(|it| it.task).collect();
        self.ended.retain(|it| !tasks.contains(&it.task));
        self.first.take_if(|at| newer.ended.iter().any(|it| it.task == *at && !it.resumes()));
        self.ended.extend(newer.ended);
    }

    /// Builds the initial tasks of a new run.
    ///
    /// # Errors
    ///
    /// Fails if the reused tasks do not match the definition.
    pub(crate) fn tasks(
        self,
        definition: &Definition,
        now: LogStamp,
    ) -> Result<Vec<Task>, Rejection> {
        let Self { ended, first } = self;
        let mut tasks = vec![Task::waiting(); definition.tasks.len()];
        for reused in ended {
            let position = reused.task;
            let task = tasks.get_mut(position as usize).filter(|task| task.end().is_none());
            match task {
                Some(task) if reused.is_valid_for(definition) => *task = reused.into_task(now),
                Some(_) | None => return Err(Rejection::BadHeadStart { position }),
            }
        }
        let begins = |first: u32| {
            let is_open = tasks.get(first as usize).is_some_and(|task| task.end().is_none());
            is_open && definition.tasks[first as usize].hook.is_none()
        };
        match first.filter(|&first| !begins(first)) {
            Some(position) => Err(Rejection::BadHeadStart { position }),
            None => Ok(tasks),
        }
    }
}

impl ReusedTask {
    /// Creates a result without a branch, outputs or items.
    #[must_use]
    pub fn new(task: u32, end: TaskEnd, origin: Option<Origin>) -> Self {
        Self {
            task,
            end,
            branch: None,
            outputs: None,
            origin,
            item_ends: Since::default(),
            items_with_outputs: Since(0),
            received: Since(None),
            keeps_results: Since(false),
            journal: Since(None),
        }
    }

    /// Whether the task runs, and reuses only the work that it has finished before.
    #[must_use]
    pub fn resumes(&self) -> bool {
        self.end == TaskEnd::Cancelled
    }

    fn is_valid_for(&self, definition: &Definition) -> bool {
        let Self { task, end, branch, outputs, origin, item_ends, .. } = self;
        let Some(spec) = definition.tasks.get(*task as usize) else { return false };
        let arms = spec.action.switch().map(|switch| switch.arms.len());
        let is_arm = |&arm: &u32| arms.is_some_and(|arms| arm as usize <= arms);
        let bytes_max =
            if spec.for_each.is_some() { COLLECTED_BYTES_MAX } else { OUTPUT_BYTES_MAX };
        let fits =
            |outputs: &Json| *end == TaskEnd::Succeeded && outputs.as_str().len() <= bytes_max;
        let is_flow = spec.conduct.has_journal && self.journal.is_some();
        let is_begun = || (is_flow || spec.can_reuse_results()) && branch.is_none();
        spec.hook.is_none()
            && item_ends.len() <= spec.for_each.as_ref().map_or(0, |_| ITEMS_MAX)
            && (*end != TaskEnd::Cancelled || is_begun())
            && (origin.is_some() || *end == TaskEnd::Disabled)
            && branch.as_ref().is_none_or(is_arm)
            && outputs.as_ref().is_none_or(fits)
    }

    fn into_task(self, now: LogStamp) -> Task {
        #[rustfmt::skip]
        let Self {
            task: _, end, branch, outputs, origin, item_ends, items_with_outputs, received,
            keeps_results, journal,
        } = self;
        if journal.is_some() {
            return Task { journal, ..Task::waiting() };
        }
        if end == TaskEnd::Cancelled {
            return Task { origin, received, keeps_results, ..Task::waiting() };
        }
        let (status, ended) = (TaskStatus::Ended(end), Some(now));
        Task {
            status,
            ended,
            branch,
            outputs,
            origin,
            item_ends,
            items_with_outputs,
            received,
            ..Task::waiting()
        }
    }
}
