//! Runs the runbooks in `docs/operate/nodes.md` as written, against a cluster under load.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Command, Output};

use quorate_test_support::environment::isolate;

use crate::book::{blocks, filled};
use crate::harness::cluster::own_address;
use crate::harness::node::{Process, Role, Setup};
use crate::harness::{Cluster, Options, SOON, until};
use crate::tasks::{LONG_THEN_NEXT, chain};
use crate::verdict::assert_history_valid;

const OPERATIONS: &str = include_str!("../../docs/operate/nodes.md");

/// The commands of a runbook, with their placeholders filled in.
#[track_caller]
fn runbook(title: &str, names: &[(&str, &str)]) -> Vec<String> {
    let commands = blocks(OPERATIONS, &format!("## {title}")).concat();
    // These clusters run without tokens, so they have no cluster key.
    let commands = commands.iter().map(|command| command.replace(" --cluster-key KEY", ""));
    let commands = commands.map(|command| command.replace("--wait 1h", "--wait 90s"));
    commands.map(|command| filled(&command, names)).collect()
}

/// A free address, for commands that need it before the node listens.
fn free(host: Ipv4Addr) -> String {
    let free = TcpListener::bind((host, 0)).and_then(|free| free.local_addr());
    free.expect("there is a free port").to_string()
}

/// The setup of a node that `line` starts. Test settings go in the environment.
fn setup_from_command(line: &str, name: &str, folder: &Path, options: &Options) -> Setup {
    std::fs::create_dir_all(folder).expect("the folder can be made");
    let slots = options.slots.to_string();
    let env = [
        ("QUORATE_NAME", name),
        ("QUORATE_TOKENS", "false"),
        ("QUORATE_LEASE", options.lease),
        ("QUORATE_ELECTION_TIMEOUT", options.election_timeout),
        ("QUORATE_SLOTS", &slots),
    ];
    Setup {
        name: name.to_owned(),
        role: Role::RawArgs,
        folder: folder.to_owned(),
        home: folder.join("data"),
        namespace: None,
        mounts: Vec::new(),
        flags: line.split_whitespace().skip(1).map(str::to_owned).collect(),
        env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        listen: (Ipv4Addr::LOCALHOST, 0).into(),
    }
}

impl Cluster {
    /// Runs a command against the running nodes.
    pub(crate) fn try_cli(&self, line: &str) -> Output {
        let nodes = self.serving().into_iter().map(|node| self.nodes[node].address().to_string());
        let mut command = Command::new(quorate_test_support::environment::binary());
        isolate(&mut command, self.folder());
        // There is no terminal for a confirmation prompt.
        command.args(line.split_whitespace().skip(1)).arg("--yes");
        command.env("QUORATE_ADDR", nodes.collect::<Vec<_>>().join(","));
        command.output().expect("quorate runs")
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub(crate) fn run_cli(&self, line: &str) -> String {
        let ran = self.try_cli(line);
        assert!(ran.status.success(), "{line}: {}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }

    /// Adds a voter by following a runbook, which may first remove the node `removed`.
    #[track_caller]
    pub(crate) fn add_voter(&mut self, name: &str, title: &str, own: &str, removed: &str) {
        let (folder, options) = (self.folder().join(name), Options::with_short_lease());
        let home = folder.join("data").display().to_string();
        let other = self.nodes[0].address().to_string();
        let names = [
            ("DIR", &*home),
            ("EMPTY", &*home),
            ("OWN:PORT", own),
            ("HOST:PORT", &*other),
            ("ID", removed),
        ];
        for line in runbook(title, &names) {
            if line.starts_with("quorate server ") {
                let node = Process::start(setup_from_command(&line, name, &folder, &options));
                self.client.add_address(node.address());
                self.nodes.push(node);
            } else {
                self.run_cli(&line);
            }
        }
        self.await_voters(self.nodes.len());
        assert!(self.run_cli("quorate cluster members").contains(own));
    }

    /// The node id that CLI commands take.
    #[track_caller]
    fn id(&self, node: usize) -> String {
        self.view(node).expect("the node answers")["node"].to_string()
    }
}

/// Grows from one node to five, shrinks to three, then replaces a dead node and a lost disk.
#[test]
fn runbooks_add_remove_and_replace_nodes_under_load() {
    let mut cluster = Cluster::start(1, &Options::with_short_lease());
    let mut runs = vec![cluster.client.submit(LONG_THEN_NEXT)];
    cluster.await_start(&runs[0], "long");
    for name in ["second", "third", "fourth", "fifth"] {
        runs.extend((0..3).map(|_| cluster.client.submit(&chain(6, 20))));
        cluster.add_voter(name, "Add a node", &free(own_address()), "");
    }
    for left in [4, 3] {
        runs.extend((0..3).map(|_| cluster.client.submit(&chain(6, 20))));
        // The leader can be removed like any other node.
        let leader = cluster.await_leader();
        let id = cluster.id(leader);
        runbook("Remove a node", &[("ID", &id)])
            .iter()
            .for_each(|line| drop(cluster.run_cli(line)));
        assert!(cluster.nodes[leader].exited(SOON).is_some(), "node {id} stops by itself");
        drop(cluster.nodes.remove(leader));
        cluster.await_voters(left);
    }
    runs.extend((0..3).map(|_| cluster.client.submit(&chain(6, 20))));
    let dead = (cluster.await_leader() + 1) % 3;
    let id = cluster.id(dead);
    let mut dead = cluster.nodes.remove(dead);
    dead.power_off();
    cluster.add_voter("sixth", "Replace a node", &dead.address().to_string(), &id);
    let mut wiped = cluster.nodes.remove(1);
    wiped.power_off();
    cluster.add_voter("seventh", "Replace a lost disk", &wiped.address().to_string(), "");

    cluster.ledger.release("go");
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    assert_history_valid(&cluster, vec![]);
}

/// Moves every node in turn. The last one advertises a host name instead of its listen address.
#[test]
fn runbook_changes_node_addresses_without_restarting_tasks() {
    let options = Options::default();
    let mut cluster = Cluster::start(3, &options);
    let mut runs: Vec<_> = (0..6).map(|_| cluster.client.submit(LONG_THEN_NEXT)).collect();
    runs.iter().for_each(|run| cluster.await_start(run, "long"));
    for node in 0..3 {
        runs.extend((0..3).map(|_| cluster.client.submit(&chain(6, 20))));
        let status = cluster.nodes[node].terminate();
        assert!(status.success(), "{status}");
        let Setup { name, folder, home, .. } = cluster.nodes[node].setup.clone();
        let own = free(if node == 2 { Ipv4Addr::LOCALHOST } else { own_address() });
        let known = own.replace("127.0.0.1", "localhost");
        let home = home.display().to_string();
        let lines = runbook("Change node addresses", &[("DIR", &home), ("OWN:PORT", &own)]);
        let [start, check] = &lines[..] else { panic!("expected a start and a check: {lines:?}") };
        let start = format!("{start} --advertise {known}");
        cluster.nodes[node].setup = setup_from_command(&start, &name, &folder, &options);
        cluster.nodes[node].restart();
        cluster.client.add_address(cluster.nodes[node].address());
        until(SOON, "the other nodes know the new address", || {
            cluster.run_cli(check).contains(&known).then_some(())
        });
        cluster.await_voters(3);
    }
    cluster.ledger.release("go");
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    for run in cluster.runs() {
        assert!(run.tasks.values().all(|task| task.attempts.len() == 1), "{run:?}");
    }
    assert_history_valid(&cluster, vec![]);
}
