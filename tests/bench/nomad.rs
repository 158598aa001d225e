//! Measures three Nomad agents, each of which is a server and a client.
//!
//! By default, Nomad checks for updates and probes cloud metadata addresses. Its configuration here
//! turns both off. The benchmark also starts itself again in a network namespace that has only
//! loopback, and runs Nomad only there. The PID namespace ends all of Nomad's processes afterwards.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_test_support::skip::skip;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::http::{call, get};
use crate::peer::{idle_mib, nth_start};
use crate::report::median;
use crate::servers::eventually;
use crate::works::{Result, now, stamp, text};

/// The first argument of the process inside the namespaces.
pub(crate) const INSIDE: &str = "--inside-nomad-namespace";

const UNSHARE: [&str; 5] = ["-n", "-p", "-f", "--mount-proc", "--kill-child"];

const NODES: usize = 3;

const POLL: Duration = Duration::from_millis(20);

/// The retries of a dispatch, one per [`POLL`], which must outlast an election.
const RETRIES_MAX: usize = 1_000;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// From the first call until the last job has started.
    pub(crate) jobs_seconds: f64,
    /// The median time from killing the leader until the next job starts.
    pub(crate) failover_ms: f64,
    /// The proportional memory of a node that has run one job.
    pub(crate) idle_mib: f64,
}

/// Returns `None`, with a message, if this machine cannot run Nomad in a namespace.
pub(crate) fn measure(jobs: usize, failovers: usize) -> Result<Option<Measured>> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|folder| folder.join("nomad").is_file()) {
        skip("N1: nomad is not installed");
        return Ok(None);
    }
    let probe = Command::new("unshare").args(UNSHARE).args(["ip", "link"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        skip("N1: a network namespace for Nomad needs root, unshare and ip");
        return Ok(None);
    }
    // This process removes the folder, because Nomad's mounts in it end with the namespace.
    let folder = tempfile::tempdir().map_err(text)?;
    let mut inside = Command::new("unshare");
    inside.args(UNSHARE).arg(std::env::current_exe().map_err(text)?).arg(INSIDE);
    inside.arg(folder.path()).args([jobs.to_string(), failovers.to_string()]);
    let existing = cgroups();
    let output = inside.env("TMPDIR", folder.path()).stderr(Stdio::inherit()).output();
    cgroups().iter().filter(|group| !existing.contains(group)).for_each(|new| remove_cgroup(new));
    let printed = String::from_utf8(output.map_err(text)?.stdout).map_err(text)?;
    serde_json::from_str(&printed).map(Some).map_err(|_| {
        let log = fs::read_to_string(folder.path().join("0.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(10)..].join("\n");
        format!("{}\nThe log of the first Nomad agent ends with:\n{tail}", printed.trim())
    })
}

/// Nomad's cgroups, in version 1 or 2. They outlive the namespaces.
fn cgroups() -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let controllers = fs::read_dir(root).into_iter().flatten().flatten();
    let groups = controllers.map(|controller| controller.path().join("nomad"));
    groups.chain([root.join("nomad.slice")]).filter(|group| group.is_dir()).collect()
}

/// Removes a cgroup and its descendants. The kernel refuses to remove one that has processes.
fn remove_cgroup(group: &Path) {
    let children = fs::read_dir(group).into_iter().flatten().flatten().map(|entry| entry.path());
    children.filter(|child| child.is_dir()).for_each(|child| remove_cgroup(&child));
    drop(fs::remove_dir(group));
}

/// The main function of the process inside the namespaces. Returns [`Measured`] as JSON.
pub(crate) async fn inside(arguments: &[String]) -> Result<String> {
    let [folder, jobs, failovers] = arguments else {
        return Err("invalid arguments".to_owned());
    };
    let (jobs, failovers): (usize, usize) =
        (jobs.parse().map_err(text)?, failovers.parse().map_err(text)?);
    enable_loopback_only()?;
    let folder = PathBuf::from(folder);
    let mut agents: Vec<Child> = (0..NODES).map(|at| start(&folder, at)).collect::<Result<_>>()?;
    // A first job on every node shows that the cluster is ready.
    for node in 0..NODES {
        run_one(&folder, &format!("first-{node}"), node).await?;
    }
    let idle_mib = idle_mib(agents.iter().map(Child::id).collect()).await?;
    let mut gaps = Vec::new();
    for round in 0..failovers {
        let leader = leader().await?;
        // The job is tied to a survivor, so that it cannot be placed on the dead node's client.
        let (survivor, name) = ((leader + 1) % NODES, format!("failover-{round}"));
        let ledger = register(&folder, &name, Some(survivor)).await?;
        agents[leader].kill().and_then(|()| agents[leader].wait()).map_err(text)?;
        let killed = now();
        dispatch(survivor, name).await?;
        gaps.push((nth_start(&ledger, 1).await? - killed) * 1_000.0);
        agents[leader] = start(&folder, leader)?;
        run_one(&folder, &format!("back-{round}"), leader).await?;
    }
    let (ledger, leader) = (register(&folder, "job", None).await?, leader().await?);
    let called = now();
    let calls: JoinSet<_> = (0..jobs).map(|_| dispatch(leader, "job".to_owned())).collect();
    calls.join_all().await.into_iter().collect::<Result<()>>()?;
    let jobs_seconds = nth_start(&ledger, jobs).await? - called;
    let failover_ms = median(&mut gaps);
    serde_json::to_string(&Measured { jobs_seconds, failover_ms, idle_mib }).map_err(text)
}

/// Fails unless this process is in new namespaces, where no interface is up. Then enables loopback.
fn enable_loopback_only() -> Result<()> {
    let up = Command::new("ip").args(["-o", "link", "show", "up"]).output().map_err(text)?;
    if std::process::id() != 1 || !up.status.success() || !up.stdout.is_empty() {
        return Err("refusing to start Nomad outside new network and PID namespaces".to_owned());
    }
    let status = Command::new("ip").args(["link", "set", "lo", "up"]).status().map_err(text)?;
    if status.success() { Ok(()) } else { Err("could not enable loopback".to_owned()) }
}

/// The HTTP, RPC and gossip ports of a node. Every port is free in a new namespace.
fn ports(node: usize) -> [usize; 3] {
    [4_646, 4_647, 4_648].map(|port| port + 10 * node)
}

fn address(node: usize, service: usize) -> String {
    format!("127.0.0.1:{}", ports(node)[service])
}

fn start(folder: &Path, node: usize) -> Result<Child> {
    let [http, rpc, serf] = ports(node);
    let all = |service| json!((0..NODES).map(|at| address(at, service)).collect::<Vec<_>>());
    let (servers, gossip) = (all(1), all(2));
    let state = json!(folder.join(node.to_string()));
    let config = format!(
        r#"name = "node-{node}"
data_dir = {state}
bind_addr = "127.0.0.1"
log_level = "warn"
disable_update_check = true
ports {{ http = {http}, rpc = {rpc}, serf = {serf} }}
advertise {{ http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }}
limits {{ http_max_conns_per_client = 0, rpc_max_conns_per_client = 0 }}
consul {{ auto_advertise = false, server_auto_join = false, client_auto_join = false }}
autopilot {{ cleanup_dead_servers = false }}
server {{
  enabled = true
  bootstrap_expect = {NODES}
  server_join {{ retry_join = {gossip}, retry_interval = "1s" }}
}}
client {{
  enabled = true
  servers = {servers}
  network_interface = "lo"
  cpu_total_compute = 10000
  options = {{
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "raw_exec"
  }}
}}
plugin "raw_exec" {{ config {{ enabled = true }} }}
"#
    );
    let file = folder.join(format!("{node}.hcl"));
    fs::write(&file, config).map_err(text)?;
    let log = fs::File::create(folder.join(format!("{node}.log"))).map_err(text)?;
    let mut agent = Command::new("nomad");
    agent.args(["agent", "-config"]).arg(file).stdin(Stdio::null());
    agent.stderr(log.try_clone().map_err(text)?).stdout(log).spawn().map_err(text)
}

/// The leader's number, once all nodes name the same one.
async fn leader() -> Result<usize> {
    let mut found = None;
    eventually("Nomad has a leader", POLL, async || {
        let mut named = Vec::new();
        for node in 0..NODES {
            named.push(get(&address(node, 0), "/v1/status/leader").await.unwrap_or_default());
        }
        found = (0..NODES).find(|&node| named.iter().all(|name| name.contains(&address(node, 1))));
        Ok(found.is_some())
    })
    .await?;
    found.ok_or_else(|| "Nomad has no leader".to_owned())
}

/// Registers a parameterized batch job that appends its start time to the returned file.
async fn register(folder: &Path, name: &str, node: Option<usize>) -> Result<PathBuf> {
    let ledger = folder.join(name);
    let task = json!({
        "Name": "task",
        "Driver": "raw_exec",
        "Config": {"command": "bash", "args": ["-c", stamp(&ledger)]},
        // So small that no job waits for capacity.
        "Resources": {"CPU": 10, "MemoryMB": 32},
        "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
    });
    let on_node = |node| {
        let name = format!("node-{node}");
        json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": name})
    };
    let job = json!({"Job": {
        "ID": name,
        "Type": "batch",
        "ParameterizedJob": {},
        "Constraints": node.map(on_node).into_iter().collect::<Vec<Value>>(),
        "TaskGroups": [{"Name": "group", "EphemeralDisk": {"SizeMB": 10}, "Tasks": [task]}],
    }});
    call(&address(leader().await?, 0), "POST", "/v1/jobs", &job.to_string()).await?;
    Ok(ledger)
}

/// Dispatches a job through a node. The token makes it safe to repeat the request.
async fn dispatch(node: usize, name: String) -> Result<()> {
    let token = quorate_raft::platform::random();
    let path = format!("/v1/job/{name}/dispatch?idempotency_token={token}");
    for _ in 0..RETRIES_MAX {
        if call(&address(node, 0), "POST", &path, "{}").await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    call(&address(node, 0), "POST", &path, "{}").await.map(drop)
}

async fn run_one(folder: &Path, name: &str, node: usize) -> Result<()> {
    let ledger = register(folder, name, Some(node)).await?;
    dispatch(node, name.to_owned()).await?;
    nth_start(&ledger, 1).await.map(drop)
}
