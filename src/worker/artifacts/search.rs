//! Finds the files of one entry of `artifacts`, and the files that the entry leaves out.
//!
//! The search visits only names that directories list, and follows a link only to a target in the
//! working directory. It therefore never leaves that directory.

use std::collections::BTreeMap;
use std::fs::{self, FileType};
use std::io;
use std::path::{Path, PathBuf};

use quorate_runtime::glob::{Cursor, DIRECTORIES_MAX, Hidden, Pattern};
use quorate_wire::artifact_list::{FOLDER_LIST, has_wildcard};

use super::{ARTIFACTS_MAX, Origin};

// The reasons for leaving out a path. Each continues a sentence that starts with the path.
const HIDDEN: &str = "is hidden from wildcards; list it, or its folder, in `artifacts`";
const FOLDER: &str = "is a folder; list it in `artifacts`, or add the pattern with a final `/`";
const EMPTY: &str = "is an empty folder";
const LINK: &str =
    "is a symbolic link, which wildcards do not follow; list it, or its folder, in `artifacts`";
const LINK_SHARED: &str = "is a symbolic link in an absolute `workdir`; list its target instead";
const LINK_OUTSIDE: &str =
    "is a symbolic link that is broken or leaves the working directory; copy its target instead";
const LINK_CYCLE: &str = "is a symbolic link to a folder that contains it";
const SPECIAL: &str = "is not a regular file";
const NOT_UTF8: &str = "has a name that is not UTF-8; rename it, or pack it into an archive";
const LINE_BREAK: &str = "has a line break in its name; rename it, or pack it into an archive";
const RESERVED: &str = "has the name of an internal list of artifacts; rename it";

/// The result of a search. All paths are relative to the working directory.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The files, each with its path after links are resolved.
    pub(super) files: BTreeMap<String, PathBuf>,
    /// The paths that were left out, each with the reason.
    pub(super) skipped: BTreeMap<PathBuf, String>,
}

/// A file or folder that the search has reached.
#[derive(Debug, Default)]
struct Place {
    path: PathBuf,
    /// The path with links resolved.
    real: PathBuf,
    /// The real paths of the links that led here.
    links: Vec<PathBuf>,
}

#[derive(Debug)]
struct Search<'a> {
    origin: &'a Origin,
    entry: &'a str,
    /// The paths of the lists of the task's patterns, where no file can be stored.
    reserved: &'a [String],
    /// The folders to list. A folder without a cursor is taken whole. This replaces recursion,
    /// because a task can create directories thousands of levels deep.
    pending: Vec<(Place, Option<Cursor<'a>>)>,
    found: Found,
}

/// Searches the working directory.
///
/// # Errors
///
/// A human-readable reason if the search exceeds a limit, or the directory cannot be read.
pub(super) fn run(origin: &Origin, entry: &str, reserved: &[String]) -> Result<Found, String> {
    if origin.directory.is_symlink() {
        return Err(format!("artifact {entry:?} is under a symbolic link"));
    }
    let pattern = Pattern::of_artifact(entry)?;
    let pending = vec![(Place::default(), Some(pattern.start()))];
    let mut search = Search { origin, entry, reserved, pending, found: Found::default() };
    let mut visited = 0;
    while let Some((folder, cursor)) = search.pending.pop() {
        match search.list(&folder, cursor.as_ref()) {
            Ok(()) => {}
            Err(error) if visited == 0 => {
                return Err(format!("artifact {entry:?} cannot be read: {error}"));
            }
            Err(error) => search.skip(folder.path, &format!("cannot be read: {error}")),
        }
        visited += 1;
        if search.found.files.len() > ARTIFACTS_MAX {
            return Err(format!(
                "more than {ARTIFACTS_MAX} files match {entry:?}; pack them into an archive"
            ));
        }
        if visited + search.found.skipped.len() > DIRECTORIES_MAX {
            return Err(format!(
                "{entry:?} spans more than {DIRECTORIES_MAX} folders and skipped files"
            ));
        }
    }
    Ok(search.found)
}

impl<'a> Search<'a> {
    fn list(&mut self, folder: &Place, cursor: Option<&Cursor<'a>>) -> io::Result<()> {
        let directory = self.origin.directory.join(&folder.real);
        if !self.origin.is_private {
            // A warning must not reveal the names in a folder that the task cannot list.
            self.origin.protected.open_folder(&directory)?;
        }
        let mut entries = fs::read_dir(directory)?.peekable();
        if cursor.is_none() && entries.peek().is_none() {
            self.skip(folder.path.clone(), EMPTY);
        }
        for entry in entries {
            let entry = entry?;
            let (name, kind) = (entry.file_name(), entry.file_type()?);
            let (path, real) = (folder.path.join(&name), folder.real.join(&name));
            let place = Place { path: path.clone(), real, links: folder.links.clone() };
            let result = match cursor {
                Some(cursor) => self.take_if_matching(place, kind, cursor),
                None => self.take(place, kind),
            };
            if let Err(reason) = result {
                self.skip(path, reason);
            }
        }
        Ok(())
    }

    fn take_if_matching(
        &mut self,
        place: Place,
        kind: FileType,
        parent: &Cursor<'a>,
    ) -> Result<(), &'static str> {
        let name = place.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let with_hidden = parent.step(&name, Hidden::Match);
        if with_hidden.has_failed() {
            return Ok(());
        }
        let is_folder =
            kind.is_dir() || kind.is_symlink() && self.origin.directory.join(&place.real).is_dir();
        let is_wanted = |at: &Cursor<'_>| at.matches_file() || is_folder && !at.has_failed();
        let cursor = parent.step(&name, Hidden::Skip);
        if !is_wanted(&cursor) {
            return if is_wanted(&with_hidden) { Err(HIDDEN) } else { Ok(()) };
        }
        if kind.is_symlink() && has_wildcard(self.entry) {
            return Err(LINK);
        }
        if !is_folder || cursor.matches_directory() {
            return self.take(place, kind);
        }
        let is_missed = cursor.matches_file() && self.entry.rsplit('/').next() != Some("**");
        if cursor.may_descend() {
            let (place, _) = self.follow(place, kind)?;
            self.pending.push((place, Some(cursor)));
        }
        if is_missed { Err(FOLDER) } else { Ok(()) }
    }

    /// Takes a file, or a folder with everything in it.
    fn take(&mut self, place: Place, kind: FileType) -> Result<(), &'static str> {
        let (place, kind) = self.follow(place, kind)?;
        if kind.is_dir() {
            self.pending.push((place, None));
            return Ok(());
        }
        let Place { path, real, .. } = place;
        let name = path.to_str().ok_or(NOT_UTF8)?;
        let collides = |list: &String| path.starts_with(list) || Path::new(list).starts_with(&path);
        if !kind.is_file() {
            return Err(SPECIAL);
        } else if name.contains('\n') {
            return Err(LINE_BREAK);
        } else if self.reserved.iter().any(collides) || path.iter().any(|it| it == FOLDER_LIST) {
            return Err(RESERVED);
        }
        self.found.files.insert(name.to_owned(), real);
        Ok(())
    }

    /// Replaces a link by its target.
    fn follow(&self, mut place: Place, kind: FileType) -> Result<(Place, FileType), &'static str> {
        if !kind.is_symlink() {
            return Ok((place, kind));
        }
        // Other users may write to a shared folder, and could point a link at a private file.
        if !self.origin.is_private {
            return Err(LINK_SHARED);
        }
        let root = fs::canonicalize(&self.origin.directory).map_err(|_| LINK_OUTSIDE)?;
        let target = fs::canonicalize(root.join(&place.real)).map_err(|_| LINK_OUTSIDE)?;
        let real = target.strip_prefix(&root).map_err(|_| LINK_OUTSIDE)?;
        let kind = fs::symlink_metadata(&target).map_err(|_| LINK_OUTSIDE)?.file_type();
        place.links.push(std::mem::replace(&mut place.real, real.to_owned()));
        if place.links.iter().any(|link| link.starts_with(real)) {
            return Err(LINK_CYCLE);
        }
        Ok((place, kind))
    }

    fn skip(&mut self, path: PathBuf, reason: &str) {
        self.found.skipped.insert(path, reason.to_owned());
    }
}
