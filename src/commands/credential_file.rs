//! Reads the file that admits a worker without the cluster key.

use std::path::Path;

use anyhow::Context as _;
use quorate_api::worker_credential::WorkerKeys;
use quorate_server::keyring::read_keys;

/// Reads a worker's credential file.
///
/// # Errors
///
/// Fails if the file cannot be read, is accessible to other users, or holds no credential.
pub(super) fn read(file: &Path) -> anyhow::Result<WorkerKeys> {
    let text = read_keys(file)?;
    WorkerKeys::parse(text.trim_start_matches('\u{feff}').trim()).with_context(|| {
        format!(
            "{} does not hold a worker credential, or holds a truncated one; it must contain the \
             line that `quorate worker credential create` printed, which starts with qw_",
            file.display()
        )
    })
}
