//! R1: the cost of many Kubernetes jobs in flight on one worker.
//!
//! The API server, etcd and the controller manager are real. The benchmark marks the pods as
//! running and serves their logs, so no container runs.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_test_support::kubernetes::control_plane::{Admin, ControlPlane, Programs};
use quorate_test_support::kubernetes::pod_logs::PodLogs;
use quorate_test_support::skip::missing;
use serde_json::{Value, json};

use crate::pages::submit;
use crate::project::memory_mib;
use crate::report::{Figure, ratio};
use crate::servers::Servers;
use crate::works::{Result, Scale, cpu_seconds, text};

const NAMESPACE: &str = "bench";

/// The budget for the peak memory of the worker and its keeper.
const MEMORY_MIB_MAX: f64 = 200.0;

/// The budget for requests per second while no job changes. Polling would need one per job.
const IDLE_REQUESTS_MAX: f64 = 1.0;

/// The budget for the requests of one job, from its creation to its removal.
const REQUESTS_PER_JOB_MAX: f64 = 12.0;

/// The time limit of each phase.
const PHASE_WITHIN: Duration = Duration::from_secs(900);

/// A standalone worker. Killed when dropped.
pub(crate) struct Worker(pub(crate) Child);

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts the jobs, observes them while they run, and lets them succeed.
pub(crate) async fn jobs_in_flight(scale: Scale) -> Result<Vec<Figure>> {
    let Some(programs) = Programs::find().map_or_else(missing, Some) else {
        return Ok(Vec::new());
    };
    let plane = ControlPlane::start(&programs);
    let (admin, logs, count) =
        (&plane.admin, PodLogs::serve(plane.server_tls.clone()), scale.parallel);
    admin.create_namespace(NAMESPACE);
    admin.create_node(logs.address);
    let servers = Servers::start(1, &["--no-worker"]).await?;
    let (worker, client) = (start_worker(&servers, &plane).await?, servers.client()?);
    let tasks = (0..count).map(|at| json!({"id": format!("t{at}"), "kubernetes": {"image": "a"}}));
    let source = json!({"tasks": tasks.collect::<Vec<_>>()}).to_string();
    let run = submit(&client, "remote", &source).await?;

    let pods = start_pods(admin, &logs, count)?;
    until("all logs are followed", || pods.iter().all(|pod| logs.of(name(pod)).requests() > 0))?;
    let (pid, watch) = ([worker.0.id()], scale.watch * 6);
    let (requests, cpu) = (plane.requests().len(), cpu_seconds(&pid)?);
    for _ in 0..watch.as_secs() / 3 {
        pods.iter().for_each(|pod| logs.of(name(pod)).push("still working".to_owned()));
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    let idle_requests = ratio((plane.requests().len() - requests) as u64, watch);
    let cpu = (cpu_seconds(&pid)? - cpu) / watch.as_secs_f64() * 100.0;

    for pod in &pods {
        logs.of(name(pod)).close();
        admin.set_state(pod, "Succeeded", &json!({"terminated": {"exitCode": 0}}));
    }
    let state = client.wait(run, PHASE_WITHIN).await.map_err(text)?.state.to_string();
    if state != "succeeded" {
        return Err(format!("the run of Kubernetes jobs ended as {state}"));
    }
    let jobs = format!("/apis/batch/v1/namespaces/{NAMESPACE}/jobs?limit=1");
    until("all Jobs are removed", || admin.list(&jobs).is_empty())?;
    let peak: f64 = memory_mib(&pid, "VmHWM:")?.values().sum();
    let per_job = plane.requests().len() as f64 / count as f64;
    let figure = |measure: &str, value, unit| Figure::new("R1", 1, measure, value, unit);
    Ok(vec![
        figure(&format!("{count} jobs: peak worker memory"), peak, "MiB").within(MEMORY_MIB_MAX),
        figure("worker CPU while they run", cpu, "%"),
        figure("API requests while they run", idle_requests, "per s").within(IDLE_REQUESTS_MAX),
        figure("API requests in all", per_job, "per job").within(REQUESTS_PER_JOB_MAX),
    ])
}

async fn start_worker(servers: &Servers, plane: &ControlPlane) -> Result<Worker> {
    let mut command = Command::new(crate::compare::subject());
    command.args(["worker", "--server", &servers.leader().await?.1]);
    command.arg("--data").arg(servers.folder().join("worker"));
    command.arg("--kubeconfig").arg(plane.kubeconfig(NAMESPACE));
    command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(Worker).map_err(text)
}

/// Marks each new pod as running, until there are `count` of them.
fn start_pods(admin: &Admin, logs: &PodLogs, count: usize) -> Result<Vec<Value>> {
    let unbound = format!("/api/v1/namespaces/{NAMESPACE}/pods?fieldSelector=spec.nodeName%3D");
    let mut pods = Vec::new();
    until("all pods run", || {
        for pod in admin.list(&unbound).into_iter().filter(|pod| admin.bind(pod)) {
            logs.of(name(&pod)).push("started".to_owned());
            admin.set_state(&pod, "Running", &json!({"running": {}}));
            pods.push(pod);
        }
        pods.len() == count
    })?;
    Ok(pods)
}

fn name(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap_or_default()
}

fn until(what: &str, mut is_done: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + PHASE_WITHIN;
    while !is_done() {
        if Instant::now() > deadline {
            return Err(format!("timed out waiting until {what}"));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}
