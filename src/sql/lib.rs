//! The task kind `sql`: runs statements on a database and turns the rows into outputs.
//!
//! ```json
//! {
//!   "connection": "WAREHOUSE",
//!   "statements": [["delete from sales where day = ", "day", ""]],
//!   "params": {"day": "2026-11-23"}, "transaction": true, "once": false,
//!   "response": {"condition": "response.affected > 0",
//!                "outputs": {"n": "${{ response.affected }}"}}
//! }
//! ```
//! A statement alternates between SQL text and parameter names. Values are bound, or quoted if the
//! server cannot bind them.
//!
//! `connection` is a URL, or the name of an environment variable that holds one.
//! If the statements depend on the dialect, `query` replaces `statements` and holds the SQL as
//! written: a script, or a list with one statement per item.
//!
//! The cluster records each step that can commit before the task takes it: see [`progress`]. If an
//! attempt loses its worker, its database session can survive. A take-over finds that session
//! through a lock named after the task: see [`settle`].
//!
//! With `once`, the server already has all the work, including the commit, and continues. The
//! take-over waits for it and reads the recorded result: see [`once`].
//!
//! This crate is a part of the `quorate` executable, and makes no compatibility promise.

#![allow(
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "these lints are for public libraries, and only the executable uses this crate"
)]

mod ability;
mod comparisons;
mod connection;
pub mod copy;
mod dolphin;
mod identifier;
mod jdbc;
mod literal;
mod mysql;
mod notice;
mod offsets;
mod once;
mod own_ca;
mod postgres;
mod preview;
mod progress;
mod result;
mod session;
mod settle;
mod sqlite;
mod storage_engine;
mod transaction;
mod value;
mod work;
mod zone;

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::plan::expectation::Given;
use quorate_model::workflow::WorkKind;
use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{self, Dialect, Scanner, Statement};
use serde::Deserialize;
use serde_json::{Value, json};

use ability::Abilities;
use quorate_runtime::task::permit::TakeOver;
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs};
use result::judge;
use session::{StatementResult, Values};
use transaction::Effect;

/// How many characters of a statement are written to the task log.
const SHOWN_CHARS_MAX: usize = 60;

/// Maximum number of list values in a task, which are held in memory.
const LIST_VALUES_MAX: usize = 300_000;

/// Maximum number of list values in work that is handed over. The server's cost is quadratic.
const HANDED_OVER_VALUES_MAX: usize = 1_000;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    connection: String,
    #[serde(default)]
    statements: Vec<Vec<String>>,
    #[serde(default)]
    query: Option<Query>,
    #[serde(default)]
    params: Values,
    #[serde(default)]
    transaction: Option<bool>,
    #[serde(default)]
    once: bool,
    #[serde(default)]
    timezone: Option<String>,
    #[serde(default)]
    result_from: Option<usize>,
    #[serde(default)]
    max_rows: Option<usize>,
    #[serde(default)]
    response: Expected,
    #[serde(default)]
    take_over: Option<TakeOver>,
    #[serde(default)]
    facts: Facts,
    /// Set in the source of an incremental copy.
    #[serde(default)]
    cursor: Option<copy::cursor::Cursor>,
    /// The rows to load, instead of statements.
    #[serde(skip)]
    copy: Option<Box<copy::Job>>,
}

impl Params {
    /// Adds the bind parameters that identify the attempt.
    fn identify(&mut self, identity: &AttemptIdentity) {
        self.params.insert("quorate_fencing_token".to_owned(), json!(identity.token));
        self.params.insert("quorate_idempotency_key".to_owned(), json!(identity.key));
    }
}

/// SQL that the compiler could not split without knowing the dialect.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Query {
    Script(String),
    List(Vec<String>),
}

/// Checks and outputs for the result. The expressions are evaluated against `response`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    #[serde(default)]
    condition: Option<String>,
    #[serde(default)]
    given: Given,
    /// Whether a lone zero, false or null fails the condition.
    #[serde(default)]
    needs_value: bool,
    /// Default: `rows`, and the columns if there is exactly one row.
    #[serde(default)]
    outputs: Option<BTreeMap<String, String>>,
}

/// A task whose SQL has been read in the dialect of its database.
struct Task<'p> {
    params: &'p Params,
    dialect: Dialect,
    abilities: Abilities,
    statements: Vec<Statement>,
    /// The parameters, and the items of the expanded lists.
    values: Values,
    /// How many uses of parameters the expansion has added.
    list_values: usize,
}

impl<'p> Task<'p> {
    /// Reads the statements and checks that they can do what the task says.
    fn new(params: &'p Params, dialect: Dialect, abilities: Abilities) -> Result<Self, Failure> {
        if params.copy.is_some() && !abilities.has_transactions {
            return Err(Failure::permanent(
                "the target has no transactions, so a failed copy would leave rows behind; copy to \
                 a CSV file, and load it with the server's own tool",
            ));
        }
        let bound: Vec<&str> = params.params.keys().map(String::as_str).collect();
        let scanner = Scanner { dialect, bound: &bound };
        let statements = match &params.query {
            Some(Query::Script(text)) => scanner.script(text).map(|read| read.statements),
            Some(Query::List(items)) => scanner.list(items).map(|read| read.statements),
            None => scanner.stored(&params.statements),
        };
        let mut statements = statements.map_err(|error| Failure::invalid(error.message))?;
        let is_missing = |name: &&str| !params.params.contains_key(*name);
        if let Some(name) = statements.iter().flat_map(Statement::names).find(is_missing) {
            let message = format!("bind parameter `:{name}` has no value; add it to `params`");
            return Err(Failure::invalid(message));
        }
        let refuse = |reason: String| Failure::invalid(reason + "; no statement was run");
        if let Some(number) = params.result_from.filter(|number| *number > statements.len()) {
            return Err(refuse(format!(
                "`result_from` is {number}, but the last statement is number {}",
                statements.len()
            )));
        }
        if params.result_from.is_none()
            && params.response.given.earlier.contains_key("affected")
            && preview::replaces_rows(&statements)
        {
            return Err(refuse(
                "`affected` would add the deleted rows to the new ones; set `result_from` to the \
                 number of the statement whose rows `expect` compares"
                    .to_owned(),
            ));
        }
        let is_list =
            |name: &&str| params.params.get(*name).is_some_and(serde_json::Value::is_array);
        if params.facts.keeps_types
            && let Some(name) =
                statements.iter().flat_map(Statement::compared_for_inequality).find(is_list)
        {
            return Err(refuse(format!(
                "`:{name}` is a list, which differs from every single value; write \
                 `not in (:{name})`, or cast the list to compare it whole"
            )));
        }
        let (mut values, mut list_values) = (params.params.clone(), 0);
        for statement in &mut statements {
            resolve_dynamic(statement, dialect, &values).map_err(refuse)?;
            // An older file may call a function of the database that has this name.
            if params.facts.has_strict_names {
                identifier::insert(statement, dialect, &values).map_err(refuse)?;
            }
            check_exclusion(statement, dialect, &values).map_err(refuse)?;
            statement.expand_lists(dialect, &mut values).map_err(refuse)?;
            list_values += statement.names().filter(|name| is_list_item(name)).count();
            if list_values > LIST_VALUES_MAX {
                return Err(refuse(format!(
                    "the statements have more than {LIST_VALUES_MAX} list values; load them into a \
                     table"
                )));
            }
        }
        let task = Self { params, dialect, abilities, statements, values, list_values };
        transaction::check(&task).map(|()| task)
    }

    fn effects(&self) -> impl Iterator<Item = (&Statement, Effect)> {
        self.statements
            .iter()
            .map(|statement| (statement, Effect::on(statement, self.dialect, self.abilities)))
    }

    /// Returns the key that relies on the worker's commit, if there is one.
    fn guard(&self) -> Option<&'static str> {
        let expect = self.params.response.condition.as_ref().map(|_| "expect");
        expect.or_else(|| self.params.once.then_some("once"))
    }

    /// Returns whether the statements run in a transaction that the worker commits.
    fn is_transaction(&self) -> bool {
        let is_needed = self.statements.len() > 1 || self.guard().is_some();
        self.abilities.has_transactions && self.params.transaction.unwrap_or(is_needed)
    }

    /// Returns whether this is a final `COMMIT`, which waits until the result has been checked.
    fn is_deferred(&self, at: usize) -> bool {
        let is_last = at + 1 == self.statements.len();
        is_last && self.is_transaction() && transaction::is_plain_commit(&self.statements[at])
    }

    /// Returns the likely outputs, if the server may commit on its own because no later check can
    /// fail the task.
    fn foreseen_outputs(&self) -> Option<Outputs> {
        let response = &self.params.response;
        let can_hand_over = self.is_transaction()
            && !self.statements.is_empty()
            && self.effects().all(|(_, effect)| effect.can_hand_over())
            && self.list_values <= HANDED_OVER_VALUES_MAX
            && !offsets::may_repeat(self)
            && self.params.result_from.is_none()
            && response.condition.is_none();
        let with = |affected| judge(&StatementResult::of_changes(affected), self.params).ok();
        can_hand_over.then(|| with(0).and_then(|_| with(1)))?
    }
}

/// Tells whether a task's `artifacts` select a file.
pub type Selects = fn(&[String], &Path) -> bool;

/// Checks the parameters of a `sql` task.
pub fn check(params: &Value) -> Result<(), String> {
    let read = Params::deserialize(params).map(drop);
    read.map_err(|error| format!("invalid parameters for a sql task: {error}"))
}

/// Runs the statements and returns the outputs.
pub async fn execute(
    spec: Value,
    identity: &AttemptIdentity,
    selects: Selects,
) -> Result<Outputs, Failure> {
    sqlite::scratch::SELECTS.get_or_init(|| selects);
    let mut params =
        Params::deserialize(&spec).map_err(|error| Failure::permanent(error.to_string()))?;
    params.identify(identity);
    let mut target = connection::resolve(&params.connection, |name| std::env::var(name).ok())?;
    params.timezone = params.timezone.take().or_else(|| target.timezone.take());
    target.timezone.clone_from(&params.timezone);
    if target.has_own_ca && own_ca::has_system_cas() {
        return own_ca::run(WorkKind::Sql.name(), &spec, identity).await;
    }
    conclude(run_on(&target, &params, identity).await, &params)
}

/// Runs an attempt with the driver for its database.
async fn run_on(
    target: &connection::Target,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let attempt = settle::Attempt { target, params, identity };
    notice::listen();
    if target.jdbc.is_some() {
        Box::pin(attempt.run::<jdbc::Jdbc>()).await
    } else if target.dialect == Dialect::Postgres {
        Box::pin(attempt.run::<postgres::Postgres>()).await
    } else if target.dialect.is_mysql() {
        Box::pin(attempt.run::<mysql::MySql>()).await
    } else {
        Box::pin(attempt.run::<sqlite::Sqlite>()).await
    }
}

/// Logs the details of a failure, and chooses its exit code.
fn conclude(done: Result<Outputs, Failure>, params: &Params) -> Result<Outputs, Failure> {
    done.map_err(|failure| {
        failure.details().iter().for_each(|(label, text)| notice::log(label, text));
        // Only a poll has an exit code for this.
        let is_plain = failure.is_invalid() && !params.facts.is_poll;
        if is_plain { Failure::permanent(failure.message()) } else { failure }
    })
}

/// Replaces `EXECUTE IMMEDIATE :text` with the statement in the parameter. Many servers have no
/// dynamic SQL, and the worker must know the effect of each statement.
fn resolve_dynamic(
    statement: &mut Statement,
    dialect: Dialect,
    values: &Values,
) -> Result<(), String> {
    let [head, name, tail] = statement.pieces.as_slice() else { return Ok(()) };
    let head = head[statement.leading_bytes..].to_lowercase();
    if !head.split_whitespace().eq(["execute", "immediate"]) || !["", ";"].contains(&tail.trim()) {
        return Ok(());
    }
    let text = values.get(name).and_then(Value::as_str).unwrap_or_default();
    let read = Scanner { dialect, bound: &[] }.script(text);
    let read =
        read.map_err(|error| format!("cannot read the SQL in `:{name}`: {}", error.message))?;
    let [inner] = <[Statement; 1]>::try_from(read.statements)
        .map_err(|_| format!("`:{name}` must hold exactly one statement for EXECUTE IMMEDIATE"))?;
    *statement = Statement { pieces: vec![sql::source(&inner.pieces)], ..inner };
    Ok(())
}

/// Refuses to delete or update all rows but those of a list that is empty.
fn check_exclusion(statement: &Statement, dialect: Dialect, values: &Values) -> Result<(), String> {
    let is_destructive = transaction::overwrites_rows(statement);
    let empty = is_destructive.then(|| statement.empty_exclusion(dialect, values)).flatten();
    empty.map_or(Ok(()), |name| {
        Err(format!(
            "`:{name}` is an empty list, so it excludes nothing and every row could change; skip \
             the task with `when`, or add a value that no row has to the list"
        ))
    })
}

/// Returns whether a parameter was made by [`Statement::expand_lists`].
fn is_list_item(name: &str) -> bool {
    name.ends_with(']')
}

/// Returns the beginning of a statement for logging, without parameter values.
fn shown(statement: &Statement) -> String {
    let text = sql::source(&statement.pieces);
    let mut words =
        text[statement.leading_bytes..].split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((end, _)) = words.char_indices().nth(SHOWN_CHARS_MAX) {
        words.truncate(end);
        words.push_str("...");
    }
    words
}
