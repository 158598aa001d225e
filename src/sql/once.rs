//! Exactly-once execution, using a completion record in the target database.
//!
//! A worker can be lost after the database has committed but before the result is reported. The
//! completion record is therefore committed in the same transaction as the task's work, under the
//! idempotency key that all its attempts share. A later attempt finds the record and returns the
//! outputs that the first attempt produced or would have produced.
//!
//! On a server without locks, an earlier session cannot be ended. The table's primary key then keeps
//! two attempts from both committing.

use quorate_spec::sql::{Dialect, Statement};
use serde::Deserialize;
use serde_json::{Value, json};

use super::session::{Session, StatementResult, Values, failure};
use super::{Params, judge};
use quorate_runtime::task::{Failure, Outputs};

/// The completion record of committed work.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(untagged)]
pub(super) enum CompletionRecord {
    /// The number of affected rows, if the server ran the work on its own.
    Affected(u64),
    /// The outputs of the attempt that committed.
    Outputs(Outputs),
}

impl CompletionRecord {
    /// Returns the task's outputs.
    pub(super) fn outputs(self, params: &Params) -> Result<Outputs, Failure> {
        match self {
            Self::Affected(affected) => judge(&StatementResult::of_changes(affected), params),
            Self::Outputs(outputs) => Ok(outputs),
        }
    }
}

const LOOK: &str = "SELECT outputs FROM quorate_once WHERE 1 = 0";

/// Returns the statements that may create the table, in the order in which to try them.
fn definitions(dialect: Dialect) -> Vec<String> {
    let (task, token, outputs, options): (_, _, &[&str], _) = match dialect {
        // The server's defaults may ignore the case of a task id, or lack some of its characters.
        Dialect::MySql | Dialect::MySqlWithoutEscapes => {
            ("varchar(200)", "bigint", &["text"], " CHARACTER SET utf8mb4 COLLATE utf8mb4_bin")
        }
        Dialect::SqlServer => {
            ("nvarchar(200) COLLATE Latin1_General_BIN2", "bigint", &["nvarchar(max)"], "")
        }
        Dialect::Oracle => ("varchar2(200 char)", "number(19)", &["clob"], ""),
        Dialect::Standard
        | Dialect::Hive
        | Dialect::ClickHouse
        | Dialect::BigQuery
        | Dialect::Snowflake => ("varchar(200)", "bigint", &["clob", "text"], ""),
        Dialect::Postgres | Dialect::Sqlite => ("varchar(200)", "bigint", &["text"], ""),
    };
    let create = |outputs| {
        format!(
            "CREATE TABLE quorate_once (task {task} NOT NULL PRIMARY KEY, \
             fencing_token {token} NOT NULL, outputs {outputs} NOT NULL){options}"
        )
    };
    outputs.iter().map(create).collect()
}

/// Creates the table if it is missing, and returns its qualified name. Checks first, because a user
/// who may write to the table may lack the privilege to create it.
pub(super) async fn prepare<S: Session>(session: &mut S) -> Result<String, Failure> {
    if session.command(LOOK).await.is_err() {
        let mut created = Ok(());
        for definition in definitions(session.dialect()) {
            created = session.command(&definition).await;
            if created.is_ok() {
                break;
            }
        }
        // Another session may have created it concurrently.
        if let Err(failure) = session.command(LOOK).await {
            return created.and(Err(failure));
        }
    }
    session.once_table().await.map_err(|error| failure(&error))
}

/// Checks that the table refuses a second record for a task, and that a rollback removes a record.
/// Many warehouses accept a primary key and do not enforce it.
pub(super) async fn verify<S: Session>(
    session: &mut S,
    table: &str,
    values: &Values,
) -> Result<(), Failure> {
    let (key, mut values) = (uuid::Uuid::now_v7().to_string(), values.clone());
    values.insert("quorate_idempotency_key".to_owned(), json!(key));
    session.command(S::BEGIN).await?;
    keep(session, table, &values, &Outputs::new()).await?;
    let second = keep(session, table, &values, &Outputs::new()).await;
    roll_back(session).await?;
    let problem = match second {
        Err(failure) if failure.is_transient() => return Err(failure),
        _ if find(session, table, &values).await?.is_some() => {
            session.command(&format!("DELETE FROM {table} WHERE task = '{key}'")).await?;
            "does not roll back changes to"
        }
        Ok(()) => "does not enforce the primary key of",
        Err(_) => return Ok(()),
    };
    Err(Failure::invalid(format!(
        "`once` cannot hold, because the server has no locks and {problem} quorate_once; remove \
         `once`, and make the statements safe to repeat; no statement was run"
    )))
}

/// Like [`find`], but first waits for a session that may still commit the record. Such a session has
/// inserted it already, which blocks another insert.
pub(super) async fn await_record<S: Session>(
    session: &mut S,
    table: &str,
    values: &Values,
) -> Result<Option<CompletionRecord>, Failure> {
    session.command(S::BEGIN).await?;
    let inserted = keep(session, table, values, &Outputs::new()).await;
    roll_back(session).await?;
    let found = find(session, table, values).await?;
    if found.is_some() { Ok(found) } else { inserted.map(|()| None) }
}

async fn roll_back<S: Session>(session: &mut S) -> Result<(), Failure> {
    session.command("ROLLBACK").await?;
    if session.dialect().is_mysql() { session.command("SET autocommit = 1").await } else { Ok(()) }
}

/// Returns the task's completion record, if there is one.
pub(super) async fn find<S: Session>(
    session: &mut S,
    table: &str,
    values: &Values,
) -> Result<Option<CompletionRecord>, Failure> {
    let select = format!("SELECT outputs FROM {table} WHERE task = ");
    let select = Statement::of(&[&select, "quorate_idempotency_key", ""]);
    let answer = session.run(&select, values, false).await?;
    let found = answer.rows.first().and_then(|row| row.values().next()?.as_str());
    let Some(text) = found else { return Ok(None) };
    serde_json::from_str(text).map(Some).map_err(|error| {
        Failure::permanent(format!("invalid outputs in table quorate_once: {error}"))
    })
}

/// Inserts the task's completion record, inside the open transaction.
pub(super) async fn keep<S: Session>(
    session: &mut S,
    table: &str,
    values: &Values,
    outputs: &Outputs,
) -> Result<(), Failure> {
    let mut values = values.clone();
    // Some servers do not convert a string to a number.
    if let Some(token) = values.get_mut("quorate_fencing_token") {
        *token = json!(token.as_str().and_then(|text| text.parse::<i64>().ok()).unwrap_or(0));
    }
    values.insert("outputs".to_owned(), json!(Value::from(outputs.clone()).to_string()));
    let insert = format!("INSERT INTO {table} (task, fencing_token, outputs) VALUES (");
    let (key, token) = ("quorate_idempotency_key", "quorate_fencing_token");
    let insert = Statement::of(&[&insert, key, ", ", token, ", ", "outputs", ")"]);
    session.run(&insert, &values, true).await.map(drop)
}
