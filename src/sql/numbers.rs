//! Keeps MySQL and MariaDB from reading a text column as numbers.
//!
//! Beside a number, the server converts the column, so that 7 equals `007` and `7b`. Beside a numeric
//! column, it converts a string. So a number is sent as text, unless its column is known to hold none.

use quorate_runtime::task::Failure;
use quorate_spec::sql::{Comparison, RowFilter, Statement};
use serde_json::Value;

use super::Task;
use super::session::{Session, Values};

/// The words that the names of all types for text and bytes have.
const TEXT_TYPES: [&str; 6] = ["char", "text", "binary", "blob", "enum", "set"];

/// Converts the numbers that `=`, `<>`, `<=>` or `IN` compares with a column.
pub(super) async fn adapt<S: Session>(session: &mut S, task: &mut Task<'_>) -> Result<(), Failure> {
    for statement in task.statements.iter_mut().filter(|_| task.dialect.is_mysql()) {
        let is_number = |name: &str| task.values.get(name).is_some_and(Value::is_number);
        let has_number = statement.names().any(is_number);
        let parsed = has_number.then(|| RowFilter::of_statement(statement, task.dialect));
        let Some((RowFilter { mut comparisons, .. }, tables)) = parsed.flatten() else { continue };
        comparisons.retain(|it| it.is_equality && is_number(&statement.pieces[it.piece]));
        if comparisons.is_empty() {
            continue;
        }
        let known = columns(session, &tables).await?;
        for Comparison { piece, column, .. } in comparisons {
            let column = column.unwrap_or_default().to_lowercase();
            let mut alike = known.iter().filter(|(name, _)| *name == column).peekable();
            let name = &mut statement.pieces[piece];
            if alike.peek().is_none() || alike.any(|(_, is_text)| *is_text) {
                let Some(number) = task.values.get(name).filter(|it| it.is_number()) else {
                    continue;
                };
                let text = number.to_string();
                name.push_str("@text");
                task.values.insert(name.clone(), text.into());
            }
        }
    }
    Ok(())
}

/// Lists the columns of the tables with these names, each with whether it holds text.
async fn columns<S: Session>(
    session: &mut S,
    tables: &[String],
) -> Result<Vec<(String, bool)>, Failure> {
    let query = "SELECT DISTINCT LOWER(column_name) AS name, LOWER(data_type) AS kind \
                 FROM information_schema.columns WHERE table_name = ";
    let (query, mut all) = (Statement::of(&[query, "table", ""]), Vec::new());
    for table in std::collections::BTreeSet::from_iter(tables) {
        let values = Values::from([("table".to_owned(), table.as_str().into())]);
        let rows = match session.run(&query, &values, false).await {
            // Not every server with this protocol has the catalog.
            Err(failure) if !failure.is_transient() => return Ok(Vec::new()),
            found => found?.rows,
        };
        all.extend(rows.iter().filter_map(|row| {
            let (name, kind) = (row.get("name")?.as_str()?, row.get("kind")?.as_str()?);
            Some((name.to_owned(), TEXT_TYPES.iter().any(|it| kind.contains(it))))
        }));
    }
    Ok(all)
}
