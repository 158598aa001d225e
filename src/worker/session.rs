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
mod handshake;
mod machine;
mod members;
mod position;
mod renewals;

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_model::format::Since;
use quorate_model::{Containment, Outcome, WorkerKinds};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use quorate_wire::read::{Read, ReadError};
use quorate_wire::token::ATTEMPT_VARIABLES;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use super::agent::AgentCommand;
use super::identity::{Identity, Profile};
use super::isolation::Isolator;
use super::known_servers::KnownServers;
use super::lease::Lease;
use super::lease_handle::LeaseHandle;
use super::logs::Logs;
use super::outbox::Outbox;
use super::pressure::Shortage;
use super::remote::Requests;
use super::servers::Link;
use super::starts::Starts;
use super::sys;
use crate::sys::BootNs;
use dial::Dial;
pub(crate) use machine::MachineLink;
pub(crate) use position::SeenPosition;
use renewals::Renewals;

/// The timeout of a registration. It needs a log entry, which may wait for an election and for
/// several fsyncs. No lease runs out meanwhile.
const ANSWER_MAX: Duration = Duration::from_secs(12);

/// The first timeout for resuming, which leaves time for another try. It doubles after each miss.
const RESUME_MAX: Duration = Duration::from_secs(3);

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
    pub(crate) servers: Arc<KnownServers>,
    /// The name, labels and capacity to register with.
    pub(crate) profile: Profile,
    /// Whether neither this process nor its disk will return.
    pub(crate) is_ephemeral: bool,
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
    /// The containment mode, set once the keeper is ready.
    pub(crate) containment: watch::Receiver<Option<Containment>>,
    /// Knows the isolation mode, which every renewal reports.
    pub(crate) isolator: Arc<Isolator>,
    /// The resource shortage that blocks new tasks, if any.
    pub(crate) shortage: watch::Receiver<Option<Shortage>>,
    /// The attempts that have no result yet.
    pub(crate) starts: Arc<Starts>,
    /// The last log position that a leader has sent.
    pub(crate) position: SeenPosition,
    /// The connection to the steward.
    pub(crate) machine: MachineLink,
    /// Set when the worker is stopping and accepts no new tasks.
    pub(crate) leaving: watch::Receiver<bool>,
    /// Set when no task runs any more and the lease should be released.
    pub(crate) release: watch::Receiver<bool>,
}

impl Session {
    /// Runs until the worker stops or the agent exits.
    pub(crate) async fn run(mut self) {
        let mut release = self.release.clone();
        tokio::select! {
            () = known(&mut self.containment) => {}
            () = wait_until_set(&mut release) => return,
        }
        let (mut dial, mut resume_max) = (Dial::new(Arc::clone(&self.servers)), RESUME_MAX);
        loop {
            let lease = self.lease_handle.held(sys::boottime());
            if lease.is_none() && self.revoke_and_quiesce().await.is_err() {
                return;
            }
            dial.is_urgent = lease.is_some();
            let (address, mut link) = tokio::select! {
                biased;
                () = wait_until_set(&mut release) => return,
                () = self.commands.closed() => return,
                () = expiry(lease) => continue,
                connected = dial.next() => connected,
            };
            let (begun, limit) = (Instant::now(), lease.map_or(ANSWER_MAX, |_| resume_max));
            let admitted = tokio::select! {
                biased;
                admitted = self.handshake(&mut link, limit) => admitted,
                () = dial.other_leader(&address) => Err(End::NotLeader(None)),
            };
            let end = match admitted {
                Ok(span) => {
                    // Close the other attempts.
                    drop(dial);
                    let renewals = Renewals::new(span, begun.elapsed());
                    let end = self.run_connection(&address, link, renewals).await;
                    self.lease_handle.set_answered(false);
                    if matches!(end, End::Silent | End::Closed) {
                        self.servers.demote(&address);
                    }
                    (dial, resume_max) = (Dial::new(Arc::clone(&self.servers)), RESUME_MAX);
                    end
                }
                Err(end) => {
                    drop(link);
                    dial.back_off(&address);
                    if end == End::Silent {
                        resume_max = (2 * resume_max).min(ANSWER_MAX);
                    }
                    end
                }
            };
            tracing::debug!(address, ?end, "session ended");
            match end {
                End::Stopped => return,
                End::Refused { forget_id } => {
                    if forget_id {
                        self.identity.forget();
                    }
                    // Kill the tasks immediately, because they no longer have a valid lease.
                    if self.revoke_and_quiesce().await.is_err() {
                        return;
                    }
                }
                End::NotLeader(Some(leader)) => dial.follow(&leader),
                End::NotLeader(None) | End::Closed | End::Silent | End::Expired | End::Overrun => {}
            }
        }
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

    fn next_renewal(&self, renewals: &mut Renewals) -> FromWorker {
        let (sent_at, heard) = (renewals.next().0, renewals.heard.take());
        let isolation = Since(self.isolator.in_force());
        let kinds = Since(self.kinds.clone());
        let version = Since(Some(env!("CARGO_PKG_VERSION").to_owned()));
        FromWorker::Renew { sent_at, heard, isolation, kinds, version }
    }

    /// Runs the session over one connection, from the end of the handshake until it closes.
    async fn run_connection(&self, address: &str, link: Link, mut renewals: Renewals) -> End {
        let Link { to_leader, mut from_leader, .. } = link;
        self.servers.set_connected(address);
        self.outbox.send_all_again();
        self.requests.send_all_again();
        let reads = Arc::new(Semaphore::new(READS_MAX));
        // These live across iterations, so that no message interrupts their I/O.
        let mut sending = Box::pin(self.send_reports(to_leader.clone()));
        let mut following = Box::pin(members::follow(&self.servers));
        let mut reporting = Box::pin(self.machine.send_reports(to_leader.clone()));
        let (mut release, mut shortage) = (self.release.clone(), self.shortage.clone());
        let (mut leaving, mut containment) = (self.leaving.clone(), self.containment.clone());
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
                    let Some(message) = message else { return End::Closed };
                    let handled = self.handle_message(message, &to_leader, &mut renewals, &reads);
                    if let Err(end) = handled {
                        return end;
                    }
                }
                () = tokio::time::sleep_until(renewals.due) => {
                    if renewals.are_overdue() {
                        return End::Silent;
                    }
                    if !renewals.are_answered() {
                        self.lease_handle.set_answered(false);
                    }
                    self.outbox.send_late_ones_again();
                    self.requests.send_late_ones_again();
                    // A full queue means that the connection is stalled, and the session times out.
                    let _ = to_leader.try_send(self.next_renewal(&mut renewals));
                    self.report_stall(&to_leader);
                },
                Ok(()) = shortage.changed() => {
                    let is_lacking = shortage.borrow_and_update().is_some();
                    if !is_lacking {
                        self.identity.persist();
                    }
                    // A stalled connection is dropped soon, and the next session sends this again.
                    let _ = to_leader.try_send(FromWorker::Lacking(is_lacking));
                    self.report_stall(&to_leader);
                },
                Ok(()) = leaving.changed() => {
                    let _ = to_leader.try_send(FromWorker::Leaving);
                },
                // The next handshake presents it.
                Ok(()) = containment.changed() => return End::NotLeader(Some(address.to_owned())),
                () = self.lease_handle.restarting.notified() => {
                    let _ = to_leader.try_send(FromWorker::Restarting(()));
                },
                () = &mut sending => return End::Closed,
                () = &mut following => return End::Closed,
                () = &mut reporting => return End::Closed,
                // The agent has exited, so the lease must not be renewed.
                () = self.commands.closed() => return End::Stopped,
                () = sleep_until(lease.deadline) => {}
                () = wait_until_set(&mut release) => {
                    drop((sending, reporting));
                    self.leave(to_leader, from_leader).await;
                    return End::Stopped;
                }
            }
        }
    }

    /// Gives up the attempts that have not begun, if the disk is stalled.
    fn report_stall(&self, to_leader: &mpsc::Sender<FromWorker>) {
        if *self.shortage.borrow() == Some(Shortage::Stalled) {
            // If no leader hears of it, the agent returns the attempts when it continues.
            let _ = to_leader.try_send(FromWorker::Stalled(self.starts.withdraw()));
        }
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
                self.lease_handle.set_answered(true);
            }
            ToWorker::Position(position) => self.position.note(position),
            ToWorker::Members(members) => self.servers.learn(members),
            ToWorker::Allowances(all) => drop(self.machine.allow.send_replace(Some(all))),
            ToWorker::Extended(sent_at) => self.lease_handle.extend(BootNs(sent_at)),
            ToWorker::Start(mut start) => {
                // A remote job runs on another machine, for which this worker cannot speak.
                let is_local = start.job.is_none();
                if let Some(urls) = start.env.get_mut(ATTEMPT_VARIABLES[0]).filter(|_| is_local) {
                    *urls = self.servers.api_urls(urls);
                }
                // From now on, readers of its log wait for it to start.
                self.logs.begin(start.dispatch.task, start.dispatch.attempt);
                let (run, owner) = (start.dispatch.task.run, start.workflow.namespace());
                self.logs.owners.send_modify(|all| drop(all.insert(run, owner)));
                let dispatch = start.dispatch;
                if self.lease_handle.admits(&dispatch).is_ok() {
                    self.starts.offer(dispatch, || self.outbox.has(&dispatch));
                }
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
            ToWorker::Journal(ref answer) => self.requests.answered(answer.sequence, message),
            ToWorker::AbandonJob { dispatch } => {
                self.send_command(AgentCommand::Abandon(dispatch))?
            }
            ToWorker::NotLeader { leader } => return Err(End::NotLeader(leader)),
            ToWorker::Refused { reason, forget_id } => {
                tracing::warn!(reason, "refused");
                return Err(End::Refused { forget_id });
            }
            ToWorker::Registered { .. } | ToWorker::Known { .. } | ToWorker::Unlisted(_) => {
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
    async fn send_reports(&self, to_leader: mpsc::Sender<FromWorker>) {
        loop {
            let Ok(permit) = to_leader.reserve().await else { return };
            match self.outbox.next_to_send() {
                Some((sequence, report)) => {
                    permit
                        .send(FromWorker::Report { sequence, report: self.explain(report).await });
                }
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

    /// Adds the error message from the attempt's log, which is read on another thread.
    async fn explain(&self, report: ReportTask) -> ReportTask {
        if !matches!(report.outcome, Outcome::Exited { .. }) {
            return report;
        }
        let (logs, copy) = (Arc::clone(&self.logs), report.clone());
        platform::blocking(move || logs.with_error(copy)).await.unwrap_or(report)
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
        let has_reported_all = self.outbox.len() == 0;
        // Revoke first, so that the next agent cannot resume a released registration.
        if let Err(error) = self.lease_handle.revoke() {
            tracing::warn!(%error, "lease not released: could not reach the keeper");
            return;
        }
        let last = if has_reported_all { FromWorker::Departed(()) } else { FromWorker::Release };
        let _ = to_leader.send(last).await;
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

/// Waits until the lease expires, or forever if there is none.
async fn expiry(lease: Option<Lease>) {
    match lease {
        Some(lease) => sleep_until(lease.deadline).await,
        None => std::future::pending().await,
    }
}

async fn sleep_until(at: BootNs) {
    tokio::time::sleep(at.since(sys::boottime())).await;
}
