//! Waits out a brief disk error, such as a full disk, so that it delays a task and does not fail it.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// How long a disk error may last before it fails the attempt. The attempt's own files may be what
/// does not fit, so there must be a limit.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// The pause between two tries.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);

/// Why a step of an attempt failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) reason: String,
    /// The cause is the state of the disk, which may pass.
    is_of_disk: bool,
}

impl Fault {
    /// Describes an I/O error. `context` precedes its message.
    pub(crate) fn new(context: &str, error: &io::Error) -> Self {
        Self { reason: format!("{context}: {error}"), is_of_disk: is_of_disk(error) }
    }
}

impl From<String> for Fault {
    fn from(reason: String) -> Self {
        Self { reason, is_of_disk: false }
    }
}

pub(crate) fn is_of_disk(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
        || error.raw_os_error() == Some(libc::EIO)
}

/// Repeats `step` while the disk makes it fail, for a limited time or until `interrupt` fires.
pub(crate) async fn patiently<T, F: Future<Output = Result<T, Fault>>>(
    interrupt: &CancellationToken,
    mut step: impl FnMut() -> F,
) -> Result<T, String> {
    let mut deadline = None;
    loop {
        let Fault { reason, is_of_disk } = match step().await {
            Ok(value) => return Ok(value),
            Err(fault) => fault,
        };
        if is_of_disk && deadline.is_none() {
            tracing::warn!(reason, "waiting for the disk");
        }
        let is_late = *deadline.get_or_insert_with(|| Instant::now() + PATIENCE) < Instant::now();
        if !is_of_disk || is_late || interrupt.run_until_cancelled(sleep(PAUSE)).await.is_none() {
            return Err(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    async fn tries(code: i32, failures: u64) -> (bool, u64) {
        let mut tries = 0;
        let step = || {
            tries += 1;
            let fault = Fault::new("cannot write", &io::Error::from_raw_os_error(code));
            ready(if tries > failures { Ok(()) } else { Err(fault) })
        };
        (patiently(&CancellationToken::new(), step).await.is_ok(), tries)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_disk_error_is_retried_and_only_for_a_minute() {
        assert_eq!(tries(libc::ENOSPC, 5).await, (true, 6));
        assert_eq!(tries(libc::EIO, 5).await, (true, 6));
        assert_eq!(tries(libc::EACCES, 5).await, (false, 1));
        assert_eq!(tries(libc::ENOSPC, 1_000).await, (false, 62));
    }
}
