//! The agent's requests to a running [driver](super::driver).

use std::time::Duration;

use tokio::sync::watch;

/// See the [module](self). No request is ever withdrawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Controls {
    /// The job must be cancelled, with this grace period.
    pub(crate) stop: Option<Duration>,
    /// Set once the worker is shutting down.
    pub(crate) drain: Option<Drain>,
    /// The attempt must end at once and without a report.
    pub(crate) dropped: Option<Dropped>,
}

/// The stage of a worker's shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drain {
    /// Running tasks may finish.
    Begun,
    /// The remaining tasks are being stopped.
    Due,
}

/// Why the attempt no longer belongs to this worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dropped {
    /// The registration has ended.
    LeaseOver,
    /// No task uses the job any more.
    Abandoned,
}

/// Waits until the controls meet a condition.
pub(super) async fn until(
    controls: &watch::Receiver<Controls>,
    holds: impl FnMut(&Controls) -> bool,
) {
    // The returned guard holds a lock, so it must not live across another await.
    if controls.clone().wait_for(holds).await.map(drop).is_err() {
        std::future::pending::<()>().await;
    }
}
