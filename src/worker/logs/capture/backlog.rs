//! Keeps the lines of a log in memory while the disk takes none, so that the task need not wait.
//!
//! The next agent reads a task's outputs from its log. An empty file, which needs no room, tells it
//! that lines were only in memory. It then does not let the task succeed without them.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{Capture, Log, OUTPUTS_BYTES_MAX, Writing, has_output};
use crate::disk_fault::{PAUSE, is_of_disk};
use crate::workspace::open_plain;

/// Beyond this size, only `::output` lines are kept.
const BYTES_MAX: usize = 1024 * 1024;

/// The extensions of the marker files.
const LINES: &str = "lines";
const OUTPUTS: &str = "outputs";

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Backlog {
    lines: Vec<u8>,
    /// When to try the disk again. Set while there are lines.
    due: Option<Instant>,
    /// Some lines were dropped and cannot be recovered.
    has_gap: bool,
    has_outputs: bool,
    /// The path of the marker files, without an extension.
    pub(super) marker: Option<PathBuf>,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.lines.len()
    }

    pub(super) fn has_missing_lines(&self) -> bool {
        self.has_gap || !self.lines.is_empty()
    }

    fn add(&mut self, lines: &[u8]) {
        if self.due.is_none() {
            self.due = Some(Instant::now() + PAUSE);
            self.mark(LINES);
        }
        for line in lines.split_inclusive(|&byte| byte == b'\n') {
            let is_output = has_output(line);
            if is_output && !std::mem::replace(&mut self.has_outputs, true) {
                self.mark(OUTPUTS);
            }
            let beyond = self.lines.len().checked_sub(BYTES_MAX);
            if beyond.is_none_or(|bytes| is_output && (bytes as u64) < OUTPUTS_BYTES_MAX) {
                self.lines.extend_from_slice(line);
            } else {
                self.has_gap = true;
            }
        }
    }

    fn path(&self, extension: &str) -> Option<PathBuf> {
        Some(self.marker.as_ref()?.with_extension(extension))
    }

    fn mark(&self, extension: &str) {
        if let Some(path) = self.path(extension)
            && let Err(error) = open_plain(File::options().write(true).create(true), &path)
        {
            tracing::warn!(%error, "cannot note that task output is only in memory");
        }
    }

    fn unmark(&self, extension: &str) {
        drop(self.path(extension).map(fs::remove_file));
    }

    fn is_marked(&self, extension: &str) -> bool {
        self.path(extension).is_some_and(|path| path.exists())
    }
}

impl Log {
    pub(super) fn append(&mut self, lines: &[u8]) {
        self.write_due_backlog();
        if self.backlog.due.is_none() {
            let Err(error) = self.try_append(lines) else { return };
            let path = self.place.log();
            tracing::warn!(path = %path.display(), %error, "cannot write the task log");
            if !is_of_disk(&error) {
                self.state = Writing::Over;
                return;
            }
            // The failed write may have moved the position in the file.
            self.file = None;
        }
        self.backlog.add(lines);
    }

    /// Tries the disk again if it is time. Returns when to call this next.
    pub(super) fn write_due_backlog(&mut self) -> Option<Instant> {
        if self.backlog.due? <= Instant::now() {
            self.write_backlog();
        }
        self.backlog.due
    }

    pub(super) fn write_backlog(&mut self) {
        if self.backlog.due.take().is_none() {
            return;
        }
        let lines = std::mem::take(&mut self.backlog.lines);
        if self.try_append(&lines).is_err() {
            self.file = None;
            (self.backlog.lines, self.backlog.due) = (lines, Some(Instant::now() + PAUSE));
            return;
        }
        if std::mem::take(&mut self.backlog.has_outputs) {
            self.backlog.unmark(OUTPUTS);
        }
        if !self.backlog.has_gap {
            self.backlog.unmark(LINES);
        }
    }
}

impl Capture {
    /// Waits up to `limit` for the disk to take the lines that are only in memory.
    pub(crate) async fn catch_up(&mut self, limit: Duration, interrupt: &CancellationToken) {
        let end = Instant::now() + limit;
        self.log.write_backlog();
        while let Some(due) = self.log.write_due_backlog().filter(|due| *due < end) {
            if interrupt.run_until_cancelled(sleep_until(due)).await.is_none() {
                break;
            }
        }
        self.has_lost_stdout |= self.log.backlog.has_missing_lines();
    }

    /// Accounts for the lines that an earlier agent had only in memory.
    pub(super) fn recall_backlog(&mut self) {
        self.log.backlog.has_gap = self.log.backlog.is_marked(LINES);
        if self.log.backlog.is_marked(OUTPUTS) {
            let reason = "some `::output` lines are lost: the worker restarted while it could not \
                          write to its disk; free some space there, and retry the task";
            self.outputs.fault(reason.to_owned());
            // No later write makes up for them.
            self.log.backlog.marker = None;
        }
    }
}
