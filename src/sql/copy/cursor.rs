//! Narrows the query of a copy to the rows that have changed since a position.
//!
//! The query has no upper bound. Instead, the next position is one that no unseen row can precede,
//! and `upsert` makes it harmless to read a row twice. A slow transaction in the source therefore
//! delays no other row.

use jiff::{SignedDuration, Timestamp};
use quorate_runtime::task::{Failure, log_line};
use quorate_spec::sql::{Dialect, RowFilter};
use serde::Deserialize;
use serde_json::Value;

use super::driver::Catalog;
use super::moment::Moment;
use super::pipe::{Fault, prefixed, shown};
use super::zones::Clock;
use crate::sqlite::times::COLLATION;
use crate::{Task, identifier, offsets};

const FROM: &str = "quorate_cursor_from";
const UNTIL: &str = "quorate_cursor_until";

/// The start of the oldest transaction that may still write, in whole seconds because a column may
/// round. One second less covers a transaction that has just begun, and is not listed yet.
const OLDEST: &str = "SELECT to_char(least(now(), min(xact_start)) AT TIME ZONE 'UTC' \
     - interval '1 second', 'YYYY-MM-DD HH24:MI:SS'), pg_has_role('pg_read_all_stats', 'USAGE')::int, \
     pg_is_in_recovery()::int, count(*) FILTER (WHERE state = 'disabled'), \
     coalesce(extract(epoch FROM now() - min(xact_start))::bigint, 0), \
     (array_agg(pid ORDER BY xact_start))[1] FROM pg_stat_activity \
     WHERE datname = current_database() AND backend_type <> 'autovacuum worker'";

const PREPARED: &str = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";

/// A transaction that is older than this many seconds is named in the log.
const QUIET_SECONDS_MAX: u64 = 60;

/// The furthest that a clock is behind UTC, with an hour for a clock that is about to go back.
const BEHIND_MAX: SignedDuration = SignedDuration::from_hours(13);

/// The column that shows when a row has changed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cursor {
    pub(super) column: String,
    /// Without one, the author declares that the database's clock sets the column.
    overlap: Option<Overlap>,
}

/// How far a load reads back before its position.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Overlap {
    Ms(u64),
    Count(u64),
}

/// The positions between which a load reads. Null is no bound.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Range {
    pub(super) from: Value,
    pub(super) to: Value,
}

/// Returns the task with its query inside `SELECT list FROM (...) WHERE condition`.
fn wrapped<'p>(task: &Task<'p>, list: &str, condition: &[String]) -> Task<'p> {
    let mut statement = task.statements[0].clone();
    statement.pieces[0].insert_str(0, &format!("SELECT {list} FROM ("));
    let last = statement.pieces.pop().unwrap_or_default();
    let last = last.trim_end().trim_end_matches(';');
    statement.pieces.push(format!("{last}\n) quorate_source WHERE {}", condition[0]));
    statement.pieces.extend_from_slice(&condition[1..]);
    statement.leading_bytes = 0;
    Task { statements: vec![statement], values: task.values.clone(), ..*task }
}

impl Cursor {
    /// Limits the task's query to a range. Returns the position at which the next load starts.
    pub(super) async fn narrow<S: Catalog>(
        &self,
        session: &mut S,
        (task, clock): (&mut Task<'_>, &Clock),
        range: &Range,
    ) -> Result<Value, Fault> {
        let refuse = |problem: String| Failure::permanent(format!("cursor: {problem}"));
        let column = identifier::name(&self.column, task.dialect)?;
        if RowFilter::of_statement(&task.statements[0], task.dialect)
            .is_some_and(|it| it.0.has_limit)
        {
            return Err(
                refuse("every load would get the same rows; remove the LIMIT".into()).into()
            );
        }
        let (mut bounds, start) = (vec!["1 = 1".to_owned()], passed(&range.from, clock));
        let from = (!start.is_null()).then(|| self.lower(&start, clock));
        let from = from.transpose().map_err(refuse)?;
        let until = Some(range.to.clone()).filter(|it| !it.is_null());
        for (name, operator, value) in [(FROM, ">=", from), (UNTIL, "<=", until)] {
            let Some(value) = value else { continue };
            task.values.insert(name.to_owned(), value);
            let before = bounds.pop().unwrap_or_default();
            bounds.extend([
                format!("{before} AND {column} {operator} "),
                name.to_owned(),
                String::new(),
            ]);
        }
        let mut next = if range.to.is_null() {
            self.next(session, (task, clock), (&column, &bounds)).await?
        } else {
            range.to.clone()
        };
        if next.is_null() && task.values.get(FROM).is_some_and(Value::is_number) {
            log_line(
                "reading all rows instead, because the source's numbers are below the position",
            );
            bounds = vec!["1 = 1".to_owned()];
            next = self.next(session, (task, clock), (&column, &bounds)).await?;
        }
        // A row without a value has no place in the order, so every load reads it.
        bounds[0].insert_str(0, &format!("{column} IS NULL OR "));
        *task = wrapped(task, "*", &bounds);
        Ok(if next.is_null() { start } else { next })
    }

    /// Returns the first value to read. A time that the clock shows twice goes back by that much more.
    fn lower(&self, position: &Value, clock: &Clock) -> Result<Value, String> {
        let text = position.as_str().map_or_else(|| position.to_string(), str::to_owned);
        let whole = text.split('.').next().and_then(|it| it.parse::<i64>().ok());
        let (moment, ms) = match (Moment::parse(&text), whole, self.overlap) {
            (Some(moment), _, Some(Overlap::Ms(ms))) => (moment, ms),
            (Some(moment), _, None | Some(Overlap::Count(0))) => (moment, 0),
            (None, Some(whole), Some(Overlap::Count(count))) => {
                return Ok(whole.saturating_sub_unsigned(count).into());
            }
            (Some(_), ..) => {
                return Err("the column has times, so `overlap` needs a unit, as in 10m".into());
            }
            (None, Some(_), _) => {
                return Err("the column has numbers, so `overlap` must be one, as in 1000".into());
            }
            (None, None, _) => {
                return Err(format!(
                    "{} is neither a whole number nor a time such as 2026-01-31 21:30:00",
                    shown(&text)
                ));
            }
        };
        let repeated = clock.span(&moment).map(|(first, last)| last.duration_since(first));
        let back = repeated
            .unwrap_or_default()
            .saturating_add(SignedDuration::from_millis(ms.try_into().unwrap_or(i64::MAX)));
        let civil = moment.civil.saturating_sub(back).max(jiff::civil::date(1000, 1, 2).into());
        Ok(spelled(&text, &Moment { civil, ..moment }))
    }

    /// Returns null if the position must stay where it is.
    async fn next<S: Catalog>(
        &self,
        session: &mut S,
        (task, clock): (&Task<'_>, &Clock),
        (column, bounds): (&str, &[String]),
    ) -> Result<Value, Fault> {
        let refuse = |problem: String| Failure::permanent(format!("cursor: {problem}"));
        let is_sqlite = task.dialect == Dialect::Sqlite;
        let list = format!(
            "MAX({column}{})",
            if is_sqlite { format!(" COLLATE {COLLATION}") } else { String::new() }
        );
        let none = ["1 = 0".to_owned()];
        let mut probe = wrapped(task, &list, if self.overlap.is_some() { bounds } else { &none });
        offsets::adapt(session, &mut probe).await?;
        let found = offsets::run(session, &probe, &probe.statements[0], false).await;
        let found = found.map_err(|failure| prefixed("cursor", &failure))?;
        let kind = found.columns.first().map(|it| it.kind.as_str()).unwrap_or_default();
        if self.overlap.is_none() {
            let is_utc = kind == "TIMESTAMP"
                && clock.is_stated
                && ["UTC", "Etc/UTC"].contains(&&*clock.name);
            if task.dialect != Dialect::Postgres || kind != "TIMESTAMPTZ" && !is_utc {
                let needs =
                    "needs PostgreSQL, and a timestamptz or `timezone=UTC` on the connection";
                return Err(
                    refuse(format!("`clock: database` {needs}; set `overlap` instead")).into()
                );
            }
            return oldest_writer(session).await;
        }
        let latest =
            found.rows.iter().flat_map(|row| row.values()).next().cloned().unwrap_or_default();
        if !is_sqlite && (kind.contains("CHAR") || kind.contains("TEXT")) {
            return Err(refuse(format!(
                "{column} is text; cast it to a time or a number in the query"
            ))
            .into());
        } else if latest.is_null() {
            return Ok(latest);
        }
        self.lower(&latest, clock).map_err(refuse)?;
        Ok(passed(&latest, clock))
    }
}

/// Moves a position back to a time that has surely passed, so that it hides no row which is yet to
/// come. A time without an offset can be on any clock, unless the author's zone fits it.
fn passed(position: &Value, clock: &Clock) -> Value {
    let text = position.as_str().unwrap_or_default();
    let Some(moment) = Moment::parse(text) else { return position.clone() };
    let second = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default();
    let mut limit = Moment { civil: jiff::tz::Offset::UTC.to_datetime(second), offset: Some(0) };
    if moment.offset.is_none() {
        let local = clock.time(&limit).ok().filter(|_| clock.is_stated);
        if local.is_some_and(|now| moment.civil < now.saturating_add(SignedDuration::from_secs(1)))
        {
            return position.clone();
        }
        limit = Moment { civil: limit.civil.saturating_sub(BEHIND_MAX), offset: None };
    }
    if moment.in_utc() > limit.in_utc() { spelled(text, &limit) } else { position.clone() }
}

/// Writes a time as a date, a local time or an instant, like `model`.
fn spelled(model: &str, moment: &Moment) -> Value {
    let text = moment.text().unwrap_or_default();
    let offset = if moment.offset.is_some() { "+00:00" } else { "" };
    if model.contains(':') { format!("{text}{offset}") } else { format!("{text:.10}") }.into()
}

/// Returns a time before every row that PostgreSQL's clock has stamped and that is not yet visible.
async fn oldest_writer(session: &mut impl Catalog) -> Result<Value, Fault> {
    let found = session.list(OLDEST).await?.concat();
    let [bound, sees_all, is_standby, hidden, seconds, pid] =
        <[String; 6]>::try_from(found).unwrap_or_default();
    let problem = if sees_all != "1" {
        "the user must see all open transactions; run GRANT pg_read_all_stats TO the user"
    } else if is_standby != "0" {
        "a standby does not show the open transactions of its primary; read the primary"
    } else if hidden != "0" {
        "a session hides its transactions; turn `track_activities` on"
    } else {
        // A transaction leaves the list above for this one, so the order of the two matters.
        if session.list(PREPARED).await?.concat().concat() != "0" {
            log_line(
                "note: the cursor stays where it is, because the source has a prepared transaction",
            );
            return Ok(Value::Null);
        }
        if seconds.parse().is_ok_and(|it: u64| it > QUIET_SECONDS_MAX) {
            log_line(format_args!(
                "note: the cursor stops at {bound} UTC, because process {pid} has had a transaction \
                 open for {seconds} s; the next load reads the later rows again"
            ));
        }
        return Ok(format!("{bound}+00:00").into());
    };
    Err(Failure::permanent(format!(
        "cursor: with `clock: database`, {problem}, or set `overlap` instead"
    ))
    .into())
}
