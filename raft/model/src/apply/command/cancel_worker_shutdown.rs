//! Cancel a worker's shutdown.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Epoch, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Lets a worker that was shutting down receive tasks again. This happens when it was killed during
/// shutdown and a new process took over its tasks and registration. Proposed by the leader when a
/// worker renews its lease without reporting a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelWorkerShutdown {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
}

impl CancelWorkerShutdown {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch } = self;
        state.live_worker(worker, epoch)?;

        let stamp = state.stamp();
        if let Some(found) = state.workers.get_mut(&worker).filter(|found| found.leaving.is_some())
        {
            (found.leaving, found.changed) = (None, stamp);
            output.events.push(Event::Worker(worker));
        }
        Ok(Reply::Done)
    }
}
