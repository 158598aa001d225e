//! The cluster under simulation: its hosts, what is done to them, and what is looked at.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use quorate::internal::worker::{Profile, Seeds, Worker, WorkerOptions};
use quorate_model::workflow::Resources;
use quorate_raft::ClusterId;
use turmoil::Sim;

use crate::dice::Dice;
use crate::disk::SimDisk;
use crate::keeper::{self, Keepers};
use crate::machines::Machines;
use crate::master::{Masters, PORT};
use crate::oracle::Oracle;
use crate::processes::Processes;

/// How often the hosts take turns, and how fine the network's time is, in milliseconds. Each host's
/// own timers are exact within it. Most of what a seed takes is turns in which nobody has anything
/// to do, so not all are fine.
const TICK_MS: [u64; 4] = [2, 5, 5, 10];

/// How long a message takes on a good network.
pub(super) const LATENCY_MS: [u64; 2] = [1, 5];

/// Segments under way on one connection; more would be a fault of the simulator.
const SEGMENTS_MAX: usize = 1 << 20;

/// How much of a second a clock may gain or lose for what is promised to hold, in millionths:
/// half of what a leader allows each side.
const DRIFT_ALLOWED_PPM: u64 = 5_000;

/// How much the clock of a worker may be off that is to be found out, in millionths. For as long
/// the margin for what a kill takes makes up for it: here it takes no time.
const DRIFT_PPM_MAX: u64 = 50_000;

/// How long a worker that leaves lets its tasks run on.
const PATIENCE: Duration = Duration::from_secs(2);

/// How often a worker looks whether it is to leave.
const LEAVES_EVERY: Duration = Duration::from_millis(50);

/// The cluster, and the network between its hosts.
pub(super) struct Cluster {
    pub(super) sim: Sim<'static>,
    pub(super) machines: Machines,
    pub(super) masters: Masters,
    pub(super) processes: Processes,
    pub(super) oracle: Oracle,
    pub(super) worker_names: Vec<String>,
    pub(super) departures: Departures,
    pub(super) keepers: Keepers,
}

/// Workers that are to stop in good order, and give their leases back. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Departures(Arc<Mutex<BTreeSet<String>>>);

impl Departures {
    /// Has a worker leave soon, if it runs.
    pub(super) fn ask(&self, worker: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(worker.to_owned());
    }

    /// Whether it was asked to; no longer from now on, if it is `over`.
    fn is_asked(&self, worker: &str, over: bool) -> bool {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if over { asked.remove(worker) } else { asked.contains(worker) }
    }
}

impl Cluster {
    /// Sets up as many hosts as chance has it.
    pub(super) fn new(seed: u64, machines: Machines, dice: &mut Dice) -> Self {
        let master_names: Vec<String> =
            (1..=dice.pick(&[1, 3, 3, 3, 5])).map(|n| format!("m{n}")).collect();
        let worker_names: Vec<String> = (1..=dice.within(1..=5)).map(|n| format!("w{n}")).collect();
        let mut sim = turmoil::Builder::new()
            .epoch(UNIX_EPOCH)
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(dice.pick(&TICK_MS)))
            .simulation_duration(Duration::MAX)
            .min_message_latency(Duration::from_millis(LATENCY_MS[0]))
            .max_message_latency(Duration::from_millis(LATENCY_MS[1]))
            .tcp_capacity(SEGMENTS_MAX)
            .enable_tokio_io()
            .build();
        let oracle = Oracle::new(dice.roll());
        let lease = dice.ms(1_500..=6_000);
        let processes = Processes::default();
        let masters = Masters::new(
            machines.clone(),
            oracle.clone(),
            processes.clone(),
            lease,
            master_names.clone(),
            dice.roll(),
        );
        let keepers = Keepers::install(processes.clone());
        let departures = Departures::default();
        for name in master_names {
            machines.add(&name, 0);
            let (machines, masters) = (machines.clone(), masters.clone());
            sim.host(name.clone(), move || {
                machines.clone().run(name.clone(), masters.clone().run(name.clone()))
            });
        }
        let seeds: Vec<String> =
            masters.names.iter().map(|name| format!("{name}:{PORT}")).collect();
        for (number, name) in worker_names.iter().enumerate() {
            let is_off = number > 0 && dice.percent(20);
            let most = if is_off { DRIFT_PPM_MAX } else { DRIFT_ALLOWED_PPM };
            let ppm = i64::try_from(dice.within(0..=2 * most)).expect("it is small");
            machines.add(name, ppm - i64::try_from(most).expect("it is small"));
            let worker = Host {
                name: name.clone(),
                slots: u32::try_from(dice.within(2..=6)).expect("it is small"),
                seeds: seeds.clone(),
                departures: departures.clone(),
            };
            let machines = machines.clone();
            sim.host(name.clone(), move || {
                machines.clone().run(worker.name.clone(), worker.clone().run())
            });
        }
        Self { sim, machines, masters, processes, oracle, worker_names, departures, keepers }
    }

    /// Every host.
    pub(super) fn hosts(&self) -> Vec<String> {
        self.masters.names.iter().chain(&self.worker_names).cloned().collect()
    }

    /// Lets a tick pass, on all hosts and in all kernels.
    pub(super) fn step(&mut self) {
        self.machines.set_elapsed(self.sim.elapsed());
        if let Err(error) = self.sim.step() {
            panic!("a host failed: {error}");
        }
        self.machines.set_elapsed(self.sim.elapsed());
        self.keepers.step(self.sim.elapsed(), |host| self.machines.boottime(host));
    }

    /// Stops a host as if its plug had been pulled, or only its process killed.
    pub(super) fn crash(&mut self, host: &str, power: bool) {
        tracing::info!(host, power, "crash");
        self.masters.forget(host);
        self.departures.is_asked(host, true);
        self.sim.crash(host);
        if power {
            self.keepers.kill(host, &[false, true]);
            self.machines.cut_power(host);
        }
    }

    /// Kills keepers of a worker, and with them all that they hold.
    pub(super) fn kill_keepers(&mut self, host: &str, which: &[bool]) {
        tracing::info!(host, ?which, "a keeper is killed");
        self.keepers.kill(host, which);
    }

    /// Puts empty disks into the machine of a node that was removed, and has it join anew.
    pub(super) fn replace(&mut self, host: &str) {
        self.crash(host, false);
        self.machines.replace_disks(host);
        match std::fs::remove_dir_all(host) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                panic!("the folder of {host} cannot be removed: {error}")
            }
            Ok(()) | Err(_) => {}
        }
        self.start(host);
    }

    /// Stops the hosts that run though their disk is broken: their nodes may be on the way
    /// down, and it would be too late to start them when they are.
    pub(super) fn stop_what_fails(&mut self) {
        for host in self.hosts() {
            if self.machines.disks(&host).iter().any(SimDisk::is_broken) {
                self.crash(&host, true);
            }
        }
    }

    /// Starts a host that was stopped, or that has stopped by itself.
    pub(super) fn start(&mut self, host: &str) {
        if self.departures.is_asked(host, true) && self.sim.is_host_running(host) {
            // It would be gone when nobody starts it any more.
            self.crash(host, false);
        }
        if self.sim.is_host_running(host) {
            // What was to break has not yet.
            return self.machines.disks(host).iter().for_each(SimDisk::repair);
        }
        tracing::info!(host, "start");
        if self.machines.disks(host).iter().any(SimDisk::is_failing) {
            self.machines.cut_power(host);
        }
        self.sim.bounce(host);
    }
}

/// The software of a worker's host.
#[derive(Clone, Debug)]
struct Host {
    name: String,
    slots: u32,
    seeds: Vec<String>,
    departures: Departures,
}

impl Host {
    async fn run(self) -> turmoil::Result {
        let name = self.name.parse().expect("this is a name");
        let (labels, resources) = (BTreeMap::new(), Resources::default());
        let profile = Profile { name, labels, slots: self.slots, resources };
        let seeds = Arc::new(Seeds::new(self.seeds, ClusterId::NONE.into()));
        let mut options = WorkerOptions::new(self.name.clone(), profile, seeds);
        options.keeper.connector = Some(keeper::connect);
        let worker = Worker::start(options)?;
        while !self.departures.is_asked(&self.name, false) {
            tokio::time::sleep(LEAVES_EVERY).await;
        }
        worker.stop(PATIENCE).await;
        self.departures.is_asked(&self.name, true);
        Ok(())
    }
}
