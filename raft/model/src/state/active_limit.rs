//! Limits on running tasks: `max_active_tasks` of a run, and `max_active` of a task.
//!
//! Ready tasks with equal limits and requirements form a lane. The ready queue holds only as many
//! tasks of each lane as the limits have room for, and the others are parked here. Fair shares,
//! reservations and preemption therefore never see a task that a limit blocks, and a task that waits
//! for a pool or a label keeps no other lane waiting.
//!
//! Several lanes may offer the same room, so the planner and apply also count each start. A start or
//! an end costs one step per lane of its scopes. Tasks without a limit never reach this index.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::blocker::BlockedReason;
use crate::state::ready_queue::QueueKey;
use crate::types::id::{Name, RunId, TaskId};
use crate::types::renames::Renames;
use crate::types::task::TaskStatus;
use crate::types::workflow::Requirements;

/// The attempts that count against one limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Scope {
    Run(RunId),
    Task { workflow: Name, task: Name },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct LaneKey {
    limits: Vec<(Scope, u32)>,
    demand: Requirements,
}

/// Every offered task sorts before every parked one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Lane {
    offered: BTreeSet<QueueKey>,
    parked: BTreeSet<QueueKey>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Usage {
    running: u32,
    lanes: BTreeSet<LaneKey>,
}

/// The ready and running tasks that have a limit. No entry is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LimitIndex {
    scopes: BTreeMap<Scope, Usage>,
    lanes: BTreeMap<LaneKey, Lane>,
}

impl LimitIndex {
    /// Replaces the former names of workflows.
    pub(crate) fn follow(&mut self, renames: &Renames) {
        let scope = |mut scope: Scope| {
            if let Scope::Task { workflow, .. } = &mut scope {
                renames.update(workflow);
            }
            scope
        };
        let lane = |LaneKey { limits, demand }| LaneKey {
            limits: limits.into_iter().map(|(it, limit)| (scope(it), limit)).collect(),
            demand,
        };
        let usage = |Usage { running, lanes }| Usage {
            running,
            lanes: lanes.into_iter().map(lane).collect(),
        };
        let Self { scopes, lanes } = std::mem::take(self);
        self.scopes = scopes.into_iter().map(|(key, it)| (scope(key), usage(it))).collect();
        self.lanes = lanes.into_iter().map(|(key, it)| (lane(key), it)).collect();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.scopes.is_empty()
    }

    pub(crate) fn running(&self, scope: &Scope) -> u32 {
        self.scopes.get(scope).map_or(0, |usage| usage.running)
    }

    fn room(&self, key: &LaneKey) -> usize {
        let rooms =
            key.limits.iter().map(|(scope, limit)| limit.saturating_sub(self.running(scope)));
        rooms.min().unwrap_or(u32::MAX) as usize
    }

    fn change_usage(&mut self, scope: &Scope, change: impl FnOnce(&mut Usage)) {
        let usage = self.scopes.entry(scope.clone()).or_default();
        change(usage);
        if *usage == Usage::default() {
            self.scopes.remove(scope);
        }
    }

    fn park(&mut self, key: &LaneKey, place: QueueKey) {
        for (scope, _) in &key.limits {
            self.change_usage(scope, |usage| _ = usage.lanes.insert(key.clone()));
        }
        self.lanes.entry(key.clone()).or_default().parked.insert(place);
    }

    /// Moves one task into or out of the offer, unless the lane is in balance. Returns the task, and
    /// whether it is offered now.
    fn shift(&mut self, key: &LaneKey) -> Option<(QueueKey, bool)> {
        let room = self.room(key);
        let Lane { offered, parked } = self.lanes.get_mut(key)?;
        let is_overtaken = parked.first().is_some_and(|first| Some(first) < offered.last());
        if offered.len() > room {
            let place = offered.pop_last()?;
            parked.insert(place);
            Some((place, false))
        } else if offered.len() < room || is_overtaken {
            let place = parked.pop_first()?;
            offered.insert(place);
            Some((place, true))
        } else {
            None
        }
    }
}

impl State {
    /// Returns the limits of a task, each with its scope.
    pub(crate) fn limits_of(&self, id: TaskId) -> Vec<(Scope, u32)> {
        let Ok((run, _, spec)) = self.task_in_run(id) else { return Vec::new() };
        let parent = run.parent.as_ref().filter(|it| it.items.is_some() && !*it.is_step);
        let (owner, task) = parent.map_or((id.run, &spec.id), |it| (it.task.run, &it.name));
        let of_task = || Scope::Task { workflow: run.workflow.clone(), task: task.clone() };
        let per_run = spec.active_limits.per_run.map(|limit| (Scope::Run(owner), limit));
        let per_task = spec.active_limits.per_task.map(|limit| (of_task(), limit));
        per_run.into_iter().chain(per_task).collect()
    }

    /// Returns the limit that keeps a task from starting.
    pub(crate) fn reached_limit(&self, task: TaskId) -> Option<BlockedReason> {
        if self.limit_index.is_empty() {
            return None;
        }
        self.limits_of(task).into_iter().find_map(|(scope, limit)| {
            let running = self.limit_index.running(&scope);
            let key =
                if matches!(scope, Scope::Run(_)) { "max_active_tasks" } else { "max_active" };
            (running >= limit).then_some(BlockedReason::ActiveLimit { key, running, limit })
        })
    }

    /// Whether a limit of this task keeps any task out of the ready queue.
    pub(crate) fn has_parked_rivals(&self, task: TaskId) -> bool {
        let (index, limits) = (&*self.limit_index, self.limits_of(task));
        let usages = limits.iter().filter_map(|(scope, _)| index.scopes.get(scope));
        let mut lanes =
            usages.flat_map(|usage| &usage.lanes).filter_map(|key| index.lanes.get(key));
        lanes.any(|lane| !lane.parked.is_empty())
    }

    fn lane_key(&self, task: TaskId, demand: &Requirements) -> LaneKey {
        LaneKey { limits: self.limits_of(task), demand: demand.clone() }
    }

    pub(super) fn is_parked(&self, demand: &Requirements, place: QueueKey) -> bool {
        let lane = self.limit_index.lanes.get(&self.lane_key(place.task, demand));
        lane.is_some_and(|lane| lane.parked.contains(&place))
    }

    pub(super) fn enter_lane(&mut self, demand: &Requirements, place: QueueKey) {
        let key = self.lane_key(place.task, demand);
        if self.limit_index.lanes.get(&key).is_none_or(|lane| !lane.offered.contains(&place)) {
            self.limit_index.0.park(&key, place);
            self.balance_lane(&key);
        }
    }

    /// Removes a task from its lane. The caller removes it from the ready queue.
    pub(super) fn leave_lane(&mut self, demand: &Requirements, place: QueueKey) {
        let key = self.lane_key(place.task, demand);
        let index = &mut self.limit_index.0;
        let Some(lane) = index.lanes.get_mut(&key) else { return };
        lane.offered.remove(&place);
        lane.parked.remove(&place);
        if *lane == Lane::default() {
            index.lanes.remove(&key);
            for (scope, _) in &key.limits {
                index.change_usage(scope, |usage| _ = usage.lanes.remove(&key));
            }
        }
        self.balance_lane(&key);
    }

    /// Counts the start (1) or the end (-1) of an attempt against the limits of its task.
    pub(crate) fn count_active(&mut self, task: TaskId, change: i32) {
        let mut lanes = Vec::new();
        for (scope, _) in self.limits_of(task) {
            self.limit_index.0.change_usage(&scope, |usage| {
                usage.running = usage.running.saturating_add_signed(change);
                lanes.extend(usage.lanes.iter().cloned());
            });
        }
        lanes.iter().for_each(|key| self.balance_lane(key));
    }

    fn balance_lane(&mut self, key: &LaneKey) {
        while let Some((place, is_offered)) = self.limit_index.0.shift(key) {
            self.change_line(self.share_position(place.task.run), &key.demand, |queue| {
                if is_offered {
                    queue.insert(&key.demand, place);
                } else {
                    queue.remove(&key.demand, place);
                }
            });
        }
    }

    /// The index equals one that is built from the runs, and no run exceeds its limit.
    pub(super) fn check_active_limits(&self) -> Result<(), String> {
        let mut built = LimitIndex::default();
        for id in self.runs.keys().flat_map(|&run| self.open_tasks(run)) {
            let found = self.task_in_run(id).ok().filter(|it| it.2.active_limits.is_set());
            let Some((run, task, spec)) = found else { continue };
            let key = self.lane_key(id, &spec.demand);
            let is_queued =
                task.status == TaskStatus::Ready && run.can_start_tasks() && !self.awaits_turn(id);
            if let Some((place, _)) = self.queue_key(id).filter(|_| is_queued) {
                built.park(&key, place);
            }
            for (scope, limit) in key.limits.iter().filter(|_| task.running_attempt().is_some()) {
                built.change_usage(scope, |usage| usage.running += 1);
                if matches!(scope, Scope::Run(_)) && built.running(scope) > *limit {
                    return Err(format!("{scope:?} has more than {limit} running tasks"));
                }
            }
        }
        for key in self.limit_index.lanes.keys() {
            while built.shift(key).is_some() {}
        }
        if built == *self.limit_index {
            return Ok(());
        }
        Err(format!("the limit index should be {built:?}, not {:?}", *self.limit_index))
    }
}
