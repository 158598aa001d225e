//! Reads a CSV file, and writes one that a spreadsheet opens safely.

use std::borrow::Cow;

use csv::{ReaderBuilder, StringRecord, Terminator, WriterBuilder};
use encoding_rs::{Encoding, UTF_8};

use super::Inputs;
use super::table::is_number;

/// Maximum number of records: the height of a sheet in Excel.
const RECORDS_MAX: usize = 1_048_576;

/// The delimiters, starting with the least likely to be a part of a column's name.
const DELIMITERS: [u8; 4] = *b"\t;,|";

/// A record that is added to the file. A quote that is never closed swallows it.
const END: &str = "\0";

/// The characters that start a formula. Excel in East Asia also takes the full-width forms.
const FORMULA_STARTS: [char; 8] =
    ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];

pub(super) struct CsvFile {
    pub(super) delimiter: u8,
    pub(super) records: Vec<StringRecord>,
}

fn decode(bytes: &[u8], label: &str) -> Result<String, String> {
    let named = if label.is_empty() { Some(UTF_8) } else { Encoding::for_label(label.as_bytes()) };
    let named = named.ok_or_else(|| {
        format!("unknown encoding {label:?}; use a name such as gbk or windows-1252")
    })?;
    // A byte-order mark overrides the name.
    let (text, encoding, is_malformed) = named.decode(bytes);
    if text.contains(END) {
        return Err("it is not a text file; save it as CSV in UTF-8".to_owned());
    }
    if is_malformed {
        let name = encoding.name();
        return Err(format!("it is not valid {name}; set `encoding`, for example to gbk"));
    }
    Ok(text.into_owned())
}

fn detect_delimiter(text: &str) -> u8 {
    let unquoted = text.trim_start().split('"').step_by(2).flat_map(str::bytes);
    let header: Vec<u8> = unquoted.take_while(|byte| !b"\r\n".contains(byte)).collect();
    DELIMITERS.into_iter().find(|it| header.contains(it)).unwrap_or(b',')
}

pub(super) fn read(bytes: &[u8], inputs: &Inputs) -> Result<CsvFile, String> {
    let mut text = decode(bytes, inputs.text("encoding"))?;
    if !text.ends_with(['\r', '\n']) {
        text.push('\n');
    }
    text.push_str(END);
    // Excel's own way to name the delimiter.
    let (named, text) = match text.as_bytes() {
        [b's', b'e', b'p', b'=', named, b'\r' | b'\n', ..] => (Some(*named), &text[5..]),
        _ => (None, &text[..]),
    };
    let given = inputs.text("delimiter").replace("tab", "\t").bytes().next();
    let delimiter = given.or(named).unwrap_or_else(|| detect_delimiter(text));
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter);
    let mut records: Vec<StringRecord> = Vec::new();
    for record in builder.from_reader(text.as_bytes()).into_records() {
        let record = record.map_err(|error| error.to_string())?;
        let (line, start) = record.position().map_or((0, 0), |at| (at.line(), at.byte()));
        // The reader skips an empty line, which is a row with NULL if there is only one column.
        let has_one_column = records.first().is_some_and(|header| header.len() == 1);
        if has_one_column {
            let count = empty_lines(text, usize::try_from(start).unwrap_or_default());
            records.extend((0..count.min(RECORDS_MAX)).map(|_| StringRecord::from(vec![""])));
        }
        if records.len() > RECORDS_MAX {
            return Err(format!("it has more than {RECORDS_MAX} rows, which Excel cannot open"));
        } else if record.len() == 1 && &record[0] == END {
            break;
        } else if record.as_slice().ends_with(END) {
            return Err(format!("a quote in the row on line {line} is never closed"));
        }
        if has_one_column || record.len() > 1 || !record.as_slice().trim().is_empty() {
            records.push(record);
        }
    }
    Ok(CsvFile { delimiter, records })
}

/// Counts the empty lines at the position where the reader ended the previous record.
fn empty_lines(text: &str, start: usize) -> usize {
    let (before, after) = text.split_at_checked(start).unwrap_or_default();
    let after = after.strip_prefix('\n').filter(|_| before.ends_with('\r')).unwrap_or(after);
    let breaks = &after[..after.len() - after.trim_start_matches(['\r', '\n']).len()];
    breaks.len() - breaks.matches("\r\n").count()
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
