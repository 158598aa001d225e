//! The `OUT` parameters of `SQL` and `PROCEDURE` tasks. An output is null where DolphinScheduler
//! sets no value.

use super::context::Context;
use super::model::Param;
use super::text;
use crate::names;
use crate::yaml::Map;

/// The databases that name columns in upper case, which a `sql` task turns into lower case.
const FOLDS_UP: [&str; 6] = ["ORACLE", "DB2", "H2", "DAMENG", "SNOWFLAKE", "HANA"];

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
                "{text} ~ \".\" ~ (({raw}[19:] | trim(\"0Z\"))[1:] or \"0\") if {raw} else \"null\""
            ),
            _ => text.clone(),
        };
        entry(param, &value)
    });
    outputs.collect()
}
