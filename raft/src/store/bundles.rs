//! The bundle store: the archives of project files, by content hash.
//!
//! ```text
//! bundles/<id>                    a complete archive, whose SHA-256 is <id>
//!         <id>.<number>.partial   an archive that is being received
//!         split/                  older archives, which share their unchanged parts
//! ```
//!
//! The state lists which bundles exist, and their bytes travel beside the log. An archive gets its
//! final name only after its hash is checked and it is fsynced, so it is never half stored. This
//! module does not look inside an archive, and leaves transfers between nodes to its caller.
//!
//! All functions that touch the disk block.

mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::BundleId;
use ring::digest::{Context, SHA256};
use tokio::time::Instant;

use super::chunks::{ChunkStore, if_found};
use crate::platform::disk::{create_directory, sync_directory};

const FOLDER: &str = "bundles";
const SPLIT: &str = "split";
const PARTIAL: &str = ".partial";

/// The size of the reads that verify or copy an archive.
const READ_BYTES: usize = 256 * 1024;

/// How long an archive is kept while the state does not list it. An upload is stored before it is
/// listed, and takes far less than this.
const UNLISTED_KEPT: Duration = Duration::from_secs(3600);

/// How long a new archive is safe from [`BundleStore::release`]. It may be a second upload of a
/// removed bundle, which is about to be listed again.
const RECEIVED_KEPT: Duration = Duration::from_secs(20);

/// The archives on one node. Clones refer to the same store.
#[derive(Clone, Debug)]
pub struct BundleStore(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    folder: PathBuf,
    split: ChunkStore,
    next_partial: AtomicU64,
    /// Held while an archive is renamed or deleted.
    marks: Mutex<Marks>,
    usage: usage::Usage,
}

#[derive(Debug, Default)]
struct Marks {
    /// When each archive was first found to be unlisted.
    unlisted: BTreeMap<BundleId, Instant>,
    /// When each archive arrived, if that was recently.
    received: BTreeMap<BundleId, Instant>,
    /// The bundles that no member has.
    lost: BTreeSet<BundleId>,
    /// The split archives that failed verification. They stay on disk, because splitting another
    /// archive may repair their chunks.
    damaged: BTreeSet<BundleId>,
}

impl BundleStore {
    /// Returns the store of a data directory. Its folder is created with the first archive.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        let (next_partial, marks) = (AtomicU64::new(0), Mutex::default());
        let folder = data_dir.join(FOLDER);
        let split = ChunkStore::new(folder.join(SPLIT));
        Self(Arc::new(Shared {
            folder,
            split,
            next_partial,
            marks,
            usage: usage::Usage::default(),
        }))
    }

    fn path(&self, id: BundleId) -> PathBuf {
        self.0.folder.join(id.to_string())
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        self.0.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        match fs::read_dir(&self.0.folder) {
            Ok(entries) => {
                entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Lists the stored archives without verifying them.
    ///
    /// # Errors
    ///
    /// If the folder cannot be read.
    pub fn list(&self) -> io::Result<BTreeSet<BundleId>> {
        // In this order, an archive that is being split appears at least once.
        let (whole, split) = (self.list_whole()?, self.0.split.list()?);
        Ok(&whole | &(&split - &self.marks().damaged))
    }

    /// Lists the archives that are stored as one file.
    ///
    /// # Errors
    ///
    /// If the folder cannot be read.
    pub fn list_whole(&self) -> io::Result<BTreeSet<BundleId>> {
        Ok(self.names()?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Replaces an archive's file with chunks that it shares with other split archives. Releases
    /// before format 3 cannot read the result.
    ///
    /// # Errors
    ///
    /// If the disk fails or is full. The archive then stays whole.
    pub fn split(&self, id: BundleId) -> io::Result<()> {
        let Some(archive) = self.open_whole(id)? else { return Ok(()) };
        self.0.split.insert(id, archive)?;
        if self.open_split(id)?.is_none() {
            return Err(io::Error::other(format!("the chunks of bundle {id} do not match it")));
        }
        let _marks = self.marks();
        if_found(fs::remove_file(self.path(id))).map(drop)
    }

    /// Deletes what an earlier process left half received. Call it before receiving anything.
    ///
    /// # Errors
    ///
    /// If the folder cannot be read or changed.
    pub fn remove_partial(&self) -> io::Result<()> {
        let partial = self.names()?.into_iter().filter(|name| name.ends_with(PARTIAL));
        partial.map(|name| self.0.folder.join(name)).try_for_each(fs::remove_file)
    }

    /// Starts receiving an archive.
    ///
    /// # Errors
    ///
    /// If the file cannot be created.
    pub fn receive(&self, id: BundleId) -> io::Result<IncomingBundle> {
        create_directory(&self.0.folder)?;
        let number = self.0.next_partial.fetch_add(1, Ordering::Relaxed);
        let path = self.0.folder.join(format!("{id}.{number}{PARTIAL}"));
        let file =
            File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        let (store, hash) = (self.clone(), Box::new(Context::new(&SHA256)));
        Ok(IncomingBundle { store, id, path, file, hash, bytes: 0 })
    }

    /// Verifies an archive and opens it at its start. Returns `None` if it is missing or corrupt.
    /// A corrupt archive is no longer listed.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened or deleted.
    pub fn open(&self, id: BundleId) -> io::Result<Option<File>> {
        self.open_whole(id)?.map_or_else(|| self.open_split(id), |file| Ok(Some(file)))
    }

    fn open_split(&self, id: BundleId) -> io::Result<Option<File>> {
        let Some(mut file) = self.0.split.join(id)? else { return Ok(None) };
        let (is_intact, mut marks) = (is_intact(&mut file, id)?, self.marks());
        if is_intact {
            marks.damaged.remove(&id);
            marks.lost.remove(&id);
        } else if marks.damaged.insert(id) {
            tracing::warn!(bundle = %id, "stored bundle is corrupt; it will be fetched again");
        }
        Ok(is_intact.then_some(file))
    }

    fn open_whole(&self, id: BundleId) -> io::Result<Option<File>> {
        let path = self.path(id);
        let Some(mut file) = if_found(File::open(&path))? else { return Ok(None) };
        if is_intact(&mut file, id)? {
            return Ok(Some(file));
        }
        tracing::warn!(bundle = %id, "stored bundle is corrupt; it will be fetched again");
        let (inode, _marks) = (file.metadata()?.ino(), self.marks());
        // A good copy may have replaced the file in the meantime.
        if fs::metadata(&path).is_ok_and(|current| current.ino() == inode) {
            fs::remove_file(&path)?;
        }
        Ok(None)
    }

    /// Returns whether an intact archive is durable here. If so, it is kept as long as a new one.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or fsynced.
    pub fn claim(&self, id: BundleId) -> io::Result<bool> {
        self.marks().unlisted.remove(&id);
        if self.open(id)?.is_none() {
            return Ok(false);
        }
        // A rename can be visible without being durable.
        sync_directory(&self.0.folder).map(|()| true)
    }

    /// Records that no member has a bundle, so that backups omit it instead of failing. Storing the
    /// archive clears the mark. Returns whether the mark is new.
    pub fn mark_lost(&self, id: BundleId) -> bool {
        self.marks().lost.insert(id)
    }

    pub(crate) fn is_lost(&self, id: BundleId) -> bool {
        self.marks().lost.contains(&id)
    }

    /// Deletes the archives that every call for an hour has found missing from `listed`, which must
    /// come from an up-to-date state. Returns how many it deleted.
    ///
    /// # Errors
    ///
    /// If the folder cannot be read or changed.
    pub fn collect(&self, listed: &BTreeSet<BundleId>, now: Instant) -> io::Result<usize> {
        let unlisted = &(&self.list_whole()? | &self.0.split.list()?) - listed;
        let mut marks = self.marks();
        marks.unlisted.retain(|id, _| unlisted.contains(id));
        marks.lost.retain(|id| listed.contains(id));
        let mut deleted = 0;
        for id in unlisted {
            let since = *marks.unlisted.entry(id).or_insert(now);
            if now.saturating_duration_since(since) >= UNLISTED_KEPT {
                if_found(fs::remove_file(self.path(id)))?;
                self.0.split.remove(id)?;
                marks.damaged.remove(&id);
                marks.unlisted.remove(&id);
                deleted += 1;
            }
        }
        drop(marks);
        self.0.split.sweep()?;
        Ok(deleted)
    }

    /// Deletes the archives of bundles that the state has stopped listing, without the hour's wait.
    /// Returns those that have arrived too recently.
    ///
    /// # Errors
    ///
    /// If the folder cannot be changed.
    pub fn release(&self, removed: &BTreeSet<BundleId>) -> io::Result<BTreeSet<BundleId>> {
        let (marks, mut kept) = (self.marks(), BTreeSet::new());
        for &id in removed {
            if marks.received.get(&id).is_some_and(|at| at.elapsed() < RECEIVED_KEPT) {
                kept.insert(id);
            } else {
                if_found(fs::remove_file(self.path(id)))?;
                self.0.split.remove(id)?;
            }
        }
        drop(marks);
        self.0.split.sweep()?;
        Ok(kept)
    }
}

/// Checks the hash of an archive, and leaves the file at its start.
fn is_intact(file: &mut File, id: BundleId) -> io::Result<bool> {
    let mut hash = Context::new(&SHA256);
    file.rewind()?;
    for_each_piece(file, &mut |piece| {
        hash.update(piece);
        Ok(())
    })?;
    file.rewind()?;
    Ok(hash.finish().as_ref() == id.0)
}

/// Reads a file to its end, and passes each piece to `sink`.
pub(crate) fn for_each_piece(
    file: &mut File,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => sink(&buffer[..read])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// An archive that is being received. Dropping it deletes the partial file.
pub struct IncomingBundle {
    store: BundleStore,
    id: BundleId,
    path: PathBuf,
    file: File,
    hash: Box<Context>,
    bytes: u64,
}

impl std::fmt::Debug for IncomingBundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "IncomingBundle({})", self.path.display())
    }
}

impl IncomingBundle {
    /// The id that the archive must have.
    #[must_use]
    pub fn id(&self) -> BundleId {
        self.id
    }

    /// The number of bytes received so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The partial file, for inspecting the archive before it is committed.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Appends a piece of the archive.
    ///
    /// # Errors
    ///
    /// If writing fails.
    pub fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.write_all(piece)?;
        self.hash.update(piece);
        self.bytes += piece.len() as u64;
        Ok(())
    }

    /// Checks the hash of the bytes received so far.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::InvalidData`] if it differs from the id.
    pub fn verify(&self) -> io::Result<()> {
        let mut found = BundleId([0; 32]);
        found.0.copy_from_slice(Context::clone(&self.hash).finish().as_ref());
        if found == self.id {
            return Ok(());
        }
        let reason = format!("the SHA-256 of the archive is {found}, but its id is {}", self.id);
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }

    /// Verifies the archive, and makes it durable under its final name.
    ///
    /// # Errors
    ///
    /// As for [`verify`](Self::verify), or if the disk fails.
    pub fn commit(self) -> io::Result<()> {
        self.verify()?;
        self.file.sync_all()?;
        let mut marks = self.store.marks();
        fs::rename(&self.path, self.store.path(self.id))?;
        marks.unlisted.remove(&self.id);
        marks.received.retain(|_, at| at.elapsed() < RECEIVED_KEPT);
        marks.received.insert(self.id, Instant::now());
        marks.lost.remove(&self.id);
        drop(marks);
        sync_directory(&self.store.0.folder)
    }
}

impl Drop for IncomingBundle {
    fn drop(&mut self) {
        // A committed file was renamed. If the delete fails, the next start cleans up.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_of(archive: &[u8]) -> BundleId {
        BundleId(ring::digest::digest(&SHA256, archive).as_ref().try_into().unwrap())
    }

    fn put(store: &BundleStore, archive: &[u8]) -> BundleId {
        let mut incoming = store.receive(id_of(archive)).unwrap();
        archive.chunks(archive.len().div_ceil(4)).for_each(|piece| incoming.append(piece).unwrap());
        incoming.commit().unwrap();
        id_of(archive)
    }

    #[test]
    fn archive_is_visible_only_when_complete_and_verified() {
        let dir = tempfile::tempdir().unwrap();
        let (store, id) = (BundleStore::new(dir.path()), id_of(b"archive"));
        let mut half = store.receive(id).unwrap();
        half.append(b"arc").unwrap();
        assert!(store.open(id).unwrap().is_none());
        assert_eq!(half.commit().unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(store.names().unwrap(), [""; 0]);

        put(&store, b"archive");
        assert_eq!(io::read_to_string(store.open(id).unwrap().unwrap()).unwrap(), "archive");
    }

    #[test]
    fn partial_file_of_a_killed_process_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = BundleStore::new(dir.path());
        let id = put(&store, b"whole");
        std::mem::forget(store.receive(id_of(b"half")).unwrap());
        assert_eq!(store.list().unwrap(), [id].into());
        store.remove_partial().unwrap();
        assert_eq!(store.names().unwrap(), [id.to_string()]);
    }

    #[test]
    fn corrupt_archive_is_deleted_and_cannot_be_claimed() {
        let dir = tempfile::tempdir().unwrap();
        let store = BundleStore::new(dir.path());
        let id = put(&store, b"archive");
        assert!(store.claim(id).unwrap());
        fs::write(store.path(id), "archivE").unwrap();
        assert!(!store.claim(id).unwrap());
        assert_eq!(store.list().unwrap(), [].into());
    }

    /// Incompressible content of 1 MiB, with one block inserted at a place that `version` sets.
    fn project(version: u8) -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..32_768_u32).flat_map(|n| id_of(&n.to_le_bytes()).0).collect();
        let at = usize::from(version) * 100 * 512;
        bytes.splice(at..at, [version; 512]);
        bytes
    }

    fn put_split(store: &BundleStore, version: u8) -> BundleId {
        let id = put(store, &project(version));
        store.split(id).unwrap();
        id
    }

    fn read(store: &BundleStore, id: BundleId) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        store.open(id).unwrap()?.read_to_end(&mut bytes).unwrap();
        Some(bytes)
    }

    fn split_files(store: &BundleStore) -> Vec<PathBuf> {
        fs::read_dir(store.0.folder.join(SPLIT)).unwrap().map(|it| it.unwrap().path()).collect()
    }

    #[test]
    fn split_archives_share_chunks_until_the_last_is_collected() {
        let dir = tempfile::tempdir().unwrap();
        let store = BundleStore::new(dir.path());
        let ids: Vec<_> = (0..10).map(|version| put_split(&store, version)).collect();
        let size =
            || split_files(&store).iter().map(|it| it.metadata().unwrap().len()).sum::<u64>();
        assert!(size() < 2 << 20, "{}", size());
        assert_eq!(store.list_whole().unwrap(), [].into());
        let reopened = BundleStore::new(dir.path());
        assert_eq!(reopened.list().unwrap(), ids.iter().copied().collect());
        (0..).zip(&ids).for_each(|(at, &id)| assert!(read(&reopened, id) == Some(project(at))));

        let collect = |listed: BTreeSet<BundleId>| {
            store.collect(&listed, Instant::now()).unwrap();
            store.collect(&listed, Instant::now() + UNLISTED_KEPT).unwrap()
        };
        assert_eq!(collect([ids[4]].into()), 9);
        assert!(size() < (1 << 20) + 4_096 && read(&store, ids[4]) == Some(project(4)));
        assert_eq!((collect([].into()), size()), (1, 0));
    }

    #[test]
    fn damaged_split_archive_is_never_served_and_a_new_copy_repairs_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = BundleStore::new(dir.path());
        let (archive, id) = (project(0), put_split(&store, 0));
        for (at, path) in split_files(&store).iter().enumerate() {
            let mut bytes = fs::read(path).unwrap();
            bytes[0] ^= 1;
            match at % 3 {
                0 => fs::write(path, bytes).unwrap(),
                1 => fs::write(path, "").unwrap(),
                _ => fs::remove_file(path).unwrap(),
            }
            assert!(!store.claim(id).unwrap() && store.list().unwrap().is_empty(), "{path:?}");
            store.split(put(&store, &archive)).unwrap();
            assert!(read(&store, id).unwrap() == archive && store.list().unwrap().contains(&id));
        }
    }

    #[test]
    fn failed_split_keeps_the_archive_and_its_chunks_are_swept() {
        let dir = tempfile::tempdir().unwrap();
        let store = BundleStore::new(dir.path());
        let id = put(&store, &project(0));
        let obstacle = store.0.folder.join(format!("{SPLIT}/{id}.list"));
        fs::create_dir_all(&obstacle).unwrap();
        store.split(id).unwrap_err();
        fs::remove_dir(obstacle).unwrap();
        store.collect(&[id].into(), Instant::now()).unwrap();
        assert!(split_files(&store).iter().all(|path| path.ends_with("partial")));
        assert!(read(&store, id) == Some(project(0)));
    }

    #[test]
    fn archive_is_collected_after_an_hour_unlisted() {
        let dir = tempfile::tempdir().unwrap();
        let store = BundleStore::new(dir.path());
        let [listed, unlisted, claimed, relisted] =
            ["a", "b", "c", "d"].map(|archive| put(&store, archive.as_bytes()));
        let (start, half) = (Instant::now(), UNLISTED_KEPT / 2);
        assert_eq!(store.collect(&[listed].into(), start).unwrap(), 0);
        assert_eq!(store.collect(&[listed, relisted].into(), start + half).unwrap(), 0);
        assert!(store.claim(claimed).unwrap());
        assert_eq!(store.collect(&[listed].into(), start + 2 * half).unwrap(), 1);
        assert!(store.open(unlisted).unwrap().is_none());
        assert_eq!(store.collect(&[listed].into(), start + 4 * half).unwrap(), 2);
        assert_eq!(store.list().unwrap(), [listed].into());
    }
}
