//! Limits on templates, and the accounting that enforces those that span several templates.
//!
//! Cost is counted in steps, never in time, so every node reaches the same verdict.

use std::cell::Cell;

/// Steps that one template may always take. A step is one engine instruction, or 64 bytes of data.
/// This is enough for a loop over a few thousand items.
pub const FUEL: u64 = 100_000;

/// Steps that all templates of one task may take together.
pub const TASK_FUEL_MAX: u64 = 100 * FUEL;

/// Bytes that the expressions of one template may add to it. The result is written to the log.
pub const RENDERED_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of a condition, or of a `${{ ... }}` that makes up a whole string.
pub const EXPRESSION_BYTES_MAX: usize = 16 * 1024;

/// Maximum depth of an expression. Each bracket, and each operator, filter, attribute or `elif`
/// in a chain, adds a level.
pub const EXPRESSION_DEPTH_MAX: usize = 1_000;

/// Maximum nesting of the lists and maps that a template builds. JSON input nests at most 128
/// levels, so a template can still wrap any input.
pub const VALUE_DEPTH_MAX: usize = 200;

/// Maximum size of a list or map that a template builds: the bytes of its strings, plus 16 for
/// each item. An item that occurs several times counts each time, as it does when printed.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// List and map items that one template may copy, compare or inspect in total.
pub const ITEM_VISITS_MAX: usize = 10_000_000;

thread_local! {
    static USED: Cell<u64> = const { Cell::new(0) };
    /// The value of `USED` at which the current [`with_task_fuel`] call runs out.
    static CEILING: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// Returns the steps that templates have taken on this thread.
///
/// Only the difference between two readings has a meaning, and only without an `await` between
/// them.
#[must_use]
pub fn fuel_used() -> u64 {
    USED.get()
}

/// Runs `work`, limiting the templates that it evaluates to [`TASK_FUEL_MAX`] steps together.
/// A nested call shares the limit of the outer call.
pub fn with_task_fuel<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(u64);
    impl Drop for Restore {
        fn drop(&mut self) {
            CEILING.set(self.0);
        }
    }
    let outer = Restore(CEILING.get());
    CEILING.set(outer.0.min(fuel_used().saturating_add(TASK_FUEL_MAX)));
    work()
}

pub(crate) fn charge(steps: u64) {
    USED.set(fuel_used().saturating_add(steps));
}

pub(crate) fn is_task_fuel_spent() -> bool {
    fuel_used() >= CEILING.get()
}
