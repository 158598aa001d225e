//! What is printed, for people and for programs, and how a cluster is found.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use crate::gate::Gate;
use crate::user::{Running, Server, User, missing, until};

/// Begins a colour, or ends it.
const ESCAPE: char = '\x1b';

const NO: &str = "NO_COLOR";
const FORCE: &str = "CLICOLOR_FORCE";

/// The flag is stronger than the variables, `NO_COLOR` than `CLICOLOR_FORCE`, and each of them than
/// what a stream is.
#[test]
fn colours_come_where_they_are_wanted() {
    let user = User::new();
    for (flag, variables, is_wanted) in [
        ("auto", &[][..], false),
        ("auto", &[FORCE], true),
        ("auto", &[NO, FORCE], false),
        ("always", &[], true),
        ("always", &[NO], true),
        ("never", &[FORCE], false),
    ] {
        // What is wrong with a file is for stdout, and that nobody listens for stderr.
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
fn a_terminal_has_colours_unless_somebody_minds() {
    let _gate = Gate::one();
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

    // Of a server, it is its log.
    let data = user.home.path().join("data").display().to_string();
    let line = format!("quorate server --dev --listen 127.0.0.1:0 --color always --data {data}");
    let (mut server, log) = user.overhears(&line);
    let log = until("it serves", || {
        std::fs::read_to_string(&log).ok().filter(|log| log.contains("serving"))
    });
    assert!(log.contains(ESCAPE), "{log}");
    server.signal("INT");
    assert!(server.status().success());
}

#[test]
fn every_form_of_output_and_the_past() {
    let _gate = Gate::one();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let run = user.types("quorate submit examples/hello.quorate.yaml --wait -q").exits(0).word();
    user.types("quorate ls -o yaml").exits(0).prints("\nitems:\n".trim_start());
    user.types("quorate ls -o template={{id}}:{{workflow}}")
        .exits(0)
        .prints(&format!("{run}:hello"));
    user.types("quorate ls -o template={{id").exits(2).says("syntax error");
    user.types("quorate ls -o xml").exits(2).says("jsonl");
    let line = user.types("quorate get run/@last -o jsonl").exits(0).out;
    assert_eq!(line.lines().count(), 1, "{line}");

    // What the log says, and what was before it said that.
    let log = user.types("quorate log -n 1000").exits(0).prints("StartRun").out;
    let started = log.lines().find(|line| line.contains("StartRun")).unwrap();
    let entry: u64 = started.split(' ').next().unwrap()[1..].parse().unwrap();
    user.types(&format!("quorate log @{entry} -n 1 -o json")).exits(0).prints("\"StartRun\"");
    user.types(&format!("quorate at {} ls -q", entry - 1)).exits(0).prints("");
    let then = user.types(&format!("quorate at @{entry} get run/{run} -o json")).exits(0).out;
    let then: serde_json::Value = serde_json::from_str(&then).unwrap();
    assert_eq!((&then["id"], &then["state"]), (&run.clone().into(), &"running".into()), "{then}");
    user.types(&format!("quorate at {entry} cancel {run}")).exits(2).says("only be looked at");
    user.types(&format!("quorate at {entry} pool set p 1")).exits(7).says("this is the past");
    user.types("quorate at 99999 ls").exits(6).says("not kept");
    user.types("quorate top").exits(0).prints("node 1 leads");
    user.types(&format!("quorate graph run/{run} -o mermaid")).exits(0).prints("[\"✓ main\"]");
    user.types("quorate ls -v").exits(0).says("GET http://").says("/v1/runs?limit=50: ");
    user.types("quorate ls -vv").exits(0).says("/v1/runs?limit=50 begins");

    user.types("quorate api /v1/runs?limit=1").exits(0).prints(&run);
    user.types("quorate api post /v1/workflows/validate -d run:true").exits(0).prints("\"valid\"");
    user.types("quorate api /v1/nothing").exits(6);

    // By name, and what a shell asks.
    let address = std::mem::take(&mut user.address);
    user.types(&format!("quorate config set lab {address}")).exits(0);
    user.types("quorate config set prod http://127.0.0.1:1").exits(0);
    user.types("quorate config ls").exits(0).prints("lab      yes");
    user.types("quorate ls -q").exits(0).prints(&run);
    user.types("quorate ls --context prod").exits(9);
    user.types("quorate ls --context none").exits(6).says("quorate config set none");
    let mut asked = user.command("quorate -- quorate logs");
    asked.arg("").env("QUORATE_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", "2");
    let offered = crate::user::Running::of(&mut asked).ends().exits(0);
    offered.prints(&run);
}

#[test]
fn a_list_that_is_watched_tells_what_is_new() {
    let _gate = Gate::one();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.types("quorate submit examples/hello.quorate.yaml --wait").exits(0);
    let mut watching = user.command("quorate ls workflows -w -o name");
    let mut child = watching.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "workflow/hello");
    user.types("quorate apply -f examples/dates.quorate.yaml").exits(0);
    assert_eq!(lines.next().unwrap().unwrap(), "workflow/dates");
    child.kill().unwrap();
    child.wait().unwrap();
    let mut events = user.command("quorate events -W hello --from 2 -f");
    let mut child = events.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let told = lines.find(|line| line.as_ref().is_ok_and(|line| line.contains("succeeded")));
    assert!(told.is_some());
    child.kill().unwrap();
    child.wait().unwrap();
}
