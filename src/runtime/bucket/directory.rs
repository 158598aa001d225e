//! Tells a `file://` store from the bare mount point that has the same path.
//!
//! Each node keeps a *marker* in the store: an empty file whose name the node records in its data
//! directory. Without the marker, the store is down. A node replaces its marker whenever it finds the
//! store on another disk, so an old copy under the mount point does not count either.
//!
//! A node that has no marker yet accepts a directory with another node's marker, or with the files
//! of a release that had no markers. Only the cluster's first use may start in an empty directory.

use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::StoreUrl;
use crate::http::failure::Failure;

const MARKER_PREFIX: &str = ".quorate-store-";

/// The record's name in the data directory.
const RECORD: &str = "object-store.json";

/// The file in a cluster's folder that its leader rewrites at least once a minute.
pub const PROGRESS: &str = "progress.json";

/// The evidence that a node needs to accept a directory without its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// The store may be new, so the first write makes any directory the store.
    First,
    /// The node has used the store without a marker, so it must hold a cluster's files.
    Upgraded,
    /// The node has joined a cluster, so it needs a marker or a leader that writes there.
    Joined,
    /// The node has a marker, and accepts nothing else.
    Marked,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    url: String,
    standing: Standing,
    marker: String,
    /// The device and the inode of the directory in which the marker was created.
    place: Option<(u64, u64)>,
}

/// A node's knowledge of its store.
#[derive(Debug)]
pub struct Claim {
    data_dir: PathBuf,
    /// The time of the newest progress file when the node started.
    first_progress: Option<SystemTime>,
    record: Mutex<Record>,
}

impl Claim {
    /// Reads the node's record. `standing` applies if the node has never recorded a store.
    pub fn load(data_dir: &Path, url: &StoreUrl, standing: Standing) -> io::Result<Self> {
        let found = match fs::read(data_dir.join(RECORD)) {
            Ok(bytes) => Some(serde_json::from_slice::<Record>(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let record = match found {
            Some(record) if record.url == url.to_string() => record,
            other => {
                let standing = other.map_or(standing, |_| Standing::First);
                let new = Record { url: url.to_string(), standing, marker: marker(), place: None };
                new.save(data_dir)?;
                new
            }
        };
        let first_progress = match url {
            StoreUrl::Directory(path) if record.standing == Standing::Joined => progress(path),
            StoreUrl::Directory(_) | StoreUrl::S3 { .. } => None,
        };
        Ok(Self { data_dir: data_dir.to_owned(), first_progress, record: record.into() })
    }

    pub fn standing(&self) -> Standing {
        self.record.lock().unwrap_or_else(PoisonError::into_inner).standing
    }

    /// Checks that the directory is the store. Returns the marker.
    fn check(&self, path: &Path, root: Option<&Root>, writes: bool) -> Result<String, Failure> {
        let mut record = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        let failed = |error| Failure::transient(format!("cannot use {}: {error}", path.display()));
        let Some(root) = root else { return Err(record.lose(path)) };
        let is_store = root.path().join(&record.marker).try_exists().map_err(failed)?
            || match record.standing {
                Standing::Marked => false,
                _ if has_marker(&root.path()) => true,
                Standing::First => writes || progress(&root.path()).is_some(),
                Standing::Upgraded => progress(&root.path()).is_some(),
                Standing::Joined => {
                    progress(&root.path()).is_some_and(|at| Some(at) != self.first_progress)
                }
            };
        if !is_store && record.standing != Standing::First {
            return Err(record.lose(path));
        }
        let place = root.0.metadata().map(|it| (it.dev(), it.ino())).map_err(failed)?;
        if is_store && record.place != Some(place) {
            match self.mark(&record, root, place) {
                Ok(new) => *record = new,
                Err(error) if writes && record.standing != Standing::Marked => {
                    return Err(failed(error));
                }
                // A store that is full or read-only must still serve reads and deletions.
                Err(error) => tracing::debug!(%error, "cannot create a marker in the object store"),
            }
        }
        Ok(record.marker.clone())
    }

    /// Replaces the marker. After a crash at any step, the recorded marker exists.
    fn mark(&self, old: &Record, root: &Root, place: (u64, u64)) -> io::Result<Record> {
        let (standing, place) = (Standing::Marked, Some(place));
        let new = Record { url: old.url.clone(), standing, marker: marker(), place };
        let file = root.path().join(&new.marker);
        File::create(&file)?.sync_all()?;
        let saved = root.0.sync_all().and_then(|()| new.save(&self.data_dir));
        drop(fs::remove_file(if saved.is_ok() { root.path().join(&old.marker) } else { file }));
        saved.map(|()| new)
    }
}

impl Record {
    fn save(&self, data_dir: &Path) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(data_dir)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.as_file().sync_all()?;
        file.persist(data_dir.join(RECORD))?;
        File::open(data_dir)?.sync_all()
    }

    /// Notes an outage, so that the marker changes afterwards, and returns its error.
    fn lose(&mut self, path: &Path) -> Failure {
        self.place = None;
        Failure::transient(format!(
            "the object store is not mounted at {}; mount it, or, if this directory replaces the \
             store, create the empty file {}",
            path.display(),
            path.join(&self.marker).display()
        ))
    }
}

fn marker() -> String {
    format!("{MARKER_PREFIX}{:016x}", RandomState::new().hash_one(SystemTime::now()))
}

fn has_marker(root: &Path) -> bool {
    let mut entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(MARKER_PREFIX))
}

/// Returns the time of the newest progress file of any cluster.
fn progress(root: &Path) -> Option<SystemTime> {
    let folders = fs::read_dir(root).into_iter().flatten().flatten();
    folders.filter_map(|it| fs::metadata(it.path().join(PROGRESS)).ok()?.modified().ok()).max()
}

/// The open directory of a store. An unmount cannot redirect its paths to the mount point.
#[derive(Debug)]
pub(super) struct Root(File);

impl Root {
    /// Opens the directory, and checks it if there is a claim. Also returns the marker. Blocks.
    pub(super) fn open(
        path: &Path,
        claim: Option<&Claim>,
        writes: bool,
    ) -> Result<(Self, Option<String>), Failure> {
        let failed = |error| Failure::transient(format!("cannot open {}: {error}", path.display()));
        let root = match File::open(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            opened => opened.map(Self),
        };
        let marker = claim.map(|it| it.check(path, root.as_ref().ok(), writes)).transpose()?;
        Ok((root.map_err(failed)?, marker))
    }

    /// Returns a path that is valid while this value exists.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::Bucket;
    use super::*;

    /// Moving a directory to the store's path stands for mounting it.
    struct Machine(tempfile::TempDir);

    impl Machine {
        fn new() -> Self {
            let machine = Self(tempfile::tempdir().unwrap());
            for folder in ["store", "other", "a", "b"] {
                fs::create_dir(machine.path(folder)).unwrap();
            }
            machine
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn swap(&self) {
            for (from, to) in [("store", "moving"), ("other", "store"), ("moving", "other")] {
                fs::rename(self.path(from), self.path(to)).unwrap();
            }
        }

        fn start(&self, node: &str, standing: Standing) -> Bucket {
            let url = StoreUrl::Directory(self.path("store"));
            let claim = Claim::load(&self.path(node), &url, standing).unwrap();
            Bucket::claimed(self.path("store"), claim)
        }

        fn write_progress(&self, folder: &str, second: u64) {
            fs::create_dir_all(self.path(folder).join("c")).unwrap();
            let file = File::create(self.path(folder).join("c").join(PROGRESS)).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second)).unwrap();
        }
    }

    async fn assert_down(bucket: &Bucket) {
        let failures = [
            bucket.put("c/lost", "x".into()).await.unwrap_err(),
            bucket.get("c/key").await.unwrap_err(),
            bucket.size("c/key").await.unwrap_err(),
            bucket.read("c", 0..1).await.unwrap_err(),
            bucket.sizes("c").await.unwrap_err(),
            bucket.folders("").await.unwrap_err(),
            bucket.remove("c").await.unwrap_err(),
        ];
        for failure in failures {
            assert!(failure.is_transient() && failure.message().contains("is not mounted"));
        }
    }

    #[tokio::test]
    async fn unmounted_store_is_down_also_after_a_restart_and_for_a_new_node() {
        let machine = Machine::new();
        machine.write_progress("other", 1);
        let bucket = machine.start("a", Standing::First);
        assert_eq!(bucket.get("c/key").await.unwrap(), None);
        bucket.put("c/key", "x".into()).await.unwrap();
        machine.swap();
        assert_down(&bucket).await;
        let nodes = [machine.start("a", Standing::First), machine.start("b", Standing::Joined)];
        for bucket in &nodes {
            assert_down(bucket).await;
        }
        assert_eq!(fs::read_dir(machine.path("store")).unwrap().count(), 1);
        machine.swap();
        for bucket in &nodes {
            assert_eq!(Vec::from_iter(bucket.sizes("c").await.unwrap()), [("c/key".into(), 1)]);
            assert_eq!(bucket.folders("").await.unwrap(), ["c"]);
        }
    }

    #[tokio::test]
    async fn old_copy_under_the_mount_point_is_not_the_store() {
        let machine = Machine::new();
        let bucket = machine.start("a", Standing::First);
        bucket.put("c/key", "x".into()).await.unwrap();
        let marker = bucket.marker().await.unwrap().unwrap();
        File::create(machine.path("other").join(&marker)).unwrap();
        machine.swap();
        assert_ne!(bucket.marker().await.unwrap(), Some(marker));
        machine.swap();
        assert_down(&bucket).await;
    }

    #[tokio::test]
    async fn store_of_an_earlier_release_is_accepted() {
        let machine = Machine::new();
        let upgraded = machine.start("a", Standing::Upgraded);
        assert_down(&upgraded).await;
        machine.write_progress("store", 1);
        let joined = machine.start("b", Standing::Joined);
        assert_down(&joined).await;
        machine.write_progress("store", 2);
        joined.put("c/key", "x".into()).await.unwrap();
        machine.write_progress("other", 1);
        machine.swap();
        upgraded.put("c/key", "x".into()).await.unwrap();
    }

    #[test]
    fn open_directory_does_not_follow_an_unmount() {
        let machine = Machine::new();
        let (root, _) = Root::open(&machine.path("store"), None, true).unwrap();
        machine.swap();
        File::create(root.path().join("key")).unwrap();
        assert!(machine.path("other/key").exists() && !machine.path("store/key").exists());
    }
}
