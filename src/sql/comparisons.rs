//! Gives a parameter the form in which the server compares it with its column as PostgreSQL would.
//!
//! Beside a number, MySQL and MariaDB convert a text column, so that 7 equals `007` and `7b`. So a
//! number is sent as text. SQLite compares a day with a time by its characters, so a day is sent as
//! its midnight. Neither happens where the column is known not to need it.

use quorate_runtime::task::Failure;
use quorate_spec::sql::{Comparison, Dialect, RowFilter, Statement};
use serde_json::Value;

use super::Task;
use super::session::{Session, Values};

/// The values that one database would compare wrongly.
struct Rule {
    /// Returns the other form of such a value. The flag is [`Comparison::is_equality`].
    respell: fn(&Value, bool) -> Option<String>,
    /// The words in the names of the types beside which that form is needed.
    types: &'static [&'static str],
    /// Lists the `name` and the `kind` of the columns of `:table`.
    catalog: [&'static str; 3],
}

const MYSQL: Rule = Rule {
    respell: |value, is_equality| (is_equality && value.is_number()).then(|| value.to_string()),
    types: &["char", "text", "binary", "blob", "enum", "set"],
    catalog: [
        "SELECT DISTINCT LOWER(column_name) AS name, LOWER(data_type) AS kind \
         FROM information_schema.columns WHERE table_name = ",
        "table",
        "",
    ],
};

const SQLITE: Rule = Rule {
    respell: |value, _| {
        let text = value.as_str()?;
        let day: jiff::civil::Date = text.parse().ok()?;
        (day.to_string() == text).then(|| format!("{day} 00:00:00"))
    },
    types: &["time"],
    catalog: [
        "SELECT lower(name) AS name, lower(type) AS kind FROM pragma_table_info(",
        "table",
        ")",
    ],
};

/// Converts the parameters that the task's statements compare with a column.
pub(super) async fn adapt<S: Session>(session: &mut S, task: &mut Task<'_>) -> Result<(), Failure> {
    let sqlite = (task.dialect == Dialect::Sqlite).then_some(&SQLITE);
    let Some(rule) = task.dialect.is_mysql().then_some(&MYSQL).or(sqlite) else { return Ok(()) };
    for statement in &mut task.statements {
        let other = |name: &str, is_equality| (rule.respell)(task.values.get(name)?, is_equality);
        let has_some = statement.names().any(|name| other(name, true).is_some());
        let parsed = has_some.then(|| RowFilter::of_statement(statement, task.dialect));
        let Some((RowFilter { comparisons, .. }, tables)) = parsed.flatten() else { continue };
        let found = Vec::from_iter(
            comparisons
                .into_iter()
                .filter_map(|it| Some((other(&statement.pieces[it.piece], it.is_equality)?, it))),
        );
        if found.is_empty() {
            continue;
        }
        let known = columns(session, rule, &tables).await?;
        for (text, Comparison { piece, column, .. }) in found {
            let column = column.unwrap_or_default().to_lowercase();
            let mut alike = known.iter().filter(|(name, _)| *name == column).peekable();
            if alike.peek().is_none() || alike.any(|(_, needs_it)| *needs_it) {
                statement.pieces[piece].push_str("@text");
                task.values.insert(statement.pieces[piece].clone(), text.into());
            }
        }
    }
    Ok(())
}

/// Lists the columns of the tables with these names, each with whether the rule applies to its type.
async fn columns<S: Session>(
    session: &mut S,
    rule: &Rule,
    tables: &[String],
) -> Result<Vec<(String, bool)>, Failure> {
    let (query, mut all) = (Statement::of(&rule.catalog), Vec::new());
    for table in std::collections::BTreeSet::from_iter(tables) {
        let values = Values::from([("table".to_owned(), table.as_str().into())]);
        let rows = match session.run(&query, &values, false).await {
            // Not every server with this protocol has the catalog.
            Err(failure) if !failure.is_transient() => return Ok(Vec::new()),
            found => found?.rows,
        };
        all.extend(rows.iter().filter_map(|row| {
            let (name, kind) = (row.get("name")?.as_str()?, row.get("kind")?.as_str()?);
            Some((name.to_owned(), rule.types.iter().any(|it| kind.contains(it))))
        }));
    }
    Ok(all)
}
