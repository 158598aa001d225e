//! The real `dolphinscheduler-cli`, on three nodes across a leader kill.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};

use quorate_test_support::environment::isolate;
use quorate_test_support::skip::missing;
use serde_json::{Value, json};

use super::{Ledger, Project, column, options, text};
use crate::harness::{Cluster, Options, SOON, skipped, until};

struct Dsctl {
    program: PathBuf,
    version: &'static str,
    node: SocketAddr,
    folder: PathBuf,
}

impl Dsctl {
    /// A semicolon separates words, so that they may hold spaces.
    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(&self.program);
        isolate(&mut command, &self.folder);
        let mut parts = line.split(';');
        command.args(parts.next().unwrap_or_default().split(' ')).args(parts);
        command.env("DS_API_URL", format!("http://{}/dolphinscheduler", self.node));
        command.envs([("DS_VERSION", self.version), ("DS_API_TOKEN", "unused"), ("no_proxy", "*")]);
        command.env("DS_API_TIMEOUT_SECONDS", "60").env_remove("PYTHONPATH");
        // Compiling the client takes several seconds.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command.current_dir(&self.folder).output().expect("dsctl starts")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> Value {
        let Output { status, stdout, stderr } = self.run(line);
        let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        assert!(status.success(), "{line}: {out}{err}");
        serde_json::from_str::<Value>(&out).expect("dsctl prints JSON")["data"].take()
    }

    /// Returns the id of the new instance. Release 3.1 does not tell it.
    fn start(&self, day: &str) -> Value {
        let mut receipt = self.ok(&format!("workflow run daily --project sales --param day={day}"));
        if self.version.starts_with("3.1") {
            return self.ok("workflow-instance list --project sales")["totalList"][0]["id"].take();
        }
        receipt["workflowInstanceIds"][0].take()
    }
}

fn watch(id: &Value) -> String {
    format!(
        "workflow-instance watch {id} --project sales --exit-status --interval-seconds 1 --timeout-seconds 120"
    )
}

fn define(dsctl: &Dsctl, ledger: &Ledger) {
    let extract =
        format!("echo read ${{day}}\n{}\n{}", ledger.write("extract ${day}"), ledger.wait("go"));
    let load = format!("{} && {}", ledger.test("fixed"), ledger.write("load ${day}"));
    let file = json!({
        "workflow": {
            "name": "daily", "project": "sales", "release_state": "ONLINE",
            "global_params": {"day": "$[yyyyMMddHHmmss]"},
        },
        "tasks": [
            {"name": "extract", "type": "SHELL", "command": extract},
            {"name": "load", "type": "SHELL", "command": load, "depends_on": ["extract"]},
        ],
    });
    std::fs::write(dsctl.folder.join("daily.yaml"), file.to_string()).expect("a writable folder");
    dsctl.ok("project create --name sales");
    dsctl.ok("workflow create --file daily.yaml");
    assert_eq!(column(&dsctl.ok("workflow list --project sales")["totalList"], "name"), ["daily"]);
}

/// The client asks for a confirmation, because the preview shows a run every 2 s.
fn schedule(dsctl: &Dsctl) -> Value {
    let line = "schedule create --project sales --workflow daily --timezone Asia/Shanghai --cron;\
                0/2 * * * * ?;--start;2020-01-01 00:00:00;--end;2120-01-01 00:00:00";
    let asked: Value = serde_json::from_slice(&dsctl.run(line).stderr).expect("an error in JSON");
    let token = text(&asked["error"]["details"]["confirmation_token"]);
    dsctl.ok(&format!("{line};--confirm-risk;{token}"))
}

fn drive(program: PathBuf, version: &'static str) {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..options(&version[..3]) });
    cluster.start_worker("worker", &["--slots", "4", "--trust-namespace", "sales"]);
    let (leader, folder) = (cluster.await_leader(), cluster.folder().to_owned());
    let ledger = Ledger(folder.clone());
    let mut dsctl = Dsctl { program, version, node: cluster.nodes[leader].address(), folder };
    define(&dsctl, &ledger);
    let schedule = schedule(&dsctl);
    let kept = dsctl.start("kept");
    ledger.await_line("extract kept");

    let leader = cluster.await_leader();
    cluster.nodes[leader].kill();
    dsctl.node = cluster.nodes[(leader + 1) % 3].address();
    // This request meets the election, which ends before Python has started.
    Project::create(dsctl.node, "", "other");
    let stopped = dsctl.start("stopped");
    ledger.await_line("extract stopped");
    dsctl.node = cluster.nodes[(leader + 2) % 3].address();
    dsctl.ok(&format!("workflow-instance stop {stopped} --project sales"));
    assert_eq!(dsctl.ok(&watch(&stopped).replace(" --exit-status", ""))["state"], "STOP");
    ledger.open("go");
    let failed = dsctl.run(&watch(&kept));
    assert!(!failed.status.success() && format!("{failed:?}").contains("FAILURE"), "{failed:?}");
    ledger.open("fixed");
    dsctl.ok(&format!("workflow-instance recover-failed {kept} --project sales"));
    let recovered = dsctl.ok(&watch(&kept));
    assert_eq!((&recovered["id"], &recovered["runTimes"]), (&kept, &json!(2)));
    assert_eq!(ledger.lines(), ["extract kept", "extract stopped", "load kept"]);
    let tasks = dsctl.ok(&format!("task-instance list --project sales --workflow-instance {kept}"));
    let log = dsctl.ok(&format!("task-instance log {}", tasks["totalList"][0]["id"]));
    assert!(text(&log).contains("read kept"), "{log}");

    dsctl.ok(&format!("schedule online {} --project sales", schedule["id"]));
    until(SOON, "the schedule fires", || (ledger.lines().len() > 4).then_some(()));
    dsctl.ok(&format!("schedule offline {} --project sales", schedule["id"]));
    super::await_idle(&cluster);
    let listed = dsctl.ok("workflow-instance list --project sales --all");
    let rows = listed["totalList"].as_array().into_iter().flatten();
    let times = rows.filter(|row| row["commandType"] == "SCHEDULER");
    let times = times.map(|row| text(&row["scheduleTime"]).replace(['-', ' ', ':'], ""));
    let expected: BTreeSet<_> =
        times.flat_map(|at| [format!("extract {at}"), format!("load {at}")]).collect();
    let mut lines = ledger.lines().split_off(3);
    lines.sort();
    assert_eq!(lines, Vec::from_iter(expected));
}

fn program() -> Option<PathBuf> {
    let path = std::env::var_os("QUORATE_TEST_DSCTL").map(PathBuf::from);
    path.filter(|path| path.exists()).or_else(|| missing("dsctl (set QUORATE_TEST_DSCTL)"))
}

#[test]
#[ignore = "long"]
fn dsctl_3_1_9_does_each_job_once_across_a_leader_kill() {
    let Some(program) = program() else { return skipped() };
    drive(program, "3.1.9");
}

#[test]
#[ignore = "long"]
fn dsctl_3_2_2_does_each_job_once_across_a_leader_kill() {
    let Some(program) = program() else { return skipped() };
    drive(program, "3.2.2");
}

#[test]
#[ignore = "long"]
fn dsctl_3_4_1_does_each_job_once_across_a_leader_kill() {
    let Some(program) = program() else { return skipped() };
    drive(program, "3.4.1");
}
