//! Shell-style file globs. `*` and `?` match within a name, and `**` matches directories at any
//! depth. Wildcards do not match a leading dot.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

/// Returns whether a path contains a wildcard.
pub(crate) fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?'])
}

/// Returns the matching regular files under `root`, sorted by path. Symlinks are not followed.
///
/// # Errors
///
/// A human-readable reason if no file matches, or more than `files_max` do.
pub(crate) fn find(root: &Path, pattern: &str, files_max: usize) -> Result<Vec<String>, String> {
    let parts: Vec<&str> = pattern.split('/').collect();
    let mut found = Vec::new();
    // A work list instead of recursion: a task can create directories thousands of levels deep.
    let mut pending = vec![(String::new(), BTreeSet::from([0]))];
    while let Some((at, places)) = pending.pop().filter(|_| found.len() <= files_max) {
        pending.extend(walk(root, &at, &parts, places, files_max, &mut found));
    }
    found.sort_unstable();
    match found.len() {
        0 => Err(format!("no file matches {pattern:?}")),
        count if count > files_max => Err(format!("more than {files_max} files match {pattern:?}")),
        _ => Ok(found),
    }
}

/// The limit of [`find_files`]. A pattern with more matches is treated as having none.
const FILES_MAX: usize = 10_000;

/// Returns the files that match an absolute path or pattern, sorted by path.
pub(crate) fn find_files(path: &str) -> Vec<(PathBuf, Metadata)> {
    let metadata = |file: PathBuf| fs::metadata(&file).ok().map(|metadata| (file, metadata));
    if !is_pattern(path) {
        return metadata(PathBuf::from(path)).into_iter().collect();
    }
    // The components before the first wildcard name the root directory.
    let folder = path.split('/').take_while(|part| !is_pattern(part)).collect::<Vec<_>>().join("/");
    let Some((root, pattern)) = path.split_at_checked(folder.len() + 1) else { return Vec::new() };
    let files = find(Path::new(root), pattern, FILES_MAX).unwrap_or_default();
    files.into_iter().filter_map(|file| metadata(Path::new(root).join(file))).collect()
}

/// Reads the directory `at` and returns the subdirectories to visit. `places` holds the indexes of
/// the parts that may match next, so each directory is read once however many `**` there are.
fn walk(
    root: &Path,
    at: &str,
    parts: &[&str],
    mut places: BTreeSet<usize>,
    files_max: usize,
    found: &mut Vec<String>,
) -> Vec<(String, BTreeSet<usize>)> {
    let mut below = Vec::new();
    for (place, part) in parts.iter().enumerate() {
        // `**` also matches zero directories.
        if *part == "**" && places.contains(&place) {
            places.insert(place + 1);
        }
    }
    // Unreadable directories are skipped.
    for entry in fs::read_dir(root.join(at)).into_iter().flatten().flatten() {
        let (name, kind) = (entry.file_name(), entry.file_type());
        // A name with a wildcard could later be mistaken for a pattern.
        let Some(name) = name.to_str().filter(|name| !is_pattern(name)) else { continue };
        if found.len() > files_max {
            break;
        }
        let fits = |place: &usize| parts.get(*place).is_some_and(|part| matches(part, name));
        let fitting: BTreeSet<usize> = places.iter().copied().filter(fits).collect();
        let path = if at.is_empty() { name.to_owned() } else { format!("{at}/{name}") };
        if kind.as_ref().is_ok_and(fs::FileType::is_dir) {
            let next = |place| if parts[place] == "**" { place } else { place + 1 };
            let places: BTreeSet<usize> = fitting.into_iter().map(next).collect();
            if places.iter().any(|&place| place < parts.len()) {
                below.push((path, places));
            }
        } else if fitting.contains(&(parts.len() - 1)) && kind.is_ok_and(|kind| kind.is_file()) {
            found.push(path);
        }
    }
    below
}

/// Returns whether [`find`] would return a file at this relative path.
pub(crate) fn matches_path(pattern: &str, path: &str) -> bool {
    let parts: Vec<&str> = pattern.split('/').collect();
    let (folders, file) = path.rsplit_once('/').map_or((None, path), |(at, name)| (Some(at), name));
    let fitting = |mut places: BTreeSet<usize>, name: &str| {
        for (place, part) in parts.iter().enumerate() {
            if *part == "**" && places.contains(&place) {
                places.insert(place + 1);
            }
        }
        places.retain(|&place| parts.get(place).is_some_and(|part| matches(part, name)));
        places
    };
    let next = |place| if parts[place] == "**" { place } else { place + 1 };
    let folders = folders.into_iter().flat_map(|folders| folders.split('/'));
    let places = folders.fold(BTreeSet::from([0]), |places, name| {
        fitting(places, name).into_iter().map(next).collect()
    });
    fitting(places, file).contains(&(parts.len() - 1))
}

/// Returns whether a pattern without a slash matches the whole name.
fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) =
        (pattern.chars().collect(), name.chars().collect());
    if name.first() == Some(&'.') && pattern.first() != Some(&'.') {
        return false;
    }
    let (mut at, mut from) = (0, 0);
    // The position of the last `*`, and the end of the text that it has consumed.
    let mut star: Option<(usize, usize)> = None;
    while from < name.len() {
        match (pattern.get(at), star) {
            (Some('*'), _) => {
                star = Some((at, from));
                at += 1;
            }
            (Some(&one), _) if one == '?' || one == name[from] => {
                at += 1;
                from += 1;
            }
            (_, Some((before, taken))) => {
                star = Some((before, taken + 1));
                (at, from) = (before + 1, taken + 1);
            }
            (_, None) => return false,
        }
    }
    pattern[at..].iter().all(|&rest| rest == '*')
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn names_match_as_in_a_shell() {
        for (pattern, name) in
            [("*", "a"), ("*.csv", "a.b.csv"), ("a*b*c", "aXbYbZc"), ("?", "\u{e4}"), (".*", ".a")]
        {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in
            [("*", ".a"), ("*.csv", "a.csvx"), ("a?", "a"), ("a*b", "ac"), ("", "a")]
        {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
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
