//! The rule that a cluster with a quorum keeps working on any hardware that a seed can draw.
//!
//! The cluster has the default settings, and each worker is given one address. The only fault is
//! the loss of one server at a time: the leader or any other, with or without a reset. At the end, a
//! cluster of distant nodes must also notice the death of a worker.

use std::time::Duration;

use quorate_model::State;

use crate::cluster::Cluster;
use crate::hardware::Hardware;
use crate::invariants::Invariants;
use crate::rng::Rng;
use crate::trace::Trace;

/// The default of `--lease`.
pub(super) const LEASE: Duration = Duration::from_secs(10);

/// The longest time without a commit on fast machines. A schedule commits once a second.
pub(super) const STALL_MAX: Duration = Duration::from_secs(2);

/// The round trip at which a confirmation of the quorum takes longer than a short stall.
const DISTANT: Duration = Duration::from_millis(200);

/// A leader's wait for a silent worker: the lease and both margins.
const LOST_AFTER: Duration = Duration::from_millis(12_100);

/// The largest error of the log's time.
const TIME_ERROR_MAX: Duration = Duration::from_secs(2);

/// How long the cluster may take to form.
pub(super) const FORMATION_MAX: Duration = Duration::from_secs(120);

/// The ticks between two checks. The fault phase checks the invariants at every tick.
const STEPS_PER_CHECK: u32 = 10;

/// The events that show a task, or an idle worker's lease, ending early.
pub(super) const LOSSES: [&str; 4] =
    ["lease kills", "leases outlived", "expiries", "registrations"];

/// Runs the cluster through the loss of two servers, one after the other.
pub(super) fn check(
    cluster: &mut Cluster,
    hardware: &Hardware,
    trace: &Trace,
    rng: &mut Rng,
) -> Result<(), String> {
    let mut invariants = Invariants::default();
    while !is_formed(cluster) {
        if cluster.sim.elapsed() > FORMATION_MAX {
            return Err("the cluster did not form".to_owned());
        }
        (0..STEPS_PER_CHECK).for_each(|_| cluster.step());
        invariants.check(cluster)?;
    }
    let stall_max = STALL_MAX + hardware.slowness();
    let mut watch = Watch { invariants, stall_max, committed: (0, cluster.sim.elapsed()) };
    let losses = || LOSSES.map(|event| trace.counts().get(event).copied().unwrap_or_default());
    let before = losses();
    watch.run(cluster, rng.ms(1_000..=4_000))?;
    let rounds = if cluster.servers.names.len() > 1 { 2 } else { 0 };
    for round in 0..rounds {
        let is_last = round + 1 == rounds;
        let names = cluster.servers.names.clone();
        let leader = cluster.servers.leader().filter(|_| round == 0 || rng.percent(70));
        let lost = leader.unwrap_or_else(|| names[rng.index(names.len())].clone());
        let others: Vec<_> = cluster.hosts().into_iter().filter(|host| *host != lost).collect();
        let is_silent = rng.percent(50);
        tracing::info!(lost, is_silent, "a server is lost");
        for other in others.iter().filter(|_| is_silent) {
            cluster.sim.partition(lost.as_str(), other.as_str());
        }
        if !is_silent {
            cluster.crash(&lost, true);
        }
        // Only the last loss is watched for a whole lease, which covers the first one too.
        watch.run(cluster, if is_last { LEASE + STALL_MAX } else { stall_max })?;
        if is_last {
            break;
        }
        cluster.crash(&lost, true);
        others.iter().for_each(|other| cluster.sim.repair(lost.as_str(), other.as_str()));
        cluster.start(&lost);
        watch.run(cluster, stall_max)?;
    }
    if losses() != before {
        return Err(format!(
            "a healthy worker lost its lease: {LOSSES:?} went from {before:?} to {:?}",
            losses()
        ));
    }
    // The fault phase covers near nodes, but allows too much time to see a delay.
    if hardware.round_trip >= DISTANT { watch.lose_worker(cluster) } else { Ok(()) }
}

/// Whether every server votes, every worker has a lease, and the schedule exists.
pub(super) fn is_formed(cluster: &Cluster) -> bool {
    let leader = cluster.servers.leader().and_then(|name| cluster.servers.nodes().remove(&name));
    cluster.servers.are_all_voters()
        && leader.is_some_and(|node| {
            node.with_state(|state| {
                let live = state.workers().values().filter(|worker| worker.is_live());
                live.count() == cluster.worker_names.len() && !state.workflows().is_empty()
            })
        })
}

struct Watch {
    invariants: Invariants,
    stall_max: Duration,
    /// The last committed entry, and when it was seen.
    committed: (u64, Duration),
}

impl Watch {
    fn run(&mut self, cluster: &mut Cluster, time: Duration) -> Result<(), String> {
        let end = cluster.sim.elapsed() + time;
        while cluster.sim.elapsed() < end {
            (0..STEPS_PER_CHECK).for_each(|_| cluster.step());
            self.invariants.check(cluster)?;
            let (now, last) = (cluster.sim.elapsed(), self.invariants.last_applied());
            if last > self.committed.0 {
                self.committed = (last, now);
                self.check_time(cluster)?;
            } else if now > self.committed.1 + self.stall_max {
                return Err(format!(
                    "a connected quorum committed nothing for {:?}",
                    self.stall_max
                ));
            }
        }
        Ok(())
    }

    /// Kills a worker and checks that its lease ends in time, unless the leader changes.
    fn lose_worker(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let (name, terms) = (cluster.worker_names[0].clone(), self.invariants.terms());
        let (leader, limit) = (cluster.servers.leader(), LOST_AFTER + self.stall_max);
        cluster.crash(&name, true);
        self.run(cluster, limit)?;
        let is_lost = |state: &State| state.workers().values().any(|worker| !worker.is_live());
        let is_known = cluster.servers.nodes().values().any(|node| node.with_state(is_lost));
        if !is_known && leader.is_some() && self.invariants.terms() == terms {
            return Err(format!("{name} still has its lease {limit:?} after its death"));
        }
        Ok(())
    }

    /// The log's time may lag by a stall, but it must never be ahead.
    fn check_time(&self, cluster: &Cluster) -> Result<(), String> {
        let times =
            cluster.servers.nodes().into_values().map(|node| node.with_state(|it| it.now()));
        let log = Duration::from_millis(times.max().unwrap_or_default().0);
        let now = cluster.machines.true_time();
        if log > now + TIME_ERROR_MAX || log + 2 * self.stall_max < now {
            return Err(format!("the log's time is {log:?}, but the true time is {now:?}"));
        }
        Ok(())
    }
}
