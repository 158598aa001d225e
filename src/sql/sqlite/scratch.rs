//! Notices changes to a database file that is deleted with the attempt's workspace.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

use quorate_runtime::protocol::sql::ARTIFACTS_VARIABLE;

use crate::progress::workspace;
use quorate_runtime::task::Failure;

/// The worker's rule for artifacts.
pub(crate) static SELECTS: OnceLock<crate::Selects> = OnceLock::new();

/// The default size of a page.
const PAGE_BYTES: u64 = 4_096;

/// A database file in the workspace, and its state before the task's statements.
pub(super) struct Scratch {
    path: PathBuf,
    before: Option<Stamp>,
}

/// The sizes of a database and of its write-ahead log, and the time of its last change.
type Stamp = (u64, u64, SystemTime);

impl Scratch {
    /// Returns `None` unless the open database `file` is in the workspace, and is no artifact.
    pub(super) fn watch(file: &Path) -> Option<Self> {
        let (path, own) = (file.canonicalize().ok()?, workspace()?.canonicalize().ok()?);
        (path.starts_with(own) && !is_artifact(&path)).then(|| Self { before: stamp(&path), path })
    }

    /// Whether the database has no table, so that only a write could use it.
    pub(super) fn is_empty(&self) -> bool {
        self.before.is_none()
    }

    /// Fails if the file has changed.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if stamp(&self.path) == self.before { Ok(()) } else { Err(lost(&self.path)) }
    }
}

fn is_artifact(file: &Path) -> bool {
    let entries = std::env::var(ARTIFACTS_VARIABLE).unwrap_or_default();
    let entries: Vec<String> = serde_json::from_str(&entries).unwrap_or_default();
    SELECTS.get().is_some_and(|selects| selects(&entries, file))
}

/// Lists the task's folder, into which `VACUUM INTO` writes a relative path.
pub(super) fn own_files() -> Vec<PathBuf> {
    fs::read_dir(".").into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The failure of a task that writes to a file in the workspace.
pub(super) fn lost(file: &Path) -> Failure {
    Failure::permanent(format!(
        "the changes to the SQLite file {} are lost, because it is deleted with the task's folder; \
         use an absolute path, list the file under `artifacts`, or keep the database in memory",
        file.file_name().unwrap_or_default().display()
    ))
}

/// Returns `None` if the database has no table. A transaction writes its first page in any case.
fn stamp(path: &Path) -> Option<Stamp> {
    let (about, mut log) = (fs::metadata(path).ok()?, path.as_os_str().to_owned());
    log.push("-wal");
    let logged = fs::metadata(log).map_or(0, |it| it.len());
    let modified = about.modified().ok()?;
    (about.len() > PAGE_BYTES || logged > 0).then_some((about.len(), logged, modified))
}
