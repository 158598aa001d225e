//! Evaluates `expect` on a response, with the values that the leader has sent along.

use std::cell::LazyCell;
use std::sync::Arc;

use quorate_expression::{Context, ExpressionError, evaluate, evaluate_condition, with_values_of};
use quorate_model::plan::expectation::{BASELINES, EARLIER, Given, LAST, USUAL};
use quorate_model::plan::{RESPONSE, Reads, TextParams};
use serde_json::{Value, json};

use super::{Outputs, log_line};

/// Returns the condition with the values that it has read, unless it holds. `known` has the
/// response, and `outputs` computes the task's outputs from it.
///
/// A value that no earlier date has is undefined, so that the condition can test for it. If the
/// condition does not, it passes if an equal, a smaller or a larger value would let it. Otherwise
/// no date could become the first.
pub fn unmet(
    (condition, given): (&str, &Given),
    known: &Context,
    outputs: impl FnOnce() -> Outputs,
) -> Result<Option<String>, ExpressionError> {
    let outputs = LazyCell::new(outputs);
    let reads = Reads::of_condition(condition);
    for name in given.earlier.keys().filter(|name| reads.has(RESPONSE, name)) {
        if outputs.get(name).zip(count(name, known)).is_some_and(|(own, other)| *own != other) {
            let reason = format!(
                "the task's output `{name}` is not `{RESPONSE}.{name}`, so they cannot be compared; \
                 for a column, write `{RESPONSE}.rows[0].{name}`"
            );
            return Err(ExpressionError::Failed { reason });
        }
    }
    let mut context = with_given(known, given, &Outputs::new());
    let mut holds = evaluate_condition(condition, &context);
    let lacking = given.earlier.iter().filter(|(_, values)| values.is_empty());
    let lacking: Vec<&str> = lacking.map(|(name, _)| name.as_str()).collect();
    if holds.is_err() && !lacking.is_empty() {
        log_line(format_args!(
            "note: no earlier date has `{}`, so `expect` cannot compare it yet",
            lacking.join("` or `")
        ));
        let own = with_compared(outputs.clone(), given, known);
        let passes = |sign: f64| {
            let other = own.iter().map(|(name, it)| (name.clone(), moved(it, sign))).collect();
            evaluate_condition(condition, &with_given(known, given, &other)) == Ok(true)
        };
        context = with_given(known, given, &own);
        holds = evaluate_condition(condition, &context).map(|it| it || passes(-1.0) || passes(1.0));
    }
    let roots = given.values.keys().map(String::as_str).chain(BASELINES).chain([RESPONSE]);
    Ok((!holds?).then(|| with_values_of(condition, &roots.collect::<Vec<_>>(), &context)))
}

/// Adds the counts of the response that `expect` compares, so that later dates find them.
pub fn with_compared(mut outputs: Outputs, given: &Given, known: &Context) -> Outputs {
    for name in given.earlier.keys() {
        if !outputs.contains_key(name) {
            outputs.extend(count(name, known).map(|it| (name.clone(), it)));
        }
    }
    outputs
}

fn count(name: &str, known: &Context) -> Option<Value> {
    let field = evaluate(&format!("${{{{ {RESPONSE}[{}] }}}}", json!(name)), known);
    field.ok().filter(Value::is_number)
}

/// Returns a smaller or a larger value. A string may be a date or a long decimal.
fn moved(value: &Value, sign: f64) -> Value {
    match value.as_f64().or_else(|| value.as_str()?.parse().ok()) {
        Some(number) => json!(number + sign * (number.abs() + 1.0)),
        // Both are leap years.
        None => match value.as_str().and_then(|text| text.get(4..)) {
            Some(rest) => json!(format!("{}{rest}", if sign < 0.0 { 1972 } else { 2400 })),
            None => value.clone(),
        },
    }
}

fn with_given(known: &Context, given: &Given, own: &Outputs) -> Context {
    let types = Arc::new(TextParams(given.texts.clone()));
    let mut context = known.clone().in_zone(given.timezone.as_deref()).with_types(types);
    let (mut usual, mut last, mut all) = (Outputs::new(), Outputs::new(), Outputs::new());
    for (name, earlier) in &given.earlier {
        let stand_in = own.get(name).filter(|_| earlier.is_empty());
        let values = stand_in.map_or(earlier.as_slice(), std::slice::from_ref);
        usual.extend(median(values).map(|it| (name.clone(), it)));
        last.extend(values.first().map(|it| (name.clone(), it.clone())));
        all.insert(name.clone(), values.into());
    }
    context.set(USUAL, &usual.into());
    context.set(LAST, &last.into());
    context.set(EARLIER, &all.into());
    for (name, value) in &given.values {
        context.set(name.clone(), value);
    }
    context
}

/// Returns the median of the numbers. A decimal with many digits is a string.
fn median(values: &[Value]) -> Option<Value> {
    let number = |value: &Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
    let mut sorted: Vec<_> = values.iter().filter_map(|it| Some((number(it)?, it))).collect();
    sorted.sort_by(|one, other| one.0.total_cmp(&other.0));
    let (lower, upper) = (sorted.get(sorted.len().checked_sub(1)? / 2)?, sorted[sorted.len() / 2]);
    Some(if lower.1 == upper.1 { upper.1.clone() } else { json!(lower.0.midpoint(upper.0)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(condition: &str, count: u64, earlier: &Value) -> Option<String> {
        let given = serde_json::from_value(json!({"earlier": {"count": earlier}})).unwrap();
        let mut known = Context::default();
        known.set(RESPONSE, &json!({"count": count}));
        unmet((condition, &given), &known, Outputs::new).unwrap()
    }

    #[test]
    fn one_outlier_does_not_move_the_usual_value() {
        let half = "response.count >= usual.count / 2";
        assert_eq!(judged(half, 50, &json!([9000, 100, 90])), None);
        let values = "(response.count is 47, usual.count is 95.0)";
        assert_eq!(judged(half, 47, &json!([9000, 100, 90, 1])), Some(format!("{half} {values}")));
    }

    #[test]
    fn column_named_count_is_not_compared_with_the_number_of_rows() {
        let given = serde_json::from_value(json!({"earlier": {"count": [10]}})).unwrap();
        let mut known = Context::default();
        known.set(RESPONSE, &json!({"count": 1}));
        let outputs = || Outputs::from_iter([("count".to_owned(), json!(500))]);
        let error = unmet(("response.count <= usual.count", &given), &known, outputs).unwrap_err();
        assert!(error.to_string().contains("`response.rows[0].count`"), "{error}");
    }

    #[test]
    fn the_first_date_can_be_later_than_the_one_before() {
        let given = serde_json::from_value(json!({"earlier": {"day": []}})).unwrap();
        let (mut known, row) = (Context::default(), json!({"day": "2026-12-01"}));
        known.set(RESPONSE, &json!({"rows": [row]}));
        let outputs = || row.as_object().unwrap().clone();
        let condition = "response.rows[0].day > previous.day";
        assert_eq!(unmet((condition, &given), &known, outputs), Ok(None));
    }

    #[test]
    fn the_first_date_passes_comparisons_but_not_other_checks() {
        for (condition, holds) in [
            ("response.count >= usual.count / 2 and response.count <= previous.count * 2", true),
            ("response.count == previous.count", true),
            ("response.count > previous.count", true),
            ("response.count < previous.count", true),
            ("response.count >= earlier.count | min", true),
            ("response.count > previous.count | default(0)", true),
            ("response.count >= usual.count | default(10)", false),
            ("response.count >= usual.count / 2 and response.count > 5", false),
            ("earlier.count | length == 0", true),
        ] {
            assert_eq!(judged(condition, 5, &json!([])).is_none(), holds, "{condition}");
        }
    }
}
