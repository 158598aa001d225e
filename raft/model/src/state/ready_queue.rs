//! The ready queue: tasks that wait for a worker. Each namespace has its own queue.
//!
//! Tasks with equal requirements share a line, sorted by priority. If no worker fits the first task
//! of a line, none fits the rest. The cost of a plan therefore depends only on the number of lines
//! and assignments, and tasks that no worker fits do not block others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::{DurationMs, LogIndex, TaskId, UnixMs};
use crate::types::task::{Outcome, TaskStatus};
use crate::types::timer::Timer;
use crate::types::workflow::{Definition, Requirements, Resources, is_preemptible};

/// The sort key of a task in the ready queue; lower is dispatched first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueKey {
    /// The priority of the run, then that of the task.
    urgency: (Reverse<i32>, Reverse<i32>),
    /// The log entry that made the task ready.
    pub(crate) since: LogIndex,
    /// The task.
    pub task: TaskId,
}

impl QueueKey {
    pub(crate) fn new(of_run: i32, of_task: i32, since: LogIndex, task: TaskId) -> Self {
        Self { urgency: (Reverse(of_run), Reverse(of_task)), since, task }
    }

    /// Whether the task's run is preemptible.
    pub(crate) fn is_preemptible(self) -> bool {
        is_preemptible(self.urgency.0.0)
    }
}

/// The ready tasks of one namespace's active runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ReadyQueue {
    /// No line is empty.
    lines: BTreeMap<Requirements, BTreeSet<QueueKey>>,
}

impl ReadyQueue {
    pub(crate) fn insert(&mut self, demand: &Requirements, place: QueueKey) {
        if let Some(line) = self.lines.get_mut(demand) {
            line.insert(place);
        } else {
            self.lines.insert(demand.clone(), BTreeSet::from([place]));
        }
    }

    pub(crate) fn remove(&mut self, demand: &Requirements, place: QueueKey) {
        let Some(line) = self.lines.get_mut(demand) else { return };
        line.remove(&place);
        if line.is_empty() {
            self.lines.remove(demand);
        }
    }

    pub(crate) fn contains(&self, demand: &Requirements, place: QueueKey) -> bool {
        self.lines.get(demand).is_some_and(|line| line.contains(&place))
    }

    pub(crate) fn len(&self) -> usize {
        self.lines.values().map(BTreeSet::len).sum()
    }

    /// Returns each line with its requirements.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&Requirements, &BTreeSet<QueueKey>)> {
        self.lines.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}

type Line<'s> = (&'s Requirements, &'s BTreeSet<QueueKey>);

/// Whether a line's tasks request resources or are remote jobs. Planning searches for such lines.
pub(super) fn is_special(demand: &Requirements) -> bool {
    demand.resources != Resources::default() || demand.job.is_some()
}

/// Returns the resources of the lines that request any.
fn sizes<'s>(lines: impl Iterator<Item = Line<'s>>) -> impl Iterator<Item = Resources> {
    lines.map(|(demand, _)| demand.resources).filter(|size| *size != Resources::default())
}

/// Whether two lines request different amounts of resources.
pub(crate) fn has_mixed_sizes<'s>(lines: impl Iterator<Item = Line<'s>>) -> bool {
    let mut rest = sizes(lines);
    rest.next().is_some_and(|first| rest.any(|other| other != first))
}

/// Returns the longest-waiting task of each priority in a line.
fn first_of_each_priority(line: &BTreeSet<QueueKey>) -> impl Iterator<Item = &QueueKey> {
    successors(line.first(), move |first| {
        let last_possible = QueueKey { since: LogIndex(u64::MAX), ..**first };
        line.range((Bound::Excluded(last_possible), Bound::Unbounded)).next()
    })
}

impl State {
    /// Returns the lines of all namespaces.
    pub(crate) fn all_lines(&self) -> impl Iterator<Item = Line<'_>> {
        self.queues().flat_map(ReadyQueue::lines)
    }

    /// Returns the [special](is_special) lines, without a search if there are none.
    pub(crate) fn special_lines(&self) -> impl Iterator<Item = Line<'_>> {
        let count = if self.shares.all.is_empty() { usize::MAX } else { self.shares.special_lines };
        self.all_lines().filter(|(demand, _)| is_special(demand)).take(count)
    }

    /// Changes one line of a share's queue, and updates the indexes of the queues.
    pub(super) fn change_line(
        &mut self,
        at: usize,
        demand: &Requirements,
        change: impl Fn(&mut ReadyQueue),
    ) {
        let queue = self.queue_mut(at);
        let before = queue.lines.len();
        change(queue);
        let (after, shares) = (queue.lines.len(), &mut self.shares.0);
        if before == after || shares.all.is_empty() {
            return;
        }
        if is_special(demand) {
            shares.special_lines = (shares.special_lines + after).saturating_sub(before);
        }
        if after == 0 {
            shares.with_ready_tasks.remove(&at);
        } else {
            shares.with_ready_tasks.insert(at);
        }
    }

    pub(crate) fn has_more_lines_than(&self, limit: usize) -> bool {
        self.shares.with_ready_tasks.len() > limit
            || self.queues().map(|queue| queue.lines.len()).sum::<usize>() > limit
    }

    pub(crate) fn ready_sizes(&self) -> impl Iterator<Item = Resources> {
        sizes(self.special_lines())
    }

    /// Returns the ready tasks by priority, then longest waiting first. Sorts the whole queue.
    pub fn ready(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.ready_keys().into_iter().map(|place| place.task)
    }

    /// Like [`ready`](Self::ready), but returns the sort keys.
    #[must_use]
    pub fn ready_keys(&self) -> Vec<QueueKey> {
        let mut all: Vec<QueueKey> = self.ready_lines().flatten().copied().collect();
        all.sort_unstable();
        all
    }

    /// Returns the first task of each line, in dispatch order. If no worker fits one of them, none
    /// fits the tasks behind it. The cost depends only on the number of lines.
    #[must_use]
    pub fn ready_heads(&self) -> Vec<QueueKey> {
        let mut fronts: Vec<QueueKey> =
            self.all_lines().filter_map(|(_, line)| line.first().copied()).collect();
        fronts.sort_unstable();
        fronts
    }

    /// Returns the lines, each in dispatch order. The tasks of a line have equal requirements
    /// and the same namespace.
    pub fn ready_lines(&self) -> impl Iterator<Item = &BTreeSet<QueueKey>> {
        self.all_lines().map(|(_, line)| line)
    }

    /// Returns when the longest-waiting ready task became ready. The cost depends only on the
    /// number of lines and of distinct priorities.
    #[must_use]
    pub fn ready_since(&self) -> Option<UnixMs> {
        let places = self.ready_lines().flat_map(first_of_each_priority);
        let first = places.min_by_key(|place| place.since)?;
        Some(self.task(first.task).ok()?.ready?.at)
    }

    /// Queues a task for a worker or for a decision by the leader, unless it needs its run's turn.
    pub(crate) fn enqueue(&mut self, task: TaskId) {
        let found = self.queue_key(task).filter(|_| !self.awaits_turn(task));
        let Some((place, spec)) = found else { return };
        if self.task(task).is_ok_and(|found| found.status != TaskStatus::Ready) {
            self.deciding.insert((place.since, task));
            return;
        }
        let (owner, demand) = (self.share_position(task.run), &spec.tasks[task.position()].demand);
        if spec.tasks[task.position()].active_limits.is_set() {
            self.enter_lane(demand, place);
        } else {
            self.change_line(owner, demand, |queue| queue.insert(demand, place));
        }
        if let Some(at) = self.dispatch_timeout(task).map(|timeout| self.now().after(timeout)) {
            self.set_timer(at, Timer::Offer(task));
            self.task_mut(task).offered_until = Some(at);
        }
    }

    /// Returns how long a ready task may wait for a worker. A preempted task has no limit.
    pub(crate) fn dispatch_timeout(&self, id: TaskId) -> Option<DurationMs> {
        let last = self.task(id).ok()?.attempts.last().map(|past| &past.outcome);
        let timeout = self.task_definition(id).ok()?.dispatch_timeout;
        timeout.filter(|_| last != Some(&Outcome::Preempted))
    }

    /// Removes a task from the ready queue or the decision queue.
    pub(crate) fn dequeue(&mut self, task: TaskId) {
        self.dequeue_from(self.share_position(task.run), task);
    }

    /// Like [`dequeue`](Self::dequeue), given the position of the task's share.
    pub(crate) fn dequeue_from(&mut self, owner: usize, task: TaskId) {
        let Some((place, spec)) = self.queue_key(task) else { return };
        self.deciding.remove(&(place.since, task));
        let demand = &spec.tasks[task.position()].demand;
        self.change_line(owner, demand, |queue| queue.remove(demand, place));
        if spec.tasks[task.position()].active_limits.is_set() {
            self.leave_lane(demand, place);
        }
        if self.task(task).is_ok_and(|found| found.offered_until.is_some())
            && let Some(at) = self.task_mut(task).offered_until.take()
        {
            self.unset_timer(at, Timer::Offer(task));
        }
    }

    /// Returns a ready task's sort key and the definition of its run.
    pub(crate) fn queue_key(&self, id: TaskId) -> Option<(QueueKey, Arc<Definition>)> {
        let run = self.runs.get(&id.run)?;
        let definition = self.definition(run.definition);
        let of_task = definition.tasks.get(id.position())?.priority;
        let since = run.tasks.get(id.position())?.ready?.index;
        Some((QueueKey::new(run.priority, of_task, since, id), Arc::clone(definition)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_task_of_each_priority_is_found() {
        let key = |(run, task, since)| QueueKey::new(run, task, LogIndex(since), TaskId::default());
        let line = [(5, 0, 8), (5, 0, 9), (0, 1, 7), (0, 0, 2), (0, 0, 3)].map(key).into();
        let firsts: Vec<u64> = first_of_each_priority(&line).map(|first| first.since.0).collect();
        assert_eq!(firsts, [8, 7, 2]);
    }
}
