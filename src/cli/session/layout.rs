//! Finds the directory at which the bundle of a workflow starts, and the files that it implies.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_spec::project::layout::{self, beside_python_project};
use quorate_spec::project::{DeclaredFile, Origin, PROJECT_FILE};
use quorate_spec::{Diagnostic, Warning};

use super::destination::STICKY;
use super::document::ENDINGS;
use super::ignore_rules::{GIT, project_dirs};

/// The lock files of Python projects.
const LOCKS: [&str; 4] = ["uv.lock", "poetry.lock", "pdm.lock", "pylock.toml"];

/// Returns the nearest directory at or above `dir` that has a project file.
pub(crate) fn project_root(dir: &Path) -> Option<PathBuf> {
    for dir in dir.canonicalize().ok()?.ancestors() {
        if dir.metadata().ok()?.permissions().mode() & STICKY != 0 {
            break;
        } else if ENDINGS.iter().any(|end| dir.join(PROJECT_FILE).with_extension(end).is_file()) {
            return Some(dir.to_owned());
        } else if dir.join(GIT).exists() {
            break;
        }
    }
    None
}

/// Returns the root of the bundle, and the path from there to the workflow's directory `dir`.
pub(super) fn bundle_root(
    dir: &Path,
    declared: &[DeclaredFile],
) -> Result<(PathBuf, String), Box<Diagnostic>> {
    let height = layout::height(declared);
    let highest = declared.iter().find(|file| layout::levels_up(&file.pattern) == height);
    let Some(highest) = highest.filter(|_| height > 0) else {
        return Ok((dir.to_owned(), String::new()));
    };
    let (project, dir) = (project_root(dir), dir.canonicalize().unwrap_or_default());
    let root = dir.ancestors().nth(height);
    let root = root.filter(|root| project.as_ref().is_some_and(|it| root.starts_with(it)));
    let Some((root, Ok(folder))) = root.map(|root| (root, dir.strip_prefix(root))) else {
        let help = match project {
            Some(project) => format!("the project ends at its file in {}", project.display()),
            None => format!(
                "to ship files from above the workflow, put a {PROJECT_FILE} at the top of the \
                 project; it may be empty"
            ),
        };
        let message = format!("{:?} leaves the project", highest.pattern);
        return Err(Box::new(highest.error(message).with_help(help)));
    };
    Ok((root.to_owned(), folder.to_string_lossy().into_owned()))
}

/// Adds the files that uv reads with a `pyproject.toml`, and warns about locks that it does not use.
pub(super) fn with_locks(
    dir: &Path,
    declared: &[DeclaredFile],
    found: &mut Vec<Diagnostic>,
) -> Vec<DeclaredFile> {
    let mut all = declared.to_vec();
    for file in declared.iter().filter(|file| file.origin == Origin::Requirements) {
        let beside = |name: &str| beside_python_project(&file.pattern, name);
        let existing = |name: &str| beside(name).filter(|path| dir.join(path).exists());
        if let Some(lock) = existing("uv.lock") {
            let paths = [Some(lock), beside("pyproject.toml"), existing(".python-version")];
            let paths = paths.into_iter().flatten();
            all.extend(paths.map(|pattern| DeclaredFile { pattern, ..file.clone() }));
        } else if let Some(Ok(folder)) = beside(".").map(|path| dir.join(path).canonicalize()) {
            let folders = project_dirs(&folder).into_iter();
            let lock =
                folders.flat_map(|it| LOCKS.map(|name| it.join(name))).find(|it| it.exists());
            found.extend(lock.map(|lock| {
                let message = format!("the versions in {} are not used", lock.display());
                file.remark(Warning::UnusedLockFile, message).with_help(
                    "only a uv.lock beside the pyproject.toml counts; name that pyproject.toml, or \
                     export the lock as a requirements file",
                )
            }));
        }
    }
    all
}
