//! Keeps the condition of `replace` from deleting other rows than the copy loads.
//!
//! A server would drop the offset of a time, or read a column as a condition.

use quorate_runtime::task::Failure;
use quorate_spec::sql::{Dialect, RowFilter, Scanner};
use serde_json::Value;

use super::fit::Type;
use super::moment::Moment;
use super::table::{Column, Table, quoted};
use super::zones::Zone;
use crate::{Params, Task};

/// Gives the times among the parameters the form in which the copy stores the same values.
pub(super) fn parameters(
    dialect: Dialect,
    table: &Table,
    condition: &str,
    params: &Params,
) -> Params {
    let mut values = params.params.clone();
    let read = Scanner { dialect, bound: &[] }.script(condition).unwrap_or_default();
    let statement = read.statements.into_iter().next().unwrap_or_default();
    let drops_offsets = |column: &Column| {
        let is_named = statement.has(&[&column.name.to_ascii_lowercase()])
            || condition.contains(&quoted(&column.name, "\""));
        is_named && matches!(column.kind, Type::Timestamp(_, Zone::Dropped))
    };
    for name in statement.names().filter(|_| table.columns.iter().any(drops_offsets)) {
        let moment = params.params.get(name).and_then(Value::as_str).and_then(Moment::parse);
        let instant = moment.filter(|it| it.offset.is_some());
        let stored = instant.and_then(|it| table.zones.convert(it, Zone::Dropped).ok()?.text());
        values.extend(stored.map(|text| (name.to_owned(), text.into())));
    }
    table.zones.has_assumed.set(false);
    Params { params: values, facts: params.facts, ..Params::default() }
}

/// Keeps the server from converting a column in the condition, which starts at byte `start`.
pub(super) fn check_types(task: &Task<'_>, start: usize, table: &Table) -> Result<(), Failure> {
    let (dialect, [statement]) = (task.dialect, &task.statements[..]) else { return Ok(()) };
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
    Ok(())
}

/// MySQL stores `BOOLEAN` as `tinyint(1)`.
fn is_boolean(column: &Column) -> bool {
    column.kind == Type::Bool
        || matches!(column.declared.split(' ').next(), Some("tinyint(1)" | "bit(1)"))
}
