//! Decides whether an attempt begins, or goes back to the leader because the agent is stalled.
//!
//! The agent may block on the disk at any point, so the session cannot ask it. The session offers
//! each start order here, and the agent claims it just before the attempt can have an effect. While
//! the disk is stalled, the session withdraws what is still offered. Only one of them can win.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::Dispatch;
use tokio::sync::Notify;

/// The attempts that this worker has accepted and that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Starts {
    phases: Mutex<BTreeMap<Dispatch, Phase>>,
    /// Counts the turns of the agent's loop.
    turns: AtomicU64,
    /// Makes an idle agent take a turn.
    pub(crate) poke: Notify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Offered,
    Begun,
    Withdrawn,
}

impl Starts {
    /// Offers an attempt, unless it is known here or `has_result`. The agent stores a result before
    /// it forgets the attempt, so a repeated order always finds one of the two.
    pub(crate) fn offer(&self, dispatch: Dispatch, has_result: impl FnOnce() -> bool) {
        let mut phases = self.phases();
        if !phases.contains_key(&dispatch) && !has_result() {
            phases.insert(dispatch, Phase::Offered);
        }
    }

    /// Marks an attempt as begun. Returns `false` if it was withdrawn, and so must not begin.
    #[must_use]
    pub(crate) fn claim(&self, dispatch: Dispatch) -> bool {
        let mut phases = self.phases();
        let phase = phases.entry(dispatch).or_insert(Phase::Offered);
        if *phase == Phase::Offered {
            *phase = Phase::Begun;
        }
        *phase == Phase::Begun
    }

    /// Withdraws every offer, and returns all withdrawn attempts.
    pub(crate) fn withdraw(&self) -> Vec<Dispatch> {
        let mut phases = self.phases();
        for phase in phases.values_mut().filter(|phase| **phase == Phase::Offered) {
            *phase = Phase::Withdrawn;
        }
        those_in(&phases, Phase::Withdrawn)
    }

    pub(crate) fn is_withdrawn(&self, dispatch: &Dispatch) -> bool {
        self.phases().get(dispatch) == Some(&Phase::Withdrawn)
    }

    pub(crate) fn begun(&self) -> Vec<Dispatch> {
        those_in(&self.phases(), Phase::Begun)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.phases().is_empty()
    }

    /// Whether an attempt waits for the agent.
    pub(crate) fn has_offers(&self) -> bool {
        self.phases().values().any(|phase| *phase == Phase::Offered)
    }

    /// Forgets an attempt that has ended or was refused.
    pub(crate) fn forget(&self, dispatch: &Dispatch) {
        self.phases().remove(dispatch);
    }

    pub(crate) fn count_turn(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }

    fn phases(&self) -> MutexGuard<'_, BTreeMap<Dispatch, Phase>> {
        self.phases.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn those_in(phases: &BTreeMap<Dispatch, Phase>, wanted: Phase) -> Vec<Dispatch> {
    phases.iter().filter(|(_, phase)| **phase == wanted).map(|(dispatch, _)| *dispatch).collect()
}

#[cfg(test)]
mod tests {
    use quorate_model::{Attempt, Epoch, FencingToken, TaskId, WorkerId};

    use super::*;

    fn dispatch(token: u64) -> Dispatch {
        let (task, attempt, token) = (TaskId::default(), Attempt(1), FencingToken(token));
        Dispatch { task, attempt, token, worker: WorkerId(1), epoch: Epoch(1) }
    }

    #[test]
    fn attempt_either_begins_or_is_withdrawn() {
        let (starts, [begun, waiting, ended]) = (Starts::default(), [1, 2, 3].map(dispatch));
        let offer_all = || [begun, waiting, ended].map(|it| starts.offer(it, || it == ended));
        offer_all();
        assert!(starts.claim(begun));
        assert_eq!(starts.withdraw(), [waiting]);
        // A new session repeats the orders.
        offer_all();
        assert!(!starts.claim(waiting));
        assert_eq!((starts.withdraw(), starts.begun()), (vec![waiting], vec![begun]));
    }
}
