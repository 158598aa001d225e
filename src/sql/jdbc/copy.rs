//! Reads and loads a database through its JDBC driver.
//!
//! For PostgreSQL and MySQL, the table is described by the catalog, which says more than a driver.

use std::borrow::Cow;

use quorate_spec::sql::{Dialect, Statement};

use super::runner::Request;
use super::{Jdbc, Kind, Rejected};
use crate::copy::batch::{Batch, Form, bytes_of};
use crate::copy::driver::{Catalog, Dependent, Driver, Query, Shape};
use crate::copy::fit::Type;
use crate::copy::number::{float_text, is_machine_number};
use crate::copy::pipe::{Fault, Inlet, Outlet, prefixed};
use crate::copy::spool::Spool;
use crate::copy::table::{Column, Field, Proof, Table, TableName, quoted};
use crate::copy::zones::{Clock, Zone};
use crate::session::{Session as _, Values, failure};
use crate::{mysql, postgres};
use quorate_runtime::task::Failure;

/// The words after `LOCK TABLE name` that keep other writers out, by scheme.
const LOCKS: [(&str, &str); 5] = [
    ("db2", " IN EXCLUSIVE MODE"),
    ("derby", " IN EXCLUSIVE MODE"),
    ("hsqldb", " WRITE"),
    ("oracle", " IN EXCLUSIVE MODE"),
    ("redshift", ""),
];

impl Catalog for Jdbc {
    async fn list(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Fault> {
        let columns = self.open_cursor(&Statement::of(&[sql]), &Values::new()).await?;
        let text = |(cell, column): (Option<String>, &super::Column)| {
            let cell = cell.unwrap_or_default();
            // MySQL sends parts of its catalog as bytes.
            let bytes = bytes_of(&cell).filter(|_| column.kind == Kind::Bytes);
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(cell)
        };
        let mut all: Vec<Vec<String>> = Vec::new();
        loop {
            let rows = self.next_rows().await?;
            if rows.is_empty() {
                return Ok(all);
            }
            all.extend(
                rows.into_iter().map(|row| row.into_iter().zip(&columns).map(text).collect()),
            );
        }
    }
}

impl Driver for Jdbc {
    async fn describe_query(
        &mut self,
        (statement, values): Query<'_>,
    ) -> Result<Vec<Field>, Fault> {
        let (dialect, mut clock) = (self.dialect(), None);
        if dialect.is_mysql() {
            clock = Some(mysql::copy::begin_reading(self).await);
        } else if self.is_postgres() {
            self.command(postgres::copy::BEGIN_READING).await?;
        } else {
            self.command(Self::BEGIN).await?;
        }
        let (mut fields, columns) = (Vec::new(), self.open_cursor(statement, values).await?);
        if dialect.is_mysql() && columns.iter().any(is_mysql_float) {
            let widened = with_doubles(statement, &columns)?;
            self.open_cursor(&widened, values).await?;
        }
        for column in columns {
            let mut field = Field::new(&column.name, form(&column));
            if dialect.is_mysql() {
                field.clock = clock.clone().filter(|_| column.type_name == "TIMESTAMP");
                field.is_widened = is_mysql_float(&column);
            } else if dialect == Dialect::Hive
                && let Some((table, name)) = column.name.split_once('.')
                && table.chars().all(|char| char.is_alphanumeric() || char == '_')
            {
                // Hive puts the table's name before each column of `select *`.
                name.clone_into(&mut field.name);
            }
            fields.push(field);
        }
        Ok(fields)
    }

    async fn read_rows(
        &mut self,
        _: Query<'_>,
        shape: Shape<'_>,
        inlet: &mut Inlet<'_>,
    ) -> Result<(), Fault> {
        loop {
            let rows = self.next_rows().await?;
            if rows.is_empty() {
                return Ok(());
            }
            for row in rows {
                row.iter().zip(shape.fields).try_for_each(|(cell, field)| match cell {
                    Some(text) => {
                        let (form, text) = standard(text, field);
                        inlet.push_local(form, &text, field.clock.as_ref())
                    }
                    None => inlet.push(Form::Null, ""),
                })?;
                inlet.end_row().await?;
            }
        }
    }

    async fn describe_table(&mut self, name: &TableName, _: bool) -> Result<Table, Fault> {
        if self.dialect().is_mysql() {
            return mysql::copy::describe_table(self, name).await;
        }
        if self.is_postgres() {
            return postgres::copy::describe_table(self, name).await.map(Table::without_binary);
        }
        let name = self.sql_name(name)?;
        let columns = self.columns_of("*", &name).await?.into_iter().map(|column| {
            let kind = kind(&column);
            Column { proof: Proof::Shown, ..Column::new(column.name, column.type_name, kind) }
        });
        let columns = columns.collect();
        Ok(Table::new(name, columns))
    }

    async fn write_rows(&mut self, table: &Table, outlet: &mut Outlet<'_>) -> Result<(), Fault> {
        if self.dialect().is_mysql() {
            return mysql::copy::write_rows(self, table, outlet).await;
        }
        let names: Vec<_> = table.columns.iter().map(|it| quoted(&it.name, &self.quote)).collect();
        let columns = self.columns_of(&names.join(", "), &table.name).await?;
        let slots = vec!["?"; columns.len()].join(", ");
        let sql = format!("INSERT INTO {} VALUES ({slots})", table.with_columns(&self.quote));
        while let Some(batch) = outlet.next().await? {
            let cell = |(form, text): (Form, &str)| (form != Form::Null).then(|| text.to_owned());
            let rows: Vec<Vec<_>> =
                (0..batch.rows).map(|row| batch.row(row).map(cell).collect()).collect();
            self.insert_rows(&sql, &columns, &rows)
                .await
                .map_err(|it| locate(it, &batch, table))?;
        }
        Ok(())
    }

    async fn verify(&mut self, table: &Table, sent: &mut Spool<Batch>) -> Result<(), Fault> {
        if self.dialect().is_mysql() {
            mysql::copy::verify(self, table, sent).await
        } else if self.is_postgres() {
            postgres::copy::verify(self, table, sent).await
        } else {
            self.read_back(table, sent).await
        }
    }

    async fn clock(&mut self) -> Result<Clock, Fault> {
        if self.dialect().is_mysql() {
            Ok(mysql::copy::clock(self).await)
        } else if self.is_postgres() {
            postgres::copy::clock(self).await
        } else {
            Ok(Clock::named(&self.zone, false))
        }
    }

    async fn lock(&mut self, name: &TableName) -> Result<bool, Fault> {
        if self.dialect().is_mysql() {
            return mysql::copy::lock(self, name).await;
        }
        if self.is_postgres() {
            return postgres::copy::lock(self, name).await;
        }
        let Some((_, mode)) = LOCKS.iter().find(|it| it.0 == self.scheme) else { return Ok(false) };
        self.command(&format!("LOCK TABLE {}{mode}", self.sql_name(name)?)).await?;
        Ok(true)
    }

    async fn dependents(&mut self, name: &TableName) -> Result<Vec<Dependent>, Fault> {
        if self.dialect().is_mysql() {
            return mysql::copy::dependents(self, name).await;
        }
        if self.is_postgres() {
            return postgres::copy::dependents(self, name).await;
        }
        let parts = name.0.iter().rev();
        let request = parts.fold(Request::new("dependents"), |request, (part, is_quoted)| {
            request.with(part.as_str()).with(if *is_quoted { "true" } else { "false" })
        });
        Ok(self.runner.call(request).await.map_err(|error| failure(&error))?)
    }
}

impl Jdbc {
    /// Returns whether the server has PostgreSQL's catalog, and not only its protocol.
    fn is_postgres(&self) -> bool {
        self.dialect() == Dialect::Postgres && self.abilities().has_locks
    }

    fn sql_name(&self, name: &TableName) -> Result<String, Failure> {
        if self.quote.is_empty() && name.0.iter().any(|(_, is_quoted)| *is_quoted) {
            return Err(Failure::permanent("the JDBC driver does not support quoted names"));
        }
        Ok(name.sql(&self.quote, str::to_owned))
    }

    async fn columns_of(&mut self, list: &str, table: &str) -> Result<Vec<super::Column>, Failure> {
        let query = format!("SELECT {list} FROM {table} WHERE 1 = 0");
        let columns = self.open_cursor(&Statement::of(&[&query]), &Values::new()).await?;
        self.next_rows().await.map(|_| columns)
    }
}

fn is_mysql_float(column: &super::Column) -> bool {
    column.type_name.starts_with("FLOAT")
}

/// Wraps a query so that its `FLOAT` columns are doubles. The server sends a `FLOAT` with six digits.
fn with_doubles(statement: &Statement, columns: &[super::Column]) -> Result<Statement, Failure> {
    // The outer query would lose the order.
    if statement.words.iter().any(|(depth, word)| *depth == 0 && word == "order") {
        return Err(Failure::permanent(
            "the server would round the FLOAT columns for JDBC; cast them to DOUBLE, remove ORDER \
             BY, or use a mysql: URL",
        ));
    }
    let cell =
        |it: &super::Column| quoted(&it.name, "`") + if is_mysql_float(it) { " * 1e0" } else { "" };
    let list = columns.iter().map(cell).collect::<Vec<_>>().join(", ");
    let mut wrapped = Statement { leading_bytes: 0, ..statement.clone() };
    wrapped.pieces[0].replace_range(..statement.leading_bytes, &format!("SELECT {list} FROM ("));
    if let Some(last) = wrapped.pieces.last_mut() {
        *last = format!("{}\n) AS quorate_rows", last.trim_end().trim_end_matches(';'));
    }
    Ok(wrapped)
}

fn locate(rejected: Rejected, batch: &Batch, table: &Table) -> Fault {
    let Some(row) = rejected.row else {
        let rows = format!("rows {} to {}", batch.number(0), batch.number(batch.rows - 1));
        return prefixed(&rows, &rejected.failure).into();
    };
    let column = rejected.column.and_then(|at| table.columns.get(at)).map(Column::label);
    Fault { row: Some(batch.number(row)), column, failure: rejected.failure }
}

/// Spells a value as the native drivers do.
fn standard<'t>(text: &'t str, field: &Field) -> (Form, Cow<'t, str>) {
    let float = (field.form == Form::Float).then(|| text.parse::<f64>().ok()).flatten();
    match (field.form, float) {
        (Form::Time, _) => {
            let time =
                text.strip_suffix('Z').map_or_else(|| text.to_owned(), |it| format!("{it}+00:00"));
            (Form::Time, time.replacen('T', " ", 1).into())
        }
        #[expect(clippy::cast_possible_truncation, reason = "it was a float of 32 bits")]
        (_, Some(float)) if field.is_widened => (Form::Float, float_text(float as f32).into()),
        // Oracle's `FLOAT` is a decimal with 38 digits.
        (_, Some(float)) if float.is_finite() && !is_machine_number(text) => {
            (Form::Number, text.into())
        }
        (_, Some(float)) => (Form::Float, float_text(float).into()),
        (form, None) => (form, text.into()),
    }
}

fn form(column: &super::Column) -> Form {
    match column.kind {
        Kind::Bool => Form::Bool,
        Kind::Integer | Kind::Decimal => Form::Number,
        Kind::Float => Form::Float,
        Kind::Date | Kind::Time | Kind::DateTime | Kind::Instant => Form::Time,
        Kind::Bytes => Form::Bytes,
        Kind::Interval | Kind::Json | Kind::List | Kind::Text => Form::Text,
        Kind::Other => Form::Other,
    }
}

fn kind(column: &super::Column) -> Type {
    let name = column.type_name.to_ascii_lowercase();
    let (length, digits) =
        (Some(column.precision as usize).filter(|&it| it > 0), column.scale as usize);
    match (column.kind, name.as_str()) {
        (Kind::Bool, _) => Type::Bool,
        // HSQLDB would store any integer here, and then fail to open its file. SQL Server's has no sign.
        (Kind::Integer, "tinyint") => Type::Integer(i8::MIN.into(), u8::MAX.into()),
        (Kind::Integer, "smallint") => Type::signed(16),
        (Kind::Integer, "bigint") => Type::signed(64),
        (Kind::Integer, _) => Type::Integer(i128::MIN, i128::MAX),
        (Kind::Decimal, _) if length.is_none() || name == "decfloat" => Type::Decimal(None),
        (Kind::Decimal, _) => Type::Decimal(Some((column.precision.into(), column.scale.into()))),
        (Kind::Float, "real" | "float4" | "binary_float") => {
            Type::Float { is_single: true, scale: None }
        }
        (Kind::Float, _) => Type::DOUBLE,
        (Kind::Date, _) => Type::Date,
        (Kind::Time, _) => Type::Time(digits),
        (Kind::DateTime, _) => Type::Timestamp(digits, Zone::Dropped),
        (Kind::Instant, _) => Type::Timestamp(digits, Zone::Kept),
        (Kind::Bytes, _) => Type::Bytes(length.filter(|_| name == "binary")),
        (Kind::Text, "char" | "character" | "nchar" | "bpchar") => {
            Type::Text { length, is_padded: true }
        }
        (Kind::Text, _) if name.contains("char") => Type::Text { length, is_padded: false },
        (_, "uuid" | "uniqueidentifier") => Type::Uuid,
        (Kind::Json | Kind::List, _) => Type::Tree,
        (Kind::Text | Kind::Interval | Kind::Other, _) => Type::TEXT,
    }
}
