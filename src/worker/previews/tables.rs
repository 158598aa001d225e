//! Reads, masks and shortens the tables that a task's process has described.

use std::io::{BufReader, Read as _};
use std::path::Path;

use quorate_runtime::protocol::mask::Masks;
pub(super) use quorate_runtime::task::tables::{COLUMNS_MAX, RAW_CHARS_MAX, ROWS_MAX, Tables};
use quorate_wire::view::{ColumnView, PreviewKind, PreviewView};

use super::reading::{RECORD_BYTES_MAX, clip, mask};
use crate::workspace::directory::open_to_read;

const CELL_CHARS_MAX: usize = 200;

/// Most tasks write no file.
pub(super) fn read(path: &Path) -> Tables {
    let file = open_to_read(path).map(|file| BufReader::new(file.take(RECORD_BYTES_MAX)));
    file.ok().and_then(|file| serde_json::from_reader(file).ok()).unwrap_or_default()
}

/// Masks a table, and cuts it to the limits of a preview.
pub(super) fn shown(table: PreviewView, masks: &Masks) -> PreviewView {
    let text = |text: String| {
        let is_cut = text.chars().nth(RAW_CHARS_MAX - 1).is_some();
        clip(mask(&text, is_cut, masks), CELL_CHARS_MAX)
    };
    let mut shown = PreviewView::new(text(table.name), PreviewKind::Table);
    (shown.row_count, shown.column_count) = (table.row_count, table.column_count);
    let columns = table.columns.into_iter().take(COLUMNS_MAX);
    shown.columns = columns.map(|it| ColumnView::new(text(it.name), it.kind.map(text))).collect();
    let row = |row: Vec<Option<String>>| {
        row.into_iter().take(COLUMNS_MAX).map(|cell| cell.map(text)).collect()
    };
    shown.rows = table.rows.into_iter().take(ROWS_MAX).map(row).collect();
    shown
}
