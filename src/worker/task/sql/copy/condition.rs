//! Gives the parameters of `replace` the form in which the copy stores the same values.
//!
//! Otherwise a server would drop an offset, compare two spellings of a time, or read text as a number,
//! and so delete other rows than the copy loads.

use std::collections::BTreeMap;

use quorate_spec::sql::{Comparison, Dialect, RowFilter, Scanner, Statement};
use serde_json::Value;

use super::batch::Form;
use super::fit::Type;
use super::moment::Moment;
use super::source::Source;
use super::table::{Column, Field, Table, quoted};
use super::zones::Zone;
use crate::task::child::Failure;
use crate::task::sql::session::{Session, Values};
use crate::task::sql::{Params, Task};

/// SQLite's functions that read a time in any spelling.
const TIME_FUNCTIONS: [&str; 4] = ["datetime", "julianday", "unixepoch", "strftime"];

pub(super) async fn parameters<S: Session>(
    session: &mut S,
    (table, source): (&Table, &Source<'_>),
    condition: &str,
    params: &Params,
) -> Result<Params, Failure> {
    let (dialect, mut values) = (session.dialect(), params.params.clone());
    let read = Scanner { dialect, bound: &[] }.script(condition).unwrap_or_default();
    let statement = read.statements.into_iter().next().unwrap_or_default();
    let is_sqlite = dialect == Dialect::Sqlite;
    let has_times = |(column, field): &(&Column, &Field)| {
        let is_named = statement.has(&[&column.name.to_ascii_lowercase()])
            || condition.contains(&quoted(&column.name, "\""));
        // SQLite keeps the text that it is given.
        let is_spelled = is_sqlite
            && !statement.has(&TIME_FUNCTIONS)
            && field.form == Form::Time
            && !column.declared.eq_ignore_ascii_case("date");
        let is_converted = matches!(column.kind, Type::Timestamp(_, Zone::Dropped))
            || matches!(column.kind, Type::Timestamp(_, Zone::Either))
                && !statement.has(&TIME_FUNCTIONS);
        is_named && (is_spelled || is_converted)
    };
    let mut used: Vec<&str> = statement.names().collect();
    if is_sqlite && !statement.has(&TIME_FUNCTIONS) {
        let plain = compared_with_plain_times(session, table, &statement).await?;
        respell_times(&plain, table, (true, Zone::Dropped), &mut values);
        used.retain(|name| !plain.contains(name));
    }
    if let Some((column, _)) = table.columns.iter().zip(&source.fields).find(has_times) {
        let zone = if is_sqlite { Zone::Either } else { Zone::Dropped };
        let has_changed = respell_times(&used, table, (is_sqlite, zone), &mut values);
        if has_changed && is_sqlite {
            refuse_other_spelling(session, table, column).await?;
        }
    }
    Ok(Params { params: values, facts: params.facts, ..Params::default() })
}

/// Returns the parameters that are compared with a column of SQLite whose times have a space and no
/// offset. SQLite compares them as text, so any other spelling would move the bounds.
async fn compared_with_plain_times<'s, S: Session>(
    session: &mut S,
    table: &Table,
    statement: &'s Statement,
) -> Result<Vec<&'s str>, Failure> {
    let (mut names, mut known) = (Vec::new(), BTreeMap::new());
    let filter = RowFilter::parse(statement, 0, Dialect::Sqlite).unwrap_or_default();
    for Comparison { piece, column, .. } in &filter.comparisons {
        let Some(column) = column.as_deref().and_then(|name| table.find(name).ok()) else {
            continue;
        };
        if !known.contains_key(&column.name) {
            let name = quoted(&column.name, "`");
            let query = format!(
                "SELECT CAST({name} AS TEXT) FROM {} WHERE typeof({name}) = 'text' LIMIT 1",
                table.name
            );
            let rows = session.run(&Statement::of(&[&query]), &Values::new(), true).await?.rows;
            let stored = rows.iter().flat_map(|row| row.values()).find_map(Value::as_str);
            let moment = stored.filter(|it| it.get(10..11) == Some(" ")).and_then(Moment::parse);
            known.insert(&column.name, moment.is_some_and(|it| it.offset.is_none()));
        }
        if known[&column.name] {
            names.push(statement.pieces[*piece].as_str());
        }
    }
    Ok(names)
}

/// Keeps the server from converting a column in the condition, which starts at byte `start`.
pub(super) fn check_types(task: &mut Task<'_>, start: usize, table: &Table) -> Result<(), Failure> {
    let (dialect, [statement]) = (task.dialect, &mut task.statements[..]) else { return Ok(()) };
    let Some(filter) = RowFilter::parse(statement, start, dialect) else { return Ok(()) };
    let find = |name: &str| {
        let similar =
            || table.columns.iter().find(|it| it.name.to_lowercase() == name.to_lowercase());
        table.columns.iter().find(|column| column.name == name).or_else(similar)
    };
    let mut bare = filter.bare_columns.iter().filter_map(|name| find(name));
    if let Some(column) = bare.find(|column| !is_boolean(column)) {
        return Err(Failure::permanent(format!(
            "`replace` must be a condition, but column {} is not boolean, so nearly every row could \
             be deleted; to update rows by their key, write `upsert: [{name}]`, or else compare the \
             column, as in `{name} = :{name}`",
            column.label(),
            name = column.name
        )));
    }
    // MySQL would read the column's text as numbers, so that 7 equals `007` and `7b`. It does read a
    // string as a number beside a numeric column, so text is also safe for an unknown column.
    let is_text =
        |it: &Column| matches!(it.kind, Type::Text { .. } | Type::Choice | Type::Bytes(_));
    let is_numeric =
        |it: &&Column| matches!(it.kind, Type::Integer(..) | Type::Decimal(_) | Type::Float { .. });
    let comparisons = filter.comparisons.iter().filter(|_| dialect.is_mysql());
    for Comparison { piece, column, is_equality } in comparisons {
        let (name, column) = (&mut statement.pieces[*piece], column.as_deref().and_then(find));
        let value = task.values.get(name).unwrap_or(&Value::Null);
        let is_word = value.as_str().is_some_and(|it| !it.trim().parse().is_ok_and(f64::is_finite));
        if let Some(column) = column.filter(is_numeric).filter(|_| is_word) {
            return Err(Failure::permanent(format!(
                "`replace` compares the numeric column {} with a non-numeric string, so \
                 the server would read only its first digits; pass a number",
                column.label()
            )));
        }
        if value.is_number() && *is_equality && column.is_none_or(is_text) {
            let text = value.to_string();
            name.push_str("@text");
            task.values.insert(name.clone(), text.into());
        }
    }
    Ok(())
}

/// MySQL stores `BOOLEAN` as `tinyint(1)`.
fn is_boolean(column: &Column) -> bool {
    column.kind == Type::Bool
        || matches!(column.declared.split(' ').next(), Some("tinyint(1)" | "bit(1)"))
}

/// Returns whether one of the `used` values is a time.
fn respell_times(
    used: &[&str],
    table: &Table,
    (is_sqlite, zone): (bool, Zone),
    values: &mut Values,
) -> bool {
    let stored = |value: &Value| {
        let moment = Moment::parse(value.as_str().filter(|text| text.contains(':'))?)?;
        let moment = Some(moment).filter(|moment| is_sqlite || moment.offset.is_some())?;
        let moment = table.zones.convert(moment, zone).ok()?;
        Some(moment.text()? + if moment.offset.is_some() { "+00:00" } else { "" })
    };
    let times = used
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), stored(values.get(*name)?)?.into())));
    let times: Values = times.collect();
    table.zones.has_assumed.set(false);
    let has_times = !times.is_empty();
    values.extend(times);
    has_times
}

/// No parameter can be compared with two spellings.
async fn refuse_other_spelling<S: Session>(
    session: &mut S,
    table: &Table,
    column: &Column,
) -> Result<(), Failure> {
    let name = quoted(&column.name, "\"");
    let query = format!("SELECT 1 FROM {} WHERE substr({name}, 11, 1) = 'T' LIMIT 1", table.name);
    if session.run(&Statement::of(&[&query]), &Values::new(), true).await?.count() == 0 {
        return Ok(());
    }
    Err(Failure::permanent(format!(
        "column {name} has times with a T, but a copy writes a space, and SQLite compares them as \
         text; in `replace`, write datetime({name}) and datetime(:NAME)"
    )))
}
