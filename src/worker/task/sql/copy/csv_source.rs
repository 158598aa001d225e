//! Reads the rows of a CSV file.

use std::borrow::Cow;
use std::fs::File;
use std::path::{Component, Path};

use serde::Deserialize;

use super::batch::{Form, bytes_of};
use super::csv_locale::{DateOrder, Locale};
use super::csv_records::{Record, Records, UNQUOTED};
use super::fit::Type;
use super::pipe::{Fault, Inlet, shown};
use super::table::Field;
use crate::task::child::{Failure, log_line};

/// How many empty rows are skipped before the task looks for a stop request.
const BLANK_ROWS_PER_PAUSE: u64 = 10_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Import {
    pub(super) csv: String,
    /// Whether the path was absolute before its templates were evaluated.
    is_absolute: bool,
    /// How many `..` the workflow itself puts first, to reach its own project files.
    #[serde(default)]
    levels_up: usize,
    delimiter: Option<char>,
    header: Option<bool>,
    null_text: Option<String>,
    /// Whether fields can be quoted.
    quote: Option<bool>,
    #[serde(default)]
    escape: bool,
    encoding: Option<String>,
    decimal: Option<char>,
    date_order: Option<DateOrder>,
    #[serde(default)]
    skip_lines: u32,
    #[serde(default)]
    skip_columns: Vec<String>,
}

pub(super) struct CsvSource<'i> {
    import: &'i Import,
    records: Records,
    /// The name at each position. A position without a name must have no values.
    names: Vec<String>,
}

impl Import {
    fn takes(&self, name: &str) -> bool {
        !name.is_empty() && !self.skips(name)
    }

    fn skips(&self, name: &str) -> bool {
        self.skip_columns.iter().any(|skipped| skipped == name)
    }

    /// A file with escapes has `\N` for NULL, so its empty fields are values.
    fn is_empty(&self, record: &Record) -> bool {
        record.is_blank() && !(self.escape && record.fields().len() > 1)
    }

    fn file(&self) -> Result<File, String> {
        let path = Path::new(&self.csv);
        if path.components().skip(self.levels_up).any(|part| part == Component::ParentDir) {
            return Err("the path cannot contain `..`".to_owned());
        }
        if path.is_absolute() && !self.is_absolute {
            return Err("a template cannot make the path absolute; start `csv` with /".to_owned());
        }
        let found = path.metadata().map_err(|error| {
            format!("{error}; list the file in `files`, or the task that makes it in `inputs`")
        })?;
        if !found.is_file() {
            return Err("it is not a regular file".to_owned());
        }
        File::open(path).map_err(|error| error.to_string())
    }

    /// Opens the file and reads its header. A file without a header has the `listed` columns.
    pub(super) fn open(&self, listed: Option<&[String]>) -> Result<CsvSource<'_>, String> {
        let mut records = Records::open(self.file()?, self.encoding.as_deref())?;
        (records.has_quotes, records.has_escapes) = (self.quote != Some(false), self.escape);
        records.start(self.skip_lines, self.delimiter)?;
        let mut names = listed.unwrap_or_default().to_vec();
        if self.header != Some(false) {
            let mut record = Record::default();
            while records.read(&mut record)? && record.is_blank() {}
            names = record.fields().map(|(name, _)| name.trim().to_owned()).collect();
            names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |at| at + 1));
            let mut later = record.fields().take(names.len()).skip(1);
            records.is_spaced = names.len() > 1
                && later.all(|(name, is_quoted)| !is_quoted && name.starts_with(' '));
            if names.is_empty() {
                return Err("the file is empty; it needs at least a header".to_owned());
            }
        }
        if !names.is_empty() && !names.iter().any(|name| self.takes(name)) {
            return Err("`skip_columns` leaves no column".to_owned());
        }
        Ok(CsvSource { import: self, records, names })
    }

    /// Finds the line on which a row starts, by reading the file again.
    pub(super) fn line_of(&self, mut row: u64) -> Option<u64> {
        let (mut records, mut record) = (self.open(None).ok()?.records, Record::default());
        while row > 0 && records.read(&mut record).ok()? {
            row -= u64::from(!self.is_empty(&record));
        }
        Some(record.line)
    }
}

impl CsvSource<'_> {
    pub(super) fn fields(&self) -> Vec<Field> {
        let names = self.names.iter().filter(|name| self.import.takes(name));
        names.map(|name| Field::new(name, Form::Text)).collect()
    }

    pub(super) async fn read(&mut self, inlet: &mut Inlet<'_>) -> Result<(), Fault> {
        let (columns, import) = (inlet.columns, self.import);
        let locales = columns.iter().map(|column| Locale {
            decimal: import.decimal,
            order: import.date_order,
            // In a column of whole numbers, `1.000` may well be a thousand.
            prefers_point: self.records.delimiter == ','
                && !matches!(column.kind, Type::Integer(..)),
        });
        let mut locales: Vec<Locale> = locales.collect();
        let (mut record, mut blank, mut is_sure) =
            (Record::default(), 0_u64, import.quote.is_some());
        let null_text =
            import.null_text.as_deref().unwrap_or(if import.escape { "\\N" } else { "" });
        while self.records.read(&mut record).map_err(Failure::permanent)? {
            if import.is_empty(&record) {
                blank += 1;
                if blank.is_multiple_of(BLANK_ROWS_PER_PAUSE) {
                    tokio::task::yield_now().await;
                }
                continue;
            }
            self.check_shape(&record).map_err(Failure::permanent)?;
            if !is_sure && record.may_be_several(self.records.delimiter) {
                let doubt = format!(
                    "quotes join the row on line {} with the next lines, which look like rows too; \
                     {UNQUOTED}, or else `quote: double`",
                    record.line
                );
                // Only files with these delimiters are commonly written without quoting.
                if matches!(self.records.delimiter, '\t' | '|') {
                    return Err(Failure::permanent(doubt).into());
                }
                log_line(format_args!("warning: {}: {doubt}", import.csv));
                is_sure = true;
            }
            let named = record.fields().zip(&self.names).filter(|(_, name)| import.takes(name));
            for ((((text, is_quoted), _), column), locale) in named.zip(columns).zip(&mut locales) {
                if !is_quoted && text == null_text {
                    inlet.push(Form::Null, "")?;
                    continue;
                }
                let read = cell(text, &column.kind, locale);
                let (form, text) = read.map_err(|reason| inlet.misfit(text, reason))?;
                inlet.push(form, &text)?;
            }
            inlet.end_row().await?;
        }
        if blank > 0 {
            log_line(format_args!("skipped {blank} empty rows of {}", import.csv));
        }
        Ok(())
    }

    fn check_shape(&self, record: &Record) -> Result<(), String> {
        let (line, found, expected) = (record.line, record.fields().len(), self.names.len());
        if found < expected {
            return Err(format!(
                "line {line} has {found} fields instead of {expected}; check that the file is \
                 complete, and has no notes below its rows"
            ));
        }
        for (at, (text, _)) in record.fields().enumerate() {
            let is_stray =
                self.names.get(at).is_none_or(|it| it.is_empty() && !self.import.skips(it));
            if is_stray && !text.trim().is_empty() {
                return Err(format!(
                    "line {line} has {} in field {}, which has no column name; name the column, \
                     quote values that contain {:?}, or set `delimiter` under `from`",
                    shown(text),
                    at + 1,
                    self.records.delimiter
                ));
            }
        }
        let mut pairs = record.fields().zip(&self.names);
        if expected > 1
            && pairs.all(|((text, _), name)| text.trim_start_matches('\u{feff}') == name)
        {
            return Err(format!("line {line} repeats the names of the columns; remove it"));
        }
        Ok(())
    }
}

/// Reads a field as the type of its column. Text is never changed.
fn cell<'t>(
    text: &'t str,
    kind: &Type,
    locale: &mut Locale,
) -> Result<(Form, Cow<'t, str>), &'static str> {
    let (is_date, trimmed) = (matches!(kind, Type::Date | Type::Timestamp(..)), text.trim());
    let is_typed = is_date || kind.is_number() || matches!(kind, Type::Bool | Type::Time(_));
    if is_typed && trimmed.is_empty() {
        return Ok((Form::Null, "".into()));
    }
    if is_typed
        && ["NULL", "null", "None", "NA", "N/A", "n/a", "#N/A", "\\N", "-"].contains(&trimmed)
    {
        return Err("is not a value of this type; if it means NULL, set `null_text` under `from`");
    }
    if matches!(kind, Type::Integer(..) | Type::Decimal(Some((_, 0)))) && text.contains("E+") {
        return Err("may have lost digits in a spreadsheet; format the cells as plain numbers");
    }
    Ok(if is_date {
        (Form::Text, locale.date(trimmed)?)
    } else if kind.is_number() {
        (Form::Text, locale.number(trimmed)?)
    } else if matches!(kind, Type::Bytes(_)) && bytes_of(text).is_some() {
        (Form::Bytes, text.into())
    } else {
        (Form::Text, text.into())
    })
}
