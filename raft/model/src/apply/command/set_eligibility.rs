//! Drain a worker, or make it eligible again.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply, cut};
use crate::state::{Output, State};
use crate::{Drain, Event, WorkerId};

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
        let mark = state.mark();
        let found = state.workers.get_mut(&worker).ok_or(Rejection::NoSuchWorker { worker })?;

        found.drain = (!is_eligible).then(|| Drain { reason: cut(reason), by: cut(by), mark });
        found.changed = mark;
        output.events.push(Event::Worker(worker));
        Ok(Reply::Done)
    }
}
