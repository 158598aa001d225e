//! Checks the repository's conventions by reading its files: imports, file sizes, names, test
//! coverage and docs. Each failure names the file and the fix.

mod coverage;
mod docs;
mod features;
mod formats;
mod imports;
mod packaging;
mod resume;
mod shards;
mod skips;
mod translations;

use std::fs;
use std::path::{Path, PathBuf};

/// Maximum lines of code per file, not counting unit tests, comments and blank lines.
const FILE_CODE_LINES_MAX: usize = 500;

/// Names that say nothing about what is in a file.
const BANNED_STEMS: &[&str] = &["util", "utils", "helper", "helpers", "common", "misc", "manager"];

/// Markers of unfinished work, each with its fix. They are split so that this file passes.
const BANNED_WORDS: &[(&str, &str)] = &[
    (concat!("TO", "DO"), "open an issue"),
    (concat!("FIX", "ME"), "fix it, or open an issue"),
    (concat!("todo", "!("), "finish it"),
    (concat!("unimple", "mented!("), "finish it"),
    (concat!("dbg", "!("), "remove it"),
];

/// A source file of this repository.
#[derive(Debug)]
struct Source {
    /// Relative to the repository root, with `/` as the separator.
    path: String,
    text: String,
}

impl Source {
    /// The text without its unit tests, which come last in a file.
    fn code(&self) -> &str {
        self.text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default()
    }

    /// Lines that are neither blank nor comment.
    fn code_lines(&self) -> impl Iterator<Item = &str> {
        let lines = self.code().lines().map(str::trim);
        lines.filter(|line| !line.is_empty() && !line.starts_with("//"))
    }

    /// Whether its code names `path` (as `tokio::`) anywhere.
    fn names(&self, path: &str) -> bool {
        self.code_lines().any(|line| {
            line.match_indices(path).any(|(at, _)| {
                let before = line[..at].chars().next_back();
                before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':')
            })
        })
    }

    fn is_in(&self, folder: &str) -> bool {
        self.path.starts_with(folder)
    }

    fn stem(&self) -> &str {
        Path::new(&self.path).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default()
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn relative(path: &Path) -> String {
    let path = path.strip_prefix(root()).expect("it is in the repository");
    path.to_string_lossy().replace('\\', "/")
}

/// Every file in the source, test, script, example and docs folders.
fn files() -> Vec<PathBuf> {
    let mut open: Vec<PathBuf> = ["src", "raft", "api", "tests", "scripts", "examples", "docs"]
        .map(|dir| root().join(dir))
        .into();
    let mut found = Vec::new();
    while let Some(folder) = open.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        for entry in entries {
            let path = entry.expect("a folder can be listed").path();
            if path.is_dir() {
                open.push(path);
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn sources() -> Vec<Source> {
    let rust = files().into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "rs"));
    rust.map(|path| {
        let text = fs::read_to_string(&path).expect("a source file is text");
        Source { path: relative(&path), text }
    })
    .collect()
}

#[track_caller]
fn assert_none(problems: impl IntoIterator<Item = String>) {
    let problems: Vec<String> = problems.into_iter().collect();
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn no_file_is_too_large() {
    let mut problems = Vec::new();
    for source in sources() {
        let (path, lines) = (&source.path, source.code_lines().count());
        if lines > FILE_CODE_LINES_MAX {
            problems.push(format!(
                "{path} has {lines} lines of code; the limit is {FILE_CODE_LINES_MAX}: split it"
            ));
        }
    }
    assert_none(problems);
}

#[test]
fn file_names_describe_their_contents() {
    let mut problems = Vec::new();
    for path in files() {
        let path = relative(&path);
        let names = path.split('/').map(|name| name.split('.').next().unwrap_or_default());
        for name in names.filter(|name| BANNED_STEMS.contains(name)) {
            problems
                .push(format!("{path}: {name:?} is too vague; name the file after its contents"));
        }
    }
    assert_none(problems);
}

#[test]
fn no_markers_of_unfinished_work() {
    let mut problems = Vec::new();
    for source in sources() {
        for (number, line) in source.text.lines().enumerate() {
            for (word, instead) in BANNED_WORDS.iter().filter(|(word, _)| line.contains(word)) {
                problems.push(format!("{}:{}: {word}: {instead}", source.path, number + 1));
            }
        }
    }
    assert_none(problems);
}

#[test]
fn unsafe_code_stays_in_the_system_modules() {
    let files = ["tests/cluster/harness/sys.rs", "tests/fuzz/src/guided.rs"];
    let allowed = |path: &str| files.contains(&path) || path.starts_with("src/worker/sys/");
    let unsafe_word = concat!("unsafe", " {");
    let found = sources().into_iter().filter(|source| !allowed(&source.path));
    let found = found.filter(|source| source.code_lines().any(|line| line.contains(unsafe_word)));
    assert_none(found.map(|source| format!("{}: move it to src/worker/sys", source.path)));
}

#[test]
fn tests_have_descriptive_names() {
    let mut problems = Vec::new();
    for source in sources() {
        let mut after_attribute = false;
        for line in source.text.lines().map(str::trim) {
            if let Some(rest) = line.strip_prefix("fn ").or_else(|| line.strip_prefix("async fn "))
                && after_attribute
            {
                let name = rest.split('(').next().unwrap_or_default();
                let last = name.rsplit('_').next().unwrap_or_default();
                if name.starts_with("test_") || last.parse::<u32>().is_ok() {
                    problems.push(format!(
                        "{}: {name}: name the behaviour that it checks",
                        source.path
                    ));
                }
            }
            after_attribute = line.starts_with("#[") && (after_attribute || line.contains("test"));
        }
    }
    assert_none(problems);
}
