//! Commands on workflow files: `init`, `fmt`, `graph` and `diff`.

use std::fs;

use super::gate::Gate;
use super::user::{Server, User};

#[test]
fn init_creates_a_runnable_file() {
    let _gate = Gate::one();
    let user = User::new();
    let file = user.home.path().join("words.quorate.yaml");
    let line = format!("quorate init {}", file.display());
    user.types(&line).exits(0).says("quorate run ");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.starts_with("# yaml-language-server: $schema="), "{text}");
    assert!(text.contains("\nname: words\n"), "{text}");
    user.types(&line).exits(7).says("already exists");
    user.types(&format!("quorate validate {}", file.display())).exits(0).prints("words, 2 tasks");
    user.types(&format!("quorate fmt --check {}", file.display())).exits(0);
    user.types(&format!("quorate run {}", file.display())).exits(0).prints("words=3\n");
    user.types("quorate init ./.yaml").exits(2).says("quorate init daily-sales");
}

#[test]
fn sequential_tasks_run_in_order() {
    let _gate = Gate::one();
    let user = User::new();
    let ran = user.types("quorate run examples/sequential.quorate.yaml").exits(0);
    let at = |text: &str| ran.err.find(text).expect("progress shows the task");
    assert!(at("✓ pack") < at("✓ check") && at("✓ check") < at("✓ report"), "{ran:#?}");
    user.types("quorate graph examples/sequential.quorate.yaml -o dot")
        .exits(0)
        .prints("\"pack\" -> \"check\";\n  \"check\" -> \"report\";\n}");
}

/// The maximum number of tasks, and nearly the maximum number of edges.
#[test]
fn the_largest_workflow_runs() {
    use std::fmt::Write as _;

    let _gate = Gate::one();
    let user = User::new();
    let mut text = "name: large\ntasks:\n- {id: first, run: 'true'}\n".to_owned();
    let middle: Vec<String> = (2..10_000).map(|at| format!("t{at}")).collect();
    for id in &middle {
        writeln!(text, "- {{id: {id}, needs: first, noop: true}}").unwrap();
    }
    let needs = middle.join(", ");
    writeln!(text, "- {{id: last, needs: [{needs}], run: 'echo ::output n=$COUNT',").unwrap();
    text.push_str("   env: {COUNT: \"${{ tasks.t9999.state }}\"}}\n");
    text.push_str("outputs: {last: \"${{ tasks.last.outputs.n }}\"}\n");
    let path = user.file("large.yaml", &text);
    user.types(&format!("quorate run {path}")).exits(0).prints("last=succeeded");
}

#[test]
fn prints_the_schema_for_editors() {
    let schema = User::new().types("quorate schema").exits(0).out;
    let schema: serde_json::Value = serde_json::from_str(&schema).unwrap();
    assert_eq!(schema["$schema"], "https://json-schema.org/draft/2020-12/schema");
    assert_eq!(schema["$defs"]["task"]["properties"]["id"]["type"], "string");
}

#[test]
fn formats_in_place_and_says_what_it_changed() {
    let user = User::new();
    let messy = "tasks:\n- command: echo hi # loudly\n  id: a\n";
    let formatted = "tasks:\n  - id: a\n    run: echo hi # loudly\n";
    let file = user.file("messy.yaml", messy);
    user.types(&format!("quorate fmt --check {file}")).exits(1).prints("messy.yaml\n");
    assert_eq!(fs::read_to_string(&file).unwrap(), messy, "--check writes nothing");
    user.types(&format!("quorate fmt {file}")).exits(0).prints("messy.yaml\n");
    assert_eq!(fs::read_to_string(&file).unwrap(), formatted);
    assert_eq!(user.types(&format!("quorate fmt {file}")).exits(0).out, "");
    user.types(&format!("quorate fmt --check {file}")).exits(0);

    let broken = user.file("broken.yaml", "tasks:\n- id: a\n");
    user.types(&format!("quorate fmt {broken}")).exits(1).says("left unchanged");
    assert_eq!(fs::read_to_string(&broken).unwrap(), "tasks:\n- id: a\n");
}

#[test]
fn graph_supports_every_format() {
    let user = User::new();
    let etl = "examples/etl.quorate.yaml";
    user.types(&format!("quorate graph {etl}")).exits(0).prints("<svg ").prints("id=\"transform\"");
    user.types(&format!("quorate graph {etl} -o dot")).exits(0).prints("digraph \"etl\" {");
    user.types(&format!("quorate graph {etl} -o mermaid")).exits(0).prints("flowchart TB\n");
    let all = "quorate graph api/testdata/spec/complete.yaml";
    user.types(all).exits(0).prints("id=\"per_region\"");
    user.types("quorate graph tests/cli/bad.yaml").exits(1).says("is not a valid workflow");
}

#[test]
fn diff_compares_semantically_and_sets_the_exit_code() {
    let _gate = Gate::one();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let one = "name: twice\ntasks:\n  - {id: a, run: echo a, timeout: 60s}\n";
    let file = user.file("twice.yaml", one);
    user.types(&format!("quorate diff {file}")).exits(1).prints("+ twice: new, 1 task");
    user.types(&format!("quorate apply -f {file}")).exits(0);
    let same = "# The same.\nname: twice\ntasks:\n  - {timeout: 1m, run: echo a, id: a}\n";
    let same = user.file("same.yaml", same);
    assert_eq!(user.types(&format!("quorate diff {same}")).exits(0).out, "");

    let other = one.replace("60s", "2m") + "  - {id: b, needs: a, run: echo b}\n";
    let other = user.file("other.yaml", &other);
    let differs = user.types(&format!("quorate diff {other}")).exits(1);
    differs.prints("~ tasks.a.timeout: 1m -> 2m\n").prints("+ tasks.b: ");
    user.types(&format!("quorate apply -f {other}")).exits(0);
    user.types("quorate diff twice@1 twice").exits(1).prints("+ tasks.b: ");
    user.types("quorate diff twice twice@1").exits(1).prints("- tasks.b: ");
    let json = user.types(&format!("quorate diff twice {file} -o json")).exits(1).out;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["items"][0]["path"], "tasks.a.timeout");
    user.types("quorate diff tests/cli/bad.yaml").exits(2).says("is not a valid workflow");
    user.types("quorate diff nothing twice").exits(6);
    user.types("quorate graph twice@1 -o dot").exits(0).prints("\"a\";");
}
