//! The stored lists that say which files an entry of `artifacts` stands for.
//!
//! The state has only the entries. For each entry that is not a single file, the worker stores one
//! more artifact, which has one path per line. Nodes and workers of all releases share this layout.

use std::path::Path;

/// The name of the list of an entry without wildcards, such as a folder. It lies under the entry.
pub const FOLDER_LIST: &str = ".quorate-files";

/// Returns whether an entry has `*` or `?`. Such an entry always has a list.
#[must_use]
pub fn has_wildcard(entry: &str) -> bool {
    entry.contains(['*', '?'])
}

/// Returns the path of the list of `entry`, which is one of `entries`. A list is a file, so
/// `*/*.csv` shares the list of `*`.
#[must_use]
pub fn path_of(entry: &str, entries: &[String]) -> String {
    if !has_wildcard(entry) {
        return format!("{entry}/{FOLDER_LIST}");
    }
    let patterns = entries.iter().map(String::as_str).filter(|other| has_wildcard(other));
    let above = patterns.filter(|other| Path::new(entry).starts_with(other));
    above.min_by_key(|other| other.len()).unwrap_or(entry).trim_end_matches('/').to_owned()
}

/// Returns the paths in a list.
#[must_use]
pub fn parse(list: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(list).split_terminator('\n').map(str::to_owned).collect()
}
