//! The leader's duties: firing timers and schedules, assigning ready tasks and serving workers.
//!
//! Each duty is a loop that lives for one term. The loops keep nothing that cannot be rebuilt from
//! the replicated state, so the next leader can take over at any point. This module knows workers
//! only through the [`protocol`](quorate_runtime::protocol).

mod alerts;
mod baselines;
mod certificates;
mod child_cap;
mod children;
mod clock;
mod conversion;
mod drift;
mod freshness;
mod leases;
mod planner;
mod purge;
mod resolutions;
pub(super) mod retention;
mod schedules;
mod sessions;
mod upgrade;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_model::command::{AssignTask, FailTask};
use quorate_model::{ArchivedRun, Command, Request, RunId};
use quorate_raft::{HistoryError, Node, ProposeError, platform};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, error, info};

use super::caps::Caps;
use super::notifier::Notifier;
pub use sessions::Sessions;

/// Timeout of a proposal.
const DEADLINE: Duration = Duration::from_secs(5);

/// The delay after a proposal that made no progress. The leader may have lost its quorum.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The retry delay while the disk is full, which may last for days.
const DISK_FULL_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs the leader's duties whenever this node is the leader, until `stop` is cancelled. Starts
/// runs only as far as `caps` allows.
pub async fn run(
    node: Node,
    sessions: Arc<Sessions>,
    notifier: Arc<Notifier>,
    caps: Arc<Caps>,
    stop: CancellationToken,
) {
    let mut leadership = node.leadership();
    loop {
        let seen = leadership.borrow_and_update().clone();
        if seen.leads {
            let term = stop.child_token();
            let mut duties = None;
            let lead = async {
                upgrade::raise_to_previous(&node, seen.term).await;
                duties = Some(begin(&node, &sessions, &notifier, &caps, seen.term, &term));
                info!(term = seen.term, "leading");
                std::future::pending::<()>().await;
            };
            let in_term = |now: &quorate_raft::Leadership| now.leads && now.term == seen.term;
            tokio::select! {
                _ = stop.run_until_cancelled(lead) => {}
                changed = leadership.wait_for(|now| !in_term(now)) => drop(changed),
            }
            term.cancel();
            sessions.end_term();
            if let Some(duties) = duties {
                duties.wait().await;
            }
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
    notifier: &Arc<Notifier>,
    caps: &Arc<Caps>,
    term: u64,
    stop: &CancellationToken,
) -> TaskTracker {
    let duties = TaskTracker::new();
    // Subscribe first, so that every effect is either received here or found as outstanding.
    let effects = node.effects();
    sessions.begin_term(term, stop.clone());
    // The planner would fail a task whose workflow is about to be paused.
    let is_settled = stop.child_token();
    let planner =
        planner::run(node.clone(), Arc::clone(sessions), Arc::clone(caps), term, stop.clone());
    let lineage = crate::lineage::run(sessions.lineage.clone(), node.clone(), term);
    let loops = [
        stop.clone().run_until_cancelled_owned(lineage).map(drop).boxed(),
        conversion::run(node.clone(), term, is_settled.clone(), stop.clone()).boxed(),
        clock::run(node.clone(), term, stop.clone()).boxed(),
        is_settled.cancelled_owned().then(|()| planner).boxed(),
        schedules::run(node.clone(), Arc::clone(caps), term, stop.clone()).boxed(),
        resolutions::run(node.clone(), term, stop.clone()).boxed(),
        freshness::run(node.clone(), term, stop.clone()).boxed(),
        alerts::run(node.clone(), Arc::clone(notifier), term, stop.clone()).boxed(),
        certificates::run(node.clone(), Arc::clone(notifier), term, stop.clone()).boxed(),
        purge::run(node.clone(), term, stop.clone()).boxed(),
        upgrade::run(node.clone(), term, stop.clone()).boxed(),
        Arc::clone(sessions).dispatch_effects(effects, stop.clone()).boxed(),
        Arc::clone(sessions).limit_roll_call(stop.clone()).boxed(),
        Arc::clone(sessions).watch_leases(term, stop.clone()).boxed(),
    ];
    for duty in loops {
        duties.spawn(platform::task(duty));
    }
    duties.close();
    duties
}

/// Finds a run in the live state or in the history.
pub(super) fn find_run(node: &Node, id: RunId) -> Result<Option<ArchivedRun>, HistoryError> {
    let live = node.with_state(|state| state.live_run(id));
    if live.is_some() { Ok(live) } else { node.history().get(id) }
}

/// Proposes a loop's plan. If it is too large for one entry, proposes only a prefix that fits. The
/// loop then plans again.
pub async fn propose(node: &Node, term: u64, planned: &[Request]) {
    let (mut requests, mut count) = (planned, planned.len());
    let proposed = loop {
        match node.propose_as(term, &requests[..count], DEADLINE).await {
            Err(ProposeError::TooLarge { .. }) if count > 1 => count /= 2,
            // The first request can never fit, and it must not block the others.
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
        // Every request was stale. Back off, so that repeating the plan does not flood the log.
        Ok(_) => RETRY_AFTER,
        Err(error) => {
            debug!(%error, "could not commit a plan");
            let is_full = matches!(error, ProposeError::DiskFull { .. });
            if is_full { DISK_FULL_RETRY_AFTER } else { RETRY_AFTER }
        }
    };
    tokio::time::sleep(wait).await;
}

/// Returns the command that fails a task whose dispatch is too large for the log.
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
