//! The rows that travel from the source to the target.

use serde::{Deserialize, Serialize};

/// A batch is sent when it reaches one of these sizes.
pub(crate) const BATCH_BYTES: usize = 64 * 1024;
const BATCH_CELLS: usize = 8 * 1024;

/// The meaning of a cell's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Form {
    Null,
    Text,
    /// An integer or an exact decimal.
    Number,
    Float,
    /// `true` or `false`.
    Bool,
    /// `\x` and hex digits.
    Bytes,
    /// A date, a time or both.
    Time,
    /// Text that may look like a number and is none, such as a string of bits.
    Other,
}

impl Form {
    pub(crate) fn is_number(self) -> bool {
        matches!(self, Self::Number | Self::Float)
    }
}

pub(crate) fn hex_text(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}

pub(crate) fn bytes_of(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix("\\x")?).ok()
}

/// Consecutive rows. Their cells share one buffer.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// The number of rows in earlier batches.
    pub(crate) before: u64,
    pub(crate) rows: usize,
    /// The rows in PostgreSQL's binary format, instead of cells.
    pub(crate) binary: Vec<u8>,
    text: String,
    /// The form of each cell, and its start and end in `text`.
    cells: Vec<(Form, usize, usize)>,
}

impl Batch {
    pub(crate) fn push(&mut self, form: Form, text: &str) {
        self.cells.push((form, self.text.len(), self.text.len() + text.len()));
        self.text.push_str(text);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.text.len() + self.binary.len() >= BATCH_BYTES || self.cells.len() >= BATCH_CELLS
    }

    /// Returns about the memory that the batch takes.
    pub(super) fn bytes(&self) -> usize {
        self.text.capacity() + self.cells.capacity() * size_of::<(Form, usize, usize)>()
    }

    /// Returns the rows, and starts the next batch.
    pub(crate) fn take(&mut self) -> Self {
        let next = Self {
            before: self.before + self.rows as u64,
            binary: Vec::with_capacity(self.binary.capacity().min(2 * BATCH_BYTES)),
            text: String::with_capacity(self.text.len().min(2 * BATCH_BYTES)),
            cells: Vec::with_capacity(self.cells.len()),
            rows: 0,
        };
        std::mem::replace(self, next)
    }

    /// Returns a copy with only the cells at the positions that are marked.
    pub(super) fn only(&self, marks: &[bool]) -> Self {
        let mut part = Self { before: self.before, rows: self.rows, ..Self::default() };
        let cells = (0..self.rows).flat_map(|row| self.row(row).zip(marks));
        cells.filter(|(_, mark)| **mark).for_each(|((form, text), _)| part.push(form, text));
        part
    }

    /// Returns the number by which messages name a row, counting from 1.
    pub(crate) fn number(&self, row: usize) -> u64 {
        self.before + row as u64 + 1
    }

    pub(crate) fn row(&self, row: usize) -> impl Iterator<Item = (Form, &str)> {
        let width = self.cells.len() / self.rows;
        let cells = self.cells[row * width..][..width].iter();
        cells.map(|&(form, start, end)| (form, &self.text[start..end]))
    }
}
