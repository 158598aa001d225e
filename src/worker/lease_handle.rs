//! The worker's registration and lease, shared by the session, the agent and the keeper.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{Dispatch, DurationMs, Epoch, WorkerId};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::keeper::{KeeperRequest, KeeperSender, LeaseGrant};
use super::lease::{Lease, RENEWAL_INTERVAL, Refusal};
use super::sys;
use crate::sys::BootNs;

/// How long a restarting worker waits for its extension if no leader renews the lease.
const EXTEND_MAX: Duration = Duration::from_secs(1);

/// How long a stopping worker waits for a commit by a leader that renews the lease.
const COMMIT_MAX: Duration = Duration::from_secs(6);

/// How many registrations are remembered. An attempt of an older one counts as lost.
const GRANTED_MAX: usize = 16;

/// How often that wait checks whether the leader still renews the lease.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The lease, if there is one, and the keeper that enforces it.
///
/// The keeper receives each lease change before any order that depends on it, because both are sent
/// in order on the same socket.
#[derive(Debug, Default)]
pub(crate) struct LeaseHandle {
    inner: Mutex<Inner>,
    /// Asks the session to request an extension.
    pub(crate) restarting: Notify,
    extended: Notify,
    /// Whether a leader answers the renewals on time.
    is_answered: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    lease: Option<Lease>,
    keeper: Option<KeeperSender>,
    /// The latest lease, even after it was given up. A grace counts from its last renewal.
    latest: Option<Lease>,
    /// The latest registrations that this process has made.
    granted: VecDeque<(WorkerId, Epoch)>,
}

impl LeaseHandle {
    /// Returns the lease, even if it has expired.
    pub(crate) fn lease(&self) -> Option<Lease> {
        self.lock().lease
    }

    /// Returns the lease if it is still valid.
    pub(crate) fn held(&self, now: BootNs) -> Option<Lease> {
        self.lease().filter(|lease| lease.holds(now))
    }

    /// Installs the lease of a new registration.
    pub(crate) fn grant(&self, lease: Lease) {
        let mut inner = self.lock();
        inner.lease = Some(lease);
        inner.granted.push_front((lease.worker, lease.epoch));
        inner.granted.truncate(GRANTED_MAX);
        inner.notify_keeper();
    }

    /// Adopts the registration under which an earlier agent started the running tasks, unless this
    /// agent already has one.
    pub(crate) fn inherit(&self, term: LeaseGrant) {
        let LeaseGrant { worker, epoch, span, warning: _, deadline } = term;
        self.lock().lease.get_or_insert(Lease { worker, epoch, span, deadline });
    }

    /// Drops an [inherited](Self::inherit) registration.
    pub(crate) fn drop_inherited(&self) {
        self.lock().lease = None;
    }

    /// Applies the response to a renewal that was sent at `sent_at`.
    pub(crate) fn renew(&self, sent_at: BootNs) {
        let mut inner = self.lock();
        let now = sys::boottime();
        if inner.lease.as_mut().is_some_and(|lease| lease.renew(sent_at, now)) {
            inner.notify_keeper();
        }
    }

    /// Applies the extension of a renewal that was sent at `sent_at`.
    pub(crate) fn extend(&self, sent_at: BootNs) {
        let mut inner = self.lock();
        if let Some(lease) = &mut inner.lease {
            lease.extend(sent_at, sys::boottime());
        }
        inner.notify_keeper();
        self.extended.notify_waiters();
    }

    /// Asks the leader to extend the lease for a restart, and waits briefly for that.
    pub(crate) async fn request_extension(&self) {
        let extended = self.extended.notified();
        self.restarting.notify_one();
        if !self.await_commit(EXTEND_MAX, extended).await {
            tracing::info!("no leader extended the lease; restart before it expires");
        }
    }

    /// Records whether a leader answers the renewals on time.
    pub(crate) fn set_answered(&self, is_answered: bool) {
        self.is_answered.store(is_answered, Ordering::Relaxed);
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.is_answered.load(Ordering::Relaxed)
    }

    /// Returns whether `commit` completes in time. The wait exceeds `least` only while a leader
    /// renews the lease, so a slow disk on the servers gets its time at no cost to the lease.
    pub(crate) async fn await_commit(&self, least: Duration, commit: impl Future) -> bool {
        let late = async {
            let end = Instant::now() + COMMIT_MAX;
            tokio::time::sleep(least).await;
            while self.is_answered() && Instant::now() < end {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            _ = commit => true,
            () = late => false,
        }
    }

    /// Returns the time until a grace ends, or until the lease does if there is no grace.
    pub(crate) fn time_left(&self, grace: Option<DurationMs>) -> Duration {
        let Some(Lease { deadline, span, .. }) = self.lock().latest else { return Duration::ZERO };
        let end = grace
            .map_or(deadline, |grace| deadline.before(span).after(grace).after(RENEWAL_INTERVAL));
        end.since(sys::boottime())
    }

    /// Gives up the registration, for later agents too. The keeper receives this before anyone whom
    /// the caller notifies afterwards.
    ///
    /// # Errors
    ///
    /// If the order cannot be sent to the keeper.
    pub(crate) fn revoke(&self) -> io::Result<()> {
        let mut inner = self.lock();
        inner.lease = None;
        inner.keeper.as_ref().map_or(Ok(()), |keeper| keeper.send(&KeeperRequest::Revoke))
    }

    /// Whether an attempt may start now.
    pub(crate) fn admits(&self, dispatch: &Dispatch) -> Result<(), Refusal> {
        // The clock comes first. A later reading could pass a deadline that was renewed meanwhile,
        // and the refused request would never be sent again.
        let now = sys::boottime();
        let inner = self.lock();
        match inner.lease.ok_or(Refusal::OtherEpoch)?.admits(dispatch, now) {
            Err(Refusal::Earlier) if inner.granted.contains(&(dispatch.worker, dispatch.epoch)) => {
                Err(Refusal::Replaced)
            }
            verdict => verdict,
        }
    }

    /// Makes this keeper enforce the lease. If there is no lease, revokes the one that the keeper
    /// holds, so that its leased tasks are killed.
    pub(crate) fn attach(&self, keeper: KeeperSender) {
        let mut inner = self.lock();
        if inner.lease.is_none()
            && let Err(error) = keeper.send(&KeeperRequest::Revoke)
        {
            tracing::warn!(%error, "cannot tell the keeper that there is no lease");
        }
        inner.keeper = Some(keeper);
        inner.notify_keeper();
    }

    /// Drops the lease of `epoch` after the keeper has killed the tasks that ran under it.
    pub(crate) fn expire(&self, epoch: Epoch) {
        let mut inner = self.lock();
        inner.lease.take_if(|lease| lease.epoch == epoch);
    }

    /// Disconnects from the keeper.
    pub(crate) fn detach(&self) {
        self.lock().keeper = None;
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every change is one assignment, so a panic cannot leave the state inconsistent.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn notify_keeper(&mut self) {
        self.latest = self.lease.or(self.latest);
        let (Some(lease), Some(keeper)) = (self.lease, &self.keeper) else { return };
        let Lease { worker, epoch, span, deadline } = lease;
        let request = KeeperRequest::Lease(LeaseGrant {
            worker,
            epoch,
            span,
            warning: lease.warning(),
            deadline,
        });
        if let Err(error) = keeper.send(&request) {
            tracing::warn!(
                %error,
                "cannot send the lease to a keeper; its tasks may be killed at expiry"
            );
        }
    }
}
