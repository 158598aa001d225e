//! Ends leases and graces, and extends leases for restarts.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::{AdjustLease, EndLease};
use quorate_model::{Command, DurationMs, Epoch, LeaseEnd, State, Worker, WorkerId};
use quorate_runtime::protocol::messages::ToWorker;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::{DEADLINE, Sessions};
use crate::leader::leases::Recorded;

/// How often the quorum is confirmed while a worker is overdue, and a failed proposal is repeated.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// How often to check for registrations and extensions that this leader has not noticed.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// A check that ends this much too late shows that the leader or its quorum was stalled.
const STALL_MIN: Duration = Duration::from_millis(500);

/// After a stall this long, workers may have given up their connections.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

/// How long an extension may delay a shutdown.
const EXTEND_MAX: Duration = Duration::from_secs(1);

impl Sessions {
    /// Sets the `disconnect_grace` of tasks that set none.
    #[must_use]
    pub fn with_grace(self, grace: Option<Duration>) -> Self {
        let in_ms = |grace: Duration| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        Self { grace: grace.map(in_ms).map(DurationMs), ..self }
    }

    /// Adds that setting to the assignments.
    pub(in crate::leader) fn add_grace(&self, mut commands: Vec<Command>) -> Vec<Command> {
        for command in &mut commands {
            if let Command::AssignTask(assign) = command {
                assign.grace.0 = self.grace;
            }
        }
        commands
    }

    /// Extends the lease of a worker that restarts, or all leases because this server stops. The
    /// extension is committed before any worker gets it (R15). A follower may call this too.
    pub async fn extend_leases(&self, worker: Option<WorkerId>) {
        let is_needed = self.node.with_state(|state| state.workers().values().any(Worker::is_busy));
        if !is_needed {
            return;
        }
        let request = Command::AdjustLease(AdjustLease::Extend { worker }).into();
        if let Err(error) = self.node.propose(request, EXTEND_MAX).await {
            info!(%error, "could not extend the leases for a restart");
        }
        // After a failure, there may be an extension from another server that stops.
        let leads = self.open().term.is_some();
        if leads {
            self.take_over_leases();
        }
    }

    /// Ensures that this leader times every lease and grace, and sends new extensions to workers.
    pub(in crate::leader) fn take_over_leases(&self) {
        let read_at = Instant::now();
        let recorded = self.node.with_state(recorded);
        let mut open = self.open();
        for found in recorded {
            if let Some((sent_at, received_at)) = open.leases.take_over(found, Instant::now())
                // The extension may have ended before a later renewal.
                && received_at <= read_at
                && let Some(session) = open.sessions.get(&found.worker)
                && session.epoch == found.epoch
            {
                drop(session.outgoing.try_send(ToWorker::Extended(sent_at)));
            }
        }
    }

    /// Ends expired leases and graces until the term ends. Time in which this leader could not have
    /// renewed an overdue lease does not count (R16).
    pub(in crate::leader) async fn watch_leases(
        self: Arc<Self>,
        term: u64,
        stop: CancellationToken,
    ) {
        let mut arrivals = self.arrivals();
        let (mut checked_at, mut planned_at) = (Instant::now(), Instant::now());
        let mut had_quorum = true;
        let watch = async {
            loop {
                let is_overdue =
                    self.open().leases.next_check().is_some_and(|at| at <= Instant::now());
                let has_quorum =
                    !is_overdue || self.node.confirm_leadership(term, DEADLINE).await.is_ok();
                let now = Instant::now();
                // Between distant nodes, every confirmation is late, and no lease would ever end.
                let is_late_by = |base| now > planned_at + self.node.network_deadline_for(base);
                if !has_quorum || !had_quorum || is_late_by(STALL_MIN) {
                    self.open().leases.excuse(checked_at, now);
                }
                // The workers have backed off, so the rest of a lease may be too short to return.
                if !had_quorum || is_late_by(OUTAGE_MIN) {
                    self.open().leases.wait_anew(None, now);
                }
                (checked_at, had_quorum) = (now, has_quorum);
                // This follows the confirmation, so it sees the extensions of all earlier leaders.
                self.take_over_leases();
                if is_overdue && has_quorum {
                    self.end_due(term, now).await;
                }
                let next = self.open().leases.next_check().unwrap_or(now + CHECK_EVERY);
                planned_at = next.clamp(now + RETRY_AFTER, now + CHECK_EVERY);
                let end = self.open().leases.next_end().filter(|end| has_quorum && *end > now);
                planned_at = end.map_or(planned_at, |end| end.min(planned_at));
                tokio::select! {
                    () = tokio::time::sleep_until(planned_at) => {}
                    changed = arrivals.changed() => if changed.is_err() { return },
                }
            }
        };
        stop.run_until_cancelled(watch).await;
    }

    /// Proposes the ends that were due at `now`. The next check repeats those that fail.
    async fn end_due(&self, term: u64, now: Instant) {
        let due = self.open().leases.take_due(now);
        for (worker, epoch) in due {
            self.end_lease(term, worker, epoch, LeaseEnd::Expired).await;
        }
        let due = self.open().leases.due_adjustments(now);
        for adjustment in due {
            if !self.commit(term, Command::AdjustLease(adjustment)).await {
                return;
            }
            match adjustment {
                AdjustLease::EndGrace { worker, epoch, grace } => {
                    info!(%worker, grace_ms = grace.0, "disconnect grace ended");
                    self.await_next_grace(worker, epoch);
                }
                AdjustLease::EndExtension { worker, index } => {
                    self.open().leases.end_extension(worker, index)
                }
                AdjustLease::Extend { .. } => {}
            }
        }
    }

    /// Proposes the end of a lease.
    pub(super) async fn end_lease(
        &self,
        term: u64,
        worker: WorkerId,
        epoch: Epoch,
        cause: LeaseEnd,
    ) {
        if self.commit(term, Command::EndLease(EndLease { worker, epoch, cause })).await {
            info!(%worker, %epoch, ?cause, "lease ended");
            self.open().clocks.end(worker);
            self.await_next_grace(worker, epoch);
            self.account_for(worker);
        }
    }

    fn await_next_grace(&self, worker: WorkerId, epoch: Epoch) {
        let grace = self.node.with_state(|state| state.shortest_grace(worker));
        self.open().leases.end(worker, epoch, grace);
    }

    /// Returns whether the command was committed. A rejection means that it is no longer needed.
    async fn commit(&self, term: u64, command: Command) -> bool {
        let committed = self.node.propose_as(term, &[command.into()], DEADLINE).await;
        committed
            .inspect_err(|error| debug!(%error, "could not record a change to a lease"))
            .is_ok()
    }
}

/// Lists the workers that have a lease, or an attempt within its grace.
fn recorded(state: &State) -> Vec<Recorded> {
    let of = |(&worker, found): (&WorkerId, &Worker)| {
        let grace = if found.is_live() { None } else { Some(state.shortest_grace(worker)?) };
        Some(Recorded {
            worker,
            epoch: found.epoch,
            span: found.lease,
            grace,
            extension: *found.extension,
        })
    };
    state.workers().iter().filter_map(of).collect()
}
