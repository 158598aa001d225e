//! The tables that a task's process describes to its worker: data frames and query results.
//!
//! The process writes one JSON file beside its outputs, and the worker masks and shortens the cells.
//! `api/python/quorate/_tables.py` writes the same form.

use quorate_wire::view::PreviewView;
use serde::{Deserialize, Serialize};

/// The name of the file, which is beside that of the outputs.
pub const TABLES: &str = "tables";

pub const ROWS_MAX: usize = 20;
pub const COLUMNS_MAX: usize = 50;

/// The length at which a process cuts a cell. The rest lets the worker recognize a secret.
pub const RAW_CHARS_MAX: usize = 1_000;

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// The task's row count.
    pub rows: Option<u64>,
    pub tables: Vec<PreviewView>,
    /// The number of further tables.
    pub omitted: u32,
}

impl Tables {
    /// Writes the file from the process of a built-in task. A preview is no reason to fail.
    pub fn hand_over(&self) {
        if let Some((folder, json)) = super::workspace().zip(serde_json::to_vec(self).ok()) {
            let _ = std::fs::write(folder.join(TABLES), json);
        }
    }
}
