//! Simulates the formation of a cluster with partitions, crashes, wipes and growing DNS answers.
//!
//! No seed may produce two clusters or reuse a node id. Most seeds lose one disk at a time, and
//! must end with one healthy cluster that has every acknowledged write. The other seeds wipe any
//! number of disks, which no cluster survives, so they check only the first two rules.

mod hosts;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use quorate_model::FormatVersion;
use quorate_raft::{Node, platform};
use quorate_test_support::size::short_or_full;
use turmoil::Sim;

use crate::machines::Machines;
use crate::rng::Rng;
use crate::server::PORT;
use crate::trace::Trace;
use hosts::{Host, Hosts};

/// Runs only this seed, in this process.
const SEED: &str = "QUORATE_FORMATION_SEED";

/// The number of seeds to run.
const SEEDS: &str = "QUORATE_FORMATION_SEEDS";

const TEST: &str = "formation::nodes_form_one_cluster_despite_faults";

/// The length of the fault phase.
const FAULT_PHASE: Duration = Duration::from_secs(6);

/// How long healing may take. It exceeds a join request plus the wait for an unlisted candidate.
const HEAL_MAX: Duration = Duration::from_secs(90);

/// A repair that is due at some time.
#[derive(Debug)]
enum Repair {
    Start(String),
    Link(String, String),
}

struct Run {
    sim: Sim<'static>,
    hosts: Hosts,
    names: Vec<String>,
    rng: Rng,
    repairs: Vec<(Duration, Repair)>,
    /// Whether disks are wiped without waiting for the cluster to heal.
    is_reckless: bool,
    has_wiped: bool,
    /// Whether a wiped host changed its address. Its old identity then stays a member.
    has_moved: bool,
}

impl Run {
    fn new(seed: u64, machines: &Machines) -> Self {
        let mut rng = Rng::new(seed);
        let (expect, is_reckless) = (rng.pick(&[3, 3, 3, 5]), rng.percent(25));
        let count = expect + u32::from(rng.percent(25));
        let names: Vec<String> = (1..=count).map(|n| format!("m{n}")).collect();
        // On the slowest network, a handshake takes longer than a vote request may.
        let [fastest, slowest] = rng.pick(&[[1, 5], [1, 20], [10, 15]]).map(Duration::from_millis);
        let mut sim = turmoil::Builder::new()
            .epoch(UNIX_EPOCH)
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(5))
            .simulation_duration(Duration::MAX)
            .min_message_latency(fastest)
            .max_message_latency(slowest)
            .tcp_capacity(1 << 20)
            .enable_tokio_io()
            .build();
        let hosts = Hosts { machines: machines.clone(), expect, facts: Arc::default() };
        platform::simulate(Rc::new(hosts.clone()));
        // With many wipes, a list that is still growing may name no surviving founder.
        let growth_ms = if is_reckless { 0 } else { rng.pick(&[0, 1_500]) };
        let mut repairs = Vec::new();
        for name in &names {
            let lists_from = names.iter().map(|other| (other.clone(), rng.ms(0..=growth_ms)));
            let host = Host { port: PORT, lists_from: lists_from.collect(), ..Host::default() };
            hosts.facts().hosts.insert(name.clone(), host);
            machines.add(name, 0);
            let (hosts, own) = (hosts.clone(), name.clone());
            sim.host(name.clone(), move || {
                hosts.machines.clone().run(own.clone(), hosts.clone().run(own.clone()))
            });
            sim.crash(name.as_str());
            repairs.push((rng.ms(0..=500), Repair::Start(name.clone())));
        }
        Self { sim, hosts, names, rng, repairs, is_reckless, has_wiped: false, has_moved: false }
    }

    fn step(&mut self) {
        let now = self.sim.elapsed();
        for (_, repair) in self.repairs.extract_if(.., |(due, _)| *due <= now) {
            match repair {
                Repair::Start(name) if self.sim.is_host_running(name.as_str()) => {}
                Repair::Start(name) => self.sim.bounce(name),
                Repair::Link(one, other) => {
                    self.sim.release(one.as_str(), other.as_str());
                    self.sim.repair(one, other);
                }
            }
        }
        self.hosts.machines.set_elapsed(now);
        self.sim.step().unwrap();
        let violation = self.hosts.facts().violation.take();
        assert_eq!(violation, None, "at {now:?}");
    }

    /// Formation takes a few round trips, so most faults strike right after a host has progressed.
    fn inject_faults(&mut self) {
        let mut stages = BTreeMap::new();
        while self.sim.elapsed() < FAULT_PHASE {
            self.step();
            for name in self.names.clone() {
                let stage =
                    ["formation", "identity"].map(|file| Path::new(&name).join(file).exists());
                let has_progressed =
                    stages.insert(name.clone(), stage).is_some_and(|was| was < stage);
                let other = has_progressed.then(|| self.any_host());
                if let Some(other) = other.filter(|_| self.rng.percent(60)) {
                    let victim = self.rng.pick(&[&name, &other]);
                    self.fault(victim);
                }
            }
            if self.rng.within(0..=200) == 0 {
                let victim = self.any_host();
                self.fault(&victim);
            }
        }
    }

    fn any_host(&mut self) -> String {
        self.names[self.rng.index(self.names.len())].clone()
    }

    fn fault(&mut self, name: &str) {
        let due = self.sim.elapsed() + self.rng.pick(&[10, 100, 800]) * Duration::from_millis(1);
        let kind = self.rng.pick(&["cut", "hold", "crash", "power", "wipe", "wipe"]);
        tracing::info!(name, kind, "fault");
        if matches!(kind, "cut" | "hold") {
            let others: Vec<&str> = self.names.iter().map(String::as_str).collect();
            for other in self.rng.some(&others).into_iter().filter(|&other| other != name) {
                match kind {
                    "cut" => self.sim.partition(name, other),
                    _ => self.sim.hold(name, other),
                }
                self.repairs.push((due, Repair::Link(name.to_owned(), other.to_owned())));
            }
            return;
        }
        let may_wipe =
            self.is_reckless || !self.has_wiped || (!self.has_moved && self.is_healthy());
        drop(self.hosts.change(name, |host| host.node.take()));
        self.sim.crash(name);
        if kind == "power" {
            self.hosts.machines.cut_power(name);
        } else if kind == "wipe" && may_wipe && Path::new(name).exists() {
            self.wipe(name);
        } else if !self.is_reckless && !self.has_wiped && self.rng.percent(20) {
            tracing::info!(name, "move");
            // A move limits the later faults like a wipe that moves.
            (self.has_wiped, self.has_moved) = (true, true);
            self.hosts.change(name, |host| host.port += 1);
        }
        self.repairs.push((due, Repair::Start(name.to_owned())));
    }

    fn wipe(&mut self, name: &str) {
        let moves = !self.is_reckless && self.rng.percent(20);
        tracing::info!(name, moves, "wipe");
        (self.has_wiped, self.has_moved) = (true, moves);
        self.hosts.machines.replace_disks(name);
        std::fs::remove_dir_all(name).unwrap();
        self.hosts.change(name, |host| {
            host.wipes += 1;
            host.cluster = None;
            host.port += u16::from(moves);
        });
    }

    fn nodes(&self) -> Vec<Node> {
        self.hosts.facts().hosts.values().filter_map(|host| host.node.clone()).collect()
    }

    /// Whether every host runs a voter, and all of them know that and have a leader.
    fn is_healthy(&self) -> bool {
        let nodes = self.nodes();
        let running: BTreeSet<u64> = nodes.iter().map(Node::id).collect();
        running.len() == self.names.len()
            && nodes.iter().map(Node::status).all(|status| {
                let voters = status.members.iter().filter(|member| member.voter);
                running.is_subset(&voters.map(|member| member.id).collect())
                    && status.members.len() <= running.len() + usize::from(self.has_moved)
                    && status.leader.is_some()
                    && !status.members_changing
            })
    }

    fn wait(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = self.sim.elapsed() + HEAL_MAX;
        while !holds(self) {
            assert!(self.sim.elapsed() < deadline, "timed out waiting for {what}");
            (0..20).for_each(|_| self.step());
        }
    }
}

fn run_seed(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    std::env::set_current_dir(dir.path()).unwrap();
    let machines = Machines::new(seed);
    let _trace = Trace::start(&machines);
    let mut run = Run::new(seed, &machines);
    run.inject_faults();
    run.wait("the repairs", |run| run.repairs.is_empty());
    if run.is_reckless {
        let end = run.sim.elapsed() + Duration::from_secs(3);
        return run.wait("late founders", |run| run.sim.elapsed() > end);
    }
    run.wait("one healthy cluster", Run::is_healthy);
    let pools = run.hosts.facts().acknowledged.clone();
    run.wait("every acknowledged write on every node", |run| {
        run.nodes().iter().all(|node| {
            node.cluster_version() == FormatVersion::LATEST
                && node.with_state(|state| pools.iter().all(|it| state.pools().contains_key(it)))
        })
    });
}

#[test]
fn nodes_form_one_cluster_despite_faults() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number(SEED) {
        return run_seed(seed);
    }
    let failure = |seed: u64| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", TEST, "--nocapture"]).env(SEED, seed.to_string());
        let output = command.output().unwrap();
        let has_passed = String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed");
        (!has_passed).then(|| format!("{SEED}={seed}: {}", String::from_utf8_lossy(&output.stderr)))
    };
    let failed: Vec<String> =
        (1..=number(SEEDS).unwrap_or_else(|| short_or_full(4, 24))).filter_map(failure).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
