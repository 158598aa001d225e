//! Mark a worker as shutting down.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::state::{Output, State};
use crate::{Epoch, Event, WorkerId};

/// Stops assigning tasks to a worker that reports a shutdown. Proposed by the leader.
///
/// Running tasks continue as long as the worker allows. The mark lasts until the registration ends,
/// or until [`ReturnWorker`](super::ReturnWorker).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithdrawWorker {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
}

impl WithdrawWorker {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch } = self;
        state.live_worker(worker, epoch)?;

        let mark = state.mark();
        if let Some(found) = state.workers.get_mut(&worker).filter(|found| found.leaving.is_none())
        {
            found.leaving = Some(mark);
            found.changed = mark;
            output.events.push(Event::Worker(worker));
        }
        Ok(Reply::Done)
    }
}
