//! Values for the task kinds that start a program.

use std::fs;
use std::path::Path;

use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use super::delivery::{by_name, entries, in_order, named, record, recorded, run_to};
use super::findings::Findings;
use super::hosts::Host;
use super::table::{Sample, samples, workflow};
use crate::harness::Rig;
use crate::spark::standalone;

/// Sends the values as variables, as words of the script, and as a container's arguments.
fn send_to_script(kind: &'static str) {
    let Some(host) = Host::start(kind) else { return skipped() };
    let (rig, all, mut found) = (&host.rig, samples(), Findings::default());
    // `shell_quote` refuses null.
    let quotable: Vec<_> = all.iter().filter(|it| !it.value.is_null()).cloned().collect();
    let quoted = in_order(&quotable).join(" ").replace("}}", "| shell_quote }}");
    let variables: Vec<_> = all.iter().map(|it| format!("\"${}\"", it.name)).collect();
    let script = record(rig, "env", &variables.join(" ")) + &record(rig, "script", &quoted);
    let mut tasks = vec![host.task("script", &script)];
    tasks[0]["env"] = by_name(&all);
    let mut receipts = vec![("env", &all), ("script", &quotable)];
    if matches!(kind, "docker" | "kubernetes") {
        let head = ["sh", "-c", &record(rig, "command", "\"$@\""), "sh"].map(str::to_owned);
        let mut task = host.task("command", "");
        task[kind].as_object_mut().unwrap().remove("run");
        task[kind]["command"] = head.into_iter().chain(in_order(&all)).collect();
        tasks.push(task);
        receipts.push(("command", &all));
    }
    run_to(rig, &workflow(&tasks), "succeeded");
    for (receipt, sent) in receipts {
        found.texts(receipt, &named(sent, &recorded(rig, receipt)), sent);
    }
    found.finish();
}

#[test]
fn run_receives_every_value() {
    send_to_script("run");
}

#[test]
fn ssh_receives_every_value() {
    send_to_script("ssh");
}

#[test]
fn docker_receives_every_value() {
    send_to_script("docker");
}

#[test]
fn kubernetes_receives_every_value() {
    send_to_script("kubernetes");
}

#[test]
fn uses_receives_every_value() {
    let host = Host::start("run").unwrap();
    let (rig, all, mut found) = (&host.rig, samples(), Findings::default());
    let text = json!({"type": "string", "required": false});
    let mut inputs: Value = all.iter().map(|it| (it.name, text.clone())).collect();
    let mut with = by_name(&all);
    for (name, kind, value) in [
        ("each", "map", by_name(&all)),
        ("whole", "map", json!("${{ params.table | from_json }}")),
        ("items", "list", json!(in_order(&all))),
    ] {
        (inputs[name], with[name]) = (json!({"type": kind}), value);
    }
    let variables = all.iter().map(|it| format!("\"$INPUT_{}\"", it.name.to_uppercase()));
    let script = record(rig, "$TO.json", r#""$INPUT_EACH" "$INPUT_WHOLE""#)
        + &record(rig, "$TO.each", r#""${input_each[@]}""#)
        + &record(rig, "$TO.items", r#""${input_items[@]}""#)
        + &record(rig, "$TO.strings", &variables.collect::<Vec<_>>().join(" "));
    let hooks = json!({
        "find": "echo ::job absent",
        "submit": format!("{script}echo ::job submitted 1"),
        "follow": "echo ::job succeeded",
        "cancel": "exit",
    });
    for (form, body) in [("run", json!(script)), ("hooks", hooks)] {
        let template = json!({"kind": "template", "inputs": inputs, form: body});
        rig.user.file("own.yaml", &template.to_string());
        for is_loop in [false, true] {
            let to = format!("{form}-{is_loop}");
            let task = json!({"id": "a", "uses": "./own.yaml", "with": with, "env": {"TO": to}});
            let mut file = workflow(&[task]);
            if is_loop {
                file["tasks"][0]["for_each"] = json!([1]);
            }
            run_to(rig, &file, "succeeded");
            let read = |name| recorded(rig, &format!("{to}.{name}"));
            let [each, whole] = [0, 1].map(|at| read("json")[at].parse::<Value>().unwrap());
            found.typed(&format!("{to}/each"), &each, &all);
            found.typed(&format!("{to}/whole"), &whole, &all);
            let pairs = entries(read("each").iter().map(String::as_str));
            found.texts(&format!("{to}/entries"), &pairs, &all);
            for name in ["items", "strings"] {
                found.texts(&format!("{to}/{name}"), &named(&all, &read(name)), &all);
            }
        }
    }
    found.finish();
}

const SPARK_APPLICATION: &str = "\
import json, os, sys
from pyspark import SparkConf, SparkContext
SparkContext._ensure_initialized()
conf = {key.removeprefix('spark.sample.'): value for key, value in SparkConf().getAll()}
with open(os.environ['TO'], 'w') as receipt:
    json.dump([sys.argv[1:], conf], receipt)
";

#[test]
fn spark_receives_every_value() {
    let Some(home) = standalone::spark_home() else { return skipped() };
    let (rig, all, mut found) = (Rig::with_lease("60s"), samples(), Findings::default());
    standalone::install(&rig, &home);
    let _worker = rig.worker("w", &["--kinds", "spark"], &[("LANG", "C")]);
    let (application, receipt) = (rig.shared().join("a.py"), rig.shared().join("receipt"));
    fs::write(&application, SPARK_APPLICATION).unwrap();
    let send = |args: &[Sample], conf: &[Sample], state| {
        let conf: Value =
            conf.iter().map(|it| (format!("spark.sample.{}", it.name), it.expression())).collect();
        let mut spark = json!({"master": "local", "application": application, "conf": conf});
        spark["args"] = json!(in_order(args));
        let task = json!({"id": "a", "spark": spark, "env": {"TO": receipt}});
        run_to(&rig, &workflow(&[task]), state)
    };
    let (refused, all): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.name == "newlines");
    for run in [send(&refused, &all, "failed"), send(&all, &refused, "failed")] {
        let shown = rig.task(&run, "a").to_string();
        assert!(shown.contains("carriage return") && !receipt.exists(), "{shown}");
    }
    send(&all, &all, "succeeded");
    let (args, conf): (Vec<String>, Value) =
        serde_json::from_slice(&fs::read(receipt).unwrap()).unwrap();
    found.texts("args", &named(&all, &args), &all);
    found.texts("conf", &conf, &all);
    found.finish();
}

#[test]
fn real_dbt_receives_every_value() {
    let dbt = std::env::var("QUORATE_TEST_DBT").ok().filter(|path| Path::new(path).exists());
    let Some(dbt) = dbt.or_else(|| missing("dbt (QUORATE_TEST_DBT)")) else { return skipped() };
    let host = Host::start("run").unwrap();
    let (rig, mut sent, mut found) = (&host.rig, samples(), Findings::default());
    rig.program("dbt", &format!("DO_NOT_TRACK=1 exec {dbt} \"$@\""));
    // The template refuses Jinja.
    sent.retain(|it| it.name != "dollars");
    let mut vars = by_name(&sent);
    vars["controls"] = json!(r"${{ 'a\u0085b \u2028 c\u007f' }}");
    sent.push(Sample { name: "controls", value: json!("a\u{85}b \u{2028} c\u{7f}") });
    let fields: Vec<_> = sent.iter().map(|it| format!("'{0}': var('{0}')", it.name)).collect();
    let project = rig.shared();
    fs::create_dir(project.join("analyses")).unwrap();
    for (file, text) in [
        ("dbt_project.yml", "{name: p, profile: p, flags: {send_anonymous_usage_stats: false}}"),
        ("profiles.yml", "p: {target: t, outputs: {t: {type: duckdb}}}"),
        ("analyses/a.sql", &format!("{{{{ tojson({{{}}}) }}}}", fields.join(", "))),
    ] {
        fs::write(project.join(file), text).unwrap();
    }
    let with = json!({"command": "compile", "project_dir": project, "profiles_dir": project, "vars": vars});
    run_to(rig, &workflow(&[json!({"id": "a", "uses": "dbt", "with": with})]), "succeeded");
    let compiled = fs::read(project.join("target/compiled/p/analyses/a.sql")).unwrap();
    found.typed("vars", &serde_json::from_slice(&compiled).unwrap(), &sent);
    found.finish();
}
