//! The simulated cluster: its hosts, and the operations that crash and restart them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use quorate::internal::worker::{Profile, SeedServers, Worker, WorkerOptions};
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
}

/// Workers that were asked to shut down gracefully and release their leases. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(super) struct Departures(Arc<Mutex<BTreeSet<String>>>);

impl Departures {
    /// Asks a worker to shut down soon, if it is running.
    pub(super) fn ask(&self, worker: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(worker.to_owned());
    }

    /// Returns whether a shutdown was requested. Also removes the request if `clear` is set.
    fn is_asked(&self, worker: &str, clear: bool) -> bool {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if clear { asked.remove(worker) } else { asked.contains(worker) }
    }
}

impl Cluster {
    /// Sets up a random number of servers and workers. `faulty_percent` of the workers have a
    /// clock that drifts too much.
    pub(super) fn new(
        machines: Machines,
        hardware: &Hardware,
        lease: Duration,
        faulty_percent: u64,
        rng: &mut Rng,
    ) -> Self {
        let server_names: Vec<String> =
            (1..=rng.pick(&[1, 3, 3, 3, 5])).map(|n| format!("m{n}")).collect();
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
            let machines = machines.clone();
            sim.host(name.clone(), move || {
                machines.clone().run(worker.name.clone(), worker.clone().run())
            });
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
        }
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
        self.pauses.step(&self.machines, self.sim.elapsed());
    }

    /// Kills a host's process. With `power`, also simulates a power failure.
    pub(super) fn crash(&mut self, host: &str, power: bool) {
        tracing::info!(host, power, "crash");
        self.servers.forget(host);
        self.departures.is_asked(host, true);
        self.sim.crash(host);
        if power {
            self.keepers.kill(host, &[false, true]);
            self.machines.cut_power(host);
        }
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
        if self.departures.is_asked(host, true) && self.sim.is_host_running(host) {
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
    async fn run(self) -> turmoil::Result {
        let name = self.name.parse().expect("the name is valid");
        let (labels, resources) = (BTreeMap::new(), Resources::default());
        let profile = Profile { name, labels, slots: self.slots, resources };
        let seeds = Arc::new(SeedServers::new(vec![self.seed], ClusterId::NONE.into()));
        let mut options = WorkerOptions::new(self.name.clone(), profile, seeds);
        options.keeper.connector = Some(keeper::connect);
        options.engines = Some(vec![Arc::new(self.engine)]);
        let worker = Worker::start(options)?;
        while !self.departures.is_asked(&self.name, false) {
            tokio::time::sleep(SHUTDOWN_POLL_EVERY).await;
        }
        worker.stop(DRAIN_TIMEOUT).await;
        self.departures.is_asked(&self.name, true);
        Ok(())
    }
}
