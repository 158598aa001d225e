//! The rules of `.gitignore` and `.quorateignore` files.
//!
//! Only files that are checked in with a project count. The user's global ignore file and
//! `.git/info/exclude` differ between machines, and would make one commit deploy different files.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::text_file;

/// The ignore files of one directory. The later one overrides the earlier one.
const FILES: [&str; 2] = [".gitignore", OWN];

const OWN: &str = ".quorateignore";

/// The name of git's own directory, or of the file that points to it.
pub(crate) const GIT: &str = ".git";

/// Returns the absolute path `dir` and, inside a git repository, its parents up to the root.
pub(crate) fn project_dirs(dir: &Path) -> Vec<&Path> {
    let top = dir.ancestors().position(|dir| dir.join(GIT).exists()).unwrap_or(0);
    dir.ancestors().take(top + 1).collect()
}

/// The rules that apply in a directory, outermost first. All paths are absolute.
#[derive(Clone, Debug, Default)]
pub(crate) struct IgnoreRules(Vec<Arc<IgnoreFile>>);

#[derive(Debug)]
struct IgnoreFile {
    rules: Gitignore,
    /// For a `.quorateignore`, its rules without `!`.
    own_exclusions: Option<Gitignore>,
}

impl IgnoreFile {
    fn new(dir: &Path, text: &str, is_own: bool) -> Result<Self, ignore::Error> {
        let build = |keeps: fn(&&str) -> bool| {
            let mut builder = GitignoreBuilder::new(dir);
            for line in text.lines().filter(keeps) {
                // Like git, treat a malformed pattern as one that matches nothing.
                builder.add_line(None, line).ok();
            }
            builder.build()
        };
        let own_exclusions = is_own.then(|| build(|line| !line.starts_with('!'))).transpose()?;
        Ok(Self { rules: build(|_| true)?, own_exclusions })
    }

    /// Whether a `!` only takes back a rule of this file. Such a list of exceptions is meant to ship
    /// less, so it does not ask for what git leaves out.
    fn is_exception(&self, path: &Path, is_dir: bool) -> bool {
        self.own_exclusions.as_ref().is_some_and(|it| it.matched(path, is_dir).is_ignore())
    }
}

impl IgnoreRules {
    /// Returns the rules of `dir` and, inside a git repository, of its parents in the repository.
    ///
    /// # Errors
    ///
    /// Fails if an ignore file cannot be read.
    pub(crate) fn of(dir: &Path) -> anyhow::Result<Self> {
        project_dirs(dir).iter().rev().try_fold(Self::default(), |rules, dir| rules.enter(dir))
    }

    /// Adds the lines of `text` as rules of `dir` that all others override.
    pub(crate) fn with_defaults(mut self, dir: &Path, text: &str) -> anyhow::Result<Self> {
        self.0.insert(0, Arc::new(IgnoreFile::new(dir, text, true)?));
        Ok(self)
    }

    /// Returns the rules of the subdirectory `dir`.
    ///
    /// # Errors
    ///
    /// Fails if an ignore file cannot be read.
    pub(crate) fn enter(&self, dir: &Path) -> anyhow::Result<Self> {
        let mut rules = self.clone();
        for path in FILES.iter().map(|name| dir.join(name)).filter(|path| path.is_file()) {
            let file = IgnoreFile::new(dir, &text_file::read_lossy(&path)?, path.ends_with(OWN));
            let file = file.with_context(|| format!("could not use {}", path.display()))?;
            rules.0.push(Arc::new(file));
        }
        Ok(rules)
    }

    /// Returns whether an entry of the directory is ignored.
    pub(crate) fn ignores(&self, path: &Path, is_dir: bool) -> bool {
        let mut matches = self.0.iter().rev().map(|file| file.rules.matched(path, is_dir));
        matches.find(|found| !found.is_none()).is_some_and(|found| found.is_ignore())
    }

    /// Returns whether a `.quorateignore` asks for a path with `!`.
    pub(super) fn is_kept_on_purpose(&self, path: &Path, is_dir: bool) -> bool {
        let mut own = self.own().filter(|it| path.starts_with(it.rules.path()));
        own.any(|it| {
            it.rules.matched(path, is_dir).is_whitelist() && !it.is_exception(path, is_dir)
        })
    }

    fn own(&self) -> impl DoubleEndedIterator<Item = &Arc<IgnoreFile>> {
        self.0.iter().filter(|file| file.own_exclusions.is_some())
    }

    /// Returns whether a `.quorateignore` keeps an entry or leaves it out, if one matches it.
    pub(super) fn own_verdict(&self, path: &Path, is_dir: bool) -> Option<bool> {
        let mut matches = self.own().rev().map(|file| (file, file.rules.matched(path, is_dir)));
        let (file, found) = matches.find(|(_, found)| !found.is_none())?;
        (found.is_ignore() || !file.is_exception(path, is_dir)).then(|| found.is_whitelist())
    }

    /// Returns whether the directory itself, or a folder above it, is ignored.
    pub(super) fn ignores_any(&self, dir: &Path) -> bool {
        dir.ancestors().any(|dir| {
            let above = |it: &&Arc<IgnoreFile>| {
                dir.parent().is_some_and(|up| up.starts_with(it.rules.path()))
            };
            Self(self.0.iter().filter(above).cloned().collect()).ignores(dir, true)
        })
    }
}
