//! The leader's side of worker sessions.
//!
//! A follower redirects workers to the leader. The leader admits a worker once its registration
//! is committed, sends it start and stop orders, and proposes its reports. It renews a lease only
//! after a quorum has confirmed that it is still the leader (R2).

mod admission;
mod connections;
mod credentials;
mod departures;
mod early;
mod expiry;
mod imports;
mod jobs;
mod journals;
mod machines;
mod members;
mod orders;
mod profiles;
mod reads;
mod reconcile;
mod renewals;
mod repeats;
mod roll_call;
pub(super) mod sources;
mod sql;
mod stalls;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::backend::{Chunk, ReadError, WorkerLiveness, WorkerOrigin};
use quorate_api::view::{Isolation, MachineView};
use quorate_model::command::ReportTask;
use quorate_model::plan::ParseCache;
use quorate_model::{Dispatch, DurationMs, Epoch, State, WorkerId};
use quorate_raft::{Node, platform};
use quorate_runtime::protocol::link::Link;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::DEADLINE;
use super::drift::Clocks;
use super::leases::Leases;
use crate::credential::{Principal, is_revoked, revoked};
use crate::keyring::Keyring;
use crate::lineage::Exporter;
use crate::traces::Tracer;
use imports::ImportOrders;
use renewals::Renewal;

type WorkerLink = Link<FromWorker, ToWorker>;

/// The workers that are connected to this node.
#[derive(Debug)]
pub struct Sessions {
    node: Node,
    /// Decrypts the secrets that tasks reference.
    keyring: Arc<Keyring>,
    /// The lease duration of new registrations.
    lease: DurationMs,
    /// The `disconnect_grace` of tasks that set none.
    grace: Option<DurationMs>,
    /// Set if tracing is on. Start orders then carry the trace context.
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) lineage: Option<Arc<Exporter>>,
    open: Mutex<Open>,
    /// Incremented when a worker connects or its ability to start tasks changes.
    arrivals: watch::Sender<u64>,
    /// Held from the start of a plan until it is applied, so that no two plans use the same slot.
    pub(super) planning: tokio::sync::Mutex<ParseCache>,
    import_orders: ImportOrders,
    /// Whether the node belongs to a restore drill, and so admits no worker.
    pub is_drill: bool,
    /// Notified when an order is parked.
    parking: tokio::sync::Notify,
}

#[derive(Debug, Default)]
struct Open {
    term: Option<Term>,
    sessions: BTreeMap<WorkerId, Session>,
    leases: Leases,
    clocks: Clocks,
    /// The workers that have not answered the [`roll_call`].
    awaited: BTreeSet<WorkerId>,
    /// The attempts that stalled workers have given up, until that is committed.
    returning: BTreeSet<Dispatch>,
    /// The orders that wait for the [`sources`] of their secrets.
    parked: BTreeMap<Dispatch, quorate_model::Effect>,
    /// Keyed by the worker too, so that no worker can answer a read that was sent to another.
    reads: BTreeMap<(WorkerId, u64), oneshot::Sender<Result<Chunk, ReadError>>>,
    /// The number of tasks that were found to have run twice.
    repeats: u64,
    /// The last id given to a session or a read.
    serial: u64,
}

#[derive(Clone, Debug)]
struct Term {
    number: u64,
    end: CancellationToken,
}

#[derive(Clone, Debug)]
struct Session {
    serial: u64,
    epoch: Epoch,
    outgoing: mpsc::Sender<ToWorker>,
    /// `None` if the worker has the cluster key.
    principal: Option<Principal>,
    /// The worker cannot start tasks, so it gets none.
    is_lacking: bool,
    /// The cause of that is a stalled disk.
    is_stalled: bool,
    /// The worker is draining, so it gets no new tasks.
    is_leaving: bool,
    /// The isolation mode in the worker's latest renewal.
    isolation: Option<Isolation>,
    /// The release in the worker's latest renewal.
    version: Option<String>,
    address: Option<IpAddr>,
    /// The format of its messages.
    format: quorate_model::FormatVersion,
    /// The worker's latest report about its machine.
    machine: Option<Arc<MachineView>>,
    /// Cancelled when a newer session replaces this one.
    end: CancellationToken,
}

/// Whether a worker's text looks like a release number, and so is safe to show in any client.
fn is_version(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-+".contains(&byte);
    (1..=32).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// A worker that has registered or resumed.
#[derive(Clone, Copy, Debug)]
struct Admitted {
    worker: WorkerId,
    epoch: Epoch,
    lease: DurationMs,
}

impl Sessions {
    /// Creates an empty session table. `lease` is the lease duration of new registrations.
    #[must_use]
    pub fn new(node: Node, keyring: Arc<Keyring>, lease: Duration) -> Self {
        let lease = DurationMs(u64::try_from(lease.as_millis()).unwrap_or(u64::MAX));
        let arrivals = watch::Sender::new(0);
        let (open, planning, import_orders, parking) = Default::default();
        Self {
            node,
            keyring,
            lease,
            grace: None,
            tracer: None,
            lineage: None,
            open,
            arrivals,
            planning,
            import_orders,
            is_drill: false,
            parking,
        }
    }

    /// Turns on tracing and the export of lineage, if they have a receiver.
    pub fn with_exports(self, tracer: Option<Arc<Tracer>>, lineage: Option<Arc<Exporter>>) -> Self {
        Self { tracer, lineage, ..self }
    }

    /// Returns the workers connected to this node.
    pub(crate) fn connected(&self) -> BTreeSet<WorkerId> {
        self.open().sessions.keys().copied().collect()
    }

    /// Returns the remaining lease and the resource pressure of each connected worker.
    pub(crate) fn attendance(&self) -> BTreeMap<WorkerId, WorkerLiveness> {
        let (open, now) = (self.open(), Instant::now());
        let of = |(&worker, session): (&WorkerId, &Session)| {
            let lease_left = open.leases.end_of(worker)?.saturating_duration_since(now);
            Some((worker, WorkerLiveness { lease_left, is_lacking: session.is_lacking }))
        };
        open.sessions.iter().filter_map(of).collect()
    }

    /// Returns how a connected worker isolates new tasks, if it has said so.
    pub fn isolation(&self, worker: WorkerId) -> Option<Isolation> {
        self.open().sessions.get(&worker)?.isolation
    }

    /// Returns the address and the release of a connected worker.
    pub(crate) fn origin(&self, worker: WorkerId) -> WorkerOrigin {
        let origin = |session: &Session| WorkerOrigin {
            address: session.address,
            version: session.version.clone(),
        };
        self.open().sessions.get(&worker).map(origin).unwrap_or_default()
    }

    /// Returns the shortest remaining lease, if this node is the leader and has a worker.
    pub(crate) fn lease_left(&self) -> Option<Duration> {
        let end = self.open().leases.next_end()?;
        Some(end.saturating_duration_since(Instant::now()))
    }

    /// Returns the connected workers that accept new tasks.
    pub(super) fn with_queue_space(&self) -> BTreeSet<WorkerId> {
        let is_rolled_back = self.node.with_state(|state| state.rollback().is_some());
        let open = self.open();
        if is_rolled_back || !open.awaited.is_empty() {
            return BTreeSet::new();
        }
        let takes_more = |session: &Session| !session.is_lacking && !session.is_leaving;
        let with_room = open.sessions.iter().filter(|(_, session)| takes_more(session));
        with_room.map(|(&worker, _)| worker).collect()
    }

    /// Returns a receiver that is notified when a worker connects or can start tasks again.
    pub(super) fn arrivals(&self) -> watch::Receiver<u64> {
        self.arrivals.subscribe()
    }

    pub(super) fn begin_term(&self, number: u64, end: CancellationToken) {
        self.keyring.warn_if_unreadable(self.node.with_state(State::secret_key));
        // Leases from an earlier term are stale, because other leaders may have renewed them.
        self.open().leases.clear();
        self.take_over_leases();
        self.begin_roll_call();
        self.open().term = Some(Term { number, end });
    }

    pub(super) fn end_term(&self) {
        let mut open = self.open();
        open.term = None;
        open.sessions.clear();
        open.leases.clear();
        open.clocks.clear();
        open.reads.clear();
        open.awaited.clear();
        open.returning.clear();
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run_session(
        self: Arc<Self>,
        term: &Term,
        admitted: Admitted,
        principal: Option<&Principal>,
        mut link: WorkerLink,
    ) {
        let Admitted { worker, epoch, lease } = admitted;
        // Send this before entering the session, so that it precedes every order.
        if link.outgoing.send(ToWorker::Registered { worker, epoch, lease }).await.is_err() {
            return;
        }
        let Some(session) = self.enter(term, admitted, principal, &link) else {
            return self.redirect_to_leader(&link).await;
        };
        let mut announcing = std::pin::pin!(members::announce(&self.node, &link));
        self.send_position(&session);
        let outstanding = self.node.with_state(|state| state.outstanding_of(worker));
        outstanding.iter().for_each(|effect| self.order(effect));
        self.account_for(worker);
        let mut revocation = std::pin::pin!(revoked(&self.node, principal));
        loop {
            tokio::select! {
                () = session.end.cancelled() => break,
                () = &mut revocation => break,
                () = &mut announcing => break,
                () = term.end.cancelled() => {
                    self.redirect_to_leader(&link).await;
                    break;
                }
                said = link.incoming.recv() => match said {
                    Some(said) if self.may_act_as(principal, worker) => {
                        self.handle_message(term.number, admitted, principal, &link.outgoing, said);
                    }
                    Some(_) | None => break,
                }
            }
        }
        self.leave(worker, session.serial);
        if is_revoked(&self.node, principal) {
            info!(%worker, "disconnected a worker whose credential was revoked");
        }
        debug!(%worker, "worker session ended");
    }

    /// Makes this the worker's only session. Returns `None` if the term has ended.
    fn enter(
        &self,
        term: &Term,
        Admitted { worker, epoch, .. }: Admitted,
        principal: Option<&Principal>,
        link: &WorkerLink,
    ) -> Option<Session> {
        let mut open = self.open();
        if open.term.as_ref().map(|now| now.number) != Some(term.number) {
            return None;
        }
        open.serial += 1;
        let (serial, end) = (open.serial, term.end.child_token());
        let (outgoing, is_lacking, is_leaving) = (link.outgoing.clone(), false, false);
        let principal = principal.cloned();
        let session = Session {
            serial,
            epoch,
            outgoing,
            principal,
            is_lacking,
            is_stalled: false,
            is_leaving,
            isolation: None,
            version: None,
            address: link.peer,
            format: link.format,
            machine: None,
            end,
        };
        if let Some(old) = open.sessions.insert(worker, session.clone()) {
            old.end.cancel();
        }
        Some(session)
    }

    fn leave(&self, worker: WorkerId, serial: u64) {
        let mut open = self.open();
        if open.sessions.get(&worker).is_some_and(|session| session.serial == serial) {
            open.sessions.remove(&worker);
            open.reads.retain(|(asked, _), _| *asked != worker);
        }
    }

    /// Handles a worker's message. Slow work is spawned, so that a report waiting for its commit
    /// never delays a renewal.
    fn handle_message(
        self: &Arc<Self>,
        term: u64,
        from: Admitted,
        principal: Option<&Principal>,
        outgoing: &mpsc::Sender<ToWorker>,
        message: FromWorker,
    ) {
        let (sessions, outgoing) = (Arc::clone(self), outgoing.clone());
        match message {
            FromWorker::Renew { sent_at, heard, isolation, kinds, version } => {
                if let Some(session) = self.open().sessions.get_mut(&from.worker) {
                    session.isolation = isolation.0;
                    session.version = version.0.filter(|text| is_version(text));
                }
                let renewal = Renewal { sent_at, heard, received_at: Instant::now() };
                platform::spawn(async move {
                    sessions.renew(term, from, &outgoing, renewal).await;
                    sessions.record_kinds(term, from, kinds.0).await;
                });
            }
            FromWorker::Report { sequence, report } => {
                let principal = principal.cloned();
                platform::spawn(async move {
                    sessions.record(term, principal.as_ref(), &outgoing, sequence, report).await;
                });
            }
            FromWorker::UpdateJob { sequence, update } => {
                platform::spawn(async move {
                    sessions.update_job(term, from, &outgoing, sequence, update).await;
                });
            }
            FromWorker::Journal(request) => {
                platform::spawn(async move {
                    sessions.serve_journal(term, from, &outgoing, *request).await;
                });
            }
            FromWorker::FindUnusedJobs { request, names } => {
                platform::spawn(async move {
                    sessions.find_unused_jobs(term, &outgoing, request, names).await;
                });
            }
            FromWorker::Leaving => {
                // The planner skips the worker from now on, and the log entry makes that durable.
                if let Some(session) = self.open().sessions.get_mut(&from.worker) {
                    session.is_leaving = true;
                }
                platform::spawn(async move { sessions.begin_shutdown(term, from).await });
            }
            FromWorker::Restarting(()) => {
                platform::spawn(async move { sessions.extend_leases(Some(from.worker)).await });
            }
            FromWorker::Release => {
                platform::spawn(async move { sessions.release(term, from).await });
            }
            FromWorker::Departed(()) => {
                platform::spawn(async move { sessions.see_off(term, from).await });
            }
            FromWorker::Lacking(is_lacking) => self.set_lacking(from, is_lacking),
            FromWorker::Stalled(unbegun) => {
                sessions.note_stall(term, from.worker, &outgoing, unbegun)
            }
            FromWorker::Machine(machine) => self.note_machine(from.worker, *machine, &outgoing),
            FromWorker::ReadDone { request, result } => {
                let waiting = self.open().reads.remove(&(from.worker, request));
                if let Some(waiting) = waiting {
                    // The send fails only if the client has disconnected.
                    drop(waiting.send(result));
                }
            }
            FromWorker::Register { .. } | FromWorker::Resume { .. } | FromWorker::Present(_) => {
                warn!(worker = %from.worker, "worker sent a second handshake in one session");
            }
        }
    }

    /// Returns whether the report was accepted, or `None` if the worker must send it again.
    async fn record(
        &self,
        term: u64,
        principal: Option<&Principal>,
        outgoing: &mpsc::Sender<ToWorker>,
        sequence: u64,
        report: ReportTask,
    ) -> Option<bool> {
        let (task, token) = (report.task, report.token);
        if !self.may_report(term, principal, report.worker).await? {
            let credential = principal.map(|principal| principal.name.as_str());
            warn!(%task, credential, "refused a report for a worker of another credential");
            drop(outgoing.send(ToWorker::Recorded { sequence }).await);
            return Some(false);
        }
        match self.propose_report(term, report).await {
            Ok(committed) => {
                let refused = committed.iter().find_map(|one| one.answer.reply.as_ref().err());
                if let Some(rejection) = refused {
                    debug!(%task, %rejection, "report refused");
                } else if let Some(accepted) = committed.first() {
                    self.count_repeat(task, token, accepted.index).await;
                }
                drop(outgoing.send(ToWorker::Recorded { sequence }).await);
                Some(refused.is_none())
            }
            // Without an acknowledgement, the worker resends the report to this or the next leader.
            Err(error) => {
                debug!(%task, %error, "report not recorded");
                None
            }
        }
    }
}
