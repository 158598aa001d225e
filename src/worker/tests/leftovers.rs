//! Tests of the processes that a script starts, and of the output that they print.

use std::fs;

use quorate_model::{Containment, DurationMs, Epoch, Json, Outcome};
use quorate_wire::read::ReadFrom;
use serde_json::json;

use super::attempts::{log, reason};
use super::fixture::*;
use super::keeper::{grant_lease, note, start};
use crate::keeper::{Cause, Exit, Keeper, KeeperEvent, KeeperRequest, Key, Status};
use crate::{Program, sys};

/// A lease that expires during the test.
const SHORT: DurationMs = DurationMs(1_500);

/// A keeper whose grace period outlasts the test. Its task has exited and left a child behind.
struct Leftover {
    dir: tempfile::TempDir,
    keeper: Keeper,
}

impl Leftover {
    /// The child runs `script` in `dir` once the main process is gone. It ignores SIGTERM.
    async fn start(containment: Containment, script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut program = Program { containment, ..keeper_program() };
        program.arguments.extend(["--grace".into(), "3600000".into()]);
        let mut keeper = Keeper::start(&program, dir.path()).unwrap();
        while note(&mut keeper).await != KeeperEvent::Ready {}
        grant_lease(&keeper, 10, sys::boottime().after(LONG)).await;
        let script = format!(
            "cd {}; trap '' TERM
             (while kill -0 $$; do sleep 0.01; done; touch orphaned; {script}) & exit 3",
            dir.path().display()
        );
        let argv = ["/bin/sh", "-c", &script].map(str::to_owned).to_vec();
        start(&keeper, 1, Epoch(10), argv, Vec::new()).await;
        until("the child outlives the script", || dir.path().join("orphaned").exists()).await;
        Self { dir, keeper }
    }

    async fn exit(&mut self) -> Exit {
        loop {
            if let KeeperEvent::Exited(exit) = note(&mut self.keeper).await {
                return exit;
            }
        }
    }
}

#[tokio::test]
async fn task_ends_as_soon_as_its_last_process_has_finished() {
    for containment in Containment::ALL {
        let script = "until [ -e go ]; do sleep 0.01; done; touch done";
        let mut task = Leftover::start(containment, script).await;
        fs::write(task.dir.path().join("go"), "").unwrap();
        let exit = task.exit().await;
        assert!(task.dir.path().join("done").exists(), "{containment:?}");
        assert_eq!((exit.status, exit.cause), (Status::Code(3), Cause::Itself));
        assert_eq!(*exit.usage.killed_processes, 0);
        task.keeper.end().await;
    }
}

#[tokio::test]
async fn stop_and_revocation_cut_the_grace_period_short() {
    let stop = KeeperRequest::Stop { key: Key(1), grace: DurationMs(10) };
    for containment in Containment::ALL {
        for (request, cause) in
            [(&stop, Cause::Stopped), (&KeeperRequest::Revoke, Cause::LeaseOver)]
        {
            let token = token();
            let mut task = Leftover::start(containment, &format!("exec sleep {token}")).await;
            until("the child sleeps", || sleepers(&token).len() == 1).await;
            task.keeper.send(request, &[]).await.unwrap();
            assert_eq!(task.exit().await.cause, cause, "{containment:?}");
            assert_eq!(sleepers(&token), [0; 0], "{containment:?}");
            task.keeper.end().await;
        }
    }
}

#[tokio::test]
async fn grace_period_ends_with_the_lease() {
    for containment in Containment::ALL {
        let token = token();
        let task = Leftover::start(containment, &format!("exec sleep {token}")).await;
        until("the child sleeps", || sleepers(&token).len() == 1).await;
        grant_lease(&task.keeper, 10, sys::boottime().after(SHORT)).await;
        until("the child is dead", || sleepers(&token).is_empty()).await;
        task.keeper.end().await;
    }
}

#[tokio::test]
async fn killed_processes_are_named_in_the_log_and_counted_in_the_report() {
    for containment in Containment::ALL {
        let mut harness = Harness::new_with(LONG, containment);
        let mut line = harness.register(None, 10).await;
        let (at, token) = (dispatch(0, 1, 11), token());
        let script = format!("sleep {token} & setsid sleep {token} & {}", harness.wait_at_gate());
        line.start(task(at, &script)).await;
        until("both run", || sleepers(&token).len() == 2).await;
        until("both are sleep", || sleepers(&token).into_iter().all(is_sleep)).await;
        harness.open_gate();
        let report = line.recorded().await;
        assert_eq!(sleepers(&token), [0; 0], "{containment:?}");
        assert_eq!(report.outcome, Outcome::Succeeded { outputs: None });
        assert_eq!(*report.usage.killed_processes, 2, "{containment:?}");
        let warning = "stderr F quorate: warning: killed 2 background processes (sleep) ";
        let lines = log(&mut line, at).await;
        assert!(matches!(&lines[..], [only] if only.starts_with(warning)), "{lines:?}");

        // The next task reuses the sandbox.
        let at = dispatch(0, 2, 12);
        line.start(task(at, "echo alone")).await;
        assert_eq!(*line.recorded().await.usage.killed_processes, 0);
        assert_eq!(log(&mut line, at).await, ["stdout F alone"]);
    }
}

fn is_sleep(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "sleep\n")
}

#[tokio::test]
async fn progress_is_readable_before_its_line_ends() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let at = dispatch(0, 1, 11);
    let script = format!("printf '10%%\\r'; {}; echo done", harness.wait_at_gate());
    line.start(with_params(at, &json!({ "run": script, "capture": "stdout" }))).await;
    let shown = line.read(log_of(at, ReadFrom::Offset(0), 10_000)).await.unwrap();
    assert!(String::from_utf8(shown.bytes).unwrap().ends_with(" stdout P 10%\r\n"));
    harness.open_gate();
    let outputs = Some(Json::new(&json!({ "stdout": "10%\rdone" })));
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs });
}

#[tokio::test]
async fn broken_pipe_is_explained_in_the_log() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let at = dispatch(0, 1, 11);
    line.start(task(at, "seq 1 500000 | head -1")).await;
    assert_eq!(line.outcome().await, Outcome::Exited { code: 141 });
    let hint = log(&mut line, at).await.pop().unwrap();
    assert!(hint.contains("SIGPIPE") && hint.contains("set +o pipefail"), "{hint}");
}

#[tokio::test]
async fn stdout_that_a_full_log_dropped_is_not_captured_as_empty() {
    let (_world, mut line) = Harness::registered(LONG).await;
    let script = "head -c 11000000 /dev/zero >&2; echo 42";
    let params = json!({ "run": script, "capture": "stdout" });
    line.start(with_params(dispatch(0, 1, 11), &params)).await;
    assert!(reason(line.outcome().await).contains("the task log exceeded 10 MiB"));
}
