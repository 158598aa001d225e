//! Checks the lease protocol's invariants, and that each rule is necessary for them.

use quorate_test_support::size::short_or_full;
use stateright::Checker as _;

use crate::lease::{
    ACCOUNTED_FOR, AUTHORISED, Bounds, LeaseModel, Rule, SINGLE_EXECUTION, STARTS_ONCE,
};
use crate::{counterexample, exhaust};

/// Two leaders, two registrations, one agent restart, and an attempt for each worker.
const BOUNDS: Bounds = Bounds { terms: 2, attempts: 2, registrations: 2, restarts: 1, messages: 2 };

/// For counterexamples that need neither a second registration nor a restart.
const PLAIN: Bounds = Bounds { registrations: 1, restarts: 0, ..BOUNDS };

/// The agent restarts but does not register again.
const RESTARTED: Bounds = Bounds { restarts: 1, ..PLAIN };

/// The agent registers again but does not restart.
const REGISTERED: Bounds = Bounds { registrations: 2, ..PLAIN };

/// The bounds of a search that visits every state. The short form has one message in flight.
fn sized(bounds: Bounds) -> Bounds {
    Bounds { messages: short_or_full(1, bounds.messages), ..bounds }
}

/// Reads `QUORATE_BOUNDS=terms,attempts,registrations,restarts,messages` for a deeper search.
fn bounds() -> Bounds {
    let Ok(text) = std::env::var("QUORATE_BOUNDS") else { return sized(BOUNDS) };
    let numbers: Vec<u8> = text.split(',').map(|part| part.parse().expect("a number")).collect();
    let [terms, attempts, registrations, restarts, messages] = numbers[..] else {
        panic!("expected five numbers, got {text:?}");
    };
    assert!((1..=3).contains(&terms) && attempts <= 7 && registrations <= 7, "too large: {text:?}");
    Bounds { terms, attempts, registrations, restarts, messages: messages.into() }
}

#[test]
fn with_every_rule_all_invariants_hold() {
    let bounds = bounds();
    println!("{bounds:?}");
    let checker = exhaust(LeaseModel::new(bounds, &[]));
    let missed = checker.model().missed();
    assert!(missed.is_empty(), "the model never reached {missed:?}");
}

/// `on_master_loss: continue`.
#[test]
fn task_that_outlives_its_lease_starts_nowhere_else() {
    exhaust(LeaseModel::going_on(sized(BOUNDS), &[]));
}

#[test]
fn task_that_outlives_its_lease_must_not_be_reassigned() {
    let without = &[Rule::KeepWhatGoesOn];
    assert_breaks_with(|| LeaseModel::going_on(PLAIN, without), &[(SINGLE_EXECUTION, 10)]);
}

#[test]
fn worker_must_not_report_a_running_task_as_lost() {
    let without = &[Rule::LookBeforeDisowning];
    assert_breaks_with(|| LeaseModel::going_on(REGISTERED, without), &[(SINGLE_EXECUTION, 10)]);
}

/// Asserts the length of each property's shortest counterexample without `rules`, ticks included.
#[track_caller]
fn assert_breaks(rules: &'static [Rule], bounds: Bounds, broken: &[(&'static str, usize)]) {
    assert_breaks_with(|| LeaseModel::new(bounds, rules), broken);
}

#[track_caller]
fn assert_breaks_with(model: impl Fn() -> LeaseModel, broken: &[(&'static str, usize)]) {
    let rules = model().without;
    for &(property, fewest) in broken {
        let steps = counterexample(&model, property, fewest);
        let steps = steps.unwrap_or_else(|| panic!("still holds without {rules:?}: {property}"));
        assert_eq!(steps.len(), fewest, "without {rules:?}, not \"{property}\": {steps:?}");
        println!("without {rules:?}, not \"{property}\", in {} steps: {steps:?}", steps.len());
    }
}

#[test]
fn lease_counted_from_the_response_outlasts_the_leaders_deadline() {
    assert_breaks(&[Rule::CountFromSend], PLAIN, &[(ACCOUNTED_FOR, 4), (SINGLE_EXECUTION, 13)]);
}

/// `NeverRevive` and `MarkEnding` back each other up. A renewal granted while the lease is ending
/// can only arrive after the worker's deadline, because the leader waited for that. Either rule
/// alone prevents overlapping attempts, and the implementation has both.
#[test]
fn lease_revived_while_ending_outlives_its_end() {
    let both = &[Rule::NeverRevive, Rule::MarkEnding];
    assert_breaks(both, PLAIN, &[(ACCOUNTED_FOR, 9), (SINGLE_EXECUTION, 13)]);
    exhaust(LeaseModel::new(sized(REGISTERED), &[Rule::MarkEnding]));
    exhaust(LeaseModel::new(sized(REGISTERED), &[Rule::NeverRevive]));
}

/// `NeverRevive` is still needed: a restarted agent does not know what was killed at the deadline,
/// so a revived lease would let it accept the start order again.
#[test]
fn revived_lease_restarts_a_killed_attempt() {
    assert_breaks(&[Rule::NeverRevive], RESTARTED, &[(STARTS_ONCE, 14)]);
}

#[test]
fn renewal_without_a_quorum_extends_an_ended_lease() {
    assert_breaks(
        &[Rule::QuorumBeforeRenewal],
        PLAIN,
        &[(ACCOUNTED_FOR, 5), (SINGLE_EXECUTION, 14)],
    );
}

#[test]
fn lease_ends_too_early_without_either_margin() {
    assert_breaks(&[Rule::DriftMargin], PLAIN, &[(SINGLE_EXECUTION, 9)]);
    assert_breaks(&[Rule::KillMargin], PLAIN, &[(SINGLE_EXECUTION, 9)]);
}

#[test]
fn new_leader_must_wait_out_earlier_leases() {
    assert_breaks(&[Rule::NewLeaderWaits], PLAIN, &[(SINGLE_EXECUTION, 7)]);
}

#[test]
fn acting_before_commit_overlaps_attempts() {
    assert_breaks(&[Rule::CommitBeforeAct], PLAIN, &[(AUTHORISED, 7), (SINGLE_EXECUTION, 13)]);
}

#[test]
fn start_order_after_the_deadline_must_be_refused() {
    assert_breaks(&[Rule::StartInsideLease], PLAIN, &[(SINGLE_EXECUTION, 10)]);
}

#[test]
fn duplicate_start_order_must_be_refused() {
    assert_breaks(&[Rule::StartOnce], PLAIN, &[(STARTS_ONCE, 5), (SINGLE_EXECUTION, 7)]);
}

#[test]
fn start_order_for_an_older_registration_must_be_refused() {
    assert_breaks(&[Rule::OwnEpoch], REGISTERED, &[(SINGLE_EXECUTION, 6)]);
}

#[test]
fn attempt_not_killed_at_the_deadline_overlaps_its_successor() {
    assert_breaks(&[Rule::KillAtDeadline], PLAIN, &[(SINGLE_EXECUTION, 10)]);
}

#[test]
fn lease_must_not_be_released_while_a_task_runs() {
    assert_breaks(&[Rule::ReleaseWhenQuiet], PLAIN, &[(SINGLE_EXECUTION, 6)]);
}

/// The keeper, and so the lease, outlives the agent. An agent that restarts after sending a release
/// must not resume that lease, because the release may still be in flight.
#[test]
fn released_lease_must_not_be_resumed() {
    assert_breaks(&[Rule::ReleaseIsFinal], RESTARTED, &[(SINGLE_EXECUTION, 8)]);
}

#[test]
fn registering_while_a_task_runs_overlaps_attempts() {
    assert_breaks(&[Rule::RegisterWhenQuiet], REGISTERED, &[(SINGLE_EXECUTION, 8)]);
}

/// A restarted agent has forgotten which attempts ended and were recorded. A deposed leader may
/// also have missed those outcomes, and would start the attempts again.
#[test]
fn resume_without_a_quorum_restarts_a_finished_attempt() {
    let broken = [(STARTS_ONCE, 10), (SINGLE_EXECUTION, 11)];
    assert_breaks(&[Rule::QuorumBeforeResume], RESTARTED, &broken);
}

#[test]
fn a_report_of_an_older_attempt_must_not_end_a_newer_one() {
    let bounds = Bounds { attempts: 3, ..PLAIN };
    assert_breaks(&[Rule::FenceReports], bounds, &[(AUTHORISED, 7), (SINGLE_EXECUTION, 8)]);
}

#[test]
fn outcome_must_not_be_reported_while_processes_run() {
    assert_breaks(&[Rule::ReportWhenDead], PLAIN, &[(SINGLE_EXECUTION, 6)]);
}

/// One message at a time keeps the additional timers of graces and extensions affordable.
const QUIET: Bounds = Bounds { messages: 1, ..BOUNDS };

#[test]
fn grace_and_extension_never_overlap_attempts() {
    let bounds = Bounds { restarts: 0, ..QUIET };
    exhaust(LeaseModel::new(bounds, &[]).extending());
    exhaust(LeaseModel::with_grace(bounds, &[]).extending());
}

#[test]
#[ignore = "long"]
fn grace_and_extension_never_overlap_attempts_across_a_restart() {
    exhaust(LeaseModel::new(QUIET, &[]).extending());
    exhaust(LeaseModel::with_grace(QUIET, &[]).extending());
}

#[test]
fn every_rule_of_a_grace_is_necessary() {
    let cases: [(&'static [Rule], usize); 5] = [
        (&[Rule::KeepWhatGoesOn], 8),
        (&[Rule::WaitForGrace], 12),
        (&[Rule::KillAtDeadline], 13),
        (&[Rule::GraceOfAttempt], 12),
        (&[Rule::NewLeaderWaitsForGrace], 13),
    ];
    for (without, steps) in cases {
        let bounds = Bounds { restarts: 0, ..QUIET };
        assert_breaks_with(
            || LeaseModel::with_grace(bounds, without),
            &[(SINGLE_EXECUTION, steps)],
        );
    }
    let bounds = Bounds { terms: 1, attempts: 3, restarts: 0, ..QUIET };
    assert_breaks_with(
        || LeaseModel::with_grace(bounds, &[Rule::FenceGraceEnd]),
        &[(SINGLE_EXECUTION, 17)],
    );
}

#[test]
fn every_rule_of_an_extension_is_necessary() {
    let plain = |without| LeaseModel::new(Bounds { messages: 1, ..PLAIN }, without).extending();
    assert_breaks_with(|| plain(&[Rule::CommitExtension]), &[(SINGLE_EXECUTION, 13)]);
    assert_breaks_with(|| plain(&[Rule::KeepExtension]), &[(SINGLE_EXECUTION, 14)]);
}

#[test]
#[ignore = "long"]
fn extension_must_outlive_its_registration() {
    let graced = || LeaseModel::with_grace(QUIET, &[Rule::CarryExtension]).extending();
    assert_breaks_with(graced, &[(SINGLE_EXECUTION, 18)]);
}
