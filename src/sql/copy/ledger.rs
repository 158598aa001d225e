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
use super::table::{Field, Table};
use super::witnesses::Witnesses;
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
    /// The digests of the source and of its columns, for which the value holds.
    source: [String; 2],
    /// The time of the last reset that has been applied.
    reset: u64,
    #[serde(default)]
    witnesses: Witnesses,
}

/// The changed rows that the cluster may not know of.
#[derive(Default, Serialize, Deserialize)]
struct Pending {
    /// The rows of the last load that the cluster may have recorded.
    reported: ChangedRows,
    /// The rows of the runs that the cluster does not record.
    unreported: ChangedRows,
}

/// The range of a load, and whether its end becomes the position.
pub(super) struct Start {
    pub(super) range: Range,
    moves: bool,
    known: Position,
    /// Whether the table has lost the rows of earlier loads.
    pub(super) was_emptied: bool,
}

fn digest(parts: &Value) -> String {
    hex::encode(Sha256::digest(parts.to_string()))
}

impl Start {
    pub(super) fn witnesses(&mut self) -> &mut Witnesses {
        &mut self.known.witnesses
    }

    /// Makes the load read all rows if part `at` of its source has changed. Returns whether it must.
    fn is_outdated(&mut self, at: usize, part: &Value) -> bool {
        let known = std::mem::replace(&mut self.known.source[at], digest(part));
        let has_changed = !known.is_empty() && known != self.known.source[at];
        if has_changed {
            self.known.value = Value::Null;
        }
        has_changed && !std::mem::take(&mut self.range).from.is_null()
    }

    /// Like a changed query, a new column has values in rows that are behind the position.
    pub(super) fn needs_all_rows(&mut self, fields: &[Field]) -> bool {
        let is_outdated = self.is_outdated(1, &fields.iter().map(|it| it.name.as_str()).collect());
        if is_outdated {
            log_line("reading all rows instead, because the source's columns have changed");
        }
        is_outdated
    }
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
        let id = digest(&json!([self.target, key]));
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

    fn cursor_key(&self) -> String {
        format!("cursor {} {}", self.facts.writer, self.facts.slot)
    }

    /// Takes back the positions of all loads into the table. Returns whether there was one.
    async fn forget(&self, session: &mut impl Session) -> Result<bool, Failure> {
        let select = ["SELECT id, state FROM quorate_loads WHERE target = ", "target", ""];
        let update = ["UPDATE quorate_loads SET state = ", "state", " WHERE id = ", "id", ""];
        let mut had_one = false;
        for row in session.run(&Statement::of(&select), &self.values(""), true).await?.rows {
            let known =
                row.get("state").and_then(|it| serde_json::from_str::<Position>(it.as_str()?).ok());
            // An operator may have chosen to start an empty table there.
            let known = known.filter(|it| !it.value.is_null() && it.value != self.facts.reset.1);
            let Some((known, id)) = known.zip(row.get("id")) else { continue };
            let state = json!(Position { value: Value::Null, ..known }).to_string();
            let values = [("state".to_owned(), state.into()), ("id".to_owned(), id.clone())];
            had_one =
                session.run(&Statement::of(&update), &values.into(), true).await.map(|_| true)?;
        }
        Ok(had_one)
    }

    /// Decides which rows of a `source` a load reads. Another query or database than the last may
    /// have other rows, or other values in the same ones.
    pub(super) async fn start(
        &self,
        session: &mut impl Catalog,
        table: &Table,
        source: &Value,
    ) -> Result<Start, Fault> {
        let LoadFacts { counts, is_older, own, reset: (reset, first), .. } = self.facts;
        let any = session.list(&format!("SELECT 1 FROM {} LIMIT 1", table.name)).await?;
        let was_emptied = any.is_empty() && self.forget(session).await?;
        let mut known: Position = self.get(session, &self.cursor_key()).await?;
        let is_reset = *reset > known.reset;
        if is_reset || any.is_empty() {
            known.witnesses = Witnesses::default();
        } else if known.witnesses.are_gone(session, table).await? {
            known.value = Value::Null;
        }
        let value = if is_reset { first.clone() } else { known.value.clone() };
        let repeated = Range::deserialize(own).ok().filter(|it| *counts && !it.to.is_null());
        let range = match repeated.filter(|_| !value.is_null()) {
            Some(range) if *is_older => range,
            Some(Range { from, to }) if to == value => Range { from, to: Value::Null },
            Some(_) | None => Range { from: value, to: Value::Null },
        };
        let mut start = Start { range, moves: *counts && !is_older, known, was_emptied };
        if is_reset && start.moves {
            start.known.source = Default::default();
        }
        if start.is_outdated(0, source) {
            log_line(
                "reading all rows, because the source, the query or its parameters have changed",
            );
        } else if start.range.from.is_null() {
            log_line("reading all rows, because the table has lost its rows or has no cursor yet");
        } else {
            log_line(format_args!("reading the rows that have changed since {}", start.range.from));
        }
        if !start.moves {
            log_line(
                "note: the cursor does not advance for an older date, an unsaved run or --var",
            );
        }
        Ok(start)
    }

    /// Stores the next position, and adds the range to the outputs.
    pub(super) async fn advance(
        &self,
        session: &mut impl Session,
        (Start { range, moves, mut known, .. }, next): (Start, Value),
        outputs: &mut Outputs,
    ) -> Result<(), Failure> {
        outputs.insert("cursor".to_owned(), json!({"from": range.from, "to": next}));
        if moves {
            (known.value, known.reset) = (next, known.reset.max(self.facts.reset.0));
        }
        self.put(session, &self.cursor_key(), json!(known)).await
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
