//! `kubernetes` tasks against a real API server, etcd and controller manager. The test plays the
//! scheduler and the kubelet, and workers have only the role that the docs prescribe.

mod faults;
pub(crate) mod node;
pub(crate) mod proxy;
mod scenarios;

use std::path::Path;

use quorate_test_support::kubernetes::control_plane::{ControlPlane, Programs};
use quorate_test_support::kubernetes::pod_logs::PodLogs;
use quorate_test_support::skip::{missing, skip, skipped};
use serde_json::{Value, json};

use self::node::Node;
use self::proxy::{Mode, Proxy};
use crate::harness::{Ledger, Rig, Worker};

/// A name, which is also the namespace, and the scenario.
type Scenario = (&'static str, fn(&Scene<'_>));

const SHORT: [Scenario; 5] = [
    ("success", scenarios::success_has_log_outputs_and_secrets),
    ("failure", scenarios::failure_is_retried_only_by_quorate),
    ("cancel", scenarios::cancel_waits_for_the_pod),
    ("killed-running", scenarios::running_job_is_adopted),
    ("killed-submitting", scenarios::unrecorded_job_is_adopted),
];

const LONG: [Scenario; 16] = [
    ("example", scenarios::example_runs),
    ("problems", scenarios::pod_problems_reach_why),
    ("refusals", scenarios::refusals_fail_the_task),
    ("dead-cancel", scenarios::cancel_reaches_the_job_of_a_dead_worker),
    ("finished-alone", scenarios::result_waits_for_the_next_worker),
    ("outage", scenarios::outage_loses_and_repeats_nothing),
    ("deleted", scenarios::deleted_job_and_evicted_pod_are_lost),
    ("clean-exit", scenarios::clean_exit_of_an_evicted_pod_is_no_success),
    ("suspended", scenarios::suspended_job_is_not_resumed),
    ("other-cluster", scenarios::worker_of_another_cluster_waits),
    ("leftover", scenarios::leftover_job_is_removed),
    ("log-error", faults::log_error_of_the_kubelet_is_retried),
    ("sidecar", faults::init_container_is_blamed_before_a_sidecar),
    ("rejected", faults::rejected_pod_is_lost),
    ("plugin", faults::failing_credential_plugin_is_retried),
    ("local-outage", faults::local_run_ends_without_its_api_server),
];

#[test]
fn kubernetes_jobs_follow_the_contract() {
    run_scenarios(&SHORT);
}

#[test]
fn kubernetes_jobs_survive_faults() {
    run_scenarios(&LONG);
}

/// The scenarios share a control plane, because it takes long to start.
fn run_scenarios(scenarios: &[Scenario]) {
    let only = std::env::var("QUORATE_TEST_SCENARIO").unwrap_or_default();
    let is_chosen =
        |(name, _): &&Scenario| only.is_empty() || only.split(',').any(|it| it == *name);
    let chosen: Vec<&Scenario> = scenarios.iter().filter(is_chosen).collect();
    if chosen.is_empty() {
        return skip("QUORATE_TEST_SCENARIO names none of this test's scenarios");
    }
    let Some(programs) = Programs::find().map_or_else(missing, Some) else { return skipped() };
    let rig = Rig::with_lease("8s");
    let plane = ControlPlane::start(&programs);
    let logs = PodLogs::serve(plane.server_tls.clone());
    let _node = Node::start(plane.admin.clone(), logs.clone());
    for &(name, scenario) in chosen {
        plane.admin.create_namespace(name);
        scenario(&Scene { name, rig: &rig, programs: &programs, plane: &plane, logs: &logs });
    }
}

/// Everything that a scenario uses. It has its own namespace and its own workers.
struct Scene<'s> {
    name: &'static str,
    rig: &'s Rig,
    programs: &'s Programs,
    plane: &'s ControlPlane,
    logs: &'s PodLogs,
}

impl Scene<'_> {
    fn worker(&self, name: &str) -> Worker {
        self.worker_with(name, &self.plane.kubeconfig(self.name))
    }

    fn worker_with(&self, name: &str, kubeconfig: &Path) -> Worker {
        let label = format!("scene={}", self.name);
        let flags = ["--kubeconfig", kubeconfig.to_str().unwrap(), "--label", &label];
        self.rig.worker(&format!("{}-{name}", self.name), &flags, &[])
    }

    fn worker_behind_proxy(&self, mode: Mode) -> (Worker, Proxy) {
        let proxy = Proxy::start(self.plane.admin.clone(), mode);
        let kubeconfig = self.plane.kubeconfig_of("worker", &proxy.url, self.name);
        (self.worker_with("proxied", &kubeconfig), proxy)
    }

    /// Starts a run with the task `job`. The run's output `answer` is that of the task.
    fn submit(&self, mut task: Value) -> String {
        task["id"] = json!("job");
        task["runs_on"] = json!({"scene": self.name});
        let outputs = json!({"answer": "${{ tasks.job.outputs.answer }}"});
        self.rig
            .submit(&json!({"name": self.name, "tasks": [task], "outputs": outputs}).to_string())
    }

    /// Starts a run whose job prints `before` and its output, waits for the ledger's release, and
    /// prints `after`. `prelude` runs first.
    fn submit_waiting(&self, prelude: &str, mut task: Value) -> (String, Ledger) {
        let ledger = self.rig.ledger(&format!("{}-{}", self.name, uuid::Uuid::now_v7()));
        let wait = ledger.script();
        task["kubernetes"] = script(&format!(
            "{prelude}\necho before; echo ::output answer=yes; {wait}; echo after"
        ));
        (self.submit(task), ledger)
    }

    /// Like [`Self::submit_waiting`], and waits until the job runs and its log arrives.
    fn start_waiting(&self, prelude: &str, task: Value) -> (String, Ledger) {
        let (run, ledger) = self.submit_waiting(prelude, task);
        self.rig.until("the job starts", || (ledger.starts() == 1).then_some(()));
        self.await_log(&run, "before");
        (run, ledger)
    }

    fn await_log(&self, run: &str, text: &str) {
        self.rig
            .until("the log arrives", || self.rig.logs(run, "job").contains(text).then_some(()));
    }

    /// Releases a waiting job. Checks that it succeeds, ran once and has a complete log.
    #[track_caller]
    fn assert_completes_once(&self, run: &str, ledger: &Ledger) {
        ledger.release();
        assert_eq!(self.assert_ends(run, "succeeded")["outputs"]["answer"], "yes");
        assert_eq!((ledger.starts(), ledger.count("end")), (1, 1), "{}", ledger.text());
        let log = self.rig.logs(run, "job");
        // A restarted worker continues the attempt, and copies the pod's log from its beginning.
        let copied = log.rsplit("quorate: found job").next().unwrap();
        let count = |text| copied.lines().filter(|line| *line == text).count();
        assert_eq!((count("before"), count("after")), (1, 1), "{log}");
        self.await_cleanup();
    }

    #[track_caller]
    fn assert_ends(&self, run: &str, state: &str) -> Value {
        let finished = self.rig.finished(run);
        assert_eq!(
            finished["state"],
            state,
            "{}\n{}",
            self.rig.why(run),
            self.rig.logs(run, "job")
        );
        finished
    }

    #[track_caller]
    fn await_cleanup(&self) {
        let is_clean = || ["jobs", "pods", "secrets"].iter().all(|it| self.list(it).is_empty());
        self.rig.until("the namespace is empty", || is_clean().then_some(()));
    }

    fn path(&self, resource: &str) -> String {
        let group = if resource == "jobs" { "apis/batch" } else { "api" };
        format!("/{group}/v1/namespaces/{}/{resource}", self.name)
    }

    fn list(&self, resource: &str) -> Vec<Value> {
        self.plane.admin.list(&self.path(resource))
    }

    /// Waits until the namespace has exactly one object of a kind. Returns its path and the object.
    #[track_caller]
    fn only(&self, resource: &str) -> (String, Value) {
        let one = || <[Value; 1]>::try_from(self.list(resource)).ok();
        let [object] = self.rig.until(&format!("there is one of: {resource}"), one);
        let name = object["metadata"]["name"].as_str().unwrap();
        (format!("{}/{name}", self.path(resource)), object)
    }
}

/// Returns the `kubernetes` settings for a shell script.
fn script(text: &str) -> Value {
    json!({"image": "example.test/sh", "command": ["sh", "-c", text]})
}
