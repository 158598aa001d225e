//! Tells workflow files from the other YAML and JSON files in a repository.
//!
//! A file that is skipped by mistake may get its workflow pruned, while a file that is read by
//! mistake only causes an error. So in doubt a file is a workflow.

use serde::{Deserialize, Serialize};

use super::settings::PROJECT;
use crate::document::{self, Node, Value};
use crate::name;
use crate::uses::file::KIND;
use crate::workflow::FILE;

/// The kind of a YAML or JSON file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileKind {
    /// A workflow, possibly an invalid one.
    Workflow,
    /// A file that has only the keys of a project file.
    Project,
    /// A task template, possibly an invalid one.
    Template,
    /// A file of another tool.
    Unrelated,
}

/// Classifies a file by its top-level keys. Every valid workflow is a [`FileKind::Workflow`].
#[must_use]
pub fn classify(source: &str) -> FileKind {
    document::read(source).map_or_else(|_| by_lines(source), |root| by_tree(&root))
}

pub(super) fn by_tree(root: &Node<'_>) -> FileKind {
    match &root.value {
        Value::Map(entries) => {
            let is_marked = entries.iter().any(|(key, node)| {
                key.text == "kind" && matches!(&node.value, Value::Scalar(it) if it.text == KIND)
            });
            by_keys(&keys(root), is_marked)
        }
        // A list of tasks that lacks the `tasks` key.
        Value::List(items) if items.iter().any(|item| keys(item).contains(&"run")) => {
            FileKind::Workflow
        }
        Value::List(_) => FileKind::Unrelated,
        Value::Scalar(_) => FileKind::Workflow,
    }
}

fn keys<'n>(node: &'n Node<'_>) -> Vec<&'n str> {
    match &node.value {
        Value::Map(entries) => entries.iter().map(|(key, _)| key.text.as_ref()).collect(),
        Value::List(_) | Value::Scalar(_) => Vec::new(),
    }
}

/// Classifies a file that the parser rejects. Other tools use tags, templates and several
/// documents in one file.
pub(super) fn by_lines(source: &str) -> FileKind {
    let source = source.trim_start_matches('\u{feff}');
    let starts_key = |c: char| c.is_alphanumeric() || matches!(c, '"' | '\'');
    let lines = source.lines().filter(|line| line.starts_with(starts_key));
    let keys =
        lines.filter_map(|line| Some(line.split_once(':')?.0.trim_matches(['"', '\'', ' '])));
    let keys: Vec<&str> = keys.collect();
    if keys.is_empty() && source.lines().any(|line| line.starts_with("- ")) {
        return FileKind::Unrelated;
    }
    let mut kinds = source.lines().filter_map(|line| line.strip_prefix("kind:"));
    by_keys(&keys, kinds.any(|kind| kind.split_whitespace().next() == Some(KIND)))
}

/// `is_marked` says whether the file has `kind: template`.
fn by_keys(keys: &[&str], is_marked: bool) -> FileKind {
    const BODY: [&str; 2] = ["tasks", "run"];
    let is_body = |key: &&str| {
        FILE.word(key).is_some_and(|word| BODY.contains(&word))
            || name::nearest(key, BODY).is_some()
    };
    let is_setting = |key: &&str| name::nearest(key, PROJECT.names()).is_some();
    // Task keys such as `resources` are common in other files, and mean nothing without `run`.
    let is_own = |word: &&str| FILE.names().take_while(|key| *key != "run").any(|k| k == *word);
    let words = keys.iter().filter_map(|key| FILE.word(key)).filter(is_own);
    let known =
        words.filter(|word| *word == "name" || PROJECT.names().all(|key| key != *word)).count();
    if keys.contains(&"apiVersion") {
        FileKind::Unrelated
    } else if is_marked {
        FileKind::Template
    } else if keys.is_empty() || keys.iter().any(is_body) || known * 2 > keys.len() {
        FileKind::Workflow
    } else if keys.iter().all(is_setting) {
        FileKind::Project
    } else {
        FileKind::Unrelated
    }
}
