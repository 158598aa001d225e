//! The simulated cluster: its hosts, and the operations that crash and restart them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use quorate::internal::keeper::pending_attempts;
use quorate::internal::worker::{Profile, SeedServers, Worker, WorkerOptions};
use quorate_model::Dispatch;
use quorate_model::workflow::Resources;
use quorate_raft::ClusterId;
use turmoil::Sim;

use crate::disk::SimDisk;
use crate::engine::RemoteEngine;
use crate::hardware::{Hardware, Pauses};
use crate::keeper::{self, Keepers};
use crate::machines::Machines;
use crate::oracle::Oracle;
use crate::processes::Processes;
use crate::rng::Rng;
use crate::server::{PORT, Servers};

/// Possible tick lengths in milliseconds. A tick sets how often hosts are scheduled and the
/// network's time resolution; each host's own timers are exact within it. Idle ticks dominate the
/// run time, so only some seeds use short ones.
const TICK_MS: [u64; 4] = [2, 5, 5, 10];

/// Possible numbers of servers.
pub(super) const SIZES: [u64; 5] = [1, 3, 3, 3, 5];

/// How much the latency of a healthy network varies.
const JITTER: Duration = Duration::from_millis(4);

/// The limit on segments in flight per connection. Exceeding it indicates a simulator bug.
const SEGMENTS_MAX: usize = 1 << 20;

/// The clock drift under which the guarantees must hold, in ppm: half of what the leader allows.
const DRIFT_ALLOWED_PPM: u64 = 5_000;

/// The largest drift of a faulty worker clock, in ppm. Until the leader detects it, the kill margin
/// covers the error, because simulated kills are instantaneous.
const DRIFT_PPM_MAX: u64 = 50_000;

/// How long a draining worker lets its tasks run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an agent thread is slow. Meanwhile, each of its turns spans the longest tick.
const SLOW_AGENT: Duration = Duration::from_secs(3);
const TURN_EVERY_MS: u128 = 400;
const TURN_MS: u128 = 10;

/// How often a worker checks for a shutdown request.
const SHUTDOWN_POLL_EVERY: Duration = Duration::from_millis(50);

/// The cluster, and the network between its hosts.
pub(super) struct Cluster {
    pub(super) sim: Sim<'static>,
    pub(super) machines: Machines,
    pub(super) servers: Servers,
    pub(super) processes: Processes,
    pub(super) oracle: Oracle,
    pub(super) worker_names: Vec<String>,
    pub(super) departures: Departures,
    pub(super) keepers: Keepers,
    /// The longest latency of a healthy link.
    pub(super) latency: Duration,
    pauses: Pauses,
    /// The workers whose agent thread rarely runs, and until when.
    slow_agents: BTreeMap<String, Duration>,
}

/// How a worker shuts down.
#[derive(Clone, Copy, Debug)]
pub(super) enum Departure {
    /// It stops its tasks and releases its lease, as after SIGINT.
    Stop,
    /// It leaves its tasks to its next process, as after SIGTERM.
    Restart,
}

/// The workers that were asked to shut down. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct Departures(Arc<Mutex<BTreeMap<String, Departure>>>);

impl Departures {
    /// Asks a worker to shut down soon, if it is running.
    pub(super) fn ask(&self, worker: &str, how: Departure) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(worker.to_owned(), how);
    }

    fn get(&self, worker: &str) -> Option<Departure> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(worker).copied()
    }

    /// Removes a request, and returns whether there was one.
    fn clear(&self, worker: &str) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(worker).is_some()
    }
}

impl Cluster {
    /// Sets up one of `sizes` servers, and a random number of workers. `faulty_percent` of the
    /// workers have a clock that drifts too much.
    pub(super) fn new(
        machines: Machines,
        hardware: &Hardware,
        (sizes, lease): (&[u64], Duration),
        faulty_percent: u64,
        rng: &mut Rng,
    ) -> Self {
        let server_names: Vec<String> = (1..=rng.pick(sizes)).map(|n| format!("m{n}")).collect();
        let worker_names: Vec<String> = (1..=rng.within(1..=5)).map(|n| format!("w{n}")).collect();
        let latency = hardware.round_trip / 2 + JITTER;
        let mut sim = turmoil::Builder::new()
            .epoch(UNIX_EPOCH)
            .rng_seed(rng.roll())
            .tick_duration(Duration::from_millis(rng.pick(&TICK_MS)))
            .simulation_duration(Duration::MAX)
            .min_message_latency(hardware.round_trip / 2)
            .max_message_latency(latency)
            // turmoil never frees the port of a connection attempt that has failed.
            .ephemeral_ports(PORT + 1..=u16::MAX)
            .tcp_capacity(SEGMENTS_MAX)
            .enable_tokio_io()
            .build();
        let oracle = Oracle::new(rng.roll());
        let processes = Processes::default();
        let servers = Servers::new(
            machines.clone(),
            oracle.clone(),
            processes.clone(),
            lease,
            server_names.clone(),
            rng.roll(),
        );
        let keepers = Keepers::install(processes.clone());
        let departures = Departures::default();
        for name in server_names {
            machines.add(&name, 0);
            let (machines, servers) = (machines.clone(), servers.clone());
            sim.host(name.clone(), move || {
                machines.clone().run(name.clone(), servers.clone().run(name.clone()))
            });
        }
        hardware.install(&machines, &servers.names, rng);
        let pauses = Pauses::new(hardware, &servers.names, Rng::new(rng.roll()));
        for (number, name) in worker_names.iter().enumerate() {
            let is_faulty = number > 0 && rng.percent(faulty_percent);
            let drift_max = if is_faulty { DRIFT_PPM_MAX } else { DRIFT_ALLOWED_PPM };
            let ppm = i64::try_from(rng.within(0..=2 * drift_max)).expect("the value fits");
            machines.add(name, ppm - i64::try_from(drift_max).expect("the value fits"));
            let worker = Host {
                name: name.clone(),
                slots: u32::try_from(rng.within(2..=6)).expect("the value fits"),
                seed: format!("{}:{PORT}", servers.names[rng.index(servers.names.len())]),
                departures: departures.clone(),
                engine: servers.engine.clone(),
            };
            worker.install(&mut sim, machines.clone());
        }
        Self {
            sim,
            machines,
            servers,
            processes,
            oracle,
            worker_names,
            departures,
            keepers,
            latency,
            pauses,
            slow_agents: BTreeMap::new(),
        }
    }

    /// Boots a new machine from an image of a worker's disk. An image keeps its inode numbers.
    pub(super) fn clone_worker(&mut self, original: &str) {
        let name = format!("{original}-copy");
        std::fs::create_dir(&name).unwrap();
        for file in ["registration", "position", "members.json"] {
            std::fs::hard_link(format!("{original}/{file}"), format!("{name}/{file}")).unwrap();
        }
        self.machines.add(&name, 0);
        self.worker_names.push(name.clone());
        let seed = format!("{}:{PORT}", self.servers.names[0]);
        let (departures, engine) = (self.departures.clone(), self.servers.engine.clone());
        Host { name, slots: 2, seed, departures, engine }
            .install(&mut self.sim, self.machines.clone());
    }

    /// Returns the names of all hosts.
    pub(super) fn hosts(&self) -> Vec<String> {
        self.servers.names.iter().chain(&self.worker_names).cloned().collect()
    }

    /// Advances all hosts and their kernels by one tick.
    pub(super) fn step(&mut self) {
        self.machines.set_elapsed(self.sim.elapsed());
        if let Err(error) = self.sim.step() {
            panic!("a host failed: {error}");
        }
        self.machines.set_elapsed(self.sim.elapsed());
        self.keepers.step(self.sim.elapsed(), |host| self.machines.boottime(host));
        self.servers.engine.step(self.sim.elapsed());
        let now = self.sim.elapsed();
        self.pauses.step(&self.machines, now);
        self.slow_agents.retain(|host, until| {
            let (is_slow, has_turn) = (now < *until, now.as_millis() % TURN_EVERY_MS < TURN_MS);
            self.machines.cpu(host).set_thread_paused(is_slow && !has_turn);
            is_slow
        });
    }

    /// Lets a worker's agent thread run only now and then, while its session runs freely.
    pub(super) fn slow_down_agent(&mut self, host: &str) {
        tracing::info!(host, "an agent thread is slow");
        self.slow_agents.insert(host.to_owned(), self.sim.elapsed() + SLOW_AGENT);
    }

    /// Kills a host's process. With `power`, also simulates a power failure.
    pub(super) fn crash(&mut self, host: &str, power: bool) {
        tracing::info!(host, power, "crash");
        self.servers.forget(host);
        self.departures.clear(host);
        self.sim.crash(host);
        if power {
            self.keepers.kill(host, &[false, true]);
            let before = self.pending_reports(host);
            self.machines.cut_power(host);
            // A report is fsynced only once it has waited for the cluster.
            for lost in before.difference(&self.pending_reports(host)) {
                tracing::info!(host, %lost, "a power cut destroys a report");
                self.keepers.successes().excuse(lost);
            }
        }
    }

    /// Returns the attempts whose reports are in the journal of a worker.
    fn pending_reports(&self, host: &str) -> BTreeSet<Dispatch> {
        self.machines.disks(host).iter().flat_map(|disk| pending_attempts(disk)).collect()
    }

    /// Kills the selected keepers of a worker, along with their tasks.
    pub(super) fn kill_keepers(&mut self, host: &str, which: &[bool]) {
        tracing::info!(host, ?which, "a keeper is killed");
        self.keepers.kill(host, which);
    }

    /// Wipes the disks of a node and restarts it, so that it joins as a new node.
    pub(super) fn replace(&mut self, host: &str) {
        self.wipe(host);
        self.start(host);
    }

    /// Kills a node and deletes all of its data.
    pub(super) fn wipe(&mut self, host: &str) {
        self.crash(host, false);
        self.machines.replace_disks(host);
        match std::fs::remove_dir_all(host) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                panic!("the folder of {host} cannot be removed: {error}")
            }
            Ok(()) | Err(_) => {}
        }
    }

    /// Stops hosts whose disk has failed. Their nodes may be about to exit, and nothing would
    /// restart them afterwards.
    pub(super) fn stop_what_fails(&mut self) {
        for host in self.hosts() {
            if self.machines.disks(&host).iter().any(SimDisk::is_broken) {
                self.crash(&host, true);
            }
        }
    }

    /// Starts a host that was stopped or has exited.
    pub(super) fn start(&mut self, host: &str) {
        if self.departures.clear(host) && self.sim.is_host_running(host) {
            // It is about to exit, and nothing would restart it afterwards.
            self.crash(host, false);
        }
        if self.sim.is_host_running(host) {
            // Cancel any disk failure that has not happened yet.
            return self.machines.disks(host).iter().for_each(SimDisk::repair);
        }
        tracing::info!(host, "start");
        if self.machines.disks(host).iter().any(SimDisk::is_failing) {
            self.machines.cut_power(host);
        }
        self.sim.bounce(host);
    }
}

/// Returns the addresses of the members that a worker has saved.
pub(super) fn saved_members(worker: &str) -> Vec<String> {
    let saved = std::fs::read(format!("{worker}/members.json")).unwrap_or_default();
    let mut saved: serde_json::Value = serde_json::from_slice(&saved).unwrap_or_default();
    serde_json::from_value(saved["members"].take()).unwrap_or_default()
}

/// The process that runs on a worker host.
#[derive(Clone, Debug)]
struct Host {
    name: String,
    slots: u32,
    /// The one server that the worker is given.
    seed: String,
    departures: Departures,
    engine: RemoteEngine,
}

impl Host {
    fn install(self, sim: &mut Sim<'static>, machines: Machines) {
        let name = self.name.clone();
        sim.host(name, move || machines.clone().run(self.name.clone(), self.clone().run()));
    }

    async fn run(self) -> turmoil::Result {
        let name = self.name.parse().expect("the name is valid");
        let (labels, resources) = (BTreeMap::new(), Resources::default());
        let profile = Profile { name, labels, slots: self.slots, resources };
        let seeds = Arc::new(SeedServers::new(vec![self.seed], ClusterId::NONE.into()));
        let mut options = WorkerOptions::new(self.name.clone(), profile, seeds);
        options.keeper.connector = Some(keeper::connect);
        options.engines = Some(vec![Arc::new(self.engine)]);
        let worker = Worker::start(options)?;
        loop {
            match self.departures.get(&self.name) {
                Some(Departure::Stop) => break worker.stop(DRAIN_TIMEOUT).await,
                Some(Departure::Restart) => break worker.detach().await,
                None => tokio::time::sleep(SHUTDOWN_POLL_EVERY).await,
            }
        }
        self.departures.clear(&self.name);
        Ok(())
    }
}
