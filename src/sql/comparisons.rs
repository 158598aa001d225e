//! Keeps MySQL, MariaDB and SQLite from misreading a parameter that is compared with a column.
//!
//! PostgreSQL reads a parameter as its column's type, or fails. The others convert the column, so
//! that 7 equals `007` and `abc` equals 0, or they compare the characters of a day and a time.

use std::collections::BTreeSet;

use quorate_runtime::task::Failure;
use quorate_spec::sql::{Comparison, Dialect, RowFilter, Statement};
use serde_json::Value;

use super::Task;
use super::copy::fit::flag;
use super::copy::moment::{Moment, time_of_day};
use super::copy::number::Decimal;
use super::copy::table::quoted;
use super::session::{Session, Values};

const MYSQL_COLUMNS: &str = "SELECT DISTINCT LOWER(column_name) AS name, LOWER(data_type) AS kind \
     FROM information_schema.columns WHERE table_name = (";
const SQLITE_COLUMNS: &str =
    "SELECT lower(name) AS name, lower(type) AS kind FROM pragma_table_info(";

const NOT_A_NUMBER: &str = "a non-numeric string, but the column has numbers; pass a number";

const NOT_A_DATE: &str = "a value that is not a date in its spelling; write it as 2026-01-31";

/// The value to send instead of another, or else the mismatch.
type Fitted = Result<Option<Value>, &'static str>;

/// The kind of values that a column's declared type holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Text,
    Number,
    /// A boolean, which these databases store as a number.
    Flag,
    Day,
    Time,
    TimeOfDay,
    Unknown,
}

impl Class {
    fn of(declared: &str) -> Self {
        let word = declared.split(|it: char| !it.is_alphabetic()).next().unwrap_or_default();
        let ends_with = |endings: &[&str]| endings.iter().any(|it| word.ends_with(it));
        match word {
            "bool" | "boolean" | "bit" | "tinyint" => Self::Flag,
            "int" | "integer" | "smallint" | "mediumint" | "bigint" | "decimal" | "numeric"
            | "real" | "float" | "double" => Self::Number,
            "date" => Self::Day,
            "time" => Self::TimeOfDay,
            "datetime" | "timestamp" | "timestamptz" => Self::Time,
            _ if ends_with(&["char", "text", "binary", "blob", "enum", "set"]) => Self::Text,
            _ => Self::Unknown,
        }
    }

    /// Returns the value to send instead of this one, or else describes the mismatch.
    fn fit(self, value: &Value, is_mysql: bool, is_equality: bool) -> Fitted {
        Ok(match (self, value) {
            (Self::Text | Self::Unknown, Value::Number(_)) if is_mysql && is_equality => {
                Some(value.to_string().into())
            }
            (Self::Text, Value::Number(_)) if is_mysql => {
                return Err("a number, but the column has text; pass a string, or cast the column");
            }
            // SQLite converts a value beside a bare column, but not beside an expression.
            (Self::Text, Value::Number(_)) => Some(value.to_string().into()),
            (Self::Text, Value::Bool(_)) => {
                return Err("a boolean, but the column has text; pass a string");
            }
            (Self::Number | Self::Flag, Value::String(text))
                if Decimal::parse(text.trim()).is_none() =>
            {
                Some(flag(text).filter(|_| self == Self::Flag).ok_or(NOT_A_NUMBER)?.into())
            }
            (Self::Number | Self::Flag, Value::String(text)) if !is_mysql => {
                let whole = text.trim().parse::<i64>().ok().map(Value::from);
                whole.or_else(|| text.trim().parse::<f64>().ok().map(Value::from))
            }
            (Self::Day | Self::Time, _) if is_mysql && !has_digit(value) => return Err(NOT_A_DATE),
            (Self::Time | Self::Unknown, Value::String(text)) if !is_mysql && is_day(text) => {
                Some(format!("{text} 00:00:00").into())
            }
            _ => None,
        })
    }
}

fn is_day(text: &str) -> bool {
    text.parse::<jiff::civil::Date>().is_ok_and(|day| day.to_string() == text)
}

/// A column of a table that a statement names.
struct Known<'t> {
    table: &'t str,
    name: String,
    class: Class,
}

/// Converts the parameters that the task's statements compare with a column.
pub(super) async fn adapt<S: Session>(session: &mut S, task: &mut Task<'_>) -> Result<(), Failure> {
    let is_mysql = task.dialect.is_mysql();
    let is_loose = is_mysql || task.dialect == Dialect::Sqlite;
    for statement in task.statements.iter_mut().filter(|it| is_loose && it.pieces.len() > 1) {
        let parsed = RowFilter::of_statement(statement, task.dialect);
        let parsed = parsed.filter(|(it, _)| !it.comparisons.is_empty());
        let Some((RowFilter { comparisons, computed, .. }, tables)) = parsed else { continue };
        let mut known = columns(session, &tables).await?;
        known.extend(computed.into_iter().flatten().map(|(name, is_number)| {
            let class = if is_number { Class::Number } else { Class::Text };
            Known { table: "", name: name.to_lowercase(), class }
        }));
        // As in `:n = 'all' or n = :n`, where the author deals with the values that do not fit.
        let compared = BTreeSet::from_iter(comparisons.iter().map(|it| it.piece));
        let uses = (1..).step_by(2).zip(statement.names());
        let guarded = uses.filter(|(at, _)| !compared.contains(at)).map(|(_, it)| it.to_owned());
        let guarded = BTreeSet::from_iter(guarded);
        for Comparison { piece, column, is_equality } in comparisons {
            let (name, column) = (&mut statement.pieces[piece], column.unwrap_or_default());
            let Some(value) = task.values.get(name) else { continue };
            let alike = Vec::from_iter(known.iter().filter(|it| it.name == column.to_lowercase()));
            let only = alike.first().filter(|first| alike.iter().all(|it| it.class == first.class));
            let class = only.map_or(Class::Unknown, |it| it.class);
            let mut fitted = class.fit(value, is_mysql, is_equality);
            if let Some(only) = only.filter(|_| !is_mysql) {
                fitted = as_stored(session, only, value, fitted).await;
            }
            let other = match fitted {
                Err(NOT_A_DATE) if guarded.contains(name) && !has_digit(value) => Value::Null,
                Err(NOT_A_NUMBER) if guarded.contains(name) => Value::Null,
                Err(problem) => {
                    return Err(Failure::permanent(format!(
                        "`:{name}` compares {column:?} with {problem}"
                    )));
                }
                Ok(Some(other)) => other,
                Ok(None) => continue,
            };
            name.push_str(if other.is_string() {
                "@text"
            } else if other.is_null() {
                "@null"
            } else if other.is_number() {
                "@number"
            } else {
                "@flag"
            });
            task.values.insert(name.clone(), other);
        }
    }
    Ok(())
}

/// SQLite stores a value as it was given, so the column's own spelling decides.
async fn as_stored(
    session: &mut impl Session,
    column: &Known<'_>,
    value: &Value,
    fitted: Fitted,
) -> Fitted {
    let is_text_flag = column.class == Class::Flag && matches!(fitted, Ok(Some(Value::Bool(_))));
    let is_odd_date = [Class::Day, Class::Time].contains(&column.class) && !is_iso(value);
    let time = value.as_str().filter(|_| column.class == Class::TimeOfDay).and_then(time_of_day);
    if !is_text_flag && !is_odd_date && time.is_none() {
        return fitted;
    }
    match (first_text(session, column).await, time) {
        (Some(stored), Some(time)) if time_of_day(&stored).is_some() => {
            let whole = format!("{time:.9}");
            let needed = whole.trim_end_matches(['0', '.', ':']).len().max(stored.len());
            let end = [5, 8].into_iter().find(|&it| it >= needed).unwrap_or(needed);
            Ok(whole.get(..end).map(Value::from))
        }
        (Some(_), _) if is_text_flag => Ok(None),
        (Some(stored), _) if is_odd_date && Moment::parse(&stored).is_some() => Err(NOT_A_DATE),
        _ => fitted,
    }
}

/// Whether a value is null, or a month, a day or a time in the spelling of ISO 8601.
fn is_iso(value: &Value) -> bool {
    let is_read = |text: &str| Moment::parse(text).is_some() || is_day(&format!("{text}-01"));
    value.is_null() || value.as_str().is_some_and(is_read)
}

fn has_digit(value: &Value) -> bool {
    value.as_str().is_none_or(|text| text.contains(|it: char| it.is_ascii_digit()))
}

/// Returns the first value of a column, if it is text.
async fn first_text(session: &mut impl Session, column: &Known<'_>) -> Option<String> {
    let [name, table] = [column.name.as_str(), column.table].map(|it| quoted(it, "\""));
    let query = format!("SELECT {name} FROM {table} WHERE {name} IS NOT NULL LIMIT 1");
    let found = session.run(&Statement::of(&[&query]), &Values::new(), false).await;
    Some(found.ok()?.rows.first()?.values().next()?.as_str()?.to_owned())
}

async fn columns<'t, S: Session>(
    session: &mut S,
    tables: &'t [String],
) -> Result<Vec<Known<'t>>, Failure> {
    let query = if session.dialect().is_mysql() { MYSQL_COLUMNS } else { SQLITE_COLUMNS };
    let (query, mut all) = (Statement::of(&[query, "table", ")"]), Vec::new());
    for table in BTreeSet::from_iter(tables) {
        let values = Values::from([("table".to_owned(), table.as_str().into())]);
        let rows = match session.run(&query, &values, false).await {
            // Not every server with this protocol has the catalog.
            Err(failure) if !failure.is_transient() => return Ok(Vec::new()),
            found => found?.rows,
        };
        all.extend(rows.iter().filter_map(|row| {
            let (name, kind) = (row.get("name")?.as_str()?, row.get("kind")?.as_str()?);
            Some(Known { table, name: name.to_owned(), class: Class::of(kind) })
        }));
    }
    Ok(all)
}
