//! Finds the files that git tracks although a `.gitignore` matches them.
//!
//! Git applies ignore rules only to untracked files, so users expect such a file to be shipped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::git;
use super::ignore_rules::{GIT, IgnoreRules};

/// Returns the tracked files at or under the `ignored` paths, except those that a `.quorateignore`
/// leaves out. Paths are relative to `root`. The result is empty if git cannot read the repository.
pub(super) fn among(root: &Path, ignored: &BTreeMap<PathBuf, IgnoreRules>) -> Vec<PathBuf> {
    if ignored.is_empty() || !root.ancestors().any(|dir| dir.join(GIT).exists()) {
        return Vec::new();
    }
    let tracked = git::tracked(root).unwrap_or_default();
    let is_lost = |path: &PathBuf| {
        let (rules, file) = (path.ancestors().find_map(|path| ignored.get(path)), root.join(path));
        rules.is_some_and(|rules| !rules.is_left_out_on_purpose(&file) && file.exists())
    };
    tracked.into_iter().filter(is_lost).collect()
}
