//! Assertions that run the judge at the end of a test.

use crate::harness::Cluster;
use crate::judge::{Coverage, Verdict, judge};

/// A coverage requirement: `what` must be seen at least `needed` times.
pub(crate) fn seen(what: &str, seen: usize, needed: usize) -> Coverage {
    Coverage { what: what.to_owned(), seen, needed }
}

/// Asserts that the judge passes the history. All runs must have finished. An inconclusive verdict
/// fails the test.
#[track_caller]
pub(crate) fn assert_history_valid(cluster: &Cluster, coverage: Vec<Coverage>) {
    assert_history_valid_with_losses(cluster, coverage, 0);
}

/// Like [`assert_history_valid`], and requires at least `needed` lost attempts.
#[track_caller]
pub(crate) fn assert_history_valid_with_losses(
    cluster: &Cluster,
    coverage: Vec<Coverage>,
    needed: usize,
) {
    let mut history = cluster.history();
    history.coverage = coverage;
    history.coverage.push(seen("attempts lost with their workers", history.losses(), needed));
    let verdict = judge(&history);
    assert_eq!(verdict, Verdict::Pass, "{verdict}");
}
