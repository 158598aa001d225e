//! Exactly-once execution, using a completion record in the target database.
//!
//! A worker can be lost after the database has committed but before the result is reported. The
//! completion record is therefore committed in the same transaction as the task's work, under the
//! idempotency key that all its attempts share. A later attempt finds the record and returns the
//! outputs that the first attempt produced or would have produced.

use serde::Deserialize;
use serde_json::{Value, json};

use super::super::child::{Failure, Outputs};
use super::session::{Session, StatementResult, Values};
use super::{Expected, judge};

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
    pub(super) fn outputs(self, expected: &Expected) -> Result<Outputs, Failure> {
        match self {
            Self::Affected(affected) => {
                judge(StatementResult { rows: Vec::new(), affected }, expected)
            }
            Self::Outputs(outputs) => Ok(outputs),
        }
    }
}

const LOOK: [&str; 1] = ["SELECT outputs FROM quorate_once WHERE 1 = 0"];

const CREATE: [&str; 1] = ["CREATE TABLE quorate_once (task varchar(200) PRIMARY KEY, \
     fencing_token bigint NOT NULL, outputs text NOT NULL)"];

const FIND: [&str; 3] =
    ["SELECT outputs FROM quorate_once WHERE task = ", "quorate_idempotency_key", ""];

const KEEP: [&str; 7] = [
    "INSERT INTO quorate_once (task, fencing_token, outputs) VALUES (",
    "quorate_idempotency_key",
    ", ",
    "quorate_fencing_token",
    ", ",
    "outputs",
    ")",
];

/// Creates the table if it is missing. Checks first, because a user who may write to the table may
/// lack the privilege to create it.
pub(super) async fn prepare<S: Session>(session: &mut S) -> Result<(), Failure> {
    let none = Values::new();
    if session.run(&LOOK, &none).await.is_ok() {
        return Ok(());
    }
    let created = session.run(&CREATE, &none).await;
    // Another session may have created it concurrently.
    match session.run(&LOOK, &none).await {
        Ok(_) => Ok(()),
        Err(failure) => created.map(drop).and(Err(failure)),
    }
}

/// Returns the task's completion record, if there is one.
pub(super) async fn find<S: Session>(
    session: &mut S,
    values: &Values,
) -> Result<Option<CompletionRecord>, Failure> {
    let answer = session.run(&FIND, values).await?;
    let found = answer.rows.first().and_then(|row| row["outputs"].as_str());
    let Some(text) = found else { return Ok(None) };
    serde_json::from_str(text).map(Some).map_err(|error| {
        Failure::permanent(format!("invalid outputs in table quorate_once: {error}"))
    })
}

/// Inserts the task's completion record.
pub(super) async fn keep<S: Session>(
    session: &mut S,
    values: &Values,
    outputs: &Outputs,
) -> Result<(), Failure> {
    let mut values = values.clone();
    values.insert("outputs".to_owned(), json!(Value::from(outputs.clone()).to_string()));
    session.run(&KEEP, &values).await.map(drop)
}
