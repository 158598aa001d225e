//! End-to-end tests of the CLI: the built binary, its stdout, its stderr and its exit code.

mod access;
mod alert_language;
mod alerts;
mod artifacts;
mod boundaries;
mod bulk;
mod caps;
mod completion;
mod conditions;
mod control;
mod date_rules;
mod dates;
mod default_rules;
mod deploy;
mod documents;
mod dolphin;
mod dropped_files;
mod editions;
mod encryption;
mod examples;
mod exit_codes;
mod fair_shares;
mod files;
mod hostile;
mod https;
mod import;
mod import_language;
mod interface;
mod isolated_tools;
mod isolation;
mod late_results;
mod ldap;
mod limits;
mod local;
mod meaning;
mod monitoring;
mod names;
mod namespaces;
mod old_kernel;
mod on_call;
mod operating;
mod output;
mod overlap;
mod priority;
mod project;
mod reasons;
mod refused_files;
mod rehearsal;
mod repair;
mod repeats;
mod schedules;
mod scripts;
mod settings;
mod stopping;
mod storage_quota;
mod systemd;
mod teams;
mod timeline;
mod transcript;
mod turns;
mod users;
mod viewers;
mod workers;
mod workflows;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_support::{book, site, user};
use user::{Running, Server, User};

/// Compares with a file in `tests/cli`. `UPDATE_GOLDENFILES=1` writes it; read the diff.
#[track_caller]
fn assert_golden(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli").join(name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, text).unwrap();
    }
    let golden = fs::read_to_string(&path).unwrap();
    let differs = golden.lines().zip(text.lines()).find(|(old, new)| old != new);
    assert!(golden == text, "{name} differs: {differs:#?}");
}

/// The commands whose help is in `help.golden`.
const VERBS: [&str; 59] = [
    "demo",
    "run",
    "server",
    "worker",
    "submit",
    "apply",
    "restore",
    "delete",
    "validate",
    "init",
    "fmt",
    "diff",
    "graph",
    "schema",
    "ls",
    "get",
    "describe",
    "why",
    "logs",
    "artifacts ls",
    "artifacts get",
    "cancel",
    "pause",
    "resume",
    "retry",
    "schedule",
    "backfill",
    "decide",
    "skip",
    "kill",
    "mark-success",
    "approve",
    "reject",
    "wait",
    "variable",
    "environment",
    "environment set",
    "secret",
    "token",
    "audit",
    "channel",
    "cluster",
    "snapshot save",
    "snapshot inspect",
    "snapshot restore",
    "recover",
    "events",
    "api",
    "log",
    "at",
    "top",
    "config",
    "config set",
    "login",
    "doctor",
    "version",
    "completion",
    "man",
    "help",
];

#[test]
fn help_matches_the_golden_file() {
    let user = User::new();
    let mut all = format!("$ quorate help\n{}\n", user.run("quorate help").exits(0).out);
    for verb in VERBS {
        let line = format!("quorate {verb} --help");
        let help = user.run(&line).exits(0).out;
        // The top-level help already has the global options.
        let (own, rest) = help.split_once("\nGlobal options:").unwrap();
        let (_, examples) = rest.split_once("\nExamples:").unwrap();
        all.push_str(&format!("$ {line}\n{own}\nExamples:{examples}\n"));
    }
    assert_golden("help.golden", &all);
    user.run("quorate help worker drain").exits(0).prints("--reason");
    user.run("quorate help cluster leader").exits(0).prints("transfer");
    user.run("quorate help exit-codes").exits(0).prints("  3  the run failed\n");
    user.run("quorate help env").exits(0).prints("QUORATE_ADDR");
    user.run("quorate help file").exits(0).prints("\n  trigger_rule ");
    user.run("quorate help config").exits(0).prints("election_timeout = ");
    user.run("quorate help expressions").exits(0).prints("\n  params.NAME ");
    user.run("quorate help operations").exits(0).prints("LOST QUORUM");
    user.run("quorate help nonsense")
        .exits(2)
        .prints_stderr("list commands and topics with `quorate help`");
    user.run("quorate version").exits(0).prints(env!("CARGO_PKG_VERSION"));
    user.run("quorate completion bash").exits(0).prints("QUORATE_COMPLETE");
    let pages = user.home.path().join("man1");
    user.run(&format!("quorate man {}", pages.display())).exits(0);
    let page = fs::read_to_string(pages.join("quorate-submit.1")).unwrap();
    assert!(page.contains(".SH SYNOPSIS"), "{page}");
}

#[test]
fn checks_files_without_a_server() {
    let user = User::new();
    user.run("quorate validate examples").exits(0).prints("✓ examples/hello.quorate.yaml: hello");
    user.run("quorate validate nowhere.yaml").exits(1).prints_stderr("could not read nowhere.yaml");

    let bad = "tests/cli/bad.yaml";
    let text = user.run(&format!("quorate validate {bad}")).exits(1);
    assert_golden("validate.golden", &text.out);
    let json = user.run(&format!("quorate validate {bad} -o json")).exits(1);
    let report: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!(report["items"][0]["valid"], false);
    assert_eq!(report["items"][0]["diagnostics"][0]["severity"], "error");
    user.run(&format!("quorate validate {bad} -o github"))
        .exits(1)
        .prints("::error file=tests/cli/bad.yaml,line=");
    let sarif = user.run(&format!("quorate validate {bad} examples -o sarif")).exits(1);
    let sarif: serde_json::Value = serde_json::from_str(&sarif.out).unwrap();
    let results = sarif["runs"][0]["results"].as_array().unwrap();
    assert_eq!(results.len(), 4, "{results:#?}");
    assert_eq!(results[0]["ruleId"], "unknown_key");
    let region = &results[0]["locations"][0]["physicalLocation"]["region"];
    assert_eq!((&region["startLine"], &region["startColumn"]), (&4.into(), &5.into()));
    assert_eq!(results[3]["relatedLocations"][0]["message"]["text"], "first defined here");
    user.run(&format!("quorate run {bad}")).exits(1).prints_stderr("bad.yaml:");
}

#[test]
fn demo_passes_and_cleans_up() {
    let user = User::new();
    let demo = user.run("quorate demo").exits(0);
    let demo = demo
        .prints_stderr("Uploaded 13 scripts")
        .prints_stderr("kill -9 ")
        .prints_stderr("ms after the kill")
        .prints_stderr("crates succeeded");
    let demo = demo.prints("# Crates").prints("✓ all 16 tasks succeeded");
    assert!(!demo.out.contains('✗'), "{demo:#?}");
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn demo_can_leave_its_servers_running_and_explains_how_to_stop_them() {
    let mut user = User::new();
    let demo = user.run("quorate demo --keep").exits(0).err;
    let line = |begin: &str| demo.lines().find_map(|line| line.trim().strip_prefix(begin));
    user.address = line("export QUORATE_ADDR=").unwrap().to_owned();
    user.run("quorate cluster status").exits(0).prints("leader");
    let stop = format!("kill -INT {}", line("kill -INT ").unwrap());
    let stopped = Running::of(Command::new("sh").args(["-c", &stop])).ends().exits(0);
    assert_eq!(stopped.err, "");
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}
