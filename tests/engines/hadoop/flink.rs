//! The template `flink` on a real session cluster, judged by a ledger and by Flink's list of jobs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use quorate_test_support::environment::tools;
use quorate_test_support::skip::{missing, skipped};
use serde_json::Value;

use super::{assert_contains, await_end, daemon, free_port};
use crate::harness::Rig;
use crate::user::Running;

struct Flink {
    rig: Rig,
    url: String,
    _processes: [Running; 2],
}

fn home() -> PathBuf {
    tools().join("flink/pyflink")
}

impl Flink {
    fn start() -> Option<Self> {
        if !home().exists() {
            return missing("Flink (see .ci/install full)");
        }
        for script in fs::read_dir(home().join("bin")).unwrap() {
            fs::set_permissions(script.unwrap().path(), fs::Permissions::from_mode(0o755)).unwrap();
        }
        let (rig, [rest, rpc]) = (Rig::with_lease("5s"), [free_port(), free_port()]);
        let folder = rig.shared();
        for name in ["log4j-cli.properties", "log4j-console.properties"] {
            fs::copy(home().join("conf").join(name), folder.join(name)).unwrap();
        }
        let shipped = fs::read_to_string(home().join("conf/config.yaml")).unwrap();
        let opens = shipped.lines().find_map(|line| line.trim().strip_prefix("all: ")).unwrap();
        let settings = format!(
            "env.java.opts.all: {opens}\nrest.port: {rest}\njobmanager.rpc.port: {rpc}\n\
             jobmanager.memory.process.size: 800m\ntaskmanager.memory.process.size: 1100m\n\
             taskmanager.numberOfTaskSlots: 4\nparallelism.default: 1\nio.tmp.dirs: {}\n",
            folder.display()
        );
        let hosts = [
            "jobmanager.rpc.address",
            "jobmanager.bind-host",
            "taskmanager.bind-host",
            "taskmanager.host",
            "rest.address",
            "rest.bind-address",
        ];
        fs::write(
            folder.join("config.yaml"),
            settings + &hosts.map(|key| format!("{key}: 127.0.0.1\n")).concat(),
        )
        .unwrap();
        let processes = ["jobmanager", "taskmanager"].map(|name| {
            let mut command = Command::new(home().join(format!("bin/{name}.sh")));
            command
                .envs(["FLINK_CONF_DIR", "FLINK_LOG_DIR", "FLINK_PID_DIR"].map(|it| (it, &folder)));
            daemon(command.arg("start-foreground"), &folder.join(name))
        });
        fs::write(folder.join("Steps.java"), include_str!("Steps.java")).unwrap();
        let build = format!(
            "javac -cp '{}/lib/*' Steps.java && jar cfe steps.jar Steps Steps.class",
            home().display()
        );
        Running::of(
            Command::new("sh").args(["-c", &build]).current_dir(&folder).stdin(Stdio::null()),
        )
        .ends()
        .exits(0);
        let flink = Self { rig, url: format!("http://127.0.0.1:{rest}"), _processes: processes };
        flink.rig.until("Flink has its slots", || {
            (flink.get("overview")["slots-total"] == 4).then_some(())
        });
        Some(flink)
    }

    fn get(&self, path: &str) -> Value {
        let reply =
            self.rig.user.program("curl").args(["-s", &format!("{}/{path}", self.url)]).output();
        serde_json::from_slice(&reply.unwrap().stdout).unwrap_or_default()
    }

    fn submit(&self, name: &str, steps: &str) -> String {
        let (folder, url, home) = (self.rig.shared().display().to_string(), &self.url, home());
        self.rig.submit(&format!(
            "env: {{FLINK_HOME: {}, FLINK_CONF_DIR: {folder}}}\ntasks:\n- id: job\n  uses: flink\n  \
             with: {{url: '{url}', jar: {folder}/steps.jar, args: [{folder}/{name}, {steps}]}}",
            home.display()
        ))
    }

    /// Returns the ledger, and then the states of its jobs in Flink.
    fn effects(&self, name: &str) -> String {
        let (ledger, overview) = (self.rig.shared().join(name), self.get("jobs/overview"));
        let jobs = overview["jobs"].as_array().unwrap().iter();
        let states = jobs.filter(|job| job["name"] == ledger.to_str().unwrap());
        let states: Vec<_> = states.map(|job| job["state"].as_str().unwrap()).collect();
        fs::read_to_string(&ledger).unwrap_or_default() + &states.join(" ")
    }

    fn await_begin(&self, name: &str) {
        self.rig.until("the job runs", || (self.effects(name) == "begin RUNNING").then_some(()));
    }

    fn release(&self, name: &str) {
        fs::write(self.rig.shared().join(format!("{name}.go")), "").unwrap();
    }
}

#[test]
#[ignore = "long"]
fn task_follows_the_whole_program_and_every_job() {
    let Some(flink) = Flink::start() else { return skipped() };
    let rig = &flink.rig;
    let mut first = rig.worker("first", &[], &[]);
    for (name, steps, state, effects) in [
        ("two", "a, b, publish", "succeeded", "begin a begin b publish FINISHED FINISHED"),
        ("left", "async", "succeeded", "begin async FINISHED"),
        ("bad", "bad, publish", "failed", "begin FAILED"),
        ("late", "a, throw", "failed", "begin a FINISHED"),
    ] {
        let run = flink.submit(name, steps);
        await_end(rig, &run, state);
        assert_eq!(flink.effects(name), effects);
        if name == "bad" {
            assert_contains(&rig.why(&run), "IllegalArgumentException: a negative amount");
        }
    }
    await_end(rig, &flink.submit("orphan", "held-async, throw"), "failed");
    assert!(flink.effects("orphan").ends_with("CANCELED"), "{}", flink.effects("orphan"));

    let run = flink.submit("stopped", "held, publish");
    flink.await_begin("stopped");
    rig.quorate(&format!("cancel {run}")).exits(0);
    await_end(rig, &run, "cancelled");
    assert_eq!(flink.effects("stopped"), "begin CANCELED");

    // The jobs outlive their worker, as a streaming job must.
    let [lost, adopted] = ["lost", "adopted"].map(|name| flink.submit(name, "held, publish"));
    ["lost", "adopted"].iter().for_each(|name| flink.await_begin(name));
    let _second = rig.worker("second", &[], &[]);
    first.kill();
    for run in [&lost, &adopted] {
        rig.until("the job is adopted", || {
            (rig.task(run, "job")["attempts"][1]["job"]["status"] == "RUNNING").then_some(())
        });
    }
    flink.release("lost");
    rig.quorate(&format!("cancel {adopted}")).exits(0);
    await_end(rig, &adopted, "cancelled");
    await_end(rig, &lost, "failed");
    assert_contains(&rig.why(&lost), "the rest of the program may not have run");
    assert_eq!(
        ["lost", "adopted"].map(|it| flink.effects(it)),
        ["begin held FINISHED", "begin CANCELED"]
    );
}
