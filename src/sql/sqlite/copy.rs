//! Reads SQLite, and loads it with multi-row `INSERT` statements.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::Range;

use futures_util::TryStreamExt as _;
use serde_json::Number;
use sqlx::error::BoxDynError;
use sqlx::sqlite::{self, SqliteArguments, SqliteValueRef};
use sqlx::{
    Arguments as _, AssertSqlSafe, Column as _, Decode, Error, Executor as _, Row as _,
    SqlSafeStr as _, Statement as _, TypeInfo as _, ValueRef as _,
};

use super::Sqlite;
use crate::copy::batch::{Batch, Form, bytes_of, hex_text};
use crate::copy::driver::{
    Catalog, Dependent, Driver, Query, Shape, compare_counts, insert_batches,
};
use crate::copy::fit::Type;
use crate::copy::number::{float_text, is_machine_number};
use crate::copy::pipe::{Fault, Inlet, Outlet};
use crate::copy::spool::Spool;
use crate::copy::table::{Column, Field, Table, TableName, quoted};
use crate::copy::zones::{Clock, Zone};
use crate::session::bind;
use quorate_runtime::task::Failure;

const COLUMNS: &str = "SELECT name, type, \"notnull\" AND NOT pk FROM pragma_table_info(?, ?)";

const DEPENDENTS: &str = "SELECT name, name = ?1 COLLATE NOCASE \
     FROM sqlite_master, pragma_foreign_key_list(name) \
     WHERE type = 'table' AND \"table\" = ?1 COLLATE NOCASE AND on_delete NOT IN ('NO ACTION', 'RESTRICT')";

impl Driver for Sqlite {
    async fn describe_query(
        &mut self,
        (statement, values): Query<'_>,
    ) -> Result<Vec<Field>, Fault> {
        let query = AssertSqlSafe(self.checked_text(statement, values).await?).into_sql_str();
        let prepared = self.0.prepare(query).await?;
        let form = |declared: &str| match declared {
            "INTEGER" => Form::Number,
            "REAL" => Form::Float,
            "BLOB" => Form::Bytes,
            "DATE" | "DATETIME" => Form::Time,
            _ => Form::Text,
        };
        let columns = prepared.columns().iter();
        Ok(columns.map(|it| Field::new(it.name(), form(it.type_info().name()))).collect())
    }

    async fn read_rows(
        &mut self,
        (statement, values): Query<'_>,
        _: Shape<'_>,
        inlet: &mut Inlet<'_>,
    ) -> Result<(), Fault> {
        let sql = AssertSqlSafe(super::times::text(statement, values));
        let query = bind(sqlx::query::<sqlite::Sqlite>(sql), statement, values, Number::is_f64);
        let mut rows = self.0.fetch(query);
        while let Some(row) = rows.try_next().await? {
            for at in 0..row.len() {
                let cell = cell(row.try_get_raw(at)?);
                let (form, text) = cell.map_err(|error| inlet.fault(&error.to_string()))?;
                inlet.push(form, &text)?;
            }
            inlet.end_row().await?;
        }
        Ok(())
    }

    async fn describe_table(&mut self, name: &TableName, from_csv: bool) -> Result<Table, Fault> {
        let ((schema, own), name) = (name.split(), name.sql("\"", |part| quoted(part, "\"")));
        let query = sqlx::query_as::<_, (String, String, bool)>(COLUMNS);
        let rows = query.bind(own).bind(schema.unwrap_or("main")).fetch_all(&mut self.0).await?;
        if rows.is_empty() {
            let message = format!("table {name} does not exist; create it, or set `create: true`");
            return Err(Failure::permanent(message).into());
        }
        let columns = rows.into_iter().map(|(name, declared, rejects_null)| {
            let kind = kind(&declared.to_ascii_uppercase(), from_csv);
            Column { rejects_null, ..Column::new(name, declared, kind) }
        });
        Ok(Table::new(name, columns.collect()))
    }

    async fn write_rows(&mut self, table: &Table, outlet: &mut Outlet<'_>) -> Result<(), Fault> {
        let head = format!("INSERT INTO {} VALUES ", table.with_columns("\""));
        let tuple = format!("({})", vec!["?"; table.columns.len()].join(","));
        let (sent, taken) = (Cell::new(0), Cell::new(0));
        let insert = async |session: &mut Self, batch: &Batch, rows: Range<usize>| {
            let sql = AssertSqlSafe(head.clone() + &vec![tuple.as_str(); rows.len()].join(","));
            sent.set(sent.get() + rows.len() as u64);
            // Batches differ in length, so a cache would only fill up.
            let query = sqlx::query_with(sql, arguments(batch, rows, table)?).persistent(false);
            let done = session.0.execute(query).await?;
            taken.set(taken.get() + done.rows_affected());
            Ok::<(), Fault>(())
        };
        insert_batches(self, outlet, insert).await?;
        compare_counts(sent.get(), taken.get());
        Ok(())
    }

    /// The engine is a part of the binary, so the rules of all its columns are known.
    async fn verify(&mut self, _: &Table, _: &mut Spool<Batch>) -> Result<(), Fault> {
        Ok(())
    }

    async fn clock(&mut self) -> Result<Clock, Fault> {
        Ok(self.3.clone())
    }

    /// The transaction has locked the file.
    async fn lock(&mut self, _: &TableName) -> Result<bool, Fault> {
        Ok(true)
    }

    async fn dependents(&mut self, name: &TableName) -> Result<Vec<Dependent>, Fault> {
        Ok(sqlx::query_as(DEPENDENTS).bind(name.split().1).fetch_all(&mut self.0).await?)
    }
}

impl Catalog for Sqlite {
    async fn list(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Fault> {
        let rows = self.0.fetch_all(AssertSqlSafe(sql)).await?;
        let text = |row: &sqlite::SqliteRow, at: usize| {
            row.try_get_raw(at)
                .ok()
                .and_then(|raw| Some(cell(raw).ok()?.1.into_owned()))
                .unwrap_or_default()
        };
        Ok(rows.iter().map(|row| (0..row.len()).map(|at| text(row, at)).collect()).collect())
    }
}

fn arguments(batch: &Batch, rows: Range<usize>, table: &Table) -> Result<SqliteArguments, Fault> {
    let mut arguments = SqliteArguments::default();
    for ((form, text), column) in rows.flat_map(|row| batch.row(row).zip(&table.columns)) {
        let added = match form {
            Form::Float if text == "NaN" => {
                let failure = Failure::permanent("SQLite would store NaN as NULL");
                return Err(Fault { row: None, column: Some(column.label()), failure });
            }
            Form::Null => arguments.add(None::<i64>),
            Form::Bool => arguments.add(text == "true"),
            Form::Bytes => arguments.add(bytes_of(text)),
            Form::Number | Form::Float => match (text.parse::<i64>(), text.parse::<f64>()) {
                (Ok(whole), _) if form == Form::Number => arguments.add(whole),
                (_, Ok(float)) if form == Form::Float || is_machine_number(text) => {
                    arguments.add(float)
                }
                _ => arguments.add(text),
            },
            Form::Text | Form::Time | Form::Other => arguments.add(text),
        };
        added.map_err(Error::Encode)?;
    }
    Ok(arguments)
}

/// Follows SQLite's rules for the affinity of a column. SQLite enforces no length or scale.
fn kind(declared: &str, from_csv: bool) -> Type {
    let has = |words: &[&str]| words.iter().any(|word| declared.contains(word));
    match declared {
        _ if has(&["INTERVAL", "POINT"]) => Type::PrefersNumbers,
        _ if has(&["INT"]) => Type::signed(64),
        _ if has(&["CHAR", "CLOB", "TEXT"]) => Type::TEXT,
        _ if has(&["BLOB"]) && from_csv => Type::Bytes(None),
        _ if has(&["BLOB"]) || declared.is_empty() => Type::Any,
        _ if has(&["REAL", "FLOA", "DOUB"]) => Type::DOUBLE,
        _ if has(&["NUM", "DEC", "MONEY", "CURRENCY"]) && !has(&["ENUM"]) => Type::MachineNumber,
        _ if has(&["BOOL"]) => Type::Bool,
        // From a database, a date can also be a number of days or seconds.
        "DATE" if from_csv => Type::Date,
        _ if has(&["DATETIME", "TIMESTAMP"]) && from_csv => Type::Timestamp(9, Zone::Either),
        _ => Type::PrefersNumbers,
    }
}

fn cell(raw: SqliteValueRef<'_>) -> Result<(Form, Cow<'_, str>), BoxDynError> {
    fn as_<'r, T: Decode<'r, sqlite::Sqlite>>(raw: SqliteValueRef<'r>) -> Result<T, BoxDynError> {
        T::decode(raw)
    }
    if raw.is_null() {
        return Ok((Form::Null, "".into()));
    }
    let info = raw.type_info().into_owned();
    Ok(match info.name() {
        "INTEGER" => (Form::Number, as_::<i64>(raw)?.to_string().into()),
        "REAL" => (Form::Float, float_text(as_::<f64>(raw)?).into()),
        "BLOB" => (Form::Bytes, hex_text(as_::<&[u8]>(raw)?).into()),
        _ => (Form::Text, as_::<&str>(raw)?.into()),
    })
}
