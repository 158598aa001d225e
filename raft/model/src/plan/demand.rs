//! Counts the ephemeral workers that the cluster can use, by placing its tasks on imagined ones.

use std::collections::{BTreeMap, BTreeSet};

use super::candidate::{Cluster, IMAGINED, Imagined};
use super::placement::assignments_up_to;
use crate::apply::command::{AssignTask, Command, TakeOverJob};
use crate::format::Since;
use crate::state::State;
use crate::types::id::{DurationMs, Epoch, Name, WorkerId};
use crate::types::job::WorkerKinds;
use crate::types::namespace::Namespace;
use crate::types::worker::{Containment, Worker, WorkerStatus, add_ephemeral_label};
use crate::types::workflow::Resources;

/// The most workers that one answer can ask for.
pub const DEMAND_MAX: u32 = 1_000;

/// The most tasks that are placed for one answer. The next answer continues once they have started.
const PLACEMENTS_MAX: usize = 20_000;

/// A description of ephemeral workers that could be started.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WorkerOffer {
    /// Their labels, without the one that every ephemeral worker has.
    pub labels: BTreeMap<Name, String>,
    /// The slots of each.
    pub slots: u32,
    /// The CPU and memory of each.
    pub resources: Resources,
    /// The remote jobs that they can run.
    pub kinds: WorkerKinds,
    /// The namespaces for which their credential reserves them, if any.
    pub namespaces: BTreeSet<Namespace>,
    /// The most workers to ask for, up to [`DEMAND_MAX`].
    pub max: u32,
}

/// The need for workers of one description.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// The busy workers, and those that tasks would start on now.
    pub workers: usize,
    /// The ephemeral workers with exactly these labels that run tasks or are leaving.
    pub busy: usize,
    /// The ready tasks that would fit such a worker, but wait for something else.
    pub blocked: usize,
    /// The ready tasks that match such a worker, but request more CPU or memory than it has.
    pub too_large: usize,
}

/// Returns the demand. It depends only on the state, so every node gives the same answer.
#[must_use]
pub fn demand(state: &State, offer: &WorkerOffer) -> Demand {
    let Some(empty) = imagine(state, offer) else { return Demand::default() };
    let scope = state.scope_for(&offer.namespaces);
    let live = || state.workers().iter().filter(|(_, it)| it.is_live());
    let own = || live().filter(|(_, it)| *it.is_ephemeral && it.labels == empty.labels);
    let busy = own().filter(|(_, it)| it.is_busy() || it.leaving.is_some());
    let mut used: BTreeSet<WorkerId> = busy.map(|(&id, _)| id).collect();
    let (mut found, max) = (Demand { busy: used.len(), ..Demand::default() }, offer.max as usize);
    for share in state.busy_shares().filter(|it| scope.includes(&it.namespace)) {
        for (needs, line) in state.queue_of(share).lines().filter(|it| empty.matches(it.0)) {
            *found.waiting(needs.resources.fit_in(empty.resources)) += line.len();
        }
    }
    let connected = live().map(|(&id, _)| id).collect();
    let own: BTreeSet<WorkerId> = own().map(|(&id, _)| id).collect();
    let count = max.min(DEMAND_MAX as usize).saturating_sub(own.len()) as u64;
    let imagined = Some(Imagined { worker: &empty, scope, count });
    let cluster = Cluster { state, connected: &connected, imagined };
    let mut has_backfill = false;
    for command in assignments_up_to(PLACEMENTS_MAX, cluster, None) {
        let (Command::AssignTask(AssignTask { task, worker, .. })
        | Command::TakeOverJob(TakeOverJob { task, worker, .. })) = command
        else {
            continue;
        };
        let Ok((run, _, spec)) = state.task_in_run(task) else { continue };
        if worker >= IMAGINED || own.contains(&worker) {
            used.insert(worker);
            has_backfill |= run.is_preemptible();
        }
        if matches!(command, Command::AssignTask(_))
            && empty.matches(&spec.demand)
            && scope.includes(&state.share_of(task.run).namespace)
        {
            let waiting = found.waiting(spec.demand.resources.fit_in(empty.resources));
            *waiting = waiting.saturating_sub(1);
        }
    }
    // Among several workers with one slot each, a backfill leaves one free.
    let spare = usize::from(has_backfill && offer.slots == 1 && used.len() > 1);
    Demand { workers: (used.len() + spare).min(max), ..found }
}

impl Demand {
    fn waiting(&mut self, fits: bool) -> &mut usize {
        if fits { &mut self.blocked } else { &mut self.too_large }
    }
}

fn imagine(state: &State, offer: &WorkerOffer) -> Option<Worker> {
    let (mut labels, stamp) = (offer.labels.clone(), state.stamp());
    add_ephemeral_label(&mut labels);
    Some(Worker {
        name: "imagined".parse().ok()?,
        labels,
        slots: offer.slots,
        resources: offer.resources,
        taken: Resources::default(),
        containment: Containment::Pidns,
        lease: DurationMs(0),
        epoch: Epoch(0),
        registered: stamp,
        status: WorkerStatus::Live,
        running: BTreeSet::new(),
        drain: None,
        leaving: None,
        quarantine: None,
        changed: stamp,
        credential: Since(None),
        kinds: Since(offer.kinds.clone()),
        remote_running: Since(0),
        waiting: Since::default(),
        extension: Since(None),
        is_outdated: Since(false),
        is_ephemeral: Since(true),
    })
}
