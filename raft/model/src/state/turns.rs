//! Turns: without a `concurrency` limit, the runs that Quorate starts work one at a time.
//!
//! The runs of a workflow form one line for each set of parameters that its schedules have. A run
//! stays queued until it first gets the turn. After that, only the tasks that need a worker and are
//! no sensors need the turn, so a run that has yielded still waits, polls and asks.
//!
//! The holder keeps the turn until it ends, because another run between its tasks could overwrite
//! what they pass to each other. It yields only while another run is waiting; see [`yields`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::concurrency::QueueBlockers;
use crate::state::handover::{find_blocker, open_windows};
use crate::types::id::{BackfillId, Name, RunId, TaskId, UnixMs};
use crate::types::namespace_record::Access;
use crate::types::run::{Run, RunStatus, Trigger};
use crate::types::schedule::ON_TIME_WITHIN;
use crate::types::task::{Task, TaskStatus};
use crate::types::workflow::{Relation, TaskDefinition};

/// The workflow, and the [line](crate::TurnState::line) within it.
pub(crate) type LineKey = (Name, Option<Name>);

/// The part of a line that a run is in. The waiting runs get the turn in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Rank {
    Holder,
    /// Waiting, to finish the work that it has begun.
    Resuming,
    Current,
    /// Waiting, and preemptible like a backfill.
    Low,
    /// Needs no turn at the moment.
    Idle,
}

/// The unfinished runs of a line, by rank and sequence number.
type Line = BTreeMap<(Rank, u64), RunId>;

/// The index of the runs that take turns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Turns {
    /// No line is empty.
    pub(crate) lines: BTreeMap<LineKey, Line>,
    /// The lines with a waiting run, whose holder waits for other runs. Any entry can change the
    /// verdict on such a holder.
    pub(crate) stalled: BTreeSet<LineKey>,
}

/// The next change that a line needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Move {
    Grant(RunId),
    Yield(RunId),
    /// Raises a preemptible holder to the priority of a run that waits for it.
    Hurry(RunId, i32),
}

pub(crate) fn line_key(run: &Run) -> Option<LineKey> {
    Some((run.workflow.clone(), run.turn_state.as_ref()?.line.clone()))
}

fn holders(line: &Line) -> impl Iterator<Item = RunId> + Clone {
    line.range(..(Rank::Resuming, 0)).map(|(_, &id)| id)
}

/// Returns the waiting runs whose rank is below `end`.
fn waiting(line: &Line, end: Rank) -> impl Iterator<Item = RunId> + Clone {
    line.range((Rank::Resuming, 0)..(end, 0)).map(|(_, &id)| id)
}

fn has_worked(run: &Run) -> bool {
    run.turn_state.as_ref().is_some_and(|it| it.has_worked)
}

/// Returns the position that a run has while it is waiting.
fn claim(run: &Run) -> (Rank, u64) {
    let fresh = if run.is_preemptible() { Rank::Low } else { Rank::Current };
    let rank = if has_worked(run) { Rank::Resuming } else { fresh };
    (rank, run.turn.as_ref().map_or(0, |it| it.number))
}

fn backfill_of(run: &Run) -> Option<BackfillId> {
    if let Trigger::Backfill { backfill, .. } = run.trigger { Some(backfill) } else { None }
}

impl State {
    /// Returns the run whose turn a live run uses: itself, or the outermost run that waits for it.
    pub(crate) fn turn_owner(&self, id: RunId) -> Option<(RunId, &Run)> {
        if self.turns.lines.is_empty() {
            return None;
        }
        self.self_and_ancestors(id).last().filter(|(_, run)| run.turn_state.is_some())
    }

    /// Whether a run takes turns, and does not have the turn.
    pub(crate) fn lacks_turn(&self, id: RunId) -> bool {
        let owner = self.turn_owner(id).and_then(|(_, run)| run.turn_state.as_ref());
        owner.is_some_and(|it| !it.is_holder)
    }

    /// Whether a task is ready, but stays out of the queue until its run has the turn.
    #[must_use]
    pub fn awaits_turn(&self, task: TaskId) -> bool {
        self.lacks_turn(task.run)
            && self.task_in_run(task).is_ok_and(|(_, found, spec)| is_ready_work(found, spec))
    }

    /// Returns a run, followed by all the runs that it waits for as its children.
    pub(crate) fn tree_of(&self, id: RunId) -> Vec<RunId> {
        let (mut tree, mut at) = (vec![id], 0);
        while let Some(&next) = tree.get(at) {
            tree.extend(self.children_of(next));
            at += 1;
        }
        tree.retain(|id| self.runs.contains_key(id));
        tree
    }

    fn has_task(&self, id: RunId, test: impl Fn(&Task, &TaskDefinition) -> bool) -> bool {
        self.runs.get(&id).is_some_and(|run| {
            let mut tasks = run.tasks.iter().zip(&self.definition(run.definition).tasks);
            tasks.any(|(task, spec)| test(task, spec))
        })
    }

    /// Whether only the turn keeps a run from starting, or from starting a task.
    pub(crate) fn wants_turn(&self, id: RunId) -> bool {
        let run = &self.runs[&id];
        if run.status == RunStatus::Queued {
            return !run.is_held() && !run.waits_for_quota() && run.waits_for_writer().is_none();
        }
        let has_work = |id| self.runs[&id].can_start_tasks() && self.has_task(id, is_ready_work);
        self.lacks_turn(id) && self.tree_of(id).into_iter().any(has_work)
    }

    fn place_in_line(&self, id: RunId) -> Option<(Rank, u64)> {
        let run = self.runs.get(&id).filter(|run| !run.has_ended())?;
        let (rank, number) = claim(run);
        Some(match run.turn_state.as_ref()?.is_holder {
            true => (Rank::Holder, number),
            false if self.wants_turn(id) => (rank, number),
            false => (Rank::Idle, number),
        })
    }

    /// Removes a run from its line.
    pub(crate) fn leave_line(&mut self, id: RunId) {
        let run = &self.runs[&id];
        let (Some(key), (_, number)) = (line_key(run), claim(run)) else { return };
        let Some(line) = self.turns.0.lines.get_mut(&key) else { return };
        for rank in [Rank::Holder, Rank::Resuming, Rank::Current, Rank::Low, Rank::Idle] {
            line.remove(&(rank, number));
        }
        if line.is_empty() {
            self.turns.0.lines.remove(&key);
            self.turns.0.stalled.remove(&key);
        }
    }

    /// Files a run in its line by its present state.
    pub(crate) fn file_in_line(&mut self, id: RunId) {
        // The run may be the only one in the index, without which no run lacks its turn.
        let place = self.place_in_line(id);
        self.leave_line(id);
        if let Some((key, place)) = line_key(&self.runs[&id]).zip(place) {
            self.turns.0.lines.entry(key).or_default().insert(place, id);
        }
    }

    /// Returns the runs for whose turn a run is waiting.
    pub(super) fn turn_blockers(&self, id: RunId) -> Option<QueueBlockers> {
        let (owner, run) = self.turn_owner(id)?;
        let line = self.turns.lines.get(&line_key(run)?)?;
        let queued = waiting(line, Rank::Idle).take_while(|ahead| *ahead != owner).count();
        Some(QueueBlockers { begun: holders(line).collect(), queued })
    }

    /// Returns each workflow with scheduled or triggered runs that wait for their turn, their number,
    /// and since when the first has waited. A backlog that somebody asked for does not count: that
    /// of a backfill, a catch-up or reruns.
    #[must_use]
    pub fn turn_queues(&self) -> BTreeMap<&Name, (usize, UnixMs)> {
        let is_news = |run: &Run| {
            let Trigger::Schedule { schedule, .. } = &run.trigger else {
                return matches!(run.trigger, Trigger::Event { .. });
            };
            let mut specs = self.definition(run.definition).schedules.iter();
            let jitter = specs.find(|it| it.name == *schedule).map(|it| it.jitter);
            run.created.at.since(run.logical_time.after(jitter.unwrap_or_default()))
                < ON_TIME_WITHIN
        };
        let mut found = BTreeMap::new();
        for ((workflow, _), line) in &self.turns.lines {
            let runs = waiting(line, Rank::Low).map(|id| &self.runs[&id]);
            for since in runs.filter(|run| is_news(run)).filter_map(|run| *run.turn_wait) {
                let (count, first) = found.entry(workflow).or_insert((0, since));
                (*count, *first) = (*count + 1, since.min(*first));
            }
        }
        found
    }

    /// The index equals one that is built from scratch, no line needs a change, and only holders
    /// have attempts that need the turn.
    pub(super) fn check_turns(&self) -> Result<(), String> {
        let mut expected: BTreeMap<LineKey, Line> = BTreeMap::new();
        for (&id, run) in self.runs.iter() {
            if let Some((key, place)) = line_key(run).zip(self.place_in_line(id)) {
                expected.entry(key).or_default().insert(place, id);
            }
            let waits = self.turn_owner(id).is_some_and(|(owner, _)| self.wants_turn(owner));
            if run.waits_for_turn() != (waits && !run.is_held() && !run.has_ended())
                || self.lacks_turn(id) && self.has_task(id, is_running_work)
            {
                return Err(format!("run {id} is out of turn"));
            }
        }
        if expected != self.turns.lines {
            return Err(format!("the lines should be {expected:?}, not {:?}", self.turns.lines));
        }
        expected.keys().try_for_each(|key| match next_move(self, key) {
            Some(next) => Err(format!("the line {key:?} needs {next:?}")),
            None if is_stalled(self, key) != self.turns.stalled.contains(key) => {
                Err(format!("the line {key:?} is filed wrongly as to whether it is stalled"))
            }
            None => Ok(()),
        })
    }
}

fn is_ready_work(task: &Task, spec: &TaskDefinition) -> bool {
    task.status == TaskStatus::Ready && spec.needs_turn()
}

fn is_running_work(task: &Task, spec: &TaskDefinition) -> bool {
    task.running_attempt().is_some() && spec.needs_turn()
}

/// Returns the next change of a line. Repeating this ends: a run that has yielded either needs no
/// turn, or is behind the run that gets it.
pub(crate) fn next_move(state: &State, key: &LineKey) -> Option<Move> {
    let line = state.turns.lines.get(key)?;
    let first = waiting(line, Rank::Idle).next()?;
    // A backfill starts only as many runs as its `parallel` allows.
    let backfill = backfill_of(&state.runs[&first]);
    if holders(line).all(|id| backfill.is_some() && backfill_of(&state.runs[&id]) == backfill) {
        return Some(Move::Grant(first));
    }
    if let Some(id) = holders(line).find(|&id| yields(state, id, first)) {
        return Some(Move::Yield(id));
    }
    let low = holders(line).find(|id| state.runs[id].is_preemptible())?;
    let urgent = waiting(line, Rank::Low).find(|id| !state.runs[id].is_preemptible())?;
    Some(Move::Hurry(low, state.runs[&urgent].priority))
}

/// Whether a line belongs in [`Turns::stalled`].
pub(crate) fn is_stalled(state: &State, key: &LineKey) -> bool {
    let awaits_runs = |task: &Task, spec: &TaskDefinition| {
        task.awaited.is_some() && spec.wait().is_some_and(|it| it.dependencies().next().is_some())
    };
    let depends = |id| {
        let run = &state.runs[&id];
        run.is_queued() || run.awaited_date().is_some() || state.has_task(id, awaits_runs)
    };
    state.turns.lines.get(key).is_some_and(|line| {
        waiting(line, Rank::Idle).next().is_some()
            && holders(line).flat_map(|id| state.tree_of(id)).any(depends)
    })
}

/// Whether a holder gives up its turn while `first` is waiting for it. It does once nothing is
/// running, if it has only waited so far, awaits a person, or may be waiting for its own line.
fn yields(state: &State, id: RunId, first: RunId) -> bool {
    let (run, tree) = (&state.runs[&id], state.tree_of(id));
    let any = |test: fn(&State, RunId) -> bool| tree.iter().any(|&id| test(state, id));
    if !has_worked(run) {
        let is_overtaken = claim(&state.runs[&first]) < claim(run);
        return !any(if is_overtaken { is_working } else { is_busy });
    }
    if any(continues) {
        return false;
    }
    if any(awaits_person) {
        return true;
    }
    let mut blockers = BTreeSet::new();
    if find_blocker(state, vec![id], &mut blockers, |it| continues(state, it)).is_some() {
        return false;
    }
    let is_behind = |other| {
        state.turn_owner(other).is_some_and(|(owner, found)| {
            line_key(found) == line_key(run) && state.wants_turn(owner)
        })
    };
    if blockers.iter().any(|&other| is_behind(other) || awaits_person(state, other)) {
        return true;
    }
    // The awaited run may not exist yet.
    let windows: Vec<_> = blockers.iter().flat_map(|&other| open_windows(state, other)).collect();
    !windows.is_empty() && {
        let dependents = dependents(state, &run.workflow);
        windows.iter().any(|(workflow, _)| dependents.contains(workflow))
    }
}

fn is_working(state: &State, id: RunId) -> bool {
    state.has_task(id, is_running_work)
}

/// Whether a run works, or is about to find out whether it can. A wait counts from its first
/// answer, so that runs whose waits are over keep their order.
pub(crate) fn is_busy(state: &State, id: RunId) -> bool {
    let Some(run) = state.runs.get(&id) else { return false };
    let is_free = !run.is_held() && run.awaited_date().is_none();
    let has_turn = !state.lacks_turn(id);
    state.has_task(id, |task, spec| match task.status {
        TaskStatus::Running(_) => spec.needs_turn() || task.attempts.is_empty(),
        TaskStatus::Ready if spec.needs_turn() => is_free && has_turn,
        TaskStatus::Ready => is_free && task.attempts.is_empty(),
        TaskStatus::Deciding => is_free,
        TaskStatus::Awaiting => task.awaited.as_ref().is_some_and(|it| it.due_since().is_some()),
        TaskStatus::Nested => task.child().is_some_and(|child| child.ended.is_some()),
        TaskStatus::Waiting(_)
        | TaskStatus::Delayed { .. }
        | TaskStatus::Retrying { .. }
        | TaskStatus::Asking { .. }
        | TaskStatus::Held
        | TaskStatus::Ended(_) => false,
    })
}

/// Whether a run is busy, or will be after a delay.
fn continues(state: &State, id: RunId) -> bool {
    let is_delayed = |task: &Task, spec: &TaskDefinition| {
        matches!(task.status, TaskStatus::Delayed { .. } | TaskStatus::Retrying { .. })
            && spec.needs_turn()
    };
    is_busy(state, id) || !state.is_held(id) && state.has_task(id, is_delayed)
}

fn awaits_person(state: &State, id: RunId) -> bool {
    let asks = |task: &Task, _: &TaskDefinition| {
        matches!(task.status, TaskStatus::Asking { .. } | TaskStatus::Held)
    };
    state.is_held(id) || state.has_task(id, asks)
}

/// Returns a workflow, and those whose runs may not start or end before one of its runs has.
fn dependents<'s>(state: &'s State, workflow: &'s Name) -> BTreeSet<&'s Name> {
    let (mut open, mut found) = (vec![workflow], BTreeSet::new());
    while let Some(name) = open.pop() {
        if !found.insert(name) {
            continue;
        }
        open.extend(state.run_triggers.get(name).into_iter().flatten().map(|(target, _)| target));
        let waiters = state.waiters.get(name).into_iter().flatten().map(|task| task.run);
        let readers = state.gates.readers.get(name).into_iter().flatten().copied();
        let callers = state.runs_of(name.as_str()).filter_map(|(_, run)| run.parent.as_ref());
        let blocked = waiters.chain(readers).chain(callers.map(|parent| parent.task.run));
        open.extend(blocked.filter_map(|id| Some(&state.runs.get(&id)?.workflow)));
        let parts = state.backfills.values().filter(|it| it.schedule.workflow == *name);
        let next = parts.filter_map(|it| state.backfills.get(&(*it.next)?));
        open.extend(next.filter(|it| !it.is_finished()).map(|it| &it.schedule.workflow));
        let mut versions: BTreeSet<_> =
            state.runs_of(name.as_str()).map(|(_, run)| run.definition).collect();
        versions.extend(state.workflows.get(name).map(|it| it.latest().1.definition));
        for task in versions.into_iter().flat_map(|id| &state.definition(id).tasks) {
            let calls = task.used_workflows().filter(|(access, _)| *access == Access::Call);
            let starts = task.links.iter().filter(|it| it.relation == Relation::Starts);
            open.extend(calls.map(|it| it.1).chain(starts.filter_map(|it| it.workflow.as_ref())));
            if !task.outlets.is_empty() {
                open.extend(state.asset_queues.keys().map(|it| &it.workflow));
            }
        }
    }
    found
}
