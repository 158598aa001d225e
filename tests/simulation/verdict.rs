//! Runs one seed: injects faults, heals them, and checks that the cluster makes progress.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_model::{RunId, State, Task};
use quorate_raft::platform;
use tracing::subscriber::DefaultGuard;

use crate::accidents::Accident;
use crate::cluster::{Cluster, SIZES, saved_members};
use crate::faults::Nemesis;
use crate::hardware::Hardware;
use crate::invariants::Invariants;
use crate::machines::Machines;
use crate::rng::Rng;
use crate::trace::Trace;
use crate::{availability, background, wipes};

/// The length of the fault phase, in milliseconds.
const FAULT_PHASE_MS: std::ops::RangeInclusive<u64> = 10_000..=40_000;

/// The share of workers whose clock drifts too much during the faults.
const FAULTY_CLOCKS_PERCENT: u64 = 20;

/// The longest allowed time without progress after healing. It exceeds the sum of the longest task,
/// retry delay and lease.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The longest delay before a take-over, or before a driver asks its engine again.
const JOB_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The time allowed for the last operator action. It exceeds the timeout of such an action.
const ORDERS_MAX: Duration = Duration::from_secs(10);

/// How long a healed cluster may be without a leader.
const LEADER_MAX: Duration = Duration::from_secs(15);

/// The result of a seed.
#[derive(Debug)]
pub(super) struct Verdict {
    /// The violated property, if any.
    pub(super) violation: Option<String>,
    /// The hash of the trace, which depends only on the seed.
    pub(super) hash: u64,
    pub(super) lines: u64,
    pub(super) simulated: Duration,
    pub(super) took: Duration,
    pub(super) counts: BTreeMap<&'static str, u64>,
}

/// Runs a seed in the empty directory `dir`.
pub(super) fn judge(seed: u64, dir: &Path) -> Verdict {
    let begun = Instant::now();
    let mut rng = Rng::new(seed);
    let hardware = Hardware::draw(&mut rng);
    let steady = judge_availability(&hardware, &dir.join("availability"), &mut rng);
    if steady.violation.is_some() {
        return steady;
    }
    // Consecutive seeds have different accidents, so that a few seeds cover them all.
    let accident = Accident::ALL[usize::try_from(seed).unwrap() % Accident::ALL.len()];
    let unlucky = judge_accident(accident, &hardware, &dir.join("accident"), &mut Rng::new(!seed));
    if unlucky.violation.is_some() {
        return unlucky;
    }
    let (machines, trace, _guard) = start(&dir.join("faults"), &mut rng);
    // A short lease makes faults end more leases, but it must outlast a commit.
    let lease = (rng.ms(1_500..=6_000) + hardware.slowness()).min(availability::LEASE);
    let mut cluster =
        Cluster::new(machines, &hardware, (&SIZES, lease), FAULTY_CLOCKS_PERCENT, &mut rng);
    let slowness = hardware.slowness();
    let mut run = Run { invariants: Invariants::default(), nemesis: None, slowness };
    let outcome = run.go(&mut cluster, &mut rng);
    let (hash, lines) = trace.hash();
    let mut counts = trace.counts();
    let submissions = cluster.oracle.counts();
    counts.extend(cluster.servers.steered());
    counts.insert(accident.name(), 1);
    counts.extend([
        ("terms", run.invariants.terms() as u64),
        ("instants decided", run.invariants.instants()),
        ("processes", cluster.processes.begun()),
        ("jobs", cluster.servers.engine.started()),
        ("acknowledged", submissions.acknowledged),
        ("unknown", submissions.unknown),
        ("failed for certain", submissions.refused),
        ("repeats answered", submissions.replayed),
        ("cancels", submissions.cancels),
    ]);
    Verdict {
        violation: outcome.err().map(|what| describe(&what, &cluster, &hardware)),
        hash: hash ^ steady.hash ^ unlucky.hash,
        lines: lines + steady.lines + unlucky.lines,
        simulated: cluster.sim.elapsed() + steady.simulated + unlucky.simulated,
        took: begun.elapsed(),
        counts,
    }
}

fn judge_availability(hardware: &Hardware, dir: &Path, rng: &mut Rng) -> Verdict {
    judge_with_defaults(hardware, (&SIZES, availability::LEASE), dir, rng, |cluster, trace, rng| {
        availability::check(cluster, hardware, trace, rng)
    })
}

fn judge_accident(accident: Accident, hardware: &Hardware, dir: &Path, rng: &mut Rng) -> Verdict {
    let setup = (accident.sizes(), accident.lease(hardware));
    judge_with_defaults(hardware, setup, dir, rng, |cluster, trace, rng| {
        let outcome = accident.check(cluster, hardware, trace, rng);
        outcome.map_err(|what| format!("{}: {what}", accident.name()))
    })
}

/// Runs `check` on a cluster of one of these sizes and with this lease. Other settings are defaults.
fn judge_with_defaults(
    hardware: &Hardware,
    setup: (&[u64], Duration),
    dir: &Path,
    rng: &mut Rng,
    check: impl FnOnce(&mut Cluster, &Trace, &mut Rng) -> Result<(), String>,
) -> Verdict {
    let begun = Instant::now();
    let (machines, trace, _guard) = start(dir, rng);
    let mut cluster = Cluster::new(machines, hardware, setup, 0, rng);
    let outcome = check(&mut cluster, &trace, rng);
    let (hash, lines) = trace.hash();
    Verdict {
        violation: outcome.err().map(|what| describe(&what, &cluster, hardware)),
        hash,
        lines,
        simulated: cluster.sim.elapsed(),
        took: begun.elapsed(),
        counts: BTreeMap::new(),
    }
}

/// Creates the machines of a cluster, with their files in the new directory `dir`.
fn start(dir: &Path, rng: &mut Rng) -> (Machines, Trace, DefaultGuard) {
    std::fs::create_dir(dir).expect("the parent is there");
    std::env::set_current_dir(dir).expect("the directory is there");
    let machines = Machines::new(rng.roll());
    let (trace, guard) = Trace::start(&machines);
    platform::simulate(Rc::new(machines.clone()));
    (machines, trace, guard)
}

fn describe(violation: &str, cluster: &Cluster, hardware: &Hardware) -> String {
    let servers = cluster.servers.names.len();
    format!("{violation} (at {:?}, with {servers} servers on {hardware:?})", cluster.sim.elapsed())
}

struct Run {
    invariants: Invariants,
    nemesis: Option<Nemesis>,
    /// The delay that the hardware adds to each step of a recovery.
    slowness: Duration,
}

impl Run {
    fn go(&mut self, cluster: &mut Cluster, rng: &mut Rng) -> Result<(), String> {
        let end = cluster.sim.elapsed() + rng.ms(FAULT_PHASE_MS);
        let begin = rng.ms(0..=4_000);
        self.nemesis = Some(Nemesis::new(Rng::new(rng.roll()), begin, &cluster.servers.names));
        while cluster.sim.elapsed() < end {
            self.step(cluster)?;
        }
        cluster.servers.close();
        cluster.servers.engine.heal();
        let mut nemesis = self.nemesis.take().expect("it was set above");
        nemesis.heal(cluster);
        self.wait(cluster, ORDERS_MAX, "the end of the last operator action", |cluster| {
            cluster.servers.are_left_alone()
        })?;
        // Heal again, because an operator action in progress may have stopped or removed a node.
        nemesis.heal(cluster);
        tracing::info!("all faults are healed");
        self.wait(cluster, LEADER_MAX, "a leader", |cluster| cluster.servers.leader().is_some())?;
        if nemesis.has_wipes() {
            let what = "the running nodes to be the only members, and all voters";
            self.wait(cluster, STALL_MAX, what, wipes::are_repaired)?;
        }
        let committed = self.invariants.last_applied();
        self.wait(cluster, STALL_MAX, "every committed entry on every node", |cluster| {
            cluster.servers.members().iter().all(|node| node.applied().borrow().0 >= committed)
        })?;
        self.wait(cluster, STALL_MAX, "every run on every node", |cluster| {
            let (runs, nodes) = (cluster.oracle.acknowledged(), cluster.servers.members());
            nodes.iter().all(|node| runs.iter().all(|&run| has_run(node, run)))
        })?;
        let due = cluster.machines.true_time();
        self.wait(cluster, STALL_MAX, "a decision for every scheduled time", |cluster| {
            let nodes = cluster.servers.members();
            // A cluster that has followed wrong clocks accepts their correction only after minutes.
            cluster.machines.any_follows_past()
                || nodes
                    .iter()
                    .any(|node| node.with_state(|state| background::is_up_to(state, due)))
        })?;
        // Until then, that worker depends on the servers that it happens to know.
        self.wait(cluster, STALL_MAX, "the first worker to know every member", knows_members)?;
        nemesis.inject_permanent_faults(cluster);
        let mut left = cluster.oracle.acknowledged();
        while !left.is_empty() {
            let begun = |it: &Cluster| it.processes.begun() + it.servers.engine.started();
            let before = (left.len(), begun(cluster));
            let what = format!("the end of one of {} runs", left.len());
            self.wait(cluster, STALL_MAX + longest_backoff(cluster), &what, |cluster| {
                let nodes = cluster.servers.nodes();
                let ended = |&run: &RunId| nodes.values().any(|node| has_ended(node, run));
                left.retain(|run| !ended(run));
                (left.len(), begun(cluster)) != before
            })
            .map_err(|error| format!("{error}\n{}", running_attempts(cluster)))?;
        }
        Ok(())
    }

    fn step(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.step();
        if let Some(nemesis) = &mut self.nemesis {
            nemesis.step(cluster);
        }
        self.invariants.check(cluster)
    }

    fn wait(
        &mut self,
        cluster: &mut Cluster,
        timeout: Duration,
        what: &str,
        mut condition: impl FnMut(&Cluster) -> bool,
    ) -> Result<(), String> {
        let timeout = timeout + 2 * self.slowness;
        let deadline = cluster.sim.elapsed() + timeout;
        let mut ticks: u64 = 0;
        while !ticks.is_multiple_of(50) || !condition(cluster) {
            if cluster.sim.elapsed() > deadline {
                return Err(format!("timed out after {timeout:?} waiting for {what}"));
            }
            self.step(cluster)?;
            ticks += 1;
        }
        Ok(())
    }
}

/// Whether the first worker has saved the address of each of the leader's members.
fn knows_members(cluster: &Cluster) -> bool {
    let known = saved_members(&cluster.worker_names[0]);
    let leader = cluster.servers.leader().and_then(|name| cluster.servers.nodes().remove(&name));
    leader.is_some_and(|leader| {
        leader.status().members.into_iter().all(|member| known.contains(&member.address))
    })
}

/// Lists the running attempts, to explain a stall.
fn running_attempts(cluster: &Cluster) -> String {
    let list = |state: &State| {
        let tasks =
            state.runs().iter().flat_map(|(id, run)| run.tasks.iter().map(move |it| (id, it)));
        let lines =
            tasks.filter_map(|(id, task)| Some(format!("{id}: {:?}\n", task.running_attempt()?)));
        lines.collect::<String>()
    };
    let leader = cluster.servers.leader().and_then(|name| cluster.servers.nodes().remove(&name));
    leader.map(|node| node.with_state(list)).unwrap_or_default()
}

/// Returns the extra time that a remote job may need, if there is one.
fn longest_backoff(cluster: &Cluster) -> Duration {
    let has_job = |task: &Task| task.running_attempt().is_some_and(|attempt| attempt.job.is_some());
    let has_jobs =
        |state: &State| state.runs().iter().any(|(_, run)| run.tasks.iter().any(has_job));
    let has_any = cluster.servers.nodes().values().any(|node| node.with_state(has_jobs));
    if has_any { JOB_BACKOFF_MAX } else { Duration::ZERO }
}

fn has_run(node: &quorate_raft::Node, run: RunId) -> bool {
    node.with_state(|state| state.runs().contains_key(&run)) || has_ended(node, run)
}

fn has_ended(node: &quorate_raft::Node, run: RunId) -> bool {
    let live = node.with_state(|state| state.runs().get(&run).map(|run| run.has_ended()));
    live.unwrap_or_else(|| node.history().get(run).is_ok_and(|found| found.is_some()))
}
