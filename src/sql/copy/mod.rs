//! The task kind `copy`: streams rows between databases, or between a database and a file.
//!
//! ```json
//! {
//!   "from": {"connection": "SHOP", "statements": [["select * from orders where day = ", "day", ""]]},
//!   "to": {"connection": "WAREHOUSE", "table": "orders", "replace": "day = :day"},
//!   "params": {"day": "2026-11-23"}, "once": true,
//!   "response": {"outputs": {"count": "${{ response.count }}"}}
//! }
//! ```
//! A copy into a table runs as a `sql` task on the target, whose transaction loads rows instead of
//! running statements. So `once`, the permit to commit, a cancel and a take-over are those of `sql`.

pub(super) mod batch;
mod changes;
mod condition;
mod create;
pub(super) mod cursor;
pub(super) mod driver;
mod file;
pub(super) mod fit;
mod ledger;
pub(super) mod moment;
pub(super) mod number;
pub(super) mod pipe;
mod profile;
mod replace;
mod source;
pub(super) mod spool;
pub(super) mod table;
mod transfer;
mod upsert;
pub(super) mod verify;
mod witnesses;
pub(super) mod zones;

use std::cell::Cell;

use quorate_model::workflow::WorkKind;
use quorate_model::{LOAD_FACTS, LoadFacts};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::connection::{self, Target};
use super::progress::stopped;
use super::{Params, conclude, own_ca, run_on};
use file::Import;
use file::export::Export;
use pipe::prefixed;
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs, stop_signal};

pub(super) use transfer::Loader;

/// The two sides of a copy.
#[derive(Debug, Deserialize)]
struct Sides {
    from: Origin,
    to: Destination,
    #[serde(default)]
    progress: LoadFacts,
}

/// A copy into a table.
#[derive(Debug)]
pub(super) struct Job {
    reading: Reading,
    load: Load,
    facts: LoadFacts,
    /// Whether the target's connection names a time zone.
    names_zone: bool,
}

#[derive(Debug)]
struct Reading {
    from: Origin,
    /// Whether the source's server may still be running the query.
    is_active: Cell<bool>,
    /// The number of rows that the target has taken.
    count: Cell<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Origin {
    File(Box<Import>),
    Query(Box<Params>),
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Destination {
    File(Box<Export>),
    Table(Load),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Load {
    connection: String,
    table: String,
    columns: Option<Vec<String>>,
    /// The condition for the rows to delete.
    replace: Option<String>,
    /// The columns that identify the rows to update.
    upsert: Option<Vec<String>>,
    #[serde(default)]
    cascade: bool,
    #[serde(default)]
    create: bool,
    /// The column with the business date of a row.
    dated_by: Option<String>,
    allow_rounding: Option<Rounding>,
}

/// The columns whose values may change.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Rounding {
    All(bool),
    Columns(Vec<String>),
}

/// Checks the parameters of a `copy` task.
pub fn check(params: &Value) -> Result<(), String> {
    parse(params, &AttemptIdentity::default()).map(drop)
}

/// Returns the sides, and the parameters of the `sql` task on the target.
fn parse(spec: &Value, identity: &AttemptIdentity) -> Result<(Sides, Params), String> {
    let invalid = |error| format!("invalid parameters for a copy task: {error}");
    let mut sides = Sides::deserialize(spec).map_err(invalid)?;
    let mut rest = Map::deserialize(spec).map_err(invalid)?;
    rest.retain(|key, _| !["from", "to", LOAD_FACTS].contains(&key.as_str()));
    rest.insert("connection".to_owned(), json!(""));
    let mut params = Params::deserialize(Value::Object(rest)).map_err(invalid)?;
    params.identify(identity);
    params.transaction = Some(true);
    if let Origin::Query(query) = &mut sides.from {
        (query.params, query.facts) = (params.params.clone(), params.facts);
    }
    Ok((sides, params))
}

/// Copies the rows and returns the outputs.
pub async fn execute(
    spec: Value,
    identity: &AttemptIdentity,
    selects: crate::Selects,
) -> Result<Outputs, Failure> {
    crate::sqlite::scratch::SELECTS.get_or_init(|| selects);
    let (sides, mut params) = parse(&spec, identity).map_err(Failure::permanent)?;
    // Errors are reported when a side is needed, because a take-over can do without the source.
    let target = match &sides.to {
        Destination::Table(load) => resolve(&load.connection).ok(),
        Destination::File(_) => None,
    };
    let source = match &sides.from {
        Origin::Query(query) => resolve(&query.connection).ok(),
        Origin::File(_) => None,
    };
    let both = || source.iter().chain(&target);
    if both().any(|it| it.has_own_ca) && own_ca::has_system_cas() {
        if both().any(|it| !it.has_own_ca && it.url.contains("ssl-mode=verify")) {
            return Err(Failure::permanent(
                "one connection names its own CA, so the other cannot use the system's; set its \
                 sslrootcert to a file, such as /etc/ssl/certs/ca-certificates.crt",
            ));
        }
        return own_ca::run(WorkKind::Copy.name(), &spec, identity).await;
    }
    let reading = Reading { from: sides.from, is_active: Cell::new(false), count: Cell::new(0) };
    let is_take_over = params.take_over.is_some();
    let (done, was_reading) = match sides.to {
        Destination::File(export) => {
            let mut signal = stop_signal()?;
            let done = tokio::select! {
                biased;
                _ = signal.recv() => Err(stopped()),
                done = Box::pin(transfer::export(&reading, &export, &params, identity)) => done,
                never = transfer::report(&reading) => match never {},
            };
            (done, reading.is_active.get())
        }
        Destination::Table(load) => {
            let target = resolve(&load.connection).map_err(|it| prefixed("to", &it))?;
            params.timezone.clone_from(&target.timezone);
            let (facts, names_zone) = (sides.progress, target.names_zone());
            params.copy = Some(Box::new(Job { reading, load, facts, names_zone }));
            let done = run_on(&target, &params, identity).await;
            (done, params.copy.as_ref().is_some_and(|job| job.reading.is_active.get()))
        }
    };
    if let Some(source) = source.filter(|_| was_reading || is_take_over) {
        Box::pin(source::end_query(&source, &params, identity)).await;
    }
    conclude(done, &params)
}

fn resolve(connection: &str) -> Result<Target, Failure> {
    connection::resolve(connection, |name| std::env::var(name).ok())
}
