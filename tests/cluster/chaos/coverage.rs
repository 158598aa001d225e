//! J13: what must have been seen for a pass to mean anything.

use std::time::Duration;

use super::deed::{Deed, Outcome, tally};
use super::plan::{Fault, Part, Planned, Who};
use super::{CALM, CLIENTS, NODES};
use crate::harness::Cluster;
use crate::judge::{Coverage, History};
use crate::verdict::seen;
use crate::verify::Proofs;

/// Attempts that must begin in a calm second.
const STARTS_PER_CALM_SECOND: usize = 2;

/// Leaders that were hit, for one term to be seen: a node can be hit in the moment before it
/// leads, and a term can be over before anybody asks.
const HITS_PER_TERM: usize = 3;

/// Terms of which the last says nothing new.
const TERMS_ENOUGH: usize = 4;

/// Attempts that were lost with their workers, of which one at least must have come back to say
/// how it ended.
const LOSSES_PER_LATE_WORD: usize = 20;

/// Who is away for so long lacks more than the logs of the others have, where those are short.
const AWAY: Duration = Duration::from_secs(10);

/// What was seen besides the history.
#[derive(Debug)]
pub(super) struct Sights {
    /// How long there were faults.
    pub(super) lasted: Duration,
    /// Attempts that began in the calm before and after.
    pub(super) calm: [usize; 2],
    /// Terms in which a node said that it led.
    pub(super) terms: usize,
    /// How many snapshots nodes were sent, where logs are short.
    pub(super) snapshots: Option<usize>,
    pub(super) proofs: Proofs,
}

/// How many snapshots the nodes say that they were sent.
pub(super) fn snapshots_installed(cluster: &Cluster) -> usize {
    cluster.nodes.iter().map(|node| node.log().matches("snapshot installed").count()).sum()
}

/// What was seen, and how much of it is needed.
pub(super) fn coverage(history: &History, deeds: &[Deed], sights: &Sights) -> Vec<Coverage> {
    let Sights { lasted, calm: [before, after], terms, snapshots, proofs } = sights;
    let of = |column: usize| tally(deeds).values().map(|counts| counts[column]).sum::<usize>();
    let seconds = whole_seconds(*lasted);
    let starts = STARTS_PER_CALM_SECOND * whole_seconds(CALM);
    let fired = history.beat.as_ref().map_or(0, |beat| beat.runs.len());
    let done = || deeds.iter().filter(|deed| deed.outcome == Outcome::Installed);
    // Twice may hit a worker that has nothing to do.
    let bereft = done().filter(|deed| deed.planned.fault.takes_tasks()).count() > 2;
    let hits = done().filter(|deed| deed.hit_leader && deed.planned.fault.unseats()).count();
    let mut coverage = vec![
        // One that could not be had here is no fault of the test; one that may not have bitten is.
        seen("faults installed of those not skipped", of(0), (of(0) + of(2)).div_ceil(2)),
        seen("faults installed", of(0), (seconds / 15).max(1)),
        seen("starts before the first fault", *before, starts),
        seen("starts after the last fault", *after, starts),
        seen("runs", history.runs.len(), CLIENTS),
        seen("runs of a schedule", fired, seconds / 20),
        seen("looks at tasks", history.observations.len(), 50),
        seen("reads that must not be old", history.accesses.len(), 20),
        seen("attempts lost with their workers", history.losses(), usize::from(bereft)),
        seen("terms with a leader", *terms, (1 + hits / HITS_PER_TERM).min(TERMS_ENOUGH)),
        seen("proofs by verify", proofs.proven, NODES + 1),
    ];
    if let Some(snapshots) = snapshots {
        let needed = done().any(needs_a_snapshot);
        coverage.push(seen("snapshots sent to nodes", *snapshots, usize::from(needed)));
    } else {
        // The log is whole, so all that ever was refused is in it.
        let superseded = usize::try_from(proofs.superseded).unwrap_or(usize::MAX);
        let needed = history.losses() / LOSSES_PER_LATE_WORD;
        coverage.push(seen("late words refused", superseded, needed.min(1)));
    }
    coverage
}

/// Whether a node came back, or came anew, when the others had long gone on.
fn needs_a_snapshot(deed: &Deed) -> bool {
    let Planned { fault, lasts } = deed.planned;
    let is_away =
        matches!(fault, Fault::Pause(Who::Node(_) | Who::Leader, Part::Agent | Part::Synced));
    // Early on everything is still in the log.
    deed.at > AWAY && (matches!(fault, Fault::Replace(_)) || is_away && lasts > AWAY)
}

fn whole_seconds(span: Duration) -> usize {
    usize::try_from(span.as_secs()).unwrap_or(usize::MAX)
}
