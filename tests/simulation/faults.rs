//! The nemesis: injects overlapping faults, chosen and timed by the seed.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::active_fault::{ActiveFault, HostFault, LinkFault};
use crate::cluster::{Cluster, Departure, saved_members};
use crate::damage::Damage;
use crate::rng::Rng;
use crate::server::{OperatorAction, PORT};
use crate::wipes::Wipes;

/// The interval between the starts of two faults, in milliseconds.
const PAUSE_MS: RangeInclusive<u64> = 200..=3_000;

/// Possible fault durations in milliseconds. The longest exceeds any lease.
const LASTS_MS: [u64; 6] = [100, 400, 1_000, 2_500, 5_000, 12_000];

/// How long a worker is cut off before a restart. Most leases outlast it.
const CUT_OFF_MAX: Duration = Duration::from_millis(1_500);

/// The on and off durations of an intermittent fault, in milliseconds.
type DutyCycle = [RangeInclusive<u64>; 2];

const FLAPPING: DutyCycle = [20..=800, 20..=800];
/// Short enough to hit single segments.
const BLINKING: DutyCycle = [1..=2, 10..=300];
/// On for about one TCP retransmission timeout.
const RETRANSMITTING: DutyCycle = [200..=600, 10..=300];
/// A CPU quota of 10%.
const QUOTA: DutyCycle = [90..=90, 10..=10];

/// The number of steps before a process pauses, which spans a few requests.
const STEPS: RangeInclusive<u64> = 0..=200;

/// Possible free space on a full disk: none, too little to store anything new, and too little to
/// accept new runs.
const BYTES_LEFT: [u64; 3] = [0, 14 << 20, 80 << 20];

/// Possible wall clock errors, in seconds.
const CLOCK_JUMPS_S: [i64; 4] = [-3_600, -60, 60, 3_600];

/// The share of seeds with three or more servers that wipe disks.
const WIPING_SEEDS_PERCENT: u64 = 40;

/// How long after its restart a wiped node may be wiped again. This spans a whole replacement.
const SECOND_WIPE_MS: RangeInclusive<u64> = 0..=1_500;

/// A fault that has not been healed yet.
#[derive(Debug)]
struct Fault {
    active_fault: ActiveFault,
    until: Duration,
    is_active: bool,
    /// For an intermittent fault, its rhythm and the time of its next toggle.
    rhythm: Option<(DutyCycle, Duration)>,
}

/// The fault injector.
pub(super) struct Nemesis {
    rng: Rng,
    next: Duration,
    faults: Vec<Fault>,
    /// The faults to choose from. Each seed omits some kinds and repeats others (swarm testing).
    menu: Vec<(Kind, Option<DutyCycle>)>,
    /// At most one node loses its history, so that the others can still restore it.
    has_lost_a_history: bool,
    /// Set if this seed wipes disks.
    wipes: Option<Wipes>,
    /// A wiped host, and when to wipe it again.
    second_wipe: Option<(String, Duration)>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Network(Shape, LinkFault),
    Server(ServerFault),
    Worker(WorkerFault),
}

/// The set of links that a network fault affects.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// The links between two groups.
    Halves,
    /// The same, except for one host that reaches both groups.
    Bridge,
    /// The links between servers that are not neighbours in a ring.
    Ring,
    /// From one host to some others.
    Outward,
    /// From some hosts to one.
    Inward,
    /// Between the leader and the other servers. Workers can still reach the leader.
    LeaderAndPeers,
    LeaderAndWorkers,
}

/// A server fault. The leader is the most likely target.
#[derive(Clone, Copy, Debug)]
enum ServerFault {
    Crash,
    CrashAll,
    Pause,
    Starve,
    SlowDisk,
    BrokenDisk,
    FullDisk,
    Damage,
    LostHistory,
    WallClock,
    Transfer,
    Remove,
    Shutdown,
    Wipe,
}

/// A worker fault.
#[derive(Clone, Copy, Debug)]
enum WorkerFault {
    Crash,
    /// Kills the agent of a worker that runs a task, for longer than its lease.
    KillBusyAgent,
    /// Restarts the worker whose task ends next, just after it has failed to report that.
    RestartWithResult,
    KillKeepers,
    SlowAgent,
    PauseAgent,
    PauseKeepers,
    Starve,
    Leave(Departure),
    FullDisk,
}

const MENU: &[(Kind, Option<DutyCycle>)] = &[
    (Kind::Network(Shape::Halves, LinkFault::Cut), None),
    (Kind::Network(Shape::Bridge, LinkFault::Cut), None),
    (Kind::Network(Shape::Ring, LinkFault::Cut), None),
    (Kind::Network(Shape::LeaderAndPeers, LinkFault::Cut), None),
    (Kind::Network(Shape::LeaderAndWorkers, LinkFault::Cut), None),
    (Kind::Network(Shape::Outward, LinkFault::OneWay), None),
    (Kind::Network(Shape::Inward, LinkFault::OneWay), None),
    (Kind::Network(Shape::Halves, LinkFault::Cut), Some(FLAPPING)),
    (Kind::Network(Shape::Halves, LinkFault::Cut), Some(BLINKING)),
    (Kind::Network(Shape::Halves, LinkFault::Held), None),
    (Kind::Network(Shape::Halves, LinkFault::Held), Some(RETRANSMITTING)),
    (Kind::Network(Shape::Halves, LinkFault::Slow(Duration::from_millis(100))), None),
    (Kind::Network(Shape::Halves, LinkFault::Slow(Duration::from_millis(800))), None),
    (Kind::Network(Shape::Halves, LinkFault::Throttled), None),
    (Kind::Network(Shape::Halves, LinkFault::Reset), Some(BLINKING)),
    (Kind::Server(ServerFault::Crash), None),
    (Kind::Server(ServerFault::CrashAll), None),
    (Kind::Server(ServerFault::Pause), None),
    (Kind::Server(ServerFault::Starve), Some(QUOTA)),
    (Kind::Server(ServerFault::SlowDisk), None),
    (Kind::Server(ServerFault::BrokenDisk), None),
    (Kind::Server(ServerFault::FullDisk), None),
    (Kind::Server(ServerFault::Damage), None),
    (Kind::Server(ServerFault::LostHistory), None),
    (Kind::Server(ServerFault::WallClock), None),
    (Kind::Server(ServerFault::WallClock), Some(FLAPPING)),
    (Kind::Server(ServerFault::Transfer), None),
    (Kind::Server(ServerFault::Remove), None),
    (Kind::Server(ServerFault::Shutdown), None),
    (Kind::Worker(WorkerFault::Crash), None),
    (Kind::Worker(WorkerFault::KillBusyAgent), None),
    (Kind::Worker(WorkerFault::KillBusyAgent), None),
    (Kind::Worker(WorkerFault::KillBusyAgent), None),
    (Kind::Worker(WorkerFault::KillKeepers), None),
    (Kind::Worker(WorkerFault::PauseAgent), None),
    (Kind::Worker(WorkerFault::Starve), Some(QUOTA)),
    (Kind::Worker(WorkerFault::PauseKeepers), None),
    (Kind::Worker(WorkerFault::Leave(Departure::Stop)), None),
    (Kind::Worker(WorkerFault::Leave(Departure::Restart)), None),
    (Kind::Worker(WorkerFault::SlowAgent), None),
    (Kind::Worker(WorkerFault::RestartWithResult), None),
    (Kind::Worker(WorkerFault::RestartWithResult), None),
    (Kind::Worker(WorkerFault::RestartWithResult), None),
    (Kind::Worker(WorkerFault::FullDisk), None),
];

impl Nemesis {
    pub(super) fn new(mut rng: Rng, begin: Duration, servers: &[String]) -> Self {
        let often = |kind| std::iter::repeat_n(kind, rng.pick(&[0, 1, 1, 4]));
        let mut menu: Vec<_> = MENU.iter().cloned().flat_map(often).collect();
        let has_wipes = servers.len() >= 3 && rng.percent(WIPING_SEEDS_PERCENT);
        if has_wipes {
            // Together with a wipe, these faults could destroy every copy of some data.
            menu.retain(|(kind, _)| {
                !matches!(kind, Kind::Server(ServerFault::Remove | ServerFault::LostHistory))
            });
            menu.extend(vec![(Kind::Server(ServerFault::Wipe), None); menu.len() / 3 + 1]);
        }
        let (faults, wipes) = (Vec::new(), has_wipes.then(|| Wipes::new(servers)));
        Self { rng, next: begin, faults, menu, has_lost_a_history: false, wipes, second_wipe: None }
    }

    /// Returns whether this seed wipes disks. No operator removes a node in such a seed.
    pub(super) fn has_wipes(&self) -> bool {
        self.wipes.is_some()
    }

    /// Heals and injects the faults that are due.
    pub(super) fn step(&mut self, cluster: &mut Cluster) {
        let now = cluster.sim.elapsed();
        self.heal_due(cluster, now);
        for name in cluster.servers.removed() {
            // Two actions may have removed the same node. Wiping it twice would lose a voter.
            let is_known = |fault: &Fault| {
                let ActiveFault::Host(host, HostFault::Removed) = &fault.active_fault else {
                    return false;
                };
                *host == name
            };
            if !self.faults.iter().any(is_known) {
                let until = now + self.rng.ms(100..=3_000);
                let active_fault = ActiveFault::Host(name, HostFault::Removed);
                self.faults.push(Fault { active_fault, until, is_active: true, rhythm: None });
            }
        }
        if let Some((host, _)) = self.second_wipe.take_if(|(_, at)| *at <= now)
            && self.wipe(&host, cluster)
        {
            cluster.start(&host);
        }
        if now >= self.next {
            self.next = now + self.rng.ms(PAUSE_MS);
            self.inject(cluster, now);
        }
    }

    /// Heals all faults.
    pub(super) fn heal(&mut self, cluster: &mut Cluster) {
        let now = cluster.sim.elapsed();
        cluster.stop_what_fails();
        self.faults.iter_mut().for_each(|fault| fault.until = now);
        self.heal_due(cluster, now);
        cluster.servers.removed().iter().for_each(|host| cluster.replace(host));
        for host in cluster.hosts() {
            cluster.start(&host);
        }
    }

    /// Injects permanent faults that a cluster must tolerate. Up to a minority of the servers, and
    /// up to all workers but one, are dead or cut off in one direction.
    pub(super) fn inject_permanent_faults(&mut self, cluster: &mut Cluster) {
        let mut servers = cluster.servers.names.clone();
        // Spare the first worker: its clock is accurate, so it can always start tasks.
        let mut workers = cluster.worker_names[1..].to_vec();
        let minority = if cluster.servers.are_all_voters() { (servers.len() - 1) / 2 } else { 0 };
        let mut lost = Vec::new();
        let workers_max = workers.len();
        for (names, limit) in [(&mut servers, minority), (&mut workers, workers_max)] {
            for _ in 0..self.rng.within(0..=limit as u64) {
                lost.push(names.remove(self.rng.index(names.len())));
            }
        }
        // A worker that has long been down may know only the servers that are now lost.
        let is_lost = |address: &String| lost.iter().any(|it| *address == format!("{it}:{PORT}"));
        for worker in workers.iter().filter(|it| saved_members(it).iter().all(is_lost)) {
            cluster.servers.give_up(worker);
        }
        for host in lost {
            let state = self.rng.pick(&["dead", "deaf", "mute"]);
            tracing::info!(host, state, "permanent fault");
            cluster.servers.give_up(&host);
            for other in cluster.hosts().iter().filter(|other| **other != host) {
                match state {
                    "deaf" => cluster.sim.partition_oneway(other.as_str(), host.as_str()),
                    "mute" => cluster.sim.partition_oneway(host.as_str(), other.as_str()),
                    _ => {}
                }
            }
            if state == "dead" {
                cluster.crash(&host, true);
            }
        }
    }

    /// Heals expired faults and toggles intermittent ones.
    fn heal_due(&mut self, cluster: &mut Cluster, now: Duration) {
        let mut has_changed = false;
        for fault in self.faults.extract_if(.., |fault| fault.until <= now) {
            fault.active_fault.end(cluster, &mut self.rng);
            has_changed = true;
        }
        for Fault { active_fault, is_active, rhythm, .. } in &mut self.faults {
            let Some(([active, inactive], next)) = rhythm.as_mut().filter(|(_, next)| *next <= now)
            else {
                continue;
            };
            if *is_active {
                active_fault.end(cluster, &mut self.rng);
            }
            (*is_active, has_changed) = (!*is_active, true);
            *next = now + self.rng.ms(if *is_active { active.clone() } else { inactive.clone() });
        }
        // Reapply all active faults, because healing one may have repaired a link that another cut.
        if has_changed {
            let active = self.faults.iter().filter(|fault| fault.is_active);
            active.for_each(|fault| fault.active_fault.begin(cluster));
        }
    }

    fn inject(&mut self, cluster: &mut Cluster, now: Duration) {
        let (kind, rhythm) = self.menu[self.rng.index(self.menu.len())].clone();
        let is_long = matches!(kind, Kind::Worker(WorkerFault::KillBusyAgent));
        let lasts = if is_long { LASTS_MS[LASTS_MS.len() - 1] } else { self.rng.pick(&LASTS_MS) };
        let mut until = now + Duration::from_millis(lasts);
        let active_faults = match kind {
            Kind::Network(shape, link_fault) => {
                vec![ActiveFault::Links(self.links(shape, cluster), link_fault)]
            }
            Kind::Server(fault) => self.inject_server_fault(fault, cluster, until),
            Kind::Worker(fault) => {
                self.inject_worker_fault(fault, cluster, &mut until).into_iter().collect()
            }
        };
        tracing::info!(?kind, ?rhythm, ?active_faults, until = until.as_secs_f64(), "fault");
        for active_fault in active_faults {
            active_fault.begin(cluster);
            let rhythm =
                rhythm.clone().map(|rhythm| (rhythm.clone(), now + self.rng.ms(rhythm[0].clone())));
            self.faults.push(Fault { active_fault, until, is_active: true, rhythm });
        }
    }

    fn inject_server_fault(
        &mut self,
        fault: ServerFault,
        cluster: &mut Cluster,
        until: Duration,
    ) -> Vec<ActiveFault> {
        let names = cluster.servers.names.clone();
        let leader = cluster.servers.leader().filter(|_| self.rng.percent(40));
        let server = leader.unwrap_or_else(|| self.one_of(&names));
        let mut host_fault = HostFault::Down;
        match fault {
            ServerFault::Crash => cluster.crash(&server, self.rng.percent(60)),
            ServerFault::CrashAll => {
                names.iter().for_each(|name| cluster.crash(name, self.rng.percent(80)));
                return names.into_iter().map(|name| ActiveFault::Host(name, host_fault)).collect();
            }
            ServerFault::Pause => host_fault = HostFault::Paused(self.rng.within(STEPS)),
            ServerFault::Starve => host_fault = HostFault::Paused(0),
            ServerFault::SlowDisk => host_fault = HostFault::SlowDisk(self.rng.ms(10..=2_000)),
            ServerFault::FullDisk => host_fault = HostFault::FullDisk(self.rng.pick(&BYTES_LEFT)),
            ServerFault::WallClock => {
                host_fault = HostFault::WallClock(self.rng.pick(&CLOCK_JUMPS_S))
            }
            ServerFault::BrokenDisk => {
                let after = self.rng.within(0..=20);
                cluster.machines.disks(&server).iter().for_each(|disk| disk.fail_after(after));
            }
            ServerFault::Damage if cluster.servers.nodes().contains_key(&server) => {
                cluster.crash(&server, true);
                cluster.servers.damage(&server, self.rng.pick(&Damage::ALL));
            }
            ServerFault::LostHistory if self.may_lose_a_history(cluster) => {
                cluster.crash(&server, true);
                cluster.machines.lose_history(&server);
                self.has_lost_a_history = true;
            }
            ServerFault::Wipe if self.wipe(&server, cluster) => {
                let again = (server.clone(), until + self.rng.ms(SECOND_WIPE_MS));
                self.second_wipe = self.rng.percent(40).then_some(again);
            }
            ServerFault::Damage | ServerFault::LostHistory | ServerFault::Wipe => {
                return Vec::new();
            }
            ServerFault::Shutdown => cluster.servers.order(&server, OperatorAction::Shutdown),
            ServerFault::Transfer => {
                cluster.servers.order(&server, OperatorAction::Transfer);
                return Vec::new();
            }
            ServerFault::Remove => {
                let other = self.one_of(&names);
                if other != server {
                    cluster.servers.order(&server, OperatorAction::Remove(other));
                }
                return Vec::new();
            }
        }
        vec![ActiveFault::Host(server, host_fault)]
    }

    fn wipe(&mut self, host: &str, cluster: &mut Cluster) -> bool {
        self.wipes.as_mut().is_some_and(|wipes| wipes.try_wipe(host, cluster))
    }

    fn may_lose_a_history(&self, Cluster { servers, .. }: &Cluster) -> bool {
        !self.has_lost_a_history && servers.names.len() > 1 && servers.are_all_voters()
    }

    fn inject_worker_fault(
        &mut self,
        fault: WorkerFault,
        cluster: &mut Cluster,
        until: &mut Duration,
    ) -> Option<ActiveFault> {
        let mut worker = self.one_of(&cluster.worker_names);
        let mut host_fault = HostFault::Down;
        match fault {
            WorkerFault::Crash => cluster.crash(&worker, self.rng.percent(50)),
            WorkerFault::KillBusyAgent => {
                (worker, _) = cluster.processes.alive().pop()?;
                cluster.crash(&worker, false);
            }
            WorkerFault::KillKeepers => {
                let which: &[bool] = self.rng.pick(&[&[false][..], &[true], &[false, true]]);
                cluster.kill_keepers(&worker, which);
                // Either the agent notices, or it is killed too and finds the survivors on restart.
                if self.rng.percent(50) {
                    return None;
                }
                cluster.crash(&worker, false);
            }
            WorkerFault::RestartWithResult => {
                let (exit, host) = cluster.keepers.next_exit()?;
                *until = (exit + self.rng.ms(0..=100)).min(cluster.sim.elapsed() + CUT_OFF_MAX);
                (worker, host_fault) = (host, HostFault::CutOff);
            }
            WorkerFault::SlowAgent => {
                cluster.slow_down_agent(&worker);
                return None;
            }
            WorkerFault::Leave(how) => cluster.departures.ask(&worker, how),
            // An agent takes far fewer steps than a node.
            WorkerFault::PauseAgent => host_fault = HostFault::Paused(self.rng.within(STEPS) / 10),
            WorkerFault::PauseKeepers => host_fault = HostFault::KeepersPaused,
            WorkerFault::Starve => host_fault = HostFault::Paused(0),
            WorkerFault::FullDisk => host_fault = HostFault::FullDisk(self.rng.pick(&BYTES_LEFT)),
        }
        Some(ActiveFault::Host(worker, host_fault))
    }

    fn one_of(&mut self, hosts: &[String]) -> String {
        hosts[self.rng.index(hosts.len())].clone()
    }

    fn links(&mut self, shape: Shape, cluster: &Cluster) -> Vec<(String, String)> {
        let hosts = cluster.hosts();
        let group = self.rng.some(&(0..hosts.len()).collect::<Vec<_>>());
        let one = self.rng.index(hosts.len());
        let (servers, leader) = (cluster.servers.names.len(), cluster.servers.leader());
        let leads = |a: usize| leader.as_ref() == Some(&hosts[a]);
        let are_apart = |a: usize, b: usize| a < b && group.contains(&a) != group.contains(&b);
        let is_affected = |a: usize, b: usize| match shape {
            Shape::Halves => are_apart(a, b),
            Shape::Bridge => a != one && b != one && are_apart(a, b),
            Shape::Ring => a < b && b < servers && b - a > 1 && b - a < servers - 1,
            Shape::Outward => a == one && group.contains(&b),
            Shape::Inward => b == one && group.contains(&a),
            Shape::LeaderAndPeers => leads(a) && b < servers,
            Shape::LeaderAndWorkers => leads(a) && b >= servers,
        };
        let pairs = (0..hosts.len()).flat_map(|a| (0..hosts.len()).map(move |b| (a, b)));
        let pairs = pairs.filter(|&(a, b)| a != b && is_affected(a, b));
        pairs.map(|(a, b)| (hosts[a].clone(), hosts[b].clone())).collect()
    }
}
