//! Computes the checksums that an attempt's result commits.

use std::io;
use std::sync::atomic::Ordering;

use quorate_model::AttemptFiles;
use quorate_model::format::Since;
use quorate_raft::platform;
use quorate_runtime::output::local_copy::LocalCopy;
use quorate_runtime::output::manifest::BLOCK_BYTES;
use quorate_runtime::output::retention::Part;

use super::{Capture, Follow};
use crate::workspace::AttemptDir;

impl Capture {
    /// Completes the log, and computes the checksums of the attempt's files, which
    /// [`Logs::end`](super::Logs::end) then returns too. Artifacts are fsynced, unless the caller
    /// is about to make a durable copy, which does that.
    pub(crate) async fn seal(self, is_copy_next: bool, rows: Option<u64>) -> Option<AttemptFiles> {
        let (place, follow) = self.close();
        let has_artifacts = place.artifacts().is_dir();
        let is_small = !has_artifacts && place.log_size() <= BLOCK_BYTES as u64;
        let seal = move || {
            let path = place.log();
            if has_artifacts
                && !is_copy_next
                && let Err(error) = place.sync_artifacts()
            {
                tracing::warn!(path = %path.display(), %error, "cannot fsync the task's artifacts");
            }
            let files = measure(&place, &follow, has_artifacts).inspect_err(|error| {
                tracing::warn!(path = %path.display(), %error, "cannot checksum task output");
            });
            let files = files.map(|files| AttemptFiles { rows: Since(rows), ..files });
            files.ok().map(|files| *follow.sealed.get_or_init(|| files))
        };
        // Reading a small log from the page cache takes less time than waking another thread.
        if is_small { seal() } else { platform::blocking(seal).await.ok()? }
    }
}

fn measure(place: &AttemptDir, follow: &Follow, has_artifacts: bool) -> io::Result<AttemptFiles> {
    let checksum = |part| {
        let manifest = LocalCopy::Original(place.clone()).scan(part, &mut |_| true)?;
        // Without the saved manifest, a reader computes it from the files.
        let _ = place.save_manifest(part, &manifest);
        io::Result::Ok(manifest.checksum())
    };
    let log = checksum(Part::Logs)?;
    let artifacts = if has_artifacts { checksum(Part::Artifacts)? } else { None };
    let is_log_incomplete = follow.has_failed.load(Ordering::Acquire)
        || log.map_or(0, |log| log.bytes) < follow.bytes.load(Ordering::Acquire);
    Ok(AttemptFiles { log, artifacts, is_log_incomplete, rows: Since(None) })
}
