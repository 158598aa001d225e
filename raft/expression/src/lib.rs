//! The expression language of workflows: `${{ ... }}` templates, the conditions of `when` and
//! `switch`, cron patterns, calendars and time windows.
//!
//! Templates use Jinja syntax with different delimiters, and run on `minijinja` inside a sandbox.
//! [`render`], [`evaluate`] and [`evaluate_condition`] take a string and a [`Context`] of named
//! values. [`references`] and the [`syntax`] module analyze a template without evaluating it.
//!
//! # Invariants
//!
//! - Evaluation is pure. It reads no clock, random source, file or network, and the time zone
//!   database is built in.
//! - Evaluation is bounded in steps ([`FUEL`]), depth and size, so no template can stall or crash
//!   the leader. Cost is never measured in time.
//! - Rendering an undefined name is an error, not an empty string.
//! - Templates never see secret values. [`pieces`] marks where they must be inserted later.
//!
//! # Out of scope
//!
//! This crate knows nothing about the cluster state. Callers build the context: the planner from a
//! run, the API server from parameters, and a worker from a response.
//!
//! Never call it while applying the log, because results may differ between releases of the engine
//! or the time zone database. Evaluate before proposing, and store the result in the command.

mod checked;
mod context;
mod cron;
mod cron_words;
mod date_filters;
mod date_format;
mod days;
mod dolphin_filter;
#[doc(hidden)]
pub mod dolphin_time;
mod engine;
mod explain;
mod filter;
mod format_review;
mod json;
mod limits;
mod reading;
mod sandbox;
mod secret;
mod shell;
pub mod syntax;
mod time;
mod url;
mod window;

#[doc(hidden)]
pub use checked::{CHECKED_DEPTH_MAX, Type, TypeError, Types, check_types, convert};
pub use context::{Context, Lookup, Outcome, RunFacts, SharedValue};
pub use cron::{ClockChange, Cron, CronError, Dialect, Repeated};
pub use days::{DaySet, DaysError, WorkingDays};
pub use engine::{
    evaluate, evaluate_condition, is_one_expression, is_template, references,
    references_of_condition, render,
};
pub use explain::{with_values, with_values_of};
pub use filter::FILTERS;
pub use format_review::check_format;
#[doc(hidden)]
pub use format_review::{FormatMistake, claims_utc, review_format};
pub use json::{loses_digits, parse_json, quote_numbers};
pub use limits::{
    EXPRESSION_BYTES_MAX, EXPRESSION_DEPTH_MAX, FUEL, ITEM_VISITS_MAX, RENDERED_BYTES_MAX,
    TASK_FUEL_MAX, VALUE_BYTES_MAX, VALUE_DEPTH_MAX, fuel_used, with_task_fuel,
};
pub use sandbox::{check_jinja, render_jinja};
pub use secret::{Piece, literal, pieces, pieces_with, secrets};
pub use shell::shell_commands;
pub use syntax::SyntaxError;
pub use time::{ZONE_DEFAULT, Zone, read_date, read_date_time};
#[doc(hidden)]
pub use url::{leaves_its_root, render_url};
pub use window::{WINDOWS, Window};

/// Why an expression failed to evaluate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// The expression is malformed, refers to an undefined name, or exceeds a limit.
    #[error("{reason}")]
    Failed {
        /// The engine's message, with the line number unless it is the first line.
        reason: String,
    },
    /// The result exceeds [`RENDERED_BYTES_MAX`].
    #[error("the result is too large: {bytes} bytes, limit {RENDERED_BYTES_MAX}")]
    TooLarge {
        /// The size of the result.
        bytes: usize,
    },
    /// A condition evaluated to something other than true or false.
    #[error("the condition evaluates to {value}, not true or false; use a comparison")]
    NotACondition {
        /// A short description of the value.
        value: String,
    },
}
