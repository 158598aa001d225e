//! Asks git about the repository that holds a workflow.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::ignore_rules::GIT;
use super::selection::Selection;
use crate::render::stdio::eprint_note;

/// Runs git in `dir`. Returns its output, or the first line of its error.
fn run(dir: &Path, arguments: &[&str]) -> Result<Vec<u8>, String> {
    let mut git = Command::new("git");
    // `core.fsmonitor` would run a program that the repository names.
    git.args(["-c", "core.fsmonitor=", "--no-optional-locks"]).args(arguments).current_dir(dir);
    // A git hook sets these for another working directory.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = git.output().map_err(|error| format!("could not run git: {error}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    Err(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("git failed").to_owned())
}

fn paths(dir: &Path, arguments: &[&str]) -> Result<BTreeSet<PathBuf>, String> {
    let listing = run(dir, arguments)?;
    let paths = listing.split(|&byte| byte == 0).filter(|path| !path.is_empty());
    Ok(paths.map(|path| OsStr::from_bytes(path).into()).collect())
}

/// Lists the tracked files under `dir`, relative to it. This runs no program of the repository, so
/// its owner does not matter, who in a CI container is often another user.
pub(super) fn tracked(dir: &Path) -> Result<BTreeSet<PathBuf>, String> {
    paths(dir, &["-c", "safe.directory=*", "ls-files", "-z", "--recurse-submodules"])
}

/// Whether a folder is the top of a working tree.
pub(super) fn is_top(dir: &Path) -> bool {
    dir.join(GIT).is_file() || dir.join(GIT).join("HEAD").exists()
}

/// A working tree, compared with its commit. Paths are relative to its root.
#[derive(Debug)]
struct Checkout {
    head: String,
    tracked: BTreeSet<PathBuf>,
    /// The files and submodules that differ from the commit.
    changed: BTreeSet<PathBuf>,
    deleted: Vec<PathBuf>,
}

impl Checkout {
    /// Returns `None` for a repository without a commit.
    fn read(root: &Path) -> Result<Option<Self>, String> {
        let tracked = paths(root, &["ls-files", "-z", "--recurse-submodules"])?;
        let Ok(head) = run(root, &["rev-parse", "--verify", "HEAD"]) else { return Ok(None) };
        let head = String::from_utf8_lossy(&head).trim().to_owned();
        let changed = paths(root, &["diff", "--name-only", "--no-renames", "-z", &head, "--"])?;
        let deleted = changed.iter().filter(|path| !root.join(path).exists()).cloned().collect();
        Ok(Some(Self { head, tracked, changed, deleted }))
    }

    fn has_committed(&self, path: &Path) -> bool {
        self.tracked.contains(path) && !path.ancestors().any(|it| self.changed.contains(it))
    }

    /// A file that was deleted near a shipped file may have been shipped too, so it counts.
    fn has_committed_all(&self, root: &Path, selection: &Selection) -> bool {
        let sources = selection.files.values().map(|file| &file.source);
        sources.filter_map(|source| source.strip_prefix(root).ok()).all(|path| {
            let folder = path.parent().unwrap_or(path);
            self.has_committed(path) && !self.deleted.iter().any(|it| it.starts_with(folder))
        })
    }
}

/// Finds the commits of workflows. Reads each repository, and checks each shared selection, once.
#[derive(Debug, Default)]
pub(crate) struct Commits<'a> {
    checkouts: BTreeMap<PathBuf, Option<Checkout>>,
    checked: Vec<(&'a Selection, bool)>,
}

impl<'a> Commits<'a> {
    /// Returns the commit of a tracked workflow file. It ends in `-dirty` if that file or a shipped
    /// one differs from the commit.
    pub(crate) fn of(&mut self, file: &Path, shipped: Option<&'a Selection>) -> Option<String> {
        let file = file.canonicalize().ok()?;
        let root = file.ancestors().find(|dir| is_top(dir))?;
        let checkout = self.checkouts.entry(root.to_owned()).or_insert_with(|| {
            let warn = |reason| eprint_note(format_args!("no git commit is recorded: {reason}"));
            Checkout::read(root).map_err(warn).ok()?
        });
        let checkout = checkout.as_ref()?;
        let path = file.strip_prefix(root).ok().filter(|path| checkout.tracked.contains(*path))?;
        let is_clean = checkout.has_committed(path)
            && shipped.is_none_or(|selection| {
                let known = self.checked.iter().find(|(it, _)| std::ptr::eq(*it, selection));
                known.map(|&(_, is_clean)| is_clean).unwrap_or_else(|| {
                    let is_clean = checkout.has_committed_all(root, selection);
                    self.checked.push((selection, is_clean));
                    is_clean
                })
            });
        Some(format!("{}{}", checkout.head, if is_clean { "" } else { "-dirty" }))
    }
}
