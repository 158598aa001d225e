//! A test cluster: its nodes, the ledger that its tasks write, and a client.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::client::{Client, SOON};
use super::http::{Request, Response};
use super::ledger::Ledger;
use super::network::Network;
use super::node::{Process, Role, Setup};
use super::wait::{until, within};

/// Timeout for a node's cluster status, which it serves from memory.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a cluster without faults may take to finish its next run.
const QUIET: Duration = Duration::from_secs(90);

/// A lease for tests that never wait for one to expire. Restarts and elections fit in it even on a
/// busy machine.
pub(crate) const LONG_LEASE: &str = "30s";

/// How to set up a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// See `--lease`.
    pub(crate) lease: &'static str,
    /// See `--election-timeout`.
    pub(crate) election_timeout: &'static str,
    /// See `--slots`.
    pub(crate) slots: u32,
    /// Whether the nodes run tasks.
    pub(crate) workers: bool,
    /// Data directories of the nodes, if they are outside the test's directory.
    pub(crate) homes: Vec<PathBuf>,
    /// Environment of all processes. `{}` in a value is replaced by the process name.
    pub(crate) env: Vec<(String, String)>,
}

impl Default for Options {
    fn default() -> Self {
        let (lease, election_timeout) = (LONG_LEASE, "300ms");
        let (homes, env) = (Vec::new(), Vec::new());
        Self { lease, election_timeout, slots: 8, workers: true, homes, env }
    }
}

impl Options {
    /// For tests in which a worker's lease must expire.
    pub(crate) fn with_short_lease() -> Self {
        Self { lease: "2s", ..Self::default() }
    }

    fn flags(&self) -> Vec<String> {
        let slots = self.slots.to_string();
        let mut flags = vec!["--lease", self.lease, "--election-timeout", self.election_timeout];
        if self.workers {
            flags.extend(["--slots", &slots]);
        } else {
            flags.push("--no-worker");
        }
        flags.into_iter().map(str::to_owned).collect()
    }
}

/// A cluster of real processes. All of them are killed when it is dropped.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// Indexed by position, which may differ from the node id.
    pub(crate) nodes: Vec<Process>,
    /// Standalone workers.
    pub(crate) workers: Vec<Process>,
    /// The lines that the tasks wrote.
    pub(crate) ledger: Ledger,
    pub(crate) client: Client,
    /// Set if each node has its own host. Declared after the processes so that it is dropped last.
    pub(crate) network: Option<Network>,
    env: Vec<(String, String)>,
    folder: TempDir,
}

impl Cluster {
    /// Starts `count` nodes on loopback and waits until all of them are voters.
    #[track_caller]
    pub(crate) fn start(count: usize, options: &Options) -> Self {
        Self::start_in(folder(), count, options)
    }

    /// Like [`Self::start`], in the given directory.
    #[track_caller]
    pub(crate) fn start_in(folder: TempDir, count: usize, options: &Options) -> Self {
        Self::start_nodes(folder, None, count, options)
    }

    /// Starts a node on each of the first `count` hosts of a network.
    #[track_caller]
    pub(crate) fn start_on(network: Network, count: usize, options: &Options) -> Self {
        Self::start_nodes(folder(), Some(network), count, options)
    }

    /// Starts a node on each of the first `count` hosts of a network, if there is one.
    #[track_caller]
    pub(crate) fn start_nodes(
        folder: TempDir,
        network: Option<Network>,
        count: usize,
        options: &Options,
    ) -> Self {
        let ledger = Ledger::create(&folder.path().join("proof"));
        let client = Client::new(Vec::new(), ledger.folder().to_owned());
        let (nodes, workers) = (Vec::new(), Vec::new());
        let env = options.env.clone();
        let mut cluster = Self { nodes, workers, ledger, client, network, env, folder };
        for position in 0..count {
            let setup = cluster.setup(position, options);
            let node = Process::start(setup);
            cluster.client.add_address(node.address());
            cluster.nodes.push(node);
        }
        cluster.await_voters(count);
        cluster
    }

    /// Joins one more node with these extra flags.
    #[track_caller]
    pub(crate) fn add_node(&mut self, options: &Options, flags: &[&str]) {
        let mut setup = self.setup(self.nodes.len(), options);
        setup.flags.extend(flags.iter().map(|&flag| flag.to_owned()));
        let node = Process::start(setup);
        self.client.add_address(node.address());
        self.nodes.push(node);
    }

    pub(crate) fn setup(&self, position: usize, options: &Options) -> Setup {
        let name = format!("node{position}");
        let mut flags = options.flags();
        if let Some(first) = self.nodes.first() {
            flags.extend(["--join".to_owned(), first.address().to_string()]);
        }
        let home = options.homes.get(position).cloned();
        self.place(name, Role::Server, flags, home, position)
    }

    pub(crate) fn place(
        &self,
        name: String,
        role: Role,
        mut flags: Vec<String>,
        home: Option<PathBuf>,
        host: usize,
    ) -> Setup {
        let folder = self.folder.path().join(&name);
        std::fs::create_dir_all(&folder).expect("the folder can be made");
        flags.extend(["--name".to_owned(), name.clone()]);
        let host = u8::try_from(host).expect("a test has few hosts");
        let (namespace, address) = match &self.network {
            Some(network) => (Some(network.namespace(host)), network.address(host)),
            None => (None, own_address()),
        };
        let (home, listen) = (home.unwrap_or_else(|| folder.join("data")), (address, 0).into());
        let env = self.env.iter().map(|(key, value)| (key.clone(), value.replace("{}", &name)));
        let env = env.collect();
        Setup { name, role, folder, home, namespace, mounts: Vec::new(), flags, env, listen }
    }

    /// Starts a standalone worker, on its own host if the cluster has a network. It gets the address
    /// of only one node, and must learn the others.
    #[track_caller]
    pub(crate) fn start_worker(&mut self, name: &str, flags: &[&str]) {
        let serving = self.serving();
        let node = serving[self.workers.len() % serving.len()];
        self.start_worker_at(self.nodes[node].address(), name, flags);
    }

    /// Like [`Self::start_worker`], with the given address.
    #[track_caller]
    pub(crate) fn start_worker_at(&mut self, server: SocketAddr, name: &str, flags: &[&str]) {
        let mut all = vec!["--server".to_owned(), server.to_string()];
        all.extend(flags.iter().map(|&flag| flag.to_owned()));
        let host = self.nodes.len() + self.workers.len();
        let setup = self.place(name.to_owned(), Role::Worker, all, None, host);
        self.workers.push(Process::start(setup));
        until(SOON, &format!("worker {name} is registered"), || {
            let workers = self.client.list("/v1/workers");
            workers.iter().any(|worker| worker["name"] == name).then_some(())
        });
        self.await_saved_members(self.workers.len() - 1);
    }

    /// Gives a worker time to save the serving nodes. A release that saves none fails later, on the
    /// effect.
    pub(crate) fn await_saved_members(&self, worker: usize) {
        let file = self.workers[worker].setup.home.join("members.json");
        within(READ_TIMEOUT, || {
            let saved = std::fs::read_to_string(&file).ok()?;
            let is_saved = |node: usize| saved.contains(&self.nodes[node].address().to_string());
            self.serving().into_iter().all(is_saved).then_some(())
        });
    }

    /// The test's directory, which is removed with the cluster.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Fetches one node's view of the cluster.
    pub(crate) fn view(&self, node: usize) -> Option<Value> {
        let request = Request::get("/v1/cluster").timeout(READ_TIMEOUT);
        self.nodes[node].send(&request).ok().filter(Response::is_ok).map(|found| found.json())
    }

    /// Waits until every node that serves sees `count` voters and knows a leader.
    #[track_caller]
    pub(crate) fn await_voters(&self, count: usize) {
        for position in self.serving() {
            until(SOON, &format!("node{position} sees {count} voters and a leader"), || {
                self.sees_voters(position, count).then_some(())
            });
        }
    }

    /// Whether a node sees `count` voters and knows a leader.
    pub(crate) fn sees_voters(&self, position: usize, count: usize) -> bool {
        let Some(view) = self.view(position) else { return false };
        let members = view["members"].as_array().into_iter().flatten();
        members.filter(|member| member["voter"] == true).count() == count && view["leader"].is_u64()
    }

    /// The positions of the nodes that were started and are not frozen.
    pub(crate) fn serving(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&position| self.nodes[position].is_serving()).collect()
    }

    /// The node that reports itself as leader in the highest known term, if a majority agrees.
    pub(crate) fn leader(&self) -> Option<usize> {
        let views: Vec<(usize, Value)> =
            self.serving().into_iter().filter_map(|node| Some((node, self.view(node)?))).collect();
        let term = views.iter().filter_map(|(_, view)| view["term"].as_u64()).max()?;
        let in_term = || views.iter().filter(|(_, view)| view["term"] == term);
        let (leader, leader_view) = in_term().find(|(_, view)| view["leader"] == view["node"])?;
        let followers =
            in_term().filter(|(_, view)| view["leader"] == leader_view["leader"]).count();
        (followers * 2 > self.nodes.len()).then_some(*leader)
    }

    /// Waits for a leader.
    #[track_caller]
    pub(crate) fn await_leader(&self) -> usize {
        until(SOON, "a leader is elected", || self.leader())
    }

    /// Waits for a leader other than `old`.
    #[track_caller]
    pub(crate) fn await_leader_other_than(&self, old: usize) -> usize {
        until(SOON, "a new leader is elected", || self.leader().filter(|&leader| leader != old))
    }

    /// Waits until the ledger shows that an attempt of the task has started.
    #[track_caller]
    pub(crate) fn await_start(&self, run: &str, task: &str) {
        until(SOON, &format!("{task} of {run} has started"), || {
            (self.ledger.starts(run, task) > 0).then_some(())
        });
    }

    /// Waits until all runs have finished.
    #[track_caller]
    pub(crate) fn await_all_runs(&self) {
        assert!(self.runs_drain(), "no active run finished within {QUIET:?}");
    }

    /// Waits until all runs have finished, and returns whether they did. Keeps waiting while there
    /// is progress, so that a slow machine does not fail the test.
    pub(crate) fn runs_drain(&self) -> bool {
        let mut left = usize::MAX;
        while left > 0 {
            let fewer = within(QUIET, || {
                let now = self.client.list("/v1/runs?state=running").len();
                (now < left).then_some(now)
            });
            let Some(fewer) = fewer else { return false };
            left = fewer;
        }
        true
    }

    /// Waits until every node sees `count` voters and a leader. Returns `false` on timeout.
    pub(crate) fn heals(&self, count: usize) -> bool {
        let all = || self.serving().into_iter().all(|node| self.sees_voters(node, count));
        within(QUIET, || all().then_some(())).is_some()
    }

    /// The position of the node whose worker runs a task.
    #[track_caller]
    pub(crate) fn worker_of(&self, run: &str, task: &str) -> usize {
        let view = self.client.task(run, task);
        let worker = &view["worker"];
        let workers = self.client.list("/v1/workers");
        let found =
            workers.iter().find(|found| found["id"] == *worker).expect("the worker is listed");
        let name = found["name"].as_str().expect("a worker has a name");
        self.nodes.iter().position(|node| node.setup.name == name).expect("the worker is on a node")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs: String =
                self.nodes.iter().chain(&self.workers).map(Process::log_tail).collect();
            drop(std::io::Write::write_all(&mut std::io::stderr(), logs.as_bytes()));
        }
        for process in self.nodes.iter_mut().chain(&mut self.workers) {
            process.power_off();
        }
        // No process may outlive the test, even if the cluster failed to kill it.
        super::node::kill_all(&self.ledger.processes_left());
    }
}

/// Returns a loopback address for one node's exclusive use. Outgoing connections use 127.0.0.1, so
/// they cannot take the port of a node that is briefly down.
pub(crate) fn own_address() -> Ipv4Addr {
    static GIVEN: AtomicU8 = AtomicU8::new(0);
    let [.., high, low] = std::process::id().to_be_bytes();
    let last = GIVEN.fetch_add(1, Ordering::Relaxed) % 250 + 1;
    Ipv4Addr::new(127, 1 + high % 200, low, last)
}

/// Creates a temporary directory for a test.
pub(crate) fn folder() -> TempDir {
    tempfile::Builder::new().prefix("quorate-test-").tempdir().expect("a folder can be made")
}
