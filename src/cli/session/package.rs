//! Chooses the files of a package that a Python workflow imports.
//!
//! The author has not listed these files, so keys stay on the client even if git tracks them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_spec::Diagnostic;
use serde::Deserialize;

use super::credential_files;
use super::ignore_rules::{GIT, IgnoreRules};

/// The project's code that a workflow imports.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Imports {
    /// The entries of `files` that the author has not written.
    unlisted: BTreeSet<String>,
    /// The files of the imported modules, with links resolved.
    modules: BTreeSet<PathBuf>,
    /// The unlisted entry that stands for the whole project, if the workflow ships that.
    project: Option<String>,
    /// Whether another workflow of the file calls this one like a function.
    pub(super) is_called: bool,
    /// The workflows that the steps of a flow may call.
    #[serde(default)]
    pub(super) calls: Vec<String>,
    /// The files that the code uses, each with the note to show if it is not shipped.
    #[serde(skip)]
    pub(super) used: Vec<(String, Diagnostic)>,
}

impl Imports {
    /// Whether an entry of `files` stands for the whole project.
    pub(super) fn is_project(&self, entry: &str) -> bool {
        self.project.as_deref() == Some(entry)
    }

    /// Returns the imported modules of an unlisted package. `entry` is relative to `dir`.
    pub(super) fn of_package(&self, dir: &Path, entry: &str) -> Option<BTreeSet<PathBuf>> {
        let path = dir.join(self.unlisted.get(entry)?);
        let folder = path.canonicalize().ok().filter(|it| it.is_dir())?;
        Some(self.modules.iter().filter(|it| it.starts_with(&folder)).cloned().collect())
    }
}

/// The sets of files that mark a virtual environment, a cache, or the data of a node or a worker.
const FOREIGN_MARKS: [&[&str]; 5] =
    [&["pyvenv.cfg"], &["conda-meta"], &["CACHEDIR.TAG"], &["identity", "wal"], &["agent.lock"]];

/// The filter for one package. All paths are absolute.
#[derive(Debug)]
pub(crate) struct Package {
    root: PathBuf,
    modules: BTreeSet<PathBuf>,
    /// Whether the folder is the whole project. Most of its files are then of no use to tasks.
    pub(super) is_project: bool,
    /// The omitted files that the author may expect on the workers, relative to the root.
    pub(super) withheld: BTreeSet<PathBuf>,
}

impl Package {
    pub(super) fn new(root: PathBuf, modules: BTreeSet<PathBuf>, is_project: bool) -> Self {
        Self { root, modules, is_project, withheld: BTreeSet::new() }
    }

    /// Whether a file or folder in a whole project is not the author's work, or cannot be read.
    /// Without a repository, nothing says that a hidden file is meant to be shared.
    pub(super) fn is_foreign(&self, path: &Path, real: &Path, rules: &IgnoreRules) -> bool {
        if !self.is_project || rules.is_kept_on_purpose(path, real.is_dir()) {
            return false;
        }
        let has_all = |names: &&[&str]| names.iter().all(|name| real.join(name).exists());
        let is_hidden = path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"."));
        is_hidden && !self.root.ancestors().any(|dir| dir.join(GIT).exists())
            || real.is_dir() && FOREIGN_MARKS.iter().any(has_all)
            || rustix::fs::access(real, rustix::fs::Access::READ_OK).is_err()
    }

    /// Returns whether to ship a file that `rules` do not ignore. `real` has its links resolved.
    pub(super) fn admits(&mut self, file: &Path, real: &Path, rules: &IgnoreRules) -> bool {
        if self.modules.contains(real) || rules.is_kept_on_purpose(file, false) {
            return true;
        }
        let is_key = |name: &Path| {
            credential_files::is_key(&name.to_string_lossy(), || credential_files::bytes(real))
        };
        if is_code(file) || !(is_key(file) || file != real && is_key(real)) {
            return true;
        }
        if !self.is_project {
            self.withheld.extend(file.strip_prefix(&self.root).map(Path::to_owned));
        }
        false
    }
}

pub(super) fn is_code(file: &Path) -> bool {
    file.extension().is_some_and(|ending| ending == "py" || ending == "so")
}
