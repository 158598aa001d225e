//! Reads and loads a database through its JDBC driver.
//!
//! For PostgreSQL and MySQL, the table is described by the catalog, which says more than a driver.

use std::borrow::Cow;

use quorate_spec::sql::{Dialect, Statement};

use super::{Jdbc, Kind, Rejected};
use crate::task::child::Failure;
use crate::task::sql::copy::batch::{Batch, Form, bytes_of};
use crate::task::sql::copy::driver::{Catalog, Driver, Query, Shape};
use crate::task::sql::copy::fit::{Type, Zone};
use crate::task::sql::copy::number::float_text;
use crate::task::sql::copy::pipe::{Fault, Inlet, Outlet, prefixed};
use crate::task::sql::copy::table::{Column, Field, Table, TableName, quoted};
use crate::task::sql::session::{Session as _, Values};
use crate::task::sql::{mysql, postgres};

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
        let (dialect, mut is_utc) = (self.dialect(), false);
        if dialect.is_mysql() {
            is_utc = mysql::copy::begin_reading(self).await;
        } else if dialect == Dialect::Postgres && self.abilities().has_locks {
            self.command(postgres::copy::BEGIN_READING).await?;
        } else {
            self.command(Self::BEGIN).await?;
        }
        let mut fields = Vec::new();
        for column in self.open_cursor(statement, values).await? {
            let mut field = Field::new(&column.name, form(&column));
            if dialect.is_mysql() {
                check_mysql_column(&column, is_utc)?;
                field.is_utc = column.type_name == "TIMESTAMP";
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
                    Some(text) => inlet.push(field.form, &standard(text, field)),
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
        if self.dialect() == Dialect::Postgres && self.abilities().has_locks {
            return postgres::copy::describe_table(self, name).await.map(Table::without_binary);
        }
        if self.quote.is_empty() && name.0.iter().any(|(_, is_quoted)| *is_quoted) {
            return Err(Failure::permanent("the JDBC driver does not support quoted names").into());
        }
        let name = name.sql(&self.quote, str::to_owned);
        let columns = self.columns_of("*", &name).await?.into_iter().map(|column| {
            let kind = kind(&column);
            Column::new(column.name, column.type_name, kind)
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
}

impl Jdbc {
    async fn columns_of(&mut self, list: &str, table: &str) -> Result<Vec<super::Column>, Failure> {
        let query = format!("SELECT {list} FROM {table} WHERE 1 = 0");
        let columns = self.open_cursor(&Statement::of(&[&query]), &Values::new()).await?;
        self.next_rows().await.map(|_| columns)
    }
}

fn check_mysql_column(column: &super::Column, is_utc: bool) -> Result<(), Failure> {
    if column.type_name.starts_with("FLOAT") {
        return Err(Failure::permanent(format!(
            "the server would round the FLOAT column {:?} for JDBC; cast it to DOUBLE, or use a \
             mysql: URL",
            column.name
        )));
    }
    mysql::copy::check_zone(&column.name, &column.type_name, is_utc)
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
fn standard<'t>(text: &'t str, field: &Field) -> Cow<'t, str> {
    if field.form == Form::Time {
        let zone = if field.is_utc && !text.starts_with("0000") { "+00:00" } else { "" };
        return (text.replacen('T', " ", 1).replace('Z', "+00:00") + zone).into();
    }
    let float = (field.form == Form::Float).then(|| text.parse::<f64>().ok()).flatten();
    float.map_or(Cow::Borrowed(text), |float| float_text(float).into())
}

fn form(column: &super::Column) -> Form {
    match column.kind {
        Kind::Bool => Form::Bool,
        Kind::Integer | Kind::Decimal => Form::Number,
        Kind::Float => Form::Float,
        Kind::Date | Kind::Time | Kind::DateTime | Kind::Instant => Form::Time,
        Kind::Bytes => Form::Bytes,
        Kind::Json | Kind::List | Kind::Text => Form::Text,
        Kind::Other => Form::Other,
    }
}

fn kind(column: &super::Column) -> Type {
    let name = column.type_name.to_ascii_lowercase();
    let (length, digits) =
        (Some(column.precision as usize).filter(|&it| it > 0), column.scale as usize);
    match (column.kind, name.as_str()) {
        (Kind::Bool, _) => Type::Bool,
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
        (Kind::DateTime, _) => Type::Timestamp(digits, Zone::Utc),
        (Kind::Instant, _) => Type::Timestamp(digits, Zone::Kept),
        (Kind::Bytes, _) => Type::Bytes(length.filter(|_| name == "binary")),
        (Kind::Text, "char" | "character" | "nchar" | "bpchar") => {
            Type::Text { length, is_padded: true }
        }
        (Kind::Text, _) if name.contains("char") => Type::Text { length, is_padded: false },
        (Kind::Text | Kind::Json | Kind::List | Kind::Other, _) => Type::TEXT,
    }
}
