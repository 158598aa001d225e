//! The runs that may have files to upload.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_model::RunId;
use tokio::time::Instant;

/// How many runs of each lane are uploaded at a time.
const RUNNING_MAX: usize = 16;

/// The changes to a run within this time share one upload.
pub(super) const GATHER: Duration = Duration::from_millis(250);

const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Lanes have separate limits, so that a backlog does not delay the files of new runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    Fresh,
    Backlog,
}

struct Entry {
    since: Instant,
    lane: Lane,
    delay: Duration,
    /// Whether the run has changed since its last upload began.
    has_changed: bool,
}

#[derive(Default)]
pub(super) struct Queue {
    /// Waiting and running uploads.
    entries: BTreeMap<RunId, Entry>,
    waiting: [BTreeSet<(Instant, RunId)>; 2],
    running: [usize; 2],
}

impl Queue {
    pub(super) fn add(&mut self, run: RunId, lane: Lane) {
        match self.entries.get_mut(&run) {
            Some(entry) => entry.has_changed = true,
            None => self.insert(
                run,
                Entry { since: Instant::now(), lane, delay: GATHER, has_changed: true },
            ),
        }
    }

    fn insert(&mut self, run: RunId, entry: Entry) {
        self.waiting[entry.lane as usize].insert((Instant::now() + entry.delay, run));
        self.entries.insert(run, entry);
    }

    /// Returns a run whose upload may start. The caller must [`finish`](Self::finish) it.
    pub(super) fn start(&mut self) -> Option<RunId> {
        let lane = self.waiting.iter().zip(self.running).position(|(waiting, running)| {
            running < RUNNING_MAX && waiting.first().is_some_and(|(due, _)| *due <= Instant::now())
        })?;
        let (_, run) = self.waiting[lane].pop_first()?;
        self.entries.get_mut(&run)?.has_changed = false;
        self.running[lane] += 1;
        Some(run)
    }

    pub(super) fn finish(&mut self, run: RunId, has_failed: bool) {
        let Some(entry) = self.entries.remove(&run) else { return };
        self.running[entry.lane as usize] -= 1;
        if has_failed {
            let delay = (2 * entry.delay).min(BACKOFF_MAX);
            self.insert(run, Entry { lane: Lane::Backlog, delay, ..entry });
        } else if entry.has_changed {
            self.add(run, Lane::Fresh);
        }
    }

    pub(super) fn runs(&self) -> impl ExactSizeIterator<Item = RunId> {
        self.entries.keys().copied()
    }

    pub(super) fn oldest(&self) -> Option<Instant> {
        self.entries.values().map(|entry| entry.since).min()
    }
}
