//! Connects the backup settings to the node's [scheduled backups](quorate_server::backups).

use std::sync::Arc;

use quorate_server::backend::NodeBackend;
use quorate_server::backups::{BackupSchedule, Remote};
use tokio_util::sync::CancellationToken;

use super::{Config, StartError};

/// The subdirectory of the data directory in which a backup is verified before its upload.
pub(super) const STAGING: &str = "backup-staging";

fn schedule(config: &Config, remote: Option<Remote>) -> Option<BackupSchedule> {
    let dir =
        if remote.is_some() { config.data.join(STAGING) } else { config.backup_dir.clone()? };
    let (every, keep) = (config.backup_every, config.backup_keep);
    Some(BackupSchedule { dir, every, keep, data_dir: config.data.clone(), remote })
}

/// Creates the backup directory. It must exist before the worker starts, to be hidden from tasks.
pub(super) fn prepare(config: &Config) -> Result<(), StartError> {
    let Some(schedule) = schedule(config, None) else { return Ok(()) };
    schedule.prepare().map_err(|error| StartError::BackupDir(schedule.dir, error))
}

/// Returns the task that takes the backups for the store, or else those for the directory.
pub(super) fn run(
    config: &Config,
    remote: Option<Remote>,
    backend: Arc<NodeBackend>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let (schedule, status) = (schedule(config, remote), backend.backups.clone());
    async move {
        if let Some(schedule) = schedule {
            schedule.run(backend, status, stop).await;
        }
    }
}
