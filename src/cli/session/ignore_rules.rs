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
    /// Whether this is a `.quorateignore`.
    is_own: bool,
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
        let mut builder = GitignoreBuilder::new(dir);
        for line in text.lines() {
            builder.add_line(None, line)?;
        }
        self.0.insert(0, Arc::new(IgnoreFile { rules: builder.build()?, is_own: true }));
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
            let mut builder = GitignoreBuilder::new(dir);
            for line in text_file::read_lossy(&path)?.lines() {
                // Like git, treat a malformed pattern as one that matches nothing.
                builder.add_line(None, line).ok();
            }
            let built =
                builder.build().with_context(|| format!("could not use {}", path.display()))?;
            rules.0.push(Arc::new(IgnoreFile { rules: built, is_own: path.ends_with(OWN) }));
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
        let mut own = self.0.iter().filter(|it| it.is_own && path.starts_with(it.rules.path()));
        own.any(|file| file.rules.matched(path, is_dir).is_whitelist())
    }

    /// Returns whether a `.quorateignore` keeps an entry or leaves it out, if one matches it.
    pub(super) fn own_verdict(&self, path: &Path, is_dir: bool) -> Option<bool> {
        let own = self.0.iter().rev().filter(|file| file.is_own);
        let mut matches = own.map(|file| file.rules.matched(path, is_dir));
        matches.find(|found| !found.is_none()).map(|found| found.is_whitelist())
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
