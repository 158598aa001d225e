//! Previews a CSV file, whose first record is taken as its header.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read, Seek as _};

use quorate_runtime::protocol::mask::Masks;
use quorate_wire::view::{ColumnView, PreviewView};

use super::reading::{Metered, RECORD_BYTES_MAX, head};
use super::tables::{self, COLUMNS_MAX, ROWS_MAX};

/// A `.csv` file does not declare its delimiter. The first of these that splits the header is taken.
const DELIMITERS: [u8; 4] = *b",;\t|";

fn reader<R: Read>(input: R, delimiter: u8) -> csv::Reader<R> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true).buffer_capacity(64 << 10);
    builder.from_reader(input)
}

fn delimiter_of(text: &str) -> u8 {
    let splits = |delimiter: &u8| {
        let header = reader(text.as_bytes(), *delimiter).into_byte_records().next();
        header.is_some_and(|header| header.is_ok_and(|fields| fields.len() > 1))
    };
    DELIMITERS.into_iter().find(splits).unwrap_or(b',')
}

/// Counts the records after the header. Returns `None` for UTF-16, and for an oversized record.
pub(super) fn count(file: &mut File, delimiter: Option<u8>) -> io::Result<Option<u64>> {
    let mut start = Vec::new();
    file.by_ref().take(64 << 10).read_to_end(&mut start)?;
    let (start, encoding, _) = encoding_rs::UTF_8.decode(&start);
    if encoding != encoding_rs::UTF_8 {
        return Ok(None);
    }
    file.rewind()?;
    let (room, delimiter) = (Cell::new(0), delimiter.unwrap_or_else(|| delimiter_of(&start)));
    let mut reader = reader(Metered { inner: file, room: &room }, delimiter);
    let (mut record, mut count) = (csv::ByteRecord::new(), 0_u64);
    loop {
        // The parser needs eight more bytes for each field.
        room.set(RECORD_BYTES_MAX / 8);
        match reader.read_byte_record(&mut record) {
            Ok(true) => count += 1,
            Ok(false) => return Ok(Some(count.saturating_sub(1))),
            Err(_) => return Ok(None),
        }
    }
}

/// Returns the header and the first rows.
///
/// The text is masked before it is split, for a secret that contains the delimiter. The cells are
/// masked again, for a secret whose quotes the file has doubled.
pub(super) fn start(file: File, delimiter: Option<u8>, masks: &Masks) -> io::Result<PreviewView> {
    let (text, is_cut) = head(file, masks)?;
    let reader = reader(text.as_bytes(), delimiter.unwrap_or_else(|| delimiter_of(&text)));
    let mut records: Vec<_> = reader.into_records().flatten().take(ROWS_MAX + 2).collect();
    if is_cut {
        records.pop();
    }
    let width = records.iter().map(csv::StringRecord::len).max().unwrap_or(0);
    let cells = |record: &csv::StringRecord| -> Vec<String> {
        (0..width.min(COLUMNS_MAX)).map(|at| record.get(at).unwrap_or_default().into()).collect()
    };
    let (mut table, mut rows) = (PreviewView::default(), records.iter().map(cells));
    table.column_count = Some(width as u64);
    table.columns = rows.next().into_iter().flatten().map(|it| ColumnView::new(it, None)).collect();
    table.rows = rows.map(|row| row.into_iter().map(Some).collect()).collect();
    Ok(tables::shown(table, masks))
}
