//! Restore drills: a restored node that affects nothing outside its data directory.
//!
//! The mark is in that directory, so no start can forget it, whatever the configuration says.

use std::io;
use std::path::Path;

use tracing::warn;

use super::config::Config;

const MARK: &str = "drill";

/// Marks a data directory as that of a drill.
pub(crate) fn mark(folder: &Path) -> io::Result<()> {
    std::fs::File::create(folder.join(MARK))?.sync_all()?;
    std::fs::File::open(folder)?.sync_all()
}

pub(super) fn is_marked(folder: &Path) -> bool {
    folder.join(MARK).exists()
}

/// Drops the settings with which a drill would reach the real cluster or write to its stores.
pub(super) fn restrict(mut config: Config) -> Config {
    if is_marked(&config.data) {
        warn!(
            "this is a restore drill: it runs no tasks, sends no alerts and uses no object store"
        );
        config.join.clear();
        (config.bootstrap_expect, config.worker, config.log_audit) = (None, false, false);
        (config.object_store, config.backup_dir, config.otlp_endpoint) = (None, None, None);
        config.openlineage_url = None;
        (config.object_store_credentials, config.object_store_ca) = (None, None);
        (config.object_store_endpoint, config.object_store_region) = (None, None);
    }
    config
}
