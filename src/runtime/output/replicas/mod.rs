//! Replicas of attempt logs and artifacts, stored on a node other than the worker's.
//!
//! ```text
//! copies/<run>/<task index>-<attempt>   a [pack] of the log and the artifacts
//!              nothing                  attempts with neither: task index and attempt, u32 LE
//!              needed                   empty marker: a later task takes artifacts of this run
//!              logs-expired             empty markers: retention has removed that part of the
//!              artifacts-expired        packs
//! ```
//! A worker pushes a copy when an attempt ends, regardless of the run's state. Like the originals,
//! copies are not fsynced. A copy damaged by a power failure is made again.
//!
//! The exception is an attempt whose artifacts a later task takes. Its copy is fsynced before the
//! attempt succeeds.

mod expiry;
pub mod pack;
mod part_writer;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_model::{Attempt, BundleId, Dispatch, RunId, TaskId, WorkerId};
use quorate_raft::codec::{self, Connection, Endpoint, FrameError, Service};
use quorate_raft::{DiskPressure, DiskUsage, platform};
use quorate_wire::read::{Chunk, Read};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::copies::CopyRequest;
use super::range;
use super::retention::Part;
use crate::protocol::project::{ArtifactId, FilePart};
use pack::{Pack, Piece};
pub use part_writer::PartWriter;

/// The connect timeout. It is short so that a down node does not delay trying others.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// The file that lists a run's attempts with no log and no artifacts.
const NOTHING: &str = "nothing";

/// The file that marks a run with durable copies.
const NEEDED: &str = "needed";

/// A durable copy is fsynced after this many bytes, which keeps the last fsync short and leaves the
/// disk free for the Raft log in between.
const UNSYNCED_BYTES_MAX: usize = 32 << 20;

/// A transfer counts as abandoned after this long without a piece.
const PIECE_GAP_MAX: Duration = Duration::from_secs(10);

/// A request of [`Service::Files`]. Each gets one response, of the type named on its variant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FileRequest {
    /// Asks the leader to read from the worker that has the file. `Result<Chunk, ReadError>`.
    Original {
        /// The worker that ran the attempt.
        worker: WorkerId,
        /// The file and range to read.
        read: Read,
    },
    /// Reads from a copy on the receiving node. `Option<Chunk>`.
    Copy(Read),
    /// Lists the nodes, so that a worker can pick one for a copy. `Vec<Neighbour>`.
    Neighbours,
    /// Stores the next piece of a copy. `Result<(), String>`.
    Keep {
        /// The task.
        task: TaskId,
        /// The attempt.
        attempt: Attempt,
        /// The piece, which follows the earlier ones on this connection.
        piece: Piece,
    },
    /// Records that these attempts produced no log and no artifacts. `Result<(), String>`.
    KeepNothing {
        /// The run.
        run: RunId,
        /// Pairs of task index and attempt.
        attempts: Vec<(u32, Attempt)>,
    },
    /// A request about project files.
    #[serde(serialize_with = "quorate_model::format::since::<2, _, _>")]
    Project(ProjectRequest),
    /// Asks which of these runs' files may be removed. `Result<Verdicts, String>`.
    #[serde(serialize_with = "quorate_model::format::since::<2, _, _>")]
    Retention(Vec<RunId>),
    /// A request of a node about verified copies.
    #[serde(serialize_with = "quorate_model::format::since::<3, _, _>")]
    Copies(CopyRequest),
}

/// A request about bundles or inputs. Any node answers it.
///
/// `ReadError::NotFound` is permanent. After `ReadError::Unavailable`, try again or ask another
/// node. Wait up to [`PROJECT_ANSWER_MAX`] for a response, and send the requests for one file on
/// one connection, because the node keeps the file open.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ProjectRequest {
    /// Reads a range of a bundle. The node first fetches the bundle if its own copy is missing or
    /// corrupt. `Result<FilePart, ReadError>`.
    Bundle { id: BundleId, offset: u64 },
    /// Lists the input files of a running attempt. `Result<Vec<InputFile>, ReadError>`.
    Inputs(Dispatch),
    /// Reads a range of an artifact from a copy on any node, or else from the worker that produced
    /// it. `Result<FilePart, ReadError>`.
    Artifact { artifact: ArtifactId, offset: u64 },
    /// Like [`FileRequest::Keep`], but the copy is fsynced before the last piece is acknowledged.
    /// `Result<(), String>`.
    KeepDurable { task: TaskId, attempt: Attempt, piece: Piece },
    /// Reads a range of an artifact from a copy on the receiving node. `Option<FilePart>`.
    ArtifactCopy { artifact: ArtifactId, offset: u64 },
    /// Reads a range of a bundle from the receiving node's own disk.
    /// `Result<FilePart, ReadError>`.
    BundleCopy { id: BundleId, offset: u64 },
    /// Asks whether the receiving node has an intact copy of a bundle. If so, the node keeps it for
    /// at least as long as a new upload. `bool`.
    ClaimBundle(BundleId),
    /// Stores the next piece of a bundle. The response to the last piece confirms that the bundle
    /// is verified and fsynced. `Result<(), String>`.
    KeepBundle { id: BundleId, piece: Piece },
    /// Asks for the id of the receiving node. `u64`.
    NodeId,
    /// Reads the `::resume` lines for a running attempt. Needs format 3.
    /// `Result<Vec<u8>, ReadError>`.
    Resume(Dispatch),
}

/// The response timeout of a [`ProjectRequest`]. The node may have to fetch or fsync a large file.
pub const PROJECT_ANSWER_MAX: Duration = Duration::from_secs(120);

/// A node that can store copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The node id.
    pub node: u64,
    /// The node's address.
    pub address: String,
}

/// A connection to a node's file service.
pub type FileConnection = Connection<Box<dyn platform::Stream>>;

/// Connects to a node's file service.
///
/// # Errors
///
/// Fails if the connection times out or is refused.
pub async fn connect(address: &str, own: &Endpoint) -> Result<FileConnection, FrameError> {
    codec::dial(address, own, Service::Files, CONNECT_MAX).await
}

/// Sends a request and waits up to `timeout` for the response.
///
/// # Errors
///
/// Fails if no response arrives in time. The connection must then be discarded.
pub async fn ask<T: DeserializeOwned>(
    connection: &mut FileConnection,
    request: &FileRequest,
    timeout: Duration,
) -> Result<T, FrameError> {
    let exchange = async {
        connection.writer.send(request).await?;
        connection.reader.next().await?.ok_or(FrameError::Torn)
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| FrameError::Late(timeout))?
}

/// The copies stored on this node.
#[derive(Debug)]
pub struct ReplicaStore {
    folder: PathBuf,
    /// When each partly received copy got its last piece.
    arriving: Mutex<BTreeMap<(TaskId, Attempt), Instant>>,
    /// Held while a pack is replaced, because a repair merges its part with the existing pack.
    installing: Mutex<()>,
}

/// A partly received copy. Dropping it deletes the partial file.
#[derive(Debug)]
pub struct Incoming {
    task: TaskId,
    attempt: Attempt,
    file: NamedTempFile,
    /// The number of bytes written since the last fsync.
    unsynced: usize,
}

/// Whether a copy must survive a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Durability {
    BestEffort,
    Fsynced,
}

impl ReplicaStore {
    /// Opens the store in `folder`, creating the directory if needed.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn open(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&folder)?;
        Ok(Self { folder, arriving: Mutex::default(), installing: Mutex::default() })
    }

    fn run(&self, run: RunId) -> PathBuf {
        self.folder.join(run.to_string())
    }

    /// Whether a worker is sending its copy of an attempt.
    pub(super) fn is_arriving(&self, task: TaskId, attempt: Attempt) -> bool {
        let arriving = self.arriving.lock().unwrap_or_else(PoisonError::into_inner);
        arriving.get(&(task, attempt)).is_some_and(|at| at.elapsed() < PIECE_GAP_MAX)
    }

    pub(super) fn pack(&self, task: TaskId, attempt: Attempt) -> PathBuf {
        self.run(task.run).join(format!("{}-{}", task.index, attempt.0))
    }

    /// Stores a piece of a copy. `incoming` holds what this connection has sent so far.
    ///
    /// # Errors
    ///
    /// Returns a human-readable reason. The sender must then restart the copy, here or elsewhere.
    pub async fn keep(
        self: &Arc<Self>,
        incoming: &mut Option<Incoming>,
        task: TaskId,
        attempt: Attempt,
        piece: Piece,
    ) -> Result<(), String> {
        self.receive(incoming, (task, attempt), piece, Durability::BestEffort).await
    }

    /// Like [`keep`](Self::keep), but the copy is on disk when the last piece returns.
    ///
    /// # Errors
    ///
    /// As for [`keep`](Self::keep).
    pub async fn keep_durable(
        self: &Arc<Self>,
        incoming: &mut Option<Incoming>,
        task: TaskId,
        attempt: Attempt,
        piece: Piece,
    ) -> Result<(), String> {
        self.receive(incoming, (task, attempt), piece, Durability::Fsynced).await
    }

    async fn receive(
        self: &Arc<Self>,
        incoming: &mut Option<Incoming>,
        (task, attempt): (TaskId, Attempt),
        piece: Piece,
        durability: Durability,
    ) -> Result<(), String> {
        let (copies, begun) = (Arc::clone(self), incoming.take());
        let begun = begun.filter(|begun| (begun.task, begun.attempt) == (task, attempt));
        let kept = platform::blocking(move || {
            copies.check_disk_space(durability)?;
            let appended = copies.append(begun, (task, attempt), &piece, durability);
            appended.map_err(|error| format!("could not write the copy: {error}"))
        });
        *incoming = kept.await.map_err(|error| error.to_string())??;
        let mut arriving = self.arriving.lock().unwrap_or_else(PoisonError::into_inner);
        arriving.retain(|key, at| *key != (task, attempt) && at.elapsed() < PIECE_GAP_MAX);
        arriving.extend(incoming.as_ref().map(|_| ((task, attempt), Instant::now())));
        Ok(())
    }

    /// Appends a piece. Returns the partial copy if more pieces are expected.
    fn append(
        &self,
        begun: Option<Incoming>,
        (task, attempt): (TaskId, Attempt),
        piece: &Piece,
        durability: Durability,
    ) -> io::Result<Option<Incoming>> {
        let run = self.run(task.run);
        let mut incoming = match begun {
            Some(begun) => begun,
            None => {
                fs::create_dir_all(&run)?;
                Incoming { task, attempt, file: NamedTempFile::new_in(&run)?, unsynced: 0 }
            }
        };
        incoming.file.write_all(&piece.bytes)?;
        incoming.unsynced += piece.bytes.len();
        // A copy that is sent again must not replace a durable one with a weaker one.
        let is_durable = durability == Durability::Fsynced
            || (piece.is_last && run.join(NEEDED).exists() && self.pack(task, attempt).exists());
        if is_durable && (piece.is_last || incoming.unsynced >= UNSYNCED_BYTES_MAX) {
            incoming.file.as_file().sync_data()?;
            incoming.unsynced = 0;
        }
        if !piece.is_last {
            return Ok(Some(incoming));
        }
        let new = Pack::open(incoming.file.reopen()?)?;
        let _turn = self.installing.lock().unwrap_or_else(PoisonError::into_inner);
        // A worker that has lost power may send an attempt again, from damaged originals.
        let size = |pack: &Pack, part| pack.list(part).iter().map(|(_, size)| size).sum::<u64>();
        let has_all = |old| Part::ALL.into_iter().all(|part| size(&old, part) >= size(&new, part));
        if durability == Durability::BestEffort
            && File::open(self.pack(task, attempt)).and_then(Pack::open).is_ok_and(has_all)
        {
            return Ok(None);
        }
        if is_durable {
            File::create(run.join(NEEDED))?;
        }
        incoming.file.persist(self.pack(task, attempt))?;
        if is_durable {
            let mut folders = run.ancestors().take(3).filter(|folder| *folder != Path::new(""));
            folders.try_for_each(|folder| File::open(folder)?.sync_all())?;
        }
        Ok(None)
    }

    /// Refuses ordinary copies as soon as disk space is low, since they are the least important
    /// data. A running task waits for a durable copy, so that is accepted until the disk is full.
    fn check_disk_space(&self, durability: Durability) -> Result<(), String> {
        // The folder may have been deleted.
        let again = |_| fs::create_dir(&self.folder).and_then(|()| DiskUsage::of(&self.folder));
        let usage =
            DiskUsage::of(&self.folder).or_else(again).map_err(|error| error.to_string())?;
        match usage.pressure(DiskPressure::Ample) {
            DiskPressure::Ample => Ok(()),
            DiskPressure::Low if durability == Durability::Fsynced => Ok(()),
            DiskPressure::Low | DiskPressure::Full => {
                Err("this node is low on disk space".to_owned())
            }
        }
    }

    /// Records attempts that produced no log and no artifacts.
    ///
    /// # Errors
    ///
    /// Returns a human-readable reason.
    pub async fn record_empty(
        self: &Arc<Self>,
        run: RunId,
        attempts: Vec<(u32, Attempt)>,
    ) -> Result<(), String> {
        let copies = Arc::clone(self);
        let note = move || -> io::Result<()> {
            let folder = copies.run(run);
            fs::create_dir_all(&folder)?;
            let records: Vec<u8> =
                attempts.into_iter().flat_map(|(index, attempt)| record(index, attempt)).collect();
            let path = folder.join(NOTHING);
            File::options().append(true).create(true).open(path)?.write_all(&records)
        };
        self.check_disk_space(Durability::BestEffort)?;
        let noted = platform::blocking(note).await.map_err(|error| error.to_string())?;
        noted.map_err(|error| error.to_string())
    }

    /// Reads a range of a copy. Returns `None` if this node has no readable copy.
    pub async fn read(self: &Arc<Self>, read: Read) -> Option<Chunk> {
        let copies = Arc::clone(self);
        let found = platform::blocking(move || {
            copies.find(&read).unwrap_or_else(|error| {
                tracing::warn!(
                    task = %read.task, %error,
                    "could not read the copy of a task's log or artifact"
                );
                None
            })
        });
        found.await.ok().flatten()
    }

    /// Reads a part of an artifact. Returns `None` if this node has no readable copy.
    pub async fn read_artifact(&self, artifact: &ArtifactId, offset: u64) -> Option<FilePart> {
        let (pack, path) = (self.pack(artifact.task, artifact.attempt), artifact.path.clone());
        let read = platform::blocking(move || {
            let pack = Pack::open(File::open(pack)?)?;
            pack.find(Some(&path)).map(|found| range::read_part(&found, offset)).transpose()
        });
        read.await.ok()?.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                let task = artifact.task;
                tracing::warn!(%task, %error, "could not read the copy of an artifact");
            }
            None
        })
    }

    fn find(&self, read: &Read) -> io::Result<Option<Chunk>> {
        // An expired log must not be reported as empty.
        if read.artifact.is_none() && Part::Logs.marker(&self.run(read.task.run)).exists() {
            let file = File::open(self.pack(read.task, read.attempt));
            if !file.and_then(Pack::open).is_ok_and(|pack| pack.has(Part::Logs)) {
                return Ok(None);
            }
        }
        let file = match File::open(self.pack(read.task, read.attempt)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let is_known = read.artifact.is_none() && self.is_recorded_empty(read)?;
                return Ok(is_known.then(|| range::empty(true)));
            }
            Err(error) => return Err(error),
        };
        let pack = Pack::open(file)?;
        match pack.find(read.artifact.as_deref()) {
            Some(found) => range::read(&found, read.from, read.bytes_max, true).map(Some),
            // The attempt produced artifacts but no log.
            None => Ok(read.artifact.is_none().then(|| range::empty(true))),
        }
    }

    fn is_recorded_empty(&self, read: &Read) -> io::Result<bool> {
        match fs::read(self.run(read.task.run).join(NOTHING)) {
            Ok(records) => {
                let wanted = record(read.task.index, read.attempt);
                Ok(records.chunks_exact(wanted.len()).any(|one| one == wanted))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn record(index: u32, attempt: Attempt) -> [u8; 8] {
    let [i0, i1, i2, i3] = index.to_le_bytes();
    let [a0, a1, a2, a3] = attempt.0.to_le_bytes();
    [i0, i1, i2, i3, a0, a1, a2, a3]
}

#[cfg(test)]
mod tests {
    use quorate_model::DurationMs;
    use quorate_wire::read::ReadFrom;
    use uuid::Uuid;

    use super::pack::Packer;
    use super::*;

    fn task(index: u32) -> TaskId {
        TaskId { run: RunId(Uuid::from_u128(7)), index }
    }

    fn read(task: TaskId, artifact: Option<&str>) -> Read {
        let (attempt, artifact) = (Attempt(1), artifact.map(str::to_owned));
        let (from, bytes_max, wait) = (ReadFrom::Offset(0), 1_000, DurationMs(0));
        Read { task, attempt, artifact, from, bytes_max, wait, fetched: Default::default() }
    }

    fn store() -> (tempfile::TempDir, Arc<ReplicaStore>) {
        let dir = tempfile::tempdir().unwrap();
        let copies = Arc::new(ReplicaStore::open(dir.path().join("copies")).unwrap());
        (dir, copies)
    }

    /// Builds a single-piece pack with a log or an artifact.
    fn piece(dir: &Path, path: Option<&str>, text: &str) -> Piece {
        let file = dir.join("file");
        fs::write(&file, text).unwrap();
        let files = vec![(path.map(str::to_owned), file)];
        Packer::new(files, |path| File::open(path)).next().unwrap()
    }

    #[tokio::test]
    async fn reads_only_the_copies_that_were_stored() {
        let (dir, copies) = store();
        let (log, file) = (piece(dir.path(), None, "log"), piece(dir.path(), Some("a.csv"), "1,2"));
        copies.keep(&mut None, task(1), Attempt(1), log).await.unwrap();
        copies.keep(&mut None, task(2), Attempt(1), file).await.unwrap();
        copies.record_empty(task(3).run, vec![(3, Attempt(1)), (4, Attempt(2))]).await.unwrap();
        let found = async |task, artifact| {
            let chunk = copies.read(read(task, artifact)).await?;
            assert!(chunk.complete);
            Some(String::from_utf8(chunk.bytes).unwrap())
        };
        assert_eq!(found(task(1), None).await.as_deref(), Some("log"));
        assert_eq!(found(task(1), Some("a.csv")).await, None);
        assert_eq!(found(task(2), Some("a.csv")).await.as_deref(), Some("1,2"));
        for silent in [task(2), task(3)] {
            assert_eq!(found(silent, None).await.as_deref(), Some(""), "{silent}");
        }
        assert_eq!(found(task(3), Some("a.csv")).await, None);
        assert_eq!(
            found(task(4), None).await,
            None,
            "only attempt 2 of this task was recorded as empty"
        );
    }

    #[tokio::test]
    async fn copy_that_is_sent_again_replaces_only_a_shorter_one() {
        let (dir, copies) = store();
        for (sent, kept) in [("one", "one"), ("o", "one"), ("onX", "one"), ("one two", "one two")] {
            let piece = piece(dir.path(), None, sent);
            copies.keep(&mut None, task(1), Attempt(1), piece).await.unwrap();
            assert_eq!(copies.read(read(task(1), None)).await.unwrap().bytes, kept.as_bytes());
        }
    }

    #[tokio::test]
    async fn durable_copy_is_marked_and_readable() {
        let (dir, copies) = store();
        let (run, file) = (task(1).run, piece(dir.path(), Some("a.csv"), "1,2"));
        copies.keep(&mut None, task(1), Attempt(1), file.clone()).await.unwrap();
        assert!(!copies.run(run).join(NEEDED).exists(), "an ordinary copy is not marked");
        copies.keep_durable(&mut None, task(2), Attempt(1), file).await.unwrap();
        let (attempt, worker, path) = (Attempt(1), WorkerId(1), "a.csv".to_owned());
        let part =
            copies.read_artifact(&ArtifactId { task: task(2), attempt, worker, path }, 1).await;
        assert_eq!(part, Some(FilePart { bytes: ",2".into(), size: 3 }));
        assert!(copies.run(run).join(NEEDED).exists());
    }

    #[tokio::test]
    async fn copy_is_visible_only_when_complete() {
        let (dir, copies) = store();
        let Piece { bytes, .. } = piece(dir.path(), None, "log");
        let half = bytes.len() / 2;
        let first = Piece { bytes: bytes.slice(..half), is_last: false };
        let rest = Piece { bytes: bytes.slice(half..), is_last: true };
        let (mut incoming, attempt) = (None, Attempt(1));
        copies.keep(&mut incoming, task(1), attempt, first.clone()).await.unwrap();
        assert_eq!(copies.read(read(task(1), None)).await, None);
        // A piece without the start of its pack is rejected and leaves no file behind.
        let refusal = copies.keep(&mut None, task(1), attempt, rest.clone()).await.unwrap_err();
        assert!(refusal.contains("damaged"), "{refusal}");
        copies.keep(&mut incoming, task(1), attempt, rest).await.unwrap();
        assert!(copies.read(read(task(1), None)).await.is_some());
        copies.keep(&mut incoming, task(2), attempt, first).await.unwrap();
        drop(incoming);
        assert_eq!(fs::read_dir(copies.run(task(1).run)).unwrap().count(), 1);
    }
}
