//! Hints for conditions written in the syntax of other tools. Such a text has no syntax tree.

use std::borrow::Cow;
use std::sync::LazyLock;

use quorate_model::workflow::ParamKind;
use regex::Regex;

use crate::template::AIRFLOW_WORDS;

/// Keywords and variables that may follow a comparison operator without quotes.
const WORDS: [&str; 10] =
    ["true", "false", "none", "null", "True", "False", "None", "not", "item", "index"];

/// Returns hints for operators from other languages, such as `&&`.
pub(crate) fn operator_hints(expression: &str) -> Vec<String> {
    let code = signs(expression);
    let mut found = Vec::new();
    if ["&&", "||", "!"].iter().any(|sign| code.contains(sign)) {
        found.push("use `and`, `or` and `not`".to_owned());
    }
    if code.contains('?') {
        found.push("use `A if CONDITION else B`".to_owned());
    }
    found
}

/// Returns hints for a condition that cannot be parsed.
pub(crate) fn hints(condition: &str) -> Vec<String> {
    let whole = condition.trim().strip_prefix("${{").and_then(|rest| rest.strip_suffix("}}"));
    let inner = whole.filter(|inner| !inner.contains("{{")).unwrap_or(condition);
    let code = signs(inner);
    let mut found = Vec::new();
    if inner.contains("{{") {
        let dollar = if inner.contains("${{") { "$" } else { "" };
        found.push(format!("remove `{dollar}{{{{ }}}}`: a condition is already an expression"));
    }
    if inner.contains(".outputs.result") {
        found.push(
            "to read what a task prints, set `capture: stdout` and use `outputs.stdout`".to_owned(),
        );
    }
    if let Some(name) = shell_variable(&code) {
        let lower = name.to_lowercase();
        found.push(format!("use `params.{lower}` or `vars.{lower}` instead of `${name}`"));
    }
    // Inside parentheses, `=` may be a keyword argument of a filter.
    if code.split('(').next().is_some_and(|start| start.contains('=')) {
        found.push("use `==` to compare".to_owned());
    }
    found.extend(unquoted(inner).next().map(quote));
    found.extend(operator_hints(inner));
    found
}

/// Removes the strings and the comparisons, whose signs are not mistakes.
fn signs(expression: &str) -> Cow<'_, str> {
    static VALID: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?s)"(\\.|[^"\\])*"?|'(\\.|[^'\\])*'?|[=!<>]="#)
            .expect("the pattern is valid")
    });
    VALID.replace_all(expression, " ")
}

/// Finds a shell variable, such as `$REGION` or `${REGION}`.
fn shell_variable(code: &str) -> Option<&str> {
    let rests = code.split('$').skip(1).map(|rest| rest.strip_prefix('{').unwrap_or(rest));
    let mut names =
        rests.filter_map(|it| it.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    names.find(|name| !name.is_empty())
}

/// Finds unknown words after a comparison that are probably unquoted strings, such as `eu-west`.
pub(crate) fn unquoted(expression: &str) -> impl Iterator<Item = &str> {
    let sides = expression.split('=').skip(1).map(str::trim_start);
    let words = sides.filter_map(|side| side.split([' ', '\n', ')']).next());
    let is_part = |char: char| char.is_alphanumeric() || matches!(char, '_' | '-');
    words.filter(move |word| {
        let is_known = WORDS.contains(word) || AIRFLOW_WORDS.contains(word);
        word.starts_with(char::is_alphabetic) && word.chars().all(is_part) && !is_known
    })
}

/// Returns the hint for an [`unquoted`] string.
pub(crate) fn quote(text: &str) -> String {
    format!("put strings in quotes: `\"{text}\"`")
}

/// Suggests a comparison for a parameter that is not a boolean.
pub(crate) fn comparison_for(param: &str, kind: ParamKind) -> Option<String> {
    match kind {
        // A string can be parsed as true or false.
        ParamKind::Bool | ParamKind::String => None,
        ParamKind::Int | ParamKind::Float => Some(format!("params.{param} > 0")),
        ParamKind::List | ParamKind::Map => Some(format!("params.{param} | length > 0")),
        ParamKind::Date | ParamKind::Datetime => Some(format!("params.{param} >= \"2026-01-31\"")),
        ParamKind::Secret => Some(format!("params.{param} == \"PG_URL\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_one_hint_per_mistake() {
        for (condition, expected) in [
            ("${{ params.a }} == 'x'", "remove `${{ }}`: a condition is already an expression"),
            ("{{params.a}} == 'x'", "remove `{{ }}`: a condition is already an expression"),
            ("params.a = 1", "use `==` to compare"),
            ("$REGION == 'eu'", "use `params.region` or `vars.region` instead of `$REGION`"),
            ("${REGION} == 'eu'", "use `params.region` or `vars.region` instead of `$REGION`"),
            ("${{ params.a && 1 }}", "use `and`, `or` and `not`"),
            ("params.a != '$A && ?' +", ""),
            ("params.a | map(attribute='b'", ""),
        ] {
            assert_eq!(hints(condition).join("; "), expected, "{condition}");
        }
    }

    #[test]
    fn distinguishes_unquoted_strings_from_names() {
        for (expression, text) in [
            ("params.a == eu-west and true", Some("eu-west")),
            ("(params.a != eu)", Some("eu")),
            ("params.a == true", None),
            ("params.a == params.b", None),
            ("params.a >= 3", None),
            ("eu == params.a", None),
            ("params.a == 'eu'", None),
        ] {
            assert_eq!(unquoted(expression).next(), text, "{expression}");
        }
    }
}
