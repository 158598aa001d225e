//! Expressions: `${{ ... }}` in a text, the bare conditions of `when` and `switch`, and cron
//! patterns.
//!
//! Text and a [`Context`] in, text or a value out. No clock, no randomness and no files: what
//! an expression comes to depends on what it is given, within [`FUEL`]. Who gives what stays
//! outside: the leader's planner knows runs, the edge knows params, a worker knows responses.
//!
//! Nothing here may be called while the log is applied: two versions of a template engine may
//! differ over a text. Whoever decides evaluates, and what it came to goes into the log.

mod calendar;
mod comparison;
mod context;
mod cron;
mod days;
mod engine;
mod filter;
mod limits;
mod pattern;
mod sandbox;
mod secret;
mod shell;
mod time;
mod window;
pub mod words;

pub use context::{Context, Lookup, Outcome, RunFacts};
pub use cron::{ClockChange, Cron, CronError, Dialect, Repeated};
pub use days::{DaySet, DaysError, WorkingDays};
pub use engine::{
    SyntaxError, evaluate, evaluate_condition, is_template, references, references_of_condition,
    render,
};
pub use filter::FILTERS;
pub use limits::{
    EXPRESSION_BYTES_MAX, EXPRESSION_DEPTH_MAX, FUEL, ITEM_VISITS_MAX, RENDERED_BYTES_MAX,
    TASK_FUEL_MAX, VALUE_BYTES_MAX, VALUE_DEPTH_MAX, fuel_used, with_task_fuel,
};
pub use pattern::check_format;
pub use sandbox::{check_jinja, render_jinja};
pub use secret::{Piece, literal, pieces, pieces_with, secrets};
pub use time::{ZONE_DEFAULT, Zone, read_date, read_date_time};
pub use window::{WINDOWS, Window};

/// Why an expression does not evaluate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// It refers to something that is not there, is not well formed, or costs too much.
    #[error("{reason}")]
    Failed {
        /// In the words of the engine, with the line if it is not the first.
        reason: String,
    },
    /// It comes to more than [`RENDERED_BYTES_MAX`].
    #[error("the result is too large: {bytes} bytes, limit {RENDERED_BYTES_MAX}")]
    TooLarge {
        /// How many.
        bytes: usize,
    },
    /// A condition that comes to something other than true or false.
    #[error("the condition evaluates to {value}, not true or false; use a comparison")]
    NotACondition {
        /// What it comes to, shortened.
        value: String,
    },
}
