//! The start of a session: a registration, or the resumption of a lease.

use std::time::Duration;

use quorate_model::format::Since;
use quorate_model::{Dispatch, DurationMs, Epoch, Registration, WorkerId, WorkerProfile};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_runtime::protocol::presence::Presence;
use tokio::sync::oneshot;

use super::{End, Session};
use crate::agent::AgentCommand;
use crate::identity::Profile;
use crate::lease::Lease;
use crate::servers::Link;
use crate::sys::{self, BootNs};

impl Session {
    /// Registers, or resumes a valid lease. Returns the lease duration. Each answer may take `limit`.
    pub(super) async fn handshake(
        &mut self,
        link: &mut Link,
        limit: Duration,
    ) -> Result<DurationMs, End> {
        self.containment.mark_unchanged();
        let held = self.lease_handle.held(sys::boottime());
        if held.is_none() {
            // The lease may have ended, or a task may have finished, while connecting.
            self.revoke_and_quiesce().await?;
        }
        self.present(link, held.is_some()).await;
        if held.is_none() {
            self.report_before_registering(link, limit).await?;
        }
        let sent_at = sys::boottime();
        let message = match held {
            Some(lease) => FromWorker::Resume { worker: lease.worker, epoch: lease.epoch },
            None => self.registration(),
        };
        match exchange(link, message, limit).await? {
            ToWorker::Registered { worker, epoch, lease } => match held {
                Some(held) if (held.worker, held.epoch) == (worker, epoch) => {
                    tracing::info!(%worker, %epoch, "resumed");
                    // An earlier agent may have failed to store it because the disk was full.
                    self.identity.store(Registration { worker, epoch });
                    Ok(held.span)
                }
                Some(_) => Err(End::Refused { forget_id: false }),
                None => {
                    self.registered(worker, epoch, lease, sent_at);
                    Ok(lease)
                }
            },
            ToWorker::NotLeader { leader } => Err(End::NotLeader(leader)),
            ToWorker::Refused { reason, forget_id } => {
                tracing::warn!(reason, "refused");
                self.identity.rotate_key();
                Err(End::Refused { forget_id })
            }
            ToWorker::Known { worker, epoch } => {
                tracing::info!(
                    %worker,
                    %epoch,
                    "recovered an earlier registration whose response was lost"
                );
                self.identity.store(Registration { worker, epoch });
                // Even a known registration must not be answered from the cache again.
                self.identity.rotate_key();
                Err(End::Closed)
            }
            ToWorker::Unlisted(attempts) => self.kill(attempts).await.and(Err(End::Closed)),
            ToWorker::Renewed { .. }
            | ToWorker::Position(_)
            | ToWorker::Start(_)
            | ToWorker::Extended(_)
            | ToWorker::Members(_)
            | ToWorker::Allowances(_)
            | ToWorker::Stop { .. }
            | ToWorker::Recorded { .. }
            | ToWorker::JobUpdated { .. }
            | ToWorker::Journal(_)
            | ToWorker::UnusedJobs { .. }
            | ToWorker::AbandonJob { .. }
            | ToWorker::Read { .. } => {
                tracing::warn!("server sent a message before completing the handshake");
                Err(End::Closed)
            }
        }
    }

    async fn present(&mut self, link: &Link, has_lease: bool) {
        let presence = Presence {
            profile: self.current_profile(),
            position: self.position.get(),
            has_moved: self.identity.has_moved(),
            attempts: if has_lease { Vec::new() } else { self.starts.begun() },
        };
        // The next exchange notices a closed connection.
        let _ = link.to_leader.send(FromWorker::Present(Box::new(presence))).await;
    }

    fn current_profile(&self) -> WorkerProfile {
        let Profile { name, labels, slots, resources } = self.profile.clone();
        let containment =
            (*self.containment.borrow()).expect("the keeper is ready before a session starts");
        let is_ephemeral = self.is_ephemeral;
        WorkerProfile { name, labels, slots, resources, containment, is_ephemeral }
    }

    fn registration(&self) -> FromWorker {
        let WorkerProfile { name, labels, slots, resources, containment, .. } =
            self.current_profile();
        let (key, last) = (self.identity.idempotency_key().to_owned(), self.identity.known());
        let kinds = Since(self.kinds.clone());
        FromWorker::Register { key, last, name, labels, slots, resources, containment, kinds }
    }

    /// Kills attempts, and waits until they are gone.
    async fn kill(&self, attempts: Vec<Dispatch>) -> Result<(), End> {
        let (done, gone) = oneshot::channel();
        self.commands
            .send(AgentCommand::Kill { attempts, done })
            .await
            .map_err(|_| End::Stopped)?;
        gone.await.map_err(|_| End::Stopped)
    }

    /// Commits the pending reports. A registration marks every unreported attempt of the previous
    /// one as lost, even an attempt that succeeded.
    async fn report_before_registering(
        &mut self,
        link: &mut Link,
        limit: Duration,
    ) -> Result<(), End> {
        for (sequence, report) in self.outbox.pending() {
            let report = FromWorker::Report { sequence, report: self.explain(report).await };
            let answer = exchange(link, report, limit).await?;
            if let ToWorker::NotLeader { leader } = answer {
                return Err(End::NotLeader(leader));
            }
            // The leader refuses a report only when it refuses the whole worker.
            let ToWorker::Recorded { sequence } = answer else { break };
            self.outbox.recorded(sequence);
        }
        Ok(())
    }

    fn registered(&mut self, worker: WorkerId, epoch: Epoch, span: DurationMs, sent_at: BootNs) {
        tracing::info!(%worker, %epoch, lease_ms = span.0, "registered");
        self.identity.store(Registration { worker, epoch });
        self.lease_handle.grant(Lease::granted(worker, epoch, span, sent_at));
    }
}

async fn exchange(link: &mut Link, message: FromWorker, limit: Duration) -> Result<ToWorker, End> {
    // A follower closes the connection early, and its redirect can still be read.
    let _ = link.to_leader.send(message).await;
    let answer = tokio::time::timeout(limit, link.from_leader.recv()).await;
    answer.map_err(|_| End::Silent)?.ok_or(End::Closed)
}
