//! Hides paths with Landlock, for machines that allow no mount namespace.
//!
//! Landlock can only allow, and a rule covers a whole tree. The rules therefore name everything
//! beside the hidden paths and beside their ancestors. As a result, a task cannot create or remove
//! files directly in those ancestors.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use super::{Confinement, FileId, Hidden, View};
use crate::sys::{Ruleset, open_path};

// Access rights, from `linux/landlock.h`.
const EXECUTE: u64 = 1 << 0;
const WRITE_FILE: u64 = 1 << 1;
const READ_FILE: u64 = 1 << 2;
const MAKE_BLOCK: u64 = 1 << 11;
const REFER: u64 = 1 << 13;
const TRUNCATE: u64 = 1 << 14;

/// The rights to remove and create entries of every type, which are bits 4 to 12.
const CHANGE_ENTRIES: u64 = (1 << 13) - (1 << 4);

/// The rights that apply to a file as opposed to a directory.
const OF_FILE: u64 = EXECUTE | WRITE_FILE | READ_FILE | TRUNCATE;

/// The first ABI with [`REFER`]. Under an older one, no file can move between directories.
const VERSION_MIN: u32 = 2;

/// The first ABI with [`TRUNCATE`].
const TRUNCATE_SINCE: u32 = 3;

pub(super) fn is_available() -> bool {
    Ruleset::version() >= VERSION_MIN
}

/// Returns rules that only keep a task from tracing processes outside it, as every ruleset does.
pub(super) fn separate_processes() -> io::Result<Ruleset> {
    let rules = Ruleset::new(MAKE_BLOCK | REFER)?;
    rules.allow(open_path(Path::new("/"))?.as_fd(), REFER)?;
    Ok(rules)
}

/// Returns rules that allow everything but the hidden paths. Listing a directory stays allowed
/// everywhere, because it could not be denied there without denying it for the ancestors.
pub(super) fn hide(confinement: &Confinement, view: &View) -> io::Result<Ruleset> {
    let truncate = if Ruleset::version() >= TRUNCATE_SINCE { TRUNCATE } else { 0 };
    let handled = EXECUTE | WRITE_FILE | READ_FILE | CHANGE_ENTRIES | REFER | truncate;
    let rules = Ruleset::new(handled)?;
    let allow = |file: &File, is_dir: bool, access: u64| {
        rules.allow(file.as_fd(), access & if is_dir { handled } else { OF_FILE })
    };
    let hidden = || confinement.hidden.iter().map(Hidden::path);
    let ancestors: BTreeSet<&Path> = hidden().flat_map(|path| path.ancestors().skip(1)).collect();
    // An ancestor that cannot be listed stays closed.
    let entries = ancestors.iter().filter_map(|folder| fs::read_dir(folder).ok());
    for path in entries.flatten().flatten().map(|entry| entry.path()) {
        if ancestors.contains(path.as_path()) || hidden().any(|hidden| hidden == path) {
            continue;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let Ok(file) = rustix::fs::open(&path, flags, Mode::empty()).map(File::from) else {
            continue;
        };
        let Ok(found) = file.metadata() else { continue };
        // A rule belongs to an inode, so a rule for a hard link would expose the hidden file.
        let is_hidden = confinement.hidden.iter().any(|hidden| hidden.id == FileId::of(&found));
        if !found.is_symlink() && !is_hidden {
            allow(&file, found.is_dir(), handled)?;
        }
    }
    for (path, is_writable) in confinement.visible(view) {
        let access = if is_writable { handled } else { EXECUTE | READ_FILE };
        allow(&open_path(path)?, path.is_dir(), access)?;
    }
    Ok(rules)
}
