//! Reads the output of a driver from the web interface of its standalone Spark worker.

use std::time::Duration;

use quorate_runtime::http::failure::Failure;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::web::{self, POLL_INTERVAL, Web};
use crate::remote::{JobContext, Stream};

/// The size of one download.
const CHUNK_BYTES: u64 = 256 * 1024;

/// Maximum number of downloads per stream between two looks at a running driver.
const CHUNKS_MAX: usize = 16;

/// The same, for a driver that has finished.
const LAST_CHUNKS_MAX: usize = 1_024;

/// The longest pause between two looks at the output of a quiet driver.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// How often to try to download the output of a finished driver.
pub(super) const TRIES: usize = 3;

/// The last word that Spark itself adds to the command of a driver's JVM.
const WRAPPER: &str = "\"org.apache.spark.deploy.worker.DriverWrapper\"";

/// The log files of one driver.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) web: &'a Web,
    /// The web address of the Spark worker.
    pub(super) worker: &'a str,
    pub(super) driver: &'a str,
}

/// A part of a log file.
#[derive(Debug, PartialEq, Eq)]
struct Chunk {
    text: String,
    /// The offset after the part.
    end: u64,
    /// The size of the file.
    size: u64,
}

impl Source<'_> {
    async fn read(self, file: &str, offset: u64, length: u64) -> Result<Chunk, Failure> {
        let Self { web, worker, driver } = self;
        let query = format!("driverId={driver}&logType={file}&offset={offset}&byteLength={length}");
        let response = web.send(&format!("{worker}/log/?{query}"), None).await?;
        web::check(&response)?;
        chunk(&response.text()).ok_or_else(|| Failure::permanent("unexpected response"))
    }

    /// Returns the JVM options from the launch record, which the Spark worker writes at the start
    /// of stderr before the driver exists. Returns `None` if there is no such record yet.
    pub(super) async fn launch_options(self) -> Result<Option<String>, Failure> {
        Ok(launch_options(&self.read("stderr", 0, CHUNK_BYTES).await?.text).map(str::to_owned))
    }

    /// Reads the next part. Spark decodes each part by itself, so a part must not end in the middle
    /// of a character.
    async fn next(self, file: &str, offset: u64) -> Result<Chunk, Failure> {
        let mut chunk = self.read(file, offset, CHUNK_BYTES).await?;
        for _ in 0..3 {
            if chunk.end == chunk.size || !chunk.text.ends_with(char::REPLACEMENT_CHARACTER) {
                break;
            }
            chunk = self.read(file, offset, chunk.end.saturating_sub(offset) + 1).await?;
        }
        Ok(chunk)
    }
}

/// Parses `==== Bytes START-END of SIZE of PATH ====` and the text after that line.
fn chunk(body: &str) -> Option<Chunk> {
    let (head, text) = body.split_once('\n')?;
    let mut parts = head.strip_prefix("==== Bytes ")?.split(" of ");
    let end = parts.next()?.split_once('-')?.1.parse().ok()?;
    let size = parts.next()?.parse().ok()?;
    // For a file that does not exist, the text is an error message.
    Some(Chunk { text: if size == 0 { String::new() } else { text.to_owned() }, end, size })
}

fn launch_options(stderr: &str) -> Option<&str> {
    Some(stderr.strip_prefix("Launch Command: ")?.split_once(WRAPPER)?.0)
}

/// Copies the output of a driver to the task log.
pub(super) struct DriverLog {
    /// The number of bytes that were copied from stdout and stderr.
    offsets: [u64; 2],
    pause: Duration,
    due_at: Instant,
}

impl DriverLog {
    pub(super) fn new() -> Self {
        Self { offsets: [0; 2], pause: Duration::ZERO, due_at: Instant::now() }
    }

    /// Copies new output of a running driver, if it is time. Returns a problem, if it tried.
    pub(super) async fn advance(
        &mut self,
        source: Source<'_>,
        context: &JobContext,
        downloads: &Semaphore,
    ) -> Option<Result<(), Failure>> {
        if Instant::now() < self.due_at {
            return None;
        }
        let _permit = downloads.try_acquire().ok()?;
        let before = self.offsets;
        let copied = self.copy(source, context, CHUNKS_MAX).await;
        let longer = (self.pause * 2).clamp(POLL_INTERVAL, PAUSE_MAX);
        self.pause = if self.offsets == before { longer } else { Duration::ZERO };
        self.due_at = Instant::now() + self.pause;
        Some(copied.map(drop))
    }

    /// Copies the remaining output of a finished driver. A problem becomes a note in the log.
    pub(super) async fn finish(
        &mut self,
        source: Source<'_>,
        context: &JobContext,
        downloads: &Semaphore,
    ) {
        let _permit = downloads.acquire().await;
        let mut problem = String::new();
        for _ in 0..TRIES {
            match self.copy(source, context, LAST_CHUNKS_MAX).await {
                Ok(true) => return,
                Ok(false) => return note_gap(context, "it is too large"),
                Err(failure) => problem = failure.message().to_owned(),
            }
            sleep(POLL_INTERVAL).await;
        }
        note_gap(context, &format!("{}: {problem}", source.worker));
    }

    /// Returns whether it reached the end of both files.
    async fn copy(
        &mut self,
        source: Source<'_>,
        context: &JobContext,
        chunks_max: usize,
    ) -> Result<bool, Failure> {
        let mut complete = 0;
        let files = [("stdout", Stream::Stdout), ("stderr", Stream::Stderr)];
        for ((file, stream), offset) in files.into_iter().zip(&mut self.offsets) {
            for _ in 0..chunks_max {
                let chunk = source.next(file, *offset).await?;
                if chunk.size < *offset {
                    return Err(Failure::permanent(format!("{file} was removed or truncated")));
                }
                context.log(stream, chunk.text.as_bytes());
                *offset = chunk.end;
                if chunk.end >= chunk.size {
                    complete += 1;
                    break;
                }
            }
        }
        Ok(complete == files.len())
    }
}

/// Records in the task log that output of the driver is missing.
pub(super) fn note_gap(context: &JobContext, reason: &str) {
    context.note(&format!(
        "could not copy all output of the driver, so `::output` lines may be missing: {reason}"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_read_without_their_header() {
        let read = chunk("==== Bytes 4-9 of 20 of /a of b/stdout ====\nab\ncd").unwrap();
        assert_eq!(read, Chunk { text: "ab\ncd".to_owned(), end: 9, size: 20 });
        let missing = chunk("==== Bytes 0-0 of 0 of /w/stdout ====\nError: invalid log directory");
        assert_eq!(missing.unwrap().text, "");
        assert_eq!(chunk("<html>\n"), None);
    }

    #[test]
    fn launch_record_excludes_text_from_the_application() {
        let stderr = format!("Launch Command: \"-Da=1\" {WRAPPER} \"-Db=2\"\n\"-Dc=3\" {WRAPPER}");
        assert_eq!(launch_options(&stderr), Some("\"-Da=1\" "));
        assert_eq!(launch_options(&format!("printed\n{stderr}")), None);
    }
}
