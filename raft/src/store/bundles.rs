//! The bundle store: the archives of project files, by content hash.
//!
//! ```text
//! bundles/<id>                    a complete archive, whose SHA-256 is <id>
//!         <id>.<number>.partial   an archive that is being received
//! ```
//!
//! The state lists which bundles exist, and their bytes travel beside the log. An archive gets its
//! final name only after its hash is checked and it is fsynced, so it is never half stored. This
//! module does not look inside an archive, and leaves transfers between nodes to its caller.
//!
//! All functions that touch the disk block.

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

use crate::platform::disk::{create_directory, sync_directory};

const FOLDER: &str = "bundles";
const PARTIAL: &str = ".partial";

/// The size of the reads that verify or copy an archive.
const READ_BYTES: usize = 256 * 1024;

/// How long an archive is kept while the state does not list it. An upload is stored before it is
/// listed, and takes far less than this.
const UNLISTED_KEPT: Duration = Duration::from_secs(3600);

/// The archives on one node. Clones refer to the same store.
#[derive(Clone, Debug)]
pub struct BundleStore(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    folder: PathBuf,
    next_partial: AtomicU64,
    /// Held while an archive is renamed or deleted.
    marks: Mutex<Marks>,
}

#[derive(Debug, Default)]
struct Marks {
    /// When each archive was first found to be unlisted.
    unlisted: BTreeMap<BundleId, Instant>,
    /// The bundles that no member has.
    lost: BTreeSet<BundleId>,
}

impl BundleStore {
    /// Returns the store of a data directory. Its folder is created with the first archive.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        let (next_partial, marks) = (AtomicU64::new(0), Mutex::default());
        Self(Arc::new(Shared { folder: data_dir.join(FOLDER), next_partial, marks }))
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
        Ok(self.names()?.iter().filter_map(|name| name.parse().ok()).collect())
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
    /// A corrupt archive is deleted.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened or deleted.
    pub fn open(&self, id: BundleId) -> io::Result<Option<File>> {
        let path = self.path(id);
        let mut file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut hash = Context::new(&SHA256);
        for_each_piece(&mut file, &mut |piece| {
            hash.update(piece);
            Ok(())
        })?;
        if hash.finish().as_ref() == id.0 {
            file.rewind()?;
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
        let unlisted = &self.list()? - listed;
        let mut marks = self.marks();
        marks.unlisted.retain(|id, _| unlisted.contains(id));
        marks.lost.retain(|id| listed.contains(id));
        let mut deleted = 0;
        for id in unlisted {
            let since = *marks.unlisted.entry(id).or_insert(now);
            if now.saturating_duration_since(since) >= UNLISTED_KEPT {
                fs::remove_file(self.path(id))?;
                marks.unlisted.remove(&id);
                deleted += 1;
            }
        }
        Ok(deleted)
    }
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
        archive.chunks(2).for_each(|piece| incoming.append(piece).unwrap());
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
