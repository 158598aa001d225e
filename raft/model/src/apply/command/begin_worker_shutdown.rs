//! Mark a worker as shutting down.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Epoch, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Stops assigning tasks to a worker that reports a shutdown. Proposed by the leader.
///
/// Running tasks continue as long as the worker allows. The mark lasts until the registration ends,
/// or until [`CancelWorkerShutdown`](super::CancelWorkerShutdown).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginWorkerShutdown {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
}

impl BeginWorkerShutdown {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch } = self;
        state.live_worker(worker, epoch)?;

        let stamp = state.stamp();
        if let Some(found) = state.workers.get_mut(&worker).filter(|found| found.leaving.is_none())
        {
            found.leaving = Some(stamp);
            found.changed = stamp;
            output.events.push(Event::Worker(worker));
        }
        Ok(Reply::Done)
    }
}
