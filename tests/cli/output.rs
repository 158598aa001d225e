//! Output formats, colours and cluster selection.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use quorate_test_support::ports;
use quorate_test_support::skip::missing;

use crate::user::{Running, Server, User, until};

/// Starts an ANSI style sequence.
const ESCAPE: char = '\x1b';

const NO: &str = "NO_COLOR";
const FORCE: &str = "CLICOLOR_FORCE";

/// Precedence, highest first: `--color`, `NO_COLOR`, `CLICOLOR_FORCE`, terminal detection.
#[test]
fn colour_settings_follow_their_precedence() {
    let user = User::new();
    for (flag, variables, is_wanted) in [
        ("auto", &[][..], false),
        ("auto", &[FORCE], true),
        ("auto", &[NO, FORCE], false),
        ("always", &[], true),
        ("always", &[NO], true),
        ("never", &[FORCE], false),
    ] {
        // The first command writes to stdout and the second to stderr.
        for line in ["quorate validate tests/cli/bad.yaml", "quorate ls"] {
            let mut command = user.command(&format!("{line} --color {flag}"));
            command.env_remove(NO).env_remove(FORCE).envs(variables.iter().map(|name| (name, "1")));
            let ran = Running::of(&mut command).ends();
            let is_coloured = (ran.out.clone() + &ran.err).contains(ESCAPE);
            assert_eq!(is_coloured, is_wanted, "{line} {flag} {variables:?}: {ran:#?}");
        }
    }
}

#[test]
fn a_terminal_gets_colour_unless_disabled() {
    let user = User::new();
    let is_coloured = |variable: &str| {
        let mut command = std::process::Command::new("script");
        let line = format!("{} validate examples", env!("CARGO_BIN_EXE_quorate"));
        command.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null());
        command.env_remove(NO).env_remove(FORCE).env("TERM", "xterm").env(variable, "1");
        let ran = command.current_dir(env!("CARGO_MANIFEST_DIR")).output();
        let ran = ran.ok().or_else(|| missing("script"))?;
        Some(String::from_utf8_lossy(&ran.stdout).contains(ESCAPE))
    };
    assert_ne!(is_coloured("NOBODY_KNOWS_THIS"), Some(false));
    assert_ne!(is_coloured(NO), Some(true));

    // For a server, the option applies to its log.
    let data = user.home.path().join("data").display().to_string();
    let line = format!("quorate server --dev --listen 127.0.0.1:0 --color always --data {data}");
    let (mut server, log) = user.spawn_with_stderr_file(&line);
    let log = until("the server is ready", || {
        std::fs::read_to_string(&log).ok().filter(|log| log.contains("serving"))
    });
    assert!(log.contains(ESCAPE), "{log}");
    server.signal("INT");
    assert!(server.status().success());
}

#[test]
fn output_formats_past_state_and_contexts() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let run = user.run("quorate submit examples/hello.quorate.yaml --wait -q").exits(0).word();
    user.run("quorate ls -o yaml").exits(0).prints("\nitems:\n".trim_start());
    user.run("quorate ls -o template={{id}}:{{workflow}}").exits(0).prints(&format!("{run}:hello"));
    user.run("quorate ls -o template={{id").exits(2).prints_stderr("syntax error");
    user.run("quorate ls -o xml").exits(2).prints_stderr("jsonl");
    let line = user.run("quorate get run/@last -o jsonl").exits(0).out;
    assert_eq!(line.lines().count(), 1, "{line}");

    // Read the log, then the state before and after one of its entries.
    let log = user.run("quorate log -n 1000").exits(0).prints("StartRun").out;
    let started = log.lines().find(|line| line.contains("StartRun")).unwrap();
    let entry: u64 = started.split(' ').next().unwrap()[1..].parse().unwrap();
    user.run(&format!("quorate log @{entry} -n 1 -o json")).exits(0).prints("\"StartRun\"");
    assert_eq!(user.run(&format!("quorate at {} ls -q", entry - 1)).exits(0).out, "");
    let then = user.run(&format!("quorate at @{entry} get run/{run} -o json")).exits(0).out;
    let then: serde_json::Value = serde_json::from_str(&then).unwrap();
    assert_eq!((&then["id"], &then["state"]), (&run.clone().into(), &"running".into()), "{then}");
    user.run(&format!("quorate at {entry} cancel {run}"))
        .exits(2)
        .prints_stderr("supports only read-only commands");
    user.run(&format!("quorate at {entry} pool set p 1"))
        .exits(7)
        .prints_stderr("read-only view of past state");
    user.run("quorate at 99999 ls").exits(6).prints_stderr("entry @99999 is not available");
    user.run("quorate top").exits(0).prints("leader is node 1");
    user.run(&format!("quorate graph run/{run} -o mermaid")).exits(0).prints("[\"✓ main\"]");
    user.run("quorate ls -v")
        .exits(0)
        .prints_stderr("GET http://")
        .prints_stderr("/v1/runs?limit=50: ");
    user.run("quorate ls -vv")
        .exits(0)
        .prints_stderr(&format!("sending GET {}/v1/runs?limit=50", user.address));

    user.run("quorate api /v1/runs?limit=1").exits(0).prints(&run);
    user.run("quorate api post /v1/workflows/validate -d run:true").exits(0).prints("\"valid\"");
    user.run("quorate api /v1/nothing").exits(6);

    // Contexts and shell completion.
    let address = std::mem::take(&mut user.address);
    user.run(&format!("quorate config set lab {address}")).exits(0);
    user.run(&format!("quorate config set prod http://{}", ports::closed())).exits(0);
    user.run("quorate config ls").exits(0).prints("lab      yes");
    user.run("quorate ls -q").exits(0).prints(&run);
    user.run("quorate ls --context prod").exits(9);
    user.run("quorate ls --context none").exits(6).prints_stderr("quorate config set none");
    let mut complete = user.command("quorate -- quorate logs");
    complete.arg("").env("QUORATE_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", "2");
    let offered = crate::user::Running::of(&mut complete).ends().exits(0);
    offered.prints(&run);
}

#[test]
fn a_watched_list_prints_new_rows() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    let mut watching = user.command("quorate ls workflows -w -o name");
    let mut child = watching.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "workflow/hello");
    user.run("quorate apply -f examples/dates.quorate.yaml").exits(0);
    assert_eq!(lines.next().unwrap().unwrap(), "workflow/dates");
    child.kill().unwrap();
    child.wait().unwrap();
    let mut events = user.command("quorate events -W hello --from 2 -f");
    let mut child = events.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let row = lines.find(|line| line.as_ref().is_ok_and(|line| line.contains("succeeded")));
    assert!(row.is_some());
    child.kill().unwrap();
    child.wait().unwrap();
}
