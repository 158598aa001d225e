//! Reads and loads PostgreSQL with `COPY`.

use std::borrow::Cow;

use futures_util::TryStreamExt as _;
use sqlx::postgres::{PgColumn, PgDatabaseError, PgRow};
use sqlx::{AssertSqlSafe, Column as _, Error, Executor as _, Row as _, TypeInfo as _};

use super::copy_types::{COLUMNS, form, kind, proof, wire};
use super::session::string;
use super::{Postgres, cast};
use crate::ability::Channel as _;
use crate::copy::batch::{Batch, Form};
use crate::copy::driver::{self, Catalog, Dependent, Driver, Query, Shape, compare_counts};
use crate::copy::fit::Type;
use crate::copy::number::{Decimal, float_text};
use crate::copy::pipe::{Fault, Inlet, Outlet};
use crate::copy::spool::Spool;
use crate::copy::table::{Column, Field, Proof, Table, TableName, Wire, quoted};
use crate::copy::verify::probe;
use crate::copy::zones::Clock;
use crate::session::{Session as _, failure};
use quorate_runtime::task::Failure;

/// Fixes the text of values, whatever the server's defaults are.
pub(crate) const BEGIN_READING: &str = "BEGIN READ ONLY; SET LOCAL extra_float_digits = 3; \
     SET LOCAL bytea_output = hex; SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = postgres";

/// The driver reads nothing while it sends rows, so a notice for each row would block both sides.
const SILENCE: &str = "SET LOCAL client_min_messages = error";

/// Finds a trigger of the table `{table}` whose messages no setting turns off.
const HAS_INFO: &str = "SELECT count(*) > 0 FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid \
     WHERE tgrelid = {table} AND prosrc ~* 'raise[[:space:]]+info'";

/// Waits for the lock of the table `{table}`. With a snapshot from before the wait, the deletion
/// would miss the other copy's rows.
const LOCK: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; \
     SELECT pg_advisory_xact_lock(1903521651, {table}::oid::int)";

/// Lists the foreign keys that act on a deletion from the table `{table}` or its partitions.
const DEPENDENTS: &str = "WITH RECURSIVE own (id) AS (SELECT {table}::oid \
     UNION SELECT inhrelid FROM pg_inherits JOIN own ON inhparent = id) \
     SELECT conrelid::regclass::text, (conrelid IN (SELECT id FROM own))::int FROM pg_constraint \
     WHERE contype = 'f' AND confdeltype IN ('c', 'n', 'd') AND confrelid IN (SELECT id FROM own)";

/// The lengths of the last message of a binary copy: the trailer, after the header if there was no
/// row.
const TRAILER_BYTES: usize = 2;
const EMPTY_COPY_BYTES: usize = 21;

const FLOAT4: i64 = 700;
const TIMESTAMPTZ: i64 = 1184;

impl Driver for Postgres {
    async fn describe_query(
        &mut self,
        (statement, values): Query<'_>,
    ) -> Result<Vec<Field>, Fault> {
        self.command(BEGIN_READING).await?;
        self.mark_transaction().await?;
        let mut fields = Vec::new();
        // The transaction keeps the locks that this takes, so the types cannot change.
        for column in self.outline(statement, values, true).await?.columns {
            let (info, modifier) = (column.type_info(), self.modifier(&column).await?);
            let wire = info.oid().map(|oid| Wire { oid: oid.0.into(), modifier });
            let name = info.name().to_ascii_lowercase();
            let kind =
                Some(if name.starts_with("json") { Type::Tree } else { kind(&name, modifier) });
            fields.push(Field { wire, kind, ..Field::new(column.name(), form(info.name())) });
        }
        Ok(fields)
    }

    async fn read_rows(
        &mut self,
        (statement, values): Query<'_>,
        shape: Shape<'_>,
        inlet: &mut Inlet<'_>,
    ) -> Result<(), Fault> {
        // `COPY` takes no parameters.
        let types = self.outline(statement, values, true).await?.types;
        let (_, texts) = cast(statement, &types, values, |_| String::new());
        if texts.iter().flatten().any(|text| text.contains('\0')) {
            return Err(Failure::permanent("a parameter contains the character NUL").into());
        }
        let (query, _) = cast(statement, &types, values, |at| literal(texts[at - 1].as_deref()));
        self.forget_statements().await?;
        let copy = format!("COPY ({query}\n) TO STDOUT{}", options(shape.is_binary));
        // The server sends each row as one message.
        let mut rows = self.connection.copy_out_raw(&copy).await?;
        let mut is_first = true;
        while let Some(row) = rows.try_next().await? {
            if shape.is_binary {
                let last =
                    if std::mem::take(&mut is_first) { EMPTY_COPY_BYTES } else { TRAILER_BYTES };
                inlet.batch.rows += usize::from(row.len() != last);
                inlet.batch.binary.extend_from_slice(&row);
                if inlet.batch.is_full() {
                    inlet.flush().await;
                }
            } else {
                push_row(&row, shape.fields, inlet)?;
                inlet.end_row().await?;
            }
        }
        drop(rows);
        // A pooler would discard a server process that is left in a transaction.
        Ok(self.command("ROLLBACK").await?)
    }

    async fn describe_table(&mut self, name: &TableName, _: bool) -> Result<Table, Fault> {
        self.mark_transaction().await?;
        let table = describe_table(self, name).await?;
        // A binary copy cannot be split into several statements.
        let has_info = self.connection.holds(&about(HAS_INFO, &table.name)).await?;
        Ok(if has_info { table.without_binary() } else { table })
    }

    /// Uses one statement where it can, so that a foreign key may refer to a later row.
    async fn write_rows(&mut self, table: &Table, outlet: &mut Outlet<'_>) -> Result<(), Fault> {
        let has_info = self.connection.holds(&about(HAS_INFO, &table.name)).await?;
        self.command(SILENCE).await?;
        let sql =
            format!("COPY {} FROM STDIN{}", table.with_columns("\""), options(table.is_binary));
        let (mut sent, mut taken, mut text) = (0, 0, Vec::new());
        let mut next = outlet.next().await?;
        while let Some(before) = next.as_ref().map(|batch| batch.before) {
            let mut copy = self.connection.copy_in_raw(&sql).await?;
            let mut broken = None;
            while let Some(batch) = next.take() {
                sent += batch.rows as u64;
                let bytes = if table.is_binary {
                    Ok(&batch.binary)
                } else {
                    encode(&batch, table, &mut text)
                };
                let following = match bytes {
                    Ok(bytes) => {
                        copy.send(bytes.as_slice()).await?;
                        outlet.next().await
                    }
                    Err(fault) => Err(fault),
                };
                next = following.map_err(|fault| broken = Some(fault)).unwrap_or_default();
                if has_info {
                    break;
                }
            }
            // After a failure too, because the driver's abort can leave the session out of step.
            // The caller then never commits.
            let finished = copy.finish().await;
            if let Some(fault) = broken {
                return Err(fault);
            }
            taken += finished.map_err(|error| locate(&error, table, before))?;
        }
        compare_counts(sent, taken);
        Ok(())
    }

    async fn verify(&mut self, table: &Table, sent: &mut Spool<Batch>) -> Result<(), Fault> {
        verify(self, table, sent).await
    }

    async fn clock(&mut self) -> Result<Clock, Fault> {
        clock(self).await
    }

    async fn lock(&mut self, name: &TableName) -> Result<bool, Fault> {
        lock(self, name).await
    }

    async fn dependents(&mut self, name: &TableName) -> Result<Vec<Dependent>, Fault> {
        dependents(self, name).await
    }
}

pub(crate) async fn verify(
    session: &mut impl Catalog,
    table: &Table,
    sent: &mut Spool<Batch>,
) -> Result<(), Fault> {
    // This gives the shortest text of a float, or before version 12 the digits that it keeps.
    session.command("SET LOCAL extra_float_digits = 1").await?;
    // The server then rejects a date such as 01/02/2026, whose order it has guessed.
    session.command("SET LOCAL DateStyle = 'ISO, YMD'").await?;
    let try_values = async |column: &Column, values: &[String]| {
        let literals: Vec<String> = values.iter().map(|value| literal(Some(value))).collect();
        let stored = format!("v::{}::text", column.declared);
        let differs = match column.proof {
            Proof::Cast(wider) => format!("{stored}::{wider} <> v::{wider}"),
            Proof::Rules | Proof::Shown => format!("{stored} <> v"),
        };
        let query = format!(
            "SELECT n - 1, {stored} FROM unnest(ARRAY[{}]) WITH ORDINALITY AS sent (v, n) \
             WHERE {differs} ORDER BY n",
            literals.join(",")
        );
        Ok(session.list(&query).await?.into_iter().find_map(|row| {
            let [at, stored] = <[String; 2]>::try_from(row).ok()?;
            let at: usize = at.parse().ok()?;
            let is_same =
                column.proof == Proof::Shown && numbers(values.get(at)?) == numbers(&stored);
            (!is_same).then_some((at, stored))
        }))
    };
    probe(table, sent, try_values).await
}

/// Lists the numbers in a text, except the zeros that a server adds to a time.
fn numbers(text: &str) -> Vec<Decimal> {
    let parts = text.split(|char: char| !char.is_ascii_digit() && char != '.');
    parts.filter_map(Decimal::parse).filter(|number| number.plain() != "0").collect()
}

pub(crate) async fn clock(session: &mut impl Catalog) -> Result<Clock, Fault> {
    let name = session.list("SHOW timezone").await?.concat().concat();
    // Here `+08:00` is west of Greenwich, so such a zone is left to the server.
    let name = if name.starts_with(['+', '-']) { format!("UTC{name}") } else { name };
    Ok(Clock::named(&name, name != "UTC"))
}

pub(crate) async fn lock(session: &mut impl Catalog, name: &TableName) -> Result<bool, Fault> {
    let has_locks = session.abilities().has_locks;
    if has_locks {
        session.command(&about(LOCK, &sql_name(name))).await?;
    }
    Ok(has_locks)
}

pub(crate) async fn dependents(
    session: &mut impl Catalog,
    name: &TableName,
) -> Result<Vec<Dependent>, Fault> {
    session.list(&about(DEPENDENTS, &sql_name(name))).await.map(driver::dependents)
}

fn sql_name(name: &TableName) -> String {
    name.sql("\"", |part| quoted(&part.to_ascii_lowercase(), "\""))
}

impl Catalog for Postgres {
    async fn list(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Fault> {
        let rows = self.connection.fetch_all(AssertSqlSafe(sql)).await?;
        let text =
            |row: &PgRow, at: usize| row.try_get_unchecked::<String, _>(at).unwrap_or_default();
        Ok(rows.iter().map(|row| (0..row.len()).map(|at| text(row, at)).collect()).collect())
    }
}

pub(crate) async fn describe_table(
    session: &mut impl Catalog,
    name: &TableName,
) -> Result<Table, Fault> {
    let name = sql_name(name);
    let rows = session.list(&about(COLUMNS, &name)).await?;
    let columns = rows.into_iter().filter_map(|row| {
        let [name, declared, base, oid, modifier] = <[String; 5]>::try_from(row).ok()?;
        let modifier: i64 = modifier.parse().ok()?;
        let oid = oid.parse().ok()?;
        let wire = wire(&base, oid, modifier);
        Some(Column {
            wire,
            proof: proof(&base, oid),
            ..Column::new(name, declared, kind(&base, modifier))
        })
    });
    Ok(Table::new(name, columns.collect()))
}

impl Postgres {
    /// Returns the length or precision of a column that comes straight from a table.
    async fn modifier(&mut self, column: &PgColumn) -> Result<i64, Error> {
        let origin = column.relation_id().zip(column.relation_attribute_no());
        let Some((table, number)) = origin else { return Ok(-1) };
        let query = format!(
            "SELECT atttypmod FROM pg_attribute \
             WHERE attrelid = {} AND attnum = {number}",
            table.0
        );
        Ok(self.connection.ask(&query).await?.and_then(|it| it.parse().ok()).unwrap_or(-1))
    }
}

fn about(query: &str, table: &str) -> String {
    query.replace("{table}", &format!("{}::regclass", string(table)))
}

fn options(is_binary: bool) -> &'static str {
    if is_binary { " (FORMAT binary)" } else { "" }
}

/// Returns a constant, which the planner can use to skip partitions.
fn literal(text: Option<&str>) -> String {
    let escape = |text: &str| format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"));
    text.map_or_else(|| "NULL".to_owned(), escape)
}

fn push_row(row: &[u8], fields: &[Field], inlet: &mut Inlet<'_>) -> Result<(), Fault> {
    let row = str::from_utf8(row).map_err(|_| inlet.fault("the row is not valid UTF-8"))?;
    for (cell, field) in row.strip_suffix('\n').unwrap_or(row).split('\t').zip(fields) {
        if cell == "\\N" {
            inlet.push(Form::Null, "")?;
            continue;
        }
        let has_short_offset = || matches!(cell.as_bytes(), [.., b'+' | b'-', _, _]);
        let text: Cow<'_, str> = match (field.form, field.wire.map(|wire| wire.oid)) {
            (Form::Bool, _) => if cell == "t" { "true" } else { "false" }.into(),
            // Before version 12, the server prints 0.1 as 0.100000000000000006.
            (_, Some(FLOAT4)) => {
                cell.parse::<f32>().map_or(Cow::Borrowed(cell), |it| float_text(it).into())
            }
            (Form::Float, _) => {
                cell.parse::<f64>().map_or(Cow::Borrowed(cell), |it| float_text(it).into())
            }
            // SQLite and many other readers need the minutes.
            (_, Some(TIMESTAMPTZ)) if has_short_offset() => format!("{cell}:00").into(),
            _ => unescape(cell),
        };
        inlet.push(field.form, &text)?;
    }
    Ok(())
}

fn unescape(cell: &str) -> Cow<'_, str> {
    if !cell.contains('\\') {
        return cell.into();
    }
    let (mut text, mut chars) = (String::with_capacity(cell.len()), cell.chars());
    while let Some(char) = chars.next() {
        text.push(match (char == '\\').then(|| chars.next()).flatten() {
            None => char,
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('v') => '\u{b}',
            Some(other) => other,
        });
    }
    text.into()
}

/// Writes a batch in the text format of `COPY`.
fn encode<'b>(batch: &Batch, table: &Table, bytes: &'b mut Vec<u8>) -> Result<&'b Vec<u8>, Fault> {
    bytes.clear();
    for row in 0..batch.rows {
        for ((form, text), column) in batch.row(row).zip(&table.columns) {
            if form == Form::Null {
                bytes.extend_from_slice(b"\\N");
            }
            escape(text, bytes).ok_or_else(|| Fault {
                row: Some(batch.number(row)),
                column: Some(column.label()),
                failure: Failure::permanent("PostgreSQL cannot store the character NUL in text"),
            })?;
            bytes.push(b'\t');
        }
        bytes.pop();
        bytes.push(b'\n');
    }
    Ok(bytes)
}

fn escape(text: &str, bytes: &mut Vec<u8>) -> Option<()> {
    if text.bytes().fold(true, |is_plain, byte| is_plain & (byte >= b' ') & (byte != b'\\')) {
        bytes.extend_from_slice(text.as_bytes());
        return Some(());
    }
    for byte in text.bytes() {
        match byte {
            0 => return None,
            b'\\' => bytes.extend_from_slice(b"\\\\"),
            b'\n' => bytes.extend_from_slice(b"\\n"),
            b'\r' => bytes.extend_from_slice(b"\\r"),
            b'\t' => bytes.extend_from_slice(b"\\t"),
            byte => bytes.push(byte),
        }
    }
    Some(())
}

/// Reads the place of an error from a context such as `COPY t, line 7, column c: "x"`, whose words
/// depend on the server's language.
fn locate(error: &Error, table: &Table, before: u64) -> Fault {
    let found = error.as_database_error().and_then(|it| it.try_downcast_ref::<PgDatabaseError>());
    let mut context = found.and_then(PgDatabaseError::r#where).unwrap_or_default().lines();
    let context = context.find(|line| line.starts_with("COPY ")).unwrap_or_default();
    let mut parts = context.split(": ").next().unwrap_or_default().splitn(3, ", ").skip(1);
    let line = parts.next().and_then(|it| it.split(' ').find_map(|word| word.parse::<u64>().ok()));
    let named = parts.next().and_then(|it| Some(it.split_once(' ')?.1)).or_else(|| found?.column());
    let column = table.columns.iter().find(|column| Some(column.name.as_str()) == named);
    Fault {
        row: line.map(|line| before + line),
        column: column.map(Column::label),
        failure: failure(error),
    }
}
