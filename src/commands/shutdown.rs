//! Stops a server or a worker after a signal.
//!
//! SIGTERM may be a restart, so it leaves the running tasks to the next process. With a drain
//! timeout, it first waits for them. SIGINT stops them. A second signal exits at once.

use std::time::Duration;

use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::signals::{Stop, Stops};
use quorate_worker::WorkerHandle;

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
    is_dev: bool,
) -> anyhow::Result<Exit> {
    let is_drained = match drain_timeout.filter(|_| stop == Stop::Terminate) {
        Some(limit) => tokio::select! {
            is_drained = server.drain(limit) => is_drained,
            reason = server.stopped() => return Err(storage_failed(&reason)),
            _ = stops.next() => return Ok(Exit::Interrupted),
        },
        None => false,
    };
    let hands_over = stop == Stop::Terminate && !is_dev && hands_over_tasks(is_drained);
    let mode = if hands_over { ShutdownMode::Return } else { ShutdownMode::Leave };
    tokio::select! {
        () = server.shutdown(mode) => Ok(Exit::Done),
        _ = stops.next() => Ok(Exit::Interrupted),
    }
}

/// Stops a standalone worker that has received `stop`.
pub(super) async fn worker(
    worker: WorkerHandle,
    stop: Stop,
    mut stops: Stops,
    drain_timeout: Option<Duration>,
) -> Exit {
    let leave = async {
        if stop == Stop::Interrupt {
            return worker.stop(PATIENCE).await;
        }
        let is_drained = match drain_timeout {
            Some(limit) => worker.drain_and_copy(limit).await,
            None => false,
        };
        if hands_over_tasks(is_drained) {
            worker.detach().await;
        } else {
            worker.stop(Duration::ZERO).await;
        }
    };
    tokio::select! {
        () = leave => Exit::Done,
        _ = stops.next() => Exit::Interrupted,
    }
}

/// Returns whether a next process could adopt tasks. No task outlives its container, so there it is
/// better to stop the tasks with a grace period and to release the lease.
fn hands_over_tasks(is_drained: bool) -> bool {
    !is_drained && !pid_one::is_parent()
}
