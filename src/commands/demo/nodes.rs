//! The demo's servers: real processes of this binary, on free loopback ports.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use quorate_cli::session::scratch::Scratch;

/// The worker lease. It is short so that tasks from the killed node are retried soon.
pub(super) const LEASE: &str = "2s";

/// The longest time a follower waits for its leader before it starts an election.
const ELECTION_TIMEOUT: &str = "300ms";

/// Concurrent tasks per server. It is low enough that every node gets work.
const SLOTS: &str = "3";

/// Startup timeout of a server, with a wide margin for busy machines.
const START_DEADLINE: Duration = Duration::from_secs(30);

/// How long a server may take to stop before it is killed.
const STOP_DEADLINE: Duration = Duration::from_secs(3);

/// The polling interval.
const POLL: Duration = Duration::from_millis(10);

/// How many log lines to show when a server fails to start.
const LOG_LINES_SHOWN: usize = 8;

/// The prefix a server prints before its address once it is ready.
const LISTENING: &str = "listening on ";

/// The servers and their data directory. Dropping this value always kills the processes and removes
/// the directory.
#[derive(Debug)]
pub(super) struct Nodes {
    nodes: Vec<Node>,
    // Must come after `nodes`: fields are dropped in declaration order.
    scratch: Scratch,
}

/// One server.
#[derive(Debug)]
pub(super) struct Node {
    /// The display name, such as `node-1`.
    pub(super) name: String,
    /// The base URL of its API.
    pub(super) url: String,
    child: Child,
}

impl Nodes {
    /// Creates an empty data directory with no servers.
    ///
    /// # Errors
    ///
    /// Fails if the temporary directory cannot be created.
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self { nodes: Vec::new(), scratch: Scratch::new("quorate-demo-")? })
    }

    /// Returns the data directory.
    pub(super) fn path(&self) -> &Path {
        self.scratch.path()
    }

    /// Starts a server and waits until it is ready. The first server bootstraps the cluster, and
    /// later ones join it.
    ///
    /// # Errors
    ///
    /// Fails if the server exits or is not ready in time.
    pub(super) async fn start(&mut self) -> anyhow::Result<&Node> {
        let name = format!("node-{}", self.nodes.len() + 1);
        let printed = self.path().join(format!("{name}.out"));
        let log = self.path().join(format!("{name}.log"));
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["server", "--no-tokens", "--listen", "127.0.0.1:0", "--lease", LEASE])
            .args(["--election-timeout", ELECTION_TIMEOUT, "--slots", SLOTS, "--name", &name])
            // The demo writes little, and must also run on a laptop whose disk is nine tenths full.
            .args(["--min-free-disk", "64Mi"])
            .arg("--data")
            .arg(self.path().join(&name))
            .stdin(Stdio::null())
            .stdout(File::create(&printed)?)
            .stderr(File::create(&log)?)
            // A separate process group, so that Ctrl-C reaches only the demo, which then stops its
            // servers.
            .process_group(0);
        if let Some(first) = self.nodes.first() {
            command.args(["--join", first.address()]);
        }
        let child = command.spawn().with_context(|| format!("could not start {name}"))?;
        self.nodes.push(Node { name, url: String::new(), child });
        let node = self.nodes.last_mut().expect("a node was just added");
        node.url = node.wait_until_it_serves(&printed, &log).await?;
        Ok(node)
    }

    /// Returns all servers, including killed ones.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// Returns the servers that are still running.
    pub(super) fn alive(&mut self) -> impl Iterator<Item = &Node> {
        self.nodes.iter_mut().filter_map(|node| node.runs().then_some(&*node))
    }

    /// Kills a server with SIGKILL, so it cannot hand over or flush. Returns its process id.
    ///
    /// # Errors
    ///
    /// Fails if no server has this name or the signal cannot be sent.
    pub(super) fn kill(&mut self, name: &str) -> anyhow::Result<u32> {
        let node = self.nodes.iter_mut().find(|node| node.name == name);
        let node = node.ok_or_else(|| anyhow!("cannot kill {name}: no such server"))?;
        node.child.kill()?;
        // Wait for the exit, so that callers know the server is dead and not just slow.
        node.child.wait()?;
        Ok(node.child.id())
    }

    /// Stops all servers and removes the data directory.
    pub(super) async fn stop(mut self) {
        for node in &self.nodes {
            terminate(node.child.id());
        }
        let deadline = Instant::now() + STOP_DEADLINE;
        while Instant::now() < deadline && self.nodes.iter_mut().any(Node::runs) {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Leaves the servers and their data directory in place. Returns the process ids of the servers
    /// that are still running.
    pub(super) fn keep(mut self) -> Vec<u32> {
        self.scratch.keep();
        let mut nodes = std::mem::take(&mut self.nodes);
        nodes.iter_mut().filter_map(|node| node.runs().then(|| node.child.id())).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // Both calls fail only if the process has already exited.
            drop(node.child.kill());
            drop(node.child.wait());
        }
    }
}

impl Node {
    /// `HOST:PORT`.
    pub(super) fn address(&self) -> &str {
        self.url.trim_start_matches("http://")
    }

    /// The process id.
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    async fn wait_until_it_serves(&mut self, printed: &Path, log: &Path) -> anyhow::Result<String> {
        let deadline = Instant::now() + START_DEADLINE;
        loop {
            let text = std::fs::read_to_string(printed)?;
            let line = text.split_inclusive('\n').find(|line| line.ends_with('\n'));
            if let Some(url) = line.and_then(|line| line.trim_end().strip_prefix(LISTENING)) {
                return Ok(url.to_owned());
            }
            if !self.runs() || Instant::now() > deadline {
                bail!("{} did not start:\n{}", self.name, last_lines(log));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Sends SIGTERM to a process.
fn terminate(pid: u32) {
    // std can only send SIGKILL. Use the shell's built-in `kill`, because not every machine has the
    // binary. Errors are ignored, since the process may have exited already.
    let mut shell = Command::new("sh");
    drop(shell.args(["-c", &format!("kill -TERM {pid}")]).stderr(Stdio::null()).status());
}

fn last_lines(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
}
