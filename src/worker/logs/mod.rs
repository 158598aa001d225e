//! Task logs and artifacts: captured while an attempt runs, read by range, and removed by
//! retention.
//!
//! None of this data goes through the Raft log. A reader requests a range and can wait for it to be
//! written. Files are never read whole.

mod capture;
mod fetched;
mod last_error;
pub(crate) mod queue;
mod seal;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use quorate_model::{Attempt, AttemptFiles, Namespace, RunId, TaskId};
use quorate_runtime::output::local_copy::LocalCopy;
use quorate_runtime::output::manifest::Manifest;
use quorate_runtime::output::range;
use quorate_runtime::output::retention::{self, Part, RunDirectories};
use quorate_wire::read::{Chunk, READ_BYTES_MAX, READ_WAIT_MAX, Read, ReadError, ReadFrom};
use tokio::sync::{Notify, watch};

use crate::artifacts;
use crate::logs::queue::ReplicationQueue;
use crate::workspace::directory::{self, open_to_read};
use crate::workspace::{AttemptDir, run_directory};

pub(crate) use capture::{Capture, Checkpoints};
pub use capture::{LOG_BYTES_DEFAULT, LOG_BYTES_RANGE};
pub(crate) use fetched::FetchedSecrets;
pub(crate) use last_error::error_in;

/// A log that is being written.
#[derive(Debug)]
pub(crate) struct Follow {
    /// The size at which the log is cut.
    bytes_max: u64,
    bytes: AtomicU64,
    has_ended: AtomicBool,
    changed: Notify,
    /// A write has failed, so output is missing.
    has_failed: AtomicBool,
    sealed: OnceLock<AttemptFiles>,
    pub(crate) fetched: OnceLock<FetchedSecrets>,
}

#[cfg(test)]
impl Default for Follow {
    fn default() -> Self {
        Self::new(LOG_BYTES_DEFAULT)
    }
}

impl Follow {
    fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            bytes: 0.into(),
            has_ended: false.into(),
            changed: Notify::new(),
            has_failed: false.into(),
            sealed: OnceLock::new(),
            fetched: OnceLock::new(),
        }
    }

    fn grown(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Release);
        self.changed.notify_waiters();
    }

    fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Waits until the log is longer than `beyond` bytes or is complete.
    async fn beyond(&self, beyond: u64) {
        loop {
            let changed = self.changed.notified();
            let is_beyond = self.bytes.load(Ordering::Acquire) > beyond;
            if is_beyond || self.has_ended.load(Ordering::Acquire) {
                return;
            }
            changed.await;
        }
    }
}

/// The logs and artifacts of this worker's attempts.
#[derive(Debug)]
pub(crate) struct Logs {
    attempts: PathBuf,
    pub(crate) log_bytes_max: u64,
    running: Mutex<HashMap<(TaskId, Attempt), Arc<Follow>>>,
    /// Finished attempts that are not replicated yet.
    pub(super) uncopied: ReplicationQueue,
    /// The namespace of each run that has had a task here, while the cluster needs its files.
    pub(super) owners: watch::Sender<BTreeMap<RunId, Namespace>>,
    pub(super) sweep_soon: Arc<Notify>,
    /// The result of the last sweep.
    pub(super) usage: watch::Sender<BTreeMap<Namespace, retention::Usage>>,
}

impl RunDirectories for Logs {
    fn folder(&self) -> &Path {
        &self.attempts
    }

    fn is_in_use(&self, run: RunId) -> bool {
        self.with_running(|running| running.keys().any(|(task, _)| task.run == run))
    }

    fn owners(&self, needed: &BTreeSet<RunId>) -> BTreeMap<RunId, Namespace> {
        let running: BTreeSet<_> = self.with_running(|all| all.keys().map(|it| it.0.run).collect());
        self.owners
            .send_modify(|all| all.retain(|run, _| needed.contains(run) || running.contains(run)));
        self.owners.borrow().clone()
    }

    fn sweep_soon(&self) -> Arc<Notify> {
        Arc::clone(&self.sweep_soon)
    }

    fn note_usage(&self, usage: BTreeMap<Namespace, retention::Usage>) {
        self.usage.send_replace(usage);
    }

    fn remove_part(&self, run_directory: &Path, part: Part) -> io::Result<()> {
        directory::of_run(run_directory)?.try_for_each(|place| place.remove(part))
    }
}

impl Logs {
    /// Creates the log store in the directory `attempts`. Each log is cut at `log_bytes_max`.
    pub(crate) fn new(attempts: PathBuf, log_bytes_max: u64) -> Self {
        Self {
            attempts,
            log_bytes_max,
            running: Mutex::default(),
            uncopied: ReplicationQueue::default(),
            owners: watch::Sender::default(),
            sweep_soon: Arc::default(),
            usage: watch::Sender::default(),
        }
    }

    /// Marks an attempt as running or about to run, so that readers wait for its output.
    pub(crate) fn begin(&self, task: TaskId, attempt: Attempt) -> Arc<Follow> {
        let new = || Arc::new(Follow::new(self.log_bytes_max));
        self.with_running(|running| Arc::clone(running.entry((task, attempt)).or_insert_with(new)))
    }

    /// Marks an attempt's log as complete and queues the attempt for replication.
    /// Returns the checksums of its files, if they were sealed.
    pub(crate) fn end(&self, task: TaskId, attempt: Attempt) -> Option<AttemptFiles> {
        let follow = self.with_running(|running| running.remove(&(task, attempt)))?;
        follow.end();
        let has_left = self.place(task, attempt).exists();
        self.uncopied.add(task, attempt, has_left);
        follow.sealed.get().copied()
    }

    /// Returns whether an attempt is running or about to run.
    pub(super) fn is_running(&self, task: TaskId, attempt: Attempt) -> bool {
        self.with_running(|running| running.contains_key(&(task, attempt)))
    }

    /// Returns up to `max` finished attempts that have files and are not replicated.
    pub(super) fn uncopied_on_disk(&self, max: usize) -> io::Result<Vec<(TaskId, Attempt)>> {
        let left = directory::all(&self.attempts)?.filter(|&(task, attempt)| {
            !self.is_running(task, attempt) && !self.place(task, attempt).copied().exists()
        });
        Ok(left.take(max).collect())
    }

    /// Returns an attempt's directory.
    pub(super) fn place(&self, task: TaskId, attempt: Attempt) -> AttemptDir {
        AttemptDir::of(&self.attempts, task, attempt)
    }

    /// Reads a range of a log or an artifact.
    ///
    /// # Errors
    ///
    /// If the log or artifact does not exist or cannot be read.
    pub(crate) async fn read(&self, read: Read) -> Result<Chunk, ReadError> {
        let Read { task, attempt, artifact, from, bytes_max, wait, fetched } = read;
        let place = self.place(task, attempt);
        let follow = self.with_running(|running| running.get(&(task, attempt)).cloned());
        if !fetched.0.0.is_empty() {
            fetched::mask(follow.clone(), fetched.0).await.map_err(|error| {
                ReadError::Unavailable(format!("the worker cannot mask the secret: {error}"))
            })?;
        }
        if let (Some(follow), None) = (&follow, &artifact) {
            let beyond = if let ReadFrom::Offset(offset) = from { offset } else { 0 };
            let wait = Duration::from_millis(wait.0.min(READ_WAIT_MAX.0));
            // Read whatever is available, even after a timeout.
            let _ = tokio::time::timeout(wait, follow.beyond(beyond)).await;
        }
        // Check this before reading the file. The other order could mark a partial read as
        // complete.
        let is_complete = follow.is_none_or(|follow| follow.has_ended.load(Ordering::Acquire));
        let run = run_directory(&self.attempts, task.run);
        let find_and_read = move || {
            if let (Some(_), ReadFrom::Offset(offset)) =
                (Manifest::named(artifact.as_deref()), from)
            {
                return read_manifest(place, artifact.as_deref(), offset);
            }
            let is_kept = |part: Part| run.exists() && !part.marker(&run).exists();
            let path = match artifact {
                None => place.log(),
                Some(path) => artifacts::find(&place.artifacts(), &path).map_err(|reason| {
                    if is_kept(Part::Artifacts) {
                        ReadError::NotFound(format!("artifact {path:?} {reason}"))
                    } else {
                        not_kept("artifacts")
                    }
                })?,
            };
            let file = open_to_read(&path);
            match file.and_then(|file| range::read(&file, from, bytes_max, is_complete)) {
                Ok(chunk) => Ok(chunk),
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(ReadError::Unavailable(format!("cannot read the file: {error}")))
                }
                // An attempt that printed nothing left no file.
                Err(_) if !is_complete || is_kept(Part::Logs) => Ok(range::empty(is_complete)),
                Err(_) => Err(not_kept("logs")),
            }
        };
        let answer = tokio::task::spawn_blocking(find_and_read).await;
        answer.unwrap_or_else(|_| Err(ReadError::Unavailable("the worker is stopping".to_owned())))
    }

    fn with_running<T>(
        &self,
        change: impl FnOnce(&mut HashMap<(TaskId, Attempt), Arc<Follow>>) -> T,
    ) -> T {
        change(&mut self.running.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn read_manifest(place: AttemptDir, name: Option<&str>, offset: u64) -> Result<Chunk, ReadError> {
    match LocalCopy::Original(place).read(name, offset, READ_BYTES_MAX) {
        Ok(part) => Ok(Chunk { offset, bytes: part.bytes.into(), size: part.size, complete: true }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(not_kept("files")),
        Err(error) => Err(ReadError::Unavailable(format!("cannot read the file: {error}"))),
    }
}

fn not_kept(what: &str) -> ReadError {
    ReadError::NotFound(format!(
        "the worker no longer has the {what} of this run; they expire by age and by total size, \
         as `quorate retention` shows"
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_model::DurationMs;
    use uuid::Uuid;

    use super::*;

    fn task() -> TaskId {
        TaskId { run: RunId(Uuid::from_u128(7)), index: 3 }
    }

    fn read(from: ReadFrom, bytes_max: u32) -> Read {
        let (attempt, wait) = (Attempt(1), DurationMs(0));
        Read {
            task: task(),
            attempt,
            artifact: None,
            from,
            bytes_max,
            wait,
            fetched: Default::default(),
        }
    }

    struct Fixture {
        _dir: tempfile::TempDir,
        logs: Arc<Logs>,
        place: AttemptDir,
    }

    fn fixture(log: &str) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let place = AttemptDir::of(dir.path(), task(), Attempt(1));
        place.create().unwrap();
        fs::write(place.log(), log).unwrap();
        Fixture {
            logs: Arc::new(Logs::new(dir.path().to_owned(), LOG_BYTES_DEFAULT)),
            _dir: dir,
            place,
        }
    }

    async fn text(logs: &Logs, from: ReadFrom) -> (u64, String) {
        let chunk = logs.read(read(from, 1_000)).await.unwrap();
        assert!(chunk.complete);
        (chunk.offset, String::from_utf8(chunk.bytes).unwrap())
    }

    #[tokio::test]
    async fn reads_ranges() {
        let Fixture { logs, .. } = &fixture("one\ntwo\nthree\n");
        let chunk = logs.read(read(ReadFrom::Offset(4), 3)).await.unwrap();
        let expected = Chunk { offset: 4, bytes: b"two".to_vec(), size: 14, complete: true };
        assert_eq!(chunk, expected);
        assert_eq!(text(logs, ReadFrom::Offset(99)).await, (99, String::new()));
    }

    #[tokio::test]
    async fn reads_the_last_lines() {
        let Fixture { logs, .. } = &fixture("one\ntwo\nthree\n");
        assert_eq!(text(logs, ReadFrom::Tail(2)).await, (4, "two\nthree\n".into()));
        assert_eq!(text(logs, ReadFrom::Tail(99)).await, (0, "one\ntwo\nthree\n".into()));
        assert_eq!(text(logs, ReadFrom::Tail(0)).await, (14, String::new()));
        let long = "line\n".repeat(100_000);
        let Fixture { logs, .. } = &fixture(&long);
        let (offset, tail) = text(logs, ReadFrom::Tail(100)).await;
        assert_eq!((offset, tail.len()), (5 * 99_900, 500));
        let (offset, _) = text(logs, ReadFrom::Tail(20_000)).await;
        assert_eq!(offset, 5 * 80_000);
    }

    #[tokio::test]
    async fn follows_a_log_that_grows() {
        let Fixture { logs, place, .. } = &fixture("one\n");
        let follow = logs.begin(task(), Attempt(1));
        follow.grown(4);
        let mut wanted = read(ReadFrom::Offset(4), 1_000);
        wanted.wait = DurationMs(10_000);
        let waiting = tokio::spawn({
            let (logs, wanted) = (Arc::clone(logs), wanted.clone());
            async move { logs.read(wanted).await }
        });
        fs::write(place.log(), "one\ntwo\n").unwrap();
        follow.grown(8);
        let chunk = waiting.await.unwrap().unwrap();
        assert_eq!((chunk.bytes.as_slice(), chunk.complete), (b"two\n".as_slice(), false));

        wanted.from = ReadFrom::Offset(8);
        let waiting = tokio::spawn({
            let logs = Arc::clone(logs);
            async move { logs.read(wanted).await }
        });
        follow.end();
        logs.end(task(), Attempt(1));
        let chunk = waiting.await.unwrap().unwrap();
        assert_eq!((chunk.bytes.len(), chunk.complete), (0, true));
    }

    #[tokio::test]
    async fn a_log_that_does_not_grow_answers_in_time() {
        let Fixture { logs, .. } = &fixture("one\n");
        logs.begin(task(), Attempt(1)).grown(4);
        let mut wanted = read(ReadFrom::Offset(4), 1_000);
        wanted.wait = DurationMs(20);
        let chunk = logs.read(wanted).await.unwrap();
        assert_eq!((chunk.bytes.len(), chunk.complete), (0, false));
    }

    #[tokio::test]
    async fn distinguishes_an_empty_log_from_a_removed_one() {
        let Fixture { logs, place, .. } = &fixture("");
        fs::remove_dir_all(place.log().parent().unwrap()).unwrap();
        assert_eq!(text(logs, ReadFrom::Offset(0)).await, (0, String::new()));
        let mut other = read(ReadFrom::Offset(0), 10);
        other.task.run = RunId(Uuid::from_u128(8));
        assert!(matches!(logs.read(other).await, Err(ReadError::NotFound(_))));
    }

    #[tokio::test]
    async fn expired_log_is_not_reported_as_empty_and_artifacts_stay() {
        let Fixture { logs, place, .. } = &fixture("log");
        fs::create_dir(place.artifacts()).unwrap();
        fs::write(place.artifacts().join("a.csv"), "1,2").unwrap();
        let run = run_directory(logs.folder(), task().run);
        let expire = |part: Part| {
            fs::write(part.marker(&run), "").unwrap();
            logs.remove_part(&run, part).unwrap();
        };
        let log = read(ReadFrom::Offset(0), 100);
        let artifact = Read { artifact: Some("a.csv".to_owned()), ..log.clone() };
        expire(Part::Logs);
        assert_eq!(logs.read(log).await, Err(not_kept("logs")));
        assert_eq!(logs.read(artifact.clone()).await.unwrap().bytes, b"1,2");
        expire(Part::Artifacts);
        assert_eq!(logs.read(artifact).await, Err(not_kept("artifacts")));
    }

    #[tokio::test]
    async fn reads_only_files_inside_the_artifacts_directory() {
        let Fixture { logs, place, .. } = &fixture("log");
        fs::create_dir(place.artifacts()).unwrap();
        fs::write(place.artifacts().join("a.csv"), "1,2").unwrap();
        let of = |path: &str| {
            let wanted = read(ReadFrom::Offset(0), 100);
            logs.read(Read { artifact: Some(path.to_owned()), ..wanted })
        };
        assert_eq!(of("a.csv").await.unwrap().bytes, b"1,2");
        for path in ["../log", "/etc/passwd", "b.csv", "", "a.csv/../../log"] {
            assert!(matches!(of(path).await, Err(ReadError::NotFound(_))), "{path:?}");
        }
    }
}
