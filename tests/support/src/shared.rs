//! The folder that the test processes of one `scripts/test` share. The script deletes it at its end.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

fn folder() -> Option<PathBuf> {
    std::env::var_os("QUORATE_TESTS_SHARED").map(PathBuf::from)
}

/// The exclusive use of a path in the shared folder, until this value is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) path: PathBuf,
    _lock: File,
}

/// Waits for the use of a path. Returns `None` outside `scripts/test`.
pub(crate) fn claim(name: &str) -> Option<Claim> {
    let folder = folder()?;
    let lock = File::create(folder.join(format!("{name}.lock"))).unwrap();
    lock.lock().unwrap();
    Some(Claim { path: folder.join(name), _lock: lock })
}

/// Adds a line to a list that `scripts/test` reads.
pub(crate) fn append(list: &str, line: &str) {
    let Some(folder) = folder() else { return };
    let mut file = OpenOptions::new().create(true).append(true).open(folder.join(list)).unwrap();
    file.write_all(format!("{line}\n").as_bytes()).unwrap();
}

/// Creates the data folder of a database server. Only the first test of a run calls `create`,
/// and later ones get a copy of its result.
pub(crate) fn initialize(server: &Path, folder: &Path, create: impl FnOnce()) {
    let Some(template) = claim(&server.to_string_lossy().replace('/', "_")) else {
        return create();
    };
    if template.path.exists() {
        return copy(&template.path, folder);
    }
    create();
    // A test that is killed here must not leave half a template.
    let partial = template.path.with_added_extension(std::process::id().to_string());
    copy(folder, &partial);
    std::fs::rename(partial, &template.path).unwrap();
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]).status();
    assert!(copied.unwrap().success(), "cannot copy {}", from.display());
}
