//! The files of a task that are kept.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use quorate_api::backend::READ_BYTES_MAX;

use super::pattern;
use super::place::Place;
use super::workspace::{Workspace, remove_all};

/// Artifacts of one attempt: more would be a case for an archive.
const ARTIFACTS_MAX: usize = 1_000;

/// Keeps the artifacts of an attempt that succeeded: all of them, or none.
///
/// An agent that dies before it has told of the attempt leaves it to the next to judge it again. That
/// finds them where they were, or kept already.
///
/// # Errors
///
/// In words for people, if one is not there, or is no regular file within the working directory.
pub(super) fn keep(workspace: &Workspace, place: &Place, paths: &[String]) -> Result<(), String> {
    let kept = place.artifacts();
    let is_done = fs::symlink_metadata(&kept).is_ok_and(|kept| kept.is_dir());
    if paths.is_empty() || is_done {
        return Ok(());
    }
    // It must be new: in one that is there already, anything may be a link.
    let new = kept.with_extension("new");
    let failed = |error| format!("artifacts cannot be kept: {error}");
    let made = place
        .create()
        .and_then(|()| put_back(&new, &workspace.work()))
        .and_then(|()| remove_all(&new))
        .and_then(|()| fs::create_dir(&new));
    made.map_err(failed)?;
    gather(&workspace.work(), &new, paths)?;
    remove_all(&kept).and_then(|()| fs::rename(&new, &kept)).map_err(failed)
}

/// Returns to `work` what an agent that died half way had moved from there, as [`share`] may.
fn put_back(new: &Path, work: &Path) -> io::Result<()> {
    // Neither may be a link: the task could write to both.
    if ![new, work].iter().all(|path| fs::symlink_metadata(path).is_ok_and(|it| it.is_dir())) {
        return Ok(());
    }
    for entry in fs::read_dir(new)? {
        let entry = entry?;
        let (from, to) = (entry.path(), work.join(entry.file_name()));
        let is_list = entry.file_name().to_str().is_some_and(pattern::is_pattern);
        if entry.file_type()?.is_dir() {
            put_back(&from, &to)?;
        } else if !is_list && fs::symlink_metadata(&to).is_err() {
            fs::rename(from, to)?;
        }
    }
    Ok(())
}

/// Has the files of `work` that are asked for in `kept`, too.
///
/// Nothing of the task runs any more, so what is checked here stays so. What matched a pattern is
/// listed, a line each, in a file under the name of the pattern: whoever asks for the artifacts
/// knows that name alone.
fn gather(work: &Path, kept: &Path, paths: &[String]) -> Result<(), String> {
    let (mut files, mut lists) = (Vec::new(), Vec::new());
    for path in paths {
        if !pattern::is_pattern(path) {
            files.push(path.clone());
            continue;
        }
        let found = pattern::find(work, path, ARTIFACTS_MAX)?;
        files.extend_from_slice(&found);
        lists.push((PathBuf::from(path), found));
    }
    // Below a list there can be no other: it has what matched either pattern.
    lists.sort_unstable();
    lists.dedup_by(|below, above| {
        let is_below = below.0.starts_with(&above.0);
        if is_below {
            above.1.append(&mut below.1);
        }
        is_below
    });
    // What two patterns match is kept once.
    files.sort_unstable();
    files.dedup();
    if files.len() > ARTIFACTS_MAX {
        let count = files.len();
        return Err(format!("{count} artifacts are asked for; {ARTIFACTS_MAX} is the most"));
    }
    for path in &files {
        let from = find(work, path).map_err(|reason| format!("the artifact {path:?} {reason}"))?;
        let to = kept.join(path);
        let shared =
            to.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| share(&from, &to));
        shared.map_err(|error| format!("the artifact {path:?} cannot be kept: {error}"))?;
    }
    for (pattern, found) in lists {
        let (list, found) = (kept.join(&pattern), found.join("\n"));
        // It is read at once.
        if found.len() > READ_BYTES_MAX as usize {
            return Err(format!("the names of what matches the artifact {pattern:?} are too long"));
        }
        let written = list.parent().map_or(Ok(()), fs::create_dir_all);
        written
            .and_then(|()| fs::write(list, found))
            .map_err(|error| format!("artifacts cannot be kept: {error}"))?;
    }
    Ok(())
}

/// Has a file at both places, or only at the second where that cannot be had: a container may have
/// written it as somebody else.
fn share(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|_| fs::rename(from, to))
}

/// Keeps those artifacts of an attempt that failed which it got to: they may tell why.
pub(super) fn keep_what_is_there(workspace: &Workspace, place: &Place, paths: &[String]) {
    let work = workspace.work();
    let is_there = |path: &&String| {
        if pattern::is_pattern(path) {
            pattern::find(&work, path, ARTIFACTS_MAX).is_ok()
        } else {
            find(&work, path).is_ok()
        }
    };
    // What cannot be put back is not there.
    let _ = put_back(&place.artifacts().with_extension("new"), &work);
    let found: Vec<String> = paths.iter().filter(is_there).cloned().collect();
    // It has failed already, and that is what people are told.
    let _ = keep(workspace, place, &found);
}

/// The regular file at `path` below `root`, reached without a link and without leaving it.
///
/// # Errors
///
/// What it is instead, to be put behind its name.
pub(crate) fn find(root: &Path, path: &str) -> Result<PathBuf, String> {
    let mut found = root.to_path_buf();
    if fs::symlink_metadata(root).is_ok_and(|root| root.is_symlink()) {
        return Err("lies behind a symbolic link".to_owned());
    }
    let mut kind = None;
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => found.push(name),
            Component::CurDir => continue,
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                return Err("leads out of the working directory".to_owned());
            }
        }
        let file_type = match fs::symlink_metadata(&found) {
            Ok(metadata) => metadata.file_type(),
            Err(error) if is_absence(&error) => return Err("does not exist".to_owned()),
            Err(error) => return Err(format!("cannot be read: {error}")),
        };
        if file_type.is_symlink() {
            return Err("is, or lies behind, a symbolic link".to_owned());
        }
        kind = Some(file_type);
    }
    match kind {
        Some(kind) if kind.is_file() => Ok(found),
        Some(_) | None => Err("is not a regular file".to_owned()),
    }
}

fn is_absence(error: &io::Error) -> bool {
    // InvalidInput: a NUL, which no name can have.
    let absent =
        [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory, io::ErrorKind::InvalidInput];
    absent.contains(&error.kind())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::sync::Arc;

    use quorate_model::workflow::OnMasterLoss;
    use quorate_model::{Attempt, TaskId};

    use super::super::workspace::Workspaces;
    use super::*;

    fn place(dir: &tempfile::TempDir) -> (Workspace, Place) {
        let place = Place::of(dir.path(), TaskId::default(), Attempt(1));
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
    fn keeps_files_also_from_below_and_again_for_the_next_agent() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let paths = ["a.csv".to_owned(), "./sub/b.csv".to_owned()];
        keep(&workspace, &place, &paths).unwrap();
        // The next one may find that it has been cleaned already.
        fs::remove_dir_all(workspace.work()).unwrap();
        keep(&workspace, &place, &paths).unwrap();
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn keeps_what_an_agent_that_died_had_moved() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let (work, new) = (workspace.work(), place.artifacts().with_extension("new"));
        fs::create_dir_all(new.join("sub")).unwrap();
        fs::rename(work.join("a.csv"), new.join("a.csv")).unwrap();
        fs::rename(work.join("sub/b.csv"), new.join("sub/b.csv")).unwrap();
        fs::write(new.join("*.csv"), "a.csv").unwrap();
        keep(&workspace, &place, &["*.csv".to_owned(), "sub/b.csv".to_owned()]).unwrap();
        assert_eq!(fs::read(place.artifacts().join("*.csv")).unwrap(), b"a.csv");
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn puts_back_for_a_failure_too_and_never_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let (work, new) = (workspace.work(), place.artifacts().with_extension("new"));
        fs::create_dir_all(new.join("away")).unwrap();
        fs::rename(work.join("a.csv"), new.join("a.csv")).unwrap();
        fs::write(new.join("away/planted"), "x").unwrap();
        symlink(dir.path(), work.join("away")).unwrap();
        keep_what_is_there(&workspace, &place, &["a.csv".to_owned()]);
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert!(!dir.path().join("planted").exists());
    }

    #[test]
    fn keeps_what_a_failure_has_left() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let paths = ["missing", "a.csv", "*.txt", "sub/*.csv", "link"].map(str::to_owned);
        keep_what_is_there(&workspace, &place, &paths);
        assert_eq!(fs::read(place.artifacts().join("a.csv")).unwrap(), b"a");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
        assert!(!place.artifacts().join("link").exists());
    }

    #[test]
    fn keeps_what_matches_a_pattern_and_lists_it_under_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        keep(&workspace, &place, &["**/*.csv".into(), "a.csv".into()]).unwrap();
        let list = fs::read_to_string(place.artifacts().join("**/*.csv")).unwrap();
        assert_eq!(list, "a.csv\nsub/b.csv");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn patterns_may_be_below_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        let patterns = ["*/*.csv", "*", "*.csv", "*"].map(str::to_owned);
        keep(&workspace, &place, &patterns).unwrap();
        let list = |name| fs::read_to_string(place.artifacts().join(name)).unwrap();
        assert_eq!(list("*"), "a.csv\na.csv\nsub/b.csv");
        assert_eq!(list("*.csv"), "a.csv");
        assert_eq!(fs::read(place.artifacts().join("sub/b.csv")).unwrap(), b"b");
    }

    #[test]
    fn refuses_every_way_out_and_what_is_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, place) = place(&dir);
        for (path, word) in [
            ("../output", "leads out"),
            ("sub/../../script", "leads out"),
            ("/etc/passwd", "leads out"),
            ("link", "symbolic link"),
            ("linked/secret", "symbolic link"),
            ("sub", "not a regular file"),
            ("", "not a regular file"),
            (".", "not a regular file"),
            ("missing", "does not exist"),
            ("a.csv/x", "does not exist"),
            ("a\0", "does not exist"),
        ] {
            let reason = keep(&workspace, &place, &[path.to_owned()]).unwrap_err();
            assert!(reason.contains(word), "{path:?}: {reason}");
            assert!(!place.artifacts().exists());
        }
        symlink(dir.path(), place.artifacts()).unwrap();
        keep(&workspace, &place, &["a.csv".to_owned()]).unwrap();
        assert!(place.artifacts().join("a.csv").exists());
        assert!(dir.path().join("secret").exists() && !dir.path().join("a.csv").exists());
    }
}
