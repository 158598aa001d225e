//! The template engine's configuration, and the entry points for evaluation and analysis.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Value as Item, ValueKind};
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior};
use serde_json::Value;

use crate::checked::{self, Usage};
use crate::limits::{EXPRESSION_BYTES_MAX, FUEL, RENDERED_BYTES_MAX};
use crate::syntax::{SyntaxError, Tree};
use crate::{Context, ExpressionError, filter, reading, sandbox};

/// Bytes kept of an error message. It can quote the template or a value, and is written to the log.
const REASON_BYTES_MAX: usize = 4 * 1024;

/// The most referenced names listed in an error. More would not help to find the mistake.
const NAMES_SHOWN_MAX: usize = 10;

/// The most bytes of an unexpected value quoted in an error.
const VALUE_SHOWN_MAX: usize = 60;

pub(crate) const OPEN: &str = "${{";
pub(crate) const CLOSE: &str = "}}";

/// The keywords that open a statement.
const STATEMENTS: [&str; 9] =
    ["if", "for", "set", "with", "filter", "macro", "call", "raw", "autoescape"];

/// Shared, because building an engine costs more than rendering most templates.
pub(crate) static ENGINE: LazyLock<Environment<'static>> = LazyLock::new(engine);

/// Whether a string contains an expression or a statement.
#[must_use]
pub fn is_template(text: &str) -> bool {
    text.contains(OPEN) || has_statement(text)
}

/// Whether a string is exactly one `${{ ... }}`, without whitespace control.
#[must_use]
pub fn is_one_expression(text: &str) -> bool {
    let inner = text.strip_prefix(OPEN).and_then(|rest| rest.strip_suffix(CLOSE));
    inner.is_some_and(|inner| {
        !inner.starts_with(['-', '+', '#']) && Tree::of_condition(inner).is_ok()
    })
}

/// Whether a string contains a statement such as `${% if ... %}`. Without a keyword, as in
/// `"${%s}"`, the delimiter is plain text.
fn has_statement(text: &str) -> bool {
    text.split("${%").skip(1).any(|rest| {
        let rest = rest.trim_start_matches(['-', '+']).trim_start();
        let length = rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(rest.len());
        STATEMENTS.contains(&&rest[..length])
    })
}

/// Renders a template to a string.
///
/// # Errors
///
/// If the template is malformed, refers to an undefined name, or exceeds a limit.
pub fn render(text: &str, context: &Context) -> Result<String, ExpressionError> {
    let rendered = if !is_template(text) {
        text.to_owned()
    } else {
        let (source, mut output) = (context.converted(text, false)?, String::new());
        let ran = checked::evaluate(&source, Usage::Template, context, &mut output);
        ran.map(|_| output).map_err(|error| failed(&error, context, || names(text)))?
    };
    // Limit only the growth. The template is already stored, and a script may be long.
    bounded(rendered.len().saturating_sub(text.len()))?;
    Ok(rendered)
}

/// Evaluates a template to a value. A template that is a single `${{ ... }}` keeps the type of its
/// expression. Any other renders to a string.
///
/// # Errors
///
/// As for [`render`].
pub fn evaluate(text: &str, context: &Context) -> Result<Value, ExpressionError> {
    if only_expression(text).is_none() {
        return render(text, context).map(Value::String);
    }
    let value = value_of(text, Usage::Value, context)?;
    let text = filter::json(&value).map_err(|error| failed(&error, context, BTreeSet::new))?;
    if value.is_number() && text == "null" {
        return Err(failed_at(format!("the result is {value}, which is not a finite number"), 1));
    }
    // A value nested beyond the JSON parser's limit serializes but does not parse.
    crate::parse_json(&text).map_err(|error| ExpressionError::Failed {
        reason: format!("the result is not a valid value: {error}"),
    })
}

/// Evaluates a condition: a boolean expression, with or without `${{ }}` around it. The strings
/// `true` and `false` count as booleans, because scripts can only output strings. There is no other
/// truthiness.
///
/// # Errors
///
/// As for [`render`], and if the result is not a boolean.
pub fn evaluate_condition(text: &str, context: &Context) -> Result<bool, ExpressionError> {
    let value = value_of(text, Usage::Condition, context)?;
    if value.kind() == ValueKind::Bool {
        return Ok(value.is_true());
    }
    if let Some(holds) = value.as_str().and_then(reading::parse_bool) {
        return Ok(holds);
    }
    let mut shown = if value.is_none() {
        "none".to_owned()
    } else if value.kind() == ValueKind::String {
        format!("the string {:?}", value.to_string())
    } else if value.is_number() {
        format!("the number {value}")
    } else {
        // Do not print the value: a compact value can be huge when printed.
        format!("a {}", value.kind())
    };
    if shown.len() > VALUE_SHOWN_MAX {
        shown.truncate(shown.floor_char_boundary(VALUE_SHOWN_MAX));
        shown.push('…');
    }
    Err(ExpressionError::NotACondition { value: shown })
}

/// The variable paths that a template refers to, such as `tasks.fetch.outputs.rows`. Excludes
/// secret placeholders.
///
/// # Errors
///
/// If the template is malformed.
pub fn references(text: &str) -> Result<BTreeSet<String>, SyntaxError> {
    Ok(Tree::of_template(text)?.names())
}

/// Like [`references`], for a condition.
///
/// # Errors
///
/// If the condition is malformed or too long.
pub fn references_of_condition(text: &str) -> Result<BTreeSet<String>, SyntaxError> {
    Ok(Tree::of_condition(text)?.names())
}

/// The expression inside `${{ }}`, if that is the whole string.
pub(crate) fn only_expression(text: &str) -> Option<&str> {
    let inner = text.trim().strip_prefix(OPEN)?.strip_suffix(CLOSE)?;
    // Another `${{` starts a second expression. One inside quotes is treated the same way, so the
    // string is rendered instead.
    (!inner.contains(OPEN) && !inner.starts_with('#')).then_some(inner)
}

fn value_of(text: &str, usage: Usage, context: &Context) -> Result<Item, ExpressionError> {
    let text = context.converted(text, usage == Usage::Condition)?;
    let expression = only_expression(&text).unwrap_or(&text);
    if expression.len() > EXPRESSION_BYTES_MAX {
        return Err(ExpressionError::Failed { reason: too_long(expression) });
    }
    let names = || references_of_condition(expression).unwrap_or_default();
    let failed = |error: &Error| failed(error, context, names);
    let value = checked::evaluate(expression, usage, context, &mut String::new());
    let value = value.map_err(|error| failed(&error))?;
    if value.is_undefined() {
        return Err(failed(&Error::from(ErrorKind::UndefinedError)));
    }
    Ok(value)
}

pub(crate) fn too_long(expression: &str) -> String {
    let bytes = expression.len();
    format!("the expression is too long: {bytes} bytes, limit {EXPRESSION_BYTES_MAX}")
}

fn bounded(bytes: usize) -> Result<(), ExpressionError> {
    if bytes > RENDERED_BYTES_MAX { Err(ExpressionError::TooLarge { bytes }) } else { Ok(()) }
}

fn names(text: &str) -> BTreeSet<String> {
    references(text).unwrap_or_default()
}

pub(crate) fn describe(error: &Error) -> String {
    if error.kind() == ErrorKind::OutOfFuel {
        return format!("template exceeds the limit of {FUEL} steps; move the work into a script");
    }
    error.detail().map_or_else(|| error.kind().to_string(), str::to_owned)
}

/// Converts an engine error. The engine does not say which name is undefined, so the message lists
/// the names that the template refers to.
fn failed(
    error: &Error,
    context: &Context,
    names: impl FnOnce() -> BTreeSet<String>,
) -> ExpressionError {
    let mut reason = describe(error);
    if error.kind() == ErrorKind::UndefinedError {
        let names = names();
        let why = names.iter().find_map(|name| missing_outputs_hint(name, context));
        let why = why.or_else(|| names.iter().find_map(|name| interval_hint(name, context)));
        let names: Vec<&str> = names.iter().map(String::as_str).take(NAMES_SHOWN_MAX).collect();
        reason = format!("{reason} in {}{}", names.join(", "), why.unwrap_or_default());
    }
    failed_at(reason, error.line().unwrap_or(1))
}

fn failed_at(mut reason: String, line: usize) -> ExpressionError {
    if reason.len() > REASON_BYTES_MAX {
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        reason.push('…');
    }
    if line > 1 {
        reason = format!("{reason} (line {line})");
    }
    ExpressionError::Failed { reason }
}

/// A hint for a reference to the data interval of a run that has none.
fn interval_hint(name: &str, context: &Context) -> Option<String> {
    let is_start =
        ["data_interval_start", "run.data_interval"].iter().any(|it| name.starts_with(it));
    (is_start && context.lacks_interval()).then(|| {
        "; this run has no data interval, so run a scheduled date, as with `--logical-time last`"
            .to_owned()
    })
}

/// A hint for a reference to the outputs of a task that did not succeed.
fn missing_outputs_hint(name: &str, context: &Context) -> Option<String> {
    let (id, _) = name.strip_prefix("tasks.")?.split_once(".outputs")?;
    let task = context.item().get_attr("tasks").ok()?.get_attr(id).ok()?;
    let state = task.get_attr("state").ok()?;
    let state = state.as_str().filter(|state| *state != "succeeded")?;
    Some(format!("; `{id}` is {state}, so it has no outputs: add `| default(\"\")`"))
}

fn engine() -> Environment<'static> {
    let mut engine = sandbox::engine();
    let syntax = SyntaxConfig::builder()
        .block_delimiters("${%", "%}")
        .variable_delimiters(OPEN, CLOSE)
        // Not `${#`: that is the length of a variable in every shell.
        .comment_delimiters("${{#", "#}}")
        .keep_trailing_newline(true)
        .build()
        .expect("the delimiters differ");
    engine.set_syntax(syntax);
    engine.set_undefined_behavior(UndefinedBehavior::Strict);
    engine.set_fuel(Some(sandbox::ENGINE_FUEL));
    engine.set_auto_escape_callback(|_| minijinja::AutoEscape::None);
    filter::add(&mut engine);
    checked::add(&mut engine);
    engine
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Outcome;

    fn names(text: &str) -> Vec<String> {
        references(text).unwrap().into_iter().collect()
    }

    #[test]
    fn lists_references_of_template() {
        assert_eq!(names("no template: ${HOME} {{ dbt }} ${#HOME}"), Vec::<String>::new());
        let text = "${{ params.day }} ${{ tasks.a.outputs.n | int + range(3)[0] }}";
        assert_eq!(names(text), ["params.day", "tasks.a.outputs.n"]);
        assert_eq!(names("${{ tasks['a b'].state }}"), ["tasks.a b.state"]);
        assert_eq!(names("${{ success() or params.x }}"), ["params.x"]);
    }

    #[test]
    fn names_may_use_any_script() {
        let text = "${{ params.日期 }} ${{ [params.हिन्दी * 2][0] }}";
        assert_eq!(names(text), ["params.हिन्दी", "params.日期"]);
        let mut context = Context::default();
        context.set("params", &serde_json::json!({"日期": "今天", "हिन्दी": 2}));
        assert_eq!(render(text, &context).as_deref(), Ok("今天 4"));
        assert_eq!(evaluate_condition("params.日期 == '今天'", &context), Ok(true));
        assert!(render("${{ params.月份 }}", &context).unwrap_err().to_string().contains("月份"));
    }

    #[test]
    fn a_statement_makes_a_template() {
        let text = "A${% if 1 < 2 %}yes${% endif %}${%- set x = 1 %}";
        assert_eq!(render(text, &Context::default()).as_deref(), Ok("Ayes"));
        for other in ["print('${%s}' % name)", "${%", "${%%}", "${% iffy %}"] {
            assert!(!is_template(other), "{other}");
        }
    }

    #[test]
    fn ignores_shell_expansions() {
        let text = "${#list} ${{ params.day }} ${list#*} ${{# gone #}}!";
        assert_eq!(names(text), ["params.day"]);
        assert_eq!(rendered(text).unwrap(), "${#list} monday ${list#*} !");
    }

    #[test]
    fn syntax_error_reports_line() {
        let error = references("a\nb\nc ${{ params. }}").unwrap_err();
        let expected = "unexpected end of variable block, expected identifier or integer";
        assert_eq!((error.line, error.reason.as_str()), (3, expected));
    }

    fn context() -> Context {
        let mut context = Context::default();
        let params = json!({
            "day": "monday", "n": 3, "yes": true, "list": ["a", "b"], "long": "x".repeat(200_000),
            "text": "false", "quote": "it's $(a) \"test\"", "none": null,
        });
        context.set("params", &params);
        context.set("tasks", &json!({"a": {"state": "failed", "outputs": {"rows": "12"}}}));
        context.set_outcome(Outcome::Failure);
        context
    }

    fn rendered(text: &str) -> Result<String, ExpressionError> {
        render(text, &context())
    }

    fn reason(text: &str) -> String {
        rendered(text).unwrap_err().to_string()
    }

    #[test]
    fn evaluates_expressions() {
        assert_eq!(rendered("${{ params.day | upper }} ${{ 1 + 1 }}").unwrap(), "MONDAY 2");
        assert_eq!(rendered("a\n${{ params['day'] }}\n").unwrap(), "a\nmonday\n");
        assert_eq!(rendered("${{ '<&>' }}").unwrap(), "<&>", "nothing is escaped");
        assert_eq!(rendered("${{ params.yes }} ${{ 1 > 2 }}").unwrap(), "true false");
        assert_eq!(
            rendered("${{ params.list }} ${{ {'a': none} }}").unwrap(),
            r#"["a","b"] {"a":null}"#
        );
        assert_eq!(rendered("<${{ params.none }}>").unwrap(), "<>");
    }

    #[test]
    fn undefined_name_is_an_error() {
        assert_eq!(reason("${{ params.month }}"), "undefined value in params.month");
        assert_eq!(reason("\n${{ nothing }}"), "undefined value in nothing (line 2)");
        assert_eq!(rendered("${{ params.month | default('may') }}").unwrap(), "may");
    }

    #[test]
    fn expensive_templates_fail_without_crashing() {
        for text in [
            "${{ 'x' * 100000000 }}",
            "${{ range(100000) | join('x' * 1000) }}",
            "${% for a in range(1000) %}${% for b in range(1000) %}x${% endfor %}${% endfor %}${{ 1 }}",
            "${% set x = namespace(v='xx') %}${% for i in range(60) %}${% set x.v = x.v ~ x.v %}${% endfor %}${{ 1 }}",
            "${% macro f() %}${{ f() }}${% endmacro %}${{ f() }}",
            "${{ params.long ~ params.long }}",
            "${{ [params.long] * 1000 }}",
            "${{ ([params.long] * 1000) | json }}",
            "${{ ([params.long] * 1000) | shell_quote }}",
            "${{ ([params.long] * 1000) | date }}",
        ] {
            assert!(rendered(text).is_err(), "{text}");
            assert!(evaluate(text, &context()).is_err(), "{text}");
        }
        let deep = format!("{}1{}", "(".repeat(8_000), ")".repeat(8_000));
        assert!(evaluate_condition(&deep, &context()).is_err());
        let long = format!("true{}", " ".repeat(EXPRESSION_BYTES_MAX));
        assert!(evaluate_condition(&long[..EXPRESSION_BYTES_MAX], &context()).unwrap());
        let message = "the expression is too long: 16388 bytes, limit 16384";
        assert_eq!(evaluate_condition(&long, &context()).unwrap_err().to_string(), message);
        assert_eq!(references_of_condition(&long).unwrap_err().reason, message);
    }

    #[test]
    fn single_expression_keeps_its_type() {
        let evaluate = |text| evaluate(text, &context()).unwrap();
        assert_eq!(evaluate("${{ params.list }}"), json!(["a", "b"]));
        assert_eq!(evaluate(" ${{ params.n + 1 }}\n"), json!(4));
        assert_eq!(evaluate("${{ params.none }}"), json!(null));
        assert_eq!(evaluate("${{ '[1, {\"k\": 2}]' | from_json }}"), json!([1, {"k": 2}]));
        assert_eq!(evaluate("n=${{ params.n }}"), json!("n=3"));
        assert_eq!(evaluate("${{ params.n }}${{ params.n }}"), json!("33"));
        assert_eq!(evaluate("${{ '${{' }}"), json!("${{"));
        assert_eq!(evaluate("${{ 2 ** 64 + 1 }}"), json!("18446744073709551617"));
        let error = super::evaluate("${{ 'nan' | float }}", &context()).unwrap_err();
        assert!(error.to_string().contains("not a finite number"), "{error}");
        let mut deep = Context::default();
        deep.set("it", &(0..120).fold(json!(1), |inner, _| json!([inner])));
        assert!(super::evaluate("${{ it }}", &deep).is_ok());
        assert!(super::evaluate("${{ [[[[[[[[[[it]]]]]]]]]] }}", &deep).is_err());
        assert_eq!(evaluate("plain"), json!("plain"));
    }

    #[test]
    fn condition_must_be_boolean() {
        let holds = |text| evaluate_condition(text, &context()).map_err(|error| error.to_string());
        assert_eq!(holds("params.day == 'monday' and tasks.a.outputs.rows | int > 10"), Ok(true));
        assert_eq!(holds("${{ params.n > 3 }}"), Ok(false));
        assert_eq!(holds("params.yes"), Ok(true));
        assert_eq!(
            holds("tasks.a.state == 'failed' and tasks['a'].outputs.rows == '12'"),
            Ok(true)
        );
        assert_eq!(holds("tasks.b is defined"), Ok(false));
        assert_eq!(holds("failure() and always() and not success()"), Ok(true));

        assert_eq!(holds("params.text"), Ok(false), "it is the string `false`");
        assert!(holds("'True'").unwrap_err().contains("cannot be used as a condition"));

        let other = "not true or false; use a comparison";
        assert_eq!(
            holds("params.n"),
            Err(format!("the condition evaluates to the number 3, {other}"))
        );
        assert_eq!(holds("params.none"), Err(format!("the condition evaluates to none, {other}")));
        assert!(holds("params.long").unwrap_err().len() < 200);
        assert_eq!(
            holds("params.list"),
            Err(format!("the condition evaluates to a sequence, {other}"))
        );
        assert_eq!(holds("params.gone"), Err("undefined value in params.gone".to_owned()));
        assert_eq!(holds("params.gone > 1"), Err("undefined value in params.gone".to_owned()));
        assert!(holds("params.n = 3").is_err() && holds("").is_err() && holds("1 2").is_err());
        assert!(holds("${{ true }} ${{ true }}").is_err());
    }

    #[test]
    fn success_fails_without_upstream_outcome() {
        let message = "success() and failure() are not available here: they test the dependencies of \
            a task";
        let error = evaluate_condition("success()", &Context::default()).unwrap_err();
        assert_eq!(error.to_string(), message);
        assert!(evaluate_condition("always()", &Context::default()).unwrap());
    }

    #[test]
    fn shell_quote_produces_one_word() {
        let quoted = rendered("${{ params.quote | shell_quote }}").unwrap();
        assert_eq!(quoted, r#"'it'\''s $(a) "test"'"#);
        assert_eq!(rendered("${{ params.list | shell_quote }}").unwrap(), r#"'["a","b"]'"#);
        assert_eq!(rendered("${{ params.n | shell_quote }}").unwrap(), "'3'");
        assert_eq!(rendered("${{ params.yes | shell_quote }}").unwrap(), "'true'");
        assert!(rendered("${{ params.none | shell_quote }}").is_err());
        assert!(rendered("${{ 'a\\0b' | shell_quote }}").is_err());
    }

    #[test]
    fn json_is_not_escaped_for_html() {
        assert_eq!(rendered("${{ {'a': '<&>'} | json }}").unwrap(), r#"{"a":"<&>"}"#);
        assert!(reason("${{ 'nope' | from_json }}").contains("JSON"));
    }
}
