//! Stops a server or a worker after a signal.
//!
//! SIGTERM may be a restart, so it leaves the running tasks to the next process. With a drain
//! timeout, it first waits for them. SIGINT stops them. A second signal exits at once.

use std::time::Duration;

use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::signals::{Stop, Stops};
use quorate_worker::{NO_DEADLINE, Unneeded, WorkerHandle};

use crate::commands::pid_one;
use crate::daemon::{Server, ShutdownMode};

/// How long SIGINT lets a standalone worker's tasks run. Matches the Kubernetes default.
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the error with which a node exits after its storage has failed.
pub(super) fn storage_failed(reason: &str) -> anyhow::Error {
    Failure::new(Exit::StorageFailed, format!("the node has stopped: {reason}")).into()
}

/// Stops a server that has received `stop`.
///
/// # Errors
///
/// Fails if the node's storage fails during the drain.
pub(super) async fn server(
    server: Server,
    stop: Stop,
    mut stops: Stops,
    drain_timeout: Option<Duration>,
) -> anyhow::Result<Exit> {
    let is_drained = match drain_timeout.filter(|_| stop == Stop::Terminate) {
        Some(limit) => tokio::select! {
            is_drained = server.drain(limit) => is_drained,
            reason = server.stopped() => return Err(storage_failed(&reason)),
            _ = stops.next() => return Ok(Exit::Interrupted),
        },
        None => false,
    };
    let hands_over = stop == Stop::Terminate && hands_over_tasks(is_drained);
    let mode = if hands_over { ShutdownMode::Return } else { ShutdownMode::Leave };
    tokio::select! {
        () = server.shutdown(mode) => Ok(Exit::Done),
        _ = stops.next() => Ok(Exit::Interrupted),
    }
}

/// Stops a standalone worker that has received `stop`.
///
/// # Errors
///
/// Fails if an ephemeral worker takes results or files with it.
pub(super) async fn worker(
    worker: WorkerHandle,
    stop: Stop,
    mut stops: Stops,
    drain_timeout: Option<Duration>,
    is_ephemeral: bool,
) -> anyhow::Result<Exit> {
    let leave = match stop {
        Stop::Interrupt => worker.leave(Some(PATIENCE), false),
        Stop::Terminate => worker.leave(drain_timeout, hands_over_tasks(false)),
    };
    tokio::select! {
        is_complete = leave => {
            let lost = "the cluster did not take all results and files; check `quorate cluster health`";
            anyhow::ensure!(is_complete || !is_ephemeral, Failure::new(Exit::Unreachable, lost));
            Ok(Exit::Done)
        }
        _ = stops.next() => Ok(Exit::Interrupted),
    }
}

/// Ends an ephemeral worker that is not needed.
///
/// # Errors
///
/// Fails if the worker cannot reach its cluster.
pub(super) async fn unneeded(
    handle: WorkerHandle,
    why: Unneeded,
    mut stops: Stops,
    drain_timeout: Option<Duration>,
) -> anyhow::Result<Exit> {
    if let Unneeded::NoCluster(absence) = why {
        handle.stop(Duration::ZERO).await;
        let message = format!("no leader has accepted this worker for {} s", absence.as_secs());
        let hint = "check the warnings above, --server and `quorate cluster health`";
        anyhow::bail!(Failure::new(Exit::Unreachable, message).hint(hint));
    }
    tracing::info!("leaving after the idle timeout");
    // A task may have started just now.
    let stop = tokio::select! {
        _ = handle.drain(NO_DEADLINE) => Stop::Terminate,
        stop = stops.next() => stop,
    };
    worker(handle, stop, stops, drain_timeout, true).await
}

/// Returns whether a next process could adopt tasks. No task outlives its container, so there it is
/// better to stop the tasks with a grace period and to release the lease.
fn hands_over_tasks(is_drained: bool) -> bool {
    !is_drained && !pid_one::is_parent()
}
