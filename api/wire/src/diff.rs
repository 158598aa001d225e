//! Semantic diff of two workflows. Formatting is ignored.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Map, Value};

use crate::view::{BundleFileView, WorkflowView};

/// Workflow fields that hold metadata or status. They do not affect behavior, except for `folder`,
/// which changes only with the bundle.
const ABOUT: [&str; 8] =
    ["version", "commit", "folder", "created_at", "index", "source", "pause", "keeps_types"];

/// Trigger fields that hold status.
const ABOUT_TRIGGER: [&str; 3] = ["since", "refusal", "refused_at"];

/// Lists whose order does not matter, each with the field that identifies its items.
const LISTS: [(&str, &str); 3] = [("tasks", "id"), ("schedules", "name"), ("triggers", "name")];

/// One difference. At least one of `before` and `after` is set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    /// Path of the field, such as `tasks.load.retry.limit`.
    pub path: String,
    /// The old value, or `None` if the field was added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The new value, or `None` if the field was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

/// Lists the changes from `before` to `after`. Task order, comments and notation are ignored.
#[must_use]
pub fn diff(before: &WorkflowView, after: &WorkflowView) -> Vec<Change> {
    let mut changes = Vec::new();
    compare(&mut changes, String::new(), Some(&to_tree(before)), Some(&to_tree(after)));
    changes
}

/// Like [`diff`], but also names each project file that was added, changed or removed, with a path
/// such as `files.scripts/load.py`. A version without a bundle has no files.
#[must_use]
pub fn diff_with_files(
    before: &WorkflowView,
    after: &WorkflowView,
    files_before: &[BundleFileView],
    files_after: &[BundleFileView],
) -> Vec<Change> {
    let mut sides: BTreeMap<&str, [Option<&BundleFileView>; 2]> = BTreeMap::new();
    for (side, files) in [files_before, files_after].into_iter().enumerate() {
        for file in files {
            sides.entry(&file.path).or_default()[side] = Some(file);
        }
    }
    sides.retain(|_, [before, after]| before != after);
    let mut changes = diff(before, after);
    // The bundle's id says nothing more than the files, unless only their packing differs.
    changes.retain(|change| change.path != "bundle" || sides.is_empty());
    changes.extend(sides.into_iter().map(|(path, [before, after])| Change {
        path: format!("files.{path}"),
        before: before.map(describe),
        after: after.map(describe),
    }));
    changes
}

/// Summarizes a file, such as `120 bytes, executable, sha256 9f86d081884c`.
fn describe(file: &BundleFileView) -> Value {
    let BundleFileView { size, executable, sha256, .. } = file;
    let unit = if *size == 1 { "byte" } else { "bytes" };
    let mode = if *executable { ", executable" } else { "" };
    format!("{size} {unit}{mode}, sha256 {sha256:.12}").into()
}

/// Converts a view to a JSON tree in which tasks, schedules and triggers are keyed by name.
fn to_tree(view: &WorkflowView) -> Value {
    let mut tree = serde_json::to_value(view).expect("a view has string keys only");
    let Value::Object(fields) = &mut tree else { return tree };
    fields.retain(|key, _| !ABOUT.contains(&key.as_str()));
    for (list, key) in LISTS {
        if let Some(Value::Array(items)) = fields.remove(list) {
            let items: Map<String, Value> =
                items.into_iter().filter_map(|item| named(item, key)).collect();
            fields.insert(list.to_owned(), Value::Object(items));
        }
    }
    drop_milliseconds(&mut tree);
    tree
}

/// Splits an item into its name and fields. A task's `params` are flattened, as in the file.
fn named(mut item: Value, key: &str) -> Option<(String, Value)> {
    let fields = item.as_object_mut()?;
    let Some(Value::String(name)) = fields.remove(key) else { return None };
    fields.retain(|key, _| !ABOUT_TRIGGER.contains(&key.as_str()));
    if key == "id"
        && let Some(Value::Object(params)) = fields.remove("params")
    {
        fields.extend(params);
    }
    Some((name, item))
}

/// Removes the `_ms` fields, which duplicate the human-readable durations.
fn drop_milliseconds(tree: &mut Value) {
    match tree {
        Value::Object(fields) => {
            let spans: Vec<String> = fields
                .keys()
                .filter(|key| fields.contains_key(&format!("{key}_ms")))
                .map(|key| format!("{key}_ms"))
                .collect();
            fields.retain(|key, _| !spans.contains(key));
            fields.values_mut().for_each(drop_milliseconds);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_milliseconds),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn compare(changes: &mut Vec<Change>, path: String, before: Option<&Value>, after: Option<&Value>) {
    // An absent value and an empty value are equivalent.
    let before = before.filter(|value| !is_empty(value));
    let after = after.filter(|value| !is_empty(value));
    if before == after {
        return;
    }
    if let (Some(Value::Object(before)), Some(Value::Object(after))) = (before, after) {
        let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        for key in keys {
            let below = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            compare(changes, below, before.get(key), after.get(key));
        }
        return;
    }
    changes.push(Change { path, before: before.cloned(), after: after.cloned() });
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn view(text: &str) -> WorkflowView {
        WorkflowView::draft(&quorate_spec::parse(text, Some("w")).expect("the workflow is valid"))
    }

    const OLD: &str = "\
timeout: 60m
tasks:
  - {id: a, run: echo a}
  - {id: b, needs: a, run: echo b, retry: 2}
  - {id: gone, run: 'true'}
";

    #[test]
    fn spelling_order_and_comments_are_no_difference() {
        let new = "\
# The same.
timeout: 1h
tasks:
  - {id: b, needs: [a], run: echo b, retry: {limit: 2}, env: {}}
  - {id: gone, run: \"true\"}
  - id: a
    run: echo a
";
        assert_eq!(diff(&view(OLD), &view(new)), []);
    }

    #[test]
    fn each_change_has_its_path_and_both_sides() {
        let new = "\
timeout: 1h
labels: {tier: gold}
tasks:
  - {id: a, run: echo a}
  - {id: b, needs: [a, c], run: echo c, retry: 5}
  - {id: c, run: echo c}
";
        let found = diff(&view(OLD), &view(new));
        let paths: Vec<&str> = found.iter().map(|change| change.path.as_str()).collect();
        let expected = [
            "labels",
            "tasks.b.needs",
            "tasks.b.retry.limit",
            "tasks.b.run",
            "tasks.c",
            "tasks.gone",
        ];
        assert_eq!(paths, expected);
        assert_eq!(found[0].before, None);
        assert_eq!(found[2].before, Some(json!(2)));
        assert_eq!(found[2].after, Some(json!(5)));
        assert_eq!(found[5].after, None);
    }

    #[test]
    fn added_changed_and_removed_files_are_named() {
        let file = |path: &str, executable, digit: &str| BundleFileView {
            path: path.to_owned(),
            size: 2,
            executable,
            sha256: digit.repeat(64),
        };
        let of =
            |byte| WorkflowView { bundle: Some(quorate_model::BundleId([byte; 32])), ..view(OLD) };
        let same = file("same", false, "0");
        let old = [
            file("edit", false, "1"),
            file("gone", false, "1"),
            file("mode", false, "1"),
            same.clone(),
        ];
        let new =
            [file("edit", false, "2"), file("mode", true, "1"), file("new", false, "1"), same];
        let found = diff_with_files(&of(1), &of(2), &old, &new);
        let paths: Vec<&str> = found.iter().map(|change| change.path.as_str()).collect();
        assert_eq!(paths, ["files.edit", "files.gone", "files.mode", "files.new"]);
        assert_eq!((&found[1].after, &found[3].before), (&None, &None));
        assert_eq!(found[2].after, Some(json!("2 bytes, executable, sha256 111111111111")));
        assert_eq!(diff_with_files(&of(1), &of(2), &old, &old)[0].path, "bundle");
    }

    #[test]
    fn workflow_level_fields_are_compared() {
        let task = "run: echo\n";
        let old = format!("schedule: 0 2 * * *\ncatchup: last\n{task}");
        for (old, new, path) in [
            (task, "deadline: 2h\n", "deadline"),
            (task, "workdir: /srv\n", "tasks.main.workspace"),
            (task, "on_failure: stop\n", "on_failure"),
            ("timezone: UTC\nrun: echo\n", "timezone: UTC\nschedule: 0 2 * * *\n", "schedules"),
            (task, "triggers: [{webhook: HOOK}]\n", "triggers"),
            (&old, "schedule: 0 3 * * *\ncatchup: last\n", "schedules.main.cron"),
            (&old, "schedule: 0 2 * * *\ncatchup: all\n", "schedules.main.catchup"),
        ] {
            let found = diff(&view(old), &view(&format!("{new}{task}")));
            let paths: Vec<&str> = found.iter().map(|change| change.path.as_str()).collect();
            assert_eq!(paths, [path]);
        }
    }
}
