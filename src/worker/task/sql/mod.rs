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
//! A statement alternates between SQL text and parameter names. Values are always bound, never
//! interpolated. `connection` is a URL, or the name of an environment variable that holds one.
//! If the statements depend on the dialect, `query` replaces `statements` and holds the SQL as
//! written: a script, or a list with one statement per item.
//!
//! If an attempt loses its worker, its database session can survive. The next attempt finds that
//! session through a lock named after the task.
//!
//! With `once`, the server already has all the work, including the commit, and continues. The next
//! attempt waits for it and reads the recorded result: see [`once`]. Otherwise no client is left to
//! commit or to fetch the rows, so the next attempt terminates the old session and runs the
//! statements again.

mod connection;
mod mysql;
mod once;
mod own_ca;
mod postgres;
mod postgres_value;
mod session;
mod sqlite;
mod transaction;
mod value;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_api::spec::sql::{self, Dialect, Scanner, Statement};
use quorate_expression::Context as Known;
use quorate_model::plan::RESPONSE;
use quorate_model::{Name, OUTPUT_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::super::lease::WARNING_MAX;
use super::child::{AttemptIdentity, Failure, Outputs, evaluate, log_line};
use super::{Context, Invocation, TaskKind};
use connection::Target;
use once::CompletionRecord;
use session::{Session, StatementResult, Values, failure};
use transaction::Effect;

/// How many times to try to terminate the session of an earlier attempt.
const CLAIMS_MAX: u32 = 100;

/// Delay between those tries.
const CLAIM_EVERY: Duration = Duration::from_millis(100);

/// Poll interval while the server finishes the work of an earlier attempt.
const WAIT_EVERY: Duration = Duration::from_secs(1);

/// How many characters of a statement are written to the task log.
const SHOWN_CHARS_MAX: usize = 60;

#[derive(Debug, Deserialize)]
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
    response: Expected,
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
    /// Default: the columns if there is exactly one row, otherwise all rows as `rows`.
    #[serde(default)]
    outputs: Option<BTreeMap<String, String>>,
}

/// A task whose SQL has been read in the dialect of its database.
struct Task<'p> {
    params: &'p Params,
    dialect: Dialect,
    statements: Vec<Statement>,
}

impl<'p> Task<'p> {
    /// Reads the statements and checks that they can do what the task says.
    fn new(params: &'p Params, dialect: Dialect) -> Result<Self, Failure> {
        let bound: Vec<&str> = params.params.keys().map(String::as_str).collect();
        let scanner = Scanner { dialect, bound: &bound };
        let statements = match &params.query {
            Some(Query::Script(text)) => scanner.script(text).map(|read| read.statements),
            Some(Query::List(items)) => scanner.list(items).map(|read| read.statements),
            None => scanner.stored(&params.statements),
        };
        let statements = statements.map_err(|error| Failure::permanent(error.message))?;
        let is_missing = |name: &&str| !params.params.contains_key(*name);
        if let Some(name) = statements.iter().flat_map(Statement::names).find(is_missing) {
            let message = format!("bind parameter `:{name}` has no value; add it to `params`");
            return Err(Failure::permanent(message));
        }
        let task = Self { params, dialect, statements };
        transaction::check(&task).map(|()| task)
    }

    fn effects(&self) -> impl Iterator<Item = (&Statement, Effect)> {
        self.statements.iter().map(|statement| (statement, Effect::of(statement, self.dialect)))
    }

    /// Returns the key that relies on the worker's commit, if there is one.
    fn guard(&self) -> Option<&'static str> {
        let expect = self.params.response.condition.as_ref().map(|_| "expect");
        expect.or_else(|| self.params.once.then_some("once"))
    }

    /// Returns whether the statements run in a transaction that the worker commits.
    fn is_transaction(&self) -> bool {
        let is_needed = self.statements.len() > 1 || self.guard().is_some();
        self.params.transaction.unwrap_or(is_needed)
    }

    /// Returns whether this is a final `COMMIT`, which waits until the result has been checked.
    fn is_deferred(&self, at: usize) -> bool {
        let is_last = at + 1 == self.statements.len();
        is_last && self.is_transaction() && transaction::is_plain_commit(&self.statements[at])
    }

    /// Returns whether the server may commit on its own, because no later check can fail the task.
    fn can_hand_over(&self) -> bool {
        let (response, nothing) = (&self.params.response, Vec::new());
        self.is_transaction()
            && !self.statements.is_empty()
            && self.effects().all(|(_, effect)| effect.can_hand_over())
            && response.condition.is_none()
            && judge(StatementResult { rows: nothing, affected: 1 }, response).is_ok()
    }
}

/// The kind `sql`.
pub(super) struct Sql;

impl TaskKind for Sql {
    fn name(&self) -> &'static str {
        "sql"
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        Params::deserialize(params)
            .map_err(|error| format!("invalid parameters for a sql task: {error}"))?;
        Ok(Invocation::of_child(self.name(), params, context))
    }
}

/// Runs the statements and returns the outputs.
pub(super) async fn execute(spec: Value, identity: &AttemptIdentity) -> Result<Outputs, Failure> {
    let mut params =
        Params::deserialize(&spec).map_err(|error| Failure::permanent(error.to_string()))?;
    params.params.insert("quorate_fencing_token".to_owned(), json!(identity.token));
    params.params.insert("quorate_idempotency_key".to_owned(), json!(identity.key));
    let target = connection::resolve(&params.connection, |name| std::env::var(name).ok())?;
    if target.has_own_ca && own_ca::has_system_cas() {
        return own_ca::run(&spec, identity).await;
    }
    match target.dialect {
        Dialect::Postgres => start_and_wait::<postgres::Postgres>(&target, &params, identity).await,
        Dialect::MySql | Dialect::MySqlWithoutEscapes => {
            start_and_wait::<mysql::MySql>(&target, &params, identity).await
        }
        Dialect::Sqlite => start_and_wait::<sqlite::Sqlite>(&target, &params, identity).await,
    }
}

async fn connect<S: Session>(target: &Target, identity: &AttemptIdentity) -> Result<S, Failure> {
    let opened = tokio::time::timeout(target.connect_timeout, S::open(target, identity)).await;
    let opened = opened.map_err(|_| {
        Failure::transient(format!(
            "could not connect to the database within {} s; check its address, or set \
             connect_timeout in the URL",
            target.connect_timeout.as_secs()
        ))
    })?;
    opened.map_err(|error| failure(&error))
}

/// Runs the task in its own database session, and terminates that session if the task is stopped.
///
/// A task also receives SIGTERM when its worker's lease is about to expire. It is then killed
/// shortly afterwards, and work that the server runs on its own must be left for the next attempt.
/// So with `once`, the session is terminated only if the task outlives the lease warning period.
async fn start_and_wait<S: Session>(
    target: &Target,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let mut stopped = signal(SignalKind::terminate()).map_err(|error| {
        Failure::transient(format!("cannot install the SIGTERM handler: {error}"))
    })?;
    let mut session = connect::<S>(target, identity).await?;
    let done = tokio::select! {
        done = work(&mut session, params, identity) => done,
        ended = end_when_stopped::<S>(&mut stopped, target, params, identity) => ended.and_then(|()| {
            Err(Failure::transient("the task was stopped and its statement was cancelled"))
        }),
    };
    if done.is_ok() {
        // The work is done, so a failure to close the session does not matter.
        drop(session.close().await);
    }
    done
}

async fn end_when_stopped<S: Session>(
    stopped: &mut Signal,
    target: &Target,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<(), Failure> {
    stopped.recv().await;
    let mut other = connect::<S>(target, identity).await?;
    if params.once {
        log_line(
            "asked to stop; the statement will be cancelled unless the cause is a lease expiry",
        );
        tokio::time::sleep(Duration::from_millis(WARNING_MAX.0)).await;
    }
    other.end_claimant(&identity.key).await.map_err(|error| failure(&error))
}

async fn work<S: Session>(
    session: &mut S,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let task = Task::new(params, session.dialect())?;
    claim(session, identity).await?;
    let table = if params.once { Some(once::prepare(session).await?) } else { None };
    if let Some(table) = &table {
        if let Some(note) = once::find(session, table, &params.params).await? {
            log_line("an earlier attempt already committed; skipping the statements");
            return note.outputs(&params.response);
        }
        if task.can_hand_over()
            && let Some(note) = hand_over(session, &task, table).await?
        {
            return note.outputs(&params.response);
        }
    }
    let (answer, is_open) = run_statements(session, &task).await?;
    let outputs = judge(answer, &params.response)?;
    if task.is_transaction() || params.once {
        if !is_open {
            session.command(S::BEGIN).await?;
        }
        if let Some(table) = &table {
            once::keep(session, table, &params.params, &outputs).await?;
        }
        session.command("COMMIT").await?;
    }
    Ok(outputs)
}

/// Runs the statements, and starts a new transaction whenever one of them ends the task's. Returns
/// the last rows with the sum of all changes, and whether a transaction is open.
async fn run_statements<S: Session>(
    session: &mut S,
    task: &Task<'_>,
) -> Result<(StatementResult, bool), Failure> {
    let (mut total, mut is_open) = (StatementResult::default(), false);
    for (at, (statement, effect)) in task.effects().enumerate() {
        if task.is_transaction() && !is_open && effect.needs_transaction(task.dialect) {
            session.command(S::BEGIN).await?;
            is_open = true;
        }
        // The other databases accept `BEGIN` inside a transaction.
        let is_nested = effect == Effect::Begin && is_open && task.dialect == Dialect::Sqlite;
        if is_nested || task.is_deferred(at) {
            total.rows.clear();
            continue;
        }
        let began = Instant::now();
        let answer = run_statement(session, task, (statement, effect), is_open).await?;
        let (rows, changed) = (answer.rows.len(), answer.affected);
        let (shown, ms) = (shown(statement), began.elapsed().as_millis());
        log_line(format_args!("{shown}: {rows} rows returned, {changed} affected in {ms} ms"));
        total = StatementResult { rows: answer.rows, affected: total.affected + changed };
        let has_ended =
            matches!(effect, Effect::Commit | Effect::Rollback | Effect::ImplicitCommit);
        is_open = effect == Effect::Begin || is_open && !has_ended;
    }
    Ok((total, is_open))
}

/// Runs one statement, and warns if MySQL commits it although the task relies on a rollback.
async fn run_statement<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    (statement, effect): (&Statement, Effect),
    is_open: bool,
) -> Result<StatementResult, Failure> {
    let guard = task.guard().filter(|_| task.is_transaction() && task.dialect.is_mysql());
    // A commit inside a procedure removes the savepoint.
    let is_watched = guard.is_some() && effect == Effect::Indirect;
    if is_watched {
        session.command("SAVEPOINT quorate_guard").await?;
    }
    let answer = session.run(statement, &task.params.params, is_open).await?;
    let has_committed = effect == Effect::ImplicitCommit
        || is_watched && session.command("RELEASE SAVEPOINT quorate_guard").await.is_err();
    if let Some(guard) = guard.filter(|_| has_committed) {
        log_line(format_args!(
            "warning: `{}` ended the transaction, so `{guard}` covers only the statements after it",
            shown(statement)
        ));
    }
    Ok(answer)
}

/// Lets the server run and commit all statements on its own, if it can.
async fn hand_over<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    table: &str,
) -> Result<Option<CompletionRecord>, Failure> {
    let (began, values) = (Instant::now(), &task.params.params);
    if !session.hand_over(&task.statements, values, table).await? {
        return Ok(None);
    }
    let note = once::find(session, table, values).await?;
    let note = note.ok_or_else(|| Failure::permanent("no row for this task in quorate_once"))?;
    let (first, ms) = (shown(&task.statements[0]), began.elapsed().as_millis());
    log_line(format_args!("committed by the database server in {ms} ms: {first}"));
    Ok(Some(note))
}

/// Ensures that no session of an earlier attempt is still active. Waits for work that the server
/// runs on its own, and terminates any other session.
async fn claim<S: Session>(session: &mut S, identity: &AttemptIdentity) -> Result<(), Failure> {
    let (mut ended, mut is_told) = (0, false);
    while !session.claims(&identity.key).await.map_err(|error| failure(&error))? {
        if session.is_handed_over(&identity.key).await.map_err(|error| failure(&error))? {
            if !std::mem::replace(&mut is_told, true) {
                log_line(
                    "the database is still running an earlier attempt; waiting for it to finish",
                );
            }
            tokio::time::sleep(WAIT_EVERY).await;
            continue;
        }
        if ended == CLAIMS_MAX {
            return Err(Failure::transient(
                "cannot terminate the database session of an earlier attempt",
            ));
        }
        log_line("terminating the database session of an earlier attempt");
        session.end_claimant(&identity.key).await.map_err(|error| failure(&error))?;
        ended += 1;
        tokio::time::sleep(CLAIM_EVERY).await;
    }
    Ok(())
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

/// Checks the result and returns the outputs.
fn judge(answer: StatementResult, expected: &Expected) -> Result<Outputs, Failure> {
    let StatementResult { mut rows, affected } = answer;
    let mut known = Known::default();
    if expected.condition.is_some() || expected.outputs.is_some() {
        known.set(RESPONSE, &json!({"rows": rows, "count": rows.len(), "affected": affected}));
    }
    if let Some(condition) = &expected.condition {
        let holds = quorate_expression::evaluate_condition(condition, &known)
            .map_err(|error| Failure::permanent(format!("{condition}: {error}")))?;
        if !holds {
            let message = format!("the query result does not meet the condition: {condition}");
            return Err(Failure::permanent(message));
        }
    }
    let outputs = match (&expected.outputs, rows.len()) {
        (Some(outputs), _) => evaluate(outputs, &known)?,
        (None, 1) => columns(rows.remove(0)),
        (None, _) => Map::from_iter([("rows".to_owned(), json!(rows))]),
    };
    let bytes = json!(outputs).to_string().len();
    if bytes > OUTPUT_BYTES_MAX {
        return Err(Failure::permanent(format!(
            "the outputs are {bytes} bytes, over the limit of {OUTPUT_BYTES_MAX}; select \
             what you need from `response.rows` under `outputs`, or set `outputs: {{}}`"
        )));
    }
    Ok(outputs)
}

/// Keeps the columns whose names are valid output names.
fn columns(row: Outputs) -> Outputs {
    let is_name = |(column, _): &(String, Value)| {
        let is_name = column.parse::<Name>().is_ok();
        if !is_name {
            log_line(format_args!(
                "skipping column {column:?}: not a valid output name; add an alias such as \
                 `as total`"
            ));
        }
        is_name
    };
    row.into_iter().filter(is_name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(rows: &Value, expected: Value) -> Result<Value, String> {
        let rows = rows.as_array().unwrap().iter().map(|row| row.as_object().unwrap().clone());
        let answer = StatementResult { rows: rows.collect(), affected: 3 };
        let expected = Expected::deserialize(expected).unwrap();
        judge(answer, &expected).map(Value::from).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn outputs_one_row_as_columns_and_several_as_a_list() {
        let none = || json!({});
        assert_eq!(judged(&json!([{"n": 1, "count(*)": 2}]), none()), Ok(json!({"n": 1})));
        assert_eq!(judged(&json!([]), none()), Ok(json!({"rows": []})));
        let two = json!([{"n": 1}, {"n": 2}]);
        assert_eq!(judged(&two, none()), Ok(json!({"rows": two})));
        let outputs = json!({"outputs": {"sum": "${{ response.rows[1].n + response.affected }}"}});
        assert_eq!(judged(&two, outputs), Ok(json!({"sum": 5})));
        assert_eq!(judged(&two, json!({"outputs": {}})), Ok(json!({})));
    }

    #[test]
    fn rejects_a_failed_condition_and_oversized_outputs() {
        let row = json!([{"late": 2}]);
        let expected = json!({"condition": "response.rows[0].late == 0"});
        assert!(judged(&row, expected).unwrap_err().contains("rows[0].late == 0"));
        let overhead = r#"{"t":""}"#.len();
        let of = |length| judged(&json!([{"t": "x".repeat(length)}]), json!({}));
        assert!(of(OUTPUT_BYTES_MAX - overhead).is_ok());
        assert!(of(OUTPUT_BYTES_MAX - overhead + 1).unwrap_err().contains("outputs: {}"));
    }
}
