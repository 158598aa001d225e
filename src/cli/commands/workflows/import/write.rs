//! Writes the imported project.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use quorate_import::File;

use crate::session::exit::{Exit, Failure};
use crate::session::transfer;

/// Writes all files, or none if one of them is in the way. Never writes through a link in `dir`.
///
/// # Errors
///
/// Fails if a file exists and `force` is false, or if a file cannot be written.
pub(super) fn project(
    dir: &Path,
    files: &BTreeMap<String, File>,
    force: bool,
) -> anyhow::Result<()> {
    let folders =
        files.keys().flat_map(|path| path.match_indices('/').map(|(end, _)| &path[..end]));
    let folders: BTreeSet<&str> = folders.collect();
    let found = |path: &str| dir.join(path).symlink_metadata().ok();
    let conflict = |path: &str, why: &str| {
        Failure::new(Exit::Conflict, format!("{} {why}", dir.join(path).display()))
    };
    if let Some(path) = folders.iter().find(|path| found(path).is_some_and(|old| !old.is_dir())) {
        let failure =
            conflict(path, "is a file or a link, but the project needs a directory there");
        return Err(failure.hint("remove it, or choose another --out").into());
    }
    let mut existing = files.keys().filter(|path| !force && found(path).is_some());
    if let Some(path) = existing.next() {
        let why = match existing.count() {
            0 => "already exists".to_owned(),
            more => format!("and {more} more files already exist"),
        };
        return Err(conflict(path, &why)
            .hint("choose another --out, or pass --force to replace them")
            .into());
    }
    for folder in std::iter::once("").chain(folders).map(|folder| dir.join(folder)) {
        fs::create_dir_all(&folder)
            .with_context(|| format!("could not create {}", folder.display()))?;
    }
    let bar = transfer::counter("writing");
    for (done, (path, file)) in files.iter().enumerate() {
        super::advance(&bar, done, files.len());
        let path = dir.join(path);
        write(&path, file, force).with_context(|| format!("could not write {}", path.display()))?;
    }
    Ok(())
}

fn write(path: &Path, file: &File, force: bool) -> io::Result<()> {
    if force && path.symlink_metadata().is_ok() {
        fs::remove_file(path)?;
    }
    let mode = if file.is_executable { 0o777 } else { 0o666 };
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?.write_all(&file.bytes)
}
