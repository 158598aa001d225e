//! Resource pressure. A worker starts no tasks while it is short of disk space, processes, memory
//! or file descriptors.
//!
//! Running tasks continue, and their results are reported from memory. The leader is notified and
//! assigns work to other workers. Attempts that it assigned before that wait on this worker.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_raft::{DiskPressure, DiskUsage, platform};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// Interval between disk space checks.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long the worker pauses new starts after a start has failed.
const REST: Duration = Duration::from_secs(5);

/// Why a worker starts no tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The disk is full.
    Disk,
    /// A start failed recently because of the machine, not because of the task.
    Means,
}

/// Publishes the current shortage to `shortage` until all its receivers are dropped. Each message
/// on `failures` is a start that failed because of the machine.
pub(super) async fn watch(
    dir: PathBuf,
    mut failures: mpsc::Receiver<()>,
    shortage: watch::Sender<Option<Shortage>>,
) {
    let mut room = DiskPressure::Ample;
    let mut rests_until: Option<Instant> = None;
    while !shortage.is_closed() {
        // The session shares this runtime, which may have only one thread.
        let measured = dir.clone();
        let Ok(usage) = platform::blocking(move || DiskUsage::of(&measured)).await else { return };
        match usage {
            Ok(usage) => room = usage.room(room),
            Err(error) => tracing::warn!(%error, "cannot read the free disk space"),
        }
        rests_until = rests_until.filter(|until| *until > Instant::now());
        let is_missing = match (room, rests_until) {
            (DiskPressure::Full, _) => Some(Shortage::Disk),
            (_, Some(_)) => Some(Shortage::Means),
            (_, None) => None,
        };
        let change =
            |shortage: &mut Option<Shortage>| std::mem::replace(shortage, is_missing) != is_missing;
        if shortage.send_if_modified(change) {
            log_shortage(&dir, is_missing);
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            Some(()) = failures.recv() => rests_until = Some(Instant::now() + REST),
        }
    }
}

fn log_shortage(dir: &Path, shortage: Option<Shortage>) {
    match shortage {
        Some(Shortage::Disk) => {
            tracing::error!(
                dir = %dir.display(),
                "the disk is full; no tasks will start until you free some space"
            );
        }
        Some(Shortage::Means) => {
            tracing::error!(
                rest_s = REST.as_secs(),
                "this machine could not start a task; pausing new tasks"
            );
        }
        None => tracing::info!("accepting new tasks again"),
    }
}
