//! Indexes of the waiting tasks, so that an entry visits only the waits that it can affect.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::format::Feature;
use crate::state::State;
use crate::state::concurrency::GroupKey;
use crate::types::id::{LogIndex, Name, TaskId};
use crate::types::wait::WaitState;
use crate::types::workflow::Wait;

/// Empty before format 3.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct WaitIndex {
    /// The tasks that have a window for the leader to look up. The longest due is first.
    pub(crate) due: BTreeSet<(LogIndex, TaskId)>,
    /// The tasks that wait for a single task, by the upstream workflow and task.
    pub(crate) by_task: BTreeMap<(Name, Name), BTreeSet<TaskId>>,
    /// The concurrency groups of awaited workflows in which a run is queued.
    pub(crate) queues: BTreeSet<GroupKey>,
}

impl WaitIndex {
    /// Builds the index from scratch.
    pub(crate) fn of(state: &State) -> Self {
        let mut index = Self::default();
        if !state.has(Feature::WaitIndex) {
            return index;
        }
        for &task in state.waiters.values().flatten() {
            index.due.extend(state.due_key(task));
            let wait = state.task_definition(task).ok().and_then(|spec| spec.wait());
            for key in wait.into_iter().flat_map(awaited_tasks) {
                index.by_task.entry(key).or_default().insert(task);
            }
        }
        let groups = state.groups.by_name.keys();
        index.queues = groups.filter(|group| state.is_awaited_queue(group)).cloned().collect();
        index
    }
}

fn awaited_tasks(wait: &Wait) -> impl Iterator<Item = (Name, Name)> {
    wait.dependencies().filter_map(|wanted| Some((wanted.workflow.clone(), wanted.task.clone()?)))
}

/// Removes a task from a map that holds no empty set. Returns whether the key is gone.
fn remove<K: Ord>(sets: &mut BTreeMap<K, BTreeSet<TaskId>>, key: &K, task: TaskId) -> bool {
    let is_last = sets.get_mut(key).is_some_and(|set| set.remove(&task) && set.is_empty());
    is_last && sets.remove(key).is_some()
}

impl State {
    /// Whether the leader has to look up the dates of a waiting task or of a gate.
    #[must_use]
    pub fn has_due_lookups(&self) -> bool {
        !self.wait_index.due.is_empty() || !self.gates.due.is_empty()
    }

    /// Subscribes a task to the runs that it waits for.
    pub(crate) fn add_waiter(&mut self, task: TaskId, wait: &Wait) {
        for wanted in wait.dependencies() {
            let waiting = self.waiters.entry(wanted.workflow.clone()).or_default();
            if waiting.insert(task) && waiting.len() == 1 {
                self.index_queues_of(&wanted.workflow);
            }
        }
        if self.has(Feature::WaitIndex) {
            for key in awaited_tasks(wait) {
                self.wait_index.0.by_task.entry(key).or_default().insert(task);
            }
        }
    }

    pub(crate) fn remove_waiter(&mut self, task: TaskId, wait: &Wait) {
        for wanted in wait.dependencies() {
            if remove(&mut self.waiters, &wanted.workflow, task) {
                self.index_queues_of(&wanted.workflow);
            }
        }
        for key in awaited_tasks(wait) {
            remove(&mut self.wait_index.0.by_task, &key, task);
        }
    }

    /// Replaces the progress of a task's wait.
    pub(crate) fn set_wait_state(&mut self, task: TaskId, awaited: Option<WaitState>) {
        if let Some(key) = self.due_key(task) {
            self.wait_index.0.due.remove(&key);
        }
        self.task_mut(task).awaited = awaited.map(Box::new);
        let key = self.due_key(task).filter(|_| self.has(Feature::WaitIndex));
        self.wait_index.0.due.extend(key);
    }

    /// Must be called whenever the runs of a group change.
    pub(crate) fn index_queue(&mut self, group: &GroupKey) {
        if self.has(Feature::WaitIndex) && self.is_awaited_queue(group) {
            self.wait_index.0.queues.insert(group.clone());
        } else {
            self.wait_index.0.queues.remove(group);
        }
    }

    fn index_queues_of(&mut self, workflow: &Name) {
        let queues = self.groups.of(workflow).filter(|(_, it)| it.in_order().next().is_some());
        for group in queues.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.index_queue(&group);
        }
    }

    fn is_awaited_queue(&self, key: &GroupKey) -> bool {
        self.waiters.contains_key(&key.0)
            && self.groups.by_name.get(key).is_some_and(|group| group.in_order().next().is_some())
    }

    fn due_key(&self, task: TaskId) -> Option<(LogIndex, TaskId)> {
        Some((self.task(task).ok()?.awaited.as_ref()?.due_since()?, task))
    }

    /// The index equals one that is built from scratch.
    pub(super) fn check_wait_index(&self) -> Result<(), String> {
        let (expected, found) = (WaitIndex::of(self), &self.wait_index.0);
        if expected == *found {
            return Ok(());
        }
        Err(format!("the index of waits should be {expected:?}, not {found:?}"))
    }
}
