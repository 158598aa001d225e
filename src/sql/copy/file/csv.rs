//! Reads the rows of a CSV file.

use std::borrow::Cow;
use std::io::Read;

use quorate_runtime::csv::{Record, Records, UNQUOTED};
use quorate_runtime::task::{Failure, log_line};

use super::input::Input;
use super::locale::Locale;
use super::{Import, positions};
use crate::copy::batch::{Form, bytes_of};
use crate::copy::fit::Type;
use crate::copy::number::is_digits;
use crate::copy::pipe::{Fault, Inlet, shown};

/// How many empty rows are skipped before the task looks for a stop request.
const BLANK_ROWS_PER_PAUSE: u64 = 10_000;

/// The text of a missing value in R.
const NA: &str = "NA";

pub(super) struct CsvSource<'i> {
    import: &'i Import,
    records: Records<Box<dyn Read>>,
    /// The name at each position. A position without a name must have no values.
    pub(super) names: Vec<String>,
    /// Whether every name is quoted, as R writes them.
    has_quoted_names: bool,
}

/// The format that the earlier values of a column have settled.
struct Seen {
    locale: Locale,
    /// Whether the file quotes all text, so that an unquoted `NA` is none.
    quotes_text: Option<bool>,
}

/// Finds the line on which a row starts.
pub(super) fn line_of(import: &Import, input: &Input, mut row: u64) -> Option<u64> {
    let (mut file, mut record) = (CsvSource::open(import, input, None).ok()?, Record::default());
    while row > 0 && file.records.read(&mut record).ok()? {
        row -= u64::from(!file.is_empty(&record));
    }
    Some(record.line)
}

/// Sends the columns with these `names`.
pub(super) async fn read(
    import: &Import,
    (input, listed): (&Input, Option<&[String]>),
    names: &[String],
    inlet: &mut Inlet<'_>,
) -> Result<(), Fault> {
    let mut file = CsvSource::open(import, input, listed).map_err(Failure::permanent)?;
    let (columns, positions) = (inlet.columns, positions(&file.names, names)?);
    let seen = columns.iter().map(|column| Seen {
        locale: Locale {
            decimal: import.decimal,
            order: import.date_order,
            // In a column of whole numbers, `1.000` may well be a thousand.
            prefers_point: file.records.delimiter == ','
                && !matches!(column.kind, Type::Integer(..)),
        },
        // The column of row names shows that R has written the file.
        quotes_text: file.names.first().is_some_and(String::is_empty).then_some(true),
    });
    let mut seen: Vec<Seen> = seen.collect();
    let (mut record, mut blank, mut is_sure) = (Record::default(), 0_u64, import.quote.is_some());
    while file.records.read(&mut record).map_err(Failure::permanent)? {
        if file.is_empty(&record) {
            blank += 1;
            if blank.is_multiple_of(BLANK_ROWS_PER_PAUSE) {
                tokio::task::yield_now().await;
            }
            continue;
        }
        file.check_shape(&record).map_err(Failure::permanent)?;
        if !is_sure && record.may_be_several(file.records.delimiter) {
            let doubt = format!(
                "quotes join the row on line {} with the next lines, which look like rows too; \
                 {UNQUOTED}, or else `quote: double`",
                record.line
            );
            // Only files with these delimiters are commonly written without quoting.
            if matches!(file.records.delimiter, '\t' | '|') {
                return Err(Failure::permanent(doubt).into());
            }
            log_line(format_args!("warning: {}: {doubt}", input.name));
            is_sure = true;
        }
        for ((&at, column), seen) in positions.iter().zip(columns).zip(&mut seen) {
            let (text, is_quoted) = record.field(at);
            let read = file.field((text, is_quoted), &column.kind, seen);
            let (form, text) = read.map_err(|reason| inlet.misfit(text, reason))?;
            inlet.push(form, &text)?;
        }
        inlet.end_row().await?;
    }
    if blank > 0 {
        log_line(format_args!("skipped {blank} empty rows of {}", input.name));
    }
    Ok(())
}

impl<'i> CsvSource<'i> {
    /// Opens the file and reads its header. A file without a header has the `listed` columns.
    pub(super) fn open(
        import: &'i Import,
        input: &Input,
        listed: Option<&[String]>,
    ) -> Result<Self, String> {
        let mut records = Records::open(input.text()?, import.encoding.as_deref())?;
        (records.has_quotes, records.has_escapes) = (import.quote != Some(false), import.escape);
        records.start(import.skip_lines, import.delimiter)?;
        let (mut names, mut has_quoted_names) = (listed.unwrap_or_default().to_vec(), false);
        if import.header != Some(false) {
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
            has_quoted_names = record.fields().all(|(_, is_quoted)| is_quoted);
        }
        Ok(Self { import, records, names, has_quoted_names })
    }

    /// A file with escapes has `\N` for NULL, so its empty fields are values.
    fn is_empty(&self, record: &Record) -> bool {
        record.is_blank() && !(self.import.escape && record.fields().len() > 1)
    }

    fn field<'t>(
        &self,
        (text, is_quoted): (&'t str, bool),
        kind: &Type,
        seen: &mut Seen,
    ) -> Result<(Form, Cow<'t, str>), &'static str> {
        let Import { null_text, escape, .. } = self.import;
        let null = null_text.as_deref().unwrap_or(if *escape { "\\N" } else { "" });
        if !is_quoted && text == null {
            return Ok((Form::Null, "".into()));
        }
        if self.has_quoted_names && null_text.is_none() {
            if is_quoted || text != NA {
                // Any writer quotes some texts, and R quotes no number, date or flag.
                let is_word =
                    text.chars().all(char::is_alphabetic) && !["TRUE", "FALSE"].contains(&text);
                let needs_quotes = text.contains([self.records.delimiter, '"', '\r', '\n']);
                let is_telling = if is_quoted { !needs_quotes } else { is_word };
                seen.quotes_text = seen.quotes_text.or_else(|| is_telling.then_some(is_quoted));
            } else if is_typed(kind) || seen.quotes_text == Some(true) {
                return Ok((Form::Null, "".into()));
            } else if seen.quotes_text.is_none() {
                return Err(
                    "may be text or a missing value; set `null_text` under `from` to NA or \"\"",
                );
            }
        }
        cell(text, kind, &mut seen.locale)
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
            // By default, pandas and R write the number of each row first.
            let is_row_number = at == 0 && is_digits(text);
            if is_stray && !text.trim().is_empty() && !is_row_number {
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

fn is_typed(kind: &Type) -> bool {
    kind.is_number()
        || matches!(kind, Type::Bool | Type::Date | Type::Time(_) | Type::Timestamp(..))
}

/// Reads a field as the type of its column. Text is never changed.
pub(super) fn cell<'t>(
    text: &'t str,
    kind: &Type,
    locale: &mut Locale,
) -> Result<(Form, Cow<'t, str>), &'static str> {
    let (is_date, trimmed) = (matches!(kind, Type::Date | Type::Timestamp(..)), text.trim());
    let is_typed = is_typed(kind);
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
