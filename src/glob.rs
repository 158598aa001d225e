//! Patterns of files, as shells have them: `*` and `?` within a name, `**` for folders of any
//! depth. What begins with a dot must be named.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

/// Whether a path stands for others.
pub(crate) fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?'])
}

/// The regular files below `root` that a pattern matches, by path. Links are not followed.
///
/// # Errors
///
/// In words for people, if there are none, or more than `files_max`.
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

/// Files that are looked for anywhere on the machine: what is there in such numbers is not waited
/// for.
const FILES_MAX: usize = 10_000;

/// The files that an absolute path or a pattern names, by path.
pub(crate) fn find_files(path: &str) -> Vec<(PathBuf, Metadata)> {
    let about = |file: PathBuf| fs::metadata(&file).ok().map(|about| (file, about));
    if !is_pattern(path) {
        return about(PathBuf::from(path)).into_iter().collect();
    }
    // What comes before the first part that is a pattern is a folder.
    let folder = path.split('/').take_while(|part| !is_pattern(part)).collect::<Vec<_>>().join("/");
    let Some((root, pattern)) = path.split_at_checked(folder.len() + 1) else { return Vec::new() };
    let files = find(Path::new(root), pattern, FILES_MAX).unwrap_or_default();
    files.into_iter().filter_map(|file| about(Path::new(root).join(file))).collect()
}

/// Goes down as far as the parts lead, `at` being the path so far and `places` the parts that may
/// stand for what comes next. So each folder is read once, however many `**` there are.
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
        // It may stand for no folder at all.
        if *part == "**" && places.contains(&place) {
            places.insert(place + 1);
        }
    }
    // A folder that cannot be read has nothing to keep.
    for entry in fs::read_dir(root.join(at)).into_iter().flatten().flatten() {
        let (name, kind) = (entry.file_name(), entry.file_type());
        // A name that looks like a pattern could be taken for one later.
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

/// Whether a pattern without a slash matches all of a name.
fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) =
        (pattern.chars().collect(), name.chars().collect());
    if name.first() == Some(&'.') && pattern.first() != Some(&'.') {
        return false;
    }
    let (mut at, mut from) = (0, 0);
    // Where the last `*` stands, and how much of the name it has taken.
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
        // One by one, these would be more ways down than there are atoms.
        let pattern = format!("{}/*.csv", ["**"; 60].join("/"));
        assert_eq!(find(root.path(), &pattern, 9).unwrap(), [format!("{folders}/a.csv")]);
    }
}
