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
//!
//! If an attempt loses its worker, its database session can survive. The next attempt finds that
//! session through a lock named after the task.
//!
//! With `once`, the server already has all the work, including the commit, and continues. The next
//! attempt waits for it and reads the recorded result: see [`once`]. Otherwise no client is left to
//! commit or to fetch the rows, so the next attempt terminates the old session and runs the
//! statements again.

mod mysql;
mod once;
mod postgres;
mod session;
mod sqlite;
mod value;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_expression::Context as Known;
use quorate_model::plan::RESPONSE;
use quorate_model::{Name, OUTPUT_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::super::lease::WARNING_MAX;
use super::child::{AttemptIdentity, Failure, Outputs, evaluate, log_line};
use super::{Context, Invocation, TaskKind};
use once::CompletionRecord;
use session::{Session, StatementResult, Values, failure};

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
    statements: Vec<Vec<String>>,
    #[serde(default)]
    params: Values,
    #[serde(default)]
    transaction: Option<bool>,
    #[serde(default)]
    once: bool,
    #[serde(default)]
    response: Expected,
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

impl Params {
    /// Returns whether the statements run in one transaction.
    fn is_transaction(&self) -> bool {
        let is_judged = self.response.condition.is_some();
        self.transaction.unwrap_or(self.statements.len() > 1 || is_judged) || self.once
    }

    /// Returns whether the server may commit on its own, because no later check can fail the task.
    fn needs_no_judge(&self) -> bool {
        let nothing = StatementResult { rows: Vec::new(), affected: 1 };
        self.response.condition.is_none() && judge(nothing, &self.response).is_ok()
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
        Params::deserialize(spec).map_err(|error| Failure::permanent(error.to_string()))?;
    params.params.insert("quorate_fencing_token".to_owned(), json!(identity.token));
    params.params.insert("quorate_idempotency_key".to_owned(), json!(identity.key));
    let url = address(&params.connection)?;
    match url.split(':').next().unwrap_or_default() {
        "postgres" | "postgresql" => {
            start_and_wait::<postgres::Postgres>(&url, &params, identity).await
        }
        "mysql" | "mariadb" => start_and_wait::<mysql::MySql>(&url, &params, identity).await,
        "sqlite" => start_and_wait::<sqlite::Sqlite>(&url, &params, identity).await,
        // Do not echo the URL: even the part before the colon may be a password.
        _ => Err(Failure::permanent(
            "the database URL must start with postgres:, mysql: or sqlite:".to_owned(),
        )),
    }
}

/// Resolves `connection` to a URL.
fn address(connection: &str) -> Result<String, Failure> {
    if connection.contains(':') {
        return Ok(connection.to_owned());
    }
    std::env::var(connection).map_err(|_| {
        Failure::permanent(format!(
            "environment variable {connection} is not set; set it to the database URL in \
             the task's `env`"
        ))
    })
}

/// Runs the task in its own database session, and terminates that session if the task is stopped.
///
/// A task also receives SIGTERM when its worker's lease is about to expire. It is then killed
/// shortly afterwards, and work that the server runs on its own must be left for the next attempt.
/// So with `once`, the session is terminated only if the task outlives the lease warning period.
async fn start_and_wait<S: Session>(
    url: &str,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<Outputs, Failure> {
    let mut stopped = signal(SignalKind::terminate()).map_err(|error| {
        Failure::transient(format!("cannot install the SIGTERM handler: {error}"))
    })?;
    let mut session = S::open(url, identity).await.map_err(|error| failure(&error))?;
    let done = tokio::select! {
        done = work(&mut session, params, identity) => done,
        ended = end_when_stopped::<S>(&mut stopped, url, params, identity) => ended.and_then(|()| {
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
    url: &str,
    params: &Params,
    identity: &AttemptIdentity,
) -> Result<(), Failure> {
    stopped.recv().await;
    let mut other = S::open(url, identity).await.map_err(|error| failure(&error))?;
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
    claim(session, identity).await?;
    if params.once {
        once::prepare(session).await?;
        if let Some(note) = once::find(session, &params.params).await? {
            log_line("an earlier attempt already committed; skipping the statements");
            return note.outputs(&params.response);
        }
        if params.needs_no_judge()
            && let Some(note) = hand_over(session, params).await?
        {
            return note.outputs(&params.response);
        }
    }
    let is_transaction = params.is_transaction();
    if is_transaction {
        session.run(&[S::BEGIN], &Values::new()).await?;
    }
    let mut answer = StatementResult::default();
    for statement in &params.statements {
        let began = Instant::now();
        let affected = answer.affected;
        answer = session.run(statement, &params.params).await?;
        let (rows, changed) = (answer.rows.len(), answer.affected);
        let (shown, ms) = (shown(statement), began.elapsed().as_millis());
        log_line(format_args!("{shown}: {rows} rows returned, {changed} affected in {ms} ms"));
        answer.affected += affected;
    }
    let outputs = judge(answer, &params.response)?;
    if params.once {
        once::keep(session, &params.params, &outputs).await?;
    }
    if is_transaction {
        session.run(&["COMMIT"], &Values::new()).await?;
    }
    Ok(outputs)
}

/// Lets the server run and commit all statements on its own, if it can.
async fn hand_over<S: Session>(
    session: &mut S,
    params: &Params,
) -> Result<Option<CompletionRecord>, Failure> {
    let began = Instant::now();
    if !session.hand_over(&params.statements, &params.params).await? {
        return Ok(None);
    }
    let note = once::find(session, &params.params).await?;
    let note = note.ok_or_else(|| Failure::permanent("no row for this task in quorate_once"))?;
    let (first, ms) = (shown(&params.statements[0]), began.elapsed().as_millis());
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
fn shown(statement: &[String]) -> String {
    let pieces = statement.iter().enumerate();
    let text: String = pieces
        .map(|(at, piece)| if at % 2 == 0 { piece.clone() } else { format!(":{piece}") })
        .collect();
    let mut words = text.split_whitespace().collect::<Vec<_>>().join(" ");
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
