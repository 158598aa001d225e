//! The workflow file compiler. Turns YAML or JSON into a [`Definition`], or into diagnostics with
//! positions and suggested fixes.
//!
//! This crate defines the file syntax of this release. Keys reserved for later releases are
//! rejected by name, never ignored. Every definition that [`parse`] returns has passed the model's
//! validation. The crate reads no files and does not know the cluster, so the server checks that
//! referenced pools, channels and calendars exist. The model defines what a definition means, and
//! the worker runs the scripts.
//!
//! # Example
//!
//! ```
//! let file = "
//! tasks:
//!   - id: extract
//!     run: ./extract.sh
//!   - id: load
//!     needs: [extract]
//!     run: ./load.sh
//! ";
//! let parsed = quorate_spec::parse(file, Some("etl")).expect("the file is valid");
//! assert_eq!(parsed.name.as_str(), "etl");
//! assert_eq!(parsed.definition.tasks.len(), 2);
//!
//! // An invalid file yields diagnostics, which can be rendered with source excerpts.
//! let typo = file.replace("[extract]", "[extrakt]");
//! let errors = quorate_spec::parse(&typo, Some("etl")).expect_err("no task has this id");
//! assert!(quorate_spec::render_text(&errors, "etl.yaml", &typo).contains("extrakt"));
//! ```

mod accepted;
mod alerts;
mod ancestors;
mod approval;
mod arguments;
mod branch;
mod concurrency;
mod condition;
// For the server, which stores and expands connections. Not a stable interface.
mod assets;
#[doc(hidden)]
pub mod connection;
mod conventions;
mod cron_hash;
mod cursor;
mod date_formats;
mod default;
mod diagnostic;
mod document;
mod duplicate_keys;
mod duration;
mod edition;
mod event;
mod exit_codes;
mod exposure;
mod foreign_syntax;
mod format;
mod hooks;
#[doc(hidden)]
pub mod idle_wait;
mod injection;
mod input;
mod kind;
mod limits;
#[doc(hidden)]
pub mod lineage;
mod links;
#[doc(hidden)]
pub mod migrate;
mod name;
mod needs;
mod nested;
mod number;
mod origin;
mod params;
mod parts;
mod past;
mod placement;
mod preload;
pub mod project;
mod reference;
mod rename;
mod render;
mod report;
mod retention;
mod retry;
mod rules;
mod run_trigger;
// For the server, which enforces what the analysis finds. Not a stable interface.
mod s3;
#[doc(hidden)]
pub mod safeguard;
mod schedule;
mod schema;
mod script;
mod secret;
mod section;
mod sensor;
mod sequence;
mod state;
mod stray_syntax;
mod table;
mod task;
mod task_id;
mod task_keys;
mod template;
pub mod text;
mod timeline;
mod trigger;
mod type_check;
mod usage;
pub mod uses;
mod value;
mod variable;
mod wait;
mod warning;
mod worker_loss;
mod workflow;
mod workflow_keys;
mod workspace;

use quorate_model::Name;
use quorate_model::workflow::Definition;

pub use accepted::AcceptedWarnings;
pub use arguments::{
    coerce, coerce_all, coerce_passed, given_to_run, resolve_params, resolve_start, suggest_inputs,
};
pub use diagnostic::{Code, Diagnostic, Label, Severity, Span, one_line};
pub use document::{ALIASED_DEPTH_MAX, DEPTH_MAX, DOCUMENT_BYTES_MAX, NODES_MAX};
pub use duration::{DURATION_MAX, parse_duration};
pub use event::{Event, run_of_event};
pub use format::{format, format_in};
pub use kind::{ahead_of_workers, job_kinds, prerequisite};
pub use preload::is_plain_python;
#[doc(hidden)]
pub use run_trigger::fire_trigger;
// For the worker, which checks the evaluated values. Not a stable interface.
#[doc(hidden)]
pub use kind::spark_rules as spark;
// For the worker, which reads SQL again once it knows the dialect. Not a stable interface.
pub use input::INPUT_INDEX;
#[doc(hidden)]
pub use kind::statement as sql;
pub use name::name_of_file;
pub use name::{param as check_identifier, variable as check_variable};
pub use number::json_text_of;
pub use render::{render_ansi, render_text};
pub use retention::parse_retention_age;
pub use schema::JSON_SCHEMA;
pub use sensor::quiet_period;
pub use warning::Warning;

/// A valid workflow file, ready to be stored and run.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Parsed {
    /// The workflow's name.
    pub name: Name,
    /// The compiled definition. It has passed the model's validation.
    pub definition: Definition,
    /// Warnings and notes, in source order.
    pub warnings: Vec<Diagnostic>,
}

/// Parses a workflow file. `default_name` is used if the file has no `name`; see [`name_of_file`].
///
/// A workflow that declares project files is checked as far as possible without them, but its
/// definition cannot run. Use [`project::compile`] for that.
///
/// # Errors
///
/// Returns all errors, warnings and notes in source order if there is at least one error.
pub fn parse(text: &str, default_name: Option<&str>) -> Result<Parsed, Vec<Diagnostic>> {
    project::compile(text, default_name, None)
}
