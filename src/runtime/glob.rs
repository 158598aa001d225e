//! The shell-style patterns of `files`, `artifacts`, `inputs`, sensors and triggers, and the search
//! for an absolute pattern.
//!
//! `*`, `?` and `[a-z]` match within a name, `**` matches directories at any depth, `{a,b}` lists
//! alternatives, and `\` escapes a character. Wildcards do not match a leading dot. Brackets,
//! braces and backslashes also match themselves, so a path such as `/in/[old]/*.csv` needs no
//! escaping.

mod braces;
mod excluded;
mod name;
mod pattern;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, FileType, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

pub use excluded::Excluded;
pub use pattern::{Cursor, Directories, Hidden, Pattern};
use quorate_wire::artifact_list::has_wildcard;

/// Maximum number of matches of [`find_files`], and of files that [`contents`] returns.
pub(crate) const FILES_MAX: usize = 100_000;

/// Maximum number of directories that one search visits. Symlinks can form cycles.
pub const DIRECTORIES_MAX: usize = 1_000_000;

/// The result of [`find_files`].
#[derive(Debug, Default)]
pub struct Matches {
    /// The matches, sorted by path. A path may be invalid UTF-8.
    pub files: Vec<(PathBuf, Metadata)>,
    /// A message for each path that may hide matches because it cannot be read.
    pub unreadable: BTreeSet<String>,
}

/// Returns the matches of an absolute path or pattern. Symlinks are followed, except by `**`.
///
/// # Errors
///
/// A human-readable reason if the search exceeds a limit.
pub fn find_files(text: &str, directories: Directories) -> Result<Matches, String> {
    find_visible(text, directories, &Excluded::default())
}

/// Like [`find_files`], for a process that searches on behalf of a workflow and is not isolated.
pub fn find_visible(
    text: &str,
    directories: Directories,
    excluded: &Excluded,
) -> Result<Matches, String> {
    let (mut found, mut visited) = (Matches::default(), 0);
    if excluded.blocks(Path::new(text)) {
        return Ok(found);
    }
    if !has_wildcard(text)
        && let Ok(metadata) = fs::metadata(text)
    {
        found.files.push((text.into(), metadata));
        return Ok(found);
    }
    let Some(relative) = text.strip_prefix('/') else { return Ok(found) };
    let pattern = Pattern::new(relative, directories)?;
    // A work list instead of recursion: directories can be thousands of levels deep.
    let mut pending = vec![(OsString::new(), pattern.start())];
    while let Some((mut prefix, cursor)) = pending.pop() {
        prefix.push("/");
        for (name, kind) in found.entries(Path::new(&prefix), &cursor) {
            let (mut path, shown) = (prefix.clone(), name.to_string_lossy());
            path.push(&name);
            let next = if kind.is_dir() {
                cursor.step(&shown, Hidden::Skip)
            } else {
                cursor.step_link(&shown)
            };
            if next.has_failed() {
                continue;
            }
            let Some(target) = found.check(Path::new(&path), fs::metadata(&path)) else { continue };
            if excluded.has(&target) || kind.is_symlink() && excluded.holds_target(path.as_ref()) {
                continue;
            }
            let is_directory = target.is_dir();
            if target.is_file() && next.matches_file() || is_directory && next.matches_directory() {
                found.files.push((PathBuf::from(&path), target));
            }
            if is_directory && next.may_descend() {
                pending.push((path, next));
                visited += 1;
            }
        }
        if found.files.len() > FILES_MAX {
            return Err(format!("more than {FILES_MAX} files match {text:?}"));
        }
        if visited > DIRECTORIES_MAX {
            return Err(format!("{text:?} spans more than {DIRECTORIES_MAX} directories"));
        }
    }
    found.files.sort_unstable_by(|a, b| a.0.as_os_str().cmp(b.0.as_os_str()));
    Ok(found)
}

impl Matches {
    /// Lists the entries of a directory that may match.
    fn entries(&mut self, directory: &Path, cursor: &Cursor<'_>) -> Vec<(OsString, FileType)> {
        // A lookup also finds `..`, and works in a directory that we may enter but not list.
        let named: BTreeSet<OsString> = cursor.next_names().flatten().map(Into::into).collect();
        let mut entries = Vec::new();
        for name in &named {
            let found = self.check(directory, fs::symlink_metadata(directory.join(name)));
            entries.extend(found.map(|found| (name.clone(), found.file_type())));
        }
        if cursor.next_names().any(|name| name.is_none()) {
            let listing = self.check(directory, fs::read_dir(directory)).into_iter().flatten();
            let listed = listing.flatten().filter(|entry| !named.contains(&entry.file_name()));
            entries.extend(listed.filter_map(|it| Some((it.file_name(), it.file_type().ok()?))));
        }
        entries
    }

    /// Records an error, unless it only says that the path does not exist.
    fn check<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        if let Err(error) = &result
            && !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        {
            self.unreadable.insert(format!("cannot read {path:?}: {error}"));
        }
        result.ok()
    }
}

/// Returns the metadata of everything under a directory, up to [`FILES_MAX`] entries. The times of
/// the directory itself do not change while a file in it grows.
pub fn contents(directory: &Path, excluded: &Excluded) -> Vec<Metadata> {
    let (mut found, mut pending) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = pending.pop() {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.take(FILES_MAX - found.len()) {
            let Some(metadata) = entry.metadata().ok().filter(|it| !excluded.has(it)) else {
                continue;
            };
            pending.extend(metadata.is_dir().then(|| entry.path()));
            found.push(metadata);
        }
    }
    found
}

/// Returns the message for a match whose path cannot become an output or a parameter.
pub fn not_utf8(path: &Path) -> String {
    format!("{path:?} is ignored because its name is not UTF-8; rename it")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Creates a tree with links, and returns a search in it that lists relative paths.
    fn inbox() -> impl Fn(&str, Directories) -> String {
        let root = tempfile::tempdir().unwrap();
        for file in ["2026-01/a.csv", "2026-02/b.tsv", "2026-02/why?.csv", "[old]/c.csv", "d.csv"] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        for (target, link) in [("2026-01", "current"), ("d.csv", "e.csv"), ("gone", "f.csv")] {
            symlink(target, root.path().join(link)).unwrap();
        }
        symlink(".", root.path().join("2026-02/loop")).unwrap();
        move |pattern: &str, directories| {
            let start = format!("{}/", root.path().display());
            let found = find_files(&format!("{start}{pattern}"), directories).unwrap().files;
            let paths = found.iter().map(|(path, _)| path.to_str().unwrap().replace(&start, ""));
            paths.collect::<Vec<_>>().join(" ")
        }
    }

    #[test]
    fn absolute_patterns_match_as_in_a_shell() {
        let find = inbox();
        for (pattern, expected) in [
            ("2026-*", "2026-01 2026-02"),
            ("202[0-9]-01/a.csv", "2026-01/a.csv"),
            ("2026-{01..02}/?.{csv,tsv}", "2026-01/a.csv 2026-02/b.tsv"),
            ("*.csv", "d.csv e.csv"),
            ("*/a.csv", "2026-01/a.csv current/a.csv"),
            ("**/*.tsv", "2026-02/b.tsv"),
            ("2026-02/w*", "2026-02/why?.csv"),
            ("[old]/*", "[old]/c.csv"),
            ("[old]/c.csv", "[old]/c.csv"),
            ("*-01//./../d.csv", "2026-01//./../d.csv"),
            ("[cd]*/", "current"),
            ("202[0-5]-01", ""),
        ] {
            assert_eq!(find(pattern, Directories::UnlessBare), expected, "{pattern}");
        }
    }

    #[test]
    fn a_subdirectory_is_not_mistaken_for_a_new_file() {
        let find = inbox();
        assert_eq!(find("*", Directories::UnlessBare), "d.csv e.csv");
        assert_eq!(find("2026-*", Directories::WithSlash), "");
        assert_eq!(find("2026-*/", Directories::WithSlash), "2026-01 2026-02");
    }

    #[test]
    fn a_path_is_selected_by_its_name_or_its_folder() {
        let selects =
            |entry, path| Pattern::of_artifact(entry).unwrap().selects(path, Hidden::Skip);
        assert!(selects("**/[0-9].{csv,tsv}", "a/b/2.tsv"));
        assert!(!selects("**/[0-9].{csv,tsv}", "a/b/x.tsv"));
        assert!(selects("out", "out/a/.b") && selects("o*/", "out/.b"));
        assert!(!selects("o*", "out/b") && !selects("out/**", "out/.b"));
    }

    #[test]
    fn deep_directories_need_no_stack_and_are_read_once() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join(["d"; 400].join("/"));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("a.csv"), "").unwrap();
        let pattern = format!("{}/{}*.csv", root.path().display(), "**/".repeat(60));
        let small = std::thread::Builder::new().stack_size(64 * 1024);
        let search = small.spawn(move || find_files(&pattern, Directories::WithSlash)).unwrap();
        let found = search.join().unwrap().unwrap().files.into_iter().map(|(path, _)| path);
        assert_eq!(found.collect::<Vec<_>>(), [folder.join("a.csv")]);
    }
}
