//! Combines the entries of `artifacts` into the files and lists to save, and the warnings to log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_wire::artifact_list::{self, has_wildcard};
use quorate_wire::read::READ_BYTES_MAX;

use super::search::{self, Found};
use super::{ARTIFACTS_MAX, Origin, find};

/// Maximum number of skipped paths that the log of an attempt names.
const WARNINGS_MAX: usize = 100;

/// The same for a failed attempt, whose error must stay near the end of the log.
const WARNINGS_AFTER_FAILURE_MAX: usize = 5;

/// Whether an entry without files is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    Fail,
    Allow,
}

/// The artifacts of an attempt.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// The files, each with its path after links are resolved.
    pub(super) files: BTreeMap<String, PathBuf>,
    /// The content of each list, by its path.
    pub(super) lists: BTreeMap<String, String>,
    /// Lines for the task's log.
    pub(super) warnings: Vec<String>,
}

impl Selection {
    /// Expands `entries`.
    ///
    /// # Errors
    ///
    /// A human-readable reason if an entry is unusable, or the files exceed a limit.
    pub(super) fn of(
        origin: &Origin,
        entries: &[String],
        missing: Missing,
    ) -> Result<Self, String> {
        let list_of = |entry: &String| artifact_list::path_of(entry, entries);
        let patterns = entries.iter().filter(|entry| has_wildcard(entry));
        let reserved: Vec<String> = patterns.map(list_of).collect();
        let (mut selection, mut skipped) = (Self::default(), BTreeMap::new());
        let mut lists = BTreeMap::<String, BTreeSet<String>>::new();
        for entry in entries {
            if !has_wildcard(entry) && find(&origin.directory, entry).is_ok() {
                selection.files.insert(entry.clone(), entry.into());
                continue;
            }
            let mut found = match search::run(origin, entry, &reserved) {
                Err(reason) if missing == Missing::Allow => {
                    selection.warnings.push(not_saved(&reason));
                    continue;
                }
                found => found?,
            };
            if found.files.contains_key(entry) {
                // The entry is a link to a file.
                found.files.retain(|path, _| path == entry);
            } else if !found.files.is_empty() {
                lists.entry(list_of(entry)).or_default().extend(found.files.keys().cloned());
            } else if missing == Missing::Fail {
                return Err(explain_absence(origin, entry, &found));
            }
            selection.files.append(&mut found.files);
            skipped.append(&mut found.skipped);
        }
        let lists = lists.into_iter().map(|(path, list)| (path, Vec::from_iter(list).join("\n")));
        selection.lists = lists.collect();
        selection.check_limits()?;
        let max = if missing == Missing::Fail { WARNINGS_MAX } else { WARNINGS_AFTER_FAILURE_MAX };
        selection.warn_about(skipped, max);
        Ok(selection)
    }

    fn check_limits(&self) -> Result<(), String> {
        let count = self.files.len();
        // A list must fit in a single read.
        let problem = if count > ARTIFACTS_MAX {
            format!("the task has {count} artifacts, over the limit of {ARTIFACTS_MAX}")
        } else if self.lists.values().any(|list| list.len() > READ_BYTES_MAX as usize) {
            format!("the paths of one entry of `artifacts` take more than {READ_BYTES_MAX} bytes")
        } else {
            return Ok(());
        };
        Err(format!("{problem}; pack the files into an archive"))
    }

    fn warn_about(&mut self, mut skipped: BTreeMap<PathBuf, String>, max: usize) {
        // One entry may take what another one leaves out.
        for path in self.files.keys().flat_map(|path| Path::new(path).ancestors()) {
            skipped.remove(path);
        }
        let named = skipped.iter().take(max);
        self.warnings.extend(named.map(|(path, reason)| not_saved(&format!("{path:?} {reason}"))));
        if skipped.len() > max {
            self.warnings.push(not_saved(&format!("{} more paths", skipped.len() - max)));
        }
    }
}

/// Formats a warning for the task's log.
pub(super) fn not_saved(reason: &str) -> String {
    format!("quorate: warning: artifact not saved: {reason}")
}

fn explain_absence(origin: &Origin, entry: &str, found: &Found) -> String {
    match found.skipped.first_key_value() {
        Some((path, reason)) if path == Path::new(entry) => format!("artifact {entry:?} {reason}"),
        Some((path, reason)) => format!("no file matches {entry:?}: {path:?} {reason}"),
        None if has_wildcard(entry) => format!("no file matches {entry:?}"),
        None => {
            let reason = find(&origin.directory, entry).err();
            format!("artifact {entry:?} {}", reason.as_deref().unwrap_or("does not exist"))
        }
    }
}
