//! Reads one sheet of an Excel workbook. A formula gives the value that was saved with it.

use std::collections::HashMap;
use std::fs::File;
use std::io::BufReader;

use calamine::{
    DataRef, ExcelDateTime, Reader as _, SheetVisible, Xlsx, XlsxCellFormula, XlsxError,
};
use quorate_runtime::task::Failure;

use super::input::Input;
use super::locale::Locale;
use super::{Import, csv, positions};
use crate::copy::batch::Form;
use crate::copy::number::{float_text, is_digits};
use crate::copy::pipe::{Fault, Inlet, shown};

const DAY_MS: f64 = 86_400_000.0;

/// The columns of a sheet, beyond which a cell is damaged.
const WIDTH_MAX: usize = 16_384;

/// The Chinese, Japanese and Korean names of the format General, which calamine 0.41 takes for dates.
const GENERAL: [&str; 3] = ["G/通用格式", "G/標準", "G/표준"];

type Workbook = Xlsx<BufReader<File>>;

/// A value, or the reason why a cell has none.
type Cell = Result<(Form, String), String>;

/// The number of a row, and its cells.
type Row = (u32, Vec<Cell>);

fn open(import: &Import, input: &Input) -> Result<(Workbook, String), String> {
    let book = Workbook::new(BufReader::new(input.file()?)).map_err(|error| {
        format!("it is not an xlsx workbook, or has a password; save it as xlsx: {error}")
    })?;
    let sheets = book.sheets_metadata().iter();
    let chosen = sheets.clone().filter(|it| {
        import.sheet.as_ref().map_or(it.visible == SheetVisible::Visible, |name| it.name == *name)
    });
    let [sheet] = Vec::from_iter(chosen)[..] else {
        let names = Vec::from_iter(sheets.map(|it| shown(&it.name))).join(", ");
        return Err(format!("set `sheet` under `from` to one of its sheets: {names:.300}"));
    };
    let name = sheet.name.clone();
    Ok((book, name))
}

/// A format of numbers that changes how they are read.
#[derive(Clone, Copy)]
enum Shown {
    /// A name in [`GENERAL`].
    Plain,
    /// With leading zeros up to this many digits, as for a postcode.
    Padded(usize),
}

impl Shown {
    fn of(code: &str) -> Option<Self> {
        let zeros = code.matches('0').count();
        if GENERAL.iter().any(|name| code.contains(name)) {
            return Some(Self::Plain);
        }
        (zeros > 1 && code.chars().all(|it| "0-\\\" ".contains(it))).then_some(Self::Padded(zeros))
    }
}

/// Returns the cells with such a format, by position.
fn formats(book: &mut Workbook, sheet: &str) -> Result<HashMap<(u32, u32), Shown>, XlsxError> {
    let mut cells = book.worksheet_cells_reader(sheet)?;
    let formats = cells.styles().iter().map(|style| style.number_format.as_ref());
    let marks = Vec::from_iter(formats.map(|it| Shown::of(&it?.format_code)));
    let (mut found, has_some) = (HashMap::new(), marks.iter().any(Option::is_some));
    while has_some && let Some((row, column, style)) = cells.next_style_id()? {
        found.extend(marks.get(style).and_then(|it| Some(((row, column), (*it)?))));
    }
    Ok(found)
}

/// Returns a function that gives the next row which is not empty.
fn rows<'b>(
    import: &'b Import,
    (book, sheet): &'b mut (Workbook, String),
) -> Result<impl FnMut() -> Result<Option<Row>, String> + 'b, String> {
    let formats = formats(book, sheet).map_err(|error| error.to_string())?;
    let mut cells = book.worksheet_cells_reader(sheet).map_err(|error| error.to_string())?;
    let (mut row, mut has_ended): (Option<Row>, _) = (None, false);
    Ok(move || {
        while !has_ended {
            let next = cells.next_cell_with_formula().map_err(|error| error.to_string())?;
            has_ended = next.is_none();
            let Some(mut next) = next.filter(|it| it.pos.0 >= import.skip_lines) else { continue };
            match (&next.value, formats.get(&next.pos)) {
                (DataRef::DateTime(time), Some(Shown::Plain)) => {
                    next.value = DataRef::Float(time.as_f64());
                }
                (&DataRef::Float(code), Some(&Shown::Padded(width)))
                    if is_digits(&float_text(code)) =>
                {
                    next.value = DataRef::String(format!("{:0>width$}", float_text(code)));
                }
                _ => {}
            }
            let (number, at, value) = (next.pos.0 + 1, next.pos.1 as usize, value(next));
            if matches!(value, Ok((Form::Null, _))) {
                continue;
            } else if at >= WIDTH_MAX {
                return Err(format!("row {number} has more than {WIDTH_MAX} columns"));
            }
            let done = row.take_if(|(own, _)| *own != number);
            let (_, values) = row.get_or_insert_with(|| (number, Vec::new()));
            values.resize(values.len().max(at + 1), Ok((Form::Null, String::new())));
            values[at] = value;
            if done.is_some() {
                return Ok(done);
            }
        }
        Ok(row.take())
    })
}

fn value(XlsxCellFormula { value, formula, .. }: XlsxCellFormula<'_>) -> Cell {
    let text = |text: String| (if text.is_empty() { Form::Null } else { Form::Text }, text);
    Ok(match value {
        DataRef::Empty if formula.is_some() => {
            return Err(
                "the cell's formula has no saved value; save the file in a spreadsheet".into()
            );
        }
        DataRef::Error(error) => return Err(format!("the cell has the error {error}")),
        DataRef::Empty => (Form::Null, String::new()),
        DataRef::Int(whole) => (Form::Number, whole.to_string()),
        DataRef::Float(float) => (Form::Number, float_text(float)),
        DataRef::Bool(flag) => (Form::Bool, flag.to_string()),
        DataRef::String(own) | DataRef::DurationIso(own) => text(own),
        DataRef::SharedString(shared) => text(shared.to_owned()),
        DataRef::DateTimeIso(time) => (Form::Time, time),
        DataRef::DateTime(time) => (Form::Time, time_text(&time)?),
    })
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the number is rounded, and the cast saturates"
)]
fn time_text(time: &ExcelDateTime) -> Result<String, String> {
    let clock = |ms: u64| {
        let fraction =
            if ms.is_multiple_of(1_000) { String::new() } else { format!(".{:03}", ms % 1_000) };
        format!("{:02}:{:02}:{:02}{fraction}", ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60)
    };
    let ms = (time.as_f64() * DAY_MS).round() as i64;
    if time.is_duration() || (0..86_400_000).contains(&ms) {
        return Ok(format!("{}{}", if ms < 0 { "-" } else { "" }, clock(ms.unsigned_abs())));
    }
    let (year, month, day, hour, minute, second, milli) = time.to_ymd_hms_milli();
    if ms < 0 || time.as_f64() >= 2_958_466.0 {
        return Err(format!("the cell has a date format, but {} is no date", time.as_f64()));
    }
    let [hour, minute, second] = [hour, minute, second].map(u64::from);
    let ms = ((hour * 60 + minute) * 60 + second) * 1_000 + u64::from(milli);
    let time = if ms == 0 { String::new() } else { format!(" {}", clock(ms)) };
    Ok(format!("{year:04}-{month:02}-{day:02}{time}"))
}

fn header(
    import: &Import,
    next: &mut impl FnMut() -> Result<Option<Row>, String>,
    listed: Option<&[String]>,
) -> Result<Vec<String>, String> {
    if import.header == Some(false) {
        return Ok(listed.unwrap_or_default().to_vec());
    }
    let (_, cells) = next()?.ok_or("the sheet is empty; it needs at least a header")?;
    cells.into_iter().map(|cell| Ok(cell?.1.trim().to_owned())).collect()
}

pub(super) fn names(
    import: &Import,
    input: &Input,
    listed: Option<&[String]>,
) -> Result<Vec<String>, String> {
    header(import, &mut rows(import, &mut open(import, input)?)?, listed)
}

/// Sends the columns with these `names`. Text is read as in a CSV file.
pub(super) async fn read(
    import: &Import,
    (input, listed): (&Input, Option<&[String]>),
    names: &[String],
    inlet: &mut Inlet<'_>,
) -> Result<(), Fault> {
    let mut book = open(import, input).map_err(Failure::permanent)?;
    let mut next = rows(import, &mut book).map_err(Failure::permanent)?;
    let own = header(import, &mut next, listed).map_err(Failure::permanent)?;
    let (columns, positions) = (inlet.columns, positions(&own, names)?);
    let locale = Locale { decimal: import.decimal, order: import.date_order, prefers_point: false };
    let mut locales = vec![locale; columns.len()];
    while let Some((number, cells)) = next().map_err(Failure::permanent)? {
        for (at, cell) in cells.iter().enumerate() {
            let text = cell.as_ref().map_or("an error", |(_, text)| text.trim());
            let is_stray = own.get(at).is_none_or(|it| it.is_empty() && !import.skips(it));
            // By default, pandas writes the number of each row first.
            if is_stray && !text.is_empty() && !(at == 0 && is_digits(text)) {
                return Err(Failure::permanent(format!(
                    "row {number} of the sheet has {} in column {}, which has no name; name the \
                     column, or skip a title with `skip_lines`",
                    shown(text),
                    at + 1
                ))
                .into());
            }
        }
        for ((&at, column), locale) in positions.iter().zip(columns).zip(&mut locales) {
            match cells.get(at) {
                None => inlet.push(Form::Null, "")?,
                Some(Ok((_, text))) if import.null_text.as_ref() == Some(text) => {
                    inlet.push(Form::Null, "")?
                }
                Some(Ok((Form::Text, text))) => {
                    let read = csv::cell(text, &column.kind, locale);
                    let (form, text) = read.map_err(|reason| inlet.misfit(text, reason))?;
                    inlet.push(form, &text)?;
                }
                Some(Ok((form, text))) => inlet.push(*form, text)?,
                Some(Err(reason)) => {
                    return Err(inlet.fault(&format!("{reason} (row {number} of the sheet)")));
                }
            }
        }
        inlet.end_row().await?;
    }
    Ok(())
}
