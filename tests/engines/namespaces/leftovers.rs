//! Tests for leaks between the workflows of one namespace, and from the node to a workflow.

use std::fs;

use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::json;

use super::machine::server;

#[test]
fn workspace_holds_nothing_of_an_earlier_attempt() {
    let rig = server(&[]);
    let _worker = rig.worker("w", &["--slots", "1"], &[]);
    let look = "seen=$(find .. -type f -exec cat {} + | wc -c); echo $seen $(stat -c %a ..)";
    let fresh = rig.script("default", look);
    for earlier in ["printf 'a line without an end'", "chmod 711 ..", "echo x > ../note"] {
        rig.script("default", earlier);
        assert_eq!(rig.script("default", look), fresh, "after {earlier}");
    }
}

#[test]
fn inputs_do_not_reach_a_running_attempt_through_proc() {
    if lacks(Need::MountNamespace(None)) {
        return skipped();
    }
    let rig = server(&[]);
    let _worker = rig.worker("w", &["--slots", "2", "--containment", "pgroup"], &[]);
    let (ledger, pid) = (rig.ledger("other"), rig.ledger("pid"));
    let script = format!("echo $$ > {:?}; {}; test ! -e planted", pid.path(), ledger.script());
    let other = rig.submit(&json!({"run": script}).to_string());
    rig.until("the other attempt runs", || (ledger.starts() == 1).then_some(()));
    let workdir = format!("/proc/{}/cwd", pid.text().trim());
    let tasks = json!([
        {"run": "touch planted", "artifacts": ["planted"]},
        {"id": "u", "needs": "t", "inputs": ["t"], "workdir": workdir, "run": "true"},
    ]);
    rig.attempt("default", &tasks).exits(3);
    ledger.release();
    assert_eq!(rig.finished(&other)["state"], "succeeded");
}

/// Writes a wheel of the package `team` into the folder in the first argument.
const WHEEL: &str = r"
import os, sys, zipfile
os.mkdir(sys.argv[1])
with zipfile.ZipFile(sys.argv[1] + '/team-1-py3-none-any.whl', 'w') as wheel:
    wheel.writestr('team.py', 'print(%r)' % ('built for ' + sys.argv[1]))
    wheel.writestr('team-1.dist-info/METADATA', 'Metadata-Version: 2.1\nName: team\nVersion: 1\n')
    wheel.writestr('team-1.dist-info/WHEEL', 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\n')
    wheel.writestr('team-1.dist-info/RECORD', '')
";

#[test]
fn python_environment_comes_from_the_source_of_its_task() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let rig = server(&[]);
    let _worker = rig.worker("w", &[], &[]);
    rig.user.file("requirements.txt", "--no-index\nteam==1\n");
    for (name, is_new) in [("one", true), ("two", true), ("one", false)] {
        let index = rig.shared().join(name).display().to_string();
        let mut build = rig.user.program("python3");
        assert!(!is_new || build.args(["-c", WHEEL, &index]).status().unwrap().success());
        let task = json!({
            "run": "python -m team", "python": {"requirements": "requirements.txt"},
            "env": {"PIP_FIND_LINKS": index, "UV_FIND_LINKS": index},
        });
        let ran = rig.attempt("default", &task).exits(0).prints(&format!("built for {index}"));
        assert_eq!(ran.out.contains("building the Python environment"), is_new);
    }
}

#[test]
fn file_trigger_skips_hidden_paths() {
    let rig = server(&[]);
    let _worker = rig.worker("w", &[], &[]);
    let (site, ledger) = (rig.user.home.path(), rig.ledger("seen"));
    let trigger = json!({
        "name": "in", "file": {"path": site.join("*/*.new"), "unchanged_for": "1s"}, "poll": "1s",
        "params": {"path": "${{ event.path }}"},
    });
    let workflow = json!({
        "name": "w", "triggers": [trigger], "params": {"path": "none"},
        "env": {"SEEN": "${{ params.path }}"}, "run": format!("echo $SEEN >> {:?}", ledger.path()),
    });
    rig.quorate(&format!("apply {}", rig.user.file("w.yaml", &workflow.to_string()))).exits(0);
    // File times are coarse, and a file must be newer than its trigger.
    rig.script("default", "sleep 0.1");
    for file in ["data/a.new", "shared/b.new"] {
        fs::write(site.join(file), "").unwrap();
    }
    rig.until("the visible file starts a run", || ledger.text().contains("b.new").then_some(()));
    let runs = rig.quorate("ls runs --workflow w -o name").exits(0).out;
    assert_eq!(runs.lines().count(), 1, "{}", ledger.text());
}

#[test]
fn workflow_that_fills_the_disk_loses_its_files_first() {
    let rig = server(&["--retention-size", "1Mi", "--retention-interval", "1s"]);
    let _worker = rig.worker("w", &[], &[]);
    let stores = ["w/attempts", "data/copies"].map(|store| rig.user.home.path().join(store));
    let copies = |run: &str| stores.iter().filter(|store| store.join(run).exists()).count();
    let store = |workflow: &str| {
        let run = rig.submit(workflow);
        assert_eq!(rig.finished(&run)["state"], "succeeded");
        rig.until("the server has a copy", || (copies(&run) == 2).then_some(()));
        run
    };
    let small = store("name: small\ntasks: [{id: t, run: echo one line}]");
    let large = "name: large\nrun: head -c 600000 /dev/urandom > out\nartifacts: [out]";
    let (older, newer) = (store(large), store(large));
    rig.until("both stores make room", || (copies(&older) == 0).then_some(()));
    assert!(rig.logs(&small, "t").contains("one line"));
    assert_eq!((copies(&small), copies(&newer)), (2, 2));
}
