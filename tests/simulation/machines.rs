//! Simulated machines, with drifting clocks and disks that lose unsynced data.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_raft::platform::disk::Disk;
use quorate_raft::platform::{self, AddressBook, Connecting, Machine, Stream, Turns};
use quorate_raft::{DiskUsage, Store};
use tokio::runtime::{Handle, Id};

use crate::cpu::Cpu;
use crate::disk::SimDisk;
use crate::network::Wire;
use crate::rng::Rng;
use crate::store::SimStore;

/// The simulation's start time since the Unix epoch: 1 January 2026.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// Clock rates are measured in parts per billion.
const PPB: u128 = 1_000_000_000;

/// The total disk size of a machine. It is small, so that the thresholds for small disks apply.
const DISK_BYTES: u64 = 1 << 30;

/// All machines. Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct Machines(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    rng: Rng,
    hosts: BTreeMap<String, Hardware>,
    /// Keyed by the sorted pair of host names.
    wires: BTreeMap<[String; 2], Wire>,
    /// The host of each Tokio runtime. A restarted host gets a new runtime.
    runtimes: HashMap<Id, String>,
    /// The elapsed simulated time, for callers outside any host.
    elapsed: Duration,
    /// Whether a clock without a lasting error has jumped.
    has_jumped: bool,
}

#[derive(Debug)]
struct Hardware {
    /// The boot-time clock at the start of the simulation.
    boottime: Duration,
    /// How far the clock advances per second, in nanoseconds.
    rate: u64,
    /// How far the wall clock is ahead, in seconds.
    wall_ahead_s: i64,
    /// The lasting error of the wall clock, on top of that.
    clock_error_s: i64,
    follows_past: bool,
    sync_time: Duration,
    /// The free disk space.
    bytes_free: u64,
    /// The number of power failures so far.
    boot: u64,
    lookup_time: Duration,
    /// Whether the machine drops every attempt to connect to it. It can still connect to others.
    is_port_closed: bool,
    cpu: Cpu,
    /// The names that the current process has looked up.
    book: Arc<AddressBook>,
    disks: BTreeMap<String, SimDisk>,
    stores: BTreeMap<String, SimStore>,
}

impl Machines {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            rng: Rng::new(seed),
            hosts: BTreeMap::new(),
            wires: BTreeMap::new(),
            runtimes: HashMap::new(),
            elapsed: Duration::ZERO,
            has_jumped: false,
        })))
    }

    /// Adds a machine whose clock gains `ppm` parts per million.
    pub(super) fn add(&self, host: &str, ppm: i64) {
        let mut inner = self.lock();
        let boottime = inner.rng.ms(1_000..=100_000_000);
        let rate = 1_000_000_000_u64.saturating_add_signed(ppm * 1_000);
        let (cpu, book, disks, stores) = Default::default();
        let hardware = Hardware {
            boottime,
            rate,
            wall_ahead_s: 0,
            clock_error_s: 0,
            follows_past: false,
            sync_time: Duration::ZERO,
            bytes_free: DISK_BYTES,
            boot: 0,
            lookup_time: Duration::ZERO,
            is_port_closed: false,
            cpu,
            book,
            disks,
            stores,
        };
        inner.hosts.insert(host.to_owned(), hardware);
    }

    /// Runs `main` as a new process on a machine. All tasks in this runtime belong to that process.
    pub(super) async fn run<T>(self, host: String, main: impl Future<Output = T>) -> T {
        self.with(&host, |hardware| (hardware.cpu, hardware.book) = Default::default());
        self.lock().runtimes.insert(Handle::current().id(), host);
        platform::task(main).await
    }

    /// Returns the CPU of a machine's current process.
    pub(super) fn cpu(&self, host: &str) -> Cpu {
        self.with(host, |hardware| hardware.cpu.clone())
    }

    /// Returns the link between two machines.
    pub(super) fn wire(&self, a: &str, b: &str) -> Wire {
        self.lock().wires.entry([a.min(b), a.max(b)].map(str::to_owned)).or_default().clone()
    }

    pub(super) fn set_elapsed(&self, elapsed: Duration) {
        self.lock().elapsed = elapsed;
    }

    /// Returns the correct wall time since the Unix epoch.
    pub(super) fn true_time(&self) -> Duration {
        EPOCH + self.elapsed()
    }

    pub(super) fn elapsed(&self) -> Duration {
        turmoil::sim_elapsed().unwrap_or_else(|| self.lock().elapsed)
    }

    /// Reads a machine's boot-time clock.
    pub(super) fn boottime(&self, host: &str) -> Duration {
        let elapsed = self.elapsed();
        self.lock().hosts[host].boottime(elapsed)
    }

    pub(super) fn set_wall_clock(&self, host: &str, ahead_s: i64) {
        let is_second = self.with(host, |hardware| {
            hardware.wall_ahead_s = ahead_s;
            ahead_s != 0 && hardware.clock_error_s == 0
        });
        self.lock().has_jumped |= is_second;
    }

    /// Whether two wrong clocks have led the log so far ahead that idempotency keys have expired.
    pub(super) fn has_skipped_a_day(&self, log_time: Duration) -> bool {
        log_time > self.true_time() + Duration::from_hours(24) && self.lock().has_jumped
    }

    /// Records the time that a machine's node follows.
    pub(super) fn note_followed(&self, host: &str, followed: Duration) {
        let is_behind = followed + Duration::from_secs(10) < self.true_time();
        self.with(host, |hardware| hardware.follows_past = is_behind);
    }

    /// Whether a node last followed a time that is in the past.
    pub(super) fn any_follows_past(&self) -> bool {
        self.lock().hosts.values().any(|hardware| hardware.follows_past)
    }

    pub(super) fn set_clock_error(&self, host: &str, ahead_s: i64) {
        self.with(host, |hardware| hardware.clock_error_s = ahead_s);
    }

    /// Sets the sync time of the disks that a machine opens from now on.
    pub(super) fn set_sync_time(&self, host: &str, sync_time: Duration) {
        self.with(host, |hardware| hardware.sync_time = sync_time);
    }

    /// Sets a machine's free disk space. `None` frees the whole disk.
    pub(super) fn set_room(&self, host: &str, bytes_free: Option<u64>) {
        self.with(host, |hardware| hardware.bytes_free = bytes_free.unwrap_or(DISK_BYTES));
    }

    pub(super) fn set_lookup_time(&self, host: &str, lookup_time: Duration) {
        self.with(host, |hardware| hardware.lookup_time = lookup_time);
    }

    pub(super) fn close_port(&self, host: &str) {
        self.with(host, |hardware| hardware.is_port_closed = true);
    }

    /// Moves the only disk of a machine, as a rename of its folder would.
    pub(super) fn move_disk(&self, host: &str, to: &Path) {
        self.with(host, |hardware| {
            let (_, disk) = hardware.disks.pop_first().expect("the machine has a disk");
            hardware.disks.insert(to.to_string_lossy().into_owned(), disk);
        });
    }

    /// The disks of a machine.
    pub(super) fn disks(&self, host: &str) -> Vec<SimDisk> {
        self.lock().hosts[host].disks.values().cloned().collect()
    }

    /// Simulates a power failure on all of a machine's disks.
    pub(super) fn cut_power(&self, host: &str) {
        let mut inner = self.lock();
        let Inner { rng, hosts, .. } = &mut *inner;
        let hardware = hosts.get_mut(host).expect("the machine was added");
        hardware.boot += 1;
        hardware.disks.values().for_each(SimDisk::cut_power);
        hardware.stores.values().for_each(|store| store.cut_power(rng));
    }

    /// Deletes a machine's history of finished runs, as when a node sets a corrupt history aside.
    pub(super) fn lose_history(&self, host: &str) {
        self.with(host, |hardware| hardware.stores.clear());
    }

    /// Replaces a machine's disks with empty ones.
    pub(super) fn replace_disks(&self, host: &str) {
        self.with(host, |hardware| {
            hardware.disks.clear();
            hardware.stores.clear();
        });
    }

    fn with<T>(&self, host: &str, change: impl FnOnce(&mut Hardware) -> T) -> T {
        change(self.lock().hosts.get_mut(host).expect("the machine was added"))
    }

    /// Returns the host on which the caller runs.
    fn here(&self) -> String {
        let host = self.lock().runtimes.get(&Handle::current().id()).cloned();
        host.expect("every runtime runs on a machine")
    }

    fn on_this<T>(&self, access: impl FnOnce(&mut Hardware) -> T) -> T {
        self.with(&self.here(), access)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hardware {
    fn boottime(&self, elapsed: Duration) -> Duration {
        let passed = elapsed.as_nanos() * u128::from(self.rate) / PPB;
        self.boottime + Duration::from_nanos(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

impl Machine for Machines {
    fn boottime(&self) -> Duration {
        let elapsed = self.elapsed();
        self.on_this(|hardware| hardware.boottime(elapsed))
    }

    fn wall_clock(&self) -> Duration {
        let true_time = self.true_time();
        let ahead_s = self.on_this(|hardware| hardware.wall_ahead_s + hardware.clock_error_s);
        Duration::from_secs(true_time.as_secs().saturating_add_signed(ahead_s))
            + Duration::from_nanos(true_time.subsec_nanos().into())
    }

    fn random(&self) -> u64 {
        self.lock().rng.roll()
    }

    fn turns(&self) -> Turns {
        self.cpu(&self.here()).turns(false)
    }

    fn thread_turns(&self, _name: &str) -> Turns {
        self.cpu(&self.here()).turns(true)
    }

    fn connect(&self, address: &str) -> Connecting {
        let (this, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let (host, port) = address.split_once(':').ok_or(io::ErrorKind::InvalidInput)?;
            let port: u16 = port.parse().map_err(io::Error::other)?;
            if this.lock().hosts.get(host).is_some_and(|hardware| hardware.is_port_closed) {
                std::future::pending::<()>().await;
            }
            let stream = turmoil::net::TcpStream::connect((host, port)).await?;
            Ok(Box::new(this.wire(&this.here(), host).carry(stream)) as Box<dyn Stream>)
        })
    }

    fn lookup_time(&self) -> Duration {
        self.on_this(|hardware| hardware.lookup_time)
    }

    fn address_book(&self) -> Arc<AddressBook> {
        self.on_this(|hardware| Arc::clone(&hardware.book))
    }

    fn boot(&self) -> u64 {
        self.on_this(|hardware| hardware.boot)
    }

    fn disk(&self, dir: &Path) -> io::Result<Arc<dyn Disk>> {
        let seed = self.random();
        let dir = dir.strip_prefix(std::env::current_dir()?).unwrap_or(dir);
        let name = dir.to_string_lossy().into_owned();
        // A keeper runs outside its host, in the folder of that name.
        let host = if Handle::try_current().is_ok() { self.here() } else { name.clone() };
        let disk = self.with(&host, |hardware| {
            let new = || SimDisk::new(seed).with_sync_time(hardware.sync_time);
            hardware.disks.entry(name).or_insert_with(new).clone()
        });
        Ok(Arc::new(disk))
    }

    fn usage(&self) -> DiskUsage {
        let bytes_free = self.on_this(|hardware| hardware.bytes_free);
        DiskUsage { bytes_total: DISK_BYTES, bytes_free }
    }

    fn store(&self, dir: &Path) -> Arc<dyn Store> {
        let name = dir.to_string_lossy().into_owned();
        Arc::new(self.on_this(|hardware| hardware.stores.entry(name).or_default().clone()))
    }
}
