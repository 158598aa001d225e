//! Deletes the rows that a copy replaces, and no others.

use std::time::Duration;

use serde_json::Value;

use super::driver::Driver;
use super::pipe::{Fault, prefixed};
use super::table::{Table, TableName};
use crate::session::{Session, StatementResult};
use crate::{Params, Query, Task, offsets};
use quorate_runtime::task::{Failure, log_line};

/// The condition that `replace: true` stands for.
const ALL_ROWS: &str = "1 = 1";

/// A longer wait for the lock is logged.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits for other copies that replace rows of the table. Returns whether they now wait in turn.
///
/// Without this, neither copy would see the other's new rows, and both sets would stay.
pub(super) async fn take_turn<S: Driver>(session: &mut S, name: &TableName) -> Result<bool, Fault> {
    let tell = async {
        tokio::time::sleep(QUIET_WAIT_MAX).await;
        log_line("waiting for another copy that replaces or updates rows of this table");
        std::future::pending().await
    };
    tokio::select! {
        locked = session.lock(name) => locked,
        never = tell => never,
    }
}

/// Fails if foreign keys would carry the deletion to rows that the copy does not replace.
pub(super) async fn refuse_cascades<S: Driver>(
    session: &mut S,
    name: &TableName,
    condition: &str,
) -> Result<(), Fault> {
    let found = session.dependents(name).await?.into_iter();
    let others = found.filter(|(_, is_own)| !is_own || condition != ALL_ROWS);
    let mut names: Vec<String> = others.map(|(name, _)| name).collect();
    names.sort();
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }
    Err(Failure::permanent(format!(
        "`replace` would also delete or change rows of {:.300} through foreign keys; load a staging \
         table and merge it, or set `cascade: true` under `to`",
        names.join(", ")
    ))
    .into())
}

/// Returns the number of deleted rows.
pub(super) async fn delete<S: Session>(
    session: &mut S,
    table: &Table,
    condition: &str,
    params: &Params,
) -> Result<u64, Failure> {
    let deleted = run(session, ("DELETE", table, condition), params).await?.affected;
    log_line(format_args!("replacing {deleted} rows of {}", table.name));
    Ok(deleted)
}

/// Checks that a second copy would delete the rows that this one has `sent`, and no others.
/// `is_alone` says that other copies wait for this one.
pub(super) async fn check<S: Session>(
    session: &mut S,
    (table, sent, is_alone): (&Table, u64, bool),
    condition: &str,
    params: &Params,
) -> Result<(), Failure> {
    if is_alone && condition == ALL_ROWS {
        return Ok(());
    }
    let rows = run(session, ("SELECT COUNT(*)", table, condition), params).await?.rows;
    let found = rows.iter().flat_map(|row| row.values()).find_map(Value::as_u64).unwrap_or(sent);
    if found > sent && !is_alone {
        return Err(Failure::transient(format!(
            "{found} rows meet `replace`, but the copy has sent {sent}, so another session is \
             loading the same rows; run one at a time, for example with `concurrency`"
        )));
    }
    if found < sent {
        log_line(format_args!(
            "warning: only {found} of the {sent} new rows meet `replace`, so a rerun would add the \
             others again; make the condition select the same rows as the query"
        ));
    }
    Ok(())
}

/// Runs a statement on the rows that meet the condition. The table must have all its columns.
async fn run<S: Session>(
    session: &mut S,
    (verb, table, condition): (&str, &Table, &str),
    params: &Params,
) -> Result<StatementResult, Failure> {
    let head = format!("{verb} FROM {} WHERE ", table.name);
    let params = Params {
        query: Some(Query::Script(format!("{head}{condition}"))),
        params: params.params.clone(),
        facts: params.facts,
        ..Params::default()
    };
    let mut task = Task::new(&params, session.dialect(), session.abilities())?;
    super::condition::check_types(&task, head.len(), table)?;
    offsets::adapt(session, &mut task).await?;
    let [statement] = &task.statements[..] else {
        return Err(Failure::permanent("`replace` must be one condition, without a semicolon"));
    };
    offsets::run(session, &task, statement, true).await.map_err(|it| prefixed("replace", &it))
}
