//! The subject of F3: Quorate's servers, and a standalone worker with one long task.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use quorate_client::Client;
use quorate_model::RunId;

use super::client::{Api, Nodes};
use super::relay::Relays;
use super::{Cluster, NODES, leader};
use crate::compare::subject;
use crate::peer::nth_start;
use crate::servers::{Launch, Servers};
use crate::slow_disk::SlowDisk;
use crate::works::{self, RUN_WITHIN, Result, stamp, starts, text};

const API: Api = Api {
    program: "Quorate",
    write: ("PUT", "/v1/variables/bench"),
    body: r#"{"value": "VALUE"}"#,
    leads: "quorate_raft_leads",
    fsyncs: "quorate_log_sync_seconds",
};

/// The group of the standalone worker, which keeps the tasks away from the servers' own workers.
const GROUP: &str = "standalone";

pub(super) struct Quorate {
    worker: Option<Worker>,
    client: Client,
    servers: Servers,
    nodes: Nodes,
    relays: Relays,
}

impl Quorate {
    pub(super) async fn start(disk: &SlowDisk) -> Result<Self> {
        let relays = Relays::start(NODES).await?;
        let (disk, routes) = (Some(disk.clone()), relays.routes.clone());
        let launch = Launch { disk, routes, has_tokens: true, ..Launch::of(subject()) };
        let servers = Servers::launch(launch, NODES, &[]).await?;
        let token = servers.cluster_token().ok_or("the first node printed no admin token")?;
        let client = Client::new(servers.addresses()).and_then(|client| client.with_token(&token));
        let headers = format!("authorization: Bearer {token}\r\n");
        let nodes = Nodes { api: &API, addresses: servers.addresses(), headers };
        Ok(Self { worker: None, client: client.map_err(text)?, servers, nodes, relays })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.servers.folder().join(name)
    }

    /// Starts the worker and its task. Its only address is that of the leader, which dies first.
    pub(super) async fn start_task(&mut self) -> Result<RunId> {
        let server = &self.relays.routes[leader(&self.nodes).await?].advertised;
        let mut command = Command::new(subject());
        command.args(["worker", "--server", server, "--group", GROUP]);
        command.arg("--cluster-key").arg(self.servers.data_folder(0).join("cluster.key"));
        command.arg("--data").arg(self.file("worker"));
        let log = fs::File::create(self.file("worker.log")).map_err(text)?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.worker = Some(Worker(command.spawn().map_err(text)?));
        let (ledger, release) = (self.file("ledger"), self.file("release"));
        let wait = format!("until test -e \"{}\"; do sleep 1; done", release.display());
        let source = workflow(&format!("{}; {wait}", stamp(&ledger)));
        let run = submit(&self.client, "long", &source).await?;
        nth_start(&ledger, 1).await?;
        Ok(run)
    }

    /// Lets the task end, and returns how often it has started.
    pub(super) async fn finish_task(&self, run: RunId) -> Result<usize> {
        fs::write(self.file("release"), "").map_err(text)?;
        let ended = self.client.wait(run, RUN_WITHIN).await.map_err(text)?;
        match ended.state.to_string().as_str() {
            "succeeded" => Ok(starts(&self.file("ledger"))?.len()),
            state => Err(format!("the long task ended as {state}")),
        }
    }

    /// The last lines of each process's log, which is deleted with the cluster.
    pub(super) fn log_tails(&self) -> String {
        let tail = |name: String| {
            let log = fs::read_to_string(self.file(&name)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            format!("\n{name} ends with:\n{}", lines[lines.len().saturating_sub(10)..].join("\n"))
        };
        (0..NODES)
            .map(|node| format!("{node}.log"))
            .chain(["worker.log".into()])
            .map(tail)
            .collect()
    }
}

fn workflow(script: &str) -> String {
    format!("tasks: [{{id: task, group: {GROUP}, run: '{script}'}}]\n")
}

impl Cluster for Quorate {
    fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn kill(&mut self, node: usize) {
        self.servers.stop(node);
    }

    async fn restart(&mut self, node: usize) -> Result<()> {
        // An early restart would rescue a worker that knows only this node.
        works::run(&self.client, "short", workflow("true")).await?;
        self.servers.restart(node).await
    }
}

struct Worker(std::process::Child);

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn submit(client: &Client, name: &str, source: &str) -> Result<RunId> {
    let what =
        quorate_client::WorkflowRef::Inline { source: source.to_owned(), name: name.to_owned() };
    let started =
        client.start(&quorate_client::Start::of(what)).await.map_err(|error| error.to_string())?;
    Ok(started.id)
}
