//! A1: the same DAG files on Quorate, and on Airflow with LocalExecutor and PostgreSQL.
//!
//! The two run one after the other, because an idle Airflow uses CPU.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_client::{Start, WorkflowRef};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::compare;
use crate::copy::{Postgres, output};
use crate::report::{Figure, Goal};
use crate::servers::{Servers, eventually};
use crate::works::{RUN_WITHIN, Result, Scale, text};

/// Airflow's default limit on the running tasks of a DAG.
const PARALLELISM: &str = "16";

/// Longer than a warm process stays.
const REST: Duration = Duration::from_secs(32);

/// The interval between requests to Airflow. None is made while the clock runs.
const POLL: Duration = Duration::from_millis(500);

/// A DAG whose tasks each add their number to a ledger.
struct Dag {
    name: &'static str,
    tasks: usize,
    /// Each DAG has its own, and so its own bundle and warm-up.
    folder: PathBuf,
    ledger: PathBuf,
}

struct Measured {
    /// Two runs of each DAG.
    seconds: Vec<f64>,
    idle_mib: f64,
}

pub(crate) async fn against_airflow(scale: Scale) -> Result<Vec<Figure>> {
    let python = std::env::var_os("QUORATE_TEST_AIRFLOW").map(PathBuf::from);
    let venv = python.as_deref().filter(|it| it.exists()).and_then(|it| it.parent()?.parent());
    let Some((venv, postgres)) = venv.zip(Postgres::programs()) else {
        println!("A1 is skipped without PostgreSQL and QUORATE_TEST_AIRFLOW; see .ci/env.sh");
        return Ok(Vec::new());
    };
    let home = tempfile::tempdir().map_err(text)?;
    let (chain, fan) = if scale.is_smoke { (2, 4) } else { (20, 100) };
    let dags = [Dag::write(home.path(), "chain", chain)?, Dag::write(home.path(), "fan", fan)?];
    let rest = if scale.is_smoke { scale.rest } else { REST };
    let theirs = on_airflow(venv, postgres, home.path(), &dags, rest).await?;
    let ours = on_quorate(venv, &dags, rest).await?;
    let runs = dags.iter().flat_map(|dag| [(dag, "first run, with warm-up"), (dag, "second run")]);
    let times = runs.zip(ours.seconds).zip(theirs.seconds).map(|(((dag, run), ours), theirs)| {
        Figure::new("A1", 1, &format!("{} of {}, {run}", dag.name, dag.tasks), ours, "s")
            .against("Airflow", Some(theirs))
            .aiming(Goal::TimesYardstick(if dag.name == "fan" { 0.33 } else { 1.0 }))
    });
    let memory = Figure::new("A1", 1, "idle memory (PSS)", ours.idle_mib, "MiB")
        .against("Airflow", Some(theirs.idle_mib))
        .aiming(Goal::TimesYardstick(0.1));
    Ok(times.chain([memory]).collect())
}

impl Dag {
    fn write(home: &Path, name: &'static str, tasks: usize) -> Result<Self> {
        let (folder, ledger) = (home.join("dags").join(name), home.join("ledger"));
        let argument = if name == "chain" { "result" } else { "number" };
        let source = format!(
            r#"from airflow.sdk import DAG, task

@task
def record(number):
    with open({ledger:?}, "a") as ledger:
        ledger.write(f"{{number}}\n")
    return number + 1

with DAG("{name}", schedule=None):
    result = 0
    for number in range({tasks}):
        result = record({argument})
"#
        );
        fs::create_dir_all(&folder).map_err(text)?;
        fs::write(folder.join(format!("{name}.py")), source).map_err(text)?;
        Ok(Self { name, tasks, folder, ledger })
    }

    fn entries(&self) -> Vec<usize> {
        let lines = fs::read_to_string(&self.ledger).unwrap_or_default();
        lines.lines().map(|line| line.parse().unwrap_or(usize::MAX)).collect()
    }

    /// Returns the seconds from `begun` until the ledger is full.
    async fn time(&self, begun: Instant) -> Result<f64> {
        let is_full = async || Ok(self.entries().len() >= self.tasks);
        eventually("every task is in the ledger", Duration::from_millis(10), is_full).await?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Checks that each task of a finished run did its work once, and removes the ledger.
    fn verify(&self, has_succeeded: bool) -> Result<()> {
        let mut entries = self.entries();
        entries.sort_unstable();
        if !has_succeeded || !entries.iter().copied().eq(0..self.tasks) {
            return Err(format!("{} failed, or its ledger is wrong: {entries:?}", self.name));
        }
        fs::remove_file(&self.ledger).map_err(text)
    }
}

async fn on_quorate(venv: &Path, dags: &[Dag], rest: Duration) -> Result<Measured> {
    let servers = Servers::start(1, &["--slots", PARALLELISM]).await?;
    let (client, mut seconds) = (servers.client()?, Vec::new());
    for dag in dags {
        let mut apply = Command::new(compare::subject());
        apply.args(["airflow", "apply"]).arg(&dag.folder).arg("--worker-venv").arg(venv);
        apply.env_clear().env("QUORATE_PYTHON", venv.join("bin/python"));
        output(apply.env("HOME", servers.folder()).env("QUORATE_ADDR", servers.address(0)))?;
        for _ in 0..2 {
            let start = Start::of(WorkflowRef::Stored { name: dag.name.to_owned(), version: None });
            let begun = Instant::now();
            let started = client.start(&start).await.map_err(text)?;
            seconds.push(dag.time(begun).await?);
            let state = client.wait(started.id, RUN_WITHIN).await.map_err(text)?.state;
            dag.verify(state.to_string() == "succeeded")?;
        }
    }
    Ok(Measured { seconds, idle_mib: idle_mib(&servers.pids(), rest).await })
}

async fn on_airflow(
    venv: &Path,
    programs: PathBuf,
    home: &Path,
    dags: &[Dag],
    rest: Duration,
) -> Result<Measured> {
    let port = free_port()?;
    let postgres = Postgres::start(programs, &format!("-c listen_addresses=127.0.0.1 -p {port}"))?;
    let mut airflow = Airflow::start(venv, home, port)?;
    eventually("Airflow is ready", POLL, async || airflow.is_ready(dags.len())).await?;
    let mut seconds = Vec::new();
    for (dag, run) in dags.iter().flat_map(|dag| [(dag, "first"), (dag, "second")]) {
        let (runs, begun) = (format!("/api/v2/dags/{}/dagRuns", dag.name), Instant::now());
        airflow.request(&runs, Some(&json!({"dag_run_id": run, "logical_date": null})))?;
        seconds.push(dag.time(begun).await?);
        let mut state = Value::Null;
        eventually("Airflow's run has ended", POLL, async || {
            state = airflow.request(&format!("{runs}/{run}"), None)?["state"].take();
            Ok(state == "success" || state == "failed")
        })
        .await?;
        dag.verify(state == "success")?;
    }
    let services = airflow.services.iter().map(|(child, _)| child.id());
    let pids = Vec::from_iter(services.chain([postgres.pid()?]));
    Ok(Measured { seconds, idle_mib: idle_mib(&pids, rest).await })
}

/// Airflow's API server, scheduler and DAG processor. Killed when dropped.
struct Airflow {
    /// Each process and its log.
    services: Vec<(Child, PathBuf)>,
    port: u16,
    token: String,
}

impl Airflow {
    fn start(venv: &Path, home: &Path, database_port: u16) -> Result<Self> {
        let port = free_port()?;
        let database = format!("postgresql+psycopg2://bench@127.0.0.1:{database_port}/postgres");
        let (base, number) = (format!("http://127.0.0.1:{port}"), port.to_string());
        let execution = format!("{base}/execution/");
        let settings = [
            ("DATABASE__SQL_ALCHEMY_CONN", database.as_str()),
            ("CORE__EXECUTOR", "LocalExecutor"),
            ("CORE__PARALLELISM", PARALLELISM),
            ("CORE__LOAD_EXAMPLES", "false"),
            ("CORE__DAGS_ARE_PAUSED_AT_CREATION", "false"),
            ("CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS", "true"),
            ("CORE__EXECUTION_API_SERVER_URL", execution.as_str()),
            ("API__BASE_URL", base.as_str()),
            ("API__HOST", "127.0.0.1"),
            ("API__PORT", number.as_str()),
        ];
        let command = |arguments: &[&str]| {
            let mut command = Command::new(venv.join("bin/python"));
            command.args(["-m", "airflow"]).args(arguments).current_dir(home).env_clear();
            command.envs(std::env::vars_os().filter(|it| it.0 == "PATH" || it.0 == "PYTHONPATH"));
            command.envs(settings.map(|(name, value)| (format!("AIRFLOW__{name}"), value)));
            command.env("AIRFLOW_HOME", home).env("HOME", home).stdin(Stdio::null());
            command
        };
        output(&mut command(&["db", "migrate"]))?;
        let mut airflow = Self { services: Vec::new(), port, token: String::new() };
        // The scheduler's log server would listen on every address.
        for service in
            [&["api-server"][..], &["scheduler", "--skip-serve-logs"], &["dag-processor"]]
        {
            let path = home.join(format!("{}.log", service[0]));
            let log = File::create(&path).map_err(text)?;
            let child = command(service).stdout(log.try_clone().map_err(text)?).stderr(log).spawn();
            airflow.services.push((child.map_err(text)?, path));
        }
        Ok(airflow)
    }

    fn is_ready(&mut self, dags: usize) -> Result<bool> {
        for (child, log) in &mut self.services {
            if child.try_wait().map_err(text)?.is_some() {
                return Err(format!("Airflow exited: {}", fs::read_to_string(log).map_err(text)?));
            }
        }
        let Ok(answer) = self.request("/auth/token", None) else { return Ok(false) };
        self.token = answer["access_token"].as_str().ok_or("Airflow sent no token")?.to_owned();
        Ok(self.request("/api/v2/dags", None)?["total_entries"] == dags
            && self.request("/api/v2/monitor/health", None)?["scheduler"]["status"] == "healthy")
    }

    /// Sends a GET, or a POST if there is a body.
    fn request(&self, path: &str, body: Option<&Value>) -> Result<Value> {
        let method = if body.is_some() { "POST" } else { "GET" };
        let (body, token) = (body.map(Value::to_string).unwrap_or_default(), &self.token);
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).map_err(text)?;
        stream.set_read_timeout(Some(RUN_WITHIN)).map_err(text)?;
        stream.write_all(request.as_bytes()).map_err(text)?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map_err(text)?;
        let parts = answer.split_once("\r\n\r\n").filter(|it| it.0.starts_with("HTTP/1.1 2"));
        let value = parts.and_then(|(_, body)| serde_json::from_str(body).ok());
        value.ok_or_else(|| format!("Airflow answered {method} {path} with {answer}"))
    }
}

impl Drop for Airflow {
    fn drop(&mut self) {
        for (child, _) in &mut self.services {
            if matches!(child.try_wait(), Ok(None)) {
                let pids = family(child.id()).into_iter().map(u32::cast_signed);
                for pid in pids.filter_map(Pid::from_raw) {
                    let _ = kill_process(pid, Signal::KILL);
                }
                drop(child.wait());
            }
        }
    }
}

fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).map_err(text)?.port())
}

/// Returns a process and all its descendants, parents first.
fn family(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let children: String =
        threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok()).collect();
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    std::iter::once(pid).chain(children.flat_map(family)).collect()
}

/// Returns the PSS of these families after a rest. The lowest of a few readings leaves out the
/// short-lived processes with which Airflow parses files.
async fn idle_mib(pids: &[u32], rest: Duration) -> f64 {
    let kib = |pid: u32| {
        let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
        let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
        line.split_whitespace().next()?.parse::<f64>().ok()
    };
    let mut lowest = f64::MAX;
    for pause in [rest, POLL, POLL, POLL] {
        tokio::time::sleep(pause).await;
        lowest = lowest.min(pids.iter().copied().flat_map(family).filter_map(kib).sum());
    }
    lowest / 1_024.0
}
