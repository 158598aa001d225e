//! Lists runs in an order other than newest first.
//!
//! The history is sorted by creation time only. Each page therefore scans the summaries of all
//! candidates, keeps those that come next in the order, and loads only these runs.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{ArchivedRun, DurationMs, RunId, RunSummary, UnixMs};
use quorate_wire::request::{RunOrder, RunSortKey};

use super::{FINISHED_READ, FINISHED_READS_MAX, Listing, SortKey};
use crate::server::error::{ApiError, bad_query};

/// Maximum reads of summaries per page. A page cannot end early, because any run that was not
/// scanned could come first.
const SUMMARY_READS_MAX: usize = 100;

/// A run's position in an order, encoded so that smaller bytes come first: the sort value, and
/// then the [`SortKey`].
pub(super) type Rank = [u8; 32];

/// A page of runs, and the position at which it ends if more may follow.
type RankedPage = (Vec<ArchivedRun>, Option<Rank>);

fn rank(order: RunOrder, key: SortKey, logical_time: UnixMs, took: Option<DurationMs>) -> Rank {
    let value = match (order.key, took) {
        (RunSortKey::CreatedAt, _) => key.0.0,
        (RunSortKey::LogicalTime, _) => logical_time.0,
        (RunSortKey::Duration, Some(took)) => took.0.saturating_add(1),
        // An unfinished run comes first in both directions.
        (RunSortKey::Duration, None) if order.ascending => 0,
        (RunSortKey::Duration, None) => u64::MAX,
    };
    let mut rank = [0; 32];
    rank[..8].copy_from_slice(&value.to_be_bytes());
    rank[8..].copy_from_slice(&key.bytes());
    if order.ascending { rank } else { rank.map(|byte| !byte) }
}

/// The first runs after a position, up to a fixed number.
struct Candidates {
    order: RunOrder,
    after: Option<Rank>,
    capacity: usize,
    /// A run from the history is not loaded yet.
    runs: BTreeMap<Rank, (RunId, Option<ArchivedRun>)>,
    /// Whether later runs were dropped.
    has_more: bool,
}

impl Candidates {
    fn add_run(&mut self, found: ArchivedRun) {
        let run = &found.run;
        let took = run.ended_at().map(|ended| ended.since(run.created.at));
        let rank = rank(self.order, SortKey::of(&found), run.logical_time, took);
        self.add(rank, found.id, Some(found));
    }

    fn add_summary(&mut self, summary: &RunSummary) {
        let key = SortKey::of_summary(summary);
        let rank = rank(self.order, key, summary.logical_time, Some(summary.took));
        self.add(rank, summary.run, None);
    }

    fn add(&mut self, rank: Rank, id: RunId, run: Option<ArchivedRun>) {
        if self.after.is_some_and(|after| rank <= after) {
            return;
        }
        self.runs.insert(rank, (id, run));
        if self.runs.len() > self.capacity {
            self.runs.pop_last();
            self.has_more = true;
        }
    }
}

impl Listing<'_> {
    /// Returns the runs that follow `after` in the given order.
    pub(super) fn sorted_page(
        self,
        order: RunOrder,
        after: Option<Rank>,
    ) -> Result<RankedPage, ApiError> {
        // Some filters need the whole run, so any number of candidates may fail them.
        let capacity = if self.filter.is_known_to_history() {
            self.limit + 1
        } else {
            FINISHED_READ * FINISHED_READS_MAX
        };
        let mut candidates =
            Candidates { order, after, capacity, runs: BTreeMap::new(), has_more: false };
        let all = self.unlimited();
        if let Some(parent) = self.filter.parent {
            for run in all.children(parent, None)?.0 {
                candidates.add_run(run);
            }
            return self.load(candidates);
        }
        // Read live runs first. A run archived in between then appears in both, not in neither.
        let mut seen = BTreeSet::new();
        for (key, run) in all.live(None) {
            seen.insert(key);
            candidates.add_run(run);
        }
        if !self.filter.is_for_live_only() {
            self.add_finished(&seen, &mut candidates)?;
        }
        self.load(candidates)
    }

    fn add_finished(
        self,
        seen: &BTreeSet<SortKey>,
        candidates: &mut Candidates,
    ) -> Result<(), ApiError> {
        let mut before = self.newest(None);
        for _ in 0..SUMMARY_READS_MAX {
            let (batch, reached) = self.read_summaries(before)?;
            for summary in batch.iter().filter(|one| !seen.contains(&SortKey::of_summary(one))) {
                candidates.add_summary(summary);
            }
            if reached.is_none() {
                return Ok(());
            }
            before = reached;
        }
        let why = "cannot sort 1,000,000 or more finished runs; filter by workflow, state or \
                   creation time, or use the default order";
        Err(bad_query("order_by", why))
    }

    /// Loads the candidates in order until the page is full.
    fn load(self, candidates: Candidates) -> Result<RankedPage, ApiError> {
        let (mut page, mut reached) = (Vec::new(), None);
        for (rank, (id, run)) in candidates.runs {
            let run = if run.is_some() { run } else { self.load_match(id)? };
            if run.is_some() && page.len() == self.limit {
                return Ok((page, reached));
            }
            page.extend(run);
            reached = Some(rank);
        }
        Ok((page, reached.filter(|_| candidates.has_more)))
    }
}
