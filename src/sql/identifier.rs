//! Writes the name in `IDENTIFIER(:table)` into a statement, because no server can bind a name.

use quorate_spec::sql::{Dialect, Statement};
use serde_json::Value;

use super::copy::table::{TableName, quoted};
use super::session::Values;

/// Every part is quoted, so that it cannot be a keyword. A part without quotes is first given the
/// case that the server would give it.
pub(super) fn insert(
    statement: &mut Statement,
    dialect: Dialect,
    values: &Values,
) -> Result<(), String> {
    // The server has this function itself.
    if dialect == Dialect::Snowflake {
        return Ok(());
    }
    statement.insert_identifiers(dialect, |parameter| {
        let text = values.get(parameter).and_then(Value::as_str);
        let text =
            text.ok_or_else(|| format!("`:{parameter}` must be a string, because it is a name"))?;
        name(text, dialect).map_err(|it| format!("`:{parameter}`: {}", it.message()))
    })
}

/// Writes a user's name of a table or a column as SQL.
pub(super) fn name(text: &str, dialect: Dialect) -> Result<String, quorate_runtime::task::Failure> {
    let (quote, fold): (&str, fn(&str) -> String) = match dialect {
        Dialect::Postgres => ("\"", str::to_ascii_lowercase),
        Dialect::Oracle | Dialect::Standard | Dialect::Snowflake => ("\"", str::to_uppercase),
        Dialect::SqlServer => ("\"", str::to_owned),
        // SQLite would read an unknown name in double quotes as a string.
        Dialect::Sqlite
        | Dialect::MySql
        | Dialect::MySqlWithoutEscapes
        | Dialect::Hive
        | Dialect::ClickHouse
        | Dialect::BigQuery => ("`", str::to_owned),
    };
    Ok(TableName::parse(text)?.sql(quote, |part| quoted(&fold(part), quote)))
}
