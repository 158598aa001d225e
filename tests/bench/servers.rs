//! The servers under test: processes of the release binary on free loopback ports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use quorate_client::{Client, Trust};

use crate::compare::subject;
use crate::slow_disk::{self, SlowDisk};

/// Timeout for any condition. It covers the restart of a node with a large history.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The polling interval: about a hundredth of the startup time that it measures.
const POLL: Duration = Duration::from_millis(1);

/// The binary of a cluster and its surroundings.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    pub(crate) binary: &'static Path,
    /// The CA of the servers, if clients use HTTPS.
    pub(crate) trust: Option<Trust>,
    pub(crate) disk: Option<SlowDisk>,
    /// Whether clients need a token and nodes need the cluster key, as by default.
    pub(crate) has_tokens: bool,
    /// The route of each node, if the nodes are behind relays.
    pub(crate) routes: Vec<Route>,
}

/// The addresses of a node that its peers reach through a relay.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) listen: String,
    pub(crate) advertised: String,
}

impl Launch {
    pub(crate) fn of(binary: &'static Path) -> Self {
        Self { binary, trust: None, disk: None, has_tokens: false, routes: Vec::new() }
    }
}

/// Running servers. Killed when dropped.
pub(crate) struct Servers {
    nodes: Vec<Node>,
    /// Extra flags for every server.
    extra: Vec<String>,
    launch: Launch,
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
        Self::launch(Launch::of(subject()), nodes, extra).await
    }

    /// Like [`start`](Self::start). Runs the servers as `launch` describes.
    pub(crate) async fn launch(
        launch: Launch,
        nodes: usize,
        extra: &[&str],
    ) -> Result<Self, String> {
        let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
        let extra = extra.iter().map(|&flag| flag.to_owned()).collect();
        let mut servers =
            Self { nodes: Vec::new(), extra, launch, folder, first_ready: Duration::ZERO };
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
        let logged = self.folder.path().join(format!("{number}.log"));
        let log = fs::File::create(&logged);
        let out = fs::File::create(&printed).map_err(|error| error.to_string())?;
        let mut command = slow_disk::command(self.launch.disk.as_ref(), self.launch.binary);
        let route = self.launch.routes.get(number);
        command.args(["server", "--listen", route.map_or(listen, |route| &route.listen)]);
        if let Some(route) = route {
            command.args(["--advertise", &route.advertised]);
        }
        if !self.launch.has_tokens {
            command.arg("--no-tokens");
        } else if number > 0 {
            command.arg("--cluster-key").arg(self.data_folder(0).join("cluster.key"));
        }
        command.args(["--label", &format!("bench=node-{number}")]);
        command.arg("--data").arg(self.data_folder(number)).args(&self.extra);
        command.stdin(Stdio::null()).stdout(out).stderr(log.map_err(|error| error.to_string())?);
        if let Some(first) = self.nodes.first() {
            command.args(["--join", &first.address]);
        }
        let process = command.spawn().map_err(|error| error.to_string())?;
        let mut node = Node { number, process, address: String::new() };
        let waited = eventually("the node listens", POLL, async || {
            Ok(listening(&printed).is_some() || !matches!(node.process.try_wait(), Ok(None)))
        })
        .await;
        let Some(address) = waited.ok().and_then(|()| listening(&printed)) else {
            node.kill();
            let log = fs::read_to_string(logged).unwrap_or_default();
            return Err(format!("node {number} did not start: {}", log.trim()));
        };
        node.address = route.map_or(address, |route| route.listen.clone());
        Ok(node)
    }

    async fn all_vote(&self, nodes: usize) -> Result<(), String> {
        eventually("all nodes are voters", POLL, async || {
            let members = self.client()?.members().await.unwrap_or_default();
            Ok(members.iter().filter(|member| member.voter).count() == nodes)
        })
        .await
    }

    /// A client for all servers.
    pub(crate) fn client(&self) -> Result<Client, String> {
        let addresses = self.nodes.iter().map(|node| node.address.clone());
        let client = match &self.launch.trust {
            Some(trust) => Client::new(addresses.map(|address| format!("https://{address}")))
                .and_then(|client| client.with_trust(trust.clone())),
            None => Client::new(addresses),
        };
        let token = fs::read_to_string(self.data_folder(0).join("admin.token")).ok();
        let client = match token.filter(|_| self.launch.has_tokens) {
            Some(token) => client.and_then(|client| client.with_token(token.trim())),
            None => client,
        };
        client.map_err(|error| error.to_string())
    }

    /// The token that the first node prints at its first start. Unlike that node's `admin.token`,
    /// it is valid on every node.
    pub(crate) fn cluster_token(&self) -> Option<String> {
        let printed = fs::read_to_string(self.folder.path().join("0.out")).ok()?;
        printed.lines().find_map(|line| Some(line.split_once("QUORATE_TOKEN=")?.1.to_owned()))
    }

    /// The leader's position and address.
    pub(crate) async fn leader(&self) -> Result<(usize, String), String> {
        let (client, mut found) = (self.client()?, None);
        eventually("there is a leader", POLL, async || {
            let members = client.members().await.map_err(|error| error.to_string())?;
            let leader = members.iter().find(|member| member.leader);
            let position =
                |address: &str| self.nodes.iter().position(|node| node.address == address);
            found = leader.map(|member| member.address.as_str()).and_then(position);
            Ok(found.is_some())
        })
        .await?;
        let at = found.ok_or("there is no leader")?;
        Ok((at, self.address(at).to_owned()))
    }

    /// A directory that is removed with the servers.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The data directory of the node that was started as `number`.
    pub(crate) fn data_folder(&self, number: usize) -> PathBuf {
        self.folder.path().join(number.to_string())
    }

    /// The address of one server.
    pub(crate) fn address(&self, at: usize) -> &str {
        &self.nodes[at].address
    }

    /// The addresses of all servers.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.clone()).collect()
    }

    /// Replaces the extra flags, for the next restart.
    pub(crate) fn set_flags(&mut self, extra: &[&str]) {
        self.extra = extra.iter().map(|&flag| flag.to_owned()).collect();
    }

    /// Kills one server permanently.
    pub(crate) fn kill(&mut self, at: usize) {
        self.nodes.remove(at).kill();
    }

    /// Kills one server and restarts it after `away`.
    pub(crate) async fn crash(&mut self, at: usize, away: Duration) -> Result<(), String> {
        self.stop(at);
        tokio::time::sleep(away).await;
        self.restart(at).await
    }

    /// Kills one server, which keeps its position for a [`restart`](Self::restart).
    pub(crate) fn stop(&mut self, at: usize) {
        self.nodes[at].kill();
    }

    /// Starts a stopped server again, with its data and its address.
    pub(crate) async fn restart(&mut self, at: usize) -> Result<(), String> {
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

/// Polls until `is_true` returns true or fails. A timeout is an error that names `condition`.
pub(crate) async fn eventually(
    condition: &str,
    interval: Duration,
    mut is_true: impl AsyncFnMut() -> Result<bool, String>,
) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true().await? {
        if Instant::now() > deadline {
            return Err(format!("timed out waiting until {condition}"));
        }
        tokio::time::sleep(interval).await;
    }
    Ok(())
}
