//! Register a worker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::{alert, attempt};
use crate::format::Since;
use crate::state::State;
use crate::types::alert::{AlertKind, Subject};
use crate::types::effect::Event;
use crate::types::id::{DurationMs, Epoch, Name, WorkerId};
use crate::types::job::WorkerKinds;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::timer::Timer;
use crate::types::worker::{Containment, LeaseEnd, Registration, SLOTS_MAX, Worker, WorkerStatus};
use crate::types::workflow::Resources;

/// Registers a worker and gives it a new epoch.
///
/// By registering again, a worker declares that no attempt of its previous registration is still
/// running. This entry therefore ends those attempts as lost, without waiting for the lease. The
/// command names that registration and is rejected if a newer one exists, because a delayed command
/// would otherwise declare running attempts lost.
///
/// Attempts that continue without a leader are exempt. They stay assigned, the leader sends them to
/// the worker again, and the worker reports those that it no longer has. An attempt whose
/// remote job may exist is orphaned instead of lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterWorker {
    /// The worker's previous registration, if any. Must be its latest one.
    pub last: Option<Registration>,
    /// Display name.
    pub name: Name,
    /// Labels to match against the requirements of tasks.
    pub labels: BTreeMap<Name, String>,
    /// Maximum number of concurrent tasks; 1 to [`SLOTS_MAX`].
    pub slots: u32,
    /// Total CPU and memory available to tasks that request resources.
    pub resources: Resources,
    /// How the worker contains the processes of a task.
    pub containment: Containment,
    /// The lease duration. It is in the log so that every leader uses the same value.
    pub lease: DurationMs,
    /// The remote jobs that the worker can run. Reduced to the limits of [`WorkerKinds`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub kinds: Since<2, WorkerKinds>,
}

impl RegisterWorker {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { last, name, labels, slots, resources, containment, lease, kinds } = self;
        if slots == 0 || slots > SLOTS_MAX {
            return Err(Rejection::BadSlots { slots });
        }
        if let Some(Registration { worker, epoch }) = last {
            let found = state.workers.get(&worker).ok_or(Rejection::NoSuchWorker { worker })?;
            if found.epoch != epoch {
                return Err(Rejection::StaleEpoch { worker, epoch });
            }
        }

        let worker = last.map(|last| last.worker);
        let known = worker.and_then(|worker| state.workers.get(&worker));
        // A drain or a quarantine survives a restart of the worker.
        let drain = known.and_then(|known| known.drain.clone());
        let quarantine = known.and_then(|known| known.quarantine);
        let extension = known.map(|known| known.extension).unwrap_or_default();
        let status = known.filter(|known| !*known.is_ephemeral).map(|known| known.status);
        let was_lost = matches!(status, Some(WorkerStatus::Gone { cause: LeaseEnd::Expired, .. }));
        if let Some(worker) = worker {
            attempt::lose_leased(state, output, worker);
            cancel_removal(state, worker);
        }
        let kept = worker.and_then(|worker| state.workers.get(&worker));
        let (running, taken, remote_running, waiting) = kept
            .map(|kept| {
                (kept.running.clone(), kept.taken, kept.remote_running, kept.waiting.clone())
            })
            .unwrap_or_default();
        let minted = state.allocate_id();
        let (worker, epoch) = (worker.unwrap_or(WorkerId(minted)), Epoch(minted));
        if was_lost {
            let about = Subject::Worker { worker, name: name.clone() };
            alert::for_cluster(state, AlertKind::WorkerBack, about, String::new());
        }
        let (registered, status) = (state.stamp(), WorkerStatus::Live);
        #[rustfmt::skip]
        let new = Worker {
            name, labels, slots, resources, taken, containment, lease, epoch, registered, status,
            running, drain, leaving: None, quarantine, changed: registered,
            credential: Since(None), kinds: Since(kinds.0.bounded()), remote_running, extension,
            is_outdated: Since(false), is_ephemeral: Since(false), waiting,
        };
        state.workers.insert(worker, new);
        output.events.push(Event::Worker(worker));
        Ok(Reply::Registered { worker, epoch })
    }
}

/// Cancels the timer that would remove the worker.
fn cancel_removal(state: &mut State, worker: WorkerId) {
    let gone = state.workers.get(&worker).and_then(|old| Some((old.removed_at()?, old.epoch)));
    if let Some((at, epoch)) = gone {
        state.unset_timer(at, Timer::ForgetWorker(worker, epoch));
    }
}
