//! Reads MySQL and MariaDB, and loads them with multi-row `INSERT` statements.
//!
//! `LOAD DATA LOCAL` is off by default, and turns errors into warnings and skipped rows.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use futures_util::TryStreamExt as _;
use quorate_spec::sql::Dialect;
use sqlx::error::BoxDynError;
use sqlx::mysql::{self, MySqlRow, MySqlValueRef};
use sqlx::{
    AssertSqlSafe, Column as _, Decode, Executor as _, Row as _, SqlSafeStr as _, Statement as _,
    TypeInfo as _, ValueRef as _,
};

use super::{MySql, scale, sql, time};
use crate::copy::batch::{Batch, Form, hex_text};
use crate::copy::driver::{self, Catalog, Dependent, Driver, Query, Shape, insert_batches};
use crate::copy::fit::Type;
use crate::copy::number::float_text;
use crate::copy::pipe::{Fault, Inlet, Outlet, reworded};
use crate::copy::spool::Spool;
use crate::copy::table::{Column, Field, Proof, Table, TableName, quoted};
use crate::copy::verify::probe;
use crate::copy::zones::{Clock, Zone};
use crate::session::{Session as _, bind};
use quorate_runtime::task::Failure;

/// By default, the server drops a client that takes no row for a minute, as during a long `DELETE`.
const SETTINGS_FOR_READING: [&str; 2] =
    ["SET net_write_timeout = 86400", "START TRANSACTION READ ONLY"];

/// Makes the server reject the values that it would adjust, and keep an id of 0 and an empty string.
const STRICT: &str = "SET sql_mode = CONCAT_WS(',', \
     NULLIF(REPLACE(@@sql_mode, 'EMPTY_STRING_IS_NULL', 'STRICT_ALL_TABLES'), ''), \
     'STRICT_ALL_TABLES', 'NO_AUTO_VALUE_ON_ZERO')";

const ZONE: &str = "SELECT IF(@@time_zone = 'SYSTEM', @@system_time_zone, @@time_zone)";

/// The numbers of the warnings and notes that say that a value was changed.
const VALUE_CHANGED: [&str; 7] = ["1048", "1264", "1265", "1292", "1299", "1366", "1406"];

impl Driver for MySql {
    async fn describe_query(
        &mut self,
        (statement, values): Query<'_>,
    ) -> Result<Vec<Field>, Fault> {
        if !self.can_prepare {
            let message = "the server has no prepared statements; connect to it through JDBC";
            return Err(Failure::permanent(message).into());
        }
        let clock = begin_reading(self).await;
        let query = AssertSqlSafe(sql(statement, values)).into_sql_str();
        let prepared = self.connection.prepare(query).await?;
        let fields = prepared.columns().iter().map(|column| Field {
            clock: (column.type_info().name() == "TIMESTAMP").then(|| clock.clone()),
            kind: source_type(column.type_info().name()),
            ..Field::new(column.name(), Form::Text)
        });
        Ok(fields.collect())
    }

    async fn read_rows(
        &mut self,
        (statement, values): Query<'_>,
        shape: Shape<'_>,
        inlet: &mut Inlet<'_>,
    ) -> Result<(), Fault> {
        // A prepared statement, because the text protocol rounds a FLOAT to six digits.
        let query = sqlx::query::<mysql::MySql>(AssertSqlSafe(sql(statement, values)));
        let query = bind(query, statement, values, |number| scale(number).is_none());
        let mut rows = self.connection.fetch(query);
        while let Some(row) = rows.try_next().await? {
            for (at, field) in shape.fields.iter().enumerate() {
                let cell = cell(row.try_get_raw(at)?);
                let (form, text) = cell.map_err(|error| inlet.fault(&error.to_string()))?;
                inlet.push_local(form, &text, field.clock.as_ref())?;
            }
            inlet.end_row().await?;
        }
        drop(rows);
        self.log_warnings().await;
        Ok(())
    }

    async fn describe_table(&mut self, name: &TableName, _: bool) -> Result<Table, Fault> {
        describe_table(self, name).await
    }

    async fn write_rows(&mut self, table: &Table, outlet: &mut Outlet<'_>) -> Result<(), Fault> {
        write_rows(self, table, outlet).await
    }

    async fn verify(&mut self, table: &Table, sent: &mut Spool<Batch>) -> Result<(), Fault> {
        verify(self, table, sent).await
    }

    async fn clock(&mut self) -> Result<Clock, Fault> {
        Ok(clock(self).await)
    }

    async fn lock(&mut self, name: &TableName) -> Result<bool, Fault> {
        lock(self, name).await
    }

    async fn dependents(&mut self, name: &TableName) -> Result<Vec<Dependent>, Fault> {
        dependents(self, name).await
    }
}

impl Catalog for MySql {
    async fn list(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Fault> {
        let rows = self.connection.fetch_all(AssertSqlSafe(sql)).await?;
        Ok(rows.iter().map(|row| (0..row.len()).map(|at| text(row, at)).collect()).collect())
    }
}

/// Returns the type of a source's column, unless only its values show it.
fn source_type(name: &str) -> Option<Type> {
    Some(match name {
        "BIGINT UNSIGNED" | "BIT" => Type::Integer(0, u64::MAX.into()),
        _ if name.contains("INT") || name == "BOOLEAN" => Type::signed(64),
        "DECIMAL" => Type::Decimal(None),
        "FLOAT" | "DOUBLE" => Type::DOUBLE,
        "DATE" => Type::Date,
        "DATETIME" => Type::Timestamp(6, Zone::Dropped),
        "TIMESTAMP" => Type::Timestamp(6, Zone::Kept),
        "JSON" => Type::Tree,
        "CHAR" | "VARCHAR" | "TEXT" | "ENUM" => Type::TEXT,
        _ => return None,
    })
}

/// Sets a session up for reading. Returns the zone in which it sends a `TIMESTAMP`.
pub(crate) async fn begin_reading(session: &mut impl Catalog) -> Clock {
    for setting in SETTINGS_FOR_READING {
        // Not every server with this protocol has them.
        drop(session.command(setting).await);
    }
    clock(session).await
}

pub(crate) async fn clock(session: &mut impl Catalog) -> Clock {
    Clock::named(&session.list(ZONE).await.unwrap_or_default().concat().concat(), false)
}

/// Returns the schema and the name of a table, as expressions.
fn strings(name: &TableName, dialect: Dialect) -> (String, String) {
    let (schema, own) = name.split();
    (schema.map_or_else(|| "DATABASE()".to_owned(), |it| string(it, dialect)), string(own, dialect))
}

/// The lock ends with the session, which is closed after the commit.
pub(crate) async fn lock(session: &mut impl Catalog, name: &TableName) -> Result<bool, Fault> {
    let (schema, own) = strings(name, session.dialect());
    let key = format!("SHA2(LOWER(CONCAT_WS('.', 'quorate copy', {schema}, {own})), 256)");
    while session.abilities().has_locks {
        if session.list(&format!("SELECT GET_LOCK({key}, 60)")).await?.concat() == ["1"] {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) async fn dependents(
    session: &mut impl Catalog,
    name: &TableName,
) -> Result<Vec<Dependent>, Fault> {
    let (schema, own) = strings(name, session.dialect());
    let query = format!(
        "SELECT table_name, table_name = referenced_table_name \
         AND constraint_schema = unique_constraint_schema \
         FROM information_schema.referential_constraints WHERE delete_rule IN ('CASCADE', 'SET NULL') \
         AND unique_constraint_schema = {schema} AND referenced_table_name = {own}"
    );
    session.list(&query).await.map(driver::dependents)
}

/// Stores the values in a temporary table with the column's type, and reads them again.
pub(crate) async fn verify(
    session: &mut impl Catalog,
    table: &Table,
    sent: &mut Spool<Batch>,
) -> Result<(), Fault> {
    let try_values = async |column: &Column, values: &[String]| {
        let is_known = |value: &&String| column.kind != Type::Choice && value.is_ascii();
        let tried = values.iter().enumerate().filter(|(_, value)| !is_known(value));
        let rows = tried.map(|(at, value)| format!("({at}, {})", string(value, session.dialect())));
        let rows = rows.collect::<Vec<_>>().join(",");
        if rows.is_empty() {
            return Ok(None);
        }
        let (name, from) = (quoted(&column.name, "`"), &table.name);
        let create = format!(
            "CREATE TEMPORARY TABLE quorate_probe SELECT 0 AS n, {name} AS v FROM {from} LIMIT 0"
        );
        match session.command(&create).await {
            Err(refusal) if !refusal.is_transient() => {
                return Err(Failure::permanent(format!(
                    "column {} needs a temporary table to verify its values: {}; grant CREATE \
                     TEMPORARY TABLES, or list the column in `allow_rounding`",
                    column.label(),
                    refusal.message()
                ))
                .into());
            }
            created => created?,
        }
        session.command(&format!("INSERT INTO quorate_probe VALUES {rows}")).await?;
        let stored = session.list("SELECT n, v FROM quorate_probe ORDER BY n").await?;
        session.command("DROP TEMPORARY TABLE quorate_probe").await?;
        Ok(stored.into_iter().find_map(|row| {
            let [at, stored] = <[String; 2]>::try_from(row).ok()?;
            let at: usize = at.parse().ok()?;
            (!is_same(column, values.get(at)?, &stored)).then_some((at, stored))
        }))
    };
    probe(table, sent, try_values).await
}

fn is_same(column: &Column, sent: &str, stored: &str) -> bool {
    if column.declared.starts_with("set(") {
        return sent.split(',').collect::<BTreeSet<_>>() == stored.split(',').collect();
    }
    let is_padded = matches!(column.kind, Type::Text { is_padded: true, .. });
    stored == if is_padded { sent.trim_end_matches(' ') } else { sent }
}

pub(crate) async fn describe_table(
    session: &mut impl Catalog,
    name: &TableName,
) -> Result<Table, Fault> {
    session.command(STRICT).await?;
    let (schema, own) = strings(name, session.dialect());
    let name = name.sql("`", |part| quoted(part, "`"));
    let rows = session.list(&format!("SHOW FULL COLUMNS FROM {name}")).await?;
    let can_roll_back = format!(
        "SELECT 1 FROM information_schema.tables t JOIN information_schema.engines e \
         ON e.engine = t.engine WHERE e.transactions = 'YES' \
         AND t.table_schema = {schema} AND t.table_name = {own}"
    );
    if session.list(&can_roll_back).await?.is_empty() {
        return Err(Failure::permanent(format!(
            "{name} is a view or has no transactions, so a failed copy could leave rows behind; \
             use an InnoDB table"
        ))
        .into());
    }
    let definition = session.list(&format!("SHOW CREATE TABLE {name}")).await.unwrap_or_default();
    let definition = definition.concat().concat();
    let columns = rows.iter().filter_map(|row| {
        let [name, declared, collation, is_nullable, ..] = &row[..] else { return None };
        // MariaDB's `json` is text with this check.
        let is_json = definition.contains(&format!("CHECK (json_valid({}))", quoted(name, "`")));
        let kind = kind(declared);
        // The server matches a choice by its collation, and may map a character to a similar one.
        let is_mapped = !collation.is_empty() && !collation.starts_with("utf");
        Some(Column {
            proof: if kind == Type::Choice || is_mapped { Proof::Shown } else { Proof::Rules },
            // The server stores the current time for a null in some TIMESTAMP columns.
            rejects_null: is_nullable == "NO" && declared.starts_with("timestamp"),
            ..Column::new(name.clone(), if is_json { "json" } else { declared }.to_owned(), kind)
        })
    });
    Ok(Table::new(name, columns.collect()))
}

pub(crate) async fn write_rows<S: Catalog>(
    session: &mut S,
    table: &Table,
    outlet: &mut Outlet<'_>,
) -> Result<(), Fault> {
    let head = format!("INSERT INTO {} VALUES ", table.with_columns("`"));
    let insert = async |session: &mut S, batch: &Batch, rows: Range<usize>| {
        let statement = insert_statement(&head, batch, rows, session.dialect());
        session.command(&statement).await?;
        for warning in session.list("SHOW WARNINGS").await? {
            if let [_, number, message] = &warning[..]
                && VALUE_CHANGED.contains(&number.as_str())
            {
                return Err(Fault::from(Failure::permanent(message.as_str())));
            }
        }
        Ok(())
    };
    insert_batches(session, outlet, insert).await.map_err(|fault| with_column(fault, table))
}

fn text(row: &MySqlRow, at: usize) -> String {
    String::from_utf8_lossy(row.try_get_unchecked::<&[u8], _>(at).unwrap_or_default()).into_owned()
}

pub(crate) fn string(text: &str, dialect: Dialect) -> String {
    let text = text.replace('\'', "''");
    format!("'{}'", if dialect == Dialect::MySql { text.replace('\\', "\\\\") } else { text })
}

fn insert_statement(head: &str, batch: &Batch, rows: Range<usize>, dialect: Dialect) -> String {
    let mut sql = head.to_owned();
    for row in rows {
        for (at, (form, text)) in batch.row(row).enumerate() {
            sql.push(if at == 0 { '(' } else { ',' });
            match form {
                Form::Null => sql.push_str("NULL"),
                // The conversion has checked these. A BIT column would take a string as bytes.
                Form::Number | Form::Bool => sql.push_str(text),
                Form::Bytes => sql.extend(["X", &string(&text[2..], dialect)]),
                Form::Text | Form::Float | Form::Time | Form::Other => {
                    sql.push_str(&string(text, dialect));
                }
            }
        }
        sql.push_str("),");
    }
    sql.pop();
    sql
}

/// Finds the column that the server's message names, and removes its count of the rows.
fn with_column(fault: Fault, table: &Table) -> Fault {
    let message = fault.failure.message().trim_end_matches(" at row 1");
    let lower = message.to_lowercase();
    let named = lower.rsplit_once("column ").and_then(|(_, rest)| rest.rsplit(['\'', '`']).nth(1));
    let named = named.and_then(|name| name.rsplit('.').next());
    let column = table.columns.iter().find(|it| Some(&*it.name.to_lowercase()) == named);
    Fault {
        row: fault.row,
        failure: reworded(&fault.failure, message.to_owned()),
        column: fault.column.or_else(|| column.map(Column::label)),
    }
}

/// Reads a type such as `decimal(10,2) unsigned`.
fn kind(declared: &str) -> Type {
    let mut words = declared.split(['(', ',', ')', ' ']);
    let name = words.next().unwrap_or_default();
    let [first, second] = [(); 2].map(|()| words.next().and_then(|it| it.parse::<u16>().ok()));
    let (length, scale) = (first.map(usize::from), second.map(i64::from));
    let digits = length.unwrap_or(0);
    match name {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => {
            Type::Integer(i64::MIN.into(), u64::MAX.into())
        }
        "bit" => Type::BitNumber,
        // The server would read 26 as 2026.
        "year" => Type::Integer(1901, 2155),
        "decimal" => Type::Decimal(first.map(i64::from).zip(scale)),
        "float" | "double" => Type::Float { is_single: name == "float", scale },
        "char" | "varchar" => Type::Text { length, is_padded: name == "char" },
        "binary" => Type::Bytes(length),
        "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" | "geometry" | "point"
        | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon"
        | "geometrycollection" | "geomcollection" | "vector" => Type::Bytes(None),
        "date" => Type::Date,
        "time" => Type::Time(digits),
        "timestamp" => Type::Timestamp(digits, Zone::Local),
        "datetime" => Type::Timestamp(digits, Zone::Dropped),
        "enum" | "set" => Type::Choice,
        "json" => Type::Json,
        _ => Type::TEXT,
    }
}

fn cell(raw: MySqlValueRef<'_>) -> Result<(Form, Cow<'_, str>), BoxDynError> {
    fn as_<'r, T: Decode<'r, mysql::MySql>>(raw: MySqlValueRef<'r>) -> Result<T, BoxDynError> {
        T::decode(raw)
    }
    // `is_null` would also be true for the date 0000-00-00.
    let Ok(bytes) = as_::<&[u8]>(raw.clone()) else { return Ok((Form::Null, "".into())) };
    let info = raw.type_info().into_owned();
    let is_unsigned = <u64 as sqlx::Type<mysql::MySql>>::compatible(&info);
    Ok(match info.name() {
        name if is_unsigned || name == "BIT" || name == "YEAR" => {
            (Form::Number, as_::<u64>(raw)?.to_string().into())
        }
        "BOOLEAN" | "TINYINT" | "SMALLINT" | "MEDIUMINT" | "INT" | "BIGINT" => {
            (Form::Number, as_::<i64>(raw)?.to_string().into())
        }
        "FLOAT" => (Form::Float, float_text(as_::<f32>(raw)?).into()),
        "DOUBLE" => (Form::Float, float_text(as_::<f64>(raw)?).into()),
        "DECIMAL" => (Form::Number, str::from_utf8(bytes)?.into()),
        name @ ("DATE" | "DATETIME" | "TIMESTAMP" | "TIME") => {
            let time = time(name, bytes).ok_or("invalid date or time value")?;
            (Form::Time, time.replace('T', " ").into())
        }
        name if name == "JSON" || <str as sqlx::Type<mysql::MySql>>::compatible(&info) => {
            (Form::Text, str::from_utf8(bytes)?.into())
        }
        _ => (Form::Bytes, hex_text(bytes).into()),
    })
}
