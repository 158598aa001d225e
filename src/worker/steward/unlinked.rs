//! Finds the disk space of files that have no name any more, but that a task holds open.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::keeper::MARKER;

/// Returns the size of each such file on the disk of `dir`, with a path in its task's workspace.
pub(super) fn held_on(dir: &Path) -> Vec<(PathBuf, u64)> {
    let device = fs::metadata(dir).map(|found| found.dev()).ok();
    let mut by_inode = BTreeMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(marker) = marker_of(&process.path()).filter(|it| it.starts_with(dir)) else {
            continue;
        };
        let open = fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        let files = open.filter_map(|entry| fs::metadata(entry.path()).ok());
        for file in files.filter(|file| file.nlink() == 0 && Some(file.dev()) == device) {
            by_inode.insert(file.ino(), (marker.clone(), file.blocks() * 512));
        }
    }
    by_inode.into_values().collect()
}

fn marker_of(process: &Path) -> Option<PathBuf> {
    let variables = fs::read(process.join("environ")).ok()?;
    let mut all = variables.split(|byte| *byte == 0);
    let value = all.find_map(|one| one.strip_prefix(MARKER.as_bytes())?.strip_prefix(b"="))?;
    Some(OsStr::from_bytes(value).into())
}
