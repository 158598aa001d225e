//! The limits on the number and age of a workflow's finished runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::types::id::{DurationMs, Name, RunId, UnixMs};

/// The most runs pruned per entry, so that deleting them does not delay the next entry.
pub const PRUNE_MAX: usize = 1_000;

/// The retention policy, applied to each workflow separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The most finished runs to keep. The oldest are pruned first. Default: 10,000.
    pub keep_count: usize,
    /// How long a run is kept. Default: 70 days, because at the end of a month
    /// tasks may still wait for runs from the start of the previous month.
    pub keep_age: DurationMs,
    /// The number of newest runs that are kept longer, for workflows that run rarely. Default:
    /// 1,000, about a year at a few runs a day.
    pub few_count: usize,
    /// How long those runs are kept. Default: 400 days, which covers the same month of last year.
    pub few_age: DurationMs,
}

/// A day in milliseconds.
const DAY_MS: u64 = 24 * 3_600_000;

impl Default for Retention {
    fn default() -> Self {
        Self {
            keep_count: 10_000,
            keep_age: DurationMs(70 * DAY_MS),
            few_count: 1_000,
            few_age: DurationMs(400 * DAY_MS),
        }
    }
}

impl Retention {
    /// Whether a run of this age is kept, if its workflow has `newer` finished runs.
    pub(super) fn keeps(self, newer: usize, age: DurationMs) -> bool {
        let age_max =
            if newer < self.few_count { self.few_age.max(self.keep_age) } else { self.keep_age };
        newer < self.keep_count && age <= age_max
    }
}

/// The fields of a finished run that retention needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// Its id.
    pub run: RunId,
    /// Its workflow.
    pub workflow: Name,
    /// When it was created.
    pub created_at: UnixMs,
}

/// Up to [`PRUNE_MAX`] runs to prune, oldest first. The rest are left for the next call.
///
/// This applies one policy to the age since creation. The leader uses
/// [`Dependents::prunable`](super::Dependents::prunable), which also spares runs that are in use.
#[must_use]
pub fn prunable(finished: &[Finished], policy: Retention, now: UnixMs) -> Vec<RunId> {
    let mut by_workflow: BTreeMap<&Name, Vec<&Finished>> = BTreeMap::new();
    for run in finished {
        by_workflow.entry(&run.workflow).or_default().push(run);
    }
    let mut expired = Vec::new();
    for mut runs in by_workflow.into_values() {
        runs.sort_unstable_by_key(|run| Reverse((run.created_at, run.run)));
        let is_surplus =
            |&(at, run): &(usize, &Finished)| !policy.keeps(at, now.since(run.created_at));
        expired.extend(runs.into_iter().enumerate().filter(is_surplus).map(|(_, run)| run));
    }
    expired.sort_unstable_by_key(|run| (run.created_at, run.run));
    expired.into_iter().take(PRUNE_MAX).map(|run| run.run).collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn finished(number: u128, workflow: &str, created_at: u64) -> Finished {
        let run = RunId(Uuid::from_u128(number));
        Finished { run, workflow: workflow.parse().unwrap(), created_at: UnixMs(created_at) }
    }

    fn pruned(finished: &[Finished], keep_count: usize, keep_age: u64, now: u64) -> Vec<u128> {
        let keep_age = DurationMs(keep_age);
        let policy = Retention { keep_count, keep_age, few_count: 0, few_age: DurationMs(0) };
        prunable(finished, policy, UnixMs(now)).iter().map(|run| run.0.as_u128()).collect()
    }

    #[test]
    fn keeps_the_latest_of_each_workflow() {
        let runs =
            [finished(1, "a", 10), finished(2, "a", 30), finished(3, "a", 20), finished(4, "b", 5)];
        assert_eq!(pruned(&runs, 3, 1_000, 100), [0; 0]);
        assert_eq!(pruned(&runs, 2, 1_000, 100), [1]);
        assert_eq!(pruned(&runs, 1, 1_000, 100), [1, 3]);
        assert_eq!(pruned(&runs, 0, 1_000, 100), [4, 1, 3, 2]);
    }

    #[test]
    fn keeps_a_run_up_to_its_age_and_no_longer() {
        let runs = [finished(1, "a", 10), finished(2, "a", 11)];
        assert_eq!(pruned(&runs, 10, 90, 100), [0; 0]);
        assert_eq!(pruned(&runs, 10, 89, 100), [1]);
        assert_eq!(pruned(&runs, 10, 0, 5), [0; 0], "a clock that is behind prunes nothing");
    }

    #[test]
    fn newest_runs_are_kept_longer() {
        let runs = [finished(1, "a", 10), finished(2, "a", 20), finished(3, "a", 90)];
        let (keep_age, few_age) = (DurationMs(50), DurationMs(80));
        let policy = Retention { keep_count: 10, keep_age, few_count: 2, few_age };
        let pruned = |now| {
            prunable(&runs, policy, UnixMs(now))
                .iter()
                .map(|run| run.0.as_u128())
                .collect::<Vec<_>>()
        };
        assert_eq!(pruned(100), [1]);
        assert_eq!(pruned(101), [1, 2]);
    }

    #[test]
    fn prunes_a_bounded_number_oldest_first() {
        let runs: Vec<Finished> =
            (0..2_500).map(|at| finished(at, "a", 5_000 - u64::try_from(at).unwrap())).collect();
        let first = pruned(&runs, 0, 1_000, 5_000);
        assert_eq!(first.len(), PRUNE_MAX);
        assert_eq!(first[..2], [2_499, 2_498]);
    }

    #[test]
    fn breaks_creation_time_ties_by_run_id() {
        let runs = [finished(2, "a", 10), finished(1, "a", 10), finished(3, "a", 10)];
        assert_eq!(pruned(&runs, 1, 1_000, 10), [1, 2]);
    }
}
