//! Keeps the logs of servers and workers, and prints them if the test fails.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::process::Stdio;

/// How much of the log's end is printed.
const SHOWN_BYTES: u64 = 16 * 1024;

/// A file without a name, so that it never becomes part of a project that the test ships.
pub struct Log(File);

impl Default for Log {
    fn default() -> Self {
        Self(tempfile::tempfile().unwrap())
    }
}

impl Log {
    /// Returns a stream that appends to the log.
    pub fn stream(&self) -> Stdio {
        self.0.try_clone().unwrap().into()
    }

    /// Returns the end of the log, unless it is empty.
    pub fn tail(&self) -> Option<String> {
        let length = self.0.metadata().ok()?.len();
        let start = length.saturating_sub(SHOWN_BYTES);
        let mut bytes = vec![0; usize::try_from(length - start).ok()?];
        self.0.read_exact_at(&mut bytes, start).ok()?;
        (length > 0).then(|| String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl Drop for Log {
    #[expect(clippy::print_stderr, reason = "the test runner shows this beside the failure")]
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(tail) = self.tail()
        {
            eprintln!("--- the end of the server's log\n{tail}");
        }
    }
}
