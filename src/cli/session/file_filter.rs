//! Decides which entries of a folder are shipped: in a git repository, those that git tracks.
//!
//! An untracked file is often a password or a dump, and no list of names can tell. Outside a
//! repository, and for a local run, the ignore files decide about such a file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::anyhow;

use super::git;
use super::ignore_rules::IgnoreRules;

/// Where the selected files go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    /// To a cluster, where others can read them.
    #[default]
    Cluster,
    /// To a run on this machine.
    Local,
}

/// What becomes of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Shipped,
    Ignored,
    Untracked,
}

/// The real paths of the files that one repository tracks.
type Tracked = Arc<BTreeSet<PathBuf>>;

/// The filter for the entries of one folder. All paths are absolute.
#[derive(Clone, Debug)]
pub(super) struct FileFilter {
    pub(super) rules: IgnoreRules,
    reach: Reach,
    /// `None` outside a repository, and in an ignored folder that the author has named.
    tracked: Option<Tracked>,
    /// Whether the folder is ignored, and searched only for its tracked files.
    is_ignored: bool,
}

impl FileFilter {
    /// Returns the filter of a folder that the author has named. `real` has its links resolved.
    pub(super) fn of(real: &Path, rules: IgnoreRules, reach: Reach) -> anyhow::Result<Self> {
        let mut tracked = real.ancestors().find(|dir| git::is_top(dir)).map(|it| list(it, reach));
        // Git will never track such a folder, which is typically the result of a build.
        tracked.take_if(|it| it.as_ref().is_ok_and(|it| !has(it, real)) && rules.ignores_any(real));
        Ok(Self { rules, reach, tracked: tracked.transpose()?, is_ignored: false })
    }

    /// Returns the filter of the subfolder `dir`.
    pub(super) fn enter(&self, dir: &Path, real: &Path) -> anyhow::Result<Self> {
        let is_named = self.rules.is_kept_on_purpose(dir, true);
        let tracked = match &self.tracked {
            None if git::is_top(real) => Some(list(real, self.reach)?),
            tracked => tracked.clone().filter(|_| !is_named),
        };
        let is_ignored = !is_named && (self.is_ignored || self.rules.ignores(dir, true));
        Ok(Self { rules: self.rules.enter(dir)?, tracked, is_ignored, reach: self.reach })
    }

    /// Whether git tracks a folder as one entry.
    pub(super) fn is_submodule(&self, real: &Path) -> bool {
        self.tracked.as_ref().is_some_and(|it| it.contains(real))
    }

    /// Judges an entry. `located` is its path with the links of its folder resolved.
    pub(super) fn judge(&self, path: &Path, located: &Path, is_dir: bool) -> Verdict {
        let is_tracked = self.tracked.as_ref().map(|it| {
            // A link to an untracked file of the repository would ship that file.
            let target = located.is_symlink().then(|| located.canonicalize().ok()).flatten();
            has(it, located) && target.is_none_or(|real| has(it, &real) || !is_in_repository(&real))
        });
        match (self.rules.own_verdict(path, is_dir), is_tracked) {
            (Some(true), _) | (None, Some(true)) => Verdict::Shipped,
            (Some(false), _) => Verdict::Ignored,
            (None, _) if self.is_ignored || self.rules.ignores(path, is_dir) => Verdict::Ignored,
            (None, Some(false)) if self.reach == Reach::Cluster => Verdict::Untracked,
            (None, _) => Verdict::Shipped,
        }
    }
}

fn is_in_repository(real: &Path) -> bool {
    real.ancestors().any(git::is_top)
}

/// Whether git tracks a file, or any file in a folder.
fn has(tracked: &Tracked, real: &Path) -> bool {
    tracked.range(real.to_owned()..).next().is_some_and(|it| it.starts_with(real))
}

/// Lists a repository once, however many workflows it has. A local run does without git.
fn list(top: &Path, reach: Reach) -> anyhow::Result<Tracked> {
    static LISTED: Mutex<BTreeMap<PathBuf, Result<Tracked, String>>> = Mutex::new(BTreeMap::new());
    let read =
        || git::tracked(top).map(|all| Arc::new(all.iter().map(|it| top.join(it)).collect()));
    let mut listed = LISTED.lock().unwrap_or_else(PoisonError::into_inner);
    match listed.entry(top.to_owned()).or_insert_with(read) {
        Ok(tracked) => Ok(Arc::clone(tracked)),
        Err(_) if reach == Reach::Local => Ok(Tracked::default()),
        Err(reason) => Err(anyhow!(
            "cannot tell which files git tracks in {} ({reason}); install git, or use a copy \
             without .git",
            top.display()
        )),
    }
}
