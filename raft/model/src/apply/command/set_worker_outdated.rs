//! Record whether a worker's release predates namespaces.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Epoch, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Sets [`Worker::is_outdated`](crate::Worker::is_outdated). Proposed by the leader, because only
/// the session shows a worker's release, and an upgraded worker need not register again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWorkerOutdated {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
    /// Whether the worker's format is older than 3.
    pub is_outdated: bool,
}

impl SetWorkerOutdated {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch, is_outdated } = self;
        state.live_worker(worker, epoch)?;

        let stamp = state.stamp();
        if let Some(found) = state.workers.get_mut(&worker) {
            (found.is_outdated.0, found.changed) = (is_outdated, stamp);
        }
        output.events.push(Event::Worker(worker));
        Ok(Reply::Done)
    }
}
