//! The machines of the simulation: clocks that are wrong, disks that forget.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_raft::machine::{self, Connecting, Machine, Stream, Turns};
use quorate_raft::wal::disk::Disk;
use quorate_raft::{Store, Usage};
use tokio::runtime::{Handle, Id};

use crate::cpu::Cpu;
use crate::dice::Dice;
use crate::disk::SimDisk;
use crate::store::SimStore;
use crate::wire::Wire;

/// When the simulation begins, since the Unix epoch: the first of January 2026.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// A billionth, of which the rate of a clock is counted.
const PPB: u128 = 1_000_000_000;

/// The size of all disks of a machine together: small, so that the limits for small ones hold.
const DISK_BYTES: u64 = 1 << 30;

/// All machines. Clones are the same ones.
#[derive(Clone, Debug)]
pub(super) struct Machines(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    dice: Dice,
    hosts: BTreeMap<String, Hardware>,
    /// By their ends, in the order of the names.
    wires: BTreeMap<[String; 2], Wire>,
    /// Which host runs in which runtime. A host that starts anew gets a new one.
    runtimes: HashMap<Id, String>,
    /// Since the simulation began; where none of its hosts runs.
    elapsed: Duration,
}

#[derive(Debug)]
struct Hardware {
    /// What the clock showed when the simulation began.
    boottime: Duration,
    /// How far it goes in a second, in nanoseconds.
    rate: u64,
    /// How far the wall clock is ahead, in seconds.
    wall_ahead_s: i64,
    /// What is left of its disks, in bytes.
    bytes_free: u64,
    cpu: Cpu,
    disks: BTreeMap<String, SimDisk>,
    stores: BTreeMap<String, SimStore>,
}

impl Machines {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            dice: Dice::new(seed),
            hosts: BTreeMap::new(),
            wires: BTreeMap::new(),
            runtimes: HashMap::new(),
            elapsed: Duration::ZERO,
        })))
    }

    /// Adds a machine whose clock gains `ppm` millionths.
    pub(super) fn add(&self, host: &str, ppm: i64) {
        let mut inner = self.lock();
        let boottime = inner.dice.ms(1_000..=100_000_000);
        let rate = 1_000_000_000_u64.saturating_add_signed(ppm * 1_000);
        let (cpu, disks, stores) = Default::default();
        let hardware = Hardware {
            boottime,
            rate,
            wall_ahead_s: 0,
            bytes_free: DISK_BYTES,
            cpu,
            disks,
            stores,
        };
        inner.hosts.insert(host.to_owned(), hardware);
    }

    /// Runs a new process on a machine: `main`, and all else in this runtime.
    pub(super) async fn run<T>(self, host: String, main: impl Future<Output = T>) -> T {
        self.with(&host, |hardware| hardware.cpu = Cpu::default());
        self.lock().runtimes.insert(Handle::current().id(), host);
        machine::task(main).await
    }

    /// The processor of a machine, as its present process has it.
    pub(super) fn cpu(&self, host: &str) -> Cpu {
        self.with(host, |hardware| hardware.cpu.clone())
    }

    /// What lies between two machines.
    pub(super) fn wire(&self, a: &str, b: &str) -> Wire {
        self.lock().wires.entry([a.min(b), a.max(b)].map(str::to_owned)).or_default().clone()
    }

    pub(super) fn set_elapsed(&self, elapsed: Duration) {
        self.lock().elapsed = elapsed;
    }

    /// What a wall clock shows that is right, since the Unix epoch.
    pub(super) fn true_time(&self) -> Duration {
        EPOCH + self.elapsed()
    }

    pub(super) fn elapsed(&self) -> Duration {
        turmoil::sim_elapsed().unwrap_or_else(|| self.lock().elapsed)
    }

    /// What the clock of a machine shows.
    pub(super) fn boottime(&self, host: &str) -> Duration {
        let elapsed = self.elapsed();
        self.lock().hosts[host].boottime(elapsed)
    }

    pub(super) fn set_wall_clock(&self, host: &str, ahead_s: i64) {
        self.with(host, |hardware| hardware.wall_ahead_s = ahead_s);
    }

    /// Leaves so much of the disks of a machine; all of it, if `None`.
    pub(super) fn set_room(&self, host: &str, bytes_free: Option<u64>) {
        self.with(host, |hardware| hardware.bytes_free = bytes_free.unwrap_or(DISK_BYTES));
    }

    /// The disks of a machine.
    pub(super) fn disks(&self, host: &str) -> Vec<SimDisk> {
        self.lock().hosts[host].disks.values().cloned().collect()
    }

    /// Leaves on all disks what a power cut leaves.
    pub(super) fn cut_power(&self, host: &str) {
        let mut inner = self.lock();
        let Inner { dice, hosts, .. } = &mut *inner;
        let hardware = &hosts[host];
        hardware.disks.values().for_each(SimDisk::cut_power);
        hardware.stores.values().for_each(|store| store.cut_power(dice));
    }

    /// Has a machine lose its history of finished runs, as one does that sets a damaged one aside.
    pub(super) fn lose_history(&self, host: &str) {
        self.with(host, |hardware| hardware.stores.clear());
    }

    /// Puts empty disks into a machine.
    pub(super) fn replace_disks(&self, host: &str) {
        self.with(host, |hardware| {
            hardware.disks.clear();
            hardware.stores.clear();
        });
    }

    fn with<T>(&self, host: &str, change: impl FnOnce(&mut Hardware) -> T) -> T {
        change(self.lock().hosts.get_mut(host).expect("the machine was added"))
    }

    /// The machine that runs what calls this.
    fn here(&self) -> String {
        let host = self.lock().runtimes.get(&Handle::current().id()).cloned();
        host.expect("every runtime runs on a machine")
    }

    fn on_this<T>(&self, look: impl FnOnce(&mut Hardware) -> T) -> T {
        self.with(&self.here(), look)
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
        let ahead_s = self.on_this(|hardware| hardware.wall_ahead_s);
        Duration::from_secs(true_time.as_secs().saturating_add_signed(ahead_s))
            + Duration::from_nanos(true_time.subsec_nanos().into())
    }

    fn random(&self) -> u64 {
        self.lock().dice.roll()
    }

    fn turns(&self) -> Turns {
        self.cpu(&self.here()).turns()
    }

    fn connect(&self, address: &str) -> Connecting {
        let (this, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let (host, port) = address.split_once(':').ok_or(io::ErrorKind::InvalidInput)?;
            let port: u16 = port.parse().map_err(io::Error::other)?;
            let stream = turmoil::net::TcpStream::connect((host, port)).await?;
            Ok(Box::new(this.wire(&this.here(), host).carry(stream)) as Box<dyn Stream>)
        })
    }

    fn disk(&self, dir: &Path) -> io::Result<Arc<dyn Disk>> {
        let seed = self.random();
        let name = dir.to_string_lossy().into_owned();
        let disk = self.on_this(|hardware| {
            hardware.disks.entry(name).or_insert_with(|| SimDisk::new(seed)).clone()
        });
        Ok(Arc::new(disk))
    }

    fn usage(&self) -> Usage {
        let bytes_free = self.on_this(|hardware| hardware.bytes_free);
        Usage { bytes_total: DISK_BYTES, bytes_free }
    }

    fn store(&self, dir: &Path) -> Arc<dyn Store> {
        let name = dir.to_string_lossy().into_owned();
        Arc::new(self.on_this(|hardware| hardware.stores.entry(name).or_default().clone()))
    }
}
