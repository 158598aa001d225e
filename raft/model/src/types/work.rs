//! Counts work in debug builds, so that tests can check its growth without a clock.
//!
//! A unit is a task that is looked up, searched or copied, a lookup of a workflow's concurrency
//! groups, or a parsed byte of JSON. The model never reads the count.

use std::cell::Cell;

thread_local! {
    static DONE: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn count(units: usize) {
    if cfg!(debug_assertions) {
        DONE.set(DONE.get().wrapping_add(units));
    }
}

/// Returns the units of work that `step` does on this thread.
pub fn measure(step: impl FnOnce()) -> usize {
    let before = DONE.get();
    step();
    DONE.get().wrapping_sub(before)
}
