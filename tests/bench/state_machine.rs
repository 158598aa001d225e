//! Measures the state machine alone, without Raft. The limits are generous: they catch costs that
//! wrongly grow with the size of the DAG.

use std::hint::black_box;
use std::time::{Duration, Instant};

use quorate_test_notation::workloads::{self, Bench};

use crate::report::Figure;

/// The limit on the mean time to apply or to plan a transition.
const TRANSITION_MICROS_MAX: f64 = 500.0;

/// The limit on the time to copy a state for a snapshot.
const COPY_MS_MAX: f64 = 5.0;

/// The limit on the time to hash a state, which every node does periodically.
const DIGEST_MS_MAX: f64 = 500.0;

/// Runs every workload and returns its timings, each with its limit.
pub(crate) fn figures() -> Vec<Figure> {
    let mut figures = Vec::new();
    let mut add = |name: &str, bench: &Bench| {
        for (phase, total) in [("apply", bench.applying), ("plan", bench.planning)] {
            let micros = (total / bench.transitions).as_secs_f64() * 1e6;
            figures.push(figure(&format!("{phase}, {name}"), micros, "us", TRANSITION_MICROS_MAX));
        }
    };
    add("fan of 10,000 tasks", &workloads::fan_out_and_in_of_ten_thousand_tasks());
    add("10,000 due schedules", &workloads::ten_thousand_schedules_due_in_the_same_second());
    add("10,000 items", &workloads::ten_thousand_items_of_one_task(|_| {}));
    add("10,000 templates", &workloads::ten_thousand_tasks_with_templates());
    let blocked = workloads::a_thousand_tasks_behind_ten_thousand_unassignable_ones();
    add("behind 10,000 blocked tasks", &blocked);
    let runs = workloads::a_thousand_runs_of_ten_tasks();
    add("1,000 runs of 10 tasks", &runs);

    let mut copying = Duration::ZERO;
    let with_copy = workloads::fan_during_a_snapshot(|state| {
        let started = Instant::now();
        let copy = state.clone();
        copying = started.elapsed();
        copy
    });
    add("fan during a snapshot", &with_copy);
    figures.push(figure("copy 10,000 tasks", copying.as_secs_f64() * 1e3, "ms", COPY_MS_MAX));

    let started = Instant::now();
    black_box(runs.state.hash());
    let hashing = started.elapsed().as_secs_f64() * 1e3;
    figures.push(figure("hash 10,000 tasks", hashing, "ms", DIGEST_MS_MAX));
    figures
}

fn figure(measure: &str, value: f64, unit: &'static str, limit: f64) -> Figure {
    Figure::new("model", 1, measure, value, unit).within(limit)
}
