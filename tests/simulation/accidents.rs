//! Accidents after which every process still answers, and the rules for progress and for overlap.
//!
//! The cluster has the default settings and one run. Its `first` task is short, and two long tasks
//! follow it: one under the lease, and one that continues without a leader. No two attempts of a
//! task may overlap. Except after a restore, no worker may lose its lease either.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::workflow::{Action, Definition, OnMasterLoss, TaskDefinition};
use quorate_model::{Command, Json, Request, RunId, State, TaskId};
use quorate_raft::Node;
use serde_json::json;
use uuid::Uuid;

use crate::availability::{FORMATION_MAX, LEASE, LOSSES, STALL_MAX, is_formed};
use crate::cluster::Cluster;
use crate::hardware::Hardware;
use crate::rng::Rng;
use crate::server::{BACKUP, OperatorAction};
use crate::trace::Trace;

const RUN: RunId = RunId(Uuid::from_u128(1));

/// Possible times of a lookup, in milliseconds. The resolver gives a dead name server 5 s.
const LOOKUP_MS: [u64; 3] = [1_000, 5_000, 60_000];

/// How long a write may be pending before its node counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// With slower fsyncs, the manual asks for this lease to outlast a leader whose port is closed.
const CLOSED_PORT_SYNC_MAX: Duration = Duration::from_millis(300);
const CLOSED_PORT_LEASE: Duration = Duration::from_secs(15);

/// Longer than any simulation.
const ENDLESS: Duration = Duration::from_secs(3_600);

const STEPS_PER_CHECK: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) enum Accident {
    /// Every lookup is slow, and the leader restarts.
    SlowLookups,
    /// The leader can open connections, but accepts none.
    ClosedPort,
    /// The disk of one server, usually the leader, never completes an fsync.
    EndlessFsync,
    /// The servers are replaced by a backup from before the long tasks began.
    Restore,
    /// An image of a busy worker's disk boots as another machine.
    Clone,
}

impl Accident {
    pub(super) const ALL: [Self; 5] =
        [Self::SlowLookups, Self::ClosedPort, Self::EndlessFsync, Self::Restore, Self::Clone];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::SlowLookups => "slow lookups",
            Self::ClosedPort => "closed ports",
            Self::EndlessFsync => "endless fsyncs",
            Self::Restore => "restores",
            Self::Clone => "clones",
        }
    }

    /// Possible numbers of servers.
    pub(super) fn sizes(self) -> &'static [u64] {
        match self {
            Self::SlowLookups | Self::ClosedPort | Self::EndlessFsync => &[3, 3, 5],
            Self::Restore | Self::Clone => &[1, 3],
        }
    }

    pub(super) fn lease(self, hardware: &Hardware) -> Duration {
        let is_slow = matches!(self, Self::ClosedPort) && hardware.sync > CLOSED_PORT_SYNC_MAX;
        if is_slow { CLOSED_PORT_LEASE } else { LEASE }
    }

    pub(super) fn check(
        self,
        cluster: &mut Cluster,
        hardware: &Hardware,
        trace: &Trace,
        rng: &mut Rng,
    ) -> Result<(), String> {
        cluster.servers.close();
        let mut scene = Scene { cluster, stall_max: STALL_MAX + hardware.slowness() };
        scene.wait(FORMATION_MAX, "the cluster to form", is_formed)?;
        let is_restore = matches!(self, Self::Restore);
        scene.start_tasks(is_restore)?;
        let losses = || LOSSES.map(|event| trace.counts().get(event).copied().unwrap_or_default());
        let mut expected = losses();
        match self {
            Self::SlowLookups => {
                scene.slow_down_lookups(Duration::from_millis(rng.pick(&LOOKUP_MS)))
            }
            Self::ClosedPort => scene.close_port(self.lease(hardware)),
            Self::EndlessFsync => scene.hang_disk(rng),
            Self::Restore => return scene.restore(rng.pick(&[Duration::ZERO, LEASE + STALL_MAX])),
            Self::Clone => {
                let registrations = LOSSES.iter().position(|event| *event == "registrations");
                expected[registrations.unwrap()] += 1;
                scene.clone_worker()
            }
        }?;
        if losses() != expected || scene.cluster.processes.begun() != 3 {
            let found = losses();
            return Err(format!(
                "a task was disturbed: {LOSSES:?} are {found:?}, not {expected:?}"
            ));
        }
        Ok(())
    }
}

struct Scene<'c> {
    cluster: &'c mut Cluster,
    /// The longest time for an election and the next commit.
    stall_max: Duration,
}

impl Scene<'_> {
    /// Runs until the long tasks have begun.
    fn start_tasks(&mut self, backs_up: bool) -> Result<(), String> {
        let limit = 2 * LEASE + 4 * self.stall_max;
        let start = OperatorAction::Propose(Box::new(start_run(self.stall_max)));
        self.wait(limit, "the first task", |it| runs(it, 0) || order(it, &start))?;
        if backs_up {
            let exists = || std::fs::exists(BACKUP).unwrap();
            self.wait(limit, "a backup", |it| exists() || order(it, &OperatorAction::BackUp))?;
        }
        self.wait(limit, "the long tasks", |it| runs(it, 1) && runs(it, 2))
    }

    fn slow_down_lookups(&mut self, time: Duration) -> Result<(), String> {
        // A node saves the address of a new member within this time.
        self.run(self.stall_max)?;
        let leader = self.leader()?;
        self.cluster.hosts().iter().for_each(|it| self.cluster.machines.set_lookup_time(it, time));
        self.cluster.crash(&leader, false);
        self.cluster.start(&leader);
        self.await_commit()?;
        let committed = applied(self.cluster);
        self.wait(2 * self.stall_max, "the restarted node to catch up", |it| {
            it.servers
                .nodes()
                .get(&leader)
                .is_some_and(|node| node.applied().borrow().0 >= committed)
        })?;
        self.run(LEASE)
    }

    fn close_port(&mut self, lease: Duration) -> Result<(), String> {
        let closed = self.leader()?;
        self.cluster.machines.close_port(&closed);
        self.cluster.hosts().iter().for_each(|it| self.cluster.machines.wire(&closed, it).reset());
        self.run(lease + STALL_MAX)?;
        self.await_commit()
    }

    fn hang_disk(&mut self, rng: &mut Rng) -> Result<(), String> {
        let names = &self.cluster.servers.names;
        let any = names[rng.index(names.len())].clone();
        let hung = if rng.percent(70) { self.leader()? } else { any };
        let id = self.cluster.servers.nodes()[&hung].id();
        self.cluster.machines.disks(&hung).iter().for_each(|disk| disk.slow_down(ENDLESS));
        self.wait(STALLED_AFTER + 3 * self.stall_max, "a leader that counts the node out", |it| {
            let leader = leader_of(it).filter(|leader| leader.id() != id);
            let members = leader.map(|node| node.status().members).unwrap_or_default();
            // The node cannot store the vote of a new leader, and so never answers it.
            let is_out = |ago: Option<Duration>| ago.is_none_or(|ago| ago >= STALLED_AFTER);
            members.iter().any(|one| one.id == id && is_out(one.last_contact))
        })?;
        self.await_commit()?;
        self.run(LEASE / 2 + STALL_MAX)
    }

    fn restore(&mut self, downtime: Duration) -> Result<(), String> {
        let names = self.cluster.servers.names.clone();
        names.iter().for_each(|name| self.cluster.wipe(name));
        self.run(downtime)?;
        // A worker follows only its given address to another cluster, so every host starts.
        names.iter().for_each(|name| self.cluster.start(name));
        let limit = 3 * LEASE + 6 * self.stall_max;
        self.wait(limit, "the long tasks to run, and to be listed", |it| {
            let alive = it.processes.alive();
            let is_listed = |state: &State| {
                alive.iter().all(|(_, dispatch)| {
                    let running = state.task(dispatch.task).unwrap().running_attempt();
                    running.is_some_and(|attempt| attempt.token == dispatch.token)
                })
            };
            runs(it, 1) && runs(it, 2) && leader_of(it).is_some_and(|it| it.with_state(is_listed))
        })
    }

    fn clone_worker(&mut self) -> Result<(), String> {
        let (original, _) = self.cluster.processes.alive().pop().unwrap();
        self.cluster.clone_worker(&original);
        self.wait(LEASE + 4 * self.stall_max, "the copy to become a new worker", is_formed)?;
        self.run(self.stall_max)
    }

    fn leader(&mut self) -> Result<String, String> {
        self.wait(self.stall_max, "a leader", |it| it.servers.leader().is_some())?;
        Ok(self.cluster.servers.leader().unwrap())
    }

    /// A schedule commits once a second. The first entries may have been on their way.
    fn await_commit(&mut self) -> Result<(), String> {
        let before = applied(self.cluster);
        self.wait(2 * self.stall_max, "commits", |it| applied(it) >= before + 3)
    }

    fn run(&mut self, time: Duration) -> Result<(), String> {
        let end = self.cluster.sim.elapsed() + time;
        self.wait(2 * time, "time to pass", |it| it.sim.elapsed() >= end)
    }

    fn wait(
        &mut self,
        limit: Duration,
        what: &str,
        is_done: impl Fn(&Cluster) -> bool,
    ) -> Result<(), String> {
        let end = self.cluster.sim.elapsed() + limit;
        while !is_done(self.cluster) {
            if self.cluster.sim.elapsed() > end {
                return Err(format!("timed out after {limit:?} waiting for {what}"));
            }
            (0..STEPS_PER_CHECK).for_each(|_| self.cluster.step());
            let violations =
                [self.cluster.processes.violations(), self.cluster.servers.violations()];
            violations.concat().into_iter().next().map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}

/// The leader of the latest term. A node whose disk hangs never learns that it was replaced.
fn leader_of(cluster: &Cluster) -> Option<Node> {
    let leaders = cluster.servers.nodes().into_values().filter(|it| it.leadership().borrow().leads);
    leaders.max_by_key(|node| node.leadership().borrow().term)
}

/// The last entry that any running node has applied.
fn applied(cluster: &Cluster) -> u64 {
    cluster.servers.nodes().values().map(|node| node.applied().borrow().0).max().unwrap_or(0)
}

fn runs(cluster: &Cluster, index: u32) -> bool {
    cluster.processes.alive().iter().any(|(_, it)| it.task == TaskId { run: RUN, index })
}

/// Gives the leader an order, unless an operator is busy. Always returns `false`.
fn order(cluster: &Cluster, action: &OperatorAction) -> bool {
    if let Some(leader) = cluster.servers.leader().filter(|_| cluster.servers.are_left_alone()) {
        cluster.servers.order(&leader, action.clone());
    }
    false
}

/// Builds the run. Its first task lasts long enough for a backup.
fn start_run(first: Duration) -> Request {
    let task = |id: &str, time: Duration, needs, on_master_loss| {
        let env = [("MS", time.as_millis()), ("FAILS", 0), ("POLITE", 1)];
        let env = BTreeMap::from(env.map(|(name, value)| (name.to_owned(), value.to_string())));
        let (kind, params) = ("run".parse().unwrap(), Json::new(&json!({ "run": "true" })));
        let task = TaskDefinition::new(id.parse().unwrap(), Action::Work { kind, params });
        TaskDefinition { env, needs, on_master_loss, ..task }
    };
    let tasks = vec![
        task("first", first, vec![], OnMasterLoss::Stop),
        task("leased", ENDLESS, vec![0], OnMasterLoss::Stop),
        task("lasting", ENDLESS, vec![0], OnMasterLoss::Continue),
    ];
    let (name, definition) =
        ("accident".parse().unwrap(), Definition { tasks, ..Definition::default() });
    Command::StartRun(Box::new(StartRun::new(RUN, WorkflowSource::Inline { name, definition })))
        .into()
}
