//! The table `quorate_loads` in a target, whose rows commit together with those of a load.
//!
//! It has a row for each cursor, and one for each task with `dated_by`. So the position agrees with
//! the table after a crash or a restore, and changed dates are reported even if their load is lost.

use quorate_model::{ChangedRows, LoadFacts};
use quorate_runtime::task::{Failure, Outputs, log_line};
use quorate_spec::sql::{Dialect, Statement};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::changes;
use super::cursor::Range;
use super::driver::Catalog;
use super::pipe::Fault;
use crate::session::{Session, Values};

/// Creates the table if it is missing. A user who may write to it may lack the privilege for that.
pub(super) async fn prepare(session: &mut impl Session) -> Result<(), Failure> {
    const LOOK: &str = "SELECT state FROM quorate_loads WHERE 1 = 0";
    if session.command(LOOK).await.is_ok() {
        return Ok(());
    }
    let is_mysql = session.dialect().is_mysql();
    let (text, options) = if is_mysql {
        ("mediumtext", " ENGINE = InnoDB CHARACTER SET utf8mb4")
    } else {
        ("text", "")
    };
    let create = format!(
        "CREATE TABLE quorate_loads (id varchar(64) NOT NULL PRIMARY KEY, target {text} NOT NULL, \
         task {text} NOT NULL, state {text} NOT NULL){options}"
    );
    let created = session.command(&create).await;
    // Another session may have created it concurrently.
    session.command(LOOK).await.or_else(|failure| created.and(Err(failure)))
}

/// The rows of one task for one table. The load holds that table's lock.
pub(super) struct Ledger<'f> {
    target: String,
    facts: &'f LoadFacts,
}

/// The stored position of a cursor.
#[derive(Default, Serialize, Deserialize)]
struct Position {
    value: Value,
    /// The time of the last reset that has been applied.
    reset: u64,
}

/// The changed rows that the cluster may not know of.
#[derive(Default, Serialize, Deserialize)]
struct Pending {
    /// Those of the last load that the cluster may have recorded.
    reported: ChangedRows,
    /// Those of the runs that it does not record.
    unreported: ChangedRows,
}

/// The range of a load, and whether its end becomes the position.
pub(super) struct Start {
    pub(super) range: Range,
    moves: bool,
    source: String,
}

impl<'f> Ledger<'f> {
    pub(super) async fn of(
        session: &mut impl Catalog,
        table: &str,
        facts: &'f LoadFacts,
    ) -> Result<Self, Fault> {
        let mut target = table.to_owned();
        if session.dialect() == Dialect::Postgres {
            // Connections with different search paths may share this table.
            let query = format!(
                "SELECT relnamespace::regnamespace::text || '.' || relname FROM pg_class \
                 WHERE oid = convert_from(decode('{}', 'hex'), 'UTF8')::regclass",
                hex::encode(table)
            );
            target = session.list(&query).await?.concat().concat();
        }
        Ok(Self { target, facts })
    }

    fn values(&self, key: &str) -> Values {
        let id = hex::encode(Sha256::digest(json!([self.target, key]).to_string()));
        let all = [("id", id.as_str()), ("target", &self.target), ("task", &self.facts.writer)];
        all.map(|(name, text)| (name.to_owned(), text.into())).into()
    }

    async fn get<T: DeserializeOwned + Default>(
        &self,
        session: &mut impl Session,
        key: &str,
    ) -> Result<T, Failure> {
        let select = Statement::of(&["SELECT state FROM quorate_loads WHERE id = ", "id", ""]);
        let rows = session.run(&select, &self.values(key), true).await?.rows;
        let Some(text) = rows.first().and_then(|row| row.values().next()?.as_str()) else {
            return Ok(T::default());
        };
        serde_json::from_str(text)
            .map_err(|error| Failure::permanent(format!("invalid row in quorate_loads: {error}")))
    }

    async fn put(
        &self,
        session: &mut impl Session,
        key: &str,
        state: Value,
    ) -> Result<(), Failure> {
        let mut values = self.values(key);
        values.insert("state".to_owned(), state.to_string().into());
        let delete = Statement::of(&["DELETE FROM quorate_loads WHERE id = ", "id", ""]);
        let insert = "INSERT INTO quorate_loads (id, target, task, state) VALUES (";
        let insert =
            Statement::of(&[insert, "id", ", ", "target", ", ", "task", ", ", "state", ")"]);
        // In MySQL, deleting a missing row would lock a gap that other loads need.
        if self.get::<Value>(session, key).await? != Value::Null {
            session.run(&delete, &values, true).await?;
        }
        session.run(&insert, &values, true).await.map(drop)
    }

    /// Decides which rows of a `source` a load reads. Each source has its own position, because
    /// another query or database may have rows that this one never had.
    pub(super) async fn start(
        &self,
        session: &mut impl Catalog,
        table: &str,
        source: String,
    ) -> Result<Start, Fault> {
        let LoadFacts { counts, is_older, own, reset: (reset, first), .. } = self.facts;
        let Position { mut value, reset: applied } = self.get(session, &source).await?;
        let is_empty = session.list(&format!("SELECT 1 FROM {table} LIMIT 1")).await?.is_empty();
        if is_empty && !value.is_null() {
            log_line("note: the table is empty, so the cursor starts again");
        }
        if is_empty || *reset > applied {
            value.clone_from(first);
        }
        let repeated = Range::deserialize(own).ok().filter(|it| *counts && !it.to.is_null());
        let range = match repeated {
            Some(range) if *is_older => range,
            Some(Range { from, to }) if to == value => Range { from, to: Value::Null },
            Some(_) | None => Range { from: value, to: Value::Null },
        };
        if range.from.is_null() {
            log_line("reading all rows, because this query and table have no cursor yet");
        } else {
            log_line(format_args!("reading the rows that have changed since {}", range.from));
        }
        if !counts || *is_older {
            log_line("note: the cursor does not move for an older date, an unsaved run or --var");
        }
        Ok(Start { range, moves: *counts && !is_older, source })
    }

    /// Stores the next position, and adds the range to the outputs.
    pub(super) async fn advance(
        &self,
        session: &mut impl Session,
        (start, next): (Start, Value),
        outputs: &mut Outputs,
    ) -> Result<(), Failure> {
        outputs.insert("cursor".to_owned(), json!({"from": start.range.from, "to": next}));
        if !start.moves {
            return Ok(());
        }
        let known: Position = self.get(session, &start.source).await?;
        let position = Position { value: next, reset: known.reset.max(self.facts.reset.0) };
        self.put(session, &start.source, json!(position)).await
    }

    /// Stores the changed rows, and adds to the outputs all that the cluster does not know of.
    pub(super) async fn report(
        &self,
        session: &mut impl Session,
        own: ChangedRows,
        outputs: &mut Outputs,
    ) -> Result<(), Failure> {
        let key = format!("changed {}", self.facts.writer);
        let mut pending: Pending = self.get(session, &key).await?;
        pending.unreported = changes::union(own, pending.unreported);
        if self.facts.counts {
            let is_known = self.facts.receipts.contains(&pending.reported.receipt);
            let earlier = if is_known { ChangedRows::default() } else { pending.reported };
            let all = changes::union(earlier, std::mem::take(&mut pending.unreported));
            pending.reported = ChangedRows { receipt: uuid::Uuid::now_v7().to_string(), ..all };
            if pending.reported.count() > 0 {
                outputs.insert(quorate_model::CHANGED_ROWS.to_owned(), json!(pending.reported));
            }
        }
        self.put(session, &key, json!(pending)).await
    }
}
