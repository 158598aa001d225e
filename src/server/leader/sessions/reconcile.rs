//! Compares what a worker presents with the replicated state, before it is admitted (R17, R18).
//!
//! | finding | cause | answer |
//! |---|---|---|
//! | The log lacks the worker's position | The servers were rolled back | No worker is admitted |
//! | The position is of another cluster | A restore or a recovery | Unlisted attempts are killed |
//! | Another process renews its registration | The worker is a copy | It gets a new id |

use std::time::Duration;

use quorate_model::command::RecordRollback;
use quorate_model::{
    Command, Dispatch, LogIndex, Name, Registration, Rollback, State, Task, WorkerId,
};
use quorate_raft::codec::ClusterKey;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_runtime::protocol::presence::{Position, Presence};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{DEADLINE, Session, Sessions};
use crate::credential::Principal;

/// How long one connection waits to learn whether the holder of a registration is alive.
const CONTEST_MAX: Duration = Duration::from_secs(8);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Makes a worker try again, without a change to its registration.
pub(super) const LATER: ToWorker = ToWorker::NotLeader { leader: None };

impl Sessions {
    /// Tells a worker the last applied entry, which covers every order that was built before.
    pub(super) fn send_position(&self, session: &Session) {
        let (term, index) = self.node.last_applied();
        let tag = self.tags(term, index).next().unwrap_or_default();
        let position = Position { cluster: self.node.cluster(), term, index, tag };
        // The next position replaces one that finds no room.
        drop(session.outgoing.try_send(ToWorker::Position(position)));
    }

    /// The tag of an entry under each cluster key. Without a key, nothing is authenticated.
    fn tags(&self, term: u64, index: LogIndex) -> impl Iterator<Item = u128> {
        let label = format!("quorate log position 1 {} {term} {index}", self.node.cluster());
        let mut keys = self.node.security().keys();
        keys.extend(keys.is_empty().then(|| ClusterKey::of("")));
        keys.into_iter().map(move |key| {
            u128::from_le_bytes(*key.derive(label.as_bytes()).first_chunk().unwrap_or(&[0; 16]))
        })
    }

    /// Fails if the log has lost the worker's position, or an earlier worker's.
    pub(super) async fn check_position(
        &self,
        term: u64,
        presence: &Presence,
    ) -> Result<(), ToWorker> {
        let own = presence.position.filter(|it| it.cluster == self.node.cluster());
        if let Some(seen) = own.filter(|it| self.tags(it.term, it.index).any(|tag| tag == it.tag))
            && self.is_lost(term, seen).await.ok_or(LATER)?
        {
            self.record_rollback(term, seen.index, presence.profile.name.clone()).await;
            return Err(self.check_rollback().err().unwrap_or(LATER));
        }
        self.check_rollback()
    }

    async fn is_lost(&self, term: u64, seen: Position) -> Option<bool> {
        let is_known = || self.node.has_applied(seen.term, seen.index);
        if is_known().await.ok()? {
            return Some(false);
        }
        // A new leader may not have applied the entry yet.
        self.node.confirm_leadership(term, DEADLINE).await.ok()?;
        Some(!is_known().await.ok()?)
    }

    /// Records a rollback, and ends all sessions. The worker's next connection repeats a failure.
    async fn record_rollback(&self, term: u64, seen: LogIndex, worker: Name) {
        let is_news = |state: &State| state.rollback().is_none_or(|known| known.seen < seen);
        if self.node.with_state(is_news) {
            let rollback = Rollback { seen, worker };
            error!("this cluster was {rollback}; no task starts until you run `quorate recover`");
            let command =
                Command::RecordRollback(RecordRollback { node: self.node.id(), rollback });
            drop(self.node.propose_as(term, &[command.into()], DEADLINE).await);
            self.open().sessions.values().for_each(|session| session.end.cancel());
        }
    }

    /// Refuses every worker after a rollback.
    pub(super) fn check_rollback(&self) -> Result<(), ToWorker> {
        let reason = self.node.with_state(|state| {
            Some(format!("the cluster was {}; see `quorate cluster health`", state.rollback()?))
        });
        reason.map_or(Ok(()), |reason| Err(ToWorker::Refused { reason, forget_id: false }))
    }

    /// Checks a handshake against the presence that preceded it, and may correct it.
    pub(super) async fn reconcile(
        &self,
        term: u64,
        principal: Option<&Principal>,
        presence: Presence,
        handshake: &mut FromWorker,
    ) -> Result<(), ToWorker> {
        let is_foreign = presence.position.is_some_and(|it| it.cluster != self.node.cluster());
        let FromWorker::Register { last, name, .. } = handshake else {
            // This cluster would wait for results that the worker gave to the other one.
            let reason = "the lease is from another cluster, or from before a restore".to_owned();
            let refusal = ToWorker::Refused { reason, forget_id: false };
            return if is_foreign { Err(refusal) } else { Ok(()) };
        };
        if !is_foreign && !presence.has_moved {
            return Ok(());
        }
        self.node.confirm_leadership(term, DEADLINE).await.map_err(|_| LATER)?;
        let mut unlisted = if is_foreign { presence.attempts } else { Vec::new() };
        self.node.with_state(|state| unlisted.retain(|attempt| !is_running(state, attempt)));
        if !unlisted.is_empty() {
            warn!(%name, count = unlisted.len(), "worker runs tasks of another cluster; stopping them");
            return Err(ToWorker::Unlisted(unlisted));
        }
        let Some(Registration { worker, epoch }) = last else { return Ok(()) };
        let recorded = self.node.with_state(|state| {
            let found = state.workers().get(worker)?;
            // The worker may have registered again after the backup.
            let is_successor = is_foreign && found.epoch < *epoch && found.name == *name;
            (is_successor || found.epoch == *epoch).then_some(found.epoch)
        });
        let Some(recorded) = recorded.filter(|_| self.may_act_as(principal, *worker)) else {
            return Ok(());
        };
        *epoch = recorded;
        let is_contested = presence.has_moved || self.open().sessions.contains_key(worker);
        if is_contested { self.await_holder(*worker).await } else { Ok(()) }
    }

    /// Succeeds if a registration has no lease. Otherwise waits for a renewal or for the lease's
    /// end. The answer is then a refusal in any case, because the wait would use up a new lease.
    async fn await_holder(&self, worker: WorkerId) -> Result<(), ToWorker> {
        let is_live = |state: &State| state.workers().get(&worker).is_some_and(|it| it.is_live());
        if !self.node.with_state(is_live) {
            return Ok(());
        }
        info!(%worker, "worker has rebooted or was copied; waiting for its lease to renew or end");
        let began = Instant::now();
        while self.node.with_state(is_live) && began.elapsed() < CONTEST_MAX {
            if self.open().leases.was_renewed_after(worker, began) {
                let reason =
                    format!("{worker} is running elsewhere; this copy becomes a new worker");
                return Err(ToWorker::Refused { reason, forget_id: true });
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(LATER)
    }
}

/// Whether the state lists exactly this attempt as running.
pub(super) fn is_running(state: &State, dispatch: &Dispatch) -> bool {
    let running = state.task(dispatch.task).ok().and_then(Task::running_attempt);
    running.is_some_and(|it| {
        (it.token, it.worker, it.epoch) == (dispatch.token, dispatch.worker, dispatch.epoch)
            && !it.is_orphaned()
    })
}
