//! The leader's choices: what to propose next, from a state that nobody changes meanwhile. And
//! what the edge works out before it proposes a run that does another one again.

mod backfill;
mod child;
mod decision;
mod draft;
mod expression;
mod placement;
mod preemption;
mod repeat;
mod retention;
mod schedule;
mod ticks;
mod trigger;
mod variable;
mod wait;

pub use backfill::{DueBackfill, Step, dependent_workflows, due_backfills, steps};
pub use decision::{DECISIONS_MAX, decisions};
pub use draft::Draft;
pub use expression::{RESPONSE, TemplateError, concurrency_key, missing_outputs, render_outputs};
pub use placement::ASSIGNMENTS_MAX;
pub use repeat::{Begun, Scope, begun_by, go_on, part, repeat};
pub use retention::{Finished, PRUNE_MAX, Retention, prunable};
pub use schedule::{DueSchedule, Fire, TURNS_MAX, due_schedules, turns};
pub use ticks::Ticks;
pub use trigger::{FoundTrigger, due_triggers, event_of_run};
pub use variable::{Variables, vars_given};

/// Template steps after which a planning pass stops and proposes what it has, so that costly
/// templates cannot hold up other tasks. The task that exceeds the budget is still finished.
pub const PASS_FUEL: u64 = 20 * quorate_expression::FUEL;

/// Tracks [`PASS_FUEL`] for the templates that this thread evaluates from now on.
#[derive(Debug)]
pub struct Budget {
    used_before: u64,
}

impl Budget {
    /// Starts a full budget. Do not hold it across an `await`: steps are counted per thread.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "it reads the counter of the thread")]
    pub fn new() -> Self {
        Self { used_before: quorate_expression::fuel_used() }
    }

    /// Whether the pass may evaluate the templates of another task or run.
    #[must_use]
    pub fn has_fuel(&self) -> bool {
        quorate_expression::fuel_used().saturating_sub(self.used_before) < PASS_FUEL
    }
}

/// Bytes of text in commands after which no more is proposed at once: the log takes entries of
/// about this size.
const BYTES_ENOUGH: u64 = 512 * 1024;

/// As many of the first as come to a size, and the one that goes beyond it.
fn enough<T>(
    items: impl Iterator<Item = T>,
    size_max: u64,
    size: impl Fn(&T) -> u64,
) -> impl Iterator<Item = T> {
    let mut taken = 0_u64;
    items.take_while(move |item| {
        let has_room = taken < size_max;
        taken = taken.saturating_add(size(item));
        has_room
    })
}
