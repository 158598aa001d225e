//! Warns about a write to a MySQL table that cannot roll back. Refuses it under `once` or `expect`.

use std::collections::BTreeSet;

use quorate_spec::sql::Statement;
use serde_json::json;

use super::Task;
use super::session::Session;
use quorate_runtime::task::{Failure, log_line};

/// The words between the verb of a write and its table.
const MODIFIERS: [&str; 7] =
    ["low_priority", "high_priority", "delayed", "quick", "ignore", "into", "from"];

const LOOKUP: &str = "SELECT 1 FROM information_schema.tables t JOIN information_schema.engines e \
     ON e.engine = t.engine WHERE e.transactions = 'NO' AND t.table_name = ";

/// Finds a table without transactions in a schema, unless the named table is a base table without
/// triggers. Any other write may reach it.
const INDIRECT_LOOKUP: &str = "SELECT 1 FROM information_schema.tables o \
     JOIN information_schema.engines e ON e.engine = o.engine WHERE e.transactions = 'NO' \
     AND NOT EXISTS (SELECT 1 FROM information_schema.tables t LEFT JOIN information_schema.triggers g \
     ON g.event_object_schema = t.table_schema AND g.event_object_table = t.table_name \
     WHERE t.table_type = 'BASE TABLE' AND g.trigger_name IS NULL \
     AND t.table_schema = o.table_schema AND t.table_name = ";

/// Checks the tables that the statements name as their targets. Returns whether a write may reach a
/// table without transactions.
pub(super) async fn check<S: Session>(session: &mut S, task: &Task<'_>) -> Result<bool, Failure> {
    let expects_rollback = task.guard().is_some()
        || task.abilities.has_transactions && task.params.transaction != Some(false);
    if !task.dialect.is_mysql() || !expects_rollback {
        return Ok(false);
    }
    let (mut selected, mut tables, mut has_any) = (None, BTreeSet::new(), false);
    for (statement, _) in task.effects() {
        let Some(name) = first_name(statement) else { continue };
        match statement.word(0) {
            "use" => selected = Some(name),
            // Such a statement may only read its first table.
            "update" | "delete" if statement.has(&["join"]) => {
                tables.insert((selected.clone(), String::new()));
            }
            "insert" | "replace" | "update" | "delete" => {
                let parts = name
                    .split_once('.')
                    .map(|(schema, own)| (Some(schema.to_owned()), own.to_owned()));
                tables.insert(parts.unwrap_or_else(|| (selected.clone(), name)));
            }
            _ => {}
        }
    }
    for (schema, table) in tables {
        let in_schema = |query: &str, rest: &str| match schema {
            Some(_) => Statement::of(&[query, "table", rest, "schema", ""]),
            None => Statement::of(&[query, "table", &format!("{rest}DATABASE()")]),
        };
        let lookup = in_schema(LOOKUP, " AND t.table_schema = ");
        let indirect = in_schema(INDIRECT_LOOKUP, ") AND o.table_schema = ");
        let mut values = task.params.params.clone();
        values.insert("table".to_owned(), json!(table));
        values.insert("schema".to_owned(), json!(schema));
        // A compatible server may lack this catalog.
        has_any |= session.run(&indirect, &values, false).await.is_ok_and(|it| it.count() > 0);
        if session.run(&lookup, &values, false).await.is_ok_and(|found| found.count() > 0) {
            let Some(guard) = task.guard() else {
                log_line(format_args!(
                    "warning: the table {table} has no transactions, so its changes stay if this \
                     task fails or is cancelled, and a retry repeats them; use an InnoDB table, or \
                     set `transaction: false`"
                ));
                has_any = true;
                continue;
            };
            return Err(Failure::permanent(format!(
                "`{guard}` cannot hold, because the table {table} has no transactions; use an \
                 InnoDB table, or remove `{guard}`"
            )));
        }
    }
    Ok(has_any)
}

/// Returns the name after a statement's verb, without its quotes.
fn first_name(statement: &Statement) -> Option<String> {
    let mut is_quoted = false;
    let words = statement.pieces.first()?.get(statement.leading_bytes..)?.split(|c: char| {
        is_quoted ^= c == '`';
        !is_quoted && (c.is_whitespace() || c == '(' || c == ';')
    });
    let mut rest = words.filter(|word| !word.is_empty()).skip(1);
    let name = rest.find(|word| !MODIFIERS.iter().any(|it| it.eq_ignore_ascii_case(word)))?;
    Some(name.replace('`', ""))
}
