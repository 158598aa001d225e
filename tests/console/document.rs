//! Runs the editor's document model in Node.js, without a browser. The cases are in `document/`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use quorate_test_support::skip::{missing, skipped};
use serde::Deserialize;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The upstream tasks of each task.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// A line that `sweep.mjs` prints.
#[derive(Deserialize)]
struct Edited {
    step: String,
    text: String,
    graph: Graph,
}

/// Runs a script, which must succeed, and returns its output.
fn node(script: &str, arguments: &[String]) -> Option<String> {
    let mut command = Command::new("node");
    command.current_dir(ROOT).arg(format!("tests/console/document/{script}")).args(arguments);
    let output = match command.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => return missing("node"),
        output => output.unwrap(),
    };
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|out| String::from_utf8(out).unwrap());
    let results: Vec<&str> = stdout.lines().filter(|line| !line.starts_with('{')).collect();
    assert!(output.status.success(), "{}\n{stderr}", results.join("\n"));
    Some(stdout)
}

/// Returns the graph as the server reads it, or the errors.
fn graph(text: &str) -> Result<Graph, String> {
    let parsed = quorate_api::spec::parse(text, Some("sweep"));
    let tasks = parsed.map_err(|errors| format!("{errors:?}"))?.definition.tasks;
    let ids = |needs: &[u32]| needs.iter().map(|&at| tasks[at as usize].id.to_string()).collect();
    let in_graph = tasks.iter().filter(|task| task.hook.is_none());
    Ok(in_graph.map(|task| (task.id.to_string(), ids(&task.needs))).collect())
}

/// Lists the examples and the other valid workflows in a folder and its subfolders.
fn workflows(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(Path::new(ROOT).join(folder)).unwrap().map(Result::unwrap) {
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            found.extend(workflows(&path));
        } else if path.ends_with(".quorate.yaml")
            || fs::read_to_string(entry.path()).is_ok_and(|text| graph(&text).is_ok())
        {
            found.push(path);
        }
    }
    found
}

#[test]
fn visual_edits_change_only_the_intended_text() {
    let Some(report) = node("operations.mjs", &[]) else { return skipped() };
    assert!(report.contains("refuses a cycle"), "{report}");
}

#[test]
fn completion_follows_the_schema_and_merges_keep_both_changes() {
    let Some(report) = node("text.mjs", &[]) else { return skipped() };
    assert!(report.contains("a merge keeps both changes"), "{report}");
}

#[test]
fn editor_and_server_read_the_same_graph_before_and_after_edits() {
    let files = ["examples", "api/spec/testdata/spec"].map(workflows).concat();
    assert!(files.len() > 60, "{files:?}");
    let Some(output) = node("sweep.mjs", &files) else { return skipped() };
    assert!(output.lines().count() > 2 * files.len(), "{output}");
    for line in output.lines() {
        let Edited { step, text, graph: drawn } = serde_json::from_str(line).unwrap();
        assert_eq!(graph(&text), Ok(drawn), "{step}\n{text}");
    }
}
