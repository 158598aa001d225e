//! Tests of an attempt's environment, outputs, logs and artifacts.

use std::collections::BTreeMap;
use std::fs;

use quorate_model::{Dispatch, Json, Name, Outcome, SecretPlace, SecretSlot};
use quorate_runtime::protocol::secret::{Secret, Secrets};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use quorate_wire::read::{ReadError, ReadFrom};
use serde_json::json;
use tokio::sync::oneshot;

use super::fixture::*;
use crate::attempt::{Prepared, memo_of, prepare};
use crate::keeper::{Key, Termination};

async fn outcome_of(line: &mut Connection, script: &str, token: u64) -> Outcome {
    line.start(task(dispatch(0, 1, token), script)).await;
    line.outcome().await
}

pub(super) fn reason(outcome: Outcome) -> String {
    let Outcome::Broken { reason } = outcome else { panic!("not broken: {outcome:?}") };
    reason
}

pub(super) async fn log(line: &mut Connection, dispatch: Dispatch) -> Vec<String> {
    let chunk = line.read(log_of(dispatch, ReadFrom::Offset(0), 0)).await.unwrap();
    let text = String::from_utf8(chunk.bytes).unwrap();
    text.lines().map(|line| line.split_once(' ').unwrap().1.to_owned()).collect()
}

#[tokio::test]
async fn distinguishes_exit_codes_from_signals() {
    let (_world, mut line) = Harness::registered(LONG).await;
    assert_eq!(outcome_of(&mut line, "exit 75", 11).await, Outcome::Exited { code: 75 });
    assert_eq!(outcome_of(&mut line, "kill -9 $$", 12).await, Outcome::Signalled { signal: 9 });
    assert_eq!(outcome_of(&mut line, "false | true", 13).await, Outcome::Exited { code: 1 });
    assert_eq!(outcome_of(&mut line, "echo $nothing", 14).await, Outcome::Exited { code: 1 });
}

#[tokio::test]
async fn has_a_directory_and_an_environment_of_its_own() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let at = dispatch(3, 2, 11);
    let mut start = task(at, "pwd; env | sort; ls -A; echo x > left; mkdir sub");
    start.env.insert("GREETING".to_owned(), "hello world".to_owned());
    line.start(start).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    let log = log(&mut line, at).await;
    let place = harness.worker_dir().canonicalize().unwrap().join("workspaces/0");
    assert_eq!(log[0], format!("stdout F {}", place.join("work").display()));
    let names: Vec<_> =
        log[1..].iter().map(|line| line["stdout F ".len()..].split('=').next().unwrap()).collect();
    for name in names {
        let expected = name.starts_with("QUORATE_")
            || ["GREETING", "PATH", "HOME", "LANG", "TZ", "TMPDIR"].contains(&name)
            || ["USER", "LOGNAME", "PYTHONUNBUFFERED"].contains(&name)
            || ["PWD", "OLDPWD", "SHLVL", "_"].contains(&name);
        assert!(expected, "{name} leaks into tasks");
    }
    for line in [
        "GREETING=hello world",
        "PYTHONUNBUFFERED=1",
        "QUORATE_ATTEMPT=2",
        "QUORATE_FENCING_TOKEN=11",
        "QUORATE_TASK=t3",
        "QUORATE_WORKFLOW=etl",
        &format!("QUORATE_IDEMPOTENCY_KEY={}/t3", at.task.run),
        &format!("QUORATE_OUTPUT={}", place.join("output").display()),
    ] {
        assert!(log.contains(&format!("stdout F {line}")), "{line} is missing in {log:?}");
    }
    let is_empty = |mut entries: std::fs::ReadDir| entries.next().is_none();
    until("the working directory is cleaned", || {
        std::fs::read_dir(place.join("work")).is_ok_and(is_empty)
    })
    .await;
}

#[tokio::test]
async fn outputs_come_from_the_file_and_from_stdout() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let script = "echo rows=5 >> $QUORATE_OUTPUT; echo '::output state=fine'";
    let outputs = Json::new(&json!({ "rows": "5", "state": "fine" }));
    let outcome = outcome_of(&mut line, script, 11).await;
    assert_eq!(outcome, Outcome::Succeeded { outputs: Some(outputs) });
    let script = "head -c 70000 /dev/zero | tr '\\0' x | sed 's/^/k=/' > $QUORATE_OUTPUT";
    assert!(reason(outcome_of(&mut line, script, 12).await).contains("64 KiB"));
    let script = "echo nonsense > $QUORATE_OUTPUT; exit 4";
    assert_eq!(outcome_of(&mut line, script, 13).await, Outcome::Exited { code: 4 });
}

#[tokio::test]
async fn secrets_reach_the_task_but_not_logs_or_outputs() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let name: Name = "TOKEN".parse().unwrap();
    let slot = |place, at| SecretSlot { secret: name.clone(), place, at };
    let slots = vec![slot(SecretPlace::Env("URL".to_owned()), 7)];
    let values = BTreeMap::from([(name.clone(), Secret::new("hunter2"))]);
    let at = dispatch(0, 1, 11);
    let script = "[ ${#URL} = 17 ]; echo \"$URL\"; printf hun >&2; sleep 0.05; echo ter2 >&2
        echo \"size=${#URL}\" >> $QUORATE_OUTPUT";
    let mut start = task(at, script);
    start.env.insert("URL".to_owned(), "http://@db".to_owned());
    start.secrets = Ok(Secrets { values: values.clone(), slots });
    assert!(!format!("{start:?}").contains("hunter2"));
    line.start(start.clone()).await;
    let Outcome::Succeeded { outputs: Some(outputs) } = line.outcome().await else {
        panic!("the task should receive the secret and succeed")
    };
    assert_eq!(outputs.value()["size"], "17");
    let log = log(&mut line, at).await;
    assert!(log.contains(&"stdout F http://***@db".to_owned()), "{log:?}");
    assert!(log.contains(&"stderr F ***".to_owned()), "{log:?}");

    for (at, script) in [
        (dispatch(1, 1, 21), "echo url=$URL >> $QUORATE_OUTPUT"),
        (dispatch(2, 1, 22), "echo ::output url=$(printf $URL | base64)"),
    ] {
        let mut leak = task(at, script);
        (leak.env, leak.secrets) = (start.env.clone(), start.secrets.clone());
        line.start(leak).await;
        let reason = reason(line.outcome().await);
        assert!(reason.starts_with("output \"url\" contains a secret"), "{reason}");
    }

    // A secret in a script would be visible in the machine's process list.
    let slots = vec![slot(SecretPlace::Params("/run".to_owned()), 0)];
    let mut start = task(dispatch(0, 3, 13), "true");
    start.secrets = Ok(Secrets { values, slots });
    line.start(start.clone()).await;
    assert!(reason(line.outcome().await).contains("pass it through `env`"));
    start.dispatch = dispatch(0, 4, 14);
    start.secrets = Err("the secret TOKEN was deleted".to_owned());
    line.start(start).await;
    assert!(reason(line.outcome().await).contains("was deleted"));
}

#[tokio::test]
async fn artifacts_are_kept_and_read() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let at = dispatch(0, 1, 11);
    let mut start = task(at, "mkdir out; echo 1,2 > out/a.csv; echo gone > b.csv");
    start.artifacts = vec!["out/a.csv".to_owned()];
    line.start(start.clone()).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    let mut read = log_of(at, ReadFrom::Offset(0), 0);
    read.artifact = Some("out/a.csv".to_owned());
    assert_eq!(line.read(read.clone()).await.unwrap().bytes, b"1,2\n");
    for other in ["b.csv", "../log", "out"] {
        read.artifact = Some(other.to_owned());
        assert!(matches!(line.read(read.clone()).await, Err(ReadError::NotFound(_))), "{other}");
    }

    start.dispatch = dispatch(0, 2, 12);
    start.artifacts = vec!["missing".to_owned()];
    line.start(start.clone()).await;
    assert!(reason(line.outcome().await).contains("\"missing\" does not exist"));
    start.dispatch = dispatch(0, 3, 13);
    start.artifacts = vec!["../output".to_owned()];
    line.start(start).await;
    assert!(reason(line.outcome().await).contains("is outside"));

    let at = dispatch(0, 4, 14);
    let mut failing = task(at, "echo why > trace; exit 3");
    failing.artifacts = vec!["missing".to_owned(), "trace".to_owned()];
    line.start(failing).await;
    assert_eq!(line.outcome().await, Outcome::Exited { code: 3 });
    let mut read = log_of(at, ReadFrom::Offset(0), 0);
    read.artifact = Some("trace".to_owned());
    assert_eq!(line.read(read).await.unwrap().bytes, b"why\n");
}

#[tokio::test]
async fn says_why_a_task_cannot_be_started() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let mut token = 10;
    for (params, word) in [
        (json!({ "run": "true", "shell": "no-such-shell" }), "not found on this worker"),
        (json!({ "run": "true", "shell": [] }), "empty list"),
        (json!({ "run": "true", "shell": "./here" }), "absolute path"),
        (json!({ "run": "" }), "0 bytes"),
        (json!({ "run": "a\0b" }), "NUL"),
        (json!({ "script": "true" }), "unknown field"),
        (json!({ "run": "x".repeat(1024 * 1024 + 1) }), "1 MiB"),
        (json!({ "run": "true", "shell": ["sh", "x".repeat(250_000)] }), "bytes; the limit is"),
    ] {
        token += 1;
        line.start(with_params(dispatch(0, 1, token), &params)).await;
        let reason = reason(line.outcome().await);
        assert!(reason.contains(word), "{word}: {reason}");
    }
    let mut start = task(dispatch(0, 1, 30), "true");
    start.kind = "fortran".parse().unwrap();
    line.start(start.clone()).await;
    assert!(reason(line.outcome().await).contains("kind \"fortran\"; this worker supports run"));
    start = task(dispatch(0, 1, 31), "true");
    start.env.insert("LD_PRELOAD".to_owned(), "x.so".to_owned());
    line.start(start).await;
    assert!(reason(line.outcome().await).contains("LD_PRELOAD"));
}

#[tokio::test]
async fn shell_can_be_a_name_a_path_or_a_list() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let long = format!("x={}\necho done", "y".repeat(1_000_000));
    let mut attempt = 0;
    for (params, expected) in [
        (json!({ "run": "echo $0", "shell": "sh" }), "sh"),
        (json!({ "run": "shopt -o pipefail >/dev/null; echo on", "shell": "bash" }), "on"),
        (json!({ "run": "echo yes", "shell": "/bin/sh" }), "yes"),
        (json!({ "run": "BEGIN { print 6 * 7 }", "shell": ["awk", "-f"] }), "42"),
        (json!({ "run": long }), "done"),
    ] {
        attempt += 1;
        let at = dispatch(0, attempt, 10 + u64::from(attempt));
        line.start(with_params(at, &params)).await;
        let outcome = line.outcome().await;
        let log = log(&mut line, at).await;
        assert_eq!(outcome, Outcome::Succeeded { outputs: None }, "{log:?}");
        assert!(log[0].ends_with(expected), "{log:?}");
    }
}

#[tokio::test]
async fn python_traceback_shows_the_source_line() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let (_world, mut line) = Harness::registered(LONG).await;
    let at = dispatch(0, 1, 11);
    let script = "print(6 * 7, flush=True)\nassert 1 > 2\n";
    line.start(with_params(at, &json!({ "run": script, "shell": "python" }))).await;
    assert_eq!(line.outcome().await, Outcome::Exited { code: 1 });
    let log = log(&mut line, at).await;
    assert!(log.contains(&"stdout F 42".to_owned()), "{log:?}");
    assert!(log.iter().any(|line| line.ends_with("assert 1 > 2")), "{log:?}");
}

#[tokio::test]
async fn usage_is_measured() {
    let (_world, mut line) = Harness::registered(LONG).await;
    line.start(task(dispatch(0, 1, 11), "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done")).await;
    let usage = line.report().await.1.usage;
    assert!(usage.user_us > 1_000 && usage.memory_kib_max > 500, "{usage:?}");
    assert!(usage.wall.0 * 1_000 + 1_000 >= usage.user_us, "{usage:?}");
}

#[tokio::test]
async fn a_log_is_followed_while_it_grows() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let (at, gate) = (dispatch(0, 1, 11), harness.path("gate"));
    let script = format!("echo one; until [ -e {gate} ]; do sleep 0.01; done; echo two >&2");
    line.start(task(at, &script)).await;
    let one = line.read(log_of(at, ReadFrom::Offset(0), 10_000)).await.unwrap();
    assert!(String::from_utf8(one.bytes).unwrap().ends_with(" stdout F one\n"));
    assert!(!one.complete);
    fs::write(gate, "").unwrap();
    let two = line.read(log_of(at, ReadFrom::Offset(one.size), 10_000)).await.unwrap();
    assert!(String::from_utf8(two.bytes).unwrap().ends_with(" stderr F two\n"));
    until("it has ended", || harness.worker.as_ref().unwrap().probe().read().running == 0).await;
    let end = line.read(log_of(at, ReadFrom::Offset(two.size), 10_000)).await.unwrap();
    assert!(end.bytes.is_empty() && end.complete);
}

/// A daemon that left its process group and session, but kept its environment, is killed too.
#[tokio::test]
async fn no_process_remains_when_a_task_is_reported() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let (token, go) = (token(), harness.path("go"));
    let script = format!(
        "sleep {token} & setsid sleep {token} &
         (setsid sh -c 'sleep {token} & exec sleep {token}' & )
         until [ -e {go} ]; do sleep 0.01; done"
    );
    line.start(task(dispatch(0, 1, 11), &script)).await;
    until("all run", || sleepers(&token).len() == 4).await;
    std::fs::write(go, "").unwrap();
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    assert_eq!(sleepers(&token), [0; 0]);
}

/// A short version of a 10,000-start leak test.
#[tokio::test]
async fn three_hundred_starts_leak_nothing() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let open = || fs::read_dir("/proc/self/fd").unwrap().count();
    let mut before = 0;
    for token in 0..300 {
        line.start(task(dispatch(token, 1, 11 + u64::from(token)), "true")).await;
        assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
        if token == 20 {
            before = open();
        }
    }
    // Other tests also open descriptors in this process. A leak would add about 600.
    assert!(open() < before + 200, "{} descriptors, {before} before", open());
    let run = harness.worker_dir().join("attempts").join(dispatch(0, 1, 0).task.run.to_string());
    until("no directory is left", || fs::read_dir(&run).unwrap().count() == 0).await;
}

/// If the lease expires while a start is in progress, nothing has run yet. The task has not failed,
/// and any worker may start it.
#[tokio::test]
async fn start_after_lease_expiry_is_returned() {
    let dir = tempfile::tempdir().unwrap();
    let host = options(dir.path().to_owned(), lines().0).host(&Default::default()).unwrap();
    let start = task(dispatch(0, 1, 11), "exit 1");
    let Prepared { pipes, attempt, .. } = prepare(start, None, Key(1), None, &host).unwrap();
    drop(pipes);
    let (sender, departure) = oneshot::channel();
    assert!(sender.send(Termination::NotBegun).is_ok());
    assert_eq!(attempt.watch(departure).await.outcome, Outcome::Returned);
}

/// The next agent may be a newer version. If you change the memo encoding, raise the keeper
/// protocol version.
#[test]
fn memo_encoding_is_stable() {
    let run = [&[16][..], &[0; 15], &[7]].concat();
    let rest = [0, 1, 11, 1, 10, 0, 0, 3, 0];
    assert_eq!(memo_of(dispatch(0, 1, 11), 3), [&run[..], &rest].concat());
}
