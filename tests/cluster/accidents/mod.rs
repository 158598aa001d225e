//! Accidents after which every process still answers: slow name servers, half-dead machines,
//! restores and copied disks. Each cluster has TLS, the default lease and standalone workers.

mod copies;
mod half_dead;
mod interrupted;
mod names;
mod relay;
mod restores;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::harness::node::{Process, Role, Setup};
use crate::harness::{Cluster, Options, SOON, until};
use crate::judge::Mark;

/// The leader's wait for a silent worker, and a margin.
const LEASE_AND_MORE: Duration = Duration::from_secs(14);

/// A task that works until the test releases `go`.
const LONG: &str = "
  - id: long
    run: . \"$PROOF/ledger.sh\"; began; work_until go; ended
";

fn options() -> Options {
    Options { lease: "10s", workers: false, ..Options::default() }
}

/// Starts `count` servers. `adjust` gets the position and the setup of each.
fn start(count: usize, mut adjust: impl FnMut(usize, &mut Setup)) -> Cluster {
    let mut cluster = Cluster::start(0, &options());
    let key = cluster.folder().join("cluster.key");
    fs::write(&key, "the key of a test cluster\n").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    for position in 0..count {
        let mut setup = cluster.setup(position, &options());
        setup.flags.extend(["--tls", "--cluster-key", key.to_str().unwrap()].map(str::to_owned));
        adjust(position, &mut setup);
        let node = Process::start(setup);
        cluster.client.add_address(node.address());
        cluster.nodes.push(node);
    }
    cluster.await_voters(count);
    cluster
}

impl Cluster {
    /// Starts a worker that knows the advertised addresses, and waits for one more live worker.
    fn add_worker(&mut self, name: &str, adjust: impl FnOnce(&mut Setup)) {
        let key = self.folder().join("cluster.key").display().to_string();
        let mut flags = ["--slots", "4", "--cluster-key", &key].map(str::to_owned).to_vec();
        flags.extend(self.advertised().into_iter().flat_map(|it| ["--server".to_owned(), it]));
        let mut setup = self.place(name.to_owned(), Role::Worker, flags, None, 0);
        adjust(&mut setup);
        self.workers.push(Process::start(setup));
        until(SOON, &format!("{name} is registered"), || self.live_worker(name).map(drop));
    }

    fn advertised(&self) -> Vec<String> {
        let members = self.client.get("/v1/cluster/members");
        let members = members["items"].as_array().unwrap().iter();
        members.map(|member| member["address"].as_str().unwrap().to_owned()).collect()
    }

    fn live_worker(&self, name: &str) -> Option<Value> {
        let mut workers = self.client.list("/v1/workers").into_iter();
        workers.find(|worker| worker["name"] == name && worker["state"] == "live")
    }

    /// Runs a command, and returns whether it succeeded, and all that it printed.
    fn operate(&self, line: &str) -> (bool, String) {
        let ran = self.try_cli(&format!("quorate {line}"));
        let text = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
        (ran.status.success(), text)
    }

    #[track_caller]
    fn must(&self, line: &str) -> String {
        let (is_done, text) = self.operate(line);
        assert!(is_done, "{line}: {text}");
        text
    }

    fn health(&self) -> (bool, String) {
        self.operate(&format!("cluster health --ca-cert {}/ca.pem", self.home(0)))
    }

    /// Waits until `cluster health` fails with `problem`, and returns its output.
    #[track_caller]
    fn await_problem(&self, problem: &str) -> String {
        until(SOON, &format!("health reports: {problem}"), || {
            let (is_healthy, text) = self.health();
            (!is_healthy && text.contains(problem)).then_some(text)
        })
    }

    fn home(&self, node: usize) -> String {
        self.nodes[node].setup.home.display().to_string()
    }

    /// Ends the task of [`LONG`], and asserts that one process did all its work.
    #[track_caller]
    fn finish_undisturbed(&self, run: &str) {
        self.ledger.release("go");
        assert_eq!(self.client.await_end(run), "succeeded");
        let counts = [Mark::Began, Mark::Ended].map(|mark| self.ledger.count(mark, run, "long"));
        assert_eq!(counts, [1, 1], "{}", self.client.explain(run));
    }
}

/// Copies the folder of a frozen or stopped process.
fn copy_folder(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    assert!(copy.args(["-a", "--sparse=always"]).args([from, to]).status().unwrap().success());
}

/// Returns whether a process can have files of its own in place of the machine's. Skips otherwise.
fn can_mount() -> bool {
    let mut unshare = Command::new("unshare");
    let can = unshare.args(["--mount", "true"]).output().is_ok_and(|ran| ran.status.success());
    if !can {
        crate::harness::skip("a mount namespace needs root");
    }
    can
}
