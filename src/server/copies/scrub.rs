//! Reads this node's files at a limited rate, to find damage while another copy still exists.
//!
//! The progress is saved, so a node that restarts more often than it scrubs still reads everything.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_model::RunId;
use quorate_raft::{Node, platform};
use quorate_runtime::output::holdings::Holdings;
use serde::{Deserialize, Serialize};

use super::Copies;
use super::census::find_parts;

/// A lookup counts as a read of this size, so that the rate also limits work on tiny files.
const LOOKUP_BYTES: u64 = 4_096;

/// Shorter pauses are added up.
const PAUSE_MIN: Duration = Duration::from_millis(20);

const SAVE_EVERY: Duration = Duration::from_secs(60);

/// Timeout of a linearizable read, and the pause after one has failed.
const DEADLINE: Duration = Duration::from_secs(2);

/// The scrub settings of this node.
#[derive(Clone, Debug)]
pub struct ScrubConfig {
    /// The time from the end of one scrub to the start of the next.
    pub interval: Duration,
    pub bytes_per_second: u64,
    /// The file that holds the progress.
    pub file: PathBuf,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Progress {
    /// When the last scrub ended, or else when the node first started, in Unix seconds.
    ended: u64,
    /// The last run that an unfinished scrub has read.
    after: Option<RunId>,
}

impl Progress {
    fn ended_now() -> Self {
        Self { ended: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(), after: None }
    }

    /// A damaged file makes a scrub due.
    fn load(file: &Path) -> Self {
        match fs::read(file) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_default(),
            Err(_) => Self::ended_now().save(file),
        }
    }

    fn save(self, file: &Path) -> Self {
        if let Err(error) = fs::write(file, serde_json::to_vec(&self).unwrap_or_default()) {
            tracing::debug!(%error, "cannot save the progress of the scrub");
        }
        self
    }
}

/// Limits the rate of a blocking reader.
struct Pace {
    bytes_per_second: u64,
    owed: Duration,
    /// Disconnects when the node stops.
    stop: Receiver<()>,
}

impl Pace {
    /// Waits as long as `bytes` take at the rate. Returns `false` if the node is stopping.
    fn admit(&mut self, bytes: u64) -> bool {
        self.owed += Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let pause =
            if self.owed < PAUSE_MIN { Duration::ZERO } else { std::mem::take(&mut self.owed) };
        self.stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
    }
}

/// Scrubs at the configured interval until it is dropped.
pub(super) async fn run(copies: &Copies) {
    let (config, file) = (&copies.scrub, copies.scrub.file.clone());
    let mut progress = platform::blocking(move || Progress::load(&file)).await.unwrap_or_default();
    loop {
        copies.scrubbed_at.store(progress.ended, Ordering::Relaxed);
        let rested = Progress::ended_now().ended.saturating_sub(progress.ended);
        tokio::time::sleep(config.interval.saturating_sub(Duration::from_secs(rested))).await;
        // A node that is behind the log would take a new run for a deleted one.
        while copies.node.catch_up(DEADLINE).await.is_err() {
            tokio::time::sleep(DEADLINE).await;
        }
        let (_running, stop) = mpsc::channel();
        let mut pace =
            Pace { bytes_per_second: config.bytes_per_second, owed: Duration::ZERO, stop };
        let (node, holdings) = (copies.node.clone(), Arc::clone(&copies.holdings));
        let file = config.file.clone();
        let scrubbed = platform::blocking(move || {
            scrub(&node, &holdings, progress, &file, &mut |bytes| pace.admit(bytes)).save(&file)
        });
        progress = scrubbed.await.unwrap_or_else(|_| Progress::ended_now());
    }
}

/// Continues a scrub until it ends or `pace` returns `false`. Blocks.
fn scrub(
    node: &Node,
    holdings: &Holdings,
    mut progress: Progress,
    file: &Path,
    pace: &mut dyn FnMut(u64) -> bool,
) -> Progress {
    let (after, mut saved) = (progress.after, Instant::now());
    for run in holdings.runs().into_iter().filter(|&run| Some(run) > after) {
        let found = find_parts(node, run);
        if matches!(found, Ok(None)) && matches!(node.history().is_missing_runs(), Ok(false)) {
            holdings.forget(run);
        }
        for stored in found.iter().flatten().flatten() {
            holdings.verify(stored, pace);
            if !pace(LOOKUP_BYTES) {
                return progress;
            }
        }
        progress.after = Some(run);
        if !pace(LOOKUP_BYTES) {
            return progress;
        } else if saved.elapsed() >= SAVE_EVERY {
            (progress, saved) = (progress.save(file), Instant::now());
        }
    }
    node.scrub(pace);
    if pace(0) { Progress::ended_now() } else { progress }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pace_holds_a_reader_to_the_rate_until_the_node_stops() {
        let (running, stop) = mpsc::channel();
        let mut pace = Pace { bytes_per_second: 1_000_000, owed: Duration::ZERO, stop };
        let began = Instant::now();
        assert!((0..120).all(|_| pace.admit(1_000)));
        assert!(began.elapsed() >= Duration::from_millis(100));
        drop(running);
        assert!(!pace.admit(1 << 40) && !pace.admit(0));
    }
}
