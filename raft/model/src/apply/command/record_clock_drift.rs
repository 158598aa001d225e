//! Record a worker's clock drift.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Epoch, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::worker::Quarantine;

/// Quarantines a worker whose clock runs too fast or too slow, or releases it. Proposed by the
/// leader, which measures the drift against its own clock.
///
/// Both sides time a lease on their own clocks. With too much drift, it could expire on the leader
/// before it expires on the worker. Running tasks continue, because the lease has safety margins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordClockDrift {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
    /// The drift in parts per million: positive if the clock is fast, negative if slow.
    pub drift_ppm: i32,
    /// Whether the clock is accurate enough for a lease.
    pub is_sound: bool,
}

impl RecordClockDrift {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch, drift_ppm, is_sound } = self;
        let found = state.live_worker(worker, epoch)?;
        if found.quarantine.is_none() == is_sound {
            return Ok(Reply::Done);
        }

        let stamp = state.stamp();
        if let Some(found) = state.workers.get_mut(&worker) {
            found.quarantine = (!is_sound).then_some(Quarantine { drift_ppm, mark: stamp });
            found.changed = stamp;
            output.events.push(Event::Worker(worker));
        }
        Ok(Reply::Done)
    }
}
