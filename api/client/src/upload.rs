//! A request body that is streamed from a file, and starts again for each try.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep_until};

/// A try fails if the server accepts no data for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// After the last byte, the server copies the file to its peers. It gets the idle timeout, plus the
/// time that the copy takes at this rate.
const REPLICATION_BYTES_PER_SECOND: u64 = 1024 * 1024;

const CHUNK_BYTES: u64 = 256 * 1024;

/// A file to send.
pub(crate) struct Upload {
    path: PathBuf,
    pub(crate) size: u64,
    progress: Box<dyn Fn(u64) + Send + Sync>,
    /// When the current try times out.
    deadline: Mutex<Instant>,
    read_error: Mutex<Option<io::Error>>,
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Upload {
    pub(crate) fn new(path: PathBuf, size: u64, progress: Box<dyn Fn(u64) + Send + Sync>) -> Self {
        let deadline = Mutex::new(Instant::now());
        Self { path, size, progress, deadline, read_error: Mutex::default() }
    }

    /// Returns the body for a new try.
    pub(crate) fn body(self: &Arc<Self>) -> reqwest::Body {
        self.advance(0);
        let next = |(upload, mut file, sent): (Arc<Self>, Option<File>, u64)| async move {
            if sent == upload.size {
                return Ok(None);
            }
            match upload.read(&mut file, sent).await {
                Ok(chunk) => {
                    let sent = sent + chunk.len() as u64;
                    upload.advance(sent);
                    Ok(Some((chunk, (upload, file, sent))))
                }
                Err(error) => {
                    let kind = error.kind();
                    *lock(&upload.read_error) = Some(error);
                    Err(io::Error::from(kind))
                }
            }
        };
        reqwest::Body::wrap_stream(stream::try_unfold((Arc::clone(self), None, 0), next))
    }

    async fn read(&self, file: &mut Option<File>, sent: u64) -> io::Result<Bytes> {
        let file = match file {
            Some(file) => file,
            None => file.insert(File::open(&self.path).await?),
        };
        let length =
            usize::try_from(CHUNK_BYTES.min(self.size - sent)).map_err(io::Error::other)?;
        let mut chunk = vec![0; length];
        file.read_exact(&mut chunk).await?;
        Ok(chunk.into())
    }

    fn advance(&self, sent: u64) {
        let replication = if sent == self.size { sent / REPLICATION_BYTES_PER_SECOND } else { 0 };
        *lock(&self.deadline) = Instant::now() + IDLE_TIMEOUT + Duration::from_secs(replication);
        (self.progress)(sent);
    }

    /// Runs a try. Returns `None` if it stops making progress.
    pub(crate) async fn unless_idle<T>(&self, attempt: impl Future<Output = T>) -> Option<T> {
        *lock(&self.deadline) = Instant::now() + IDLE_TIMEOUT;
        let idle = async {
            loop {
                let deadline = *lock(&self.deadline);
                if deadline <= Instant::now() {
                    return;
                }
                sleep_until(deadline).await;
            }
        };
        tokio::select! {
            outcome = attempt => Some(outcome),
            () = idle => None,
        }
    }

    /// Whether the file could not be read, so that another try is pointless.
    pub(crate) fn is_unreadable(&self) -> bool {
        lock(&self.read_error).is_some()
    }

    pub(crate) fn take_read_error(&self) -> Option<io::Error> {
        lock(&self.read_error).take()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
