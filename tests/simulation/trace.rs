//! The trace of a simulation: a hash of all log lines, and counters of notable events.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::machines::Machines;

/// If set, the trace is also printed to standard error.
const SHOW: &str = "QUORATE_SIMULATION_SHOW";

/// The events to count for coverage: a name, and a substring of the log line that reports it.
const COUNTED: [(&str, &str); 40] = [
    ("leaders", "became leader"),
    ("expiries", "cause=Expired"),
    ("releases", "cause=Released"),
    ("registrations", "worker registered"),
    ("resumptions", " resumed "),
    ("stale starts refused", "not started"),
    ("stale reports refused", "report refused"),
    ("snapshots taken", "snapshot created"),
    ("snapshots installed", "snapshot installed"),
    ("purges", "purging the log"),
    ("torn tails", "truncating a torn write"),
    ("tasks taken over", "taken over"),
    ("keepers lost", "the keeper is lost"),
    ("storage failures", "its storage failed"),
    ("lease kills", "killed: the lease is over"),
    ("leases outlived", "goes on: the lease is over"),
    ("graces ended", "disconnect grace ended"),
    ("slow agents", "an agent thread is slow"),
    ("reports destroyed", "a power cut destroys a report"),
    ("hand-overs", "leaving tasks to the next agent"),
    ("tasks disowned", "and is not here"),
    ("retries", "not the first attempt"),
    ("saved results found", "found the saved result"),
    ("repeats recorded", "a task ran twice"),
    ("removals", "left the cluster"),
    ("wipes", "the disks are wiped"),
    ("stale members removed", "stale member removed"),
    ("full disks", "now=\"full\""),
    ("quarantines", "worker clock is drifting"),
    ("preemptions", "reason=Preempted"),
    ("pauses", "the process is paused"),
    ("stopped keepers killed", "the kernel kills a keeper"),
    ("resets", "a connection is reset"),
    ("damages refused", "refused to start with corruption"),
    ("damages borne", "started despite corruption"),
    ("histories refilled", "finished runs repaired"),
    ("jobs adopted", "a job is adopted"),
    ("jobs cancelled", "a running job is cancelled"),
    ("jobs swept", "a leftover job is swept"),
    ("submission replies lost", "the reply to a submission is lost"),
];

/// The trace. Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct Trace(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    hash: u64,
    lines: u64,
    line: Vec<u8>,
    counts: BTreeMap<&'static str, u64>,
    show: bool,
    /// The simulation's working directory.
    dir: String,
}

impl Trace {
    /// Starts capturing this thread's log output.
    pub(super) fn start(machines: &Machines) -> (Self, tracing::subscriber::DefaultGuard) {
        let show = std::env::var_os(SHOW).is_some();
        let counts = COUNTED.iter().map(|&(name, _)| (name, 0)).collect();
        let dir =
            std::env::current_dir().and_then(std::fs::canonicalize).expect("the directory exists");
        let dir = dir.to_string_lossy().into_owned();
        let inner = Inner { hash: 0, lines: 0, line: Vec::new(), counts, show, dir };
        let trace = Self(Arc::new(Mutex::new(inner)));
        let filter = std::env::var(SHOW).ok().filter(|filter| filter.contains('='));
        // Turmoil's spans name each line's host but cost a fifth of the run time, so they are
        // enabled only when the trace is printed.
        let spans = if show { "turmoil=info" } else { "turmoil=warn" };
        // The simulated keepers and CPUs log from this crate, and some of their events are counted.
        let simulator = env!("CARGO_CRATE_NAME");
        let filter = filter.unwrap_or_else(|| format!("quorate=debug,{simulator}=debug,{spans}"));
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(filter))
            .with_ansi(false)
            .with_timer(SimulatedTime(machines.clone()))
            .with_writer(trace.clone())
            .finish();
        (trace, tracing::subscriber::set_default(subscriber))
    }

    /// Returns the hash of all lines and their number.
    pub(super) fn hash(&self) -> (u64, u64) {
        let inner = self.lock();
        (inner.hash, inner.lines)
    }

    /// Returns the count of each event.
    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.lock().counts.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn end_line(&mut self) {
        // The working directory differs between runs and must not affect the hash.
        let line = String::from_utf8_lossy(&self.line).replace(&self.dir, "");
        for (name, mark) in COUNTED {
            if line.contains(mark) {
                *self.counts.entry(name).or_default() += 1;
            }
        }
        self.lines += 1;
        for &byte in line.as_bytes() {
            // FNV-1a: it need not be cryptographic, only sensitive to every byte.
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        if self.show {
            let _ = io::stderr().write_all(line.as_bytes());
        }
        self.line.clear();
    }
}

impl Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut inner = self.lock();
        for &byte in bytes {
            inner.line.push(byte);
            if byte == b'\n' {
                inner.end_line();
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Trace {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

#[derive(Debug)]
struct SimulatedTime(Machines);

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:>10.4}", self.0.elapsed().as_secs_f64())
    }
}
