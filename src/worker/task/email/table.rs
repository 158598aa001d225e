//! The result that a mail carries.

use csv::StringRecord;
use serde_json::Value;

use super::csv_file::CsvFile;

/// Rows of text, in which NULL is empty. Every row has a cell for each column.
pub(super) struct Table {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<StringRecord>,
}

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    /// Whether JSON or the task declares it numeric.
    pub(super) is_number: bool,
}

/// Whether a string is a decimal number, such as `-1.50` or `2e9`.
pub(super) fn is_number(text: &str) -> bool {
    text.parse().is_ok_and(f64::is_finite)
}

/// Rewrites a number such as `1.234,5`. Points that do not group by three leave it invalid.
fn with_point(cell: &str) -> String {
    let (whole, _) = cell.split_once(',').unwrap_or((cell, ""));
    if whole.split('.').skip(1).all(|group| group.len() == 3) {
        cell.replace('.', "").replace(',', ".")
    } else {
        format!("{cell}?")
    }
}

impl Table {
    /// Reads a list of maps, or a list of lists whose columns have the `listed` names.
    pub(super) fn of_json(rows: &Value, listed: &[String]) -> Result<Self, String> {
        let parsed = rows.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
        let rows = parsed.as_ref().unwrap_or(rows).as_array().ok_or(
            "the input `rows` is not a list; pass the output `rows` of a `sql` task, or set `csv`",
        )?;
        let mut names: Vec<&String> = Vec::new();
        for name in rows.iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys) {
            names.extend((!names.contains(&name)).then_some(name));
        }
        if names.is_empty() {
            names.extend(listed);
        }
        let mut cells: Vec<Vec<&Value>> = Vec::new();
        for (number, row) in (1_usize..).zip(rows) {
            cells.push(match row {
                Value::Object(_) => names.iter().map(|name| &row[name.as_str()]).collect(),
                Value::Array(row) if row.len() == names.len() => row.iter().collect(),
                Value::Null
                | Value::Bool(_)
                | Value::Number(_)
                | Value::String(_)
                | Value::Array(_) => {
                    return Err(format!(
                        "item {number} of `rows` must be a map, or a list with one value for each \
                         name in `columns`"
                    ));
                }
            });
        }
        let column = |(at, name): (usize, &String)| Column {
            name: name.clone(),
            is_number: cells.iter().all(|row| row[at].is_number() || row[at].is_null()),
        };
        let text = |value: &&Value| match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            // Unlike JSON, Rust writes no exponent.
            Value::Number(number) if number.to_string().contains('e') => {
                number.as_f64().unwrap_or_default().to_string()
            }
            Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                value.to_string()
            }
        };
        Ok(Self {
            columns: names.into_iter().enumerate().map(column).collect(),
            rows: cells.iter().map(|row| row.iter().map(text).collect()).collect(),
        })
    }

    /// Takes the first record as the header.
    pub(super) fn of_csv(file: CsvFile) -> Result<Self, String> {
        let mut records = file.records.into_iter();
        let header = records.next().ok_or("the file is empty; it needs at least a header")?;
        let rows: Vec<_> = records.collect();
        if let Some(row) = rows.iter().find(|row| row.len() != header.len()) {
            return Err(format!(
                "line {} has {} fields, but the header has {}; check that the file is complete and \
                 starts with its header, or set `delimiter`",
                row.position().map_or(0, csv::Position::line),
                row.len(),
                header.len()
            ));
        }
        let column = |name: &str| Column { name: name.trim().to_owned(), is_number: false };
        Ok(Self { columns: header.iter().map(column).collect(), rows })
    }

    fn position(&self, input: &str, name: &str) -> Result<usize, String> {
        self.columns.iter().position(|column| column.name == name).ok_or_else(|| {
            let names: Vec<_> = self.columns.iter().map(|column| column.name.as_str()).collect();
            format!("`{input}` names {name:?}, but the result has the columns {}", names.join(", "))
        })
    }

    /// `decimal` is the decimal mark, or `None` if the file could have either.
    pub(super) fn declare_numbers(
        &mut self,
        names: &[String],
        decimal: Option<char>,
    ) -> Result<(), String> {
        // An empty list of rows has no columns to look up.
        let has_rows = !self.rows.is_empty();
        for name in names.iter().filter(|_| has_rows) {
            let at = self.position("numbers", name)?;
            if decimal.is_none() && self.rows.iter().any(|row| row[at].contains(['.', ','])) {
                return Err(format!(
                    "the file has semicolons, so 1.234 in the column {name:?} could mean two \
                     numbers; set `decimal` to \".\" or \",\""
                ));
            }
            for row in self.rows.iter_mut().filter(|_| decimal == Some(',')) {
                let plain = with_point(&row[at]);
                let cell = |(place, cell)| if place == at { plain.as_str() } else { cell };
                *row = row.iter().enumerate().map(cell).collect();
            }
            let is_other = |row: &StringRecord| !row[at].is_empty() && !is_number(&row[at]);
            if let Some(row) = self.rows.iter().position(is_other) {
                return Err(format!(
                    "row {} of the column {name:?} is not a number such as -1234.5; remove the \
                     column from `numbers`",
                    row + 1
                ));
            }
            self.columns[at].is_number = true;
        }
        Ok(())
    }

    /// Keeps these columns, in this order. No names keep all.
    pub(super) fn select(self, names: &[String]) -> Result<Self, String> {
        if names.is_empty() {
            return Ok(self);
        }
        let kept = names.iter().map(|name| self.position("columns", name));
        let kept: Vec<usize> = kept.collect::<Result<_, _>>()?;
        let pick = |row: StringRecord| kept.iter().map(|&at| &row[at]).collect();
        Ok(Self {
            columns: kept.iter().map(|&at| self.columns[at].clone()).collect(),
            rows: self.rows.into_iter().map(pick).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_looks_like_a_number_stays_text() {
        let rows = serde_json::json!([
            {"avg": 1.5, "id": "20260301.000000000123", "version": "1.10"},
            {"avg": 2.5, "id": "1", "version": "2.0"},
        ]);
        let columns = Table::of_json(&rows, &[]).unwrap().columns;
        assert_eq!(Vec::from_iter(columns.iter().map(|it| it.is_number)), [true, false, false]);
    }

    #[test]
    fn decimal_mark_is_never_guessed() {
        let read = |cell: &str, decimal| {
            let records = vec![StringRecord::from(vec!["n"]), StringRecord::from(vec![cell])];
            let mut table = Table::of_csv(CsvFile { delimiter: b';', records }).unwrap();
            table.declare_numbers(&["n".to_owned()], decimal).map(|()| table.rows[0][0].to_owned())
        };
        assert!(read("1.234", None).unwrap_err().contains("set `decimal`"));
        assert_eq!(read("1234", None).unwrap(), "1234");
        assert_eq!(read("1.234", Some('.')).unwrap(), "1.234");
        assert_eq!(read("-1.234,5", Some(',')).unwrap(), "-1234.5");
        assert!(read("1.5", Some(',')).is_err());
    }
}
