//! End the lease of a worker.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::{alert, attempt, job};
use crate::state::State;
use crate::types::alert::{AlertKind, Subject};
use crate::types::effect::Event;
use crate::types::id::{Epoch, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::timer::Timer;
use crate::types::worker::{LeaseEnd, WorkerStatus};

/// Ends a worker's lease. Its attempts are lost and may restart elsewhere. Attempts that continue
/// without a leader are exempt, unless the worker released the lease itself. An attempt whose
/// remote job may exist is orphaned instead of lost.
///
/// The leader proposes this after hearing nothing for the lease plus its safety margins, or when
/// the worker reports that it no longer runs anything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndLease {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
    /// Why the lease ends.
    pub cause: LeaseEnd,
}

impl EndLease {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch, cause } = self;
        let found = state.live_worker(worker, epoch)?;
        let (name, running) = (found.name.clone(), found.running.clone());
        let is_missed = !*found.is_ephemeral;

        if cause == LeaseEnd::Released {
            attempt::lose_all(state, output, worker);
        } else {
            attempt::lose_leased(state, output, worker);
            if is_missed {
                let about = Subject::Worker { worker, name };
                alert::for_cluster(state, AlertKind::WorkerLost, about, String::new());
            }
        }
        let stamp = state.stamp();
        if let Some(found) = state.workers.get_mut(&worker) {
            found.status = WorkerStatus::Gone { mark: stamp, cause };
            found.changed = stamp;
            if let Some(at) = found.removed_at() {
                state.set_timer(at, Timer::ForgetWorker(worker, epoch));
            }
        }
        running.into_iter().for_each(|task| job::alert_if_stranded(state, task));
        output.events.push(Event::Worker(worker));
        Ok(Reply::Done)
    }
}
