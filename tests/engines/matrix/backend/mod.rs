//! Connects each system to the matrix: its tasks, its gates and its restart.

mod container;
mod kubernetes;
mod local;
mod queue;
#[cfg(feature = "sql")]
mod sql;
mod ssh;
mod web;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};

use super::relay::{Flow, Relay};
use super::table::{Fault, Phase, System};
use super::trial::{Effects, Trial};
use crate::harness::Rig;

/// The defaults suit a server behind a [relay], whose work writes the trial's ledger.
pub(super) trait Backend {
    /// The flags of its workers, separated by spaces.
    fn worker_flags(&self) -> String {
        "--kinds none".to_owned()
    }

    /// Returns a task that works until its release, and then sets the output `rows` to `many`.
    fn task(&self, trial: &mut Trial) -> Value;

    /// Closes or opens the gate for all later submissions.
    fn hold_submissions(&self, _is_held: bool) {}

    fn holds_submission(&self, trial: &Trial) -> bool {
        trial.relay.as_ref().is_some_and(Relay::holds_something)
    }

    /// Whether the work waits for its release.
    fn is_at_work(&self, trial: &Trial) -> bool {
        self.effects(trial).starts > 0
    }

    /// Whether the engine itself regards work of the trial as running.
    fn is_busy(&self, _trial: &Trial) -> bool {
        false
    }

    fn release(&self, trial: &Trial) {
        trial.ledger.release();
    }

    fn effects(&self, trial: &Trial) -> Effects {
        trial.ledger_effects()
    }

    /// Lets a stand-in for an engine take a step.
    fn tend(&self) {}

    /// Stops the engine. The caller takes the relays down.
    fn stop(&mut self) {}

    fn start_again(&mut self) {}
}

/// Returns `None` if the system is not installed.
pub(super) fn start(system: System, rig: &Rig) -> Option<Box<dyn Backend>> {
    fs::create_dir_all(rig.user.home.path().join("templates")).unwrap();
    // A JVM for each cell would not fit on a small machine.
    rig.program("spark-submit", "eval \"$SUBMIT\"");
    Some(match system {
        System::Worker => Box::new(local::Local::start(rig)),
        System::Web => Box::new(web::Web::start(rig)),
        #[cfg(feature = "sql")]
        System::Postgres => Box::new(sql::Database::postgres()?),
        #[cfg(feature = "sql")]
        System::MariaDb => Box::new(sql::Database::mariadb()?),
        #[cfg(not(feature = "sql"))]
        System::Postgres | System::MariaDb => quorate_test_support::skip::missing("SQL support")?,
        System::Podman => Box::new(container::Containers::podman(rig)?),
        System::Docker => Box::new(container::Containers::docker(rig)?),
        System::Kubernetes => Box::new(kubernetes::Kubernetes::start()?),
        System::Ssh => Box::new(ssh::Ssh::start(rig)?),
        System::Spool => Box::new(queue::Queue::with_hooks(rig)),
        System::Yarn => Box::new(queue::Queue::with_yarn(rig)),
    })
}

/// Gives a trial its own way to a server, which is the gate of its submission.
fn relay(trial: &mut Trial, server: SocketAddr) -> &Relay {
    let flow = if trial.cell.phase == Phase::Submitting { Flow::Held } else { Flow::Open };
    trial.relay.insert(Relay::to(server, flow))
}

/// Returns shell code that, while the file `gate` exists, appends `text` to a list and waits.
fn wait_at(gate: &Path, text: &str) -> String {
    let gate = gate.display();
    format!(
        "if [ -e {gate} ]; then echo \"{text}\" >> {gate}.held; \
         while [ -e {gate} ]; do sleep 0.2; done; fi"
    )
}

/// Whether the code of [`wait_at`] has listed this text.
fn waits_at(gate: &Path, text: &str) -> bool {
    fs::read_to_string(gate.with_extension("held")).is_ok_and(|it| it.contains(text))
}

fn set_gate(gate: &Path, is_held: bool) {
    if is_held { fs::write(gate, "").unwrap() } else { drop(fs::remove_file(gate)) }
}

/// Starts a run of the task `job` and of a downstream task. Returns the run id.
pub(super) fn submit(rig: &Rig, trial: &Trial, mut job: Value) -> String {
    let (cell, variant) = (trial.cell, trial.cell.variant);
    let (group, rows) = (format!("{:?}", variant.system), "${{ tasks.job.outputs.rows }}");
    (job["id"], job["group"]) = (json!("job"), json!(group));
    // The table has the fates of work that may start again. A sensor always may.
    if variant.kind() != "wait" {
        job["on_lost"] = json!("retry");
    }
    if variant.name.ends_with("-grace") {
        job["disconnect_grace"] = json!("10m");
    }
    // A broken connection is an ordinary failure of these kinds.
    if cell.fault == Fault::EngineRestarted && matches!(variant.kind(), "sql" | "copy" | "http") {
        job["retry"] = json!({"limit": 20, "delay": "2s"});
    }
    let record = format!("echo \"$ROWS\" >> {}", trial.downstream.path().display());
    let env = json!({"ROWS": rows});
    let mut next = json!({"id": "next", "needs": "job", "group": group, "env": env, "run": record});
    if job["artifacts"].is_array() {
        next["inputs"] = json!(["job"]);
        next["run"] = json!(format!("grep -x kept artifact; {record}"));
    }
    let mut tasks = Vec::new();
    if (variant.system, cell.phase) == (System::Worker, Phase::Submitting) {
        job["needs"] = json!("go");
        tasks.push(json!({"id": "go", "approval": {"message": "Is the link held?"}}));
    }
    tasks.push(job);
    if variant.kind() == "workflow" {
        let name = format!("{}_child", trial.name);
        let child = json!({"name": name, "tasks": tasks, "outputs": {"rows": rows}});
        rig.quorate(&format!("apply {}", rig.user.file("child.yaml", &child.to_string()))).exits(0);
        tasks = vec![json!({"id": "job", "workflow": name})];
    }
    tasks.push(next);
    // Some jobs get a script through a variable.
    let accepted = "literal-env-variable";
    rig.submit(
        &json!({"name": trial.name, "accept_warnings": accepted, "tasks": tasks}).to_string(),
    )
}
