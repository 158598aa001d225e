//! Checks that each tick fires exactly once, and that each rule is necessary for that.

use crate::fire_once::{
    Bounds, COMMITTED_FIRST, DECIDED_ONCE, FireModel, NONE_PASSED_OVER, ONE_EFFECT, Rule,
};
use crate::{counterexample, exhaust};

/// Three leaders, and an edit while ticks are due.
const EDITED: Bounds = Bounds { terms: 3, versions: 2, restores: 0, proposals: 3 };

/// Three leaders, and a restore from a backup.
const RESTORED: Bounds = Bounds { terms: 3, versions: 1, restores: 1, proposals: 3 };

#[test]
fn with_every_rule_each_tick_fires_once() {
    exhaust(FireModel { bounds: EDITED, without: &[] });
}

#[test]
fn tick_keeps_its_run_id_after_a_restore() {
    exhaust(FireModel { bounds: RESTORED, without: &[] });
}

/// Asserts that without `rules`, the shortest counterexample to `property` has `fewest` steps.
#[track_caller]
fn assert_breaks(rules: &'static [Rule], bounds: Bounds, property: &'static str, fewest: usize) {
    let model = || FireModel { bounds, without: rules };
    let steps = counterexample(model, property, fewest);
    let steps = steps.unwrap_or_else(|| panic!("still holds without {rules:?}: {property}"));
    assert_eq!(steps.len(), fewest, "without {rules:?}, not \"{property}\": {steps:?}");
    println!("without {rules:?}, not \"{property}\", in {} steps: {steps:?}", steps.len());
}

#[test]
fn duplicate_proposal_fires_twice_without_the_cursor_check() {
    assert_breaks(&[Rule::CursorInApply], EDITED, DECIDED_ONCE, 4);
    assert_breaks(&[Rule::CursorInApply], EDITED, NONE_PASSED_OVER, 7);
}

#[test]
fn run_started_before_commit_may_never_be_committed() {
    assert_breaks(&[Rule::CommitBeforeAct], EDITED, COMMITTED_FIRST, 2);
    assert_breaks(&[Rule::CommitBeforeAct], EDITED, ONE_EFFECT, 4);
}

#[test]
fn tick_can_be_lost_between_two_entries() {
    assert_breaks(&[Rule::OneEntry], EDITED, NONE_PASSED_OVER, 3);
}

#[test]
fn resetting_the_cursor_on_edit_fires_ticks_twice() {
    assert_breaks(&[Rule::CursorOutlivesVersion], EDITED, DECIDED_ONCE, 5);
}

#[test]
fn snapshot_without_the_cursor_fires_ticks_twice() {
    assert_breaks(&[Rule::CursorInSnapshot], EDITED, DECIDED_ONCE, 5);
}

/// The cursor alone prevents duplicate decisions. The derived id protects external systems that
/// remember a run that the cluster has lost, such as a database or a client that retries.
#[test]
fn random_run_id_duplicates_side_effects_after_a_restore() {
    exhaust(FireModel { bounds: EDITED, without: &[Rule::IdFromTick] });
    assert_breaks(&[Rule::IdFromTick], RESTORED, ONE_EFFECT, 9);
}

/// A known limit: the id includes the version, so an edit after a restore yields a different id.
#[test]
fn restore_with_an_edit_duplicates_side_effects() {
    let bounds = Bounds { versions: 2, ..RESTORED };
    assert_breaks(&[], bounds, ONE_EFFECT, 10);
}
