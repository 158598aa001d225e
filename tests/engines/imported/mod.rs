//! Imports DolphinScheduler workflows, runs them, and compares what their programs received with
//! what DolphinScheduler's source says that they receive there.
//!
//! The cases are in the TOML files of this folder. The program `record` appends its arguments to
//! the receipt of the case, each in brackets. The logical date is 2024-03-01 02:30 in Shanghai.

mod case;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use quorate_test_support::environment::{binary, repository};
use quorate_test_support::site::{Site, ok};
use quorate_test_support::skip::skipped;
use serde_json::Value;

use self::case::{Case, Suite};
use crate::conformance::hosts::Host;
use crate::harness::Rig;

const SUITES: [&str; 6] = ["scripts", "parameters", "engines", "http", "ssh", "kubernetes"];

/// Findings about what no export holds. The suites provide these things themselves.
const PROVIDED: [&str; 2] = ["the input lacks the resource", "is empty until you add its script"];

fn source(suite: &str) -> String {
    fs::read_to_string(repository().join(format!("tests/engines/imported/{suite}.toml"))).unwrap()
}

/// Imports and applies the exports of one version. Returns the report's entries.
fn import(rig: &Rig, version: &str, exports: &str) -> Vec<Value> {
    let file = rig.user.file("export.json", exports);
    let out = rig.user.home.path().join(version).display().to_string();
    let mut line = format!("import {file} --out {out} --timezone Asia/Shanghai -o json");
    // The format of the export tells the release line, but not the patch.
    if version.len() > 3 {
        line += &format!(" --dolphinscheduler-version {version}");
    }
    let report: Value = rig.quorate(&line).exits(0).out.parse().unwrap();
    let warnings = rig.quorate(&format!("apply -R -f {out}")).exits(0).err;
    assert!(!warnings.contains("another tool's syntax"), "{warnings}");
    report["workflows"].as_array().unwrap().clone()
}

fn wrong_findings(entries: &[Value], name: &str, case: &Case) -> Option<String> {
    let is_own = |it: &&Value| it["name"].as_str().unwrap().trim_end_matches("-child") == name;
    let all = entries.iter().filter(is_own).flat_map(|it| it["findings"].as_array().unwrap());
    let mut found: Vec<&str> =
        all.filter(|it| it["level"] != "note").map(|it| it["reason"].as_str().unwrap()).collect();
    found.retain(|reason| !PROVIDED.iter().any(|part| reason.contains(part)));
    let is_same = found.iter().all(|reason| case.findings.iter().any(|it| reason.contains(it)))
        && case.findings.iter().all(|it| found.iter().any(|reason| reason.contains(it)));
    (!is_same).then(|| format!("{name}: unexpected findings {found:?}"))
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a suite, with `server` in place of `@SERVER@`.
fn check(rig: &Rig, suite: &str, server: &str) {
    let home = rig.user.home.path().display().to_string();
    let text = source(suite).replace("@HOME@", &home).replace("@SERVER@", server);
    let suite: Suite = toml::from_str(&text).unwrap();
    let record = format!("printf '[%s]' \"$@\" >> {home}/shared/${{QUORATE_WORKFLOW%-child}}");
    rig.program("record", &record);
    for (names, script) in &suite.programs {
        names.split(' ').for_each(|name| drop(rig.program(name, script)));
    }
    let (mut exports, mut wanted) = (BTreeMap::<&str, String>::new(), Vec::new());
    for (name, case) in &suite.cases {
        assert!(!case.gives.is_empty(), "{name} runs as no version");
        let each = case.gives.iter().flat_map(|(all, it)| all.split(' ').map(move |one| (one, it)));
        for (version, receipt) in each {
            let name = format!("{name}-{}", version.replace('.', ""));
            let export = case.export(version, &name, 100 + 2 * wanted.len());
            exports.entry(version).or_default().push_str(&export);
            wanted.push((name, case, receipt));
        }
    }
    let entries: Vec<_> = exports.iter().flat_map(|(key, text)| import(rig, key, text)).collect();
    stdout(rig.user.program("bash").args(["-ec", &suite.provide]).env("quorate", binary()));
    let submit = |(name, case, _): &(String, &Case, &String)| {
        let line = format!("quorate submit {name} --logical-time 2024-03-01T02:30:00+08:00");
        stdout(rig.user.command(&line).args(case.start.iter().flat_map(|it| ["-p", it.as_str()])))
    };
    let runs: Vec<String> = wanted.iter().map(submit).collect();
    let mut faults = Vec::new();
    for ((name, case, receipt), run) in wanted.into_iter().zip(&runs) {
        let run = run.trim();
        let state = rig.finished(run)["state"].take();
        let got = fs::read_to_string(rig.shared().join(&name)).unwrap_or_default();
        if got != *receipt || state != if case.fails { "failed" } else { "succeeded" } {
            let (why, log) = (rig.why(run), rig.quorate(&format!("logs {run}")).out);
            faults.push(format!("{name}: {state} with\n {got}\n not\n {receipt}\n{why}{log}"));
        }
        faults.extend(wrong_findings(&entries, &name, case));
    }
    assert!(
        faults.is_empty(),
        "{} faults in {} runs:\n{}",
        faults.len(),
        runs.len(),
        faults.join("\n")
    );
}

fn check_on_worker(rig: &Rig, suite: &str, server: &str) {
    let flags = ["--kinds", "hooks,spark", "--slots", "4", "--http-allow", "127.0.0.1"];
    let _worker = rig.worker("w", &flags, &[]);
    check(rig, suite, server);
}

#[test]
fn scripts_give_the_same_results() {
    check_on_worker(&Rig::with_lease("60s"), "scripts", "");
}

#[test]
fn parameters_and_branches_follow_each_release() {
    check_on_worker(&Rig::with_lease("60s"), "parameters", "");
}

#[test]
fn engines_get_the_same_arguments() {
    check_on_worker(&Rig::with_lease("60s"), "engines", "");
}

#[test]
fn web_servers_get_the_same_requests() {
    let rig = Rig::with_lease("60s");
    let shared = rig.shared();
    let site = Site::start(move |request| {
        let (name, rest) = request.path[1..].split_once('/').unwrap();
        let header = |name: &str| request.headers.get(name).map_or("", String::as_str);
        let seen = [&*request.method, rest, header("content-type"), header("x-a"), &*request.body];
        fs::write(shared.join(name), format!("[{}]", seen.join("]["))).unwrap();
        if rest == "moved" {
            return (302, vec![("location", format!("/{name}/login"))], String::new());
        }
        ok("完成")
    });
    check_on_worker(&rig, "http", &site.url(""));
}

#[test]
fn remote_scripts_exchange_values() {
    let Some(host) = Host::start("ssh") else { return skipped() };
    check(&host.rig, "ssh", &host.settings["port"].to_string());
}

#[test]
fn containers_get_the_parameters() {
    let Some(host) = Host::start("kubernetes") else { return skipped() };
    check(&host.rig, "kubernetes", "");
}

#[test]
fn every_converted_task_type_has_an_executed_case() {
    let converter =
        fs::read_to_string(repository().join("api/import/src/dolphin/task.rs")).unwrap();
    let arms = converter.split_once("match task.kind.as_str() {").unwrap().1;
    let arms = arms.split_once("\"\" =>").unwrap().0.lines().filter_map(|it| it.split_once("=>"));
    let mut kinds: BTreeSet<_> =
        arms.flat_map(|(it, _)| it.split('"').skip(1).step_by(2)).collect();
    assert!(kinds.contains("SHELL") && kinds.contains("FLINK_STREAM"), "{kinds:?}");
    for suite in SUITES {
        let suite: Suite = toml::from_str(&source(suite)).unwrap();
        for task in suite.cases.values().filter(|case| !case.fails).flat_map(|case| &case.tasks) {
            kinds.remove(task.kind());
        }
    }
    // These types need a database or several runs, so they have tests of their own.
    for (kind, test) in [
        ("SQL", "fn imported_sql_"),
        ("PROCEDURE", "fn imported_procedure_"),
        ("DEPENDENT", "fn dependent_task_follows_"),
    ] {
        let mut search = Command::new("grep");
        search.args(["-rq", test, "tests/kinds", "tests/cli"]).current_dir(repository());
        if search.status().unwrap().success() {
            kinds.remove(kind);
        }
    }
    assert!(kinds.is_empty(), "add a case to tests/engines/imported for {kinds:?}");
}
