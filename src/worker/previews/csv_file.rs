//! Previews a CSV file, whose first record is taken as its header.

use std::fs::File;
use std::io::{self, Read};

use quorate_runtime::csv::{Record, Records};
use quorate_runtime::protocol::mask::Masks;
use quorate_wire::view::{ColumnView, PreviewView};

use super::reading::head;
use super::tables::{self, COLUMNS_MAX, ROWS_MAX};

/// Visits the records that are not empty, for as long as `visit` returns `true`.
fn scan(
    input: impl Read,
    delimiter: Option<u8>,
    mut visit: impl FnMut(&Record) -> bool,
) -> Result<(), String> {
    let (mut records, mut record) = (Records::open(input, None)?, Record::default());
    records.start(0, delimiter.map(char::from))?;
    while records.read(&mut record)? && (record.is_blank() || visit(&record)) {}
    Ok(())
}

/// Counts the records after the header. Returns `None` if the file cannot be read as CSV.
pub(super) fn count(file: &mut File, delimiter: Option<u8>) -> Option<u64> {
    let mut count = 0_u64;
    let add = |_: &Record| {
        count += 1;
        true
    };
    scan(file, delimiter, add).ok().map(|()| count.saturating_sub(1))
}

/// Returns the header and the first rows, as far as they can be read.
///
/// The text is masked before it is split, for a secret that contains the delimiter. The cells are
/// masked again, for a secret whose quotes the file has doubled.
pub(super) fn start(file: File, delimiter: Option<u8>, masks: &Masks) -> io::Result<PreviewView> {
    let ((text, is_cut), mut records) = (head(file, masks)?, Vec::<Vec<String>>::new());
    let scanned = scan(text.as_bytes(), delimiter, |record| {
        records.push(record.fields().map(|(text, _)| text.to_owned()).collect());
        records.len() < ROWS_MAX + 2
    });
    if is_cut && scanned.is_ok() {
        records.pop();
    }
    let width = records.iter().map(Vec::len).max().unwrap_or(0);
    let cells = |mut record: Vec<String>| {
        record.resize(width.min(COLUMNS_MAX), String::new());
        record
    };
    let (mut table, mut rows) = (PreviewView::default(), records.into_iter().map(cells));
    table.column_count = Some(width as u64);
    table.columns = rows.next().into_iter().flatten().map(|it| ColumnView::new(it, None)).collect();
    table.rows = rows.map(|row| row.into_iter().map(Some).collect()).collect();
    Ok(tables::shown(table, masks))
}
