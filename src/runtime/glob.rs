//! Finds files by shell-style patterns.
//!
//! `*`, `?` and `[a-z]` match within a name, `**` matches directories at any depth, `{a,b}` lists
//! alternatives, and `\` escapes a character. Wildcards do not match a leading dot. Brackets,
//! braces and backslashes also match themselves, so a path such as `/in/[old]/*.csv` needs no
//! escaping.

mod braces;
mod name;

use std::collections::BTreeSet;
use std::fs::{self, FileType, Metadata};
use std::path::{Path, PathBuf};

use name::NamePattern;

/// Maximum number of matches of [`find_files`].
const FILES_MAX: usize = 100_000;

/// Maximum number of directories that one search visits. Symlinks can form cycles.
const DIRECTORIES_MAX: usize = 1_000_000;

/// Returns whether an artifact is a pattern. Its list of matches is stored under the pattern's
/// name, so a name with only brackets or braces must remain an ordinary file.
pub fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?'])
}

/// Returns the matching regular files under `root`, sorted by path. Symlinks are not followed.
///
/// # Errors
///
/// A human-readable reason if no file matches, or more than `files_max` do.
pub fn find(root: &Path, pattern: &str, files_max: usize) -> Result<Vec<String>, String> {
    let search = Search { root, follows_links: false, files_max, shown: pattern };
    let found = search.run(&Pattern::new(pattern, Directories::Never)?)?;
    if found.is_empty() { Err(format!("no file matches {pattern:?}")) } else { Ok(found) }
}

/// When a pattern matches directories as well as files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directories {
    Never,
    /// Only if the pattern ends with `/`.
    WithSlash,
    /// Unless the pattern's last name is just `*` or `**`. A subdirectory such as `done` must not
    /// satisfy a wait for `/inbox/*`.
    UnlessBare,
}

/// Returns the matches of an absolute path or pattern, sorted by path. Symlinks are followed,
/// except by `**`.
///
/// # Errors
///
/// A human-readable reason if the search exceeds a limit.
pub fn find_files(
    path: &str,
    directories: Directories,
) -> Result<Vec<(PathBuf, Metadata)>, String> {
    let metadata = |file: PathBuf| fs::metadata(&file).ok().map(|metadata| (file, metadata));
    if !is_pattern(path)
        && let Some(found) = metadata(PathBuf::from(path))
    {
        return Ok(vec![found]);
    }
    let Some(pattern) = path.strip_prefix('/') else { return Ok(Vec::new()) };
    let root = Path::new("/");
    let search = Search { root, follows_links: true, files_max: FILES_MAX, shown: path };
    let found = search.run(&Pattern::new(pattern, directories)?)?;
    Ok(found.into_iter().filter_map(|file| metadata(format!("/{file}").into())).collect())
}

/// Returns whether [`find`] would return a file at this relative path.
pub fn matches_path(pattern: &str, path: &str) -> bool {
    let Ok(pattern) = Pattern::new(pattern, Directories::Never) else { return false };
    let step = |places: Places, name: &str| pattern.step(&places, name, true);
    let places = path.split('/').fold(pattern.starts.clone(), step);
    pattern.accepts(&places, false)
}

/// The indexes of the parts that may match the next name. Tracking all of them at once means that
/// each directory is read once, however many `**` and alternatives there are.
type Places = BTreeSet<usize>;

/// A pattern with its braces expanded.
#[derive(Debug, Default)]
struct Pattern {
    /// The parts of all alternatives. Each alternative closes with [`Part::End`].
    parts: Vec<Part>,
    starts: Places,
}

#[derive(Debug)]
enum Part {
    Name(NamePattern),
    /// `**`.
    AnyDepth,
    End {
        takes_files: bool,
        takes_directories: bool,
    },
}

impl Pattern {
    fn new(text: &str, directories: Directories) -> Result<Self, String> {
        let mut pattern = Self::default();
        for alternative in braces::expand(text)? {
            let (start, trimmed) = (pattern.parts.len(), alternative.trim_end_matches('/'));
            let mut names: Vec<&str> = trimmed.split('/').collect();
            if names.last() == Some(&"**") {
                names.push("*");
            }
            let has_slash = trimmed.len() < alternative.len();
            let takes_directories = match directories {
                Directories::Never => false,
                Directories::WithSlash => has_slash,
                Directories::UnlessBare => has_slash || names.last() != Some(&"*"),
            };
            pattern.parts.extend(names.into_iter().map(|name| match name {
                "**" => Part::AnyDepth,
                name => Part::Name(NamePattern::new(name)),
            }));
            pattern.parts.push(Part::End { takes_files: !has_slash, takes_directories });
            enter(&pattern.parts, start, &mut pattern.starts);
        }
        Ok(pattern)
    }

    /// Returns the places after an entry. `**` passes only through real directories.
    fn step(&self, places: &Places, name: &str, is_real_directory: bool) -> Places {
        let mut next = Places::new();
        for &place in places {
            match &self.parts[place] {
                Part::Name(part) if part.matches(name) => enter(&self.parts, place + 1, &mut next),
                Part::AnyDepth
                    if is_real_directory && !name.starts_with('.') && !name.is_empty() =>
                {
                    enter(&self.parts, place, &mut next);
                }
                Part::Name(_) | Part::AnyDepth | Part::End { .. } => {}
            }
        }
        next
    }

    fn accepts(&self, places: &Places, is_directory: bool) -> bool {
        places.iter().any(|&place| match self.parts[place] {
            Part::End { takes_directories, .. } if is_directory => takes_directories,
            Part::End { takes_files, .. } => takes_files,
            Part::Name(_) | Part::AnyDepth => false,
        })
    }
}

/// Adds a place and, because `**` also matches zero directories, the places that it may skip to.
fn enter(parts: &[Part], mut place: usize, places: &mut Places) {
    while places.insert(place) && matches!(parts[place], Part::AnyDepth) {
        place += 1;
    }
}

#[derive(Debug)]
struct Search<'a> {
    root: &'a Path,
    /// If not, only entries that directories list are matched, so the search stays under `root`.
    follows_links: bool,
    files_max: usize,
    /// The pattern as the user wrote it.
    shown: &'a str,
}

impl Search<'_> {
    /// Returns the matches, relative to the root and sorted.
    fn run(&self, pattern: &Pattern) -> Result<Vec<String>, String> {
        let Self { files_max, shown, .. } = *self;
        let (mut found, mut visited) = (Vec::new(), 0);
        // A work list instead of recursion: a task can create directories thousands of levels deep.
        let mut pending = vec![(String::new(), pattern.starts.clone())];
        while let Some((prefix, places)) = pending.pop() {
            for (name, kind) in self.entries(&prefix, pattern, &places) {
                let mut next = pattern.step(&places, &name, kind.is_dir());
                let path = format!("{prefix}{name}");
                let is_followed = self.follows_links && kind.is_symlink() && !next.is_empty();
                let target =
                    is_followed.then(|| fs::metadata(self.root.join(&path)).ok()).flatten();
                let kind = target.map_or(kind, |target| target.file_type());
                let is_match = pattern.accepts(&next, kind.is_dir());
                next.retain(|&place| !matches!(pattern.parts[place], Part::End { .. }));
                if kind.is_dir() && !next.is_empty() {
                    pending.push((format!("{path}/"), next));
                    visited += 1;
                }
                if is_match && (kind.is_file() || kind.is_dir()) {
                    found.push(path);
                }
            }
            if found.len() > files_max {
                return Err(format!("more than {files_max} files match {shown:?}"));
            }
            if visited > DIRECTORIES_MAX {
                return Err(format!("{shown:?} spans more than {DIRECTORIES_MAX} directories"));
            }
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Lists the entries of a directory that may match. An unreadable directory has none.
    fn entries(&self, prefix: &str, pattern: &Pattern, places: &Places) -> Vec<(String, FileType)> {
        let directory = self.root.join(prefix);
        let literal = |place: &usize| match &pattern.parts[*place] {
            Part::Name(name) if self.follows_links => name.literal(),
            Part::Name(_) | Part::AnyDepth | Part::End { .. } => None,
        };
        // A lookup also finds `..`, and works in a directory that we may enter but not list.
        let named: BTreeSet<&str> = places.iter().filter_map(literal).collect();
        let looked_up = named.iter().filter_map(|name| {
            Some(((*name).to_owned(), fs::symlink_metadata(directory.join(name)).ok()?.file_type()))
        });
        let needs_listing = places.iter().any(|place| literal(place).is_none());
        let listing = needs_listing.then(|| fs::read_dir(&directory).ok()).flatten();
        let listed = listing.into_iter().flatten().flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            // An artifact with a wildcard in its name would later be mistaken for a pattern.
            let is_usable = self.follows_links || !is_pattern(&name);
            (is_usable && !named.contains(name.as_str())).then_some((name, entry.file_type().ok()?))
        });
        looked_up.chain(listed).collect()
    }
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
            let found = find_files(&format!("{start}{pattern}"), directories).unwrap();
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
    fn artifact_patterns_have_classes_and_stay_under_the_root() {
        let root = tempfile::tempdir().unwrap();
        let work = root.path().join("work");
        fs::create_dir(&work).unwrap();
        for file in ["outside.csv", "work/1.csv", "work/2.tsv", "work/x.csv"] {
            fs::write(root.path().join(file), "").unwrap();
        }
        assert_eq!(find(&work, "[0-9]*.{csv,tsv}", 9).unwrap(), ["1.csv", "2.tsv"]);
        let escaping = format!("{{..,.,{}}}/*.csv", root.path().display());
        assert!(find(&work, &escaping, 9).unwrap_err().contains("no file matches"));
        assert!(matches_path("**/[0-9].{csv,tsv}", "a/b/2.tsv"));
        assert!(!matches_path("**/[0-9].{csv,tsv}", "a/b/x.tsv"));
    }

    #[test]
    fn finds_files_below_and_no_links() {
        let root = tempfile::tempdir().unwrap();
        for folder in ["x/y", "z"] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
        }
        for file in ["a.csv", "x/b.csv", "x/y/c.csv", "x/y/d.txt", "z/.e.csv"] {
            fs::write(root.path().join(file), "").unwrap();
        }
        symlink(root.path().join("a.csv"), root.path().join("link.csv")).unwrap();
        symlink(root.path().join("x"), root.path().join("linked")).unwrap();
        let find = |pattern: &str, max| find(root.path(), pattern, max);
        assert_eq!(find("*.csv", 9).unwrap(), ["a.csv"]);
        assert_eq!(find("*/*.csv", 9).unwrap(), ["x/b.csv"]);
        assert_eq!(find("**/*.csv", 9).unwrap(), ["a.csv", "x/b.csv", "x/y/c.csv"]);
        assert_eq!(find("x/**", 9).unwrap(), ["x/b.csv", "x/y/c.csv", "x/y/d.txt"]);
        assert_eq!(find("**/x/**/y/**/*.csv", 9).unwrap(), ["x/y/c.csv"]);
        assert_eq!(find("**/*.csv", 3).unwrap().len(), 3);
        assert!(find("**/*.csv", 2).unwrap_err().contains("more than 2"));
        assert!(find("*.json", 9).unwrap_err().contains("no file matches"));
    }

    #[test]
    fn deep_directories_need_no_stack() {
        let root = tempfile::tempdir().unwrap();
        let folders = ["d"; 400].join("/");
        fs::create_dir_all(root.path().join(&folders)).unwrap();
        fs::write(root.path().join(&folders).join("a.csv"), "").unwrap();
        let path = root.path().to_owned();
        let small = std::thread::Builder::new().stack_size(64 * 1024);
        let found = small.spawn(move || find(&path, "**/*.csv", 9)).unwrap().join().unwrap();
        assert_eq!(found.unwrap(), [format!("{folders}/a.csv")]);
    }

    #[test]
    fn reads_each_folder_once() {
        let root = tempfile::tempdir().unwrap();
        let folders = ["d"; 60].join("/");
        fs::create_dir_all(root.path().join(&folders)).unwrap();
        fs::write(root.path().join(&folders).join("a.csv"), "").unwrap();
        // Naive backtracking would take exponential time here.
        let pattern = format!("{}/*.csv", ["**"; 60].join("/"));
        assert_eq!(find(root.path(), &pattern, 9).unwrap(), [format!("{folders}/a.csv")]);
    }
}
