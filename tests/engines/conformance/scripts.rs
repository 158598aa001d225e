//! The table of scripts. Each must have the same effect under every kind that runs a script.

use std::fs;

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::findings::Findings;
use super::hosts::Host;

/// An effect of a script.
enum Effect {
    Fails,
    /// Its outputs, as JSON.
    Outputs(&'static str),
    /// The contents of the file `$SEEN`.
    Writes(&'static str),
    Logs(&'static str),
    /// The number of killed processes in the API.
    Kills(u32),
}

use Effect::{Fails, Kills, Logs, Outputs, Writes};

const SCRIPTS: [(&str, &str, &[Effect]); 14] = [
    (
        "background",
        "(sleep 1; echo late > $SEEN; echo ::output a=1; echo b=2 >> $QUORATE_OUTPUT) &",
        &[Writes("late\n"), Outputs(r#"{"a":"1","b":"2"}"#)],
    ),
    (
        "leftover",
        "tail -f /dev/null &",
        &[Fails, Logs("killed 1 background process (tail)"), Kills(1)],
    ),
    ("idle", "/bin/sleep 600 &", &[Logs("killed 1 background process (sleep)"), Kills(1)]),
    ("daemon", "setsid timeout 20 tail -f /dev/null >/dev/null 2>&1 &", &[]),
    (
        "environment",
        "echo $PYTHONUNBUFFERED $code > $SEEN; cat >> $SEEN
         sh -c 'trap \"echo interrupted\" INT; kill -INT $$' >> $SEEN
         trap '' TERM; kill 0",
        &[Writes("1 mine\ninterrupted\n")],
    ),
    (
        "printed",
        "echo ::output a=1; printf '{}'; echo ::output b=2; printf '9%%\\r'; echo ::output c=3
         seq 9000 | tr -d '\\n'; echo ::output d=4; printf '::output e=5'",
        &[Outputs(r#"{"a":"1","b":"2","c":"3","d":"4","e":"5"}"#)],
    ),
    (
        "quoted",
        "echo ::output a=1; echo 'x::output a=2'; echo 'use ::output b=3'; set -x; echo ::output c=4",
        &[Outputs(r#"{"a":"1","c":"4"}"#), Logs("ignored `::output` for a, b in the middle")],
    ),
    (
        "file",
        r#"printf 'a<<E\n x\\n$$ $(b)\r\n\n数\nE\nb=007' > $QUORATE_OUTPUT; printf unfinished"#,
        &[Outputs(r#"{"a":" x\\n$$ $(b)\r\n\n数","b":"007"}"#), Logs("unfinished\n")],
    ),
    ("secret", "echo $TOKEN; echo a=$TOKEN > $QUORATE_OUTPUT", &[Fails, Logs("***")]),
    ("pipeline", "echo a > $SEEN; false | cat; echo b > $SEEN", &[Fails, Writes("a\n")]),
    ("broken-pipe", "yes | head -1", &[Fails, Logs("hint: exit code 141")]),
    (
        "crlf-shebang",
        r"printf '#!/bin/sh\r\ntrue\r\n' > one.sh; chmod +x one.sh; ./one.sh",
        &[Fails, Logs("(CRLF)")],
    ),
    ("crlf-option", r"printf 'set -e\r\n' > two.sh; sh two.sh", &[Fails, Logs("(CRLF)")]),
    ("missing", "./absent.sh", &[Fails, Logs("hint: ./absent.sh ")]),
];

/// A program of the script needs time to clean up, while the script's own shell dies at once.
const STOPPED: &str = "sh -c 'trap \"sleep 1; echo cleaned > $SEEN; exit 0\" TERM
    sleep 600 & echo ready > $SEEN; wait'; echo continued > $SEEN";

fn submit<'s>(host: &Host, scripts: impl IntoIterator<Item = (&'s str, &'s str)>) -> String {
    let shared = host.rig.shared();
    // These kinds would start in a folder that is not the test's own.
    let folder = if matches!(host.kind, "ssh" | "kubernetes") { "${SEEN%/*}" } else { "." };
    let tasks = scripts.into_iter().map(|(id, script)| {
        let mut task = host.task(id, &format!("cd {folder}\n{script}"));
        task["env"] = json!({"SEEN": shared.join(id), "code": "mine"});
        task["secrets"] = json!(["TOKEN"]);
        task
    });
    let tasks: Vec<Value> = tasks.collect();
    host.rig.submit(&json!({"on_failure": "continue", "tasks": tasks}).to_string())
}

fn check_table(host: &Host) {
    let (rig, mut findings) = (&host.rig, Findings::default());
    let seen = |id: &str| fs::read_to_string(rig.shared().join(id)).unwrap_or_default();
    rig.secret("TOKEN", "correct-horse");
    let stopped = submit(host, [("stopped", STOPPED)]);
    let run = submit(host, SCRIPTS.map(|(id, script, _)| (id, script)));
    rig.until("the script is ready", || (seen("stopped") == "ready\n").then_some(()));
    rig.quorate(&format!("cancel {stopped}")).exits(0);
    rig.finished(&stopped);
    findings.compare("stopped", &seen("stopped").as_str(), &"cleaned\n");
    findings.compare("stopped", &rig.task(&stopped, "stopped")["state"], &json!("cancelled"));
    rig.finished(&run);
    for (id, _, effects) in SCRIPTS {
        let (task, log) = (rig.task(&run, id), rig.logs(&run, id));
        let cell = format!("{id} with the log {:?}", &log[..log.floor_char_boundary(600)]);
        let (mut state, mut killed) = ("succeeded", 0);
        for effect in effects {
            match effect {
                Fails => state = "failed",
                Kills(count) => killed = u64::from(*count),
                Outputs(text) => findings.compare(&cell, &task["outputs"], &text.parse().unwrap()),
                Writes(text) => findings.compare(&cell, &seen(id).as_str(), text),
                Logs(text) => findings.compare(&cell, &(text, log.contains(text)), &(text, true)),
            }
        }
        let attempt = &task["attempts"][0];
        findings.compare(&cell, &task["state"], &json!(state));
        // Only a host with a PID namespace for the script can reach a daemon.
        if id != "daemon" {
            findings.compare(&cell, &attempt["killed_processes"].as_u64().unwrap_or(0), &killed);
        }
        findings.compare(&cell, &["\x1e", "horse"].map(|it| log.contains(it)), &[false; 2]);
    }
    findings.finish();
}

#[test]
fn scripts_have_their_effects_under_run() {
    check_table(&Host::start("run").unwrap());
}

#[test]
fn scripts_have_their_effects_under_ssh_with_a_banner() {
    let Some(host) = Host::start("ssh") else { return skipped() };
    let path = host.rig.shared().join("sshd_config");
    let banner = "ForceCommand printf 'Welcome '; eval \"$SSH_ORIGINAL_COMMAND\"\n";
    fs::write(&path, fs::read_to_string(&path).unwrap() + banner).unwrap();
    check_table(&host);
}

#[test]
fn scripts_have_their_effects_under_docker() {
    let Some(host) = Host::start("docker") else { return skipped() };
    check_table(&host);
}

#[test]
fn scripts_have_their_effects_under_kubernetes() {
    let Some(host) = Host::start("kubernetes") else { return skipped() };
    check_table(&host);
}
