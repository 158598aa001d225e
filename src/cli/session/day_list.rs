//! Reads the days of a calendar from a file: a list with one entry per line, or a CSV table with
//! one column of dates.
//!
//! A day that is misread or left out would run a job on a holiday. So only comments, empty rows and
//! the header are skipped, and a row that could mean two things is an error.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jiff::civil::Date;
use quorate_expression::DaySet;
use quorate_runtime::csv::{Record, Records, delimiter_of};

use super::exit::{Exit, Failure};
use super::text_file;

/// The values of a column that may say which days count.
const FLAGS: [&str; 14] =
    ["true", "false", "yes", "no", "y", "n", "t", "f", "wahr", "falsch", "ja", "nein", "是", "否"];

/// Common headings of a date column.
const HEADINGS: [&str; 11] = [
    "date", "dates", "day", "days", "holiday", "holidays", "datum", "fecha", "data", "日期", "日付",
];

/// The number of characters of a cell that an error quotes.
const QUOTED_CHARS_MAX: usize = 60;

/// The words with which a list of holidays marks its working days.
const WORKING: [&str; 6] = ["workday", "work day", "working day", "补班", "上班", "工作日"];

/// A column with up to this many different values sorts the days, and does not name them.
const GROUPS_MAX: usize = 3;

const UNCLOSED: &str = "a quote is not closed at the end of its cell; add or move the closing \"";

/// A line number and the problem on that line.
type LineError = (u64, String);

#[derive(Debug)]
struct Row {
    line: u64,
    /// The cells that are not empty, each with its column.
    cells: Vec<(usize, String)>,
}

/// Returns the days in the syntax of [`DaySet`].
///
/// # Errors
///
/// Fails if the file cannot be read, has an unclear row, or lists no days.
pub(crate) fn read(path: &Path) -> anyhow::Result<Vec<String>> {
    let file = path.display();
    let days = parse(&text_file::read(path)?).map_err(|(line, problem)| {
        Failure::new(Exit::Error, format!("{file}:{line}: {problem}"))
    })?;
    if days.is_empty() {
        let failure = Failure::new(Exit::Error, format!("{file} lists no days"));
        return Err(failure.hint("write one day per line, or leave the file out").into());
    }
    Ok(days)
}

fn parse(text: &str) -> Result<Vec<String>, LineError> {
    if text.trim_start().starts_with(['[', '{']) {
        let days = serde_json::from_str::<Vec<String>>(text).map_err(|error| {
            (error.line() as u64, "a JSON file must hold one list of days".to_owned())
        })?;
        let rows = days.into_iter().map(|day| Row { line: 1, cells: vec![(0, day)] });
        return rows.map(|row| row.day().map(|it| it.1).map_err(|problem| (1, problem))).collect();
    }
    let rows = rows(text)?;
    let header = header(&rows);
    let (mut days, mut date_column, mut table) = (Vec::new(), None, Vec::new());
    for row in &rows[header.map_or(0, |at| at + 1)..] {
        // Concatenated exports repeat their header.
        if header.is_some_and(|at| rows[at].cells == row.cells) {
            continue;
        }
        let (column, day) = row.day().map_err(|problem| (row.line, problem))?;
        // Otherwise a row with a mistyped day would yield a date from another column.
        if row.cells.len() > 1 && *date_column.get_or_insert(column) != column {
            let problem =
                "the date is in another column than in earlier rows; keep one date column";
            return Err((row.line, problem.to_owned()));
        }
        days.push(day);
        table.push(row);
    }
    check_columns(&table, &days, header.map(|at| &rows[at])).map(|()| days)
}

/// Refuses a column of flags, groups or numbers, which may say that a day does not count, or lasts
/// longer. Row numbers and the parts of the date say no such thing.
fn check_columns(table: &[&Row], days: &[String], header: Option<&Row>) -> Result<(), LineError> {
    let mut columns = BTreeMap::<usize, Vec<(&str, &String)>>::new();
    for (row, day) in table.iter().zip(days) {
        row.cells.iter().for_each(|(at, cell)| columns.entry(*at).or_default().push((cell, day)));
    }
    for (at, cells) in columns {
        let heading = header.and_then(|row| row.cells.iter().find(|it| it.0 == at));
        let words = heading.map(|it| it.1.to_lowercase()).unwrap_or_default();
        let is_id = words.split([' ', '_', '.']).any(|it| ["id", "no", "nr", "序号"].contains(&it));
        let numbers: Option<Vec<u64>> = cells.iter().map(|it| it.0.parse().ok()).collect();
        let is_part = |part: usize| {
            let of = |day: &str| day.split('-').nth(part)?.parse::<u64>().ok();
            cells.iter().all(|(cell, day)| of(day) == cell.parse().ok())
        };
        let is_unclear = match numbers {
            Some(all) => {
                let counts_rows = at == 0 && (1..).zip(&all).all(|(row, it)| row == *it);
                !(is_id || counts_rows || (0..3).any(is_part))
            }
            None => {
                let texts = Vec::from_iter(cells.iter().map(|it| it.0.to_lowercase()));
                let is_working = |it: &&String| {
                    !it.contains("non") && WORKING.iter().any(|word| it.contains(word))
                };
                let empty = table.len() - texts.len();
                let groups = BTreeSet::from_iter(&texts).len() + usize::from(empty > 0);
                (2..=GROUPS_MAX).contains(&groups) && groups < table.len()
                    || empty > texts.len()
                    || texts.iter().all(|it| FLAGS.contains(&it.as_str()))
                    || (1..table.len()).contains(&texts.iter().filter(is_working).count())
            }
        };
        if is_unclear {
            let name = heading.map_or_else(|| (at + 1).to_string(), |it| format!("{:?}", it.1));
            let problem = format!(
                "column {name} has flags, groups or numbers, which may say which days count; keep one row \
                 for each day that you mean, and remove the column"
            );
            return Err((
                header.or_else(|| table.first().copied()).map_or(1, |it| it.line),
                problem,
            ));
        }
    }
    Ok(())
}

/// Splits the text into cells, and drops comments and empty rows.
fn rows(text: &str) -> Result<Vec<Row>, LineError> {
    let lines: Vec<&str> = text.lines().map(without_comment).collect();
    // A title need not have the table's delimiter, so the most frequent one counts.
    let found = Vec::from_iter(lines.iter().filter_map(|line| delimiter_of(line)));
    let delimiter = BTreeSet::from_iter(found.iter().copied())
        .into_iter()
        .max_by_key(|it| found.iter().filter(|&x| x == it).count());
    let table = lines.join("\n");
    let mut records = Records::open(table.as_bytes(), None).map_err(|problem| (1, problem))?;
    records.start(0, delimiter).map_err(|problem| (1, problem))?;
    let (mut record, mut rows) = (Record::default(), Vec::new());
    while records.read(&mut record).map_err(|_| (record.line, UNCLOSED.to_owned()))? {
        let (line, texts) = (record.line, || record.fields().map(|(text, _)| text));
        let continued = texts().flat_map(|cell| cell.lines().skip(1));
        let mut words = continued.flat_map(|rest| rest.split([records.delimiter, ' ', '"']));
        if words.any(|word| dates(word).is_some()) {
            return Err((line, UNCLOSED.to_owned()));
        }
        let cells = texts().map(|cell| cell.trim().trim_matches(['"', '\'']).to_owned());
        let cells: Vec<_> = cells.enumerate().filter(|(_, cell)| !cell.is_empty()).collect();
        if !cells.is_empty() {
            rows.push(Row { line, cells });
        }
    }
    Ok(rows)
}

/// Cuts a line at the first `#` outside double quotes.
fn without_comment(line: &str) -> &str {
    let mut is_quoted = false;
    let start = line.find(|c| {
        is_quoted ^= c == '"';
        c == '#' && !is_quoted
    });
    &line[..start.unwrap_or(line.len())]
}

/// Returns the index of the header. The rows above it are titles.
fn header(rows: &[Row]) -> Option<usize> {
    let is_text = |cell: &str| !cell.starts_with(char::is_numeric) && !is_rule(cell);
    let above = &rows[..rows.iter().take_while(|row| row.texts().all(is_text)).count()];
    let is_wide = |row: &Row| row.cells.len() > 1;
    // A title may have several cells too, so prefer the row that names the date column.
    let names_dates = |row: &Row| is_wide(row) && row.texts().any(is_heading);
    let has_no_number = |row: &Row| !row.texts().any(|cell| cell.contains(char::is_numeric));
    let names_the_list = |row: &Row| {
        let mut words = row.texts().flat_map(|cell| cell.split([' ', '_']));
        !is_wide(row) && words.any(is_heading) && has_no_number(row)
    };
    (above.iter().position(names_dates))
        .or_else(|| above.iter().position(|row| is_wide(row) && has_no_number(row)))
        .or_else(|| above.iter().rposition(names_the_list))
}

fn is_heading(cell: &str) -> bool {
    HEADINGS.contains(&cell.to_lowercase().as_str())
}

impl Row {
    fn texts(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(|(_, cell)| cell.as_str())
    }

    /// Returns the row's day and its column.
    fn day(&self) -> Result<(usize, String), String> {
        let mut found = self.cells.iter().filter_map(|(at, cell)| Some((*at, dates(cell)?)));
        match (found.next(), found.next(), &self.cells[..]) {
            (Some(only), None, _) => Ok(only),
            (Some((_, first)), Some((_, second)), _) => Err(format!(
                "the row has two dates, {first} and {second}; put each day on its own line, or \
                 write a range as 2026-12-24..2027-01-02"
            )),
            // Beside other cells, `Thu` is the weekday of a date and does not mean every Thursday.
            (None, _, [(at, cell)]) if is_rule(cell) => Ok((*at, cell.clone())),
            (None, _, _) if self.texts().all(is_rule) => {
                Err("the row has several weekdays; put each on its own line".to_owned())
            }
            (None, _, _) => {
                let with_digit = self.texts().filter(|cell| cell.contains(char::is_numeric));
                let likely = with_digit.max_by_key(|cell| cell.matches(char::is_numeric).count());
                let cell = likely.or_else(|| self.texts().next()).unwrap_or_default();
                let cell: String = cell.chars().take(QUOTED_CHARS_MAX).collect();
                Err(DaySet::read([cell.as_str()]).err().map_or(cell, |error| error.to_string()))
            }
        }
    }
}

fn is_rule(cell: &str) -> bool {
    DaySet::read([cell]).is_ok()
}

/// Reads a date, a yearly date or a range of dates, optionally followed by its name.
fn dates(cell: &str) -> Option<String> {
    if !cell.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    // This also drops the time of day that spreadsheets add.
    if let Ok(date) = cell.parse::<Date>() {
        return Some(date.to_string());
    }
    let (word, name) = cell.split_once(char::is_whitespace).unwrap_or((cell, ""));
    // A number after the date may be the end of a range.
    if name.contains(char::is_numeric) {
        return None;
    }
    year_first(word).map(|date| date.to_string()).or_else(|| is_rule(word).then(|| word.to_owned()))
}

/// Reads `2026/1/6` and the like. With the year last, the order of day and month is unknown.
fn year_first(word: &str) -> Option<Date> {
    let parts: Vec<&str> = word.split(['-', '/', '.']).collect();
    let [year, month, day] = parts[..] else { return None };
    let year = year.parse().ok().filter(|_| year.len() == 4)?;
    Date::new(year, month.parse().ok()?, day.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_tables_give_the_same_days() {
        for text in [
            "# Closed, \"mostly\n2026-12-24 # half a day, \"Eve\n\n  2027-01-06",
            "date,name\n2026-12-24,Christmas Eve\n2027-01-06,Epiphany\n",
            "sep=;\nOffice 2026;;\n;;\nAnlass;Tag;Wann\nEve, late;Thu;2026-12-24\nKings;Wed;2027-01-06",
            "Company,Acme\nid,date\n1,2026-12-24\nid,date\n2,2027-01-06\n,\n",
            "\"2026-12-24\",\"Day #1,\nin two lines\"\n\"2027-01-06\",\"\"\n",
            "[\"2026-12-24\",\"2027-01-06\"]",
            "Year;Date\n2026;2026-12-24\n2027;2027-01-06",
            "Holidays 2026\nDate\n2026/12/24\n2027/1/6\n",
            "2026-12-24 00:00:00\tEve\n2027-01-06T00:00:00\tKings\n",
            "2026-12-24 Christmas Eve\n2027-01-06\u{a0}\n",
        ] {
            assert_eq!(parse(text).unwrap(), ["2026-12-24", "2027-01-06"], "{text}");
        }
    }

    #[test]
    fn every_kind_of_rule_is_kept() {
        let rules = ["MON-FRI", "sat", "12-25", "2026-12-24..2027-01-02"];
        assert_eq!(parse(&rules.join("\n")).unwrap(), rules);
    }

    #[test]
    fn unclear_rows_are_refused_with_their_line() {
        for (text, line, problem) in [
            ("date,name\n\n\n01/06/2027,Kings", 4, "invalid days \"01/06/2027\""),
            ("Thu,24.12.2026\n", 1, "invalid days \"24.12.2026\""),
            ("MON-FIR\n2026-12-24", 1, "invalid days \"MON-FIR\""),
            ("Dec 24 2026,Boxing Day\n2027-01-06,Kings", 1, "invalid days \"Dec 24 2026\""),
            ("date,name\nTBD,Boxing Day\n2027-01-06,Kings", 2, "invalid days \"TBD\""),
            ("2026-02-30", 1, "invalid days"),
            ("2026-12-24 to 2027-01-02", 1, "invalid days"),
            ("from,to\n2026-12-24,2027-01-02", 2, "two dates"),
            ("date,is_holiday\n2026-10-01,true\n2026-10-10,FALSE", 1, "column \"is_holiday\""),
            ("2026-10-01,1\n2026-10-10,0", 1, "column 2 has flags"),
            ("date,type\n2026-10-01,holiday\n2026-10-10,workday", 1, "column \"type\""),
            ("date,state\n2026-10-01,closed\n2026-10-02,open\n2026-10-03,open", 1, "\"state\""),
            ("date,off\n2026-10-01,x\n2026-10-02,\n2026-10-03,x", 1, "column \"off\""),
            ("date,feast\n2026-10-01,Eve\n2026-10-02,\n2026-10-03,", 1, "column \"feast\""),
            ("date,days\n2026-10-01,7", 1, "column \"days\""),
            ("{\"days\": []}", 1, "one list of days"),
            ("SAT,SUN", 1, "several weekdays"),
            ("2026-12-24,x\n24.12.,2027-01-06", 2, "another column"),
            ("2026-12-24,\"Eve\n2027-01-06,Kings", 1, "quote is not closed"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.0 == line && found.1.contains(problem), "{text}: {found:?}");
        }
    }
}
