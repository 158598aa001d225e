//! Verifies the stored values of columns whose conversion rules are unknown.
//!
//! PostgreSQL and MySQL can try values apart from the table: see [`probe`]. Other servers have the
//! rows read back: see [`ReadBack`]. Both happen before the commit.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use super::batch::{Batch, Form};
use super::fit::{REMEDY, Type};
use super::moment::{Moment, time_of_day};
use super::number::{Decimal, float_text};
use super::pipe::{Fault, shown};
use super::spool::Spool;
use super::table::{Column, Table};
use quorate_runtime::task::Failure;

/// How many bytes of values are remembered, so that the server sees each of them once.
const SEEN_BYTES_MAX: usize = 1024 * 1024;

/// How many rows are matched in one pass, which bounds the memory.
const ROWS_PER_PASS: u64 = 800_000;

/// The position of a value among those that were tried, and what the server would store for it.
pub(crate) type Changed = Option<(usize, String)>;

fn unproven(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().filter(|column| column.is_unproven())
}

fn fault(row: u64, column: &Column, message: String) -> Fault {
    Fault { row: Some(row), column: Some(column.label()), failure: Failure::permanent(message) }
}

/// Passes the values of each unproven column to `try_values`, in groups.
pub(crate) async fn probe(
    table: &Table,
    sent: &mut Spool<Batch>,
    mut try_values: impl AsyncFnMut(&Column, &[String]) -> Result<Changed, Fault>,
) -> Result<(), Fault> {
    for (at, column) in unproven(table).enumerate() {
        let (mut seen, mut seen_bytes) = (HashSet::new(), 0);
        for batch in sent.items()? {
            let (batch, mut rows, mut values) = (batch?, Vec::new(), Vec::new());
            for row in 0..batch.rows {
                let cell = batch.row(row).nth(at).filter(|(form, _)| *form != Form::Null);
                let Some((_, text)) = cell.filter(|(_, text)| !seen.contains(*text)) else {
                    continue;
                };
                if seen_bytes < SEEN_BYTES_MAX {
                    seen_bytes += text.len() + size_of::<String>();
                    seen.insert(text.to_owned());
                }
                rows.push(batch.number(row));
                values.push(text.to_owned());
            }
            if !values.is_empty()
                && let Some((at, stored)) = try_values(column, &values).await?
            {
                let (value, stored) = (shown(&values[at]), shown(&stored));
                let message = format!("{value} would be stored as {stored}; {REMEDY}");
                return Err(fault(rows[at], column, message));
            }
        }
    }
    Ok(())
}

/// Returns one spelling for all the texts of a value.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others have one spelling")]
fn canonical(kind: &Type, text: &str) -> String {
    let spelled = match kind {
        Type::Float { is_single: true, .. } => {
            text.parse::<f32>().ok().map(|it| float_text(it + 0.0))
        }
        Type::Float { .. } => text.parse::<f64>().ok().map(|it| float_text(it + 0.0)),
        Type::Integer(..) | Type::Decimal(_) => Decimal::parse(text).map(|number| number.plain()),
        Type::Text { is_padded: true, .. } => Some(text.trim_end_matches(' ').to_owned()),
        Type::Bytes(_) => Some(text.to_ascii_lowercase()),
        Type::Uuid => Some(text.to_ascii_lowercase().replace(['-', '{', '}'], "")),
        Type::Time(_) => time_of_day(text).map(|time| time.to_string()),
        Type::Timestamp(..) => Moment::parse(text).and_then(|moment| moment.text()),
        Type::Tree => quorate_expression::parse_json(text).ok().map(|mut tree| {
            tree.sort_all_objects();
            tree.to_string()
        }),
        _ => None,
    };
    spelled.unwrap_or_else(|| text.to_owned())
}

/// The values of the unproven columns of a row.
type Row = Vec<Option<String>>;

/// Checks that each row that was sent is among the rows that the table returns.
pub(crate) struct ReadBack<'t> {
    pub(crate) columns: Vec<&'t Column>,
    hasher: RandomState,
    /// The hash of each row that was sent, in order.
    sent: Spool<u64>,
    stored: Spool<u64>,
    /// The position of a column of whole numbers or dates without nulls, and the range of its values.
    pub(crate) ranges: Vec<(usize, [String; 2])>,
}

impl<'t> ReadBack<'t> {
    pub(crate) fn new(table: &'t Table, rows: &mut Spool<Batch>) -> Result<Self, Fault> {
        let columns: Vec<&Column> = unproven(table).collect();
        let (hasher, sent, stored) = (RandomState::new(), Spool::new()?, Spool::new()?);
        let has_range = |at: &usize| matches!(columns[*at].kind, Type::Integer(..) | Type::Date);
        let mut bounds: Vec<(usize, Vec<(i128, String)>)> =
            (0..columns.len()).filter(has_range).map(|at| (at, Vec::new())).collect();
        let mut check = Self { columns, hasher, sent, stored, ranges: Vec::new() };
        for batch in rows.items()? {
            let batch = batch?;
            for row in 0..batch.rows {
                let row = check.sent_row(&batch, row);
                check.sent.push(&check.hasher.hash_one(&row))?;
                bounds.retain_mut(|(at, ends)| widen(ends, row[*at].as_deref()).is_some());
            }
        }
        let range = |(at, ends): (usize, Vec<(i128, String)>)| {
            Some((at, [ends.first()?.1.clone(), ends.last()?.1.clone()]))
        };
        check.ranges = bounds.into_iter().filter_map(range).collect();
        Ok(check)
    }

    fn row<'c>(&self, cells: impl Iterator<Item = Option<&'c str>>) -> Row {
        cells.zip(&self.columns).map(|(cell, it)| Some(canonical(&it.kind, cell?))).collect()
    }

    fn sent_row(&self, batch: &Batch, row: usize) -> Row {
        self.row(batch.row(row).map(|(form, text)| (form != Form::Null).then_some(text)))
    }

    /// Takes a row that the table has returned.
    pub(crate) fn add(&mut self, cells: &[Option<String>]) -> Result<(), Failure> {
        let hash = self.hasher.hash_one(self.row(cells.iter().map(Option::as_deref)));
        self.stored.push(&hash)
    }

    /// Returns the first row that the table lacks.
    pub(crate) fn missing(&mut self, rows: &mut Spool<Batch>) -> Result<Option<Missing>, Fault> {
        let (passes, mut first) = (self.sent.len / ROWS_PER_PASS + 1, None::<u64>);
        for pass in 0..passes {
            // How many more times each row was sent than found.
            let mut lacks = HashMap::<u64, u64>::new();
            for hash in self.sent.items()? {
                if let Some(hash) = Some(hash?).filter(|hash| hash % passes == pass) {
                    *lacks.entry(hash).or_default() += 1;
                }
            }
            for hash in self.stored.items()? {
                lacks.entry(hash?).and_modify(|count| *count = count.saturating_sub(1));
            }
            for (hash, number) in self.sent.items()?.zip(1..first.unwrap_or(u64::MAX)) {
                if lacks.get(&hash?).is_some_and(|count| *count > 0) {
                    first = Some(number);
                    break;
                }
            }
        }
        let Some(number) = first else { return Ok(None) };
        for batch in rows.items()? {
            let batch = batch?;
            if let Some(row) = (0..batch.rows).find(|row| batch.number(*row) == number) {
                return Ok(Some(Missing {
                    number,
                    sent: self.sent_row(&batch, row),
                    nearest: None,
                }));
            }
        }
        Err(Failure::transient("the temporary file has lost a row").into())
    }
}

/// Extends the least and the greatest value. Returns `None` for a value that no range selects.
fn widen(ends: &mut Vec<(i128, String)>, text: Option<&str>) -> Option<()> {
    let text = text?;
    // Drivers disagree about the calendar of earlier dates.
    let day = || text.replace('-', "").parse().ok().filter(|day| *day >= 19_000_101);
    let rank: i128 = text.parse().ok().or_else(day)?;
    if ends.is_empty() {
        *ends = vec![(rank, text.to_owned()); 2];
    } else if rank < ends[0].0 || rank > ends[1].0 {
        let end = usize::from(rank > ends[1].0);
        ends[end] = (rank, text.to_owned());
    }
    Some(())
}

/// A row that was sent, and the table's row that is most like it.
pub(crate) struct Missing {
    number: u64,
    sent: Row,
    /// With its numbers of equal cells and of equal leading bytes.
    nearest: Option<((usize, usize), Row)>,
}

impl Missing {
    pub(crate) fn compare(&mut self, check: &ReadBack<'_>, cells: &[Option<String>]) {
        let row = check.row(cells.iter().map(Option::as_deref));
        let pairs = || self.sent.iter().zip(&row);
        let shared = |(sent, stored): (&Option<String>, &Option<String>)| {
            let [sent, stored] = [sent, stored].map(|it| it.as_deref().unwrap_or_default().bytes());
            sent.zip(stored).take_while(|(one, other)| one == other).count()
        };
        let likeness = (pairs().filter(|(a, b)| a == b).count(), pairs().map(shared).sum());
        if self.nearest.as_ref().is_none_or(|(best, _)| likeness > *best) {
            self.nearest = Some((likeness, row));
        }
    }

    pub(crate) fn fault(self, check: &ReadBack<'_>) -> Fault {
        let nearest = self.nearest.map(|(_, row)| row).unwrap_or_default();
        let mut cells = self.sent.iter().zip(&nearest).zip(&check.columns);
        let Some(((sent, stored), column)) = cells.find(|((sent, stored), _)| sent != stored)
        else {
            let failure = Failure::permanent(
                "the table does not return this row after the insert; check its triggers and \
                 conflict rules, or set `allow_rounding: true` to skip this check",
            );
            return Fault { row: Some(self.number), column: None, failure };
        };
        let [sent, stored] =
            [sent, stored].map(|it| it.as_deref().map_or_else(|| "NULL".to_owned(), shown));
        let message =
            format!("{sent} was not stored, and the table's nearest row has {stored}; {REMEDY}");
        fault(self.number, column, message)
    }
}
