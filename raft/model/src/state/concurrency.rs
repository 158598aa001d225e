//! Concurrency limits: decides which runs of a workflow may be active.
//!
//! Runs with the same workflow and concurrency key form a concurrency group. A group spans
//! workflow versions, because the limit must also keep different versions from overlapping.
//! Each run uses the limit of its own version, unless a new version raises it while the run waits.
//! Apply makes every decision in log order, so simultaneous starts on different nodes are
//! serialized and a leader change has no effect.
//!
//! Preemptible runs, such as those of a backfill, queue behind all others. They never cause another
//! run to be rejected, and they give up their place when another run needs it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::preemption::{keeps_place, yields_place};
use crate::types::concurrency::QUEUED_RUNS_MAX;
use crate::types::id::{Name, RunId};
use crate::types::rejection::Rejection;
use crate::types::run::{Run, RunStatus};
use crate::types::work;
use crate::types::workflow::{Concurrency, OnConflict};

/// Identifies a group: the workflow and the evaluated concurrency key.
pub(crate) type GroupKey = (Name, String);

/// All non-empty groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ConcurrencyGroups {
    /// How many runs were ever started.
    started: u64,
    pub(crate) by_name: BTreeMap<GroupKey, ConcurrencyGroup>,
}

/// The sort key of a run in its group; lower starts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct RunKey {
    /// See [`ConcurrencyTicket::gives_way`](crate::ConcurrencyTicket::gives_way).
    pub(crate) gives_way: bool,
    /// See [`ConcurrencyTicket::number`](crate::ConcurrencyTicket::number).
    number: u64,
}

/// The runs of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ConcurrencyGroup {
    /// Runs that have started and not finished.
    #[serde(rename = "begun")]
    pub(super) active: BTreeMap<RunKey, RunId>,
    /// Preempted runs that are waiting to resume.
    #[serde(rename = "away")]
    preempted: BTreeMap<RunKey, RunId>,
    /// Runs that are waiting to start.
    queued: BTreeMap<RunKey, RunId>,
    /// Runs that were paused while queued, or wait for their date, their turn or a quota. Other
    /// runs overtake them.
    #[serde(rename = "parked")]
    pub(super) paused: BTreeMap<RunKey, RunId>,
}

/// The runs ahead of a queued run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueBlockers {
    /// The active runs, oldest first, with preemptible runs last.
    pub begun: Vec<RunId>,
    /// The number of queued runs that start earlier.
    pub queued: usize,
}

impl ConcurrencyGroups {
    /// Allocates the next sequence number.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.started = self.started.saturating_add(1);
        self.started
    }

    /// Returns the groups of a workflow.
    pub(crate) fn of<'a>(
        &'a self,
        workflow: &'a Name,
    ) -> impl Iterator<Item = (&'a GroupKey, &'a ConcurrencyGroup)> {
        work::count(1);
        let rest = self.by_name.range((workflow.clone(), String::new())..);
        rest.take_while(move |((name, _), _)| name == workflow)
    }
}

impl RunKey {
    pub(crate) fn of(run: &Run) -> Option<Self> {
        run.turn.as_ref().map(|turn| Self { gives_way: turn.gives_way, number: turn.number })
    }
}

impl ConcurrencyGroup {
    pub(crate) fn all(&self) -> impl Iterator<Item = (RunKey, RunId)> {
        let all = [&self.active, &self.preempted, &self.queued, &self.paused].into_iter().flatten();
        all.map(|(&place, &run)| (place, run))
    }

    /// Returns the queued runs that are not preemptible.
    fn urgent(&self) -> impl Iterator<Item = (&RunKey, &RunId)> + Clone {
        self.queued.iter().take_while(|(place, _)| !place.gives_way)
    }

    /// Returns the active preemptible runs, newest first.
    fn preemptible(&self) -> impl Iterator<Item = &RunId> {
        self.active.iter().rev().take_while(|(place, _)| place.gives_way).map(|(_, run)| run)
    }

    /// Returns the waiting runs in start order. Suspended runs precede the queued runs of their
    /// kind, which may be waiting for their child runs.
    pub(super) fn in_order(&self) -> impl Iterator<Item = (&RunKey, &RunId)> + Clone {
        let others = self.queued.iter().skip_while(|(place, _)| !place.gives_way);
        let preempted = self.preempted.iter().skip_while(|(place, _)| !place.gives_way);
        self.lenders().chain(self.urgent()).chain(preempted).chain(others)
    }

    /// Returns the runs that are not preemptible, but have handed their place to another run.
    fn lenders(&self) -> impl Iterator<Item = (&RunKey, &RunId)> + Clone {
        self.preempted.iter().take_while(|(place, _)| !place.gives_way)
    }

    fn waiting(&self) -> usize {
        self.queued.len() + self.paused.len()
    }

    /// Whether the queue is full. Preemptible and other runs are counted separately.
    fn is_queue_full(&self, is_preemptible: bool) -> bool {
        let waiting = [&self.queued, &self.paused].into_iter().flatten();
        let alike = waiting.filter(|(place, _)| place.gives_way == is_preemptible);
        self.waiting() >= QUEUED_RUNS_MAX && alike.count() >= QUEUED_RUNS_MAX
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.preempted.is_empty() && self.waiting() == 0
    }
}

impl State {
    /// Returns the runs ahead of a run that is queued or waits for its turn.
    #[must_use]
    pub fn queue_blockers(&self, id: RunId) -> Option<QueueBlockers> {
        let run = self.runs.get(&id).filter(|run| run.is_queued() || run.waits_for_turn())?;
        if let Some(writer) = run.waits_for_writer() {
            return Some(QueueBlockers { begun: vec![writer], queued: 0 });
        }
        if !run.is_queued() || run.turn_state.is_some() && run.preemption().is_none() {
            return self.turn_blockers(id);
        }
        let group = self.groups.by_name.get(&group_key(run)?)?;
        let queued = group.in_order().take_while(|(_, ahead)| **ahead != id).count();
        Some(QueueBlockers { begun: group.active.values().copied().collect(), queued })
    }
}

pub(crate) fn group_key(run: &Run) -> Option<GroupKey> {
    run.turn.as_ref().map(|turn| (run.workflow.clone(), turn.key.clone()))
}

/// Returns the concurrency limit of a live run, or `None` if no limit applies to it.
pub(crate) fn concurrency_of(state: &State, run: RunId) -> Option<&Concurrency> {
    let found = state.runs.get(&run).filter(|it| it.turn.is_some() && it.turn_state.is_none())?;
    let concurrency = state.definition(found.definition).concurrency.as_ref();
    concurrency.filter(|spec| spec.on_conflict != OnConflict::Allow)
}

/// Whether a run or an ancestor that awaits it is in the given group. A child run must not queue
/// there, or the two would deadlock.
pub(crate) fn is_in_group(state: &State, run: RunId, workflow: &Name, key: &str) -> bool {
    state.self_and_ancestors(run).any(|(_, found)| {
        found.workflow == *workflow && found.turn.as_ref().is_some_and(|turn| turn.key == key)
    })
}

/// Whether the child runs of `run` inherit the preemptible queue position.
pub(crate) fn inherits_preemptible(state: &State, run: RunId) -> bool {
    state
        .self_and_ancestors(run)
        .find_map(|(_, run)| run.turn.as_ref())
        .is_some_and(|turn| turn.gives_way)
}

/// Checks whether a group accepts another run. Preemptible runs do not count against other runs,
/// and they queue instead of being skipped. A call from another namespace makes no run skip.
pub(crate) fn check_admission(
    state: &State,
    (workflow, key): (&Name, &str),
    is_preemptible: bool,
    concurrency: Option<&Concurrency>,
) -> Result<(), Rejection> {
    let group = state.groups.by_name.get(&(workflow.clone(), key.to_owned()));
    let (Some(group), Some(&Concurrency { limit, on_conflict, .. })) = (group, concurrency) else {
        return Ok(());
    };
    let workflow = || workflow.clone();
    match on_conflict {
        OnConflict::Skip if !is_preemptible => {
            let is_own = |run: RunId| state.runs.get(&run).is_some_and(|it| !*it.is_foreign_call);
            let others = group.all().filter(|(place, run)| !place.gives_way && is_own(*run));
            let others: Vec<RunId> = others.map(|(_, run)| run).collect();
            let run = others.first().filter(|_| others.len() >= limit as usize);
            run.map_or(Ok(()), |&run| {
                Err(Rejection::RunSkipped { workflow: workflow(), run, limit })
            })
        }
        OnConflict::Queue | OnConflict::Skip if group.is_queue_full(is_preemptible) => {
            let queued_max = QUEUED_RUNS_MAX as u64;
            Err(Rejection::QueueFull { workflow: workflow(), queued_max })
        }
        OnConflict::Queue | OnConflict::Skip | OnConflict::Replace | OnConflict::Allow => Ok(()),
    }
}

pub(crate) fn index_run(
    groups: &mut BTreeMap<GroupKey, ConcurrencyGroup>,
    id: RunId,
    run: &Run,
) -> Option<GroupKey> {
    let (name, place) = (group_key(run)?, RunKey::of(run)?);
    let group = groups.entry(name.clone()).or_default();
    for runs in [&mut group.active, &mut group.preempted, &mut group.queued, &mut group.paused] {
        runs.remove(&place);
    }
    let runs = match run.status {
        RunStatus::Ended { .. } => return Some(name),
        RunStatus::Queued if run.pause.is_some() || run.waits_for_quota() => &mut group.paused,
        RunStatus::Queued if run.waits_for_writer().is_some() => &mut group.paused,
        RunStatus::Queued if run.turn_state.is_some() => &mut group.paused,
        RunStatus::Queued => &mut group.queued,
        _ if run.is_queued() => &mut group.preempted,
        RunStatus::Running | RunStatus::Stopping(_) | RunStatus::Ending { .. } => &mut group.active,
    };
    runs.insert(place, id);
    Some(name)
}

/// Returns the first waiting run, if it fits. A preempted run that is also held is passed over, but
/// keeps its place against other preemptible runs, which may be waiting for its child runs.
pub(crate) fn next_to_start(state: &State, name: &GroupKey) -> Option<RunId> {
    let group = state.groups.by_name.get(name)?;
    let is_held = |run: &&RunId| {
        state.runs.get(run).is_some_and(|run| run.pause.is_some())
            || state.is_within_preempted(**run)
    };
    let mut waiting = group.in_order().map(|(_, run)| run);
    let held = waiting.clone().take_while(is_held).count();
    let &run = waiting.nth(held)?;
    (group.active.len() + held < limit_of(state, run)).then_some(run)
}

pub(crate) fn limit_of(state: &State, run: RunId) -> usize {
    let raised = state.runs.get(&run).and_then(|found| *found.turn.as_ref()?.raised_limit);
    let limit = raised.or_else(|| Some(concurrency_of(state, run)?.limit));
    limit.map_or(usize::MAX, |limit| limit as usize)
}

/// Returns the run to preempt, if a non-preemptible run needs a place. Picks the newest, because it
/// may depend on the older ones.
pub(crate) fn preemption_victim(state: &State, name: &GroupKey) -> Option<RunId> {
    let group = state.groups.by_name.get(name)?;
    group.urgent().next()?;
    let yields = |run: &&RunId| !is_preempted(state, run) && yields_place(state, **run);
    let found = group.preemptible().find(yields)?;
    lacks_place(state, name, group).map(|_| *found)
}

/// Returns a preemptible run that must finish before a queued run can start, and that queued run.
pub(crate) fn finishing_blocker(state: &State, name: &GroupKey) -> Option<(RunId, RunId)> {
    let group = state.groups.by_name.get(name)?;
    group.urgent().next()?;
    let blocks = |run: &&RunId| {
        state.runs.get(run).is_some_and(|it| it.is_preemptible() && it.preemption().is_none())
            && keeps_place(state, **run)
    };
    Some((*group.preemptible().find(blocks)?, lacks_place(state, name, group)?))
}

/// Returns a non-preemptible run for which a preemptible run should make room.
fn lacks_place(state: &State, name: &GroupKey, group: &ConcurrencyGroup) -> Option<RunId> {
    // A lender would take the place, and hand it back to the preempted run at once.
    group.urgent().next().filter(|_| group.lenders().next().is_none())?;
    let stay = group.active.values().filter(|run| !is_preempted(state, run)).count();
    // The queued run may depend on the run that it would preempt, such as yesterday's.
    let waits_for_others = |run: &RunId| {
        let spec = state.runs.get(run).map(|run| state.definition(run.definition));
        spec.is_some_and(|spec| spec.waits_for(&name.0))
    };
    let mut urgent = group.urgent().map(|(_, &run)| run).zip(stay..);
    let found =
        urgent.find(|(run, ahead)| *ahead >= limit_of(state, *run) && !waits_for_others(run));
    found.map(|(run, _)| run)
}

fn is_preempted(state: &State, run: &RunId) -> bool {
    state.runs.get(run).is_some_and(|run| run.preemption().is_some())
}

/// Returns a run that is being preempted although no run needs its place any more.
pub(crate) fn needlessly_preempted(state: &State, name: &GroupKey) -> Option<RunId> {
    let group = state.groups.by_name.get(name)?;
    if group.urgent().next().is_some() {
        return None;
    }
    let leaves = |run: &&RunId| is_preempted(state, run) && !state.is_within_preempted(**run);
    group.preemptible().find(leaves).copied()
}

/// Checks that each live run is filed by its status, that no run waits while a place is free, and
/// that the active runs do not exceed the highest of their limits.
pub(crate) fn check_groups(state: &State) -> Result<(), String> {
    let mut filed = BTreeMap::new();
    for (&id, run) in state.runs.iter() {
        index_run(&mut filed, id, run);
    }
    filed.retain(|_, group| !group.is_empty());
    if filed != state.groups.by_name {
        return Err(format!(
            "the concurrency groups are {:?}, expected {filed:?}",
            state.groups.by_name
        ));
    }
    for (name, group) in &filed {
        if let Some(run) = next_to_start(state, name) {
            return Err(format!("run {run} is queued although a place is free"));
        }
        if let Some(run) =
            preemption_victim(state, name).or_else(|| needlessly_preempted(state, name))
        {
            return Err(format!("run {run} has the wrong preemption state"));
        }
        let limits: BTreeSet<(usize, RunId)> = group
            .active
            .values()
            .filter_map(|&run| concurrency_of(state, run).map(|_| (limit_of(state, run), run)))
            .collect();
        let most = limits.last().map_or(0, |&(limit, _)| limit);
        if limits.len() > most {
            return Err(format!("{} runs of {} are active, limit {most}", limits.len(), name.0));
        }
    }
    Ok(())
}
