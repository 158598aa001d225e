//! A capture without pipes, to which the engine of a remote job passes its output.

use std::sync::Arc;

use quorate_runtime::protocol::mask::Masks;

use super::{Capture, Follow};
use crate::workspace::AttemptDir;

impl Capture {
    /// Creates such a capture. If `is_resumed`, it continues the log of an earlier agent.
    pub(crate) fn fed(
        place: AttemptDir,
        follow: Arc<Follow>,
        masks: &Masks,
        is_resumed: bool,
    ) -> Self {
        let mut new = Self::over([None, None], place, follow, masks);
        if is_resumed {
            new.recall_log();
        }
        new
    }

    /// Adds output. Empty `bytes` end the current line, if one has begun.
    pub(crate) fn feed(&mut self, is_stdout: bool, bytes: &[u8]) {
        self.store(is_stdout, bytes);
        self.rest();
    }

    /// Closes the file and frees the buffers, because a worker may have thousands of silent jobs.
    pub(crate) fn rest(&mut self) {
        self.log.file = None;
        self.stdout.partial.shrink_to_fit();
        self.stderr.partial.shrink_to_fit();
    }
}
