//! Concurrency limits: decides which runs of a workflow may be active.
//!
//! Runs with the same workflow and concurrency key form a concurrency group, called a lane. A lane
//! spans workflow versions, because the limit must also keep different versions from overlapping.
//! Each run uses the limit of its own version. Apply makes every decision in log order, so
//! simultaneous starts on different nodes are serialized and a leader change has no effect.
//!
//! Preemptible runs, such as those of a backfill, queue behind all others. They never cause another
//! run to be rejected, and they give up their place when another run needs it.

mod ring;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::{Output, State};
use crate::workflow::{Concurrency, OnConflict};
use crate::{
    Event, Name, Preemption, Rejection, Run, RunId, RunStatus, RunStop, alert, preemption, settle,
};

pub(crate) use ring::closed_by;

/// Maximum number of queued runs per lane. More would wait for days while using memory.
pub const QUEUED_RUNS_MAX: usize = 10_000;

/// A run's position in its concurrency group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Turn {
    /// The evaluated concurrency key; empty if the workflow has none.
    pub key: String,
    /// A sequence number over all runs. Queued runs start in this order.
    pub number: u64,
    /// Whether the run queues behind all non-preemptible runs, so that none of them waits for it.
    /// Set from the priority at the start; a child run inherits it from its parent.
    pub gives_way: bool,
    /// Set from when the run is preempted until it resumes.
    pub preemption: Option<Preemption>,
}

/// Identifies a lane: the workflow and the evaluated concurrency key.
pub(crate) type LaneName = (Name, String);

/// All non-empty lanes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Lanes {
    /// How many runs were ever started.
    started: u64,
    by_name: BTreeMap<LaneName, Lane>,
}

/// The sort key of a run in its lane; lower starts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Place {
    /// See [`Turn::gives_way`].
    gives_way: bool,
    /// See [`Turn::number`].
    number: u64,
}

/// The runs of a lane.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Lane {
    /// Runs that have started and not finished.
    begun: BTreeMap<Place, RunId>,
    /// Preempted runs that are waiting to resume.
    away: BTreeMap<Place, RunId>,
    /// Runs that are waiting to start.
    queued: BTreeMap<Place, RunId>,
    /// Runs that were paused while queued. Other runs overtake them.
    parked: BTreeMap<Place, RunId>,
}

/// The runs ahead of a queued run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ahead {
    /// The active runs, oldest first, with preemptible runs last.
    pub begun: Vec<RunId>,
    /// The number of queued runs that start earlier.
    pub queued: usize,
}

impl Lanes {
    /// Allocates the next sequence number.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.started = self.started.saturating_add(1);
        self.started
    }
}

impl Place {
    fn of(run: &Run) -> Option<Self> {
        run.turn.as_ref().map(|turn| Self { gives_way: turn.gives_way, number: turn.number })
    }
}

impl Lane {
    fn all(&self) -> impl Iterator<Item = (Place, RunId)> {
        let all = [&self.begun, &self.away, &self.queued, &self.parked].into_iter().flatten();
        all.map(|(&place, &run)| (place, run))
    }

    /// Returns the queued runs that are not preemptible.
    fn urgent(&self) -> impl Iterator<Item = (&Place, &RunId)> + Clone {
        self.queued.iter().take_while(|(place, _)| !place.gives_way)
    }

    /// Returns the active preemptible runs, newest first.
    fn giving_way(&self) -> impl Iterator<Item = &RunId> {
        self.begun.iter().rev().take_while(|(place, _)| place.gives_way).map(|(_, run)| run)
    }

    /// Returns the waiting runs in start order. Preempted runs precede other preemptible runs,
    /// which may be waiting for their child runs.
    fn in_order(&self) -> impl Iterator<Item = (&Place, &RunId)> + Clone {
        let others = self.queued.iter().skip_while(|(place, _)| !place.gives_way);
        self.urgent().chain(&self.away).chain(others)
    }

    fn waiting(&self) -> usize {
        self.queued.len() + self.parked.len()
    }

    /// Whether the queue is full. Preemptible and other runs are counted separately.
    fn is_queue_full(&self, gives_way: bool) -> bool {
        let waiting = [&self.queued, &self.parked].into_iter().flatten();
        let alike = waiting.filter(|(place, _)| place.gives_way == gives_way);
        self.waiting() >= QUEUED_RUNS_MAX && alike.count() >= QUEUED_RUNS_MAX
    }

    fn is_empty(&self) -> bool {
        self.begun.is_empty() && self.away.is_empty() && self.waiting() == 0
    }
}

impl State {
    /// Returns the runs ahead of a queued run, or `None` if the run is not queued.
    #[must_use]
    pub fn ahead_of(&self, id: RunId) -> Option<Ahead> {
        let run = self.runs.get(&id).filter(|run| run.is_queued())?;
        let lane = self.lanes.by_name.get(&name(run)?)?;
        let queued = lane.in_order().take_while(|(_, ahead)| **ahead != id).count();
        Some(Ahead { begun: lane.begun.values().copied().collect(), queued })
    }
}

fn name(run: &Run) -> Option<LaneName> {
    run.turn.as_ref().map(|turn| (run.workflow.clone(), turn.key.clone()))
}

/// Returns the concurrency limit of a live run, or `None` if no limit applies to it.
fn limits(state: &State, run: RunId) -> Option<&Concurrency> {
    let found = state.runs.get(&run).filter(|found| found.turn.is_some())?;
    let concurrency = state.definition(found.definition).concurrency.as_ref();
    concurrency.filter(|said| said.on_conflict != OnConflict::Allow)
}

/// Whether a run or an ancestor that awaits it is in the given lane. A child run must not queue
/// there, or the two would deadlock.
pub(crate) fn is_within(state: &State, run: RunId, workflow: &Name, key: &str) -> bool {
    state.outwards(run).any(|(_, found)| {
        found.workflow == *workflow && found.turn.as_ref().is_some_and(|turn| turn.key == key)
    })
}

/// Whether the child runs of `run` inherit the preemptible queue position.
pub(crate) fn gives_way_within(state: &State, run: RunId) -> bool {
    state.outwards(run).find_map(|(_, run)| run.turn.as_ref()).is_some_and(|turn| turn.gives_way)
}

/// Checks whether a lane accepts another run. Preemptible runs do not count against other runs, and
/// they queue instead of being skipped.
pub(crate) fn admit(
    state: &State,
    (workflow, key): (&Name, &str),
    gives_way: bool,
    concurrency: Option<&Concurrency>,
) -> Result<(), Rejection> {
    let lane = state.lanes.by_name.get(&(workflow.clone(), key.to_owned()));
    let (Some(lane), Some(&Concurrency { limit, on_conflict, .. })) = (lane, concurrency) else {
        return Ok(());
    };
    let workflow = || workflow.clone();
    match on_conflict {
        OnConflict::Skip if !gives_way => {
            let others = lane.all().filter(|(place, _)| !place.gives_way);
            let others: Vec<RunId> = others.map(|(_, run)| run).collect();
            let run = others.first().filter(|_| others.len() >= limit as usize);
            run.map_or(Ok(()), |&run| {
                Err(Rejection::RunSkipped { workflow: workflow(), run, limit })
            })
        }
        OnConflict::Queue | OnConflict::Skip if lane.is_queue_full(gives_way) => {
            let queued_max = QUEUED_RUNS_MAX as u64;
            Err(Rejection::QueueFull { workflow: workflow(), queued_max })
        }
        OnConflict::Queue | OnConflict::Skip | OnConflict::Replace | OnConflict::Allow => Ok(()),
    }
}

/// Starts or queues a new run.
pub(crate) fn enter(state: &mut State, output: &mut Output, id: RunId) {
    let Some(&Concurrency { limit, on_conflict, .. }) = limits(state, id) else {
        begin(state, output, id);
        return;
    };
    if on_conflict == OnConflict::Replace {
        make_room(state, output, id, limit);
    }
    output.events.push(Event::Run(id));
    file(state, output, id);
}

/// Stops the oldest runs of a lane so that the new run fits within the limit. Runs that are already
/// ending are left alone, since their hooks may be cleaning up. Preemptible runs neither replace
/// other runs nor are replaced.
fn make_room(state: &mut State, output: &mut Output, by: RunId, limit: u32) {
    let Some(new) = state.runs.get(&by) else { return };
    let Some(lane) = name(new).and_then(|name| state.lanes.by_name.get(&name)) else { return };
    if Place::of(new).is_some_and(|place| place.gives_way) {
        return;
    }
    let is_in_the_way = |(place, run): &(Place, RunId)| {
        let status = state.runs.get(run).map(|run| &run.status);
        !place.gives_way && matches!(status, Some(RunStatus::Running | RunStatus::Queued))
    };
    let going: BTreeMap<Place, RunId> = lane.all().filter(is_in_the_way).collect();
    let surplus = (going.len() + 1).saturating_sub(limit as usize);
    for run in going.into_values().take(surplus) {
        settle::stop_run(state, output, run, RunStop::Replaced { by });
    }
}

/// Files a run in its lane by status, and marks the lane for [`fill`] after the command.
pub(crate) fn file(state: &mut State, output: &mut Output, id: RunId) {
    let Some(run) = state.runs.get(&id) else { return };
    output.lanes.extend(put(&mut state.lanes.by_name, id, run));
}

fn put(lanes: &mut BTreeMap<LaneName, Lane>, id: RunId, run: &Run) -> Option<LaneName> {
    let (name, place) = (name(run)?, Place::of(run)?);
    let lane = lanes.entry(name.clone()).or_default();
    for runs in [&mut lane.begun, &mut lane.away, &mut lane.queued, &mut lane.parked] {
        runs.remove(&place);
    }
    let runs = match run.status {
        RunStatus::Ended { .. } => return Some(name),
        RunStatus::Queued if run.pause.is_some() => &mut lane.parked,
        RunStatus::Queued => &mut lane.queued,
        _ if run.is_queued() => &mut lane.away,
        RunStatus::Running | RunStatus::Stopping(_) | RunStatus::Ending { .. } => &mut lane.begun,
    };
    runs.insert(place, id);
    Some(name)
}

/// Starts queued runs where a command freed a place, and preempts runs where needed. This is a loop
/// after the command, because a run with no work ends as it starts and frees a place again.
pub(crate) fn fill(state: &mut State, output: &mut Output) {
    while let Some(name) = output.lanes.pop_first() {
        while let Some(run) = next(state, &name) {
            begin(state, output, run);
        }
        while let Some(run) = in_the_way(state, &name) {
            preemption::stand_back(state, output, run);
        }
        while let Some(run) = leaves_for_nobody(state, &name) {
            preemption::come_back(state, output, run);
        }
        if state.lanes.by_name.get(&name).is_some_and(Lane::is_empty) {
            state.lanes.by_name.remove(&name);
        }
    }
}

/// Returns the first waiting run, if it fits. A preempted run that is also held is passed over, but
/// keeps its place against other preemptible runs, which may be waiting for its child runs.
fn next(state: &State, name: &LaneName) -> Option<RunId> {
    let lane = state.lanes.by_name.get(name)?;
    let is_held = |run: &&RunId| {
        state.runs.get(run).is_some_and(|run| run.pause.is_some())
            || state.is_within_preempted(**run)
    };
    let mut waiting = lane.in_order().map(|(_, run)| run);
    let held = waiting.clone().take_while(is_held).count();
    let &run = waiting.nth(held)?;
    (lane.begun.len() + held < limit(state, run)).then_some(run)
}

fn limit(state: &State, run: RunId) -> usize {
    limits(state, run).map_or(usize::MAX, |said| said.limit as usize)
}

/// Returns the run to preempt, if a non-preemptible run needs a place. Picks the newest, because it
/// may depend on the older ones.
fn in_the_way(state: &State, name: &LaneName) -> Option<RunId> {
    let lane = state.lanes.by_name.get(name)?;
    lane.urgent().next()?;
    let yields = |run: &&RunId| !is_leaving(state, run) && preemption::yields(state, **run);
    let found = lane.giving_way().find(yields)?;
    let stay = lane.begun.values().filter(|run| !is_leaving(state, run)).count();
    // The queued run may depend on the run that it would preempt, such as yesterday's.
    let waits_for_others = |run: &RunId| {
        let said = state.runs.get(run).map(|run| state.definition(run.definition));
        said.is_some_and(|said| said.waits_for(&name.0))
    };
    let mut urgent = lane.urgent().zip(stay..);
    let lacks_place =
        |((_, run), ahead): ((_, &RunId), _)| ahead >= limit(state, *run) && !waits_for_others(run);
    urgent.any(lacks_place).then_some(*found)
}

fn is_leaving(state: &State, run: &RunId) -> bool {
    state.runs.get(run).is_some_and(|run| run.preemption().is_some())
}

/// Returns a run that is being preempted although no run needs its place any more.
fn leaves_for_nobody(state: &State, name: &LaneName) -> Option<RunId> {
    let lane = state.lanes.by_name.get(name)?;
    if lane.urgent().next().is_some() {
        return None;
    }
    let leaves = |run: &&RunId| is_leaving(state, run) && !state.is_within_preempted(**run);
    lane.giving_way().find(leaves).copied()
}

fn begin(state: &mut State, output: &mut Output, id: RunId) {
    if state.runs.get(&id).is_some_and(|run| run.preemption().is_some()) {
        preemption::come_back(state, output, id);
        return;
    }
    let now = state.now();
    let run = state.run_mut(id);
    run.status = RunStatus::Running;
    run.timed_from = now;
    file(state, output, id);
    state.set_run_timeout(id);
    alert::of_start(state, id);
    output.events.push(Event::Run(id));
    settle::open(state, output, id);
}

/// Checks that each live run is filed by its status, that no run waits while a place is free, and
/// that the active runs do not exceed the highest of their limits.
pub(crate) fn check(state: &State) -> Result<(), String> {
    let mut filed = BTreeMap::new();
    for (&id, run) in &state.runs {
        put(&mut filed, id, run);
    }
    filed.retain(|_, lane| !lane.is_empty());
    if filed != state.lanes.by_name {
        return Err(format!("the lanes are {:?}, expected {filed:?}", state.lanes.by_name));
    }
    for (name, lane) in &filed {
        if let Some(run) = next(state, name) {
            return Err(format!("run {run} is queued although a place is free"));
        }
        if let Some(run) = in_the_way(state, name).or_else(|| leaves_for_nobody(state, name)) {
            return Err(format!("run {run} has the wrong preemption state"));
        }
        let limits: BTreeSet<(u32, RunId)> =
            lane.begun.values().filter_map(|&run| Some((limits(state, run)?.limit, run))).collect();
        let most = limits.last().map_or(0, |&(limit, _)| limit as usize);
        if limits.len() > most {
            return Err(format!("{} runs of {} are active, limit {most}", limits.len(), name.0));
        }
    }
    Ok(())
}
