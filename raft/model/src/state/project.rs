//! Queries about project files: bundles, the workspaces of tasks, and the workers that can prepare
//! them.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::State;
use crate::types::bundle::{Bundle, BundleId};
use crate::types::id::{RunId, TaskId};
use crate::types::namespace::Namespace;
use crate::types::rejection::Rejection;
use crate::types::run::Run;
use crate::types::workflow::{Definition, WorkspaceSpec};

/// The files and settings that a worker must prepare before it starts a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskProject<'a> {
    /// The project files of the run's own version.
    pub bundle: Option<BundleId>,
    /// The task's workspace settings.
    pub workspace: Option<&'a WorkspaceSpec>,
    /// The task that declares the workspace: the task itself, or the `for_each` task of an item.
    /// The positions in [`WorkspaceSpec::inputs`] refer to the tasks of its run.
    pub owner: TaskId,
}

impl State {
    /// Returns the stored bundles by id.
    #[must_use]
    pub fn bundles(&self) -> &BTreeMap<BundleId, Bundle> {
        &self.bundles
    }

    /// Returns the bundles that a workflow version or a live run uses.
    #[must_use]
    pub fn bundles_in_use(&self) -> BTreeSet<BundleId> {
        let whole = self.stored_definitions().values().map(|stored| *stored.definition.bundle);
        let packed = self.packed.values().flat_map(|packed| packed.all()).map(|it| it.bundle);
        // Most versions share their bundles, and `collect` would sort all the duplicates.
        let mut in_use = BTreeSet::new();
        in_use.extend(whole.chain(packed).flatten());
        in_use
    }

    /// Returns the total size of the bundles that each namespace has uploaded. An old version counts
    /// at its full size, as it does in a backup.
    #[must_use]
    pub fn project_bytes(&self) -> BTreeMap<&Namespace, u64> {
        let mut by_uploader = BTreeMap::<_, u64>::new();
        for bundle in self.bundles.values() {
            *by_uploader.entry(*bundle.uploader).or_default() += bundle.bytes;
        }
        let bytes = |index| by_uploader.get(&index).copied().unwrap_or(0);
        self.namespaces().map(|(name, record)| (name, bytes(record.created.index))).collect()
    }

    /// Checks that the bundle of a definition, if it has one, is stored.
    pub(crate) fn check_bundle(&self, definition: &Definition) -> Result<(), Rejection> {
        let missing = definition.bundle.filter(|bundle| !self.bundles.contains_key(bundle));
        missing.map_or(Ok(()), |bundle| Err(Rejection::NoSuchBundle { bundle }))
    }

    /// Records that a definition started or stopped using a bundle.
    pub(crate) fn touch_bundle(&mut self, bundle: Option<BundleId>) {
        let now = self.now();
        if let Some(found) = bundle.and_then(|id| self.bundles.0.get_mut(&id)) {
            found.last_used = Some(now);
        }
    }

    /// Returns the bundle and workspace of a task, a hook or a `for_each` item.
    ///
    /// # Errors
    ///
    /// If the run is not live, or has no such task.
    pub fn task_project(&self, task: TaskId) -> Result<TaskProject<'_>, Rejection> {
        self.task(task)?;
        let owner = self.runs.get(&task.run).and_then(|run| for_each_task(run)).unwrap_or(task);
        let workspace = self.task_definition(owner)?.workspace.as_deref();
        let bundle =
            self.runs.get(&owner.run).and_then(|run| *self.definition(run.definition).bundle);
        Ok(TaskProject { bundle, workspace, owner })
    }

    /// Whether a later task takes this task's artifacts as an input. The consumer may be in the
    /// same run, or name a `for_each` or sub-workflow task of an ancestor that contains this task.
    #[must_use]
    pub fn are_artifacts_taken(&self, task: TaskId) -> bool {
        self.task_definition(task).is_ok_and(|spec| !spec.artifacts.is_empty())
            && (self.is_input(task) || self.is_run_input(task.run))
    }

    fn is_input(&self, task: TaskId) -> bool {
        // No item takes inputs from another, so a loop needs no search.
        let run = self.runs.get(&task.run).filter(|run| run.items().is_none());
        run.is_some_and(|run| self.definition(run.definition).is_input(task.index))
    }

    /// Whether a task of an ancestor takes the artifacts of a child run.
    fn is_run_input(&self, run: RunId) -> bool {
        let parents = self.self_and_ancestors(run).filter_map(|(_, run)| run.parent.as_ref());
        parents.filter(|parent| parent.is_awaited).any(|parent| self.is_input(parent.task))
    }
}

/// Returns the `for_each` task whose items a run executes.
fn for_each_task(run: &Run) -> Option<TaskId> {
    run.parent.as_ref().filter(|it| it.items.is_some() && !*it.is_step).map(|parent| parent.task)
}
