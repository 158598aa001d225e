//! The bundle cache: `bundles/<id>` in the worker directory holds each archive as it was fetched.
//!
//! Tasks run as the worker's user and can write to the cache, so an archive is trusted only while
//! its [`Stamp`] equals the one that it had when its hash was checked. The stamp is compared before
//! and after each copy. Stamps are kept in memory only, so a new agent checks every hash again, and
//! they expire, so that a failing disk is noticed too.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Seek as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime};

use quorate_model::BundleId;
use quorate_runtime::output::replicas::ProjectRequest;
use quorate_wire::bundle::{self, BundleFile};
use tempfile::NamedTempFile;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::source::{FetchError, Source};
use super::{BUFFER_BYTES, Cancellable, blocking, check};
use crate::disk_fault::Fault;
use crate::workspace::directory::open_to_read;
use crate::workspace::remove_all;

/// The cache is trimmed to these limits after each fetch. Bundles in use are never removed.
const LIMITS: Limits = Limits { bytes: 2 << 30, bundles: 256 };

/// How long a hash check is valid.
const VERIFIED_FOR: Duration = Duration::from_secs(3_600);

/// How often one attempt tries to get an intact bundle.
const TRIES_MAX: usize = 3;

/// How many files make another thread worthwhile, and how many threads one copy may have.
const FILES_PER_THREAD: usize = 64;
const THREADS_MAX: usize = 4;

#[derive(Clone, Copy, Debug)]
struct Limits {
    bytes: u64,
    bundles: usize,
}

/// See the [module](self).
pub(super) struct BundleCache {
    shared: Arc<Shared>,
}

struct Shared {
    folder: PathBuf,
    limits: Limits,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    /// Each slot with the value of `uses` at its last use.
    by_id: BTreeMap<BundleId, (u64, Slot)>,
    uses: u64,
}

/// The cache state of one bundle. Its lock is held during a fetch, and a clone of it marks the
/// bundle as in use.
type Slot = Arc<tokio::sync::Mutex<Option<Arc<Verified>>>>;

/// An archive whose hash was checked.
struct Verified {
    stamp: Stamp,
    at: Instant,
    files: Vec<BundleFile>,
}

/// Metadata that changes whenever a file does. No process can set the change time.
#[derive(Debug, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self {
            inode: metadata.ino(),
            bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

impl BundleCache {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { shared: Arc::new(Shared { folder, limits: LIMITS, slots: Mutex::default() }) }
    }

    /// Removes every archive that no attempt is reading. Blocks.
    pub(super) fn clear(&self) {
        self.shared.trim_to(0);
    }

    /// Copies the files of a bundle into the empty directory `root`, fetching it if necessary.
    pub(super) async fn copy_to(
        &self,
        id: BundleId,
        root: &Path,
        source: &mut Source,
    ) -> Result<(), Fault> {
        let slot = self.shared.slot(id);
        for _ in 0..TRIES_MAX {
            match self.try_copy(id, &slot, root, source).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error @ FetchError::NotFound(_)) => {
                    return Err(format!(
                        "cannot fetch the project files: {error}; apply the workflow again"
                    )
                    .into());
                }
                Err(error @ FetchError::Unavailable(_)) => {
                    return Err(format!(
                        "cannot fetch the project files: {error}; check `quorate cluster health`"
                    )
                    .into());
                }
                Err(FetchError::Local(error)) => {
                    return Err(Fault::new(
                        "cannot write the project files on this worker",
                        &error,
                    ));
                }
            }
        }
        Err(format!(
            "the project files (bundle {id}) were corrupt in {TRIES_MAX} tries; check the disk \
             of this worker, and that no task writes to {}",
            self.shared.folder.display()
        )
        .into())
    }

    /// Returns `false`, and leaves `root` empty, if the archive was corrupt.
    async fn try_copy(
        &self,
        id: BundleId,
        slot: &Slot,
        root: &Path,
        source: &mut Source,
    ) -> Result<bool, FetchError> {
        let cancel = source.cancel.clone();
        let mut known = tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(check(&cancel).map(|()| false)?),
            known = slot.lock() => known,
        };
        let path = self.shared.folder.join(id.to_string());
        let current = known.take().filter(|verified| verified.at.elapsed() < VERIFIED_FOR);
        let opened = current.and_then(|verified| {
            let file = open_to_read(&path).ok()?;
            (Stamp::of(&file).ok()? == verified.stamp).then_some((file, verified))
        });
        let opened = match opened {
            Some(opened) => Some(opened),
            None => self.load(id, path, source).await?,
        };
        let Some((archive, verified)) = opened else { return Ok(false) };
        *known = Some(Arc::clone(&verified));
        drop(known);
        let root = root.to_owned();
        Ok(blocking(move || copy_verified(&archive, &verified, &root, &cancel)).await?)
    }

    /// Verifies the cached archive, or else fetches it. Returns `None` if that is corrupt too.
    async fn load(
        &self,
        id: BundleId,
        path: PathBuf,
        source: &mut Source,
    ) -> Result<Option<(File, Arc<Verified>)>, FetchError> {
        let (cached, cancel) = (path.clone(), source.cancel.clone());
        if let Some(opened) = blocking(move || verify(id, &cached, &cancel)).await? {
            return Ok(Some(opened));
        }
        let folder = self.shared.folder.clone();
        let partial = blocking(move || {
            fs::create_dir_all(&folder)?;
            tempfile::Builder::new().prefix(&format!("{id}.")).tempfile_in(folder)
        });
        let request = move |offset| ProjectRequest::Bundle { id, offset };
        let fetched: NamedTempFile = source.download(partial.await?, &request).await?;
        let (shared, cancel) = (Arc::clone(&self.shared), source.cancel.clone());
        let opened = blocking(move || {
            // No fsync is needed, because the hash is checked after a restart.
            fetched.persist(&path)?;
            shared.trim();
            verify(id, &path, &cancel)
        });
        let opened = opened.await?;
        if opened.is_none() {
            source.fail_over();
        }
        Ok(opened)
    }
}

impl Shared {
    fn slot(&self, id: BundleId) -> Slot {
        let mut slots = self.lock();
        slots.uses += 1;
        let uses = slots.uses;
        let (used, slot) = slots.by_id.entry(id).or_default();
        *used = uses;
        Arc::clone(slot)
    }

    /// Removes the least recently used archives beyond the limits, and abandoned partial files.
    fn trim(&self) {
        self.trim_to(self.limits.bundles);
    }

    fn trim_to(&self, bundles_max: usize) {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let id = name.split('.').next().and_then(|id| id.parse::<BundleId>().ok());
            if let (Some(id), Ok(metadata)) = (id, entry.metadata()) {
                found.push((id, name.contains('.'), metadata, entry.path()));
            }
        }
        // The lock is held to the end, so that no attempt begins to use a file that is removed.
        let mut slots = self.lock();
        found.sort_by_key(|(id, _, metadata, _)| {
            std::cmp::Reverse((slots.by_id.get(id).map(|(used, _)| *used), metadata.ctime()))
        });
        let mut kept = BTreeMap::<BundleId, u64>::new();
        for (id, is_partial, metadata, path) in found {
            let is_in_use = slots.by_id.get(&id).is_some_and(|(_, slot)| is_shared(slot));
            let fits = kept.len() < bundles_max
                && kept.values().sum::<u64>() + metadata.len() <= self.limits.bytes;
            if is_in_use || (fits && !is_partial) {
                *kept.entry(id).or_default() += metadata.len();
            } else if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove a cached bundle");
            }
        }
        slots.by_id.retain(|id, (_, slot)| kept.contains_key(id) || is_shared(slot));
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        // Every change leaves the map consistent, so poisoning is harmless.
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_shared(slot: &Slot) -> bool {
    Arc::strong_count(slot) > 1
}

/// Checks the hash of a cached archive and lists its files. Returns `None` if the archive is
/// missing, or is unusable and was removed.
fn verify(
    id: BundleId,
    path: &Path,
    cancel: &CancellationToken,
) -> io::Result<Option<(File, Arc<Verified>)>> {
    let read = || {
        let mut file = open_to_read(path)?;
        // File times are coarse. With an old modification time, even a write in the same clock
        // tick changes the stamp.
        if file.metadata()?.modified()? != SystemTime::UNIX_EPOCH {
            file.set_modified(SystemTime::UNIX_EPOCH)?;
        }
        let stamp = Stamp::of(&file)?;
        if bundle::hash(Cancellable(&file, cancel))? != id {
            return Err(io::Error::other("the content does not match its hash"));
        }
        file.rewind()?;
        let files =
            bundle::index(BufReader::with_capacity(BUFFER_BYTES, Cancellable(&file, cancel)))?;
        Ok((file, Arc::new(Verified { stamp, at: Instant::now(), files })))
    };
    match read() {
        Ok(opened) => Ok(Some(opened)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            check(cancel)?;
            tracing::warn!(bundle = %id, %error, "a cached bundle is corrupt; fetching it again");
            fs::remove_file(path).or_else(|_| remove_all(path)).map(|()| None)
        }
    }
}

/// Extracts an archive. Returns `false`, and empties `root`, if it changed since it was verified.
fn copy_verified(
    archive: &File,
    verified: &Verified,
    root: &Path,
    cancel: &CancellationToken,
) -> io::Result<bool> {
    let extracted = extract(archive, &verified.files, root, cancel);
    if Stamp::of(archive)? == verified.stamp {
        return extracted.map(|()| true);
    }
    remove_all(root)?;
    fs::create_dir(root).map(|()| false)
}

/// Unlike [`bundle::unpack`], this uses the index and so parses no headers. Most of the time is the
/// kernel's work to create files, which several threads can share.
fn extract(
    archive: &File,
    files: &[BundleFile],
    root: &Path,
    cancel: &CancellationToken,
) -> io::Result<()> {
    let threads = match files.len() / FILES_PER_THREAD {
        0 | 1 => 1,
        wanted => thread::available_parallelism().map_or(1, usize::from).min(wanted),
    };
    // Neighbours are in one folder, whose lock the threads would otherwise compete for.
    let mut shares = files.chunks(files.len().div_ceil(threads.min(THREADS_MAX)).max(1));
    let own = shares.next().unwrap_or_default();
    thread::scope(|scope| {
        let mut others = Vec::new();
        for share in shares {
            let work = move || extract_share(archive, share, root, cancel);
            match thread::Builder::new().spawn_scoped(scope, work) {
                Ok(other) => others.push(other),
                Err(_) => work()?,
            }
        }
        extract_share(archive, own, root, cancel)?;
        others.into_iter().try_for_each(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

fn extract_share(
    archive: &File,
    files: &[BundleFile],
    root: &Path,
    cancel: &CancellationToken,
) -> io::Result<()> {
    let (mut buffer, mut created) = (vec![0; BUFFER_BYTES], "");
    for file in files {
        if let Some((folder, _)) = file.path.rsplit_once('/')
            && folder != created
        {
            fs::create_dir_all(root.join(folder))?;
            created = folder;
        }
        let mode = if file.executable { 0o755 } else { 0o644 };
        let mut copy =
            File::options().write(true).create_new(true).mode(mode).open(root.join(&file.path))?;
        for done in (0..file.size).step_by(BUFFER_BYTES) {
            check(cancel)?;
            let left = usize::try_from(file.size - done).unwrap_or(usize::MAX);
            let part = &mut buffer[..left.min(BUFFER_BYTES)];
            archive.read_exact_at(part, file.offset + done)?;
            copy.write_all(part)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trim_removes_the_least_recently_used_but_none_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let limits = Limits { bytes: 25, bundles: 9 };
        let shared = Shared { folder: dir.path().to_owned(), limits, slots: Mutex::default() };
        let id = |number| BundleId([number; 32]);
        let path = |number| dir.path().join(id(number).to_string());
        for number in 1..=5 {
            fs::write(path(number), [0; 10]).unwrap();
        }
        let abandoned = dir.path().join(format!("{}.partial", id(4)));
        fs::write(&abandoned, "x").unwrap();
        let in_use = shared.slot(id(1));
        for number in [2, 4, 3] {
            shared.slot(id(number));
        }
        let left = || Vec::from_iter((1..=5).filter(|&number| path(number).exists()));
        shared.trim();
        assert_eq!(left(), [1, 3, 4]);
        assert!(!abandoned.exists());
        drop(in_use);
        shared.trim();
        assert_eq!(left(), [3, 4]);
        assert_eq!(shared.lock().by_id.len(), 2);
    }

    #[test]
    fn every_share_of_a_large_copy_is_written_or_reported() {
        let dir = tempfile::tempdir().unwrap();
        let (path, root) = (dir.path().join("archive"), dir.path().join("root"));
        let names = Vec::from_iter((0..301).map(|at| format!("a/{}/{at:03}", at / 100)));
        let mut writer = bundle::Writer::new(File::create(&path).unwrap());
        for name in &names {
            writer.add(name, false, name.len() as u64, name.as_bytes()).unwrap();
        }
        let (id, cancel) = (writer.finish().unwrap().0.id, CancellationToken::new());
        let (archive, verified) = verify(id, &path, &cancel).unwrap().unwrap();
        extract(&archive, &verified.files, &root, &cancel).unwrap();
        for name in &names {
            assert_eq!(&fs::read_to_string(root.join(name)).unwrap(), name);
        }
        // Only the last file is left to be in the way.
        (0..3).for_each(|at| fs::remove_dir_all(root.join(format!("a/{at}"))).unwrap());
        let error = extract(&archive, &verified.files, &root, &cancel).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
    }

    #[test]
    fn copy_of_an_archive_that_changed_meanwhile_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let (path, root) = (dir.path().join("archive"), dir.path().join("root"));
        let mut writer = bundle::Writer::new(File::create(&path).unwrap());
        writer.add("a/b", false, 4, &b"good"[..]).unwrap();
        let id = writer.finish().unwrap().0.id;
        let cancel = CancellationToken::new();
        let (archive, verified) = verify(id, &path, &cancel).unwrap().unwrap();
        let writable = File::options().write(true).open(&path).unwrap();
        writable.write_all_at(b"evil", verified.files[0].offset).unwrap();
        fs::create_dir(&root).unwrap();
        assert!(!copy_verified(&archive, &verified, &root, &cancel).unwrap());
        assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
        assert!(verify(id, &path, &cancel).unwrap().is_none());
        assert!(!path.exists());
    }
}
