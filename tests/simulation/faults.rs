//! The nemesis: injects overlapping faults, chosen and timed by the seed.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::damage::Damage;
use crate::dice::Dice;
use crate::harm::{Ailment, Harm, Line};
use crate::master::Order;

/// The interval between the starts of two faults, in milliseconds.
const PAUSE_MS: RangeInclusive<u64> = 200..=3_000;

/// Possible fault durations in milliseconds. The longest exceeds any lease.
const LASTS_MS: [u64; 6] = [100, 400, 1_000, 2_500, 5_000, 12_000];

/// The on and off durations of an intermittent fault, in milliseconds.
type Rhythm = [RangeInclusive<u64>; 2];

const FLAPPING: Rhythm = [20..=800, 20..=800];
/// Short enough to hit single segments.
const BLINKING: Rhythm = [1..=2, 10..=300];
/// On for about one TCP retransmission timeout.
const RETRANSMITTING: Rhythm = [200..=600, 10..=300];
/// A CPU quota of 10%.
const QUOTA: Rhythm = [90..=90, 10..=10];

/// The number of steps before a process pauses, which spans a few requests.
const STEPS: RangeInclusive<u64> = 0..=200;

/// Possible free space on a full disk: none, too little to store anything new, and too little to
/// accept new runs.
const BYTES_LEFT: [u64; 3] = [0, 14 << 20, 80 << 20];

/// Possible wall clock errors, in seconds.
const CLOCK_JUMPS_S: [i64; 4] = [-3_600, -60, 60, 3_600];

/// A fault that has not been healed yet.
#[derive(Debug)]
struct Fault {
    harm: Harm,
    until: Duration,
    is_active: bool,
    /// For an intermittent fault, its rhythm and the time of its next toggle.
    rhythm: Option<(Rhythm, Duration)>,
}

/// The fault injector.
pub(super) struct Nemesis {
    dice: Dice,
    next: Duration,
    faults: Vec<Fault>,
    /// The faults to choose from. Each seed omits some kinds and repeats others (swarm testing).
    menu: Vec<(Kind, Option<Rhythm>)>,
    /// At most one node loses its history, so that the others can still restore it.
    has_lost_a_history: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Network(Shape, Line),
    Master(ServerFault),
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
}

/// A worker fault.
#[derive(Clone, Copy, Debug)]
enum WorkerFault {
    Crash,
    KillKeepers,
    PauseAgent,
    PauseKeepers,
    Starve,
    Leave,
    FullDisk,
}

const MENU: &[(Kind, Option<Rhythm>)] = &[
    (Kind::Network(Shape::Halves, Line::Cut), None),
    (Kind::Network(Shape::Bridge, Line::Cut), None),
    (Kind::Network(Shape::Ring, Line::Cut), None),
    (Kind::Network(Shape::LeaderAndPeers, Line::Cut), None),
    (Kind::Network(Shape::LeaderAndWorkers, Line::Cut), None),
    (Kind::Network(Shape::Outward, Line::OneWay), None),
    (Kind::Network(Shape::Inward, Line::OneWay), None),
    (Kind::Network(Shape::Halves, Line::Cut), Some(FLAPPING)),
    (Kind::Network(Shape::Halves, Line::Cut), Some(BLINKING)),
    (Kind::Network(Shape::Halves, Line::Held), None),
    (Kind::Network(Shape::Halves, Line::Held), Some(RETRANSMITTING)),
    (Kind::Network(Shape::Halves, Line::Slow(Duration::from_millis(100))), None),
    (Kind::Network(Shape::Halves, Line::Slow(Duration::from_millis(800))), None),
    (Kind::Network(Shape::Halves, Line::Throttled), None),
    (Kind::Network(Shape::Halves, Line::Reset), Some(BLINKING)),
    (Kind::Master(ServerFault::Crash), None),
    (Kind::Master(ServerFault::CrashAll), None),
    (Kind::Master(ServerFault::Pause), None),
    (Kind::Master(ServerFault::Starve), Some(QUOTA)),
    (Kind::Master(ServerFault::SlowDisk), None),
    (Kind::Master(ServerFault::BrokenDisk), None),
    (Kind::Master(ServerFault::FullDisk), None),
    (Kind::Master(ServerFault::Damage), None),
    (Kind::Master(ServerFault::LostHistory), None),
    (Kind::Master(ServerFault::WallClock), None),
    (Kind::Master(ServerFault::WallClock), Some(FLAPPING)),
    (Kind::Master(ServerFault::Transfer), None),
    (Kind::Master(ServerFault::Remove), None),
    (Kind::Master(ServerFault::Shutdown), None),
    (Kind::Worker(WorkerFault::Crash), None),
    (Kind::Worker(WorkerFault::KillKeepers), None),
    (Kind::Worker(WorkerFault::PauseAgent), None),
    (Kind::Worker(WorkerFault::Starve), Some(QUOTA)),
    (Kind::Worker(WorkerFault::PauseKeepers), None),
    (Kind::Worker(WorkerFault::Leave), None),
    (Kind::Worker(WorkerFault::FullDisk), None),
];

impl Nemesis {
    pub(super) fn new(mut dice: Dice, begin: Duration) -> Self {
        let often = |kind| std::iter::repeat_n(kind, dice.pick(&[0, 1, 1, 4]));
        let menu = MENU.iter().cloned().flat_map(often).collect();
        Self { dice, next: begin, faults: Vec::new(), menu, has_lost_a_history: false }
    }

    /// Heals and injects the faults that are due.
    pub(super) fn step(&mut self, cluster: &mut Cluster) {
        let now = cluster.sim.elapsed();
        self.heal_due(cluster, now);
        for name in cluster.masters.removed() {
            // Two actions may have removed the same node. Wiping it twice would lose a voter.
            let is_known = |fault: &Fault| {
                let Harm::Host(host, Ailment::Removed) = &fault.harm else { return false };
                *host == name
            };
            if !self.faults.iter().any(is_known) {
                let until = now + self.dice.ms(100..=3_000);
                let harm = Harm::Host(name, Ailment::Removed);
                self.faults.push(Fault { harm, until, is_active: true, rhythm: None });
            }
        }
        if now >= self.next {
            self.next = now + self.dice.ms(PAUSE_MS);
            self.inject(cluster, now);
        }
    }

    /// Heals all faults.
    pub(super) fn heal(&mut self, cluster: &mut Cluster) {
        let now = cluster.sim.elapsed();
        cluster.stop_what_fails();
        self.faults.iter_mut().for_each(|fault| fault.until = now);
        self.heal_due(cluster, now);
        cluster.masters.removed().iter().for_each(|host| cluster.replace(host));
        for host in cluster.hosts() {
            cluster.start(&host);
        }
    }

    /// Injects permanent faults that a cluster must tolerate. Up to a minority of the servers, and
    /// up to all workers but one, are dead or cut off in one direction.
    pub(super) fn cripple(&mut self, cluster: &mut Cluster) {
        let mut masters = cluster.masters.names.clone();
        // Spare the first worker: its clock is accurate, so it can always start tasks.
        let mut workers = cluster.worker_names[1..].to_vec();
        let minority = if cluster.masters.are_all_voters() { (masters.len() - 1) / 2 } else { 0 };
        let mut lost = Vec::new();
        let workers_max = workers.len();
        for (names, limit) in [(&mut masters, minority), (&mut workers, workers_max)] {
            for _ in 0..self.dice.within(0..=limit as u64) {
                lost.push(names.remove(self.dice.index(names.len())));
            }
        }
        for host in lost {
            let state = self.dice.pick(&["dead", "deaf", "mute"]);
            tracing::info!(host, state, "permanent fault");
            cluster.masters.give_up(&host);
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
            fault.harm.end(cluster, &mut self.dice);
            has_changed = true;
        }
        for Fault { harm, is_active, rhythm, .. } in &mut self.faults {
            let Some(([active, inactive], next)) = rhythm.as_mut().filter(|(_, next)| *next <= now)
            else {
                continue;
            };
            if *is_active {
                harm.end(cluster, &mut self.dice);
            }
            (*is_active, has_changed) = (!*is_active, true);
            *next = now + self.dice.ms(if *is_active { active.clone() } else { inactive.clone() });
        }
        // Reapply all active faults, because healing one may have repaired a link that another cut.
        if has_changed {
            let active = self.faults.iter().filter(|fault| fault.is_active);
            active.for_each(|fault| fault.harm.begin(cluster));
        }
    }

    fn inject(&mut self, cluster: &mut Cluster, now: Duration) {
        let (kind, rhythm) = self.menu[self.dice.index(self.menu.len())].clone();
        let until = now + Duration::from_millis(self.dice.pick(&LASTS_MS));
        let harms = match kind {
            Kind::Network(shape, line) => vec![Harm::Links(self.links(shape, cluster), line)],
            Kind::Master(fault) => self.hit_master(fault, cluster),
            Kind::Worker(fault) => self.hit_worker(fault, cluster).into_iter().collect(),
        };
        tracing::info!(?kind, ?rhythm, ?harms, until = until.as_secs_f64(), "fault");
        for harm in harms {
            harm.begin(cluster);
            let rhythm = rhythm
                .clone()
                .map(|rhythm| (rhythm.clone(), now + self.dice.ms(rhythm[0].clone())));
            self.faults.push(Fault { harm, until, is_active: true, rhythm });
        }
    }

    fn hit_master(&mut self, fault: ServerFault, cluster: &mut Cluster) -> Vec<Harm> {
        let names = cluster.masters.names.clone();
        let leader = cluster.masters.leader().filter(|_| self.dice.percent(40));
        let master = leader.unwrap_or_else(|| self.one_of(&names));
        let mut ailment = Ailment::Down;
        match fault {
            ServerFault::Crash => cluster.crash(&master, self.dice.percent(60)),
            ServerFault::CrashAll => {
                names.iter().for_each(|name| cluster.crash(name, self.dice.percent(80)));
                return names.into_iter().map(|name| Harm::Host(name, ailment)).collect();
            }
            ServerFault::Pause => ailment = Ailment::Paused(self.dice.within(STEPS)),
            ServerFault::Starve => ailment = Ailment::Paused(0),
            ServerFault::SlowDisk => ailment = Ailment::SlowDisk(self.dice.ms(10..=2_000)),
            ServerFault::FullDisk => ailment = Ailment::FullDisk(self.dice.pick(&BYTES_LEFT)),
            ServerFault::WallClock => ailment = Ailment::WallClock(self.dice.pick(&CLOCK_JUMPS_S)),
            ServerFault::BrokenDisk => {
                let after = self.dice.within(0..=20);
                cluster.machines.disks(&master).iter().for_each(|disk| disk.fail_after(after));
            }
            ServerFault::Damage if cluster.masters.nodes().contains_key(&master) => {
                cluster.crash(&master, true);
                cluster.masters.damage(&master, self.dice.pick(&Damage::ALL));
            }
            ServerFault::LostHistory if self.may_lose_a_history(cluster) => {
                cluster.crash(&master, true);
                cluster.machines.lose_history(&master);
                self.has_lost_a_history = true;
            }
            ServerFault::Damage | ServerFault::LostHistory => return Vec::new(),
            ServerFault::Shutdown => cluster.masters.order(&master, Order::Shutdown),
            ServerFault::Transfer => {
                cluster.masters.order(&master, Order::Transfer);
                return Vec::new();
            }
            ServerFault::Remove => {
                let other = self.one_of(&names);
                if other != master {
                    cluster.masters.order(&master, Order::Remove(other));
                }
                return Vec::new();
            }
        }
        vec![Harm::Host(master, ailment)]
    }

    fn may_lose_a_history(&self, Cluster { masters, .. }: &Cluster) -> bool {
        !self.has_lost_a_history && masters.names.len() > 1 && masters.are_all_voters()
    }

    fn hit_worker(&mut self, fault: WorkerFault, cluster: &mut Cluster) -> Option<Harm> {
        let worker = self.one_of(&cluster.worker_names);
        let mut ailment = Ailment::Down;
        match fault {
            WorkerFault::Crash => cluster.crash(&worker, self.dice.percent(50)),
            WorkerFault::KillKeepers => {
                let which: &[bool] = self.dice.pick(&[&[false][..], &[true], &[false, true]]);
                cluster.kill_keepers(&worker, which);
                // Either the agent notices, or it is killed too and finds the survivors on restart.
                if self.dice.percent(50) {
                    return None;
                }
                cluster.crash(&worker, false);
            }
            WorkerFault::Leave => cluster.departures.ask(&worker),
            // An agent takes far fewer steps than a node.
            WorkerFault::PauseAgent => ailment = Ailment::Paused(self.dice.within(STEPS) / 10),
            WorkerFault::PauseKeepers => ailment = Ailment::KeepersPaused,
            WorkerFault::Starve => ailment = Ailment::Paused(0),
            WorkerFault::FullDisk => ailment = Ailment::FullDisk(self.dice.pick(&BYTES_LEFT)),
        }
        Some(Harm::Host(worker, ailment))
    }

    fn one_of(&mut self, hosts: &[String]) -> String {
        hosts[self.dice.index(hosts.len())].clone()
    }

    fn links(&mut self, shape: Shape, cluster: &Cluster) -> Vec<(String, String)> {
        let hosts = cluster.hosts();
        let group = self.dice.some(&(0..hosts.len()).collect::<Vec<_>>());
        let one = self.dice.index(hosts.len());
        let (masters, leader) = (cluster.masters.names.len(), cluster.masters.leader());
        let leads = |a: usize| leader.as_ref() == Some(&hosts[a]);
        let are_apart = |a: usize, b: usize| a < b && group.contains(&a) != group.contains(&b);
        let is_affected = |a: usize, b: usize| match shape {
            Shape::Halves => are_apart(a, b),
            Shape::Bridge => a != one && b != one && are_apart(a, b),
            Shape::Ring => a < b && b < masters && b - a > 1 && b - a < masters - 1,
            Shape::Outward => a == one && group.contains(&b),
            Shape::Inward => b == one && group.contains(&a),
            Shape::LeaderAndPeers => leads(a) && b < masters,
            Shape::LeaderAndWorkers => leads(a) && b >= masters,
        };
        let pairs = (0..hosts.len()).flat_map(|a| (0..hosts.len()).map(move |b| (a, b)));
        let pairs = pairs.filter(|&(a, b)| a != b && is_affected(a, b));
        pairs.map(|(a, b)| (hosts[a].clone(), hosts[b].clone())).collect()
    }
}
