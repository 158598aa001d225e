//! Checks that large workloads finish, and that their cost in transitions and bytes is bounded.

use quorate_model::{Run, State};

use crate::workloads::{self, Bench};

/// The limit on the snapshot size per `for_each` item.
const ITEM_BYTES_MAX: usize = 200;

/// Each task takes one transition to assign and one to report. The rest is setup.
#[track_caller]
fn assert_two_transitions_per_task(bench: &Bench, tasks: u32, setup_max: u32) {
    let expected = 2 * tasks..=2 * tasks + setup_max;
    assert!(expected.contains(&bench.transitions), "{} transitions", bench.transitions);
}

#[test]
fn fan_out_and_in_of_ten_thousand_tasks() {
    assert_two_transitions_per_task(&workloads::fan_out_and_in_of_ten_thousand_tasks(), 10_000, 2);
}

/// T17: every schedule fires.
#[test]
fn ten_thousand_schedules_due_in_the_same_second() {
    let bench = workloads::ten_thousand_schedules_due_in_the_same_second();
    assert_eq!(bench.state.runs().len(), 10_000);
}

#[test]
fn ten_thousand_items_of_one_task() {
    let bench = workloads::ten_thousand_items_of_one_task(|state| {
        let config = bincode::config::standard();
        let bytes = bincode::serde::encode_to_vec(state, config).expect("it encodes").len();
        assert!(bytes < 10_000 * ITEM_BYTES_MAX, "a snapshot takes {bytes} bytes");
    });
    assert_two_transitions_per_task(&bench, 10_000, 10);
}

#[test]
fn a_thousand_runs_of_ten_tasks() {
    assert_two_transitions_per_task(&workloads::a_thousand_runs_of_ten_tasks(), 10_000, 1_001);
}

#[test]
fn ten_thousand_tasks_with_templates() {
    assert_two_transitions_per_task(&workloads::ten_thousand_tasks_with_templates(), 10_000, 2);
}

#[test]
fn a_thousand_tasks_behind_ten_thousand_unassignable_ones() {
    let bench = workloads::a_thousand_tasks_behind_ten_thousand_unassignable_ones();
    assert_two_transitions_per_task(&bench, 1_000, 0);
}

#[test]
fn a_copy_of_the_state_does_not_copy_the_runs() {
    let address = |state: &State| {
        std::ptr::from_ref::<Run>(state.runs().values().next().expect("the state has a run"))
    };
    let bench = workloads::fan_during_a_snapshot(|state| {
        let copy = state.clone();
        assert_eq!(address(&copy), address(state), "the copy must share the run");
        copy
    });
    assert_two_transitions_per_task(&bench, 10_000, 2);
}

#[test]
fn a_copy_of_ten_thousand_tasks_has_the_same_digest() {
    let state = workloads::a_thousand_runs_of_ten_tasks().state;
    let copy = state.clone();
    assert_eq!(copy.hash(), state.hash());
    assert_ne!(state.hash(), State::default().hash());
}
