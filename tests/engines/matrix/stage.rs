//! The servers and workers of one strike.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use quorate_raft::codec::{FrameReader, Hello, MAGIC, Service};
use quorate_test_support::environment::binary;
use quorate_test_support::http::Request;
use quorate_test_support::ports;
use serde_json::{Value, json};

use super::relay::{Flow, Relay};
use super::table::System;
use crate::harness::{Rig, Worker};
use crate::user::{Server, User};

/// The workers get no renewal while the last cells move to their gates, so the lease must allow for
/// that on a loaded machine.
pub(super) const LEASE: Duration = Duration::from_secs(20);

/// The folder for the records of failed cells.
pub(super) fn evidence() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("matrix")
}

pub(super) struct Stage {
    /// The workers that a fault strikes.
    pub(super) victims: Vec<Worker>,
    spares: Vec<Worker>,
    /// The only way from the victims to the leader.
    pub(super) link: Relay,
    pub(super) followers: Vec<Server>,
    /// The leader's address comes first.
    addresses: Vec<SocketAddr>,
    pub(super) rig: Rig,
}

/// The followers use the link too, and would replace a leader that they could not reach.
fn is_from_follower(client: &TcpStream) -> bool {
    let (mut first, begun) = ([0; 256], Instant::now());
    // The frame can arrive later than the bytes before it.
    while begun.elapsed() < LEASE {
        let length = client.peek(&mut first).unwrap_or(0);
        let Some(frame) = first[..length].strip_prefix(&MAGIC) else { break };
        if let Some(Ok(Some(hello))) = FrameReader::new(frame).next::<Hello>().now_or_never() {
            return matches!(hello.service, Service::Raft | Service::Forward);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    false
}

fn start_node(user: &mut User, addresses: &[SocketAddr], link: &Relay, node: usize) -> Server {
    let (name, lease) = (format!("node{node}"), format!("{LEASE:?}"));
    let mut command = user.program(binary());
    command.args(["server", "--no-tokens", "--no-worker", "--name", &name, "--lease", &lease]);
    command.args(["--listen", &addresses[node].to_string()]);
    command.arg("--data").arg(user.home.path().join(name));
    if node == 0 {
        // The victims learn this address, so it must not lead around their link.
        command.args(["--advertise", &link.address.to_string()]);
    } else {
        // The first node must stay the leader, for the same reason.
        command.args(["--join", &addresses[0].to_string(), "--election-timeout", "4s"]);
    }
    let server = Server::of(user, &mut command);
    user.address = format!("http://{}", addresses[0]);
    server
}

impl Stage {
    pub(super) fn start(nodes: usize) -> Self {
        let addresses = Vec::from_iter((0..nodes).map(|_| ports::reserve(Ipv4Addr::LOCALHOST)));
        let link = Relay::sparing(addresses[0], Flow::Open, is_from_follower);
        let rig = Rig::with_server(|user| start_node(user, &addresses, &link, 0));
        let (victims, spares, followers) = (Vec::new(), Vec::new(), Vec::new());
        let mut stage = Self { victims, spares, link, followers, addresses, rig };
        stage.start_followers();
        stage
    }

    pub(super) fn start_followers(&mut self) {
        for node in 1..self.addresses.len() {
            self.followers.push(start_node(&mut self.rig.user, &self.addresses, &self.link, node));
        }
        self.rig.until("all nodes vote", || {
            let cluster = self.get("/v1/cluster");
            let voters = cluster["members"].as_array()?.iter().filter(|it| it["voter"] == true);
            (voters.count() == self.addresses.len()).then_some(())
        });
    }

    pub(super) fn start_leader(&mut self) {
        self.rig.server = start_node(&mut self.rig.user, &self.addresses, &self.link, 0);
    }

    pub(super) fn add_victim(&mut self, system: System, flags: &str) {
        let direct = std::mem::replace(&mut self.rig.user.address, self.link.address.to_string());
        self.victims.push(self.worker("victim", system, flags));
        self.rig.user.address = direct;
    }

    pub(super) fn add_spare(&mut self, system: System, flags: &str) {
        self.spares.push(self.worker("spare", system, flags));
    }

    fn worker(&self, role: &str, system: System, flags: &str) -> Worker {
        let flags = format!("--slots 64 --http-allow 127.0.0.1 --group {system:?} {flags}");
        self.rig.worker(&format!("{role}-{system:?}"), &Vec::from_iter(flags.split(' ')), &[])
    }

    /// Counts the victims that hold a lease, according to the leader.
    pub(super) fn live_victims(&self) -> usize {
        let is_victim = |it: &&Value| it["name"].as_str().unwrap().starts_with("victim");
        self.list("workers").iter().filter(is_victim).filter(|it| it["state"] == "live").count()
    }

    /// Stops the workers together with their keepers and tasks.
    pub(super) fn stop_workers(&mut self) {
        self.victims.iter().chain(&self.spares).for_each(|worker| worker.signal("INT"));
        for worker in self.victims.iter_mut().chain(&mut self.spares) {
            worker.await_exit(&self.rig);
        }
    }

    /// Returns `None` unless the request succeeds.
    pub(super) fn try_get(&self, path: &str) -> Option<Value> {
        let response = Request::get(path).send(self.addresses[0]).ok()?;
        response.is_ok().then(|| response.json())
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.rig.until(&format!("{path} can be read"), || self.try_get(path))
    }

    pub(super) fn list(&self, resource: &str) -> Vec<Value> {
        let mut page = self.get(&format!("/v1/{resource}?limit=1000"));
        serde_json::from_value(page["items"].take()).unwrap()
    }

    /// Returns whether the request succeeded.
    pub(super) fn post(&self, path: &str) -> bool {
        Request::post(path).json(&json!({})).send(self.addresses[0]).is_ok_and(|it| it.is_ok())
    }
}
