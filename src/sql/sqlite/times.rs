//! Makes SQLite compare times as the other databases do.
//!
//! SQLite keeps a time as text, in whatever spelling it was given, and compares the characters. So
//! each parameter that holds a time gets a collation which compares the instants.

use std::cmp::Ordering;

use quorate_spec::sql::Statement;
use serde_json::Value;

use crate::copy::moment::Moment;
use crate::copy::zones::Clock;
use crate::session::Values;

/// The name of the collation.
pub(crate) const COLLATION: &str = "quorate_time";

/// Compares two texts. A time without an offset is on `clock`. Other text is compared with the
/// spelling of a time in UTC, so that the order is total.
pub(super) fn compare(clock: &Clock, left: &str, right: &str) -> Ordering {
    let read = |text: &str| clock.in_utc(&Moment::parse(text)?);
    match (read(left), read(right)) {
        (Some(left), Some(right)) => left.cmp(&right),
        (Some(left), None) => left.to_string().as_str().cmp(right),
        (None, Some(right)) => left.cmp(right.to_string().as_str()),
        (None, None) => left.cmp(right),
    }
}

/// Returns the SQL of a statement, with a placeholder for each parameter.
pub(super) fn text(statement: &Statement, values: &Values) -> String {
    let pieces = &statement.pieces;
    let is_time = |at: usize| {
        let text = pieces.get(at).and_then(|name| values.get(name)).and_then(Value::as_str);
        text.is_some_and(|it| it.contains(':') && Moment::parse(it).is_some())
    };
    let (mut sql, mut at) = (pieces[0].clone(), 1);
    while at < pieces.len() {
        let mut last = at;
        while is_time(last) && is_time(last + 2) && pieces[last + 1].trim() == "," {
            last += 2;
        }
        // A list after `IN` would take the collation of its left side.
        if is_time(at) && opens_list(&sql) && pieces[last + 1].trim_start().starts_with(')') {
            let rows = vec!["(?)"; (last - at) / 2 + 1].join(", ");
            sql.push_str(&format!("SELECT column1 COLLATE {COLLATION} FROM (VALUES {rows})"));
            at = last;
        } else if is_time(at) {
            sql.push_str(&format!("? COLLATE {COLLATION} "));
        } else {
            sql.push('?');
        }
        sql.push_str(&pieces[at + 1]);
        at += 2;
    }
    sql
}

fn opens_list(sql: &str) -> bool {
    let before = sql.trim_end().strip_suffix('(').unwrap_or_default().trim_end();
    let word = before.rsplit(|it: char| !it.is_alphanumeric() && it != '_').next();
    word.is_some_and(|it| it.eq_ignore_ascii_case("in"))
}
