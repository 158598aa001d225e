//! Storage health, shared by all components of a node that write to disk.
//!
//! There are two fault conditions:
//!
//! - *Failed*: a write, fsync or checksum failed, and the contents of the disk are unknown. The
//!   node stops, and acknowledges nothing after the first failure.
//! - *Full*: the disk is out of space. No data is lost, because the write can be retried. The log
//!   writer waits for space, and the node refuses work that needs more: see
//!   `node::tasks::disk_full`.
//!
//! An fsync that reports a full disk counts as failed, because it cannot be retried safely.
//!
//! A disk can also *stall*: an operation neither completes nor fails. Nothing is lost, but the node
//! acknowledges nothing until the disk returns, so it must not count as healthy.

mod ballast;
mod syncs;

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::time::Instant;

use ballast::Ballast;
use syncs::Syncs;
pub use syncs::{SYNC_BOUNDS, SyncTimes};

use crate::platform;
use crate::platform::disk_space::{DiskPressure, DiskUsage};

/// The polling interval for free space. Short compared with the time to fill a disk, and long
/// compared with the microsecond that a poll costs.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The free bytes required to apply an entry or to start. Covers one entry's history writes, or the
/// first writes at startup.
const FREE_BYTES_MIN: u64 = 12 << 20;

/// How long one write of the log may take before the disk counts as stalled. The slowest supported
/// fsync takes 1 s.
const STALL_AFTER: Duration = Duration::from_secs(5);

/// A point-in-time view of a node's storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageStatus {
    /// Whether the node can write.
    pub state: StorageState,
    /// The file system's size and free space.
    pub usage: DiskUsage,
    /// Log fsync latencies since the node started.
    pub syncs: SyncTimes,
}

/// The health of a node's storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageState {
    /// There is enough free space.
    Ok,
    /// The disk is 90% used or nearly full. New work is refused and existing work continues.
    Low,
    /// The node is in disk-full mode: it stores nothing new but still serves reads.
    Full,
    /// The node is stopping or has stopped after a storage failure.
    Failed,
}

impl StorageState {
    /// The lower-case name of the state.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Low => "low",
            Self::Full => "full",
            Self::Failed => "failed",
        }
    }
}

/// A shared handle to a node's storage health.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    failed: watch::Sender<Option<String>>,
    /// The latest measurement.
    usage: Mutex<(DiskUsage, DiskPressure)>,
    /// Set while a write waits for space. Overrides the measured free space, which may ignore
    /// quotas.
    is_starved: AtomicBool,
    /// Set on shutdown, so that writes stop waiting for space.
    is_closing: AtomicBool,
    ballast: Ballast,
    syncs: Syncs,
    log: Mutex<LogBounds>,
    /// The start of the log writer's current step. `None` while the writer is idle.
    busy_since: Mutex<Option<Instant>>,
}

/// The bounds of the durable part of the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogBounds {
    /// The last durable entry that is also committed, or 0. Never decreases.
    pub(crate) floor: u64,
    /// The last entry; 0 if none.
    pub(crate) last: u64,
}

impl Storage {
    /// Creates the handle for the data directory `dir`, without measuring free space yet.
    pub(crate) fn new(dir: &Path) -> Self {
        let shared = Shared {
            dir: dir.to_owned(),
            failed: watch::Sender::new(None),
            usage: Mutex::new((DiskUsage::default(), DiskPressure::Ample)),
            is_starved: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            ballast: Ballast::in_dir(dir),
            syncs: Syncs::default(),
            log: Mutex::default(),
            busy_since: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The modification time of the newest snapshot file.
    pub(crate) fn snapshot_written_at(&self) -> Option<SystemTime> {
        let files = std::fs::read_dir(self.shared.dir.join("snapshots")).ok()?.flatten();
        let whole =
            files.filter(|file| crate::store::snapshot::is_snapshot_name(&file.file_name()));
        whole.filter_map(|file| file.metadata().ok()?.modified().ok()).max()
    }

    /// The disk usage of the log, the snapshots and the history, in bytes.
    pub(crate) fn bytes_stored(&self) -> [(&'static str, u64); 3] {
        let folders = [("log", "wal"), ("snapshots", "snapshots"), ("history", "history")];
        folders.map(|(part, folder)| (part, bytes_in(&self.shared.dir.join(folder))))
    }

    /// Permanently stops all writes and acknowledgements. Records and returns only the first cause.
    pub(crate) fn fail(&self, cause: impl FnOnce() -> String) -> String {
        self.shared.failed.send_if_modified(|failed| {
            let is_first = failed.is_none();
            if is_first {
                let cause = cause();
                tracing::error!(cause, "storage failed");
                *failed = Some(cause);
            }
            is_first
        });
        self.cause().unwrap_or_default()
    }

    /// Why the storage failed, if it has.
    pub(crate) fn cause(&self) -> Option<String> {
        self.shared.failed.borrow().clone()
    }

    /// Whether the storage has failed. Nothing may be acknowledged after that.
    pub(crate) fn has_failed(&self) -> bool {
        self.shared.failed.borrow().is_some()
    }

    /// A watch that receives the cause when the storage fails.
    pub(crate) fn failed(&self) -> watch::Receiver<Option<String>> {
        self.shared.failed.subscribe()
    }

    /// Marks the storage as failed if the disk operation `what` returned an error.
    pub(crate) fn fail_on_error<T>(&self, what: &str, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| io::Error::other(self.fail(|| format!("{what} failed: {error}"))))
    }

    /// Measures free space, and creates or releases the ballast file accordingly.
    pub(crate) fn refresh_usage(&self) {
        let held = self.shared.ballast.bytes_held();
        let usage = match DiskUsage::of(&self.shared.dir) {
            Ok(usage) => DiskUsage { bytes_free: usage.bytes_free + held, ..usage },
            Err(error) => {
                tracing::warn!(%error, "could not read the free disk space");
                return;
            }
        };
        let room = {
            let mut latest = self.shared.usage.lock().unwrap_or_else(PoisonError::into_inner);
            *latest = (usage, usage.pressure(latest.1));
            latest.1
        };
        match room {
            DiskPressure::Ample => self.shared.ballast.make(),
            DiskPressure::Low => {}
            DiskPressure::Full => drop(self.shared.ballast.release()),
        }
    }

    /// The current disk pressure level.
    pub(crate) fn pressure(&self) -> DiskPressure {
        if self.shared.is_starved.load(Ordering::Acquire) {
            return DiskPressure::Full;
        }
        self.shared.usage.lock().unwrap_or_else(PoisonError::into_inner).1
    }

    /// Retries a write for as long as the disk is full. Blocks.
    ///
    /// # Errors
    ///
    /// Any other error of the write, or the disk-full error once the storage is closed.
    pub(crate) fn with_space<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if is_full(&error) => self.wait_for_space(error)?,
                other => {
                    self.shared.is_starved.store(false, Ordering::Release);
                    return other;
                }
            }
        }
    }

    /// Releases the ballast file, or sleeps if it is already gone.
    fn wait_for_space(&self, error: io::Error) -> io::Result<()> {
        // A simulation is single-threaded, so blocking would deadlock.
        if self.is_closing() || platform::simulated().is_some() {
            return Err(error);
        }
        if !self.shared.is_starved.swap(true, Ordering::AcqRel) {
            tracing::error!(%error, "write blocked: the disk is full; free some disk space");
        }
        if !self.shared.ballast.release() {
            thread::sleep(POLL_INTERVAL);
        }
        // A disk that refuses a write is not stalled.
        let mut since = self.shared.busy_since.lock().unwrap_or_else(PoisonError::into_inner);
        *since = since.map(|_| Instant::now());
        Ok(())
    }

    /// Waits until there is enough space to start, releasing the ballast file if needed. Exiting
    /// instead would only cause a restart loop.
    pub(crate) async fn wait_for_space_to_start(&self) {
        self.refresh_usage();
        if self.has_minimum_space() {
            return;
        }
        tracing::error!(
            dir = %self.shared.dir.display(),
            "cannot start: the disk is full; free some disk space"
        );
        while !self.has_minimum_space() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until there is space for one entry's history writes, which cannot wait themselves.
    pub(crate) async fn wait_for_space_to_apply(&self) {
        while self.pressure() == DiskPressure::Full
            && !self.is_closing()
            && !self.has_minimum_space()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether at least [`FREE_BYTES_MIN`] bytes are free right now.
    fn has_minimum_space(&self) -> bool {
        let left = DiskUsage::of(&self.shared.dir);
        left.is_ok_and(|usage| usage.bytes_free >= FREE_BYTES_MIN)
    }

    fn is_closing(&self) -> bool {
        self.shared.is_closing.load(Ordering::Acquire)
    }

    /// Stops writes from waiting for space. Called on shutdown.
    pub(crate) fn close(&self) {
        self.shared.is_closing.store(true, Ordering::Release);
    }

    /// Records that the log writer begins a step, or has become idle.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        *self.shared.busy_since.lock().unwrap_or_else(PoisonError::into_inner) =
            is_busy.then(Instant::now);
    }

    /// How long the log writer has waited for its disk, if that is too long. A wait for space does
    /// not count, because it has its own state.
    pub(crate) fn stalled_for(&self) -> Option<Duration> {
        let since = (*self.shared.busy_since.lock().unwrap_or_else(PoisonError::into_inner))?;
        Some(since.elapsed()).filter(|waited| *waited >= STALL_AFTER)
    }

    /// Records the start of a log fsync, and returns its time.
    pub(crate) fn syncing(&self) -> Instant {
        let now = Instant::now();
        self.shared.syncs.begin(now);
        now
    }

    /// Records the latency of a log fsync.
    pub(crate) fn synced(&self, took: Duration) {
        self.shared.syncs.note(took);
    }

    /// The slowest recent fsync of the log.
    pub(crate) fn recent_sync(&self) -> Duration {
        self.shared.syncs.recent()
    }

    /// Records the durable bounds of the log.
    pub(crate) fn set_log_bounds(&self, bounds: LogBounds) {
        *self.shared.log.lock().unwrap_or_else(PoisonError::into_inner) = bounds;
    }

    /// The durable bounds of the log.
    pub(crate) fn log_bounds(&self) -> LogBounds {
        *self.shared.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn status(&self) -> StorageStatus {
        let usage = self.shared.usage.lock().unwrap_or_else(PoisonError::into_inner).0;
        let state = match self.pressure() {
            _ if self.has_failed() => StorageState::Failed,
            DiskPressure::Ample => StorageState::Ok,
            DiskPressure::Low => StorageState::Low,
            DiskPressure::Full => StorageState::Full,
        };
        StorageStatus { state, usage, syncs: self.shared.syncs.read() }
    }
}

/// The recursive disk usage of a directory. Files deleted during the scan count as 0.
fn bytes_in(folder: &Path) -> u64 {
    /// The unit of `st_blocks`, regardless of the file system's block size.
    const BLOCK_BYTES: u64 = 512;
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    });
    bytes.sum()
}

/// Whether a write failed only because the disk is full, and so can be retried.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Makes an fsync error non-retryable, even if its cause is a full disk.
pub(crate) fn forbid_retry(synced: io::Result<()>) -> io::Result<()> {
    synced.map_err(|error| if is_full(&error) { io::Error::other(error) } else { error })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> io::Error {
        io::ErrorKind::StorageFull.into()
    }

    #[test]
    fn write_on_full_disk_releases_ballast_then_waits() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::new(dir.path());
        storage.refresh_usage();
        let mut tries = 0;
        let written = storage.with_space(|| {
            tries += 1;
            match tries {
                1 | 2 => Err(full()),
                _ => Ok(storage.pressure()),
            }
        });
        assert_eq!((written.unwrap(), tries), (DiskPressure::Full, 3), "full while it waits");
        assert!(!dir.path().join("reserve").exists());
        assert_eq!(storage.pressure(), DiskPressure::Ample, "and not afterwards");
    }

    #[test]
    fn write_does_not_wait_for_space_after_close() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::new(dir.path());
        storage.close();
        let written: io::Result<()> = storage.with_space(|| Err(full()));
        assert!(is_full(&written.unwrap_err()));
    }

    #[test]
    fn only_first_failure_is_reported() {
        let storage = Storage::new(Path::new("/nowhere"));
        let first: io::Result<()> = Err(io::Error::from_raw_os_error(5));
        assert!(storage.fail_on_error("syncing a", first).is_err());
        let cause = storage.fail(|| "another".to_owned());
        assert!(cause.starts_with("syncing a failed: "), "{cause}");
        assert_eq!(storage.status().state, StorageState::Failed);
    }

    #[test]
    fn fsync_on_full_disk_is_not_retryable() {
        assert!(!is_full(&forbid_retry(Err(full())).unwrap_err()));
    }
}
