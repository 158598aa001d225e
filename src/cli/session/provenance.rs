//! Finds the project that a workflow file belongs to, and the path by which the cluster knows the file.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_model::Name;
use quorate_spec::project::{PROJECT_FILE, read_project};

use super::destination::STICKY;
use super::document::{self, Document, ENDINGS};
use super::ignore_rules::GIT;

/// The source of a workflow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    /// The name in the nearest project file that has one.
    pub(crate) project: Option<Name>,
    /// The folder of that file, or else the top of the repository. Empty if there is neither.
    pub(crate) base: PathBuf,
    /// The path of the file from `base`.
    pub(crate) file: Option<String>,
}

impl Source {
    /// Returns the project of a directory.
    pub(crate) fn of_dir(start: &Path) -> Self {
        let start = start.canonicalize().unwrap_or_default();
        for dir in start.ancestors() {
            if dir != start && dir.metadata().is_ok_and(|it| it.permissions().mode() & STICKY != 0)
            {
                break;
            }
            let paths = ENDINGS.map(|ending| dir.join(PROJECT_FILE).with_extension(ending));
            let name = |path: &PathBuf| {
                read_project(&document::read(path.to_str()?).ok()?.source).ok()?.name
            };
            let project = paths.iter().filter(|path| path.is_file()).find_map(name);
            if project.is_some() || dir.join(GIT).exists() {
                return Self { project, base: dir.to_owned(), file: None };
            }
        }
        Self::default()
    }

    /// Whether a path that the cluster has recorded for this project no longer exists.
    pub(crate) fn lacks(&self, file: &str) -> bool {
        !self.base.join(file).exists()
    }
}

/// The real path and the project of each directory that was searched.
#[derive(Default)]
pub(crate) struct Sources(BTreeMap<PathBuf, (PathBuf, Source)>);

impl Sources {
    pub(crate) fn of(&mut self, document: &Document) -> Source {
        let (dir, source) = self.0.entry(document.dir().to_owned()).or_insert_with_key(|dir| {
            (dir.canonicalize().unwrap_or_default(), Source::of_dir(dir))
        });
        let name = Path::new(&document.file).file_name().filter(|_| !document.is_stdin);
        let file = name.map(|name| dir.strip_prefix(&source.base).unwrap_or(dir).join(name));
        Source { file: file.map(|it| it.to_string_lossy().into_owned()), ..source.clone() }
    }
}
