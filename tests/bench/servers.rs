//! The servers under test: processes of the release binary on free loopback ports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_api::client::{Client, Trust};

/// Timeout for the servers to listen and to become voters.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// The polling interval: about a hundredth of the startup time that it measures.
const POLL: Duration = Duration::from_millis(1);

/// Running servers. Killed when dropped.
pub(crate) struct Servers {
    nodes: Vec<Node>,
    /// Extra flags for every server.
    extra: Vec<String>,
    /// The CA of the servers, if clients use HTTPS.
    trust: Option<Trust>,
    folder: tempfile::TempDir,
    /// From the start of the first process until it served.
    pub(crate) first_ready: Duration,
}

/// One server process.
struct Node {
    number: usize,
    process: Child,
    address: String,
}

impl Node {
    /// Sends SIGKILL and reaps the process.
    fn kill(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(Node::kill);
    }
}

impl Servers {
    /// Starts a cluster and waits until all `nodes` are voters.
    pub(crate) async fn start(nodes: usize, extra: &[&str]) -> Result<Self, String> {
        Self::start_with(nodes, extra, None).await
    }

    /// Like [`start`](Self::start). With `trust`, clients use HTTPS.
    pub(crate) async fn start_with(
        nodes: usize,
        extra: &[&str],
        trust: Option<Trust>,
    ) -> Result<Self, String> {
        let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
        let extra = extra.iter().map(|&flag| flag.to_owned()).collect();
        let mut servers =
            Self { nodes: Vec::new(), extra, trust, folder, first_ready: Duration::ZERO };
        for number in 0..nodes {
            let begun = Instant::now();
            let node = servers.serve(number, "127.0.0.1:0").await?;
            servers.nodes.push(node);
            if number == 0 {
                servers.first_ready = begun.elapsed();
            }
        }
        servers.all_vote(nodes).await?;
        Ok(servers)
    }

    /// Starts or restarts one server and waits until it listens.
    async fn serve(&self, number: usize, listen: &str) -> Result<Node, String> {
        let printed = self.folder.path().join(format!("{number}.out"));
        let log = fs::File::create(self.folder.path().join(format!("{number}.log")));
        let out = fs::File::create(&printed).map_err(|error| error.to_string())?;
        let mut command = Command::new(sibling_program("quorate")?);
        command.args(["server", "--no-tokens", "--listen", listen]);
        command.args(["--election-timeout", "300ms", "--label", &format!("bench=node-{number}")]);
        command.arg("--data").arg(self.folder.path().join(number.to_string())).args(&self.extra);
        command.stdin(Stdio::null()).stdout(out).stderr(log.map_err(|error| error.to_string())?);
        if let Some(first) = self.nodes.first() {
            command.args(["--join", &first.address]);
        }
        let process = command.spawn().map_err(|error| error.to_string())?;
        let mut node = Node { number, process, address: String::new() };
        let Some(address) = until(|| listening(&printed)).await else {
            node.kill();
            return Err(format!("node {number} did not start"));
        };
        node.address = address;
        Ok(node)
    }

    async fn all_vote(&self, nodes: usize) -> Result<(), String> {
        let deadline = Instant::now() + READY_WITHIN;
        while Instant::now() < deadline {
            let members = self.client()?.members().await.unwrap_or_default();
            if members.iter().filter(|member| member.voter).count() == nodes {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        Err("not all nodes became voters".to_owned())
    }

    /// A client for all servers.
    pub(crate) fn client(&self) -> Result<Client, String> {
        let addresses = self.nodes.iter().map(|node| node.address.clone());
        let client = match &self.trust {
            Some(trust) => Client::new(addresses.map(|address| format!("https://{address}")))
                .and_then(|client| client.with_trust(trust.clone())),
            None => Client::new(addresses),
        };
        client.map_err(|error| error.to_string())
    }

    /// The leader's position and address.
    pub(crate) async fn leader(&self) -> Result<(usize, String), String> {
        let cluster = self.client()?.cluster().await.map_err(|error| error.to_string())?;
        let members = self.client()?.members().await.map_err(|error| error.to_string())?;
        let leader = members.iter().find(|member| Some(member.id) == cluster.leader);
        let address = leader.map(|member| member.address.clone()).ok_or("there is no leader")?;
        let at = self.nodes.iter().position(|node| node.address == address);
        Ok((at.ok_or("the leader is unknown")?, address))
    }

    /// A directory that is removed with the servers.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Kills one server permanently.
    pub(crate) fn kill(&mut self, at: usize) {
        self.nodes.remove(at).kill();
    }

    /// Kills one server and restarts it after `away`.
    pub(crate) async fn crash(&mut self, at: usize, away: Duration) -> Result<(), String> {
        self.nodes[at].kill();
        tokio::time::sleep(away).await;
        let Node { number, address, .. } = &self.nodes[at];
        self.nodes[at] = self.serve(*number, address).await?;
        Ok(())
    }

    /// The process ids.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.process.id()).collect()
    }
}

/// The path of a program that was built together with this one.
pub(crate) fn sibling_program(name: &str) -> Result<PathBuf, String> {
    let this = std::env::current_exe().map_err(|error| error.to_string())?;
    // Cargo puts examples, such as this program, one folder below the binaries.
    let mut places = this.ancestors().skip(1).take(2).map(|folder| folder.join(name));
    let missing = || format!("{name} is missing near {}: scripts/bench builds it", this.display());
    places.find(|program| program.is_file()).ok_or_else(missing)
}

fn listening(printed: &Path) -> Option<String> {
    let text = fs::read_to_string(printed).ok()?;
    let line = text.lines().find(|line| line.contains("listening on "))?;
    text.ends_with('\n').then_some(())?;
    Some(line.split("://").nth(1)?.trim().to_owned())
}

async fn until<T>(poll: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + READY_WITHIN;
    while Instant::now() < deadline {
        if let Some(found) = poll() {
            return Some(found);
        }
        tokio::time::sleep(POLL).await;
    }
    None
}
