//! The worker's session with the leader, across reconnects.
//!
//! ```text
//! no lease ──► nothing runs* ─► connect ──► Register ──┐
//!    ▲                                                 ├──► renew, obey, report ──┐
//!    │         lease holds ───► connect ──► Resume ────┘                          │
//!    │              ▲                                                             │
//!    │              └── connection lost, silent, or another leads ────────────────┤
//!    └── lease over, or refused: everything* is killed ───────────────────────────┘
//!                                        * except tasks with `on_master_loss: continue`
//! ```
//! This module and [`Lease`] enforce rule R1. The keeper enforces the other half of the lease by
//! killing tasks at expiry. Nothing here waits for the disk or for a task.

mod dial;
mod renewals;
mod tracked;

use std::sync::Arc;
use std::time::Duration;

use quorate_model::format::Since;
use quorate_model::{Containment, DurationMs, Epoch, Registration, WorkerId, WorkerKinds};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_wire::read::{Read, ReadError};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::agent::AgentCommand;
use super::identity::{Identity, Profile};
use super::isolation::Isolator;
use super::lease::Lease;
use super::lease_handle::LeaseHandle;
use super::logs::Logs;
use super::outbox::Outbox;
use super::pressure::Shortage;
use super::remote::Requests;
use super::servers::{Link, Servers, complete_order};
use super::status::Counters;
use super::sys;
use crate::sys::BootNs;
use dial::Dial;
use renewals::Renewals;

pub(crate) use tracked::TrackedServers;

/// The connect timeout. A slower server could not renew the lease in time.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The timeout of a registration. It needs a log entry, which may have to wait for an election.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How long to wait for the leader to close the connection after a release.
const RELEASE_MAX: Duration = Duration::from_millis(500);

/// The limit on pending log and artifact reads, which allows a few per slot.
const READS_MAX: usize = 256;

/// Why a session over one connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
enum End {
    /// The connection was closed or never opened.
    Closed,
    /// The server did not respond in time.
    Silent,
    /// The server is not the leader.
    NotLeader(Option<String>),
    /// The registration is invalid.
    Refused { forget_id: bool },
    /// The lease has expired.
    Expired,
    /// The agent's command queue is full.
    Overrun,
    /// The worker is stopping, and has released its lease if it could.
    Stopped,
}

/// Registers with the leader, renews the lease, and relays requests and reports.
pub(crate) struct Session {
    /// Where to find a leader.
    pub(crate) servers: Arc<dyn Servers>,
    /// The name, labels and capacity to register with.
    pub(crate) profile: Profile,
    /// The id of this worker.
    pub(crate) identity: Identity,
    /// The registration and its lease.
    pub(crate) lease_handle: Arc<LeaseHandle>,
    /// Reports that are not committed yet.
    pub(crate) outbox: Arc<Outbox>,
    /// Requests about remote jobs that are not answered yet.
    pub(crate) requests: Arc<Requests>,
    /// The remote jobs that this worker can run.
    pub(crate) kinds: WorkerKinds,
    /// The logs and artifacts that the leader may read.
    pub(crate) logs: Arc<Logs>,
    /// The agent's command queue.
    pub(crate) commands: mpsc::Sender<AgentCommand>,
    /// Knows whether any attempt is running.
    pub(crate) counters: Arc<Counters>,
    /// The containment mode, set once the keeper is ready.
    pub(crate) containment: watch::Receiver<Option<Containment>>,
    /// Knows the isolation mode, which every renewal reports.
    pub(crate) isolator: Arc<Isolator>,
    /// The resource shortage that blocks new tasks, if any.
    pub(crate) shortage: watch::Receiver<Option<Shortage>>,
    /// Set when the worker is stopping and accepts no new tasks.
    pub(crate) leaving: watch::Receiver<bool>,
    /// Set when no task runs any more and the lease should be released.
    pub(crate) release: watch::Receiver<bool>,
    /// A leader of an older release refused a report that preceded the registration.
    pub(crate) is_early_report_refused: bool,
}

impl Session {
    /// Runs until the worker stops or the agent exits.
    pub(crate) async fn run(mut self) {
        let mut release = self.release.clone();
        tokio::select! {
            () = known(&mut self.containment) => {}
            () = wait_until_set(&mut release) => return,
        }
        let mut dial = Dial::default();
        loop {
            if self.lease_handle.held(sys::boottime()).is_none()
                && self.revoke_and_quiesce().await.is_err()
            {
                return;
            }
            let end = match self.connect(&mut dial).await {
                Some(link) => self.run_connection(link, &mut dial).await,
                None if self.is_leaving() => return,
                None => End::Closed,
            };
            tracing::debug!(?end, "session ended");
            match &end {
                End::Stopped => return,
                End::Refused { forget_id } => {
                    if *forget_id {
                        self.identity.forget();
                    }
                    // Kill the tasks immediately, because they no longer have a valid lease.
                    if self.revoke_and_quiesce().await.is_err() {
                        return;
                    }
                }
                End::NotLeader(Some(leader)) if dial.follow(leader) => continue,
                End::NotLeader(_) | End::Closed | End::Silent | End::Expired | End::Overrun => {}
            }
            let pause = dial.pause();
            let mut release = self.release.clone();
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = wait_until_set(&mut release) => return,
            }
        }
    }

    fn is_leaving(&self) -> bool {
        *self.release.borrow()
    }

    /// Revokes the registration and waits until only lasting tasks run. A worker that must register
    /// under a new id kills those too, because they were assigned to the old id.
    ///
    /// Fails if the agent exits first, because its tasks may then still run.
    async fn revoke_and_quiesce(&self) -> Result<(), End> {
        if let Err(error) = self.lease_handle.revoke() {
            tracing::debug!(%error, "could not notify the keeper that the registration is invalid");
        }
        let (done, quiet) = oneshot::channel();
        let all = self.identity.known().is_none();
        self.commands.send(AgentCommand::Quiesce { all, done }).await.map_err(|_| End::Stopped)?;
        quiet.await.map_err(|_| End::Stopped)
    }

    async fn connect(&self, dial: &mut Dial) -> Option<Link> {
        let address = dial.next(&self.servers.addresses())?;
        let mut release = self.release.clone();
        let connecting = tokio::time::timeout(CONNECT_MAX, self.servers.connect(&address));
        let connected = tokio::select! {
            connected = connecting => connected,
            () = wait_until_set(&mut release) => return None,
        };
        match connected {
            Ok(Ok(link)) => Some(link),
            Ok(Err(error)) => {
                tracing::debug!(address, %error, "cannot connect");
                dial.report(&address, &error.to_string());
                None
            }
            Err(_) => {
                tracing::debug!(address, "connection attempt timed out");
                dial.report(&address, "timed out");
                None
            }
        }
    }

    /// Runs the session over one connection, from the handshake until the connection ends.
    async fn run_connection(&mut self, link: Link, dial: &mut Dial) -> End {
        let Link { to_leader, mut from_leader, format } = link;
        let span = match self.handshake(&to_leader, &mut from_leader).await {
            Ok(span) => span,
            Err(end) => return end,
        };
        dial.reset();
        self.outbox.send_all_again();
        self.requests.send_all_again();
        let reads = Arc::new(Semaphore::new(READS_MAX));
        let mut renewals = Renewals::new(span);
        let (mut release, mut shortage) = (self.release.clone(), self.shortage.clone());
        let mut leaving = self.leaving.clone();
        // The queue of a new session has space for these messages.
        if shortage.borrow_and_update().is_some() {
            let _ = to_leader.try_send(FromWorker::Lacking(true));
        } else {
            self.identity.persist();
        }
        if *leaving.borrow_and_update() {
            let _ = to_leader.try_send(FromWorker::Leaving);
        }
        loop {
            let Some(lease) = self.lease_handle.held(sys::boottime()) else { return End::Expired };
            tokio::select! {
                message = from_leader.recv() => {
                    let Some(mut message) = message else { return End::Closed };
                    complete_order(&mut message, format);
                    let handled = self.handle_message(message, &to_leader, &mut renewals, &reads);
                    if let Err(end) = handled {
                        return end;
                    }
                }
                () = tokio::time::sleep_until(renewals.due) => {
                    if renewals.are_unanswered() {
                        return End::Silent;
                    }
                    self.outbox.send_late_ones_again();
                    self.requests.send_late_ones_again();
                    let is_busy = self.counters.running() > 0;
                    let (sent_at, heard) = (renewals.next(is_busy).0, renewals.heard.take());
                    let isolation = Since(self.isolator.in_force());
                    let kinds = Since(self.kinds.clone());
                    let version = Since(Some(env!("CARGO_PKG_VERSION").to_owned()));
                    let renew = FromWorker::Renew { sent_at, heard, isolation, kinds, version };
                    // A full queue means that the connection is stalled, and the session times out.
                    let _ = to_leader.try_send(renew);
                },
                Ok(()) = shortage.changed() => {
                    let is_lacking = shortage.borrow_and_update().is_some();
                    if !is_lacking {
                        self.identity.persist();
                    }
                    // A stalled connection is dropped soon, and the next session sends this again.
                    let _ = to_leader.try_send(FromWorker::Lacking(is_lacking));
                },
                Ok(()) = leaving.changed() => {
                    let _ = to_leader.try_send(FromWorker::Leaving);
                },
                () = self.lease_handle.restarting.notified() => {
                    let _ = to_leader.try_send(FromWorker::Restarting(()));
                },
                () = self.send_reports(&to_leader) => return End::Closed,
                // The agent has exited, so the lease must not be renewed.
                () = self.commands.closed() => return End::Stopped,
                () = sleep_until(lease.deadline) => {}
                () = wait_until_set(&mut release) => {
                    self.leave(to_leader, from_leader).await;
                    return End::Stopped;
                }
            }
        }
    }

    /// Registers, or resumes a valid lease. Returns the lease duration.
    async fn handshake(
        &mut self,
        to_leader: &mpsc::Sender<FromWorker>,
        from_leader: &mut mpsc::Receiver<ToWorker>,
    ) -> Result<DurationMs, End> {
        let held = self.lease_handle.held(sys::boottime());
        if held.is_none() {
            // The lease may have ended, or a task may have finished, while connecting.
            self.revoke_and_quiesce().await?;
        }
        if held.is_none() && !self.is_early_report_refused {
            self.report_before_registering(to_leader, from_leader).await?;
        }
        let sent_at = sys::boottime();
        let Profile { name, labels, slots, resources } = self.profile.clone();
        let containment =
            (*self.containment.borrow()).expect("the keeper is ready before a session starts");
        let message = match held {
            Some(lease) => FromWorker::Resume { worker: lease.worker, epoch: lease.epoch },
            None => {
                let (key, last) =
                    (self.identity.idempotency_key().to_owned(), self.identity.known());
                let kinds = Since(self.kinds.clone());
                #[rustfmt::skip]
                let register = FromWorker::Register {
                    key, last, name, labels, slots, resources, containment, kinds,
                };
                register
            }
        };
        to_leader.send(message).await.map_err(|_| End::Closed)?;
        let answer = tokio::time::timeout(ANSWER_MAX, from_leader.recv()).await;
        let answer = answer.map_err(|_| End::Silent)?.ok_or(End::Closed)?;
        match answer {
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
                Err(End::Closed)
            }
            ToWorker::Renewed { .. }
            | ToWorker::Start(_)
            | ToWorker::Extended(_)
            | ToWorker::Stop { .. }
            | ToWorker::Recorded { .. }
            | ToWorker::JobUpdated { .. }
            | ToWorker::UnusedJobs { .. }
            | ToWorker::AbandonJob { .. }
            | ToWorker::Read { .. } => {
                tracing::warn!("server sent a message before completing the handshake");
                Err(End::Closed)
            }
        }
    }

    /// Commits the pending reports. A registration marks every unreported attempt of the previous
    /// one as lost, even an attempt that succeeded.
    async fn report_before_registering(
        &mut self,
        to_leader: &mpsc::Sender<FromWorker>,
        from_leader: &mut mpsc::Receiver<ToWorker>,
    ) -> Result<(), End> {
        for (sequence, report) in self.outbox.pending() {
            let report = FromWorker::Report { sequence, report: self.logs.with_error(report) };
            to_leader.send(report).await.map_err(|_| End::Closed)?;
            let answer = tokio::time::timeout(ANSWER_MAX, from_leader.recv()).await;
            let answer = answer.map_err(|_| End::Silent)?.ok_or(End::Closed)?;
            if let ToWorker::NotLeader { leader } = answer {
                return Err(End::NotLeader(leader));
            }
            let ToWorker::Recorded { sequence } = answer else {
                self.is_early_report_refused = true;
                break;
            };
            self.outbox.recorded(sequence);
        }
        Ok(())
    }

    fn registered(&mut self, worker: WorkerId, epoch: Epoch, span: DurationMs, sent_at: BootNs) {
        self.is_early_report_refused = false;
        tracing::info!(%worker, %epoch, lease_ms = span.0, "registered");
        self.identity.store(Registration { worker, epoch });
        self.lease_handle.grant(Lease::granted(worker, epoch, span, sent_at));
    }

    /// Handles a message from the leader without blocking.
    fn handle_message(
        &self,
        message: ToWorker,
        to_leader: &mpsc::Sender<FromWorker>,
        renewals: &mut Renewals,
        reads: &Arc<Semaphore>,
    ) -> Result<(), End> {
        match message {
            ToWorker::Renewed { sent_at } => {
                renewals.answered(BootNs(sent_at));
                self.lease_handle.renew(BootNs(sent_at));
            }
            ToWorker::Extended(sent_at) => self.lease_handle.extend(BootNs(sent_at)),
            ToWorker::Start(start) => {
                renewals.note_attempt();
                // From now on, readers of its log wait for it to start.
                self.logs.begin(start.dispatch.task, start.dispatch.attempt);
                self.send_command(AgentCommand::Start(start))?;
            }
            ToWorker::Stop { dispatch, reason } => {
                self.send_command(AgentCommand::Stop(dispatch, reason))?
            }
            ToWorker::Recorded { sequence } => self.outbox.recorded(sequence),
            ToWorker::Read { request, read } => self.read(request, read, to_leader, reads),
            ToWorker::JobUpdated { sequence: number, .. }
            | ToWorker::UnusedJobs { request: number, .. } => {
                self.requests.answered(number, message);
            }
            ToWorker::AbandonJob { dispatch } => {
                self.send_command(AgentCommand::Abandon(dispatch))?
            }
            ToWorker::NotLeader { leader } => return Err(End::NotLeader(leader)),
            ToWorker::Refused { reason, forget_id } => {
                tracing::warn!(reason, "refused");
                return Err(End::Refused { forget_id });
            }
            ToWorker::Registered { .. } | ToWorker::Known { .. } => {
                tracing::warn!("registered twice");
            }
        }
        Ok(())
    }

    /// Sends a command to the agent. If the queue is full, the session ends and the leader resends
    /// its requests on the next connection.
    fn send_command(&self, command: AgentCommand) -> Result<(), End> {
        self.commands.try_send(command).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => End::Overrun,
            mpsc::error::TrySendError::Closed(_) => End::Stopped,
        })
    }

    /// Sends reports and requests as they are added, until the connection closes.
    async fn send_reports(&self, to_leader: &mpsc::Sender<FromWorker>) {
        loop {
            let Ok(permit) = to_leader.reserve().await else { return };
            match self.outbox.next_to_send() {
                Some((sequence, report)) => permit
                    .send(FromWorker::Report { sequence, report: self.logs.with_error(report) }),
                None => match self.requests.next_to_send() {
                    Some(request) => permit.send(request),
                    None => {
                        drop(permit);
                        tokio::select! {
                            biased;
                            () = self.outbox.news() => {}
                            () = self.requests.news() => {}
                        }
                    }
                },
            }
        }
    }

    fn read(
        &self,
        request: u64,
        read: Read,
        to_leader: &mpsc::Sender<FromWorker>,
        reads: &Arc<Semaphore>,
    ) {
        let to_leader = to_leader.clone();
        let Ok(permit) = Arc::clone(reads).try_acquire_owned() else {
            let reason =
                format!("{READS_MAX} log or artifact reads are already waiting on this worker");
            let result = Err(ReadError::Unavailable(reason));
            // If the queue is full, the response is dropped and the reader times out.
            let _ = to_leader.try_send(FromWorker::ReadDone { request, result });
            return;
        };
        let logs = Arc::clone(&self.logs);
        platform::spawn(async move {
            tokio::select! {
                result = logs.read(read) => {
                    let _ = to_leader.send(FromWorker::ReadDone { request, result }).await;
                }
                () = to_leader.closed() => {}
            }
            drop(permit);
        });
    }

    /// Releases the lease and waits for the leader to close the connection.
    async fn leave(
        &self,
        to_leader: mpsc::Sender<FromWorker>,
        mut from_leader: mpsc::Receiver<ToWorker>,
    ) {
        // Revoke first, so that the next agent cannot resume a released registration.
        if let Err(error) = self.lease_handle.revoke() {
            tracing::warn!(%error, "lease not released: could not reach the keeper");
            return;
        }
        let _ = to_leader.send(FromWorker::Release).await;
        drop(to_leader);
        let heard = async { while from_leader.recv().await.is_some() {} };
        if tokio::time::timeout(RELEASE_MAX, heard).await.is_err() {
            tracing::debug!("the leader did not close the connection after the lease was released");
        }
    }
}

/// Waits until the flag is set. A dropped sender does not count: a worker that restarts drops its
/// handle while tasks run, and must not release their lease (R9). That drop aborts the session.
async fn wait_until_set(flag: &mut watch::Receiver<bool>) {
    // The returned guard holds a lock, so it must not live across another await.
    let seen = flag.wait_for(|is_set| *is_set).await.map(drop);
    if seen.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until the containment mode is known or its sender is dropped.
async fn known(containment: &mut watch::Receiver<Option<Containment>>) {
    let _ = containment.wait_for(Option::is_some).await.map(drop);
}

async fn sleep_until(at: BootNs) {
    tokio::time::sleep(at.since(sys::boottime())).await;
}
