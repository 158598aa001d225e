//! The planner: evaluates task conditions and assigns ready tasks to workers with free slots.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_model::command::SetWorkerOutdated;
use quorate_model::plan::Draft;
use quorate_model::{Command, Request, State, WorkerId};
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
        let available = sessions.with_queue_space();
        let mut cap = ChildCap::new(&caps);
        let (draft, releases) = node.with_state(|state| {
            turn.trim(state);
            let draft = draft(state, &available, &mut cap).with_cache(&turn);
            (draft, upgraded_workers(state, &available))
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
        let commands = sessions.add_grace(commands);
        let commands = commands.into_iter().map(|command| cap.refuse(command));
        let requests: Vec<Request> = commands.map(Request::from).collect();
        propose(&node, term, &requests).await;
        if stop.is_cancelled() {
            return;
        }
    }
}

fn draft(state: &State, available: &BTreeSet<WorkerId>, cap: &mut ChildCap<'_>) -> Draft {
    let mut deciding = state.deciding().filter(|&task| cap.admits(state, task));
    Draft::deciding_only(state, available, &mut deciding)
}

/// Clears the stored mark of a worker that once predated namespaces, and has kept its registration.
fn upgraded_workers(state: &State, available: &BTreeSet<WorkerId>) -> Vec<Command> {
    let marked = state.workers().iter().filter(|(_, found)| *found.is_outdated && found.is_live());
    marked
        .filter(|(worker, _)| available.contains(worker))
        .map(|(&worker, found)| SetWorkerOutdated {
            worker,
            epoch: found.epoch,
            is_outdated: false,
        })
        .map(Command::SetWorkerOutdated)
        .collect()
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
