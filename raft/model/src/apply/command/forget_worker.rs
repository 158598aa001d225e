//! Forget a worker that is gone.

use serde::{Deserialize, Serialize};

use crate::apply::attempt;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::WorkerId;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::Task;
use crate::types::timer::Timer;

/// Removes a worker that has no lease, without waiting the usual day. If it returns, it registers
/// as a new worker. Attempts that continued there without a leader are declared lost, and so are
/// those whose job is pinned to the worker. The caller must know that the machine is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetWorker {
    /// Must be known, and hold no lease.
    pub worker: WorkerId,
}

impl ForgetWorker {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { worker } = self;
        let found = state.workers.get(&worker).ok_or(Rejection::NoSuchWorker { worker })?;
        if found.is_live() {
            return Err(Rejection::WorkerLive { worker });
        }

        for task in found.running.clone() {
            let is_pinned = state.task(task).ok().and_then(Task::job).is_some_and(|j| j.is_pinned);
            if is_pinned && let Ok(on_lost) = state.task_definition(task).map(|spec| spec.on_lost) {
                let note = Reason::job_worker_forgotten(&worker);
                attempt::abandon(state, output, task, on_lost, &note);
            }
        }
        attempt::lose_all(state, output, worker);
        state.shares.0.forget_worker(worker);
        let gone = state.workers.remove(&worker);
        if let Some((at, epoch)) = gone.and_then(|gone| Some((gone.removed_at()?, gone.epoch))) {
            state.unset_timer(at, Timer::ForgetWorker(worker, epoch));
        }
        state.resolve_worker(worker);
        output.events.push(Event::Worker(worker));
        Ok(Reply::Done)
    }
}
