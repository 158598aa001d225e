//! Hands the row count of a query or a copy, and the first rows of a result, to the worker.

use quorate_spec::sql::Statement;
use quorate_wire::view::{ColumnView, PreviewKind, PreviewView};
use serde_json::{Map, Value};

use super::session::{Heading, StatementResult};
use super::transaction::{changes_rows, verb};
use quorate_runtime::task::tables::{COLUMNS_MAX, RAW_CHARS_MAX, ROWS_MAX, Tables};

/// Whether a statement is a `DELETE`.
pub(super) fn deletes(statement: &Statement) -> bool {
    verb(statement) == "delete"
}

/// Whether a script deletes rows and then writes others.
pub(super) fn replaces_rows(statements: &[Statement]) -> bool {
    statements.iter().skip_while(|it| !deletes(it)).any(|it| !deletes(it) && changes_rows(it))
}

/// Returns the key of each column in a row. All but the last of one name have an alias.
fn keys(columns: &[Heading]) -> Vec<String> {
    let mut keys: Vec<String> = columns.iter().map(|it| it.name.clone()).collect();
    for at in 0..keys.len().min(COLUMNS_MAX) {
        if keys[at + 1..].contains(&keys[at]) {
            let mut aliases = (1..=keys.len()).map(|number| format!("{}_{number}", keys[at]));
            keys[at] = aliases.find(|alias| !keys.contains(alias)).unwrap_or_default();
        }
    }
    keys
}

/// The row count is that of the changed rows, or of the returned ones if none has changed. It
/// leaves out the `replaced` ones, which the script has deleted to make room. A task that chooses
/// its `outputs` publishes no other rows.
pub(super) fn of_query(answer: &StatementResult, replaced: u64, has_outputs: bool) {
    let count = answer.count() as u64;
    let keys = keys(&answer.columns);
    let columns = keys.iter().zip(&answer.columns).take(COLUMNS_MAX);
    let cell = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string().into(), std::borrow::Cow::from);
        (!value.is_null()).then(|| text.chars().take(RAW_CHARS_MAX).collect())
    };
    let row = |row: &Map<String, Value>| {
        columns.clone().map(|(key, _)| row.get(key).and_then(cell)).collect()
    };
    let mut table = PreviewView::new("result".to_owned(), PreviewKind::Table);
    (table.row_count, table.column_count) = (Some(count), Some(answer.columns.len() as u64));
    table.rows = answer.rows.iter().take(ROWS_MAX).map(row).collect();
    let kind = |name: &str| (!name.is_empty()).then(|| name.to_lowercase());
    table.columns = columns.map(|(key, it)| ColumnView::new(key.clone(), kind(&it.kind))).collect();
    let tables = if count > 0 && !has_outputs { vec![table] } else { Vec::new() };
    let rows = if answer.affected > 0 { answer.affected.saturating_sub(replaced) } else { count };
    Tables { rows: Some(rows), tables, omitted: 0 }.hand_over();
}

pub(super) fn of_copy(rows: Option<u64>) {
    Tables { rows, ..Tables::default() }.hand_over();
}

#[cfg(test)]
mod tests {
    use super::super::session::Rows;
    use super::*;

    #[test]
    fn repeated_names_find_their_own_values() {
        let names = ["id", "id_1", "id", "id"];
        let mut rows = Rows::new(quorate_runtime::protocol::sql::Facts::default(), None);
        rows.add(&names, [""; 4].into_iter(), (0..4).map(|it| Ok(Value::from(it)))).unwrap();
        let values =
            keys(&rows.result.columns).into_iter().map(|it| rows.result.rows[0][&it].clone());
        assert_eq!(Vec::from_iter(values), [0, 1, 2, 3]);
    }
}
