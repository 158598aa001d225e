//! Text from users stays text in every output, and credentials of channels stay out of it.

use std::fs;
use std::process::Stdio;

use quorate_test_support::skip::{missing, skipped};
use serde_json::{Value, json};

use crate::site::Site;
use crate::user::{Running, Server, User, until};

/// Sets the title, the clipboard and a colour, clears the screen, reverses text and forges a line.
const HOSTILE: &str =
    "evil\x1b]0;title\x07\x1b]52;c;eA==\x07\x1b[2J\x1b[35m\u{9b}2J\u{202e}\x7f\r\nFORGED";

/// The commands that show the hostile text.
const QUOTING: [&str; 18] = [
    "describe @last",
    "describe workflow/w",
    "describe worker/dev",
    "why @last",
    "why @last/ask",
    "ls -o wide",
    "ls -o template={{labels.note}}",
    "ls tasks @last -o wide",
    "ls workflows -o wide",
    "get workflow/w -o wide",
    "log -n 200 -o wide",
    "variable ls",
    "channel get linked",
    "artifacts ls @last",
    "describe @last -o json",
    "describe @last -o yaml",
    "api /v1/runs",
    "wait @last --timeout 1s",
];

/// Listings that must be safe too, whether or not they show it.
const OTHERS: [&str; 14] = [
    "why @last/say",
    "environment ls -o wide",
    "ls workers -o wide",
    "ls --asking",
    "audit -o wide",
    "schedule ls -o wide",
    "backfill ls -o wide",
    "channel ls -o wide",
    "pool ls",
    "token ls",
    "secret ls",
    "calendar ls",
    "cluster status",
    "artifacts ls @last -q",
];

/// Runs a command on a pseudo-terminal, and returns what it printed to both streams.
fn on_terminal(user: &User, line: &str) -> Option<String> {
    let line = format!("{} {line}", env!("CARGO_BIN_EXE_quorate"));
    let mut command = user.program("script");
    command.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null());
    // A dumb terminal gets no progress bars, which move the cursor themselves.
    command.env("TERM", "dumb").env("CLICOLOR_FORCE", "1").env_remove("NO_COLOR");
    let ran = command.output().ok().or_else(|| missing("script"))?;
    Some(String::from_utf8_lossy(&ran.stdout).replace("\r\n", "\n"))
}

#[track_caller]
fn assert_harmless(line: &str, shown: &str) {
    let is_forged = shown.lines().any(|line| line.starts_with("FORGED"));
    let raw = ["\x1b]", "\x1b[2J", "\x1b[35m", "\x07", "\u{9b}", "\u{202e}", "\x7f", "\r"];
    assert!(!is_forged && !raw.iter().any(|raw| shown.contains(raw)), "{line}: {shown:?}");
}

/// Puts the hostile text wherever a user can, and waits until the run asks for an approval.
fn fill(user: &User) {
    let run = |line: &str, text: &str| {
        let mut command = user.command(&format!("quorate {line}"));
        Running::of(command.arg(text).stdin(Stdio::null())).ends().exits(0)
    };
    let script = r#"printf '%s\n' "$P"; echo "out=$(echo "$P" | head -1)" >> "$QUORATE_OUTPUT"
                    mkdir a; touch "a/$(echo "$P" | head -1)""#;
    let workflow = json!({
        "name": "w",
        "description": HOSTILE,
        "labels": {"note": "plain"},
        "params": {"p": {"default": "x", "description": HOSTILE}},
        "tasks": [
            {"id": "say", "env": {"P": "${{ params.p }}"}, "run": script, "artifacts": ["a/*"]},
            {"id": "ask", "needs": "say", "approval": "${{ params.p }}"},
            {"id": "no", "approval": "Stop?"},
        ],
    });
    let text = workflow.to_string().replace('\u{9b}', r"\u009b").replace('\x7f', r"\u007f");
    run("apply -f", &user.file("w.json", &text));
    run("channel set linked log", &format!("console={HOSTILE}"));
    run("channel set log log --every 0s --when", "approval");
    run("variable set v", HOSTILE);
    run("environment set e", &format!("E={HOSTILE}"));
    run("submit w -p", &format!("p={HOSTILE}"));
    run("amend @last -l", &format!("note={HOSTILE}"));
    run("amend @last -m", HOSTILE);
    until("both approvals are open", || {
        (user.run("quorate ls tasks @last").out.matches("asking").count() == 2).then_some(())
    });
    run("reject @last no -m", HOSTILE);
    run("worker drain dev --reason", HOSTILE);
}

#[test]
fn user_text_reaches_no_terminal_or_server_log_raw() {
    let mut user = User::new();
    let data = user.home.path().join("data").display().to_string();
    let line = format!("quorate server --dev --listen 127.0.0.1:0 --name dev --data {data}");
    let (out, log) = (user.home.path().join("out"), user.home.path().join("log"));
    let mut command = user.command(&line);
    command.stdout(fs::File::create(&out).unwrap()).stderr(fs::File::create(&log).unwrap());
    let _server = Running { child: command.spawn().unwrap(), streams: None };
    user.address = until("the server listens", || {
        let text = fs::read_to_string(&out).ok()?;
        Some(text.strip_prefix("listening on ")?.strip_suffix('\n')?.to_owned())
    });
    fill(&user);

    let run: Value = serde_json::from_str(&user.run("quorate describe @last -o json").out).unwrap();
    assert_eq!(run["params"]["p"], HOSTILE);
    assert_eq!(user.run("quorate variable get v").out, format!("{HOSTILE}\n"));
    user.run("quorate logs @last say").exits(0).prints(HOSTILE.split('\r').next().unwrap());
    let alert = |log: &String| log.contains("evil");
    let log = until("the alert is logged", || fs::read_to_string(&log).ok().filter(alert));
    assert_harmless("the server log", &log);

    let mut silent = Vec::new();
    for line in QUOTING.into_iter().chain(OTHERS) {
        let Some(shown) = on_terminal(&user, line) else { return skipped() };
        assert_harmless(line, &shown);
        assert!(!shown.contains("Usage:"), "{line}: {shown}");
        silent.extend(Some(line).filter(|line| QUOTING.contains(line) && !shown.contains("evil")));
    }
    assert_eq!(silent, [""; 0]);
    let Some(shown) = on_terminal(&user, "logs @last say") else { return skipped() };
    assert!(shown.starts_with("evil\x1b[35m\\u009b2J\\u202e\\u007f"), "{shown:?}");
}

#[test]
fn plain_url_of_a_channel_is_not_quoted_and_can_be_applied() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let site = Site::start(|request| (404, vec![], format!("Cannot POST {}", request.path)));
    let apply = |path: &str| {
        let ops = format!("{{kind: slack, options: {{url: '{}'}}}}", site.url(path));
        let text = format!("accept_warnings: secret-channel-url\nchannels: {{ops: {ops}}}\n");
        let file = user.file("quorate.project.yaml", &text);
        user.run(&format!("quorate apply -f {file}")).exits(0).err
    };
    assert!(apply("/hook/first").contains("created channel ops"));
    assert!(!apply("/hook/first").contains("channel ops"));
    assert!(apply("/hook/hunter2").contains("updated channel ops"));
    let failed = user.run("quorate channel test ops").prints_stderr("Cannot POST /***");
    assert!(!failed.err.contains("hunter2"), "{failed:?}");
    assert_eq!(site.count("POST", "/hook/hunter2"), 1);
}
