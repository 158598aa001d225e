//! Access to the operating system: clocks, randomness, threads, the network and disks.
//!
//! Invariant: clocks, random numbers, tasks, connections, the log's disk and the history's store
//! are reached only through this module. A [simulation](simulate) runs a whole cluster on one
//! thread and substitutes its own [`Machine`], so that a seed reproduces a run byte for byte.
//!
//! This layer knows nothing about log entries or file formats. `store` decides what is written.

pub(crate) mod cluster_id;
pub(crate) mod damage;
pub mod disk;
pub(crate) mod disk_space;
pub(crate) mod kv;
pub(crate) mod linux;
mod names;
pub mod runtime;

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt as _;
use futures_util::future::Either;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle};

use crate::error::HistoryError;
use disk::{Directory, Disk};
use disk_space::DiskUsage;
use kv::Store;
pub use names::{
    ADDRESSES_FILE, AddressBook, keep_addresses, recall_addresses, resolve, resolve_or_recall,
};

/// The channel capacity in a simulation, where no other thread drains it while the producer runs.
const SIMULATED_ITEMS_MAX: usize = 1024;

/// A raw byte stream, before any handshake.
pub trait Stream: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin> Stream for S {}

/// A connection attempt in progress.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// Polled before each poll of a task. Pending while the task's simulated process is paused.
pub type Turns = Box<dyn Fn(&Context<'_>) -> Poll<()> + Send>;

/// A simulation's replacement for the operating system. The implementation must track which of its
/// nodes is calling.
pub trait Machine {
    /// Monotonic time since an arbitrary origin.
    fn boottime(&self) -> Duration;
    /// Wall-clock time since the Unix epoch.
    fn wall_clock(&self) -> Duration;
    /// The next random number.
    fn random(&self) -> u64;
    /// The gate that decides when a newly spawned task may run.
    fn turns(&self) -> Turns;
    /// Like [`turns`](Self::turns), for a task that stands for a thread of this name. The tasks
    /// that it spawns belong to that thread too.
    fn thread_turns(&self, _name: &str) -> Turns {
        self.turns()
    }
    /// Connects to `host:port`.
    fn connect(&self, address: &str) -> Connecting;
    /// The addresses of the name in `host:port`, each with that port.
    ///
    /// # Errors
    ///
    /// Fails if the name has no address.
    fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(vec![address.to_owned()])
    }
    /// How long a lookup takes.
    fn lookup_time(&self) -> Duration {
        Duration::ZERO
    }
    /// The address book of the calling process. By default, no answer is remembered.
    fn address_book(&self) -> Arc<AddressBook> {
        Arc::default()
    }
    /// A number that changes whenever the machine boots.
    fn boot(&self) -> u64 {
        0
    }
    /// The disk that holds the log in `dir`.
    ///
    /// # Errors
    ///
    /// Fails with a simulated I/O error.
    fn disk(&self, dir: &Path) -> io::Result<Arc<dyn Disk>>;
    /// The free space on the node's disks.
    fn usage(&self) -> DiskUsage;
    /// The store that holds the history in `dir`.
    fn store(&self, dir: &Path) -> Arc<dyn Store>;
}

thread_local! {
    static SIMULATED: RefCell<Option<Rc<dyn Machine>>> = const { RefCell::new(None) };
}

/// Makes all further calls on this thread use `machine`.
pub fn simulate(machine: Rc<dyn Machine>) {
    SIMULATED.set(Some(machine));
}

/// The simulated machine of this thread, if any.
#[must_use]
pub fn simulated() -> Option<Rc<dyn Machine>> {
    SIMULATED.with_borrow(Clone::clone)
}

/// Monotonic time since boot, including suspend. A coarse clock would let the log's time run ahead.
#[must_use]
pub fn boottime() -> Duration {
    // Other systems have only the client, which does not read this clock.
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    simulated().map_or_else(
        || rustix::time::clock_gettime(clock).try_into().unwrap_or_default(),
        |machine| machine.boottime(),
    )
}

/// Wall-clock time since the Unix epoch. It can jump.
#[must_use]
pub fn wall_clock() -> Duration {
    simulated().map_or_else(
        || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        |machine| machine.wall_clock(),
    )
}

/// A random number for jitter. Not suitable for secrets.
#[must_use]
pub fn random() -> u64 {
    simulated().map_or_else(|| RandomState::new().hash_one(()), |machine| machine.random())
}

/// Cryptographically secure random bytes.
///
/// # Errors
///
/// Fails if the random source cannot be read.
pub(crate) fn secret() -> io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    match simulated() {
        Some(machine) => bytes[..8].copy_from_slice(&machine.random().to_le_bytes()),
        None => File::open("/dev/urandom")?.read_exact(&mut bytes)?,
    }
    Ok(bytes)
}

/// Connects to `host:port` with `TCP_NODELAY`. A name's addresses are tried in turn.
pub(crate) async fn connect(address: &str) -> io::Result<Box<dyn Stream>> {
    let mut result = Err(io::ErrorKind::NotFound.into());
    for address in resolve_or_recall(address).await? {
        result = connect_to(&address).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

async fn connect_to(address: &str) -> io::Result<Box<dyn Stream>> {
    let simulated = simulated().map(|machine| machine.connect(address));
    if let Some(connecting) = simulated {
        return connecting.await;
    }
    let stream =
        TcpStream::connect(address.parse::<SocketAddr>().map_err(io::Error::other)?).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Opens the directory at `path`, creating it durably if needed.
///
/// # Errors
///
/// Any I/O error.
pub fn disk(path: &Path) -> io::Result<Arc<dyn Disk>> {
    match simulated() {
        Some(machine) => machine.disk(path),
        None => Ok(Arc::new(Directory::open(path)?)),
    }
}

/// Opens the store in the directory at `path` with `open`, unless a simulation replaces it.
pub(crate) fn store<S: Store + 'static>(
    path: &Path,
    open: fn(&Path) -> Result<S, HistoryError>,
) -> Result<Arc<dyn Store>, HistoryError> {
    match simulated() {
        Some(machine) => Ok(machine.store(path)),
        None => Ok(Arc::new(open(path)?)),
    }
}

/// Spawns `work` as a [`task`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    // Tokio compiles 200 functions for each type of future, and a box has only one type.
    tokio::spawn(task(work.boxed()))
}

/// Wraps `work` so that it makes no progress while a simulation has paused its process.
pub fn task<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let Some(machine) = simulated() else { return Either::Left(work) };
    Either::Right(gated(machine.turns(), work))
}

/// Like [`spawn`], for work that has its own thread outside a simulation, and so pauses by itself.
pub fn spawn_as_thread(name: &str, work: impl Future<Output = ()> + Send + 'static) {
    match simulated() {
        Some(machine) => drop(tokio::spawn(gated(machine.thread_turns(name), work).boxed())),
        None => drop(spawn(work)),
    }
}

fn gated<F: Future>(gate: Turns, work: F) -> impl Future<Output = F::Output> {
    let mut work = Box::pin(work);
    std::future::poll_fn(move |context| {
        ready!(gate(context));
        work.as_mut().poll(context)
    })
}

/// Runs blocking or slow work on the blocking thread pool. A simulation runs it inline, where it
/// takes no simulated time.
///
/// # Errors
///
/// Fails if the work panics or the runtime shuts down.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if simulated().is_some() {
        return Ok(work());
    }
    let result = run_blocking(Box::new(move || Box::new(work()))).await?;
    Ok(*result.downcast().unwrap_or_else(|_| unreachable!("the work returns this type")))
}

/// Not generic, so that tokio's code is compiled once.
fn run_blocking(
    work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

/// Runs a producer like [`blocking`] and streams its items, buffering up to `ahead` of them. The
/// producer stops when the receiver is dropped.
pub(crate) fn blocking_series<T: Send + 'static>(
    ahead: usize,
    work: impl FnOnce(&mut dyn FnMut(T) -> io::Result<()>) -> io::Result<()> + Send + 'static,
) -> mpsc::Receiver<io::Result<T>> {
    let is_simulated = simulated().is_some();
    let (sender, items) = mpsc::channel(if is_simulated { SIMULATED_ITEMS_MAX } else { ahead });
    let run = move || {
        let send = |item| {
            let send = if is_simulated {
                sender.try_send(item).is_ok()
            } else {
                sender.blocking_send(item).is_ok()
            };
            if send { Ok(()) } else { Err(io::Error::other("the receiver has closed")) }
        };
        if let Err(error) = work(&mut |item| send(Ok(item))) {
            // Sending fails only if the receiver is gone, which is then the cause of the error.
            let _ = send(Err(error));
        }
    };
    if is_simulated {
        run();
    } else {
        tokio::task::spawn_blocking(run);
    }
    items
}

/// A thread for disk I/O, or the task that replaces it in a simulation.
pub(crate) struct Thread(Option<std::thread::JoinHandle<()>>);

impl Thread {
    /// Starts a thread that runs `work`, which must not use timers or the network.
    pub(crate) fn start(
        name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Self> {
        if simulated().is_some() {
            spawn(work);
            return Ok(Self(None));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let thread = std::thread::Builder::new().name(name.to_owned());
        Ok(Self(Some(thread.spawn(move || runtime.block_on(work))?)))
    }

    /// Waits for the thread to finish. Returns at once in a simulation, where only a crash drops
    /// the owner.
    pub(crate) fn join(self) {
        if let Some(thread) = self.0 {
            // An error means a panic, which has already been printed.
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Thread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Thread").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn boot_clock_resolves_a_millisecond() {
        for _ in 0..20 {
            let before = super::boottime();
            std::thread::sleep(std::time::Duration::from_millis(1));
            assert!(super::boottime() > before);
        }
    }
}
