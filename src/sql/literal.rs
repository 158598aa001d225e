//! Writes parameters as literals, for servers that cannot bind them.

use quorate_spec::sql::{Dialect, Statement};
use serde_json::Value;

use super::session::{Values, text};

/// Returns the SQL text of a statement, with its values.
pub(super) fn inline(statement: &Statement, values: &Values, dialect: Dialect) -> String {
    text(statement, |at, name| {
        let literal = match values.get(name).unwrap_or(&Value::Null) {
            Value::String(text) if is_count(statement, at, text) => text.clone(),
            Value::String(text) => string(text, dialect),
            tree @ (Value::Array(_) | Value::Object(_)) => string(&tree.to_string(), dialect),
            plain @ (Value::Null | Value::Bool(_) | Value::Number(_)) => plain.to_string(),
        };
        // Without the spaces, `1-:n` could start a comment.
        format!(" {literal} ")
    })
}

/// Returns whether a string is the number after `LIMIT` or `OFFSET`, which must not be quoted.
pub(super) fn is_count(statement: &Statement, at: usize, text: &str) -> bool {
    let word = statement.pieces[at * 2].split_whitespace().next_back().unwrap_or_default();
    ["limit", "offset"].iter().any(|it| word.eq_ignore_ascii_case(it))
        && text.parse::<u32>().is_ok()
}

fn string(text: &str, dialect: Dialect) -> String {
    let mut quoted = "'".to_owned();
    for char in text.chars() {
        match (char, dialect) {
            ('\\', Dialect::MySql | Dialect::Hive) => quoted.push_str(r"\\"),
            ('\'', Dialect::Hive) => quoted.push_str(r"\'"),
            ('\'', _) => quoted.push_str("''"),
            // Hive and Spark replace `${name}` before they parse a statement.
            ('{', Dialect::Hive) if quoted.ends_with('$') => quoted.push_str(r"\173"),
            ('\n', Dialect::Hive) => quoted.push_str(r"\n"),
            _ => quoted.push(char),
        }
    }
    quoted + "'"
}
