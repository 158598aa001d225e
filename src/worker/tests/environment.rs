//! Tests of setup scripts, `path`, virtual environments and the default variables.

use std::fs;
use std::process::Command;

use quorate_model::{Json, Outcome};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::Project;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skip, skipped};
use serde_json::json;

use super::fixture::*;
use super::node::*;

const WHEEL: &str = "greeting-1.0-py3-none-any.whl";

/// A mock of `uv`. It records its calls, and installs once the file `$GATE` exists.
const UV: &[u8] = br#"#!/bin/sh
set -e
echo "$1" >> "$LEDGER"
if [ "$1" = venv ]; then
    for venv; do :; done
    mkdir "$venv"
    mkdir -p "$venv/bin" "$venv/lib/python3/site-packages"
    exit
fi
echo installing
until [ -e "$GATE" ]; do sleep 0.01; done
if grep -q unknown requirements.txt; then echo "no such package" >&2; exit 2; fi
cp requirements.txt "$(dirname "$4")/../installed"
"#;

fn with_setup(setup: &str) -> Project {
    Project { setup: Some(setup.to_owned()), ..Project::default() }
}

/// A project whose environment is built by the stand-in for `uv`.
fn with_uv(node: &Node, harness: &Harness, requirements: &str, other: &str) -> Project {
    let files =
        [("bin/uv", UV), ("requirements.txt", requirements.as_bytes()), ("x", other.as_bytes())];
    Project {
        requirements: Some("requirements.txt".to_owned()),
        path: vec!["bin".to_owned()],
        setup: Some(format!(
            "LEDGER={} GATE={} PIP_CONFIG_FILE=/dev/null",
            harness.path("ledger"),
            harness.path("gate")
        )),
        ..node.project(&files)
    }
}

#[tokio::test]
async fn user_and_non_ascii_names_reach_the_task() {
    let (_node, _harness, mut line) = Node::with_worker(LONG).await;
    let script = "[ -n \"$USER\" ]; [ $USER = $LOGNAME ]
                  echo 名字=$QUORATE_WORKFLOW/$QUORATE_TASK > $QUORATE_OUTPUT";
    let (workflow, id) = ("每日报表".parse().unwrap(), "提取".parse().unwrap());
    let (outcome, log) =
        run(&mut line, StartTask { workflow, id, ..task(attempt(0), script) }).await;
    let outputs = Some(Json::new(&json!({"名字": "每日报表/提取"})));
    assert_eq!(outcome, Outcome::Succeeded { outputs }, "{log}");
}

#[tokio::test]
async fn setup_script_and_path_apply_to_any_shell() {
    let (node, _harness, mut line) = Node::with_worker(LONG).await;
    let project = Project {
        setup: Some(
            "echo noise; NAME=\"it's me\"; cd /; set -- x; test -f /none && . /none".into(),
        ),
        path: vec!["my tools".to_owned()],
        workdir: Some("sub".to_owned()),
        ..node.project(&[("my tools/greet", b"#!/bin/sh\necho \"$NAME in ${PWD##*/}\"")])
    };
    let outputs = Some(Json::new(&json!({"stdout": "it's me in sub"})));
    for (index, shell) in (0..).zip([json!(null), json!("sh"), json!("greet"), json!(["greet"])]) {
        let params = Json::new(&json!({"run": "'greet'", "shell": shell, "capture": "stdout"}));
        let start = StartTask { params, ..in_project(index, &project, "") };
        let (outcome, log) = run(&mut line, start).await;
        assert_eq!(outcome, Outcome::Succeeded { outputs: outputs.clone() }, "{log}");
        assert!(log.contains("stderr F noise"), "{log}");
    }
}

#[tokio::test]
async fn setup_script_that_fails_or_exits_fails_the_attempt() {
    let (_node, _harness, mut line) = Node::with_worker(LONG).await;
    for (index, (setup, code)) in (0..).zip([("false\ntrue", 1), ("exit 0", 1), ("exit 7", 7)]) {
        let (outcome, log) =
            run(&mut line, in_project(index, &with_setup(setup), "echo RAN")).await;
        assert_eq!(outcome, Outcome::Exited { code }, "{log}");
        assert!(log.contains("the setup script") && !log.contains("RAN"), "{log}");
    }
    let (outcome, log) = run(&mut line, in_project(5, &with_setup("true"), "exit 9")).await;
    assert_eq!((outcome, log.as_str()), (Outcome::Exited { code: 9 }, ""));
}

#[tokio::test]
async fn virtual_environment_is_built_once_per_requirements() {
    let (node, harness, mut line) = Node::with_worker(LONG).await;
    let project = with_uv(&node, &harness, "six==1", "");
    let script = "grep -q six==1 $VIRTUAL_ENV/installed; [ ${PATH%%:*} = $VIRTUAL_ENV/bin ]";
    for index in 0..3 {
        line.start(in_project(index, &project, script)).await;
    }
    until("the build has begun", || harness.written().len() == 2).await;
    harness.open_gate();
    for _ in 0..3 {
        assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    }
    let other_code = with_uv(&node, &harness, "six==1", "changed");
    succeed(&mut line, in_project(3, &other_code, script)).await;
    assert_eq!(harness.written(), ["venv", "pip"]);
    let newer = with_uv(&node, &harness, "six==2", "");
    let log =
        succeed(&mut line, in_project(4, &newer, "grep -q six==2 $VIRTUAL_ENV/installed")).await;
    assert!(log.contains("stderr F installing"), "{log}");
}

#[tokio::test]
async fn half_built_failed_or_altered_environment_is_never_used() {
    let (node, harness, mut line) = Node::with_worker(LONG).await;
    let project = with_uv(&node, &harness, "six", "");
    line.start(in_project(0, &project, "true")).await;
    until("the build has begun", || harness.written().len() == 2).await;
    line.stop(attempt(0)).await;
    assert_eq!(line.outcome().await, Outcome::Stopped);
    harness.open_gate();
    let script = "cd $VIRTUAL_ENV; test -f installed; mkdir lib/python3/site-packages/extra";
    succeed(&mut line, in_project(1, &project, script)).await;
    let log = succeed(&mut line, in_project(2, &project, script)).await;
    assert!(log.contains("an earlier task changed the packages"), "{log}");
    let broken = with_uv(&node, &harness, "unknown", "");
    for index in [3, 4] {
        let (outcome, log) = run(&mut line, in_project(index, &broken, "echo RAN")).await;
        assert!(matches!(outcome, Outcome::Exited { .. }), "{outcome:?}");
        assert!(
            log.contains("no such package") && log.contains("`uv pip install` failed"),
            "{log}"
        );
        assert!(!log.contains("F RAN"), "{log}");
    }
}

#[tokio::test]
async fn python_task_imports_a_local_wheel() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let python = |script: &str| Command::new("python3").args(["-c", script]).output().unwrap();
    if !python("import ensurepip").status.success() {
        return skip("python3 has no ensurepip");
    }
    let (node, harness, mut line) = Node::with_worker(LONG).await;
    let wheel = harness.path(WHEEL);
    python(&format!(
        "import zipfile
with zipfile.ZipFile({wheel:?}, 'w') as wheel:
    wheel.writestr('greeting.py', 'TEXT = \"hello\"')
    info = 'greeting-1.0.dist-info/'
    wheel.writestr(info + 'METADATA', 'Metadata-Version: 2.1\\nName: greeting\\nVersion: 1.0\\n')
    about = 'Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n'
    wheel.writestr(info + 'WHEEL', about)
    wheel.writestr(info + 'RECORD', '')"
    ));
    let (wheel, requirements) = (fs::read(wheel).unwrap(), format!("--no-index\n./{WHEEL}\n"));
    let files = [
        (WHEEL, &wheel[..]),
        ("requirements.txt", requirements.as_bytes()),
        ("venv.py", &b"raise SystemExit('this file must not shadow the module')"[..]),
    ];
    let project = Project { requirements: Some("requirements.txt".into()), ..node.project(&files) };
    // `_exit` does not flush, so the text arrives only if stdout is unbuffered.
    let script = "import greeting, os; print(greeting.TEXT); os._exit(0)";
    let params = Json::new(&json!({"run": script, "shell": "python"}));
    let start = |index| StartTask { params: params.clone(), ..in_project(index, &project, "") };
    line.start(start(0)).await;
    // On a busy machine, a build can outlast the patience for one message.
    let outcome = loop {
        let waited = tokio::time::timeout(PATIENCE / 2, line.outcome()).await;
        if let Ok(outcome) = waited {
            break outcome;
        }
    };
    let log = super::attempts::log(&mut line, attempt(0)).await.join("\n");
    assert_eq!(outcome, Outcome::Succeeded { outputs: None }, "{log}");
    assert!(log.contains("building the Python environment") && log.contains("F hello"), "{log}");
    let log = succeed(&mut line, start(1)).await;
    assert!(log.contains("F hello") && !log.contains("building"), "{log}");
}
