//! Checks the result of a task's last statement, and turns it into outputs.

use quorate_expression::Context;
use quorate_model::plan::RESPONSE;
use quorate_model::{Name, OUTPUT_BYTES_MAX};
use quorate_runtime::protocol::sql::Facts;
use quorate_spec::sql::{DOLPHIN_FIELD, HAS_ROWS};
use serde_json::{Value, json};

use super::session::{StatementResult, too_many_rows};
use super::{Params, dolphin};
use quorate_runtime::task::expectation::{self, with_compared};
use quorate_runtime::task::{Failure, Outputs, evaluate, in_run_zone, log_line};

const ROWS: &str = "rows";

/// Checks the result and returns the outputs.
pub(super) fn judge(answer: &StatementResult, params: &Params) -> Result<Outputs, Failure> {
    let (expected, mut known) = (&params.response, in_run_zone(Context::default()));
    let texts = expected.outputs.iter().flat_map(|it| it.values()).chain(&expected.condition);
    // `${{ response }}` keeps its three fields, so the others exist only where they are named.
    let mentions = |field| texts.clone().any(|text| text.contains(&format!("{RESPONSE}.{field}")));
    if answer.dropped > 0
        && (mentions(DOLPHIN_FIELD) || texts.clone().any(|text| text.contains(ROWS)))
    {
        return Err(too_many_rows());
    }
    if expected.condition.is_some() || expected.outputs.is_some() {
        let (count, affected) = (answer.count(), answer.affected);
        let mut response = json!({ROWS: answer.rows, "count": count, "affected": affected});
        if mentions("columns") {
            response["columns"] = answer.columns.iter().map(|it| it.name.as_str()).collect();
        }
        if mentions(DOLPHIN_FIELD) {
            response[DOLPHIN_FIELD] = dolphin::texts(answer, params.timezone.as_deref()).into();
        }
        known.set(RESPONSE, &response);
    }
    if let Some(reason) = unmet(answer, params, &known)? {
        let is_poll = params.facts.is_poll;
        return Err(if is_poll { Failure::transient(reason) } else { Failure::permanent(reason) });
    }
    let outputs = with_compared(outputs(answer, params, &known)?, &expected.given, &known);
    let bytes = size(&outputs);
    if bytes > OUTPUT_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "the outputs are {bytes} bytes, over the limit of {OUTPUT_BYTES_MAX}; select \
             what you need from `response.rows` under `outputs`, or set `outputs: {{}}`"
        )));
    }
    Ok(outputs)
}

fn outputs(answer: &StatementResult, params: &Params, known: &Context) -> Result<Outputs, Failure> {
    let texts = params.response.outputs.as_ref();
    texts.map_or_else(|| Ok(default_outputs(answer, params.facts)), |it| evaluate(it, known))
}

/// Returns the reason if the result does not meet the task's condition.
fn unmet(
    answer: &StatementResult,
    params: &Params,
    known: &Context,
) -> Result<Option<String>, Failure> {
    let Some(condition) = &params.response.condition else { return Ok(None) };
    if let Some(zero) = lone_zero(answer) {
        if params.response.needs_value {
            return Ok(Some(format!("the query returned {zero}")));
        }
        if params.facts.is_poll && condition == HAS_ROWS {
            log_line(format_args!(
                "warning: the query returned {zero}, which counts as a row; to keep waiting, \
                 check the value in `expect`"
            ));
        }
    }
    let own = || outputs(answer, params, known).unwrap_or_default();
    let unmet = expectation::unmet((condition, &params.response.given), known, own)
        .map_err(|error| Failure::permanent(format!("{condition}: {error}")))?;
    Ok(unmet.map(|condition| format!("the query result does not meet the condition: {condition}")))
}

/// Returns the only value of a result, if it is zero, false or null.
fn lone_zero(answer: &StatementResult) -> Option<&Value> {
    let row = answer.rows.first().filter(|row| answer.count() == 1 && row.len() == 1)?;
    row.values().next().filter(|value| match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        // A decimal with many digits is a string.
        Value::String(text) => text.trim_end_matches('0') == "0.",
        Value::Array(_) | Value::Object(_) => false,
    })
}

/// Returns `rows`, and the columns of a single row.
fn default_outputs(answer: &StatementResult, facts: Facts) -> Outputs {
    let single = answer.rows.first().filter(|_| answer.count() == 1);
    let mut outputs = single.map(columns).unwrap_or_default();
    if outputs.contains_key(ROWS) {
        log_line("warning: the column `rows` hides the list of rows; give the column another name");
        return outputs;
    }
    outputs.insert(ROWS.to_owned(), json!(answer.rows));
    let limit = facts.share_bytes.map_or(OUTPUT_BYTES_MAX, |share| share.min(OUTPUT_BYTES_MAX));
    // A part of the list would pass for the whole, while a missing list fails the task that uses it.
    if (single.is_some() || facts.is_poll) && size(&outputs) > limit {
        outputs.remove(ROWS);
        log_line(format_args!(
            "warning: the output `rows` is left out, because the outputs would exceed {limit} \
             bytes; select what you need under `outputs`"
        ));
    }
    outputs
}

fn size(outputs: &Outputs) -> usize {
    json!(outputs).to_string().len()
}

/// Returns the columns whose names are valid output names.
fn columns(row: &Outputs) -> Outputs {
    let mut columns = row.clone();
    columns.retain(|column, _| {
        let is_name = column.parse::<Name>().is_ok();
        if !is_name {
            log_line(format_args!(
                "column {column:?} is only in `rows`, because it is not a valid output name; add \
                 an alias such as `as total`"
            ));
        }
        is_name
    });
    columns
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;

    use super::*;

    fn judged(rows: &Value, expected: Value) -> Result<Value, String> {
        let rows = rows.as_array().unwrap().iter().map(|row| row.as_object().unwrap().clone());
        let answer = StatementResult { rows: rows.collect(), ..StatementResult::of_changes(3) };
        let mut params = Params::deserialize(json!({"connection": ""})).unwrap();
        params.response = serde_json::from_value(expected).unwrap();
        judge(&answer, &params).map(Value::from).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn outputs_the_rows_and_the_columns_of_a_single_row() {
        let none = || json!({});
        let one = json!([{"n": 1, "count(*)": 2}]);
        assert_eq!(judged(&one, none()), Ok(json!({"n": 1, "rows": one})));
        assert_eq!(judged(&json!([{"rows": 7}]), none()), Ok(json!({"rows": 7})));
        assert_eq!(judged(&json!([]), none()), Ok(json!({"rows": []})));
        let two = json!([{"n": 1}, {"n": 2}]);
        assert_eq!(judged(&two, none()), Ok(json!({"rows": two})));
        let outputs = json!({"outputs": {"sum": "${{ response.rows[1].n + response.affected }}"}});
        assert_eq!(judged(&two, outputs), Ok(json!({"sum": 5})));
        assert_eq!(judged(&two, json!({"outputs": {}})), Ok(json!({})));
    }

    #[test]
    fn rejects_a_failed_condition_and_oversized_outputs() {
        let row = json!([{"late": 2}]);
        let expected = json!({"condition": "response.rows[0].late == 0"});
        assert!(judged(&row, expected).unwrap_err().contains("rows[0].late == 0"));
        let overhead = r#"{"t":""}"#.len();
        let of = |length| judged(&json!([{"t": "x".repeat(length)}]), json!({}));
        assert!(of(OUTPUT_BYTES_MAX - overhead).is_ok());
        assert!(of(OUTPUT_BYTES_MAX - overhead + 1).unwrap_err().contains("outputs: {}"));
    }
}
