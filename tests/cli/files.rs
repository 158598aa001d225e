//! Commands on workflow files: `init`, `fmt`, `graph` and `diff`.

use std::fs;

use super::user::{Server, User};

#[test]
fn init_creates_a_runnable_file() {
    let user = User::new();
    let file = user.home.path().join("words.quorate.yaml");
    let line = format!("quorate init {}", file.display());
    user.run(&line).exits(0).prints_stderr("quorate run ");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.starts_with("# yaml-language-server: $schema="), "{text}");
    assert!(text.contains("\nname: words\n"), "{text}");
    user.run(&line).exits(7).prints_stderr("already exists");
    user.run(&format!("quorate validate {}", file.display())).exits(0).prints("words, 2 tasks");
    user.run(&format!("quorate fmt --check {}", file.display())).exits(0);
    user.run(&format!("quorate run {}", file.display())).exits(0).prints("words=3\n");
    user.run("quorate init ./.yaml").exits(2).prints_stderr("quorate init daily-sales");
}

#[test]
fn sequential_tasks_run_in_order() {
    let user = User::new();
    let ran = user.run("quorate run examples/sequential.quorate.yaml").exits(0);
    let at = |text: &str| ran.err.find(text).expect("progress shows the task");
    assert!(at("✓ pack") < at("✓ check") && at("✓ check") < at("✓ report"), "{ran:#?}");
    user.run("quorate graph examples/sequential.quorate.yaml -o dot")
        .exits(0)
        .prints("\"pack\" -> \"check\";\n  \"check\" -> \"report\";\n}");
}

/// The maximum number of tasks, and nearly the maximum number of edges.
#[test]
fn the_largest_workflow_runs() {
    use std::fmt::Write as _;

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
    user.run(&format!("quorate run {path}")).exits(0).prints("last=succeeded");
}

#[test]
fn prints_the_schema_for_editors() {
    let schema = User::new().run("quorate schema").exits(0).out;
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
    user.run(&format!("quorate fmt --check {file}")).exits(1).prints("messy.yaml\n");
    assert_eq!(fs::read_to_string(&file).unwrap(), messy, "--check writes nothing");
    user.run(&format!("quorate fmt {file}")).exits(0).prints("messy.yaml\n");
    assert_eq!(fs::read_to_string(&file).unwrap(), formatted);
    assert_eq!(user.run(&format!("quorate fmt {file}")).exits(0).out, "");
    user.run(&format!("quorate fmt --check {file}")).exits(0);

    let broken = user.file("broken.yaml", "tasks:\n- id: a\n");
    user.run(&format!("quorate fmt {broken}")).exits(1).prints_stderr("left unchanged");
    assert_eq!(fs::read_to_string(&broken).unwrap(), "tasks:\n- id: a\n");
}

#[test]
fn graph_supports_every_format() {
    let user = User::new();
    let etl = "examples/etl.quorate.yaml";
    user.run(&format!("quorate graph {etl}")).exits(0).prints("<svg ").prints("id=\"transform\"");
    user.run(&format!("quorate graph {etl} -o dot")).exits(0).prints("digraph \"etl\" {");
    user.run(&format!("quorate graph {etl} -o mermaid")).exits(0).prints("flowchart TB\n");
    let all = "quorate graph api/spec/testdata/spec/complete.yaml";
    user.run(all).exits(0).prints("id=\"per_region\"");
    user.run("quorate graph tests/cli/bad.yaml").exits(1).prints_stderr("is not a valid workflow");
}

#[test]
fn diff_compares_semantically_and_sets_the_exit_code() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let one = "name: twice\ntasks:\n  - {id: a, run: echo a, timeout: 60s}\n";
    let file = user.file("twice.yaml", one);
    user.run(&format!("quorate diff {file}")).exits(1).prints("+ twice: new, 1 task");
    user.run(&format!("quorate apply -f {file}")).exits(0);
    let same = "# The same.\nname: twice\ntasks:\n  - {timeout: 1m, run: echo a, id: a}\n";
    let same = user.file("same.yaml", same);
    assert_eq!(user.run(&format!("quorate diff {same}")).exits(0).out, "");

    let other = one.replace("60s", "2m") + "  - {id: b, needs: a, run: echo b}\n";
    let other = user.file("other.yaml", &other);
    let differs = user.run(&format!("quorate diff {other}")).exits(1);
    differs.prints("~ tasks.a.timeout: 1m -> 2m\n").prints("+ tasks.b: ");
    user.run(&format!("quorate apply -f {other}")).exits(0);
    user.run("quorate diff twice@1 twice").exits(1).prints("+ tasks.b: ");
    user.run("quorate diff twice twice@1").exits(1).prints("- tasks.b: ");
    let json = user.run(&format!("quorate diff twice {file} -o json")).exits(1).out;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["items"][0]["path"], "tasks.a.timeout");
    user.run("quorate diff tests/cli/bad.yaml").exits(2).prints_stderr("is not a valid workflow");
    user.run("quorate diff nothing twice").exits(6);
    user.run("quorate graph twice@1 -o dot").exits(0).prints("\"a\";");
}
