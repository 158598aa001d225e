//! Finds the business dates of the rows that a load changes.

use jiff::civil::DateTime;
use quorate_model::ChangedRows;
use quorate_runtime::task::Failure;
use quorate_spec::sql::Dialect;

use super::driver::Catalog;
use super::fit::Type;
use super::moment::Moment;
use super::pipe::{Fault, shown};
use super::table::Column;
use super::zones::{Clock, Zone};

/// The most ranges of days, and of times. Beyond that, the nearest ones are joined.
const RANGES_MAX: usize = 400;

const DAY_MS: u64 = 86_400_000;

/// Returns the dates that `column`, which SQL writes as `name`, has in some `rows`.
pub(super) async fn dates_of(
    session: &mut impl Catalog,
    (column, clock): (&Column, &Clock),
    (name, rows): (&str, &str),
) -> Result<ChangedRows, Fault> {
    let dialect = session.dialect();
    // The first and the last time of each hour tell every period of an hour or more that has rows.
    let group = if column.kind == Type::Date && dialect != Dialect::Sqlite {
        name.to_owned()
    } else if dialect.is_mysql() {
        format!("SUBSTR(CAST({name} AS CHAR), 1, 13)")
    } else if matches!(column.kind, Type::Timestamp(..)) && dialect == Dialect::Postgres {
        format!("date_trunc('hour', {name})")
    } else {
        // Text is in the order of time only among the values with one offset.
        let text = format!("CAST({name} AS text)");
        format!("SUBSTR({text}, 1, 13), LTRIM(SUBSTR({text}, 17), '0123456789:.')")
    };
    let query = format!(
        "SELECT MIN({name}), MAX({name}) FROM {rows} WHERE {name} IS NOT NULL GROUP BY {group}"
    );
    let mut found = ChangedRows::default();
    for pair in session.list(&query).await? {
        let [first, last] = <[String; 2]>::try_from(pair).unwrap_or_default();
        let refuse = |reason: String| {
            Failure::permanent(format!(
                "dated_by: {} in column {} {reason}",
                shown(&first),
                column.label()
            ))
        };
        let [from, to] = [&first, &last].map(|text| span(text, column, clock));
        let Some((from, to)) = from.map_err(refuse)?.zip(to.map_err(refuse)?) else { continue };
        if first.contains(':') {
            found.times.push((from.0, to.1 + 1));
        } else {
            found.days.push((from.0, to.1 + DAY_MS));
        }
    }
    Ok(union(found, ChangedRows::default()))
}

/// Returns the first and the last millisecond that a value can mean, or `None` if it is no date
/// that a run can have.
fn span(text: &str, column: &Column, clock: &Clock) -> Result<Option<(u64, u64)>, String> {
    if text.ends_with("infinity") || text.ends_with(" BC") || text.starts_with("0000-00-00") {
        return Ok(None);
    }
    let key = text.parse::<jiff::civil::Date>().ok().filter(|_| text.len() == 8);
    let key = key.map(|day| Moment { civil: day.into(), offset: None });
    let moment = key.or_else(|| Moment::parse(text)).ok_or("is not a date or a time")?;
    let is_instant =
        moment.offset.is_some() || matches!(column.kind, Type::Timestamp(_, Zone::Local));
    let (first, last) = if !text.contains(':') {
        (moment.civil, moment.civil)
    } else if is_instant || clock.is_stated {
        clock.span(&moment)?
    } else {
        return Err(
            "needs a time zone; set `timezone` in the workflow, or on the connection".into()
        );
    };
    let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
    let ms = |time: DateTime| u64::try_from(time.duration_since(epoch).as_millis()).ok();
    Ok(ms(last).map(|last| (ms(first).unwrap_or(0), last)))
}

/// Returns every date up to the year 9999.
pub(super) fn all() -> ChangedRows {
    ChangedRows { days: vec![(0, 2_932_896 * DAY_MS)], ..ChangedRows::default() }
}

/// Joins two sets of changed rows, and bounds their size.
pub(super) fn union(one: ChangedRows, other: ChangedRows) -> ChangedRows {
    let [days, times] =
        [[one.days, other.days], [one.times, other.times]].map(|it| joined(it.concat()));
    ChangedRows { days, times, receipt: String::new() }
}

fn joined(mut ranges: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    let join_within = |ranges: &mut Vec<(u64, u64)>, gap: u64| {
        ranges.dedup_by(|next, last| {
            let is_near = next.0.saturating_sub(last.1) <= gap;
            last.1 = if is_near { last.1.max(next.1) } else { last.1 };
            is_near
        });
    };
    ranges.sort_unstable();
    join_within(&mut ranges, 0);
    if ranges.len() > RANGES_MAX {
        let mut gaps = Vec::from_iter(ranges.windows(2).map(|pair| pair[1].0 - pair[0].1));
        gaps.sort_unstable();
        join_within(&mut ranges, gaps[gaps.len() - RANGES_MAX]);
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_ranges_keep_their_widest_gaps() {
        assert_eq!(joined(vec![(5, 6), (0, 4), (1, 2), (4, 5), (8, 9)]), [(0, 6), (8, 9)]);
        let many =
            (0..2_000).map(|at| (at * 10 + at / 1_000 * 500, at * 10 + at / 1_000 * 500 + 1));
        assert_eq!(joined(many.collect()), [(0, 9_991), (10_500, 20_491)]);
    }
}
