//! Scheduled backups to a directory, and to the [object store](remote).
//!
//! Every node with a backup directory writes a backup when the newest one there is older than the
//! interval. The directory is the only record, so the schedule survives restarts. Nodes with their
//! own directories each keep a full series, and nodes that share one take turns through a lock.

mod folder;
mod remote;

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quorate_api::backend::Backend;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use folder::{Folder, Stored};
pub use remote::{Remote, download};

/// The delay after the first failure, which doubles up to [`SLEEP_MAX`]. Also the delay while
/// another node holds the lock.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The longest sleep, so that a clock correction or a deleted backup is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(300);

/// The backup settings of a node.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    pub dir: PathBuf,
    pub every: Duration,
    pub keep: u32,
    /// The node's data directory, whose disk a backup must not fill.
    pub data_dir: PathBuf,
    /// With a store, `dir` only holds a backup while it is written.
    pub remote: Option<Remote>,
}

/// The state of scheduled backups, for metrics. All zero if they are off.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupReport {
    pub(crate) every: Duration,
    /// The Unix time of the newest backup in the directory, in seconds.
    pub(crate) newest_at: u64,
    /// Whether that backup lacks project files.
    pub(crate) is_incomplete: bool,
    /// Failed attempts since this process started.
    pub(crate) failures: u64,
}

/// A [`BackupReport`] shared between the schedule and the metrics.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus {
    /// One report for the directory, and one for the object store.
    reports: Arc<Mutex<[BackupReport; 2]>>,
    is_remote: bool,
}

impl BackupStatus {
    /// With two destinations, reports the worse value of each field.
    pub(crate) fn read(&self) -> BackupReport {
        let reports = *self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let worse = |one: BackupReport, other: BackupReport| BackupReport {
            every: one.every,
            newest_at: one.newest_at.min(other.newest_at),
            is_incomplete: one.is_incomplete || other.is_incomplete,
            failures: one.failures + other.failures,
        };
        reports.into_iter().filter(|it| !it.every.is_zero()).reduce(worse).unwrap_or_default()
    }

    fn update(&self, change: impl FnOnce(&mut BackupReport)) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut reports[usize::from(self.is_remote)]);
    }

    fn set_newest(&self, newest: Option<Stored>) {
        self.update(|report| {
            report.newest_at = newest.map_or(0, |stored| stored.at.as_second().unsigned_abs());
            report.is_incomplete = newest.is_some_and(|stored| !stored.is_complete);
        });
    }
}

impl BackupSchedule {
    /// Creates the directory and checks that the node can write to it.
    ///
    /// # Errors
    ///
    /// Fails if the directory or its lock file cannot be created.
    pub fn prepare(&self) -> io::Result<()> {
        folder::open_lock(&self.dir).map(drop)
    }

    /// Takes backups until `stop` is cancelled.
    pub async fn run(
        self,
        backend: Arc<dyn Backend>,
        status: BackupStatus,
        stop: CancellationToken,
    ) {
        let status = BackupStatus { is_remote: self.remote.is_some(), ..status };
        status.update(|report| report.every = self.every);
        let folder = Folder::new(self.dir.clone(), &backend.cluster().id);
        let writer = Writer { schedule: self, folder, backend, status, stop: stop.clone() };
        stop.run_until_cancelled(Arc::new(writer).run()).await;
    }
}

struct Writer {
    schedule: BackupSchedule,
    folder: Folder,
    backend: Arc<dyn Backend>,
    status: BackupStatus,
    stop: CancellationToken,
}

/// Returns the cluster's time, so that one wrong clock does not misname a backup.
fn now() -> Timestamp {
    let ms = i64::try_from(quorate_api::time::now().0).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}

impl Writer {
    async fn run(self: Arc<Self>) {
        let mut backoff = RETRY_AFTER;
        loop {
            let wait = match self.back_up_if_due().await {
                Ok(wait) => {
                    backoff = RETRY_AFTER;
                    wait
                }
                Err(error) => {
                    self.status.update(|report| report.failures += 1);
                    let url = self.schedule.remote.as_ref().map(|it| it.bucket.url().to_string());
                    let dir = url.unwrap_or_else(|| self.schedule.dir.display().to_string());
                    let wait = backoff.min(self.schedule.every);
                    error!(%dir, %error, retry_in = ?wait, "scheduled backup failed");
                    backoff = (2 * backoff).min(SLEEP_MAX);
                    wait
                }
            };
            tokio::time::sleep(wait.min(SLEEP_MAX)).await;
        }
    }

    /// Returns the time until the next check.
    async fn back_up_if_due(self: &Arc<Self>) -> io::Result<Duration> {
        // Newer backups may hold what was lost, and must not be rotated away.
        let mut rollback = None;
        self.backend.with_state(&mut |state| rollback = state.rollback().cloned());
        if let Some(rollback) = rollback {
            return Err(io::Error::other(format!("the cluster was {rollback}")));
        }
        if let Some(remote) = &self.schedule.remote {
            return Box::pin(self.upload_if_due(remote)).await;
        }
        let (lock, wait) =
            self.on_disk(|writer| Ok((writer.folder.lock()?, writer.due_in()?))).await?;
        if !wait.is_zero() {
            return Ok(wait);
        }
        let Some(lock) = lock else { return Ok(RETRY_AFTER) };
        self.take(lock, |writer, stored| {
            writer.folder.rotate(writer.schedule.keep, stored.at).map_err(|error| {
                let file = writer.folder.path_of(stored).display().to_string();
                io::Error::other(format!(
                    "wrote {file}, but could not delete older backups: {error}"
                ))
            })?;
            writer.due_in()
        })
        .await
    }

    /// Writes a backup to the directory, and calls `then` before it releases the lock.
    async fn take<T: Send + 'static>(
        self: &Arc<Self>,
        lock: File,
        then: fn(&Self, Stored) -> io::Result<T>,
    ) -> io::Result<T> {
        let at = Timestamp::from_second(now().as_second()).map_err(io::Error::other)?;
        let mut stream = self.backend.backup(None).await.map_err(io::Error::other)?;
        self.on_disk(move |writer| {
            let _lock = lock;
            // A stream that is cut short fails the verification.
            let pieces = std::iter::from_fn(|| stream.blocking_recv());
            then(writer, writer.store(at, pieces.take_while(|_| !writer.stop.is_cancelled()))?)
        })
        .await
    }

    /// Returns the time until the next backup is due, and updates the status. Blocks.
    fn due_in(&self) -> io::Result<Duration> {
        self.due_after(self.folder.list(now())?.first().copied())
    }

    fn due_after(&self, newest: Option<Stored>) -> io::Result<Duration> {
        let now = now();
        self.status.set_newest(newest);
        let Some(newest) = newest else { return Ok(Duration::ZERO) };
        let every = SignedDuration::try_from(self.schedule.every).map_err(io::Error::other)?;
        Ok(Duration::try_from(every - now.duration_since(newest.at)).unwrap_or_default())
    }

    /// Writes a backup. Blocks.
    fn store(
        &self,
        at: Timestamp,
        pieces: impl Iterator<Item = io::Result<bytes::Bytes>>,
    ) -> io::Result<Stored> {
        let (stored, backup) = self.folder.write(at, pieces, &self.schedule.data_dir)?;
        let path = self.folder.path_of(stored);
        let (file, entry, bytes) = (path.display(), backup.index, backup.bytes);
        if stored.is_complete {
            info!(%file, entry, bytes, "wrote a scheduled backup");
        } else if let Some(loss) = &backup.missing_history {
            error!(%file, "the scheduled backup lacks {loss}; see `quorate cluster health`");
        } else {
            error!(
                %file,
                missing_bundles = backup.missing_bundles.len(),
                "the scheduled backup lacks project files that no node has; upload them again with \
                 `quorate apply`"
            );
        }
        Ok(stored)
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let writer = Arc::clone(self);
        tokio::task::spawn_blocking(move || work(&writer)).await.map_err(io::Error::other)?
    }
}
