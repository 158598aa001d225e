//! The `OUT` parameters of `SQL` and `PROCEDURE` tasks. An output is null where DolphinScheduler
//! sets no value.

use super::context::Context;
use super::model::Param;
use super::text;
use crate::names;
use crate::yaml::Map;

/// The databases that name columns in upper case, which a `sql` task turns into lower case.
const FOLDS_UP: [&str; 6] = ["ORACLE", "DB2", "H2", "DAMENG", "SNOWFLAKE", "HANA"];

/// The words before a `(` that change nothing: keywords, types and common functions.
const HARMLESS: &str = "abs all and any array array_agg as avg between by case cast ceil char \
    coalesce concat concat_ws convert count curdate current_date date date_add date_format date_sub \
    date_trunc datediff day decimal dense_rank distinct else exists extract filter floor from \
    from_unixtime greatest group group_concat having if ifnull in join lag lead least left length like lower \
    lpad max min month not now nullif numeric nvl on or over rank replace right round row_number select \
    str_to_date string_agg substr substring sum then to_char to_date trim trunc union unix_timestamp \
    upper using values varchar when where year";

/// The most rows of a `LIST` output that are sure to fit if each is a short name or a number.
const LIST_ROWS_MAX: u64 = 1_000;

/// Reports a query whose effect or output can depend on its number of rows. DolphinScheduler reads
/// `limit` rows.
pub(super) fn report_rows(context: &mut Context<'_, '_>, query: &str, limit: u64) {
    let query = query.to_lowercase().split('\'').step_by(2).collect::<Vec<_>>().join(" ");
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    let words = Vec::from_iter(query.split(|c| !is_part(c)).filter(|word| !word.is_empty()));
    let own = if let [.., "limit", count] = words[..] { count.parse().ok() } else { None };
    let rows = if words.contains(&"from") { own.unwrap_or(u64::MAX) } else { 1 };
    if rows.min(limit) > LIST_ROWS_MAX && context.outputs().iter().any(|it| it.kind == "LIST") {
        context.changed("the task fails if its list exceeds the 64 KiB of a task's outputs");
    }
    let called =
        query.rsplit('(').skip(1).filter_map(|it| it.trim_end().rsplit(|c| !is_part(c)).next());
    let mut called =
        called.filter(|name| !name.is_empty() && !HARMLESS.split(' ').any(|it| it == *name));
    if let Some(function) =
        called.next().filter(|_| rows > limit && context.workflow.since(3, 2, 0))
    {
        context.changed(format!(
            "`{function}` runs for all rows, and DolphinScheduler stops after {limit}; add `limit` \
             if it has an effect"
        ));
    }
}

fn entry(param: &Param, expression: &str) -> (String, String) {
    (names::identifier(&param.name), format!("${{{{ {expression} }}}}"))
}

/// The first parameter gets the number of changed rows.
pub(super) fn of_update(params: &[Param]) -> Map {
    let value = |at| if at == 0 { "response.affected | string" } else { "\"null\"" };
    params.iter().enumerate().map(|(at, param)| entry(param, value(at))).collect()
}

/// Each parameter gets the column of its name. `kind` is the type of the data source.
pub(super) fn of_query(context: &mut Context<'_, '_>, kind: &str, query: &str) -> Map {
    let mut outputs = Vec::new();
    for param in context.outputs() {
        let (name, folds_up) = (&param.name, FOLDS_UP.contains(&kind));
        let is_lower = name.contains(char::is_lowercase);
        let needs_quotes = if folds_up {
            is_lower
        } else {
            kind == "POSTGRESQL" && name.contains(char::is_uppercase)
        };
        let label = if needs_quotes { format!("\"{name}\"") } else { name.clone() };
        let is_open = query.replace("(*)", "").contains('*') || query.contains("!{");
        if !is_open && !query.to_lowercase().contains(&label.to_lowercase()) {
            context.changed(format!(
                "the query seems to have no column `{label}`, and DolphinScheduler then always \
                 passes on the text `null`; add an alias"
            ));
        } else if !matches!(kind, "MYSQL" | "POSTGRESQL") {
            context.changed(format!(
                "unless `{name}` is a string or an integer, check its text, which depends on the \
                 {kind} driver"
            ));
        }
        let column = if folds_up && !is_lower { name.to_lowercase() } else { name.clone() };
        let value = format!("response.dolphin[{}] | default(\"null\")", text::quote(&column));
        let rest = match (param.kind == "LIST", context.workflow.since(3, 2, 0)) {
            (true, true) => "> 0 else \"\"",
            (true, false) => "> 0 else none",
            (false, true) => "== 1 else none if response.count else \"\"",
            (false, false) => "== 1 else none",
        };
        outputs.push(entry(&param, &format!("{value} if response.count {rest}")));
    }
    outputs.into_iter().collect()
}

/// Returns the SQL that reads a MySQL variable as JDBC's getter for a type does.
pub(super) fn mysql_getter(variable: &str, kind: &str) -> String {
    let cast = match kind {
        "INTEGER" | "LONG" => return format!("cast(truncate({variable}, 0) as signed)"),
        "DOUBLE" => return format!("{variable} + 0e0"),
        "BOOLEAN" => return format!("if({variable}, 'true', 'false')"),
        "FLOAT" => "float",
        "DATE" => "date",
        "TIME" => "time(6)",
        "TIMESTAMP" => "datetime(6)",
        _ => "char",
    };
    format!("cast({variable} as {cast})")
}

/// Each parameter gets the column at its position, as the text of Java's type.
pub(super) fn of_procedure(params: &[Param]) -> Map {
    let outputs = params.iter().enumerate().map(|(at, param)| {
        let text = format!("response.dolphin[response.columns[{at}]]");
        let raw = format!("response.rows[0][response.columns[{at}]]");
        let or = |zero: &str| format!("{text} | replace(\"null\", \"{zero}\")");
        let value = match param.kind.as_str() {
            "INTEGER" | "LONG" => or("0"),
            "FLOAT" | "DOUBLE" => or("0.0"),
            "BOOLEAN" => or("false"),
            // The fraction has no trailing zeros, but at least one digit.
            "TIMESTAMP" => format!(
                "{text} ~ \".\" ~ ((({raw} | string)[19:] | trim(\"0Z\"))[1:] or \"0\") if {raw} else \"null\""
            ),
            _ => text.clone(),
        };
        entry(param, &value)
    });
    outputs.collect()
}
