//! What a node does while it leads: let timers fire, hand out ready tasks, talk to workers.
//!
//! A few loops that begin with a term and end with it. None keeps anything that the state
//! does not: what they lose when they end, the next leader's find in its own copy. Knows
//! nothing of how workers work; the words between them are in [`protocol`](crate::protocol).

mod alerts;
mod certificates;
mod children;
mod clock;
mod drift;
mod leases;
mod planner;
mod retention;
mod schedules;
mod sessions;
mod triggers;
mod upgrade;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::{AssignTask, FailTask};
use quorate_model::{Command, Request, Retired, RunId};
use quorate_raft::{HistoryError, Node, ProposeError, machine};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, error, info};

pub(crate) use sessions::Sessions;

use super::notifier::Courier;

/// How long a proposal may take.
const DEADLINE: Duration = Duration::from_secs(5);

/// Between two proposals that did not help: the leader may have lost its quorum.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The same while the disk has no room: that may be so for days.
const RETRY_WITHOUT_ROOM_AFTER: Duration = Duration::from_secs(1);

/// Does the leader's duties whenever this node leads, until it is told to stop.
pub(crate) async fn run(
    node: Node,
    sessions: Arc<Sessions>,
    courier: Arc<Courier>,
    stop: CancellationToken,
) {
    let mut leadership = node.leadership();
    loop {
        let seen = leadership.borrow_and_update().clone();
        if seen.leads {
            let term = stop.child_token();
            let duties = begin(&node, &sessions, &courier, seen.term, &term);
            info!(term = seen.term, "leading");
            let in_term = |now: &quorate_raft::Leadership| now.leads && now.term == seen.term;
            tokio::select! {
                () = stop.cancelled() => {}
                changed = leadership.wait_for(|now| !in_term(now)) => drop(changed),
            }
            term.cancel();
            sessions.end_term();
            duties.wait().await;
            info!(term = seen.term, "stopped leader duties");
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.wait_for(|now| now.leads) => if changed.is_err() { return },
        }
    }
}

fn begin(
    node: &Node,
    sessions: &Arc<Sessions>,
    courier: &Arc<Courier>,
    term: u64,
    stop: &CancellationToken,
) -> TaskTracker {
    let duties = TaskTracker::new();
    // Before anything else: from here on every effect is seen, or found outstanding.
    let effects = node.effects();
    sessions.begin_term(term, stop.clone());
    duties.spawn(machine::task(clock::run(node.clone(), term, stop.clone())));
    duties.spawn(machine::task(planner::run(
        node.clone(),
        Arc::clone(sessions),
        term,
        stop.clone(),
    )));
    duties.spawn(machine::task(schedules::run(node.clone(), term, stop.clone())));
    duties.spawn(machine::task(alerts::run(node.clone(), Arc::clone(courier), term, stop.clone())));
    duties.spawn(machine::task(certificates::run(
        node.clone(),
        Arc::clone(courier),
        term,
        stop.clone(),
    )));
    duties.spawn(machine::task(upgrade::run(node.clone(), term, stop.clone())));
    duties.spawn(machine::task(retention::run(node.clone(), term, stop.clone())));
    duties.spawn(machine::task(Arc::clone(sessions).carry_out(effects, stop.clone())));
    duties.spawn(machine::task(Arc::clone(sessions).watch_leases(term, stop.clone())));
    duties.close();
    duties
}

/// A run, live or in the history.
fn find_run(node: &Node, id: RunId) -> Result<Option<Retired>, HistoryError> {
    let live = node.with_state(|state| {
        let run = Arc::clone(state.runs().get(&id)?);
        let definition = Arc::clone(state.definition(run.definition));
        Some(Retired { id, run, definition })
    });
    if live.is_some() { Ok(live) } else { node.history().get(id) }
}

/// Proposes what one of the loops has planned, which then plans anew. If that is more than the log
/// takes at once, it is as many of the first as it does take.
pub(crate) async fn propose(node: &Node, term: u64, planned: &[Request]) {
    let (mut requests, mut count) = (planned, planned.len());
    let proposed = loop {
        match node.propose_as(term, &requests[..count], DEADLINE).await {
            Err(ProposeError::TooLarge { .. }) if count > 1 => count /= 2,
            // No log ever takes the first, and the others must not wait for it.
            Err(error @ ProposeError::TooLarge { .. }) => {
                if let Some(instead) = failure_of(&requests[0].command, &error) {
                    break node.propose_as(term, &[instead.into()], DEADLINE).await;
                }
                error!(%error, "dropped a decision that is too large for the log");
                if requests.len() == 1 {
                    break Err(error);
                }
                requests = &requests[1..];
                count = requests.len();
            }
            proposed => break proposed,
        }
    };
    let wait = match proposed {
        Ok(committed) if committed.iter().any(|one| one.answer.reply.is_ok()) => return,
        // Overtaken as a whole. Whoever plans the same again must not fill the log with it.
        Ok(_) => RETRY_AFTER,
        Err(error) => {
            debug!(%error, "could not commit a plan");
            let is_full = matches!(error, ProposeError::DiskFull { .. });
            if is_full { RETRY_WITHOUT_ROOM_AFTER } else { RETRY_AFTER }
        }
    };
    tokio::time::sleep(wait).await;
}

/// What there is to say of a task that would need a decision that no log takes.
fn failure_of(decision: &Command, error: &ProposeError) -> Option<Command> {
    let task = if let Command::AssignTask(AssignTask { task, .. }) = decision {
        *task
    } else if let Command::StartChild(start) = decision {
        start.task
    } else {
        return None;
    };
    let reason = format!("cannot dispatch the task: {error}");
    Some(Command::FailTask(FailTask { task, reason }))
}
