//! The node's identity file, and the checks that its log has not been rolled back.
//!
//! A Raft node that forgets a vote or an acknowledged entry can cause split brain. So a data
//! directory that was emptied, swapped or restored from an old copy must not start under its old
//! id. Two values detect this without an extra fsync per write:
//!
//! - The *incarnation* counts starts. It is written to the log first and then to this file. A log
//!   older than the last start is rejected, and so is an identity older than the log.
//! - The *floor* is an index that was committed and durable on this node. It rises at the end of
//!   each segment, when segments are deleted, and at shutdown. A log that ends below it is
//!   rejected.
//!
//! These checks cannot detect a whole directory restored together with its identity, because its
//! parts are consistent. The other nodes detect that (`peers.rs`). Never back up a node by copying
//! its data directory.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_model::FormatVersion;

use crate::platform::cluster_id::ClusterId;
use crate::platform::disk::{Directory, Disk};
use crate::store::health::{Storage, forbid_retry};
use crate::store::wal::Owner;

const FILE: &str = "identity";
const LOCK_FILE: &str = "lock";
/// If any of these directories has content, a missing identity file means data loss.
const STATE_DIRECTORIES: [&str; 3] = ["wal", "snapshots", "history"];

/// The advice in errors for a node that can no longer prove it has what it acknowledged.
pub(crate) const REJOIN_ADVICE: &str = "move this data directory aside and join the cluster as \
    a new node, or restore a backup if this was the only node";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file operation failed.
    #[error("{action} {} failed", path.display())]
    Io {
        /// The operation, such as `reading`.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Another process has the data directory open.
    #[error(
        "another process{} is using {}; stop it, or use a different data directory",
        holder, path.display()
    )]
    Locked {
        /// The data directory.
        path: PathBuf,
        /// The lock holder, if known, formatted as ` (process 4711)`.
        holder: String,
    },
    /// The directory already has an identity file.
    #[error("{} exists: the directory already contains a node; start that node, or choose an empty \
     directory", path.display())]
    Exists {
        /// The identity file.
        path: PathBuf,
    },
    /// The directory has node data but no identity file.
    #[error(
        "{} is missing, but {} is not empty; if the file was moved, put it back; otherwise \
         {REJOIN_ADVICE}",
        path.display(), beside.display()
    )]
    Missing {
        /// The missing identity file.
        path: PathBuf,
        /// The directory that has data.
        beside: PathBuf,
    },
    /// The identity file is corrupt.
    #[error("{} is corrupt: {what}; {REJOIN_ADVICE}", path.display())]
    Broken {
        /// The identity file.
        path: PathBuf,
        /// A description of the defect.
        what: &'static str,
    },
    /// A newer release has written to the data directory.
    #[error(
        "{} holds data in format {format}, but this release supports only up to format {}; start \
         the node with a newer release (the data was not changed)",
        path.display(), FormatVersion::LATEST
    )]
    Newer {
        /// The data directory.
        path: PathBuf,
        /// Its format.
        format: FormatVersion,
    },
    /// The log is missing or empty.
    #[error(
        "this node had a log, but {} is missing or empty; if it was moved, put it back; \
         otherwise {REJOIN_ADVICE}",
        path.display()
    )]
    LogMissing {
        /// The directory of the log.
        path: PathBuf,
    },
    /// The log is older than the node's last start.
    #[error(
        "the log is from start number {log} of this node, but the last start was number \
         {identity}: the log was emptied or replaced with an old copy, so acknowledged entries \
         are lost; if you have the latest log, put it back; otherwise {REJOIN_ADVICE}"
    )]
    LogOlder {
        /// The incarnation recorded in the log.
        log: u64,
        /// The incarnation recorded in the identity file.
        identity: u64,
    },
    /// The identity file is older than the log.
    #[error(
        "the identity file is from start number {identity} of this node, but the log is from \
         start number {log}: the identity file was replaced with an old copy, so the log cannot \
         be verified; if you have the latest identity file, put it back; otherwise {REJOIN_ADVICE}"
    )]
    IdentityOlder {
        /// The incarnation recorded in the identity file.
        identity: u64,
        /// The incarnation recorded in the log.
        log: u64,
    },
    /// The log has lost committed entries.
    #[error(
        "the log ends {}, but entry {floor} was committed and durable, so entries are lost; \
         {REJOIN_ADVICE}",
        last.map_or_else(|| "before its first entry".to_owned(), |last| format!("at entry {last}"))
    )]
    BelowFloor {
        /// The last index in the log.
        last: Option<u64>,
        /// The index that the log must reach.
        floor: u64,
    },
}

/// A node's identity. Clones share it, and each keeps the data directory locked.
#[derive(Clone, Debug)]
pub struct Identity {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    /// A handle to `dir`, for writing the identity file.
    disk: Directory,
    storage: Storage,
    /// Holds the lock while it is open.
    _lock: File,
    record: Mutex<Record>,
}

/// The contents of the identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    /// The newest format in the data directory. An older release refuses to open it.
    format: FormatVersion,
    cluster: ClusterId,
    node: u64,
    /// 0 until the log has been opened for the first time.
    incarnation: u64,
    floor: Option<u64>,
}

impl Identity {
    /// Opens the identity in the data directory `dir`. Returns `None` if `dir` never held a node.
    ///
    /// # Errors
    ///
    /// See [`IdentityError`].
    pub fn open(dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = dir.join(FILE);
        if !dir.is_dir() {
            return Ok(None);
        }
        let lock = lock(dir)?;
        let disk = directory(dir)?;
        match read(&disk)? {
            Some(record) => Ok(Some(Self::new(dir, disk, lock, record))),
            None => match nonempty_state_directory(dir)? {
                Some(beside) => Err(IdentityError::Missing { path, beside }),
                None => Ok(None),
            },
        }
    }

    /// Makes `dir` the data directory of a new node. `node` must be an id that no node of the
    /// cluster has ever had.
    ///
    /// # Errors
    ///
    /// See [`IdentityError`]. In particular, fails if `dir` holds or has held a node.
    pub fn create(dir: &Path, cluster: ClusterId, node: u64) -> Result<Self, IdentityError> {
        let disk = directory(dir)?;
        let lock = lock(dir)?;
        let path = dir.join(FILE);
        if path.exists() {
            return Err(IdentityError::Exists { path });
        }
        if let Some(beside) = nonempty_state_directory(dir)? {
            return Err(IdentityError::Missing { path, beside });
        }
        let record =
            Record { format: FormatVersion::V1, cluster, node, incarnation: 0, floor: None };
        write(&disk, &record)?;
        Ok(Self::new(dir, disk, lock, record))
    }

    fn new(dir: &Path, disk: Directory, lock: File, record: Record) -> Self {
        let (dir, storage) = (dir.to_owned(), Storage::new(dir));
        let record = Mutex::new(record);
        Self { shared: Arc::new(Shared { dir, disk, storage, _lock: lock, record }) }
    }

    /// The health of the disk under the data directory.
    pub(crate) fn storage(&self) -> &Storage {
        &self.shared.storage
    }

    /// The data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// The id of the node's cluster, which never changes.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.record().cluster
    }

    /// The id of the node, which never changes.
    #[must_use]
    pub fn node(&self) -> u64 {
        self.record().node
    }

    /// How many times the node has started. Includes this start once the log is open.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.record().incarnation
    }

    /// The index that the log must reach.
    #[must_use]
    pub fn floor(&self) -> Option<u64> {
        self.record().floor
    }

    /// Requires the log to reach `index` from now on. A lower index has no effect.
    ///
    /// The entry must be committed and durable on this node, because an uncommitted entry can
    /// legitimately be truncated. This takes two fsyncs, so it is not called for every entry: the
    /// log calls it at segment boundaries, and a snapshot writer may too.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error. The node must then stop.
    pub fn raise_floor(&self, index: u64) -> Result<(), IdentityError> {
        self.change(|record| record.floor = record.floor.max(Some(index)))
    }

    /// A handle that records the format of the data directory without keeping it locked.
    pub(crate) fn format_marker(&self) -> FormatMarker {
        FormatMarker(Arc::downgrade(&self.shared))
    }

    /// Records that the log has been opened again.
    pub(crate) fn begin_incarnation(&self) -> Result<(), IdentityError> {
        self.change(|record| record.incarnation += 1)
    }

    /// Whether the log was never opened.
    pub(crate) fn is_new(&self) -> bool {
        self.incarnation() == 0
    }

    pub(crate) fn owner(&self) -> Owner {
        Owner { cluster: self.cluster(), node: self.node() }
    }

    /// Checks that the log is this node's newest. `log` is its incarnation, `last` its last index.
    pub(crate) fn check_log(&self, log: u64, last: Option<u64>) -> Result<(), IdentityError> {
        let Record { incarnation: identity, floor, .. } = *self.record();
        if log < identity {
            return Err(IdentityError::LogOlder { log, identity });
        }
        // The log is one ahead after a crash between the two writes of a start.
        if log > identity + 1 {
            return Err(IdentityError::IdentityOlder { identity, log });
        }
        match floor {
            Some(floor) if last < Some(floor) => Err(IdentityError::BelowFloor { last, floor }),
            Some(_) | None => Ok(()),
        }
    }

    /// Updates the record durably: on disk first, then in memory.
    fn change(&self, change: impl FnOnce(&mut Record)) -> Result<(), IdentityError> {
        let mut record = self.record();
        let mut changed = *record;
        change(&mut changed);
        if changed != *record {
            write(&self.shared.disk, &changed)?;
            *record = changed;
        }
        Ok(())
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.shared.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records the format of a data directory in its identity file.
#[derive(Debug, Default)]
pub(crate) struct FormatMarker(Weak<Shared>);

impl FormatMarker {
    /// Raises the recorded format atomically. Does nothing once the node has stopped.
    pub(crate) fn raise(&self, format: FormatVersion) -> io::Result<()> {
        let Some(shared) = self.0.upgrade() else { return Ok(()) };
        Ok(Identity { shared }.change(|record| record.format = record.format.max(format))?)
    }
}

/// Locks the data directory until the file is closed or the process dies.
pub(crate) fn lock(dir: &Path) -> Result<File, IdentityError> {
    let path = dir.join(LOCK_FILE);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let failed = |source| IdentityError::Io { action: "locking", path: path.clone(), source };
    let mut file = options.open(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => {
            let process = format!("{}\n", std::process::id());
            file.set_len(0).and_then(|()| file.write_all(process.as_bytes())).map_err(failed)?;
            Ok(file)
        }
        Err(TryLockError::WouldBlock) => {
            let mut process = String::new();
            let has_pid = file.read_to_string(&mut process).is_ok() && !process.trim().is_empty();
            let holder =
                if has_pid { format!(" (process {})", process.trim()) } else { String::new() };
            Err(IdentityError::Locked { path: dir.to_owned(), holder })
        }
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

/// The first state directory that is not empty.
fn nonempty_state_directory(dir: &Path) -> Result<Option<PathBuf>, IdentityError> {
    for name in STATE_DIRECTORIES {
        let path = dir.join(name);
        match fs::read_dir(&path) {
            Ok(mut entries) => {
                if entries.next().is_some() {
                    return Ok(Some(path));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(IdentityError::Io { action: "listing", path, source }),
        }
    }
    Ok(None)
}

fn directory(dir: &Path) -> Result<Directory, IdentityError> {
    let failed = |source| IdentityError::Io { action: "creating", path: dir.to_owned(), source };
    Directory::open(dir).map_err(failed)
}

/// Reads the identity file, if it exists.
fn read(disk: &dyn Disk) -> Result<Option<Record>, IdentityError> {
    let path = disk.path(FILE);
    let bytes = match disk.open(FILE).and_then(|file| file.read_all()) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(IdentityError::Io { action: "reading", path, source }),
    };
    let text = String::from_utf8(bytes).map_err(|_| "not valid UTF-8");
    if let Some(format) = text.as_deref().ok().and_then(newer_format) {
        let path = path.parent().unwrap_or(&path).to_owned();
        return Err(IdentityError::Newer { path, format });
    }
    let record = text.and_then(|text| Record::parse(&text));
    record.map(Some).map_err(|what| IdentityError::Broken { path, what })
}

/// The format of an intact identity file from a newer release, whatever other lines it has.
fn newer_format(text: &str) -> Option<FormatVersion> {
    let format =
        FormatVersion(text.lines().next()?.strip_prefix("quorate identity ")?.parse().ok()?);
    let (body, _) = text.rsplit_once("crc32c ")?;
    (format > FormatVersion::LATEST && seal(body.to_owned()) == text).then_some(format)
}

fn write(disk: &dyn Disk, record: &Record) -> Result<(), IdentityError> {
    replace_file(disk, FILE, &record.render()).map_err(|source| IdentityError::Io {
        action: "writing",
        path: disk.path(FILE),
        source,
    })
}

/// Replaces a small file atomically: a crash leaves the old or the new content.
pub(crate) fn replace_file(disk: &dyn Disk, name: &str, text: &str) -> io::Result<()> {
    let temporary = format!("{name}.new");
    match disk.delete(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let file = disk.create(&temporary)?;
    file.write_at(0, text.as_bytes())?;
    forbid_retry(file.sync())?;
    disk.rename(&temporary, name)?;
    forbid_retry(disk.sync_directory())
}

/// Appends a line with the checksum of `text`.
pub(crate) fn seal(mut text: String) -> String {
    let crc = crc32c::crc32c(text.as_bytes());
    writeln!(text, "crc32c {crc:08x}").expect("writing to a String cannot fail");
    text
}

/// Preserves the error kind, so that a full disk is not mistaken for a failed one.
impl From<IdentityError> for io::Error {
    fn from(error: IdentityError) -> Self {
        let IdentityError::Io { source, .. } = &error else { return Self::other(error) };
        Self::new(source.kind(), error)
    }
}

impl Record {
    /// The content of the file. It is human-readable, but must not be edited.
    fn render(&self) -> String {
        let Self { format, cluster, node, incarnation, floor } = self;
        let floor = floor.map_or_else(|| "none".to_owned(), |floor| floor.to_string());
        seal(format!(
            "quorate identity {format}\ncluster {cluster}\nnode {node}\n\
             incarnation {incarnation}\nfloor {floor}\n"
        ))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let record = Self::fields(text).ok_or("missing or malformed lines")?;
        // Comparing the whole string checks the CRC, and accepts only the canonical form.
        if record.render() != text {
            return Err("checksum mismatch");
        }
        Ok(record)
    }

    fn fields(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let format = FormatVersion(field("quorate identity")?.parse().ok()?);
        let cluster = field("cluster")?.parse().ok()?;
        let node = field("node")?.parse().ok()?;
        let incarnation = field("incarnation")?.parse().ok()?;
        let floor = match field("floor")? {
            "none" => None,
            floor => Some(floor.parse().ok()?),
        };
        Some(Self { format, cluster, node, incarnation, floor })
    }
}

#[cfg(test)]
mod crash;

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: Record = Record {
        format: FormatVersion::V1,
        cluster: ClusterId(0xfeed),
        node: 3,
        incarnation: 7,
        floor: Some(1200),
    };

    #[test]
    fn reads_what_it_writes() {
        assert_eq!(Record::parse(&RECORD.render()), Ok(RECORD));
        let new = Record { floor: None, ..RECORD };
        assert_eq!(Record::parse(&new.render()), Ok(new));
    }

    #[test]
    fn keeps_the_format_of_released_identities() {
        let text = "quorate identity 1\ncluster 0000000000000000000000000000feed\nnode 3\n\
                    incarnation 7\nfloor 1200\ncrc32c 9d7a49a9\n";
        assert_eq!(RECORD.render(), text);
    }

    #[test]
    fn refuses_every_flipped_bit_and_every_shorter_file() {
        let valid = RECORD.render();
        for length in 0..valid.len() {
            assert!(Record::parse(&valid[..length]).is_err(), "{length} bytes");
        }
        for bit in 0..valid.len() * 8 {
            let mut bytes = valid.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let parsed = std::str::from_utf8(&bytes).map(Record::parse);
            assert!(!matches!(parsed, Ok(Ok(_))), "bit {bit}");
        }
    }
}
