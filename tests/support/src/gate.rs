//! Limits how much of the machine the running tests use, across all test processes of a checkout.
//!
//! Each test runs several processes with timeouts of a few hundred milliseconds, which an
//! overloaded machine would miss. A test takes shares by its load, so tests that mostly sleep run
//! beside the others.
//!
//! A share is a locked file in `target/gate`, so a killed test leaves nothing to clean up. Only the
//! holder of the file `queue` collects shares, which prevents deadlocks and keeps small requests
//! from starving a large one. `api/python/tests/gate.py` follows the same protocol.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use crate::environment::repository;

/// Enough for two clusters and one light test.
const SHARES: usize = 5;

/// How often the first in the queue looks for free shares.
const POLL: Duration = Duration::from_millis(10);

/// The threads of this process that hold shares.
static HOLDERS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());

/// A permit to use a share of the machine. Released on drop.
#[derive(Debug)]
pub struct Gate {
    /// The thread and its shares, if it took any.
    taken: Option<(ThreadId, Vec<File>)>,
}

impl Gate {
    /// Takes no share, for tests that mostly sleep and that load cannot fail.
    pub fn idle() -> Self {
        Self { taken: None }
    }

    /// Waits for room for a single node, or for a cluster that mostly sleeps.
    pub fn light() -> Self {
        Self::take(1)
    }

    /// Waits until one more cluster may run.
    pub fn one() -> Self {
        Self::take(2)
    }

    /// Waits for room for a cluster under constant load. Only one of these runs at a time.
    pub fn heavy() -> Self {
        Self::take(3)
    }

    /// Waits until only idle tests run.
    pub fn alone() -> Self {
        Self::take(SHARES)
    }

    fn take(wanted: usize) -> Self {
        Self::take_in(&repository().join("target/gate"), wanted)
    }

    /// Takes shares of the gate in `folder`.
    pub fn take_in(folder: &Path, wanted: usize) -> Self {
        let holder = thread::current().id();
        // A second permit is free: queuing behind a test that waits for the first would deadlock.
        if HOLDERS.lock().unwrap_or_else(PoisonError::into_inner).contains(&holder) {
            return Self::idle();
        }
        let shares = collect(folder, wanted);
        HOLDERS.lock().unwrap_or_else(PoisonError::into_inner).push(holder);
        Self { taken: Some((holder, shares)) }
    }
}

fn collect(folder: &Path, wanted: usize) -> Vec<File> {
    fs::create_dir_all(folder).unwrap();
    let open = |name: String| File::create(folder.join(name)).unwrap();
    let queue = open("queue".to_owned());
    queue.lock().unwrap();
    let mut others: Vec<File> = (0..SHARES).map(|share| open(share.to_string())).collect();
    let mut taken = Vec::new();
    loop {
        let missing = wanted - taken.len();
        taken.extend(others.extract_if(.., |share| try_lock(share)).take(missing));
        if taken.len() == wanted {
            queue.unlock().unwrap();
            return taken;
        }
        thread::sleep(POLL);
    }
}

fn try_lock(file: &File) -> bool {
    match file.try_lock() {
        Ok(()) => true,
        Err(TryLockError::WouldBlock) => false,
        Err(TryLockError::Error(error)) => panic!("cannot lock a share of the gate: {error}"),
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        let Some((holder, shares)) = self.taken.take() else { return };
        HOLDERS.lock().unwrap_or_else(PoisonError::into_inner).retain(|other| *other != holder);
        // Closing is not enough while a forked child still has a copy of the descriptor.
        shares.iter().for_each(|share| drop(share.unlock()));
    }
}

/// Makes this test binary run six tests at once, or the given number, unless the user chose one.
///
/// The default of one per core would leave the machine idle while tests sleep. Use six only where
/// the gate limits the load. Unit tests have no gate, so `.cargo/config.toml` cannot set the number.
/// It must not exceed the eight networks that a process of the cluster tests can have.
#[macro_export]
macro_rules! overlap_tests {
    () => {
        $crate::overlap_tests!(6);
    };
    ($threads:literal) => {
        #[allow(unsafe_code, reason = "the test runner reads its thread count only from outside")]
        const _: () = {
            #[used]
            #[unsafe(link_section = ".init_array")]
            static BEFORE_MAIN: extern "C" fn() = default_test_threads;

            extern "C" fn default_test_threads() {
                if std::env::var_os("RUST_TEST_THREADS").is_none() {
                    // SAFETY: no other thread exists before `main`.
                    unsafe { std::env::set_var("RUST_TEST_THREADS", stringify!($threads)) };
                }
            }
        };
    };
}
