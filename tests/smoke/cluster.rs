//! Three servers and standalone workers, and a ledger that their tasks write.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::sync::Arc;

use quorate_test_support::http::{Request, Response};
use quorate_test_support::ports;
use serde_json::Value;

use crate::network::Network;
use crate::user::{Running, User, until};

/// The first task writes its attempt's number to `beats` until `hold` is deleted.
const WORKFLOW: &str = r#"
name: chain
tasks:
  - id: long
    retry: 1
    run: |
      echo "long $QUORATE_ATTEMPT" >> FOLDER/ledger
      while echo "$QUORATE_ATTEMPT" >> FOLDER/beats && [ -e FOLDER/hold ]; do sleep 0.1; done
  - id: next
    needs: long
    run: echo "next $QUORATE_ATTEMPT" >> FOLDER/ledger
"#;

pub(crate) struct Node {
    pub(crate) address: SocketAddr,
    line: String,
    /// Dropping it sends SIGKILL.
    pub(crate) process: Option<Running>,
}

pub(crate) struct Cluster {
    pub(crate) workers: Vec<Running>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Arc<Network>,
    pub(crate) user: User,
}

impl Cluster {
    /// Starts the cluster with one worker, and a run whose first task waits for [`Self::finish`].
    pub(crate) fn with_running_task(lease: &str) -> Self {
        let (workers, nodes, network) = Default::default();
        let mut cluster = Self { workers, nodes, network, user: User::new() };
        (0..3).for_each(|node| cluster.add_node(node, lease));
        cluster.user.address = format!("http://{}", cluster.nodes[0].address);
        cluster.add_worker();
        for name in ["hold", "ledger", "beats"] {
            cluster.user.file(name, "");
        }
        let text = WORKFLOW.replace("FOLDER/", &cluster.path(""));
        let file = cluster.user.file("chain.yaml", &text);
        cluster.user.run(&format!("quorate submit {file}")).exits(0);
        until("the task runs", || (!cluster.lines("beats").is_empty()).then_some(()));
        cluster
    }

    fn add_node(&mut self, node: usize, lease: &str) {
        let address = ports::reserve(Ipv4Addr::LOCALHOST);
        let (relay, folder) =
            (self.network.relay(node, address), self.path(&format!("node{node}")));
        let join = self.nodes.first().map(|first| format!(" --join {}", first.address));
        let line = format!(
            "quorate server --no-tokens --no-worker --lease {lease} --listen {address} \
             --advertise {relay} --data {folder}{}",
            join.unwrap_or_default()
        );
        self.nodes.push(Node { address, line, process: None });
        self.restart(node);
        until("the node is a voter", || {
            let view = self.get(node, "/v1/cluster")?;
            let voters = view["members"].as_array()?.iter().filter(|it| it["voter"] == true);
            (voters.count() == node + 1).then_some(())
        });
    }

    pub(crate) fn restart(&mut self, node: usize) {
        Arc::clone(&self.network).attach(node, || {
            let process = self.spawn(&self.nodes[node].line);
            self.nodes[node].process.insert(process).child.id()
        });
    }

    pub(crate) fn add_worker(&mut self) {
        let name = format!("worker{}", self.workers.len());
        let (server, folder) = (self.nodes[0].address, self.path(&name));
        let line = format!("quorate worker --server {server} --name {name} --data {folder}");
        self.workers.push(self.spawn(&line));
    }

    fn spawn(&self, line: &str) -> Running {
        let mut command = self.user.command(line);
        // Keep workers away from the machine's container engines.
        command.env("QUORATE_KINDS", "none").stdin(Stdio::null()).stdout(Stdio::null());
        Running { child: command.stderr(self.user.log.stream()).spawn().unwrap(), streams: None }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.user.home.path().display())
    }

    pub(crate) fn lines(&self, name: &str) -> Vec<String> {
        fs::read_to_string(self.path(name)).unwrap().lines().map(str::to_owned).collect()
    }

    pub(crate) fn get(&self, node: usize, path: &str) -> Option<Value> {
        let response = Request::get(path).send(self.nodes[node].address).ok();
        response.filter(Response::is_ok).map(|response| response.json())
    }

    /// Waits until a node other than `old` calls itself the leader.
    pub(crate) fn await_leader(&self, old: Option<usize>) -> usize {
        let leads =
            |node| self.get(node, "/v1/cluster").is_some_and(|it| it["leader"] == it["node"]);
        until("a leader is elected", || (0..3).find(|&node| Some(node) != old && leads(node)))
    }

    /// Lets the first task end, and waits until `node` reports that the run has succeeded.
    pub(crate) fn finish(&self, node: usize) {
        fs::remove_file(self.path("hold")).unwrap();
        self.await_success(node);
    }

    pub(crate) fn await_success(&self, node: usize) {
        until("the run succeeds", || {
            self.get(node, "/v1/runs").filter(|runs| runs["items"][0]["state"] == "succeeded")
        });
    }
}
