//! Apply the settings of a worker's current process.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Epoch, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::worker::{SLOTS_MAX, Worker, WorkerProfile, add_ephemeral_label};

/// Replaces a worker's settings. Running attempts are not affected.
///
/// The leader proposes this before a session starts, if the settings differ from the recorded ones.
/// A worker that restarts within its lease keeps its registration, whatever its flags are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWorkerProfile {
    /// Must hold a lease.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
    /// The new settings. The worker's credential must allow the labels.
    pub profile: WorkerProfile,
}

impl SetWorkerProfile {
    /// Whether the worker holds its lease with other settings.
    #[must_use]
    pub fn is_change(&self, state: &State) -> bool {
        state.live_worker(self.worker, self.epoch).is_ok_and(|found| {
            let mut changed = found.clone();
            set(&mut changed, self.profile.clone());
            changed != *found
        })
    }

    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker, epoch, profile } = self;
        let found = state.live_worker(worker, epoch)?;
        if !(1..=SLOTS_MAX).contains(&profile.slots) {
            return Err(Rejection::BadSlots { slots: profile.slots });
        }
        if let Some(credential) = found.credential.0.clone() {
            let Some(limits) = state.worker_credentials.get(&credential) else {
                return Err(Rejection::NoSuchWorkerCredential { credential });
            };
            let mut labels = profile.labels.iter();
            if let Some((label, _)) = labels.find(|(key, value)| !limits.allows_label(key, value)) {
                return Err(Rejection::LabelNotAllowed { credential, label: label.clone() });
            }
        }

        let stamp = state.stamp();
        if let Some(found) = state.workers.get_mut(&worker) {
            set(found, profile);
            found.changed = stamp;
        }
        output.events.push(Event::Worker(worker));
        Ok(Reply::Done)
    }
}

fn set(worker: &mut Worker, profile: WorkerProfile) {
    let WorkerProfile { name, mut labels, slots, resources, containment, is_ephemeral } = profile;
    if is_ephemeral {
        add_ephemeral_label(&mut labels);
    }
    (worker.name, worker.labels, worker.slots, worker.resources) = (name, labels, slots, resources);
    (worker.containment, worker.is_ephemeral.0) = (containment, is_ephemeral);
}
