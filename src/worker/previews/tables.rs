//! The tables that a task's process describes to its worker: data frames and query results.
//!
//! The process writes one JSON file beside its outputs, and the worker masks and shortens the cells.
//! `api/python/quorate/_tables.py` writes the same form.

use std::io::{BufReader, Read as _};
use std::path::Path;

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::view::{ColumnView, PreviewKind, PreviewView};
use serde::{Deserialize, Serialize};

use super::reading::{RECORD_BYTES_MAX, clip, mask};
use crate::workspace::directory::open_to_read;

pub(crate) const ROWS_MAX: usize = 20;
pub(crate) const COLUMNS_MAX: usize = 50;
const CELL_CHARS_MAX: usize = 200;

/// The length at which a process cuts a cell. The rest lets the worker recognize a secret.
pub(crate) const RAW_CHARS_MAX: usize = 1_000;

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tables {
    /// The task's row count.
    pub(crate) rows: Option<u64>,
    pub(crate) tables: Vec<PreviewView>,
    /// The number of further tables.
    pub(crate) omitted: u32,
}

impl Tables {
    /// Most tasks write no file.
    pub(super) fn read(path: &Path) -> Self {
        let file = open_to_read(path).map(|file| BufReader::new(file.take(RECORD_BYTES_MAX)));
        file.ok().and_then(|file| serde_json::from_reader(file).ok()).unwrap_or_default()
    }

    /// Writes the file from the process of a built-in task. A preview is no reason to fail.
    #[cfg(feature = "sql")]
    pub(crate) fn hand_over(&self) {
        if let Some(output) = std::env::var_os(crate::keeper::MARKER)
            && let Ok(json) = serde_json::to_vec(self)
        {
            let _ =
                std::fs::write(Path::new(&output).with_file_name(crate::workspace::TABLES), json);
        }
    }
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
