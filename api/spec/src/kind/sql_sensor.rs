//! The condition of a SQL sensor that has no `expect`.

use quorate_model::plan::RESPONSE;
use serde_json::{Value as Json, json};

use super::sql_token::{Dialect, Kind, tokenize};
use super::statement::{HAS_ROWS, source};

/// Adds the default condition to the parameters of a check.
pub(crate) fn add_condition(params: &mut Json) {
    params[RESPONSE]["condition"] = json!(HAS_ROWS);
    let last = params["statements"].as_array().and_then(|all| all.last()).cloned();
    let last = last.and_then(|pieces| serde_json::from_value::<Vec<String>>(pieces).ok());
    if last.is_none_or(|pieces| can_return_lone_zero(&source(&pieces))) {
        params[RESPONSE]["needs_value"] = json!(true);
    }
}

/// Returns `false` for a query that selects the constant 1 or several columns.
fn can_return_lone_zero(query: &str) -> bool {
    let mut tokens = tokenize(query, Dialect::Postgres).unwrap_or_default();
    tokens.retain(|token| token.kind != Kind::Comment);
    let [verb, first, second, ..] = tokens[..] else { return true };
    if !verb.is(&["select"]) || tokens.iter().any(|token| token.is(&["union"])) {
        return true;
    }
    // In MySQL, a comma after `#` or a backtick may be in a comment or a name.
    let (mut depth, ends) = (0, ["from", "where", "group", "order", "limit", "#", "`"]);
    let end = tokens.iter().find(|token| {
        depth += i32::from(token.is(&["(", "["])) - i32::from(token.is(&[")", "]"]));
        depth == 0 && (token.is(&[","]) || token.is(&ends))
    });
    let is_constant = first.is(&["1"]) && second.is(&["from", "where", "as"]);
    !is_constant && !end.is_some_and(|end| end.is(&[","]))
}
