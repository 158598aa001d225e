//! The part of a run that determines the state of its date.
//!
//! The history stores these records, and keeps them after it has pruned their runs.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::format::Since;
use crate::types::id::{Json, LogIndex, Name, RunId, TaskId, UnixMs};
use crate::types::run::{Run, RunEnd};
use crate::types::task::{LogStamp, Task, TaskEnd};
use crate::types::workflow::{Definition, TaskDefinition};

/// The state of a date combines at most this many runs, the newest ones.
pub const DATE_RUNS_MAX: usize = 1_000;

/// The history keeps the records of about this many pruned runs per workflow.
pub const EXPIRED_RECORDS_MAX: usize = 10_000;

/// A run, reduced to the results of its tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The run id.
    pub run: RunId,
    /// The workflow version.
    pub version: u32,
    /// The logical date.
    pub logical_time: UnixMs,
    /// The start of the data interval.
    pub since: UnixMs,
    /// When the run was created.
    pub created: LogStamp,
    /// The result and its time; `None` while the run is active.
    pub ended: Option<(RunEnd, LogStamp)>,
    /// See [`Run::is_imported`].
    pub is_imported: bool,
    /// Whether retention has pruned the run. The history sets this when it reads the record.
    #[serde(skip)]
    pub is_expired: bool,
    /// The tasks of the run's version. The history encodes this separately, so that a scan decodes
    /// it once per version.
    #[serde(skip)]
    pub outline: Arc<Outline>,
    /// Set by the fold if the run belongs to another part of the date than the one that decides it.
    #[serde(skip)]
    pub(crate) is_ignored: bool,
    pub(crate) schedule: Option<Name>,
    pub(crate) rerun_of: Option<RunId>,
    pub(crate) params_hash: u64,
    pub(crate) vars_hash: Option<u64>,
    pub(crate) was_withdrawn: bool,
    pub(crate) is_triggered: bool,
    /// The dates that the run reads because of a trigger.
    pub(crate) triggers: Vec<DateInput>,
    /// In the order of the outline.
    pub(crate) tasks: Vec<TaskRecord>,
    /// See [`Run::is_foreign_call`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) is_foreign_call: Since<4, bool>,
    /// The calling task, if its run may call this workflow several times.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) sibling_call: Since<4, Option<TaskId>>,
    /// Whether a user started the run: by hand, as a rerun or in a backfill.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) is_requested: Since<4, bool>,
    /// Whether the run is unfinished, and has not changed any data yet.
    #[serde(skip)]
    pub(crate) is_idle: bool,
}

/// The tasks of a definition, with their dependencies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    pub(crate) timezone: Option<String>,
    /// The schedules, if they differ in their parameters and so do separate work.
    pub(crate) schedules: Vec<Name>,
    pub(crate) tasks: Vec<TaskOutline>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskOutline {
    pub(crate) id: Name,
    pub(crate) is_hook: bool,
    /// Without hooks, which execute in every run.
    pub(crate) needs: Vec<u32>,
    pub(crate) inputs: Vec<DateInput>,
    /// The former ids, which [`Renames`](crate::Renames) adds when a record is read.
    #[serde(skip)]
    pub(crate) aliases: Vec<Name>,
}

impl TaskOutline {
    /// Whether the task has this id, or had it.
    pub(crate) fn is(&self, id: &(impl Borrow<str> + ?Sized)) -> bool {
        [&self.id].into_iter().chain(&self.aliases).any(|own| own.as_str() == id.borrow())
    }
}

/// The upstream dates that a wait, a trigger or a sub-workflow task reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DateInput {
    pub(crate) workflow: Name,
    pub(crate) task: Option<Name>,
    pub(crate) window: String,
    /// Whether the reader can go ahead without them.
    pub(crate) is_optional: bool,
    /// Whether the task calls the workflow, and so reads what that run has read.
    pub(crate) is_call: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskRecord {
    pub(crate) part: Part,
    pub(crate) end: Option<TaskEnd>,
    /// Whether the task failed and nothing handled the failure.
    pub(crate) is_failure: bool,
    /// The log entries between the run's creation and the task's end. Zero if the task failed
    /// without having started.
    pub(crate) ended_after: u64,
    /// The log entries between the end of the task's wait and its own end.
    pub(crate) worked_for: u64,
}

/// A task's part in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Part {
    #[default]
    LeftOut,
    Executed,
    Reused(RunId),
}

impl Part {
    pub(crate) fn of(task: &Task, spec: &TaskDefinition) -> Self {
        match task.reused_from() {
            Some(origin) => Self::Reused(origin.run),
            None if task.end() == Some(TaskEnd::Disabled) && !spec.disabled => Self::LeftOut,
            None => Self::Executed,
        }
    }
}

impl TaskRecord {
    /// Whether the task has ended after it may have changed data.
    pub(crate) fn has_worked(&self) -> bool {
        let is_unstarted =
            |end| matches!(end, TaskEnd::Skipped | TaskEnd::Disabled | TaskEnd::UpstreamFailed);
        self.part == Part::Executed && self.ended_after > 0 && !self.end.is_none_or(is_unstarted)
    }
}

impl RunRecord {
    /// Returns hashes of the run's parameters and of the variables that it overrides.
    #[must_use]
    pub const fn inputs(&self) -> (u64, Option<u64>) {
        (self.params_hash, self.vars_hash)
    }

    /// Like [`Run::decides_date`].
    pub(crate) fn decides_date(&self) -> bool {
        self.counts() && self.tasks.iter().all(|task| task.part == Part::Executed)
    }

    pub(crate) fn counts(&self) -> bool {
        !self.was_withdrawn && !self.is_ignored
    }

    pub(crate) fn end_index(&self, task: &TaskRecord) -> LogIndex {
        LogIndex(self.created.index.0.saturating_add(task.ended_after))
    }

    pub(crate) fn named_tasks(&self) -> impl Iterator<Item = (&TaskOutline, &TaskRecord)> {
        self.outline.tasks.iter().zip(&self.tasks)
    }

    /// Returns the tasks in the order of another version.
    pub(crate) fn tasks_in(&self, outline: &Outline) -> Vec<TaskRecord> {
        let by_id: BTreeMap<_, _> = self.named_tasks().map(|(it, task)| (&it.id, *task)).collect();
        outline.tasks.iter().map(|it| by_id.get(&it.id).copied().unwrap_or_default()).collect()
    }
}

impl Run {
    /// Identifies the overridden variables, including inherited ones. `None` if there are none.
    pub(crate) fn vars_hash(&self) -> Option<u64> {
        hash_vars(&self.vars).or_else(|| *self.owning_parent()?.vars_hash)
    }

    /// Whether the run excludes a task, so that its success does not show that its date is complete.
    #[must_use]
    pub fn leaves_out_tasks(&self, definition: &Definition) -> bool {
        self.parts(definition).any(|part| part == Part::LeftOut)
    }

    /// Whether the run executes every task, so that the earlier runs of its date no longer count.
    #[must_use]
    pub fn decides_date(&self, definition: &Definition) -> bool {
        !self.was_withdrawn(definition) && self.parts(definition).all(|part| part == Part::Executed)
    }

    /// Whether the run was cancelled before any of its tasks could have an effect.
    pub(crate) fn was_withdrawn(&self, definition: &Definition) -> bool {
        self.end() == Some(RunEnd::Cancelled) && self.is_untouched(definition)
    }

    /// Whether no task that may change data has started.
    pub(crate) fn is_untouched(&self, definition: &Definition) -> bool {
        let mut tasks = self.tasks.iter().zip(&definition.tasks);
        tasks.all(|(task, spec)| !spec.may_write() || task.attempts_begun.0 == 0)
    }

    fn parts(&self, definition: &Definition) -> impl Iterator<Item = Part> {
        self.tasks.iter().zip(&definition.tasks).map(|(task, spec)| Part::of(task, spec))
    }
}

pub(crate) fn hash_vars(vars: &BTreeMap<Name, Json>) -> Option<u64> {
    (!vars.is_empty()).then(|| {
        let mut hash = Xxh3Default::new();
        for (name, value) in vars {
            hash.update(format!("{name}={}\n", value.as_str()).as_bytes());
        }
        hash.digest()
    })
}

/// The records that the history keeps when it prunes runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The finished runs to prune.
    pub runs: Vec<RunId>,
    /// The earliest logical date to keep, for each workflow that has too many records of pruned
    /// runs.
    pub kept_from: BTreeMap<Name, UnixMs>,
}
