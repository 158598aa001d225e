//! The planner: evaluates task conditions and assigns ready tasks to workers with free slots.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::SetWorkerOutdated;
use quorate_model::plan::Draft;
use quorate_model::{Command, Feature, FormatVersion, Request, RunId, State, WorkerId};
use quorate_raft::{Node, platform};
use tokio_util::sync::CancellationToken;

use super::child_cap::ChildCap;
use super::sessions::sources::PATIENCE;
use super::{Sessions, baselines, children, propose, waits};
use crate::caps::Caps;

/// Plans whenever an entry is applied or a worker becomes available, until the term ends.
///
/// Only one plan is in flight at a time. Each starts from a state that includes the previous one,
/// so no task is assigned twice. Apply rejects a plan that has become stale.
pub(super) async fn run(
    node: Node,
    sessions: Arc<Sessions>,
    caps: Arc<Caps>,
    term: u64,
    stop: CancellationToken,
) {
    let mut applied = node.applied();
    let mut arrivals = sessions.arrivals();
    let mut reads = sessions.source_reads();
    loop {
        let turn = sessions.planning.lock().await;
        applied.borrow_and_update();
        arrivals.borrow_and_update();
        reads.borrow_and_update();
        let (available, outdated) = (sessions.with_queue_space(), sessions.outdated());
        let mut cap = ChildCap::new(&caps);
        let (draft, releases) = node.with_state(|state| {
            turn.trim(state);
            let draft = draft(state, &available, &outdated, &mut cap).with_cache(&turn);
            (draft, changed_releases(state, &available, &outdated))
        });
        let planned = evaluate(draft).await;
        let count = planned.len();
        let mut planned: Vec<_> =
            planned.into_iter().filter_map(|it| sessions.await_sources(it)).collect();
        let is_reading = planned.len() < count;
        planned.extend(releases);
        let commands = waits::add_history(&node, planned).await;
        let commands = baselines::add(&node, commands).await;
        let commands = children::reuse_finished_tasks(&node, commands).await;
        if commands.is_empty() {
            drop(turn);
            tokio::select! {
                () = stop.cancelled() => return,
                changed = applied.changed() => if changed.is_err() { return },
                changed = arrivals.changed() => if changed.is_err() { return },
                _ = tokio::time::timeout(PATIENCE, reads.changed()), if is_reading => {}
            }
            continue;
        }
        let commands = sessions.add_grace(commands, &outdated);
        let commands = commands.into_iter().map(|command| cap.refuse(command));
        let requests: Vec<Request> = commands.map(Request::from).collect();
        propose(&node, term, &requests).await;
        if stop.is_cancelled() {
            return;
        }
    }
}

fn draft(
    state: &State,
    available: &BTreeSet<WorkerId>,
    outdated: &BTreeMap<WorkerId, FormatVersion>,
    cap: &mut ChildCap<'_>,
) -> Draft {
    let mut deciding = state.deciding().filter(|&task| cap.admits(state, task));
    Draft::deciding_only(state, available, &can_run(state, outdated), &mut deciding)
}

/// Records which workers predate namespaces, so that apply and every node's `why` know it too.
fn changed_releases(
    state: &State,
    available: &BTreeSet<WorkerId>,
    outdated: &BTreeMap<WorkerId, FormatVersion>,
) -> Vec<Command> {
    if state.namespaces().nth(1).is_none() {
        return Vec::new();
    }
    let changed = state.workers().iter().filter_map(|(&worker, found)| {
        let is_outdated =
            outdated.get(&worker).is_some_and(|&format| !format.has(Feature::Namespaces));
        (is_outdated != *found.is_outdated && found.is_live() && available.contains(&worker))
            .then_some(SetWorkerOutdated { worker, epoch: found.epoch, is_outdated })
    });
    changed.map(Command::SetWorkerOutdated).collect()
}

/// An `outdated` worker gets no workflow that uses a field of a newer format.
pub(super) fn can_run(
    state: &State,
    outdated: &BTreeMap<WorkerId, FormatVersion>,
) -> impl Fn(WorkerId, RunId) -> bool {
    let required = RefCell::new(BTreeMap::new());
    move |worker: WorkerId, run: RunId| {
        // No stored definition is newer than the cluster.
        let format = outdated.get(&worker).filter(|&&format| format < state.cluster_version());
        let Some(&format) = format else { return true };
        *required.borrow_mut().entry(run).or_insert_with(|| state.worker_format(run)) <= format
    }
}

/// Evaluates the templates of a draft on a blocking thread, where they delay no heartbeat.
pub(super) async fn evaluate(draft: Draft) -> Vec<Command> {
    let has_templates = draft.has_templates();
    let evaluate = move || {
        let planned = draft.evaluate(|state, command| (children::complete(state, command), ()));
        planned.into_iter().map(|(command, ())| command).collect()
    };
    if has_templates { platform::blocking(evaluate).await.unwrap_or_default() } else { evaluate() }
}
