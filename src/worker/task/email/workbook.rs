//! Writes a result as an Excel workbook. A cell is a string or a number, and never a formula.

use rust_xlsxwriter::{Format, Workbook, Worksheet, XlsxError};

use super::table::{Column, Table};

/// Excel rounds a number with more significant digits.
const DIGITS_MAX: usize = 15;

/// The most decimal places that a number format can have.
const SCALE_MAX: usize = 30;

/// The longest text in a cell, in UTF-16 units.
const CELL_UNITS_MAX: usize = 32_767;

/// The width of a column follows this many rows, between these bounds.
const MEASURED_ROWS: usize = 200;
const WIDTHS: (u16, u16) = (8, 60);

pub(super) fn write(table: &Table) -> Result<Vec<u8>, String> {
    let failed = |error: XlsxError| format!("cannot write the workbook: {error}");
    let is_long = |cell: &str| cell.encode_utf16().count() > CELL_UNITS_MAX;
    if let Some(row) = table.rows.iter().position(|row| row.iter().any(is_long)) {
        return Err(format!(
            "row {} has a value of more than {CELL_UNITS_MAX} characters, which a workbook cannot \
             hold; shorten it, or set `filename: result.csv`",
            row + 1
        ));
    }
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet_with_constant_memory().map_err(failed)?;
    fill(sheet, table).map_err(failed)?;
    workbook.save_to_buffer().map_err(failed)
}

fn fill(sheet: &mut Worksheet, table: &Table) -> Result<(), XlsxError> {
    // Without the text format, Excel evaluates a cell once the reader has edited it.
    let text = Format::new().set_num_format("@");
    let (bold, general) = (text.clone().set_bold(), Format::new());
    let fixed = |scale| Format::new().set_num_format(format!("{:.scale$}", 0.0));
    let fixed: Vec<Format> = (0..=SCALE_MAX).map(fixed).collect();
    for (at, column) in (0..).zip(&table.columns) {
        let cells = table.rows.iter().take(MEASURED_ROWS).map(|row| &row[usize::from(at)]);
        // A Chinese character has three bytes, and is about two digits wide.
        let width = |cell: &str| usize::midpoint(cell.len(), cell.chars().count()) + 2;
        let widest = cells.chain([column.name.as_str()]).map(width).max().unwrap_or_default();
        let widest = u16::try_from(widest).unwrap_or(u16::MAX);
        sheet.set_column_width(at, widest.clamp(WIDTHS.0, WIDTHS.1))?;
        sheet.write_string_with_format(0, at, &column.name, &bold)?;
    }
    sheet.set_freeze_panes(1, 0)?;
    // A sum would skip the text in a mixed column.
    let is_number = |(at, column): (usize, &Column)| {
        let mut cells = table.rows.iter().map(|row| &row[at]);
        column.is_number && cells.all(|cell| cell.is_empty() || exact(cell).is_some())
    };
    let numeric: Vec<bool> = table.columns.iter().enumerate().map(is_number).collect();
    for (line, row) in (1..).zip(&table.rows) {
        for ((at, is_number), cell) in (0..).zip(&numeric).zip(row) {
            if let Some((number, scale)) = exact(cell).filter(|_| *is_number) {
                let format = scale.and_then(|scale| fixed.get(scale)).unwrap_or(&general);
                sheet.write_number_with_format(line, at, number, format)?;
            } else {
                sheet.write_string_with_format(line, at, cell, &text)?;
            }
        }
    }
    Ok(())
}

/// Returns a number that Excel can hold, with its decimal places unless it has an exponent.
fn exact(cell: &str) -> Option<(f64, Option<usize>)> {
    let number = cell.parse().ok().filter(|it: &f64| it.is_finite())?;
    let mantissa = cell.split(['e', 'E']).next()?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole.trim_start_matches(['+', '-']), fraction.trim_end_matches('0')].concat();
    // Only the end of a long fraction may be rounded, and never a whole digit.
    let is_short = |digits: &str| digits.trim_start_matches(['+', '-', '0']).len() <= DIGITS_MAX;
    (is_short(&digits) || mantissa == cell && is_short(&format!("{whole}00"))).then(|| {
        (number, (mantissa == cell && digits.len() <= DIGITS_MAX).then_some(fraction.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_fraction_is_a_number_and_long_integer_is_not() {
        assert_eq!(exact("0.5000000000000000001"), Some((0.5, None)));
        assert_eq!(exact("12345678901234567"), None);
        assert_eq!(exact("12345678901234567.00"), None);
    }
}
