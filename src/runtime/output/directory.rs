//! The on-disk directory that holds an attempt's log and artifacts.
//!
//! ```text
//! attempts/<run>/<task index>-<attempt>
//! ├── log         stdout and stderr, if there was any
//! ├── artifacts   the artifact files, if any
//! ├── *.sums      the manifests of the artifacts and of a long log
//! └── copied      empty marker: another node has a copy of both
//! ```
//! Names are built from ids only. An empty attempt directory is never created, so if the run
//! directory exists and the attempt directory does not, the attempt printed nothing, unless a
//! marker in the run directory says that its logs have expired.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};

use quorate_model::{Attempt, RunId, TaskId};

use super::manifest::Manifest;
use super::retention::Part;

/// The subdirectory of the worker directory that holds logs and artifacts.
pub const ATTEMPTS: &str = "attempts";

/// A file of an attempt. An artifact is named by its relative path, and the log has no name.
pub type Named = (Option<String>, PathBuf);

/// The directory of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptDir {
    directory: PathBuf,
}

impl AttemptDir {
    /// Returns the directory of an attempt under the worker's `attempts` directory.
    pub fn of(attempts: &Path, task: TaskId, attempt: Attempt) -> Self {
        let name = format!("{}-{}", task.index, attempt.0);
        Self { directory: run_directory(attempts, task.run).join(name) }
    }

    /// Creates the run directory.
    pub fn prepare(&self) -> io::Result<()> {
        let run = self.directory.parent().expect("the run directory is its parent");
        match fs::create_dir(run) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::create_dir_all(run),
            made => made,
        }
    }

    /// Creates the attempt directory. Call it only when there is something to store.
    pub fn create(&self) -> io::Result<()> {
        fs::create_dir_all(&self.directory)
    }

    /// Returns whether the attempt stored anything.
    pub fn exists(&self) -> bool {
        self.directory.exists()
    }

    /// The path of the log file.
    pub fn log(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// The path of the artifacts directory.
    pub fn artifacts(&self) -> PathBuf {
        self.directory.join("artifacts")
    }

    /// The path of the marker that says that the attempt is replicated.
    pub fn copied(&self) -> PathBuf {
        self.directory.join("copied")
    }

    /// Fsyncs the artifacts and the directories that lead to them.
    pub fn sync_artifacts(&self) -> io::Result<()> {
        let (files, _) = self.files()?;
        let artifacts = self.artifacts();
        // Above it are the directories of the attempt, the run and all runs.
        let top = artifacts.ancestors().nth(3).ok_or(io::ErrorKind::InvalidInput)?;
        let mut folders = BTreeSet::new();
        for (_, file) in files.iter().filter(|(name, _)| name.is_some()) {
            open_to_read(file)?.sync_all()?;
            folders.extend(file.ancestors().skip(1).take_while(|folder| folder.starts_with(top)));
        }
        folders.into_iter().try_for_each(|folder| File::open(folder)?.sync_all())
    }

    /// Returns the attempt's files and their total size.
    ///
    /// # Errors
    ///
    /// If the files cannot be listed, for example because the directory was removed.
    pub fn files(&self) -> io::Result<(Vec<Named>, u64)> {
        fs::metadata(&self.directory)?;
        let listed = [self.list(Part::Logs)?, self.list(Part::Artifacts)?].concat();
        let bytes = listed.iter().map(|(_, size)| size).sum();
        let files = listed.into_iter().map(|(name, _)| {
            let path = name.as_ref().map_or_else(|| self.log(), |it| self.artifacts().join(it));
            (name, path)
        });
        Ok((files.collect(), bytes))
    }

    /// Returns the names and the sizes of the files in a part.
    pub(super) fn list(&self, part: Part) -> io::Result<Vec<(Option<String>, u64)>> {
        if part == Part::Logs {
            return Ok(Vec::from_iter(fs::symlink_metadata(self.log()).map(|it| (None, it.len()))));
        }
        let (root, mut files) = (self.artifacts(), Vec::new());
        let mut open = Vec::from_iter(root.is_dir().then(|| root.clone()));
        while let Some(folder) = open.pop() {
            for entry in fs::read_dir(folder)? {
                let entry = entry?;
                let (path, metadata) = (entry.path(), entry.metadata()?);
                if metadata.is_dir() {
                    open.push(path);
                } else if let Some(name) = path.strip_prefix(&root).ok().and_then(Path::to_str) {
                    files.push((Some(name.to_owned()), metadata.len()));
                }
            }
        }
        Ok(files)
    }

    /// Returns the size of the log, or 0 if there is none.
    pub fn log_size(&self) -> u64 {
        fs::symlink_metadata(self.log()).map_or(0, |log| log.len())
    }

    /// The path of a part's manifest.
    pub(super) fn manifest(&self, part: Part) -> PathBuf {
        self.directory.join(Manifest::path(part).trim_start_matches('/'))
    }

    /// Returns the saved manifests, under the names that they have in a pack.
    pub fn manifests(&self) -> Vec<Named> {
        let all = Part::ALL.map(|it| (Some(Manifest::path(it).to_owned()), self.manifest(it)));
        all.into_iter().filter(|(_, path)| path.is_file()).collect()
    }

    /// Saves a manifest, unless its checksum implies it.
    pub fn save_manifest(&self, part: Part, manifest: &Manifest) -> io::Result<()> {
        if manifest.checksum().is_none_or(|it| Manifest::implied(part, it).is_some()) {
            return Ok(());
        }
        let mut file = tempfile::NamedTempFile::new_in(&self.directory)?;
        file.write_all(&manifest.encode())?;
        file.persist(self.manifest(part))?;
        Ok(())
    }

    /// Removes the files of a part, if there are any.
    pub fn remove(&self, part: Part) -> io::Result<()> {
        let _ = fs::remove_file(self.manifest(part));
        let removed = match part {
            Part::Logs => fs::remove_file(self.log()),
            Part::Artifacts => fs::remove_dir_all(self.artifacts()),
        };
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// Lists every attempt that has a directory, oldest run first.
pub fn all(attempts: &Path) -> io::Result<impl Iterator<Item = (TaskId, Attempt)>> {
    let names = |folder: &Path| -> io::Result<Vec<String>> {
        let entries = fs::read_dir(folder)?.flatten();
        Ok(entries.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    };
    let runs = names(attempts)?.into_iter().filter_map(|name| name.parse::<RunId>().ok());
    let mut runs: Vec<RunId> = runs.collect();
    runs.sort_unstable();
    let attempts = attempts.to_owned();
    Ok(runs.into_iter().flat_map(move |run| {
        // The run may have been removed in the meantime.
        let found = names(&run_directory(&attempts, run)).unwrap_or_default();
        found.into_iter().filter_map(move |name| {
            let (index, attempt) = name.split_once('-')?;
            let task = TaskId { run, index: index.parse().ok()? };
            Some((task, Attempt(attempt.parse().ok()?)))
        })
    }))
}

/// Lists the attempts in a run's directory.
pub fn of_run(run_directory: &Path) -> io::Result<impl Iterator<Item = AttemptDir>> {
    let entries = fs::read_dir(run_directory)?.flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(folders.map(|entry| AttemptDir { directory: entry.path() }))
}

/// Opens a regular file at a path where a task may have put something else. Never follows a symlink
/// and never blocks on a FIFO.
pub fn open_plain(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    if file.metadata()?.is_file() {
        return Ok(file);
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"))
}

/// Like [`open_plain`], for reading.
pub fn open_to_read(path: &Path) -> io::Result<File> {
    open_plain(File::options().read(true), path)
}

/// The directory with every attempt of a run on this worker.
pub fn run_directory(attempts: &Path, run: RunId) -> PathBuf {
    attempts.join(run.to_string())
}

/// Resolves `path` to a regular file under `root`, without following symlinks or leaving `root`.
///
/// # Errors
///
/// The problem, as a phrase to append to the artifact's name.
pub fn find(root: &Path, path: impl AsRef<Path>) -> Result<PathBuf, String> {
    let mut found = root.to_path_buf();
    if fs::symlink_metadata(root).is_ok_and(|root| root.is_symlink()) {
        return Err("is under a symbolic link".to_owned());
    }
    let mut kind = None;
    for component in path.as_ref().components() {
        match component {
            Component::Normal(name) => found.push(name),
            Component::CurDir => continue,
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                return Err("is outside the working directory".to_owned());
            }
        }
        let file_type = match fs::symlink_metadata(&found) {
            Ok(metadata) => metadata.file_type(),
            Err(error) if is_absence(&error) => return Err("does not exist".to_owned()),
            Err(error) => return Err(format!("cannot be read: {error}")),
        };
        if file_type.is_symlink() {
            return Err("is a symbolic link or is under one".to_owned());
        }
        kind = Some(file_type);
    }
    match kind {
        Some(kind) if kind.is_file() => Ok(found),
        Some(_) | None => Err("is not a regular file".to_owned()),
    }
}

fn is_absence(error: &io::Error) -> bool {
    // InvalidInput means that the path contains a NUL, so no such file can exist.
    let absent =
        [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory, io::ErrorKind::InvalidInput];
    absent.contains(&error.kind())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn opens_neither_links_nor_pipes() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        fs::write(&file, "x").unwrap();
        symlink(&file, &link).unwrap();
        assert!(open_plain(File::options().read(true), &file).is_ok());
        assert!(open_plain(File::options().read(true), &link).is_err());
        assert!(open_plain(File::options().read(true), dir.path()).is_err());
        let pipe = dir.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        assert!(open_plain(File::options().read(true), &pipe).is_err());
        assert!(open_plain(File::options().append(true), &pipe).is_err());
    }
}
