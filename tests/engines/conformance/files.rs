//! Every file of the table arrives with its name and content, or a warning names it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::file_names::{self, CONTROL, Tree, UNUSABLE};
use super::findings::Findings;
use super::hosts::Host;
use crate::harness::Rig;

fn compare(findings: &mut Findings, folder: &Path, sent: &Tree) {
    let got = file_names::read(folder);
    for path in sent.keys().chain(got.keys()).collect::<BTreeSet<_>>() {
        findings.compare(folder.join(path).display(), &got.get(path), &sent.get(path));
    }
}

#[track_caller]
fn run_to_success(rig: &Rig, workflow: &Value) -> String {
    let run = rig.submit(&workflow.to_string());
    assert_eq!(rig.finished(&run)["state"], "succeeded", "{}", rig.why(&run));
    run
}

/// Returns a script that records its project files and inputs, and creates the folder `made`.
fn script(rig: &Rig, id: &str) -> String {
    let shared = rig.shared().display().to_string();
    let got = format!("{shared}/got/{id}");
    format!("mkdir -p {got}; cp -R shipped taken {got}; cp -a {shared}/table made")
}

/// Sends the table through the `files`, `inputs` and `artifacts` of tasks that run [`script`].
fn assert_files_pass_through(rig: &Rig, tasks: Vec<Value>) {
    let (folder, shared) = (rig.shared(), rig.shared().display().to_string());
    let shipped = file_names::create(&rig.user.home.path().join("shipped"), &[]);
    let table = file_names::create(&folder.join("table"), &CONTROL);
    file_names::add_unusable(&folder.join("table"));
    let ids: Vec<String> = tasks.iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect();
    let inputs: Vec<Value> = ids.iter().map(|id| json!({"task": id, "to": id})).collect();
    let mut all = vec![
        json!({"id": "first", "run": format!("cp -a {shared}/table taken"), "artifacts": "taken/"}),
        json!({"id": "last", "needs": ids, "inputs": inputs,
               "run": format!("cp -R . {shared}/last")}),
    ];
    for mut task in tasks {
        (task["needs"], task["inputs"]) = (json!("first"), json!("first"));
        task["artifacts"] = json!("made");
        all.push(task);
    }
    let run = run_to_success(rig, &json!({"files": "shipped", "tasks": all}));
    rig.quorate(&format!("artifacts get {run} --to {shared}/saved")).exits(0);
    let mut findings = Findings::default();
    for id in ids {
        compare(&mut findings, &folder.join(format!("got/{id}/shipped")), &shipped);
        for copy in
            [format!("got/{id}/taken"), format!("last/{id}/made"), format!("saved/{id}/made")]
        {
            compare(&mut findings, &folder.join(copy), &table);
        }
        let log = rig.logs(&run, &id);
        let named = log.lines().filter_map(|line| line.split_once("not saved: \"made/"));
        let named: BTreeSet<&str> = named.filter_map(|(_, rest)| rest.split('"').next()).collect();
        findings.compare(format!("warnings of {id}"), &named, &UNUSABLE.into());
    }
    findings.finish();
}

/// `spark-submit` is a stand-in. The hooks and Spark run on different workers, so some inputs cross
/// the network.
#[test]
fn scripts_templates_and_spark_take_and_give_every_file() {
    let host = Host::start("run").unwrap();
    let rig = &host.rig;
    rig.program("spark-submit", &script(rig, "spark"));
    let _spark = rig.worker("spark", &["--kinds", "spark"], &[]);
    let hooks = json!({
        "find": "echo ::job absent",
        "submit": "echo ::job submitted 1",
        "follow": format!("{}; echo ::job succeeded", script(rig, "hooks")),
        "cancel": "true",
    });
    for (name, key, value) in
        [("plain", "run", json!(script(rig, "plain"))), ("hooks", "hooks", hooks)]
    {
        rig.user
            .file(&format!("{name}.yaml"), &json!({"kind": "template", key: value}).to_string());
    }
    let tasks = vec![
        host.task("script", &script(rig, "script")),
        json!({"id": "plain", "uses": "./plain.yaml"}),
        json!({"id": "hooks", "uses": "./hooks.yaml"}),
        json!({"id": "spark", "spark": {"application": "/app.py", "master": "local[1]"}}),
    ];
    assert_files_pass_through(rig, tasks);
}

#[test]
fn docker_takes_and_gives_every_file() {
    let Some(host) = Host::start("docker") else { return skipped() };
    assert_files_pass_through(&host.rig, vec![host.task("box", &script(&host.rig, "box"))]);
}

#[test]
fn kinds_that_cannot_pass_files_refuse_the_keys() {
    let both = &["inputs", "artifacts"][..];
    for (kind, keys) in [
        ("ssh: {host: example.test, run: x}", both),
        ("kubernetes: {image: x}", both),
        ("http: {url: 'http://example.test'}", &["inputs"]),
        ("sql: {connection: 'sqlite::memory:', query: select 1}", &["inputs"]),
    ] {
        let is_valid = |more: &str| {
            let task = format!("{{id: b, needs: a, {more}{kind}}}");
            let text = format!("tasks: [{{id: a, run: x, artifacts: f}}, {task}]");
            quorate_spec::parse(&text, Some("w")).is_ok()
        };
        assert!(is_valid(""), "{kind}");
        assert!(keys.iter().all(|key| !is_valid(&format!("{key}: a, "))), "{kind}");
    }
}

#[test]
fn loops_child_runs_sql_and_reruns_pass_on_every_file() {
    let host = Host::start("run").unwrap();
    let (rig, got) = (&host.rig, host.rig.shared().join("got"));
    let table = file_names::create(&rig.user.home.path().join("out"), &[]);
    let child = rig.user.file("child.yaml", "{files: out, run: 'true', artifacts: 'o*/'}");
    rig.quorate(&format!("apply -f {child}")).exits(0);
    let mut query = json!({"id": "query", "artifacts": "out"});
    if cfg!(feature = "sql") {
        query["sql"] = json!({"connection": "sqlite::memory:", "query": "select 1 as n"});
    } else {
        query["run"] = json!("true");
    }
    let inputs = json!([{"task": "each", "path": "out/**"}, "call", {"task": "query", "to": "q"}]);
    let tasks = json!([
        {"id": "each", "for_each": [1, 2], "run": "true", "artifacts": "out/**"},
        {"id": "call", "workflow": "child"},
        query,
        {"id": "last", "needs": ["each", "call", "query"], "inputs": inputs,
         "run": format!("cp -R . {}", got.display())},
    ]);
    let run = run_to_success(rig, &json!({"files": "out/*", "tasks": tasks}));
    let mut findings = Findings::default();
    let mut judge = || {
        for folder in ["each/0", "each/1", "call/main", "q"] {
            compare(&mut findings, &got.join(folder).join("out"), &table);
        }
        fs::remove_dir_all(&got).unwrap();
    };
    judge();
    rig.quorate(&format!("retry {run} --from last --wait")).exits(0);
    judge();
    findings.finish();
}

#[test]
fn a_pattern_selects_the_same_files_under_every_key() {
    let host = Host::start("run").unwrap();
    let (rig, shared) = (&host.rig, host.rig.shared().display().to_string());
    let source = rig.user.home.path().join("t");
    let (table, source) = (file_names::create(&source, &[]), source.display());
    let mut findings = Findings::default();
    for (pattern, names) in [
        ("[[:upper:]].{csv,tsv}", &["A.csv"][..]),
        ("{??.csv,day=2026-{01..12}-01/*}", &["订单.csv", "day=2026-01-01/part 0.csv"]),
        (r"{star\*,[old].c*,page*}", &["star*", "[old].csv", "page?id=1&x=2#top"]),
        ("deep/**/.k*", &["deep/er/.keep"]),
    ] {
        let (path, copy) = (format!("t/{pattern}"), format!("rm -r t; cp -a {source} t"));
        let inputs =
            json!([{"task": "some", "to": "kept"}, {"task": "all", "path": path, "to": "in"}]);
        let tasks = json!([
            {"id": "some", "run": copy, "artifacts": path},
            {"id": "all", "run": copy, "artifacts": "t"},
            {"id": "sensor", "wait": {"file": format!("{source}/{pattern}"), "poll": "1s"}},
            {"id": "last", "needs": ["some", "all"], "inputs": inputs,
             "run": format!("rm -rf {shared}/got; cp -R . {shared}/got")},
        ]);
        let run = run_to_success(rig, &json!({"files": path, "tasks": tasks}));
        let sent = names.iter().map(|name| (name.into(), table[Path::new(name)].clone())).collect();
        for folder in ["got/t", "got/kept/t", "got/in/t"] {
            compare(&mut findings, &rig.shared().join(folder), &sent);
        }
        findings.compare(
            pattern,
            &rig.task(&run, "sensor")["outputs"]["count"],
            &json!(names.len()),
        );
    }
    findings.finish();
}

#[test]
fn triggers_and_sensors_report_every_name() {
    let host = Host::start("run").unwrap();
    let (rig, shared) = (&host.rig, host.rig.shared().display().to_string());
    let pattern = format!("{shared}/in/{{,.}}*");
    let arrivals = json!({
        "triggers": {"file": {"path": pattern, "unchanged_for": "1s"}, "poll": "1s",
                     "params": {"path": "${{ event.path }}"}},
        "params": {"path": ""},
        "env": {"FILE": "${{ params.path }}"},
        "run": format!("cp \"$FILE\" {shared}/got/; echo end >> {shared}/ledger"),
    });
    let (ledger, inbox) = (rig.ledger("ledger"), rig.shared().join("in"));
    fs::create_dir(rig.shared().join("got")).unwrap();
    let file = rig.user.file("arrivals.yaml", &arrivals.to_string());
    rig.quorate(&format!("apply -f {file}")).exits(0);
    // File times are coarse, and a trigger ignores a file that seems older than the trigger.
    std::thread::sleep(std::time::Duration::from_millis(50));
    let mut table = file_names::create(&inbox, &CONTROL);
    file_names::add_unusable(&inbox);
    table.retain(|path, _| path.iter().count() == 1);
    table.insert("line\nbreak".into(), String::new());

    let run = run_to_success(
        rig,
        &json!({"tasks": [{"id": "see", "wait": {"file": {"path": pattern, "unchanged_for": "1s"}}}]}),
    );
    let log = rig.logs(&run, "see");
    assert!(log.contains(r#"caf\xE9.csv" is ignored"#), "{log}");
    rig.until("each file has had its run", || (ledger.count("end") >= table.len()).then_some(()));
    let mut findings = Findings::default();
    compare(&mut findings, &rig.shared().join("got"), &table);
    findings.compare("runs", &ledger.count("end"), &table.len());
    findings.finish();
    rig.quorate("get workflow/arrivals -o json").exits(0).prints("xE9.csv");
}
