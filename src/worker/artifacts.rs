//! Collects a task's artifacts from its working directory.

mod confidential;
mod search;
mod selection;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::artifact_list;

use super::workspace::{Workspace, remove_all};
use crate::disk_fault::Fault;
use crate::isolation::Protected;
use crate::workspace::directory::AttemptDir;
pub(crate) use crate::workspace::directory::find;
use selection::{Missing, Selection};

/// Maximum number of artifacts per attempt. More files belong in an archive.
const ARTIFACTS_MAX: usize = 1_000;

/// The working directory of an attempt, to which artifact paths are relative.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) directory: PathBuf,
    /// Whether the directory is removed with the attempt. If not, its files can change later and
    /// belong to the user, so they are copied and never linked or moved.
    is_private: bool,
    /// The paths from which nothing may be copied.
    protected: Arc<Protected>,
}

impl Origin {
    /// The attempt's own directory.
    pub(crate) fn of(workspace: &Workspace) -> Self {
        Self { directory: workspace.work(), is_private: true, protected: Arc::default() }
    }

    /// The `workdir` of an attempt. It may be a symlink, as `/srv/app/current` often is.
    pub(crate) fn at(workspace: &Workspace, workdir: &str, protected: Arc<Protected>) -> Self {
        let directory = workspace.work().join(workdir);
        let directory = fs::canonicalize(&directory).unwrap_or(directory);
        Self { is_private: directory.starts_with(workspace.work()), directory, protected }
    }

    fn put_back(&self, new: &Path, entries: &[String]) -> io::Result<()> {
        if !self.is_private {
            return Ok(());
        }
        let lists = entries.iter().map(|entry| find(new, artifact_list::path_of(entry, entries)));
        lists.flatten().try_for_each(fs::remove_file)?;
        put_back(new, &self.directory)
    }

    fn save(&self, from: &Path, to: &Path, may_move: bool) -> io::Result<()> {
        match (self.is_private, may_move) {
            (true, true) => share(from, to),
            (true, false) => fs::hard_link(from, to).or_else(|_| self.protected.copy(from, to)),
            (false, _) => self.protected.copy(from, to),
        }
    }
}

/// The warnings for the task's log, or the reason why nothing was saved.
pub(crate) type Saved = Result<Vec<String>, Fault>;

/// Saves the artifacts of a successful attempt: either all of them or none.
///
/// If the agent dies before it reports the attempt, the next agent repeats this step. It finds the
/// files either in the working directory or already saved.
///
/// # Errors
///
/// A human-readable reason if an entry has no file inside the working directory.
pub(crate) fn keep(origin: &Origin, place: &AttemptDir, entries: &[String]) -> Saved {
    save(origin, place, entries, Missing::Fail)
}

/// Saves whichever artifacts a failed attempt produced, since they may explain the failure. That
/// failure is the one to report, so an error here becomes a warning.
pub(crate) fn save_existing(origin: &Origin, place: &AttemptDir, entries: &[String]) -> Saved {
    let saved = save(origin, place, entries, Missing::Allow);
    Ok(saved.unwrap_or_else(|fault| vec![selection::not_saved(&fault.reason)]))
}

/// Keeps the saved artifacts that contain a secret from viewers. None stays if that fails.
pub(crate) fn protect(place: &AttemptDir, masks: &Masks) -> Saved {
    let marked = confidential::mark(place, masks).map_err(|error| {
        let _ = remove_all(&place.artifacts());
        Fault::new("cannot search the artifacts for secrets", &error)
    })?;
    let note = |name| {
        format!("quorate: warning: artifact {name:?} contains a secret, so only authors get it")
    };
    Ok(marked.into_iter().map(note).collect())
}

fn save(origin: &Origin, place: &AttemptDir, entries: &[String], missing: Missing) -> Saved {
    let kept = place.artifacts();
    if fs::symlink_metadata(&kept).is_ok_and(|kept| kept.is_dir()) {
        return Ok(Vec::new());
    }
    let new = kept.with_extension("new");
    let failed = |error| Fault::new("cannot save artifacts", &error);
    origin.put_back(&new, entries).map_err(failed)?;
    let selection = Selection::of(origin, entries, missing)?;
    if !selection.files.is_empty() {
        // Use a fresh directory, because an existing one could contain symlinks.
        let made = place.create().and_then(|()| remove_all(&new));
        made.and_then(|()| fs::create_dir(&new)).map_err(failed)?;
        gather(origin, &new, &selection)?;
        remove_all(&kept).and_then(|()| fs::rename(&new, &kept)).map_err(failed)?;
    }
    Ok(selection.warnings)
}

/// Moves files back to `work` that [`share`] moved out before an earlier agent died.
fn put_back(new: &Path, work: &Path) -> io::Result<()> {
    // Neither may be a symlink, and the task could write to both.
    if ![new, work].iter().all(|path| fs::symlink_metadata(path).is_ok_and(|it| it.is_dir())) {
        return Ok(());
    }
    for entry in fs::read_dir(new)? {
        let entry = entry?;
        let (from, to) = (entry.path(), work.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            put_back(&from, &to)?;
        } else if fs::symlink_metadata(&to).is_err() {
            fs::rename(from, to)?;
        }
    }
    Ok(())
}

/// Links the selected files from the working directory into `kept`, and writes their lists.
///
/// No process of the task is running, so the files cannot change after they are checked.
fn gather(origin: &Origin, kept: &Path, selection: &Selection) -> Result<(), Fault> {
    let store = |path: &str, write: &dyn Fn(&Path) -> io::Result<()>| {
        let to = kept.join(path);
        let stored = to.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| write(&to));
        stored.map_err(|error| Fault::new(&format!("cannot save artifact {path:?}"), &error))
    };
    // Symbolic links go first, because saving their targets may move those away.
    let files = selection.files.iter().map(|(path, real)| (Path::new(path) == real, path, real));
    let mut files: Vec<_> = files.collect();
    files.sort_unstable();
    for (may_move, path, real) in files {
        let from =
            find(&origin.directory, real).map_err(|why| format!("artifact {path:?} {why}"))?;
        store(path, &|to| origin.save(&from, to, may_move))?;
    }
    selection.lists.iter().try_for_each(|(path, list)| store(path, &|to| fs::write(to, list)))
}

/// Checks that the artifacts exist, without saving them.
///
/// # Errors
///
/// As for [`keep`].
pub(crate) fn check(origin: &Origin, entries: &[String]) -> Result<(), String> {
    Selection::of(origin, entries, Missing::Fail).map(drop)
}

/// Whether `entries` select a canonical path below the current directory.
#[cfg(feature = "sql")]
pub(crate) fn selects(entries: &[String], file: &Path) -> bool {
    let Ok(directory) = fs::canonicalize(".") else { return false };
    let origin = Origin { directory, is_private: true, protected: Arc::default() };
    let found = Selection::of(&origin, entries, Missing::Allow).unwrap_or_default();
    found.files.values().any(|path| origin.directory.join(path) == file)
}

/// Hard-links a file, or moves it if linking fails. A container may have written the file as
/// another user.
fn share(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|_| fs::rename(from, to))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use quorate_model::workflow::OnMasterLoss;
    use quorate_model::{Attempt, TaskId};

    use super::super::workspace::Workspaces;
    use super::*;

    fn place(dir: &tempfile::TempDir) -> (Workspace, AttemptDir) {
        let place = AttemptDir::of(dir.path(), TaskId::default(), Attempt(1));
        let workspaces = Arc::new(Workspaces::new(dir.path().to_owned()));
        let workspace = workspaces.take(OnMasterLoss::Stop).unwrap();
        fs::write(dir.path().join("secret"), "s").unwrap();
        let work = workspace.work();
        fs::create_dir(work.join("sub")).unwrap();
        fs::write(work.join("a.csv"), "a").unwrap();
        fs::write(work.join("sub/b.csv"), "b").unwrap();
        symlink(dir.path().join("secret"), work.join("link")).unwrap();
        symlink(dir.path(), work.join("linked")).unwrap();
        (workspace, place)
    }

    #[test]
    fn saves_nested_files_and_is_idempotent() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let paths = ["a.csv".to_owned(), "./sub/b.csv".to_owned()];
        keep(&Origin::of(&workspace), &place, &paths).unwrap();
        // The next agent may find the workspace already cleaned.
        fs::remove_dir_all(workspace.work()).unwrap();
        keep(&Origin::of(&workspace), &place, &paths).unwrap();
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn recovers_files_moved_by_a_crashed_agent() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let (work, new) = (workspace.work(), place.artifacts().with_extension("new"));
        fs::create_dir_all(new.join("sub")).unwrap();
        fs::rename(work.join("a.csv"), new.join("a.csv")).unwrap();
        fs::rename(work.join("sub/b.csv"), new.join("sub/b.csv")).unwrap();
        fs::write(new.join("*.csv"), "a.csv").unwrap();
        fs::write(new.join("why?.csv"), "moved").unwrap();
        keep(&Origin::of(&workspace), &place, &["*.csv".to_owned(), "sub/b.csv".to_owned()])
            .unwrap();
        assert_eq!(fs::read(place.artifacts().join("*.csv")).unwrap(), b"a.csv\nwhy?.csv");
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn recovers_files_of_a_failed_attempt_without_following_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let (work, new) = (workspace.work(), place.artifacts().with_extension("new"));
        fs::create_dir_all(new.join("away")).unwrap();
        fs::rename(work.join("a.csv"), new.join("a.csv")).unwrap();
        fs::write(new.join("away/planted"), "x").unwrap();
        symlink(dir.path(), work.join("away")).unwrap();
        save_existing(&Origin::of(&workspace), &place, &["a.csv".to_owned()]).unwrap();
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert!(!dir.path().join("planted").exists());
    }

    #[test]
    fn saves_existing_artifacts_of_a_failed_attempt() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let paths = ["missing", "a.csv", "*.txt", "sub/*.csv", "link"].map(str::to_owned);
        save_existing(&Origin::of(&workspace), &place, &paths).unwrap();
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
        assert!(!place.artifacts().join("link").exists());
    }

    #[test]
    fn saves_and_lists_the_matches_of_a_pattern() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        keep(&Origin::of(&workspace), &place, &["**/*.csv".into(), "a.csv".into()]).unwrap();
        let list = fs::read_to_string(place.artifacts().join("**/*.csv")).unwrap();
        assert_eq!(list, "a.csv\nsub/b.csv");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn patterns_may_be_nested() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let patterns = ["*/*.csv", "*", "*.csv", "*"].map(str::to_owned);
        keep(&Origin::of(&workspace), &place, &patterns).unwrap();
        let list = |name| fs::read_to_string(place.artifacts().join(name)).unwrap();
        assert_eq!(list("*"), "a.csv\nsub/b.csv");
        assert_eq!(list("*.csv"), "a.csv");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn rejects_escaping_paths_and_non_files() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        for (path, word) in [
            ("../output", "is outside"),
            ("sub/../../script", "is outside"),
            ("/etc/passwd", "is outside"),
            ("link", "symbolic link"),
            ("linked/secret", "symbolic link"),
            ("{..,.}/*", "no file matches"),
            ("", "not a regular file"),
            (".", "not a regular file"),
            ("missing", "does not exist"),
            ("a.csv/x", "does not exist"),
            ("a\0", "does not exist"),
        ] {
            let reason =
                keep(&Origin::of(&workspace), &place, &[path.to_owned()]).unwrap_err().reason;
            assert!(reason.contains(word), "{path:?}: {reason}");
            assert!(!place.artifacts().exists());
        }
        place.create().unwrap();
        symlink(dir.path(), place.artifacts()).unwrap();
        keep(&Origin::of(&workspace), &place, &["a.csv".to_owned()]).unwrap();
        assert!(place.artifacts().join("a.csv").exists());
        assert!(dir.path().join("secret").exists() && !dir.path().join("a.csv").exists());
    }

    fn select(origin: &Origin, entries: &[&str]) -> Result<Selection, String> {
        let entries: Vec<String> = entries.iter().map(|&entry| entry.to_owned()).collect();
        Selection::of(origin, &entries, Missing::Fail)
    }

    #[test]
    fn each_file_is_selected_or_named() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, _) = place(&dir);
        let work = workspace.work();
        fs::write(work.join("sub/.c.csv"), "").unwrap();
        fs::write(work.join("*.csv"), "").unwrap();
        symlink("sub", work.join("alias")).unwrap();
        for (entries, files, named) in [
            ("sub", "sub/.c.csv sub/b.csv", ""),
            ("s*/", "sub/.c.csv sub/b.csv", ""),
            ("alias/b.csv", "alias/b.csv", ""),
            ("[ab].{csv,tsv}", "a.csv", ""),
            ("sub/**", "sub/b.csv", "sub/.c.csv"),
            ("sub/** sub/.*", "sub/.c.csv sub/b.csv", ""),
            ("*.csv", "a.csv", "*.csv"),
            ("[as]*", "a.csv", "alias sub"),
            ("**/b.csv", "sub/b.csv", "alias linked"),
        ] {
            let list: Vec<&str> = entries.split(' ').collect();
            let found = select(&Origin::of(&workspace), &list).unwrap();
            let skipped = found.warnings.iter().filter_map(|line| line.split('"').nth(1));
            assert_eq!(Vec::from_iter(skipped).join(" "), named, "{entries}");
            assert_eq!(Vec::from_iter(found.files.into_keys()).join(" "), files, "{entries}");
        }
        let shared = Origin { is_private: false, ..Origin::of(&workspace) };
        assert!(select(&shared, &["alias"]).unwrap_err().contains("in an absolute `workdir`"));
    }

    #[test]
    fn a_folder_has_between_one_and_a_thousand_files() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let (origin, out) = (Origin::of(&workspace), workspace.work().join("out"));
        fs::create_dir(&out).unwrap();
        assert!(select(&origin, &["out"]).unwrap_err().ends_with("is an empty folder"));
        (0..ARTIFACTS_MAX).for_each(|at| fs::write(out.join(format!(".{at}")), "").unwrap());
        assert_eq!(select(&origin, &["out"]).unwrap().files.len(), ARTIFACTS_MAX);
        fs::write(out.join("last"), "").unwrap();
        assert!(select(&origin, &["out"]).unwrap_err().contains("more than 1000 files"));
        assert!(select(&origin, &["out/*"]).unwrap().warnings[100].ends_with("900 more paths"));
        let warnings = save_existing(&origin, &place, &["out".into(), "a.csv".into()]).unwrap();
        assert!(warnings[0].contains("more than 1000 files"), "{warnings:?}");
        assert!(place.artifacts().join("a.csv").exists());
    }

    #[test]
    fn deep_directories_need_no_stack_and_are_read_once() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, _) = place(&dir);
        let (origin, folders) = (Origin::of(&workspace), ["d"; 400].join("/"));
        fs::create_dir_all(workspace.work().join(&folders)).unwrap();
        fs::write(workspace.work().join(&folders).join("a.tsv"), "").unwrap();
        let pattern = format!("{}*.tsv", "**/".repeat(60));
        let small = std::thread::Builder::new().stack_size(64 * 1024);
        let found = small.spawn(move || select(&origin, &[&pattern, "d"])).unwrap().join().unwrap();
        assert_eq!(Vec::from_iter(found.unwrap().files.into_keys()), [format!("{folders}/a.tsv")]);
    }
}
