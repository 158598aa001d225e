//! Connects the backup settings to the node's [scheduled backups](quorate_server::backups).

use std::sync::Arc;

use quorate_server::backend::NodeBackend;
use quorate_server::backups::BackupSchedule;
use tokio_util::sync::CancellationToken;

use super::{Config, StartError};

fn schedule(config: &Config) -> Option<BackupSchedule> {
    let (dir, data_dir) = (config.backup_dir.clone()?, config.data.clone());
    Some(BackupSchedule { dir, every: config.backup_every, keep: config.backup_keep, data_dir })
}

/// Creates the backup directory. It must exist before the worker starts, to be hidden from tasks.
pub(super) fn prepare(config: &Config) -> Result<(), StartError> {
    let Some(schedule) = schedule(config) else { return Ok(()) };
    schedule.prepare().map_err(|error| StartError::BackupDir(schedule.dir, error))
}

/// Returns the task that takes the backups.
pub(super) fn run(
    config: &Config,
    backend: Arc<NodeBackend>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let (schedule, status) = (schedule(config), backend.backups.clone());
    async move {
        if let Some(schedule) = schedule {
            schedule.run(backend, status, stop).await;
        }
    }
}
