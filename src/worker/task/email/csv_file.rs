//! Reads a CSV file, and writes one that a spreadsheet opens safely.

use std::borrow::Cow;

use csv::{Position, StringRecord, Terminator, WriterBuilder};
use quorate_runtime::csv::{Record, Records};

use super::Inputs;
use super::table::is_number;

/// Maximum number of records: the height of a sheet in Excel.
const RECORDS_MAX: usize = 1_048_576;

/// The characters that start a formula. Excel in East Asia also takes the full-width forms.
const FORMULA_STARTS: [char; 8] =
    ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];

pub(super) struct CsvFile {
    pub(super) delimiter: u8,
    pub(super) records: Vec<StringRecord>,
}

pub(super) fn read(bytes: &[u8], inputs: &Inputs) -> Result<CsvFile, String> {
    let mut reader =
        Records::open(bytes, Some(inputs.text("encoding")).filter(|it| !it.is_empty()))?;
    reader.start(0, inputs.text("delimiter").replace("tab", "\t").chars().next())?;
    let (mut record, mut records) = (Record::default(), Vec::<StringRecord>::new());
    while reader.read(&mut record)? {
        // An empty line is a row with NULL if there is only one column.
        let has_one_column = records.first().is_some_and(|header| header.len() == 1);
        if has_one_column || record.fields().len() > 1 || !record.is_blank() {
            let mut row = StringRecord::from_iter(record.fields().map(|(text, _)| text));
            row.set_position(Some(Position::new().set_line(record.line).clone()));
            records.push(row);
        }
        if records.len() > RECORDS_MAX {
            return Err(format!("it has more than {RECORDS_MAX} rows, which Excel cannot open"));
        }
    }
    Ok(CsvFile { delimiter: u8::try_from(reader.delimiter).unwrap_or(b','), records })
}

/// Puts an apostrophe in front of a cell that a spreadsheet would evaluate.
fn inert(cell: &str) -> Cow<'_, [u8]> {
    // After its sign, an amount such as `-1.234,5` has nothing that a formula could run.
    let amount = cell.trim().strip_prefix(['-', '+']).unwrap_or("=");
    let is_amount = amount.starts_with(|it: char| it.is_ascii_digit())
        && amount.bytes().all(|it| it.is_ascii_digit() || b".,%".contains(&it));
    if cell.trim_start().starts_with(FORMULA_STARTS) && !is_number(cell.trim()) && !is_amount {
        format!("'{cell}").into_bytes().into()
    } else {
        cell.as_bytes().into()
    }
}

/// Writes UTF-8 with a byte-order mark, without which Excel assumes the system's encoding.
pub(super) fn write<'r>(
    records: impl IntoIterator<Item = &'r StringRecord>,
    delimiter: u8,
) -> Result<Vec<u8>, String> {
    let mut builder = WriterBuilder::new();
    builder.flexible(true).delimiter(delimiter).terminator(Terminator::CRLF);
    let mut writer = builder.from_writer(Vec::from("\u{feff}"));
    for record in records {
        writer.write_record(record.iter().map(inert)).map_err(|error| error.to_string())?;
    }
    writer.into_inner().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(bytes: &[u8]) -> Result<String, String> {
        let inputs = Inputs { texts: [].into(), lists: [].into() };
        let lines = read(bytes, &inputs)?.records.into_iter();
        Ok(Vec::from_iter(lines.map(|it| Vec::from_iter(&it).join("+"))).join("/"))
    }

    #[test]
    fn amounts_stay_numbers_and_formulas_do_not_run() {
        let cells = ["-3,5", "-1,234.50", "-5%", "-1+1", "=1", "-"].map(inert);
        assert_eq!(cells.join(&b' '), b"-3,5 -1,234.50 -5% '-1+1 '=1 '-");
    }

    #[test]
    fn no_row_is_lost() {
        for (text, expected) in [
            ("a\n\n1\n\n", "a//1/"),
            ("a\r\n\r\n\r\n1\r\n2", "a///1/2"),
            ("\u{feff}\na;b\n\n  \n,;\n", "a+b/,+"),
            ("sep=|\r\na,b|c\r\n\"1\n\"|2", "a,b+c/1\n+2"),
        ] {
            assert_eq!(cells(text.as_bytes()).unwrap(), expected, "{text:?}");
        }
        assert!(cells(b"a,b\n1,\"2\n3,4\n").unwrap_err().contains("line 2 is never closed"));
        assert!(cells(b"\xc3\xfb\xb3\xc6\n").unwrap_err().contains("set `encoding`"));
    }
}
