//! The planner: pure functions that compute the leader's next proposals from an immutable state.
//! The API server also uses it to prepare reruns.

mod active_room;
mod all_of;
mod asset;
mod backfill;
mod bundle;
mod candidate;
mod catch_up;
mod child;
mod connection;
mod cursor;
mod dates;
mod decision;
mod declared_types;
mod demand;
mod draft;
mod event_params;
#[doc(hidden)]
pub mod expectation;
mod expression;
mod forecast;
mod free_capacity;
mod heads;
mod interval;
mod interval_reads;
mod pacing;
mod parse_cache;
mod placement;
mod preemption;
mod pruning;
mod reads;
mod render_pass;
mod repair;
mod reservation;
mod retention;
mod retention_policy;
mod schedule;
mod secret;
mod start;
mod ticks;
mod trigger;
mod variable;
mod wait;
pub mod withdrawal;

pub use all_of::CompletedDate;
pub use asset::{DueAssets, due_assets};
pub use backfill::{DueBackfill, Step, dependent_workflows, due_backfills, steps};
pub use bundle::unused_bundles;
pub use connection::{
    CONNECTION, ConnectionPlace, Service, connection_for, connection_names, connection_places,
    connection_places_of, connections_named_by, may_use_connection, with_current_credentials,
};
#[doc(hidden)]
pub use dates::{Baselines, declares_rows};
pub use dates::{
    DateSource, Dates, Frame, FreshnessCheck, MemoryDates, PREVIOUS, PREVIOUS_RUN, PlannedDates,
    Reader, SKIPPED_DATES_MAX, WATCHED_DATES_MAX, is_previous, window_ranges,
};
#[doc(hidden)]
pub use dates::{HISTORY_REPAIRING, is_history_repairing};
pub use decision::{DECISIONS_MAX, decisions};
pub use declared_types::{DeclaredTypes, with_start_types_of, with_types_of};
pub use demand::{DEMAND_MAX, Demand, WorkerOffer, demand};
pub use draft::Draft;
pub use event_params::{authored_params, claim_date, event_params, newer_event_params};
#[doc(hidden)]
pub use expectation::TextParams;
pub use expression::{RESPONSE, TemplateError, concurrency_key, missing_outputs, render_outputs};
pub use forecast::Forecast;
pub use interval::{ScheduleChange, scheduled_interval_start};
#[doc(hidden)]
pub use interval_reads::{interval_reader, mentions_interval, needs_interval};
pub use parse_cache::ParseCache;
pub use placement::ASSIGNMENTS_MAX;
pub use pruning::{Dependents, Headroom, HistoryEntry, Surplus};
pub use reads::Reads;
pub use repair::{FindRun, repair_steps};
pub use retention::{Finished, PRUNE_MAX, Retention, prunable};
pub use retention_policy::{RetentionLimits, RetentionPolicy};
pub use schedule::{DueSchedule, Fire, TICK_DECISIONS_MAX, due_schedules, tick_decisions};
pub use secret::{
    SECRET_VARIABLE_PREFIX, check_secret, find_secret, secrets_named_by, sources_of, stored_secret,
};
pub use start::additions::INHERITED_VARIABLES;
pub use start::carry_over::carry_over;
pub use start::changes::{Changes, Difference, NewValues};
pub use start::kept_results;
pub use start::rerun::{RerunScope, rerun, rerun_marked, resumable, select_tasks};
pub use start::resume::Resumption;
pub use start::review::{Review, same_work};
pub use start::successes::{History, visit_calls};
pub use ticks::Ticks;
pub use trigger::{ResolvedTrigger, due_triggers, event_for, event_of_run, event_seen_from};
pub use variable::{Variables, run_overrides};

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
    #[expect(clippy::new_without_default, reason = "it reads a thread-local counter")]
    pub fn new() -> Self {
        Self { used_before: quorate_expression::fuel_used() }
    }

    /// Whether the pass may evaluate the templates of another task or run.
    #[must_use]
    pub fn has_fuel(&self) -> bool {
        quorate_expression::fuel_used().saturating_sub(self.used_before) < PASS_FUEL
    }
}

/// A planning pass stops once its commands hold this many bytes of strings, about one log entry.
const BYTES_PER_PASS: u64 = 512 * 1024;

/// Takes items until their total size reaches `size_max`, including the item that crosses it.
fn take_up_to<T>(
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
