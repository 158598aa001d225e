//! The directory of scheduled backups: file names, atomic writes and rotation. All calls block.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use quorate_raft::{Backup, DiskPressure, DiskUsage, inspect};

/// The file that a node locks while it writes, in case nodes share the directory.
const LOCK: &str = ".quorate-backup.lock";

/// The backup being written. Only the holder of the lock touches it.
const PARTIAL: &str = ".quorate-backup.partial";

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
pub(super) const COMPLETE: &str = ".snapshot";
const INCOMPLETE: &str = ".incomplete.snapshot";

/// A file dated further ahead was written under a wrong clock. It is ignored, because it would
/// suspend backups and displace newer ones.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);

/// A backup in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stored {
    /// When the backup began, in whole seconds.
    pub(super) at: Timestamp,
    /// Whether the backup has every bundle.
    pub(super) is_complete: bool,
}

/// One cluster's backups in a directory, which may hold other files too.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// Includes the cluster id, so that a restored cluster keeps its predecessor's backups.
    prefix: String,
}

/// Creates the directory if needed, and opens its lock file.
pub(super) fn open_lock(path: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::options().write(true).create(true).truncate(false).mode(0o600).open(path.join(LOCK))
}

impl Folder {
    pub(super) fn new(path: PathBuf, cluster: &str) -> Self {
        Self { path, prefix: format!("quorate-{cluster}-") }
    }

    pub(super) fn path_of(&self, stored: Stored) -> PathBuf {
        self.path.join(self.name_of(stored))
    }

    pub(super) fn name_of(&self, stored: Stored) -> String {
        let suffix = if stored.is_complete { COMPLETE } else { INCOMPLETE };
        format!("{}{}{suffix}", self.prefix, stored.at.strftime(TIME_FORMAT))
    }

    /// Takes the lock until the file is dropped. Returns `None` if another node is writing.
    pub(super) fn lock(&self) -> io::Result<Option<File>> {
        let file = open_lock(&self.path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Lists this cluster's backups, newest first.
    pub(super) fn list(&self, now: Timestamp) -> io::Result<Vec<Stored>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let stored = entry.file_name().to_str().and_then(|name| self.recognize(name, now));
            found.extend(stored.filter(|_| entry.file_type().is_ok_and(|kind| kind.is_file())));
        }
        found.sort_unstable_by(|one, other| other.cmp(one));
        Ok(found)
    }

    /// Parses the name of one of this cluster's backups.
    pub(super) fn recognize(&self, name: &str, now: Timestamp) -> Option<Stored> {
        let rest = name.strip_prefix(&self.prefix)?;
        let incomplete = rest.strip_suffix(INCOMPLETE);
        let time = incomplete.or_else(|| rest.strip_suffix(COMPLETE))?;
        let at = Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?;
        let stored = Stored { at, is_complete: incomplete.is_none() };
        (at.duration_since(now) <= CLOCK_SKEW_MAX && self.name_of(stored) == name).then_some(stored)
    }

    /// Writes and verifies a backup, and only then gives it its name. The caller holds the lock.
    pub(super) fn write(
        &self,
        at: Timestamp,
        pieces: impl Iterator<Item = io::Result<Bytes>>,
        data_dir: &Path,
    ) -> io::Result<(Stored, Backup)> {
        let partial = self.path.join(PARTIAL);
        let write = || -> io::Result<_> {
            // A leftover from a crash.
            drop(fs::remove_file(&partial));
            let mut file =
                File::options().write(true).create_new(true).mode(0o600).open(&partial)?;
            let is_data_disk = file.metadata()?.dev() == fs::metadata(data_dir)?.dev();
            for piece in pieces {
                if is_data_disk {
                    check_space(data_dir)?;
                }
                file.write_all(&piece?)?;
            }
            file.sync_all()?;
            let backup = inspect(&partial)?;
            let stored = Stored { at, is_complete: backup.is_complete() };
            fs::rename(&partial, self.path_of(stored))?;
            File::open(&self.path)?.sync_all()?;
            Ok((stored, backup))
        };
        write().inspect_err(|_| drop(fs::remove_file(&partial)))
    }

    /// Deletes the [`surplus`]. The caller holds the lock.
    pub(super) fn rotate(&self, keep: u32, now: Timestamp) -> io::Result<()> {
        surplus(self.list(now)?, keep).try_for_each(|stored| fs::remove_file(self.path_of(stored)))
    }
}

/// Returns the backups beyond the newest `keep` complete ones. Incomplete ones never displace
/// those: at most `keep` of them stay, until `keep` complete ones are newer.
pub(super) fn surplus(newest_first: Vec<Stored>, keep: u32) -> impl Iterator<Item = Stored> {
    let (mut complete, mut incomplete) = (0, 0);
    newest_first.into_iter().filter(move |stored| {
        let is_surplus = complete >= keep || (!stored.is_complete && incomplete >= keep);
        complete += u32::from(stored.is_complete);
        incomplete += u32::from(!stored.is_complete);
        is_surplus
    })
}

/// A backup must not make the node refuse new runs.
fn check_space(data_dir: &Path) -> io::Result<()> {
    if DiskUsage::of(data_dir)?.pressure(DiskPressure::Ample) == DiskPressure::Ample {
        return Ok(());
    }
    Err(io::Error::other(
        "the disk is low on space and also holds the node's data; free up space, lower \
         --backup-keep, or move --backup-dir to another disk",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: i64, is_complete: bool) -> Stored {
        Stored { at: Timestamp::from_second(number * 86_400).unwrap(), is_complete }
    }

    fn folder_with(backups: &[Stored]) -> (tempfile::TempDir, Folder) {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path().to_owned(), "c1");
        backups.iter().for_each(|&stored| fs::write(folder.path_of(stored), "").unwrap());
        (dir, folder)
    }

    #[test]
    fn rotation_deletes_only_old_backups_of_this_cluster() {
        let (future, now) = (day(99, true), day(10, true).at);
        let (dir, folder) = folder_with(&[day(1, true), day(2, true), day(3, true), future]);
        let foreign = [
            "quorate-c2-19700101T000000Z.snapshot",
            "quorate-c1-19700101T000000Z.snapshot.gz",
            "quorate-c1-before-upgrade.snapshot",
            "quorate-17.snapshot",
        ];
        foreign.iter().for_each(|name| fs::write(dir.path().join(name), "").unwrap());
        folder.rotate(2, now).unwrap();
        assert_eq!(folder.list(now).unwrap(), [day(3, true), day(2, true)]);
        assert!(foreign.iter().all(|name| dir.path().join(name).exists()));
        assert!(folder.path_of(future).exists());
    }

    #[test]
    fn incomplete_backups_never_displace_complete_ones() {
        let kinds = [false, true, true, false, false, false];
        let all: Vec<_> = (1..).zip(kinds).map(|(number, kind)| day(number, kind)).collect();
        let ((_dir, folder), now) = (folder_with(&all), day(10, true).at);
        folder.rotate(2, now).unwrap();
        let kept = [day(6, false), day(5, false), day(3, true), day(2, true)];
        assert_eq!(folder.list(now).unwrap(), kept);
    }

    #[test]
    fn failed_or_invalid_backup_leaves_no_file() {
        let (dir, folder) = folder_with(&[]);
        for last in [Err(io::Error::other("interrupted")), Ok(Bytes::new())] {
            let pieces = [Ok(Bytes::from_static(b"not a backup")), last];
            assert!(folder.write(day(1, true).at, pieces.into_iter(), dir.path()).is_err());
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }

    #[test]
    fn second_writer_does_not_get_the_lock() {
        let (_dir, folder) = folder_with(&[]);
        let held = folder.lock().unwrap();
        assert!(held.is_some() && folder.lock().unwrap().is_none());
    }
}
