//! What goes wrong, and when: chosen by the seed from the menu, one fault over another.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::damage::Damage;
use crate::dice::Dice;
use crate::harm::{Ailment, Harm, Line};
use crate::master::Order;

/// Between the beginnings of two faults, in milliseconds.
const PAUSE_MS: RangeInclusive<u64> = 200..=3_000;

/// How long a fault lasts, in milliseconds: some longer than any lease.
const LASTS_MS: [u64; 6] = [100, 400, 1_000, 2_500, 5_000, 12_000];

/// Of a fault that comes and goes: how long it is there, and how long it is not, in milliseconds.
type Rhythm = [RangeInclusive<u64>; 2];

const FLAPPING: Rhythm = [20..=800, 20..=800];
/// Hits single segments.
const BLINKING: Rhythm = [1..=2, 10..=300];
/// As long as TCP waits before it sends a packet again.
const RETRANSMITTING: Rhythm = [200..=600, 10..=300];
/// Leaves a tenth of the time.
const QUOTA: Rhythm = [90..=90, 10..=10];

/// Steps that a process takes before it stands still: some rounds of a request.
const STEPS: RangeInclusive<u64> = 0..=200;

/// What a full disk has left, in bytes: nothing, too little for anything new to be stored, and too
/// little for new runs.
const BYTES_LEFT: [u64; 3] = [0, 14 << 20, 80 << 20];

/// How far a wall clock is set wrong, in seconds.
const CLOCK_JUMPS_S: [i64; 4] = [-3_600, -60, 60, 3_600];

/// Something to be put right.
#[derive(Debug)]
struct Fault {
    harm: Harm,
    until: Duration,
    is_there: bool,
    /// If it comes and goes; and when it does next.
    rhythm: Option<(Rhythm, Duration)>,
}

/// The one that does it.
pub(super) struct Nemesis {
    dice: Dice,
    next: Duration,
    faults: Vec<Fault>,
    /// The menu, with some kinds left out and others many times: each seed has its emphasis.
    menu: Vec<(Kind, Option<Rhythm>)>,
    /// Only one is lost: the others must have what it had.
    has_lost_a_history: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Network(Shape, Line),
    Master(Blow),
    Worker(Mishap),
}

/// Which links are concerned.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Those between two groups.
    Halves,
    /// The same, but for one host that is in both.
    Bridge,
    /// All between masters that are no neighbours.
    Ring,
    /// From one host to some others.
    Outward,
    /// From some to one.
    Inward,
    /// Between the leader and the other masters: its workers still hear it.
    LeaderAndPeers,
    LeaderAndWorkers,
}

/// What happens to a master, which is the leader more often than not.
#[derive(Clone, Copy, Debug)]
enum Blow {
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

/// What happens to a worker.
#[derive(Clone, Copy, Debug)]
enum Mishap {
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
    (Kind::Master(Blow::Crash), None),
    (Kind::Master(Blow::CrashAll), None),
    (Kind::Master(Blow::Pause), None),
    (Kind::Master(Blow::Starve), Some(QUOTA)),
    (Kind::Master(Blow::SlowDisk), None),
    (Kind::Master(Blow::BrokenDisk), None),
    (Kind::Master(Blow::FullDisk), None),
    (Kind::Master(Blow::Damage), None),
    (Kind::Master(Blow::LostHistory), None),
    (Kind::Master(Blow::WallClock), None),
    (Kind::Master(Blow::WallClock), Some(FLAPPING)),
    (Kind::Master(Blow::Transfer), None),
    (Kind::Master(Blow::Remove), None),
    (Kind::Master(Blow::Shutdown), None),
    (Kind::Worker(Mishap::Crash), None),
    (Kind::Worker(Mishap::KillKeepers), None),
    (Kind::Worker(Mishap::PauseAgent), None),
    (Kind::Worker(Mishap::Starve), Some(QUOTA)),
    (Kind::Worker(Mishap::PauseKeepers), None),
    (Kind::Worker(Mishap::Leave), None),
    (Kind::Worker(Mishap::FullDisk), None),
];

impl Nemesis {
    pub(super) fn new(mut dice: Dice, begin: Duration) -> Self {
        let often = |kind| std::iter::repeat_n(kind, dice.pick(&[0, 1, 1, 4]));
        let menu = MENU.iter().cloned().flat_map(often).collect();
        Self { dice, next: begin, faults: Vec::new(), menu, has_lost_a_history: false }
    }

    /// Does what is due, good and bad.
    pub(super) fn step(&mut self, cluster: &mut Cluster) {
        let now = cluster.sim.elapsed();
        self.cure_due(cluster, now);
        for name in cluster.masters.removed() {
            // Two orders may have removed one node: to begin anew twice would lose a voter.
            let is_known = |fault: &Fault| matches!(&fault.harm, Harm::Host(host, Ailment::Removed) if *host == name);
            if !self.faults.iter().any(is_known) {
                let until = now + self.dice.ms(100..=3_000);
                let harm = Harm::Host(name, Ailment::Removed);
                self.faults.push(Fault { harm, until, is_there: true, rhythm: None });
            }
        }
        if now >= self.next {
            self.next = now + self.dice.ms(PAUSE_MS);
            self.strike(cluster, now);
        }
    }

    /// Puts everything right.
    pub(super) fn heal(&mut self, cluster: &mut Cluster) {
        let now = cluster.sim.elapsed();
        cluster.stop_what_fails();
        self.faults.iter_mut().for_each(|fault| fault.until = now);
        self.cure_due(cluster, now);
        cluster.masters.removed().iter().for_each(|host| cluster.replace(host));
        for host in cluster.hosts() {
            cluster.start(&host);
        }
    }

    /// Leaves faults for good that a cluster must be able to live with: a minority of the
    /// masters, and all workers but one, are dead, deaf or dumb.
    pub(super) fn cripple(&mut self, cluster: &mut Cluster) {
        let mut masters = cluster.masters.names.clone();
        // Without the first: its clock is right, so that somebody may begin tasks.
        let mut workers = cluster.worker_names[1..].to_vec();
        let minority = if cluster.masters.are_all_voters() { (masters.len() - 1) / 2 } else { 0 };
        let mut lost = Vec::new();
        let workers_most = workers.len();
        for (names, most) in [(&mut masters, minority), (&mut workers, workers_most)] {
            for _ in 0..self.dice.within(0..=most as u64) {
                lost.push(names.remove(self.dice.index(names.len())));
            }
        }
        for host in lost {
            let state = self.dice.pick(&["dead", "deaf", "dumb"]);
            tracing::info!(host, state, "for good");
            cluster.masters.give_up(&host);
            for other in cluster.hosts().iter().filter(|other| **other != host) {
                match state {
                    "deaf" => cluster.sim.partition_oneway(other.as_str(), host.as_str()),
                    "dumb" => cluster.sim.partition_oneway(host.as_str(), other.as_str()),
                    _ => {}
                }
            }
            if state == "dead" {
                cluster.crash(&host, true);
            }
        }
    }

    /// Ends what is over, and has come or go what does so.
    fn cure_due(&mut self, cluster: &mut Cluster, now: Duration) {
        let mut has_changed = false;
        for fault in self.faults.extract_if(.., |fault| fault.until <= now) {
            fault.harm.end(cluster, &mut self.dice);
            has_changed = true;
        }
        for Fault { harm, is_there, rhythm, .. } in &mut self.faults {
            let Some(([there, gone], next)) = rhythm.as_mut().filter(|(_, next)| *next <= now)
            else {
                continue;
            };
            if *is_there {
                harm.end(cluster, &mut self.dice);
            }
            (*is_there, has_changed) = (!*is_there, true);
            *next = now + self.dice.ms(if *is_there { there.clone() } else { gone.clone() });
        }
        // All of them: the end of one may have mended a link that another has cut.
        if has_changed {
            let there = self.faults.iter().filter(|fault| fault.is_there);
            there.for_each(|fault| fault.harm.begin(cluster));
        }
    }

    fn strike(&mut self, cluster: &mut Cluster, now: Duration) {
        let (kind, rhythm) = self.menu[self.dice.index(self.menu.len())].clone();
        let until = now + Duration::from_millis(self.dice.pick(&LASTS_MS));
        let harms = match kind {
            Kind::Network(shape, line) => vec![Harm::Links(self.links(shape, cluster), line)],
            Kind::Master(blow) => self.hit_master(blow, cluster),
            Kind::Worker(mishap) => self.hit_worker(mishap, cluster).into_iter().collect(),
        };
        tracing::info!(?kind, ?rhythm, ?harms, until = until.as_secs_f64(), "fault");
        for harm in harms {
            harm.begin(cluster);
            let rhythm = rhythm
                .clone()
                .map(|rhythm| (rhythm.clone(), now + self.dice.ms(rhythm[0].clone())));
            self.faults.push(Fault { harm, until, is_there: true, rhythm });
        }
    }

    fn hit_master(&mut self, blow: Blow, cluster: &mut Cluster) -> Vec<Harm> {
        let names = cluster.masters.names.clone();
        let leader = cluster.masters.leader().filter(|_| self.dice.percent(40));
        let master = leader.unwrap_or_else(|| self.one_of(&names));
        let mut ailment = Ailment::Down;
        match blow {
            Blow::Crash => cluster.crash(&master, self.dice.percent(60)),
            Blow::CrashAll => {
                names.iter().for_each(|name| cluster.crash(name, self.dice.percent(80)));
                return names.into_iter().map(|name| Harm::Host(name, ailment)).collect();
            }
            Blow::Pause => ailment = Ailment::Paused(self.dice.within(STEPS)),
            Blow::Starve => ailment = Ailment::Paused(0),
            Blow::SlowDisk => ailment = Ailment::SlowDisk(self.dice.ms(10..=2_000)),
            Blow::FullDisk => ailment = Ailment::FullDisk(self.dice.pick(&BYTES_LEFT)),
            Blow::WallClock => ailment = Ailment::WallClock(self.dice.pick(&CLOCK_JUMPS_S)),
            Blow::BrokenDisk => {
                let after = self.dice.within(0..=20);
                cluster.machines.disks(&master).iter().for_each(|disk| disk.fail_after(after));
            }
            Blow::Damage if cluster.masters.nodes().contains_key(&master) => {
                cluster.crash(&master, true);
                cluster.masters.damage(&master, self.dice.pick(&Damage::ALL));
            }
            Blow::LostHistory if self.may_lose_a_history(cluster) => {
                cluster.crash(&master, true);
                cluster.machines.lose_history(&master);
                self.has_lost_a_history = true;
            }
            Blow::Damage | Blow::LostHistory => return Vec::new(),
            Blow::Shutdown => cluster.masters.order(&master, Order::Shutdown),
            Blow::Transfer => {
                cluster.masters.order(&master, Order::Transfer);
                return Vec::new();
            }
            Blow::Remove => {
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

    fn hit_worker(&mut self, mishap: Mishap, cluster: &mut Cluster) -> Option<Harm> {
        let worker = self.one_of(&cluster.worker_names);
        let mut ailment = Ailment::Down;
        match mishap {
            Mishap::Crash => cluster.crash(&worker, self.dice.percent(50)),
            Mishap::KillKeepers => {
                let which: &[bool] = self.dice.pick(&[&[false][..], &[true], &[false, true]]);
                cluster.kill_keepers(&worker, which);
                // The agent notices, or is killed as well and finds the others.
                if self.dice.percent(50) {
                    return None;
                }
                cluster.crash(&worker, false);
            }
            Mishap::Leave => cluster.departures.ask(&worker),
            // An agent takes far fewer steps than a node.
            Mishap::PauseAgent => ailment = Ailment::Paused(self.dice.within(STEPS) / 10),
            Mishap::PauseKeepers => ailment = Ailment::KeepersPaused,
            Mishap::Starve => ailment = Ailment::Paused(0),
            Mishap::FullDisk => ailment = Ailment::FullDisk(self.dice.pick(&BYTES_LEFT)),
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
        let is_concerned = |a: usize, b: usize| match shape {
            Shape::Halves => are_apart(a, b),
            Shape::Bridge => a != one && b != one && are_apart(a, b),
            Shape::Ring => a < b && b < masters && b - a > 1 && b - a < masters - 1,
            Shape::Outward => a == one && group.contains(&b),
            Shape::Inward => b == one && group.contains(&a),
            Shape::LeaderAndPeers => leads(a) && b < masters,
            Shape::LeaderAndWorkers => leads(a) && b >= masters,
        };
        let pairs = (0..hosts.len()).flat_map(|a| (0..hosts.len()).map(move |b| (a, b)));
        let pairs = pairs.filter(|&(a, b)| a != b && is_concerned(a, b));
        pairs.map(|(a, b)| (hosts[a].clone(), hosts[b].clone())).collect()
    }
}
