//! Resource pressure. A worker starts no tasks while it is short of disk space, processes, memory
//! or file descriptors, or while its disk is stalled.
//!
//! Running tasks continue, and their results are reported from memory. The leader is notified and
//! assigns work to other workers. Attempts that it assigned before that wait on this worker.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use quorate_raft::{DiskPressure, DiskUsage, platform};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use crate::starts::Starts;

/// Interval between disk space checks.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// After this many checks without progress, the disk counts as stalled. Counting them leaves out
/// the time in which the whole process was paused.
const STALL_LOOKS: u32 = 20;

/// How long the worker pauses new starts after a start has failed.
const REST: Duration = Duration::from_secs(5);

/// Why a worker starts no tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The disk is full.
    Disk,
    /// A start failed recently because of the machine, not because of the task.
    Means,
    /// The disk does not answer, or the agent does not get to the attempts that wait for it.
    Stalled,
}

/// Starts to watch the machine. Returns the sender for starts that failed because of the machine,
/// and the receiver of the current shortage.
pub(super) fn start(
    dir: &Path,
    starts: &Arc<Starts>,
) -> (mpsc::Sender<()>, watch::Receiver<Option<Shortage>>) {
    let ((failures, failed), (sender, shortage)) = (mpsc::channel(1), watch::channel(None));
    platform::spawn(watch(dir.to_owned(), Arc::clone(starts), failed, sender));
    (failures, shortage)
}

/// Publishes the current shortage until all its receivers are dropped.
async fn watch(
    dir: PathBuf,
    starts: Arc<Starts>,
    mut failures: mpsc::Receiver<()>,
    shortage: watch::Sender<Option<Shortage>>,
) {
    let mut room = DiskPressure::Ample;
    let mut rests_until: Option<Instant> = None;
    let (mut turns, mut idle_looks) = (starts.turns(), 0_u32);
    let publish = |is_missing: Option<Shortage>| {
        let change =
            |shortage: &mut Option<Shortage>| std::mem::replace(shortage, is_missing) != is_missing;
        if shortage.send_if_modified(change) {
            log_shortage(&dir, is_missing);
        }
    };
    while !shortage.is_closed() {
        // The session shares this runtime, which may have only one thread.
        let measured = dir.clone();
        let (mut probe, mut looks) = (pin!(platform::blocking(move || probe(&measured))), 0_u32);
        let usage = loop {
            match timeout(LOOK_EVERY, &mut probe).await {
                Ok(Ok(usage)) => break usage,
                Ok(Err(_)) => return,
                Err(_) if looks < STALL_LOOKS => looks += 1,
                Err(_) => publish(Some(Shortage::Stalled)),
            }
        };
        let has_turned = std::mem::replace(&mut turns, starts.turns()) != turns;
        // A stall lasts until the agent moves, although its offers are withdrawn.
        let is_awaited = idle_looks > 0 || starts.has_offers();
        idle_looks = if is_awaited && !has_turned { idle_looks.saturating_add(1) } else { 0 };
        if idle_looks > 0 {
            starts.poke.notify_one();
        }
        match usage {
            Ok(usage) => room = usage.pressure(room),
            Err(error) => tracing::warn!(%error, "cannot read the free disk space"),
        }
        rests_until = rests_until.filter(|until| *until > Instant::now());
        publish(match (room, rests_until) {
            _ if idle_looks > STALL_LOOKS => Some(Shortage::Stalled),
            (DiskPressure::Full, _) => Some(Shortage::Disk),
            (_, Some(_)) => Some(Shortage::Means),
            (_, None) => None,
        });
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            Some(()) = failures.recv() => rests_until = Some(Instant::now() + REST),
        }
    }
}

/// Measures the disk. Blocks while the file system accepts no changes.
fn probe(dir: &Path) -> io::Result<DiskUsage> {
    if platform::simulated().is_none() {
        // No such file exists, but the kernel first waits for the right to write.
        drop(fs::remove_file(dir.join("probe")));
    }
    DiskUsage::of(dir)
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
        Some(Shortage::Stalled) => {
            tracing::error!(
                dir = %dir.display(),
                "the disk is stalled; returning the tasks that have not begun"
            );
        }
        None => tracing::info!("accepting new tasks again"),
    }
}
