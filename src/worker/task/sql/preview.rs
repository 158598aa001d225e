//! Hands the row count of a query or a copy, and the first rows of a result, to the worker.

use quorate_wire::view::{ColumnView, PreviewKind, PreviewView};
use serde_json::{Map, Value};

use super::session::StatementResult;
use crate::previews::tables::{COLUMNS_MAX, RAW_CHARS_MAX, ROWS_MAX, Tables};

/// The row count is that of the changed rows, or of the returned ones if none has changed.
pub(super) fn of_query(answer: &StatementResult) {
    let count = answer.count() as u64;
    let columns = answer.columns.iter().take(COLUMNS_MAX);
    let cell = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string().into(), std::borrow::Cow::from);
        (!value.is_null()).then(|| text.chars().take(RAW_CHARS_MAX).collect())
    };
    let row = |row: &Map<String, Value>| {
        columns.clone().map(|column| row.get(&column.name).and_then(cell)).collect()
    };
    let mut table = PreviewView::new("result".to_owned(), PreviewKind::Table);
    (table.row_count, table.column_count) = (Some(count), Some(answer.columns.len() as u64));
    table.rows = answer.rows.iter().take(ROWS_MAX).map(row).collect();
    let kind = |name: &str| (!name.is_empty()).then(|| name.to_lowercase());
    table.columns = columns.map(|it| ColumnView::new(it.name.clone(), kind(&it.kind))).collect();
    let tables = if count > 0 { vec![table] } else { Vec::new() };
    let rows = if answer.affected > 0 { answer.affected } else { count };
    Tables { rows: Some(rows), tables, omitted: 0 }.hand_over();
}

pub(super) fn of_copy(rows: Option<u64>) {
    Tables { rows, ..Tables::default() }.hand_over();
}
