//! Drain a worker, or make it eligible again.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::WorkerId;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::worker::Drain;

/// Stops or resumes assigning tasks to a worker, at a user's request.
///
/// Running tasks continue. The setting survives worker restarts, until the worker is forgotten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEligibility {
    /// Must be known; need not hold a lease.
    pub worker: WorkerId,
    /// Whether the worker may receive tasks.
    pub is_eligible: bool,
    /// The reason for draining; may be empty. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub reason: String,
    /// The self-reported name of the user; may be empty. Truncated like `reason`.
    pub by: String,
}

impl SetEligibility {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, is_eligible, reason, by } = self;
        let stamp = state.stamp();
        let found = state.workers.get_mut(&worker).ok_or(Rejection::NoSuchWorker { worker })?;

        found.drain = (!is_eligible).then(|| Drain {
            reason: truncate_reason(reason),
            by: truncate_reason(by),
            mark: stamp,
        });
        found.changed = stamp;
        output.events.push(Event::Worker(worker));
        Ok(Reply::Done)
    }
}
