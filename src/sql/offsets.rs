//! Keeps the instant of a bound time with an offset on MariaDB and MySQL.
//!
//! MariaDB drops the offset in a comparison, and rejects it in a write. MySQL does the same with
//! `Z`. Neither tells which type a parameter needs, and the value may be meant as text. So it is sent
//! as written wherever that is either right or an error, and converted after that error.

use quorate_spec::sql::Statement;
use serde_json::Value;

use super::Task;
use super::copy::moment::Moment;
use super::copy::zones::Clock;
use super::session::{Session, StatementResult, Values};
use quorate_runtime::task::{Failure, log_line};

const FACTS: &str = "SELECT CONCAT_WS('|', IF(@@time_zone = 'SYSTEM', @@system_time_zone, \
     @@time_zone), VERSION(), @@sql_mode) AS facts";

/// The end of the name of a value's twin, which is its time in UTC.
const IN_UTC: &str = "@utc";

/// The start of the error code for a time that the server cannot read.
const WRONG_TIME: &str = "1292 ";

/// Reads a bound time that has an offset.
pub(super) fn instant(value: &Value) -> Option<Moment> {
    Moment::parse(value.as_str()?).filter(|moment| moment.offset.is_some())
}

/// Converts the parameters of the statements in which the server would silently misread them.
pub(super) async fn adapt<S: Session>(session: &mut S, task: &mut Task<'_>) -> Result<(), Failure> {
    super::comparisons::adapt(session, task).await?;
    let used = task.statements.iter().flat_map(Statement::names);
    let twin = |name: &str| {
        let text = instant(task.values.get(name)?)?.text()?;
        Some((format!("{name}{IN_UTC}"), Value::from(text)))
    };
    let twins: Values = used.filter(|_| task.dialect.is_mysql()).filter_map(twin).collect();
    if twins.is_empty() {
        return Ok(());
    }
    let found = match session.run(&Statement::of(&[FACTS]), &Values::new(), false).await {
        // Not every server with this protocol has the variables.
        Err(failure) if !failure.is_transient() => return Ok(()),
        found => found?,
    };
    let facts = found.rows.first().and_then(|row| row.get("facts")?.as_str()).unwrap_or_default();
    let [zone, version, mode] = facts.split('|').collect::<Vec<_>>()[..] else { return Ok(()) };
    let reads_offsets = !version.contains("MariaDB") && !version.starts_with("5.");
    let is_zone_fixed = !task.statements.iter().any(|it| it.has(&["time_zone", "@@time_zone"]));
    let clock = Clock::named(zone, true);
    task.values.extend(twins);
    let is_misread = |value: &Value| {
        let is_read = reads_offsets && value.as_str().is_some_and(|text| !text.ends_with('Z'));
        instant(value).is_some_and(|it| !(is_read || is_zone_fixed && clock.has_offset_of(&it)))
    };
    for statement in &mut task.statements {
        let would_fail = mode.contains("STRICT_")
            && matches!(statement.word(0), "insert" | "replace")
            && !statement.has(&["select", "ignore"]);
        if !would_fail && let Some(found) = converted(statement, &task.values, is_misread) {
            *statement = found;
        }
    }
    Ok(())
}

/// Returns the statement with the chosen values in the session's zone, if it has such values.
fn converted(
    statement: &Statement,
    values: &Values,
    is_chosen: impl Fn(&Value) -> bool,
) -> Option<Statement> {
    let (mut changed, mut example) = (statement.clone(), None);
    for (at, name) in (1..).step_by(2).zip(statement.names()) {
        let twin = format!("{name}{IN_UTC}");
        let after = statement.pieces[at + 1].split_whitespace().take(2).collect::<String>();
        let is_text = after.to_ascii_lowercase().starts_with("aschar");
        if values.contains_key(&twin) && !is_text && is_chosen(&values[name]) {
            changed.pieces[at - 1].push_str(" CONVERT_TZ(");
            changed.pieces[at + 1].insert_str(0, ", '+00:00', @@time_zone)");
            (changed.pieces[at], example) = (twin, Some(name));
        }
    }
    let name = example?;
    log_line(format_args!(
        "note: `:{name}` has an offset, so it is converted to the session's time zone; to keep its \
         text, write CAST(:{name} AS CHAR)"
    ));
    Some(changed)
}

/// Returns whether [`run`] may need a second try, which work on the server cannot get.
pub(super) fn may_repeat(task: &Task<'_>) -> bool {
    task.values.keys().any(|name| name.ends_with(IN_UTC))
}

/// Runs a statement. If the server rejects a time, runs it again with the offsets converted.
pub(super) async fn run<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    statement: &Statement,
    in_transaction: bool,
) -> Result<StatementResult, Failure> {
    let (values, max_rows) = (&task.values, task.params.max_rows);
    let answer = session.run_limited(statement, values, in_transaction, max_rows).await;
    let is_rejected = |failure: &Failure| {
        failure.details().first().is_some_and(|(_, code)| code.starts_with(WRONG_TIME))
    };
    // The server has undone one failed statement, but not the earlier steps of a procedure.
    if answer.as_ref().is_err_and(is_rejected)
        && super::transaction::changes_rows(statement)
        && let Some(statement) = converted(statement, values, |_| true)
    {
        return session.run_limited(&statement, values, in_transaction, max_rows).await;
    }
    answer
}
