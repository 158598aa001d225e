//! Puts a staged node in place of whatever a data directory holds.
//!
//! A [`Founding`] file records the goal. Each step can be repeated, so a command that was killed at
//! any point can be run again.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::error::OpenError;
use crate::node::open::{holds_node, identity_error};
use crate::platform::disk::{create_directory, sync_directory};
use crate::store::founding::Founding;
use crate::store::identity::{self, Identity};

/// The folder in which a node is staged before it is moved into place.
pub(super) const STAGING_DIR: &str = "founding";

/// The parts of a node, in the order they are moved. It cannot start until its identity is there.
const PARTS: [&str; 3] = ["wal", "snapshots", "identity"];

/// Fails unless `dir` has no node, or only what an interrupted restore has left.
pub(super) fn check_vacant(dir: &Path) -> Result<(), OpenError> {
    let is_vacant = match Founding::read(dir)? {
        Some(recovery) if recovery.aside.is_some() && !holds_node(dir) => {
            return Err(OpenError::NotHere(recovery.refusal(dir)));
        }
        // A release before 0.5.0 starts the node without removing the file.
        Some(restore) if restore.aside.is_none() => !dir.join("history").exists(),
        Some(_) | None => !PARTS.iter().chain(&["history"]).any(|part| dir.join(part).exists()),
    };
    let text = format!("{} already contains a node; choose an empty directory", dir.display());
    if is_vacant { Ok(()) } else { Err(OpenError::NotHere(text)) }
}

/// Locks a vacant directory for a restore, and removes the parts of an interrupted one.
pub(super) fn begin_restore(dir: &Path, founding: &Founding) -> Result<File, OpenError> {
    let lock = lock(dir)?;
    check_vacant(dir)?;
    founding.write(dir)?;
    for path in PARTS.iter().rev().map(|part| dir.join(part)).filter(|path| path.exists()) {
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
    }
    Ok(lock)
}

/// Finishes a recovery that was interrupted after it began to move files. An earlier interruption
/// leaves the old node whole, and the recovery must start again.
pub(super) fn finish_interrupted(dir: &Path) -> Result<Option<Founding>, OpenError> {
    let Some(founding) = Founding::read(dir)?.filter(|it| it.aside.is_some()) else {
        return Ok(None);
    };
    if holds_node(dir) {
        let identity = Identity::open(dir).map_err(|error| identity_error(&error))?;
        if identity.is_none_or(|identity| identity.cluster() != founding.cluster) {
            return Ok(None);
        }
    }
    let _lock = lock(dir)?;
    finish(dir, &founding)?;
    Ok(Some(founding))
}

fn lock(dir: &Path) -> Result<File, OpenError> {
    create_directory(dir)?;
    identity::lock(dir).map_err(|error| identity_error(&error))
}

/// Moves the old node's files aside, and the staged ones into place. The caller holds the lock.
pub(super) fn finish(dir: &Path, founding: &Founding) -> io::Result<()> {
    let staging = dir.join(STAGING_DIR);
    let staged: Vec<&str> = PARTS.into_iter().filter(|part| staging.join(part).exists()).collect();
    if let Some(aside) = founding.aside.as_ref().filter(|_| !staged.is_empty()) {
        let aside = dir.join(aside);
        create_directory(&aside)?;
        // Move the identity first, so that a partly moved node cannot start.
        for part in staged.iter().rev().chain(&["peers"]).filter(|part| dir.join(part).exists()) {
            fs::rename(dir.join(part), aside.join(part))?;
            sync_directory(&aside)?;
            sync_directory(dir)?;
        }
    }
    for part in staged {
        fs::rename(staging.join(part), dir.join(part))?;
        sync_directory(dir)?;
    }
    if staging.exists() {
        fs::remove_dir_all(staging)?;
    }
    Founding::remove(dir)
}
