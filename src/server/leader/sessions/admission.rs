//! The start of a worker's connection: its presence, its early reports, and its handshake.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::RegisterWorker;
use quorate_model::{Answer, Epoch, Rejection, Reply, WorkerId};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use tokio::time::Instant;
use tracing::info;

use super::{Admitted, DEADLINE, Sessions, WorkerLink, credentials};
use crate::credential::{Principal, is_revoked};

/// How long a worker may take to send its first message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

impl Sessions {
    /// Serves one connection of a worker that has the cluster key, until either side ends it.
    pub async fn serve(self: Arc<Self>, link: WorkerLink) {
        self.serve_as(link, None).await;
    }

    /// Like [`serve`](Self::serve). With a `principal`, the connection acts only as the workers of
    /// that credential, and ends when the credential is revoked.
    pub(crate) async fn serve_as(
        self: Arc<Self>,
        mut link: WorkerLink,
        principal: Option<Principal>,
    ) {
        let principal = principal.as_ref();
        // Not even a report is taken, because the worker would forget a result of the real cluster.
        if self.is_drill {
            let reason = "this cluster is a restore drill, which runs no tasks".to_owned();
            return drop(link.outgoing.send(ToWorker::Refused { reason, forget_id: false }).await);
        }
        let Some(term) = self.open().term.clone() else {
            return self.redirect_to_leader(&link).await;
        };
        // A node whose disk hangs never learns that it was replaced, and must not hold up the worker.
        if !self.node.status().quorate {
            return drop(link.outgoing.send(ToWorker::NotLeader { leader: None }).await);
        }
        let mut presence = None;
        let mut handshake = loop {
            let message = tokio::time::timeout(HANDSHAKE_TIMEOUT, link.incoming.recv()).await;
            let Ok(Some(message)) = message else { return };
            if is_revoked(&self.node, principal) {
                return;
            }
            if let FromWorker::Present(presented) = message {
                match self.check_position(term.number, presence.insert(*presented)).await {
                    Ok(()) => continue,
                    Err(refusal) => return drop(link.outgoing.send(refusal).await),
                }
            }
            // A report needs no session: the state machine checks its token and epoch (I9).
            let FromWorker::Report { sequence, report } = message else { break message };
            let worker = report.worker;
            match self.record(term.number, principal, &link.outgoing, sequence, report).await {
                // More results may follow, and their tasks must not be reassigned meanwhile.
                Some(true) => self.open().leases.wait_anew(Some(worker), Instant::now()),
                Some(false) => {}
                // Without an answer, the worker would wait here while its lease runs out.
                None => return self.redirect_to_leader(&link).await,
            }
        };
        let admit = async {
            self.check_rollback()?;
            let profile = presence.as_ref().map(|it| it.profile.clone());
            if let Some(presence) = presence {
                self.reconcile(term.number, principal, presence, &mut handshake).await?;
            }
            let admitted = self.admit(term.number, principal, handshake).await?;
            if let Some(profile) = profile {
                self.record_profile(term.number, admitted, profile).await?;
            }
            Ok(admitted)
        };
        let admitted = tokio::select! {
            () = term.end.cancelled() => return self.redirect_to_leader(&link).await,
            admitted = admit => admitted,
        };
        match admitted {
            Ok(admitted) => self.run_session(&term, admitted, principal, link).await,
            // The worker reads the refusal and disconnects. A send error means it already has.
            Err(refusal) => drop(link.outgoing.send(refusal).await),
        }
    }

    /// Redirects a worker to the leader.
    pub(super) async fn redirect_to_leader(&self, link: &WorkerLink) {
        let leader = self.node.leadership().borrow().leader.clone();
        // A node that has just joined knows the leader before it knows its address.
        let leader = leader.map(|(_, address)| address).filter(|address| !address.is_empty());
        let refusal = ToWorker::NotLeader { leader };
        drop(link.outgoing.send(refusal).await);
    }

    async fn admit(
        &self,
        term: u64,
        principal: Option<&Principal>,
        handshake: FromWorker,
    ) -> Result<Admitted, ToWorker> {
        match handshake {
            FromWorker::Register {
                key,
                last,
                name,
                labels,
                slots,
                resources,
                containment,
                kinds,
            } => {
                let lease = self.lease;
                #[rustfmt::skip]
                let register = RegisterWorker {
                    last, name, labels, slots, resources, containment, lease, kinds,
                };
                self.register(term, principal, key, register).await
            }
            FromWorker::Resume { worker, epoch } => {
                self.resume(term, principal, worker, epoch).await
            }
            FromWorker::Renew { .. }
            | FromWorker::Report { .. }
            | FromWorker::Leaving
            | FromWorker::Restarting(())
            | FromWorker::Release
            | FromWorker::Departed(())
            | FromWorker::Lacking(_)
            | FromWorker::Machine(_)
            | FromWorker::Present(_)
            | FromWorker::Stalled(_)
            | FromWorker::UpdateJob { .. }
            | FromWorker::Journal(_)
            | FromWorker::FindUnusedJobs { .. }
            | FromWorker::ReadDone { .. } => Err(ToWorker::Refused {
                reason: "a worker must register or resume first".to_owned(),
                forget_id: false,
            }),
        }
    }

    async fn register(
        &self,
        term: u64,
        principal: Option<&Principal>,
        key: String,
        command: RegisterWorker,
    ) -> Result<Admitted, ToWorker> {
        let lease = command.lease;
        let request = credentials::registration(key, command, principal);
        let committed = self.node.propose_as(term, &[request], DEADLINE).await;
        let answer = committed.ok().and_then(|mut committed| committed.pop()).map(|one| one.answer);
        let Some(Answer { reply, replayed }) = answer else {
            return Err(ToWorker::NotLeader { leader: None });
        };
        match reply {
            Ok(Reply::Registered { worker, epoch }) if replayed => {
                Err(ToWorker::Known { worker, epoch })
            }
            Ok(Reply::Registered { worker, epoch }) => {
                self.open().leases.begin(worker, epoch, lease, Instant::now());
                info!(%worker, %epoch, "worker registered");
                Ok(Admitted { worker, epoch, lease })
            }
            Err(rejection) => {
                // The id was removed, or another process now holds its registration. The worker can
                // register at once under a new id. The old id's attempts wait for the lease to
                // expire, or for an operator.
                let forget_id = matches!(
                    rejection,
                    Rejection::NoSuchWorker { .. } | Rejection::StaleEpoch { .. }
                );
                Err(ToWorker::Refused { reason: rejection.to_string(), forget_id })
            }
            Ok(_) => Err(ToWorker::NotLeader { leader: None }),
        }
    }

    async fn resume(
        &self,
        term: u64,
        principal: Option<&Principal>,
        worker: WorkerId,
        epoch: Epoch,
    ) -> Result<Admitted, ToWorker> {
        // A resuming worker may have forgotten what it ran, so no attempt may be started from a
        // state older than its request (R10). That rules out a deposed leader, and a new leader
        // that has not yet applied its whole log.
        let confirmed = self.node.confirm_leadership(term, DEADLINE).await;
        confirmed.map_err(|_| ToWorker::NotLeader { leader: None })?;
        let held = self.node.with_state(|state| {
            let found = state.workers().get(&worker);
            // A worker that changes its credential registers again, which records the new owner.
            let credential = principal.map(|principal| &principal.name);
            let found = found.filter(|found| found.credential.as_ref() == credential);
            // Registering again also checks the labels, and names one that is not allowed.
            let found =
                found.filter(|_| principal.is_none_or(|one| one.may_resume(state, worker, epoch)));
            found.filter(|found| found.is_live() && found.epoch == epoch).map(|found| found.lease)
        });
        held.map(|lease| Admitted { worker, epoch, lease }).ok_or_else(|| ToWorker::Refused {
            reason: format!("{worker} no longer holds {epoch}"),
            forget_id: false,
        })
    }
}
