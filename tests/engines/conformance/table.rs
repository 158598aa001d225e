//! The values that every task kind and template must deliver.

use serde_json::{Value, json};

/// A value. Its name is valid as a task id, a variable and a bind parameter.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) name: &'static str,
    pub(super) value: Value,
}

impl Sample {
    /// The expression that gives the value in a [`workflow`].
    pub(super) fn expression(&self) -> String {
        format!("${{{{ (params.table | from_json).{} }}}}", self.name)
    }

    /// The value in a place that holds only text, such as an argument.
    pub(super) fn text(&self) -> String {
        match &self.value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            Value::Number(number) if number.is_f64() => number.as_f64().unwrap().to_string(),
            Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                self.value.to_string()
            }
        }
    }
}

pub(super) fn samples() -> Vec<Sample> {
    let rows = [
        ("nothing", json!(null)),
        ("bool_false", json!(false)),
        ("bool_true", json!(true)),
        ("zero", json!(0)),
        ("negative", json!(-5)),
        ("two_to_63", json!(1_u64 << 63)),
        ("fraction", json!(19.99)),
        ("tiny", json!(0.000_000_1)),
        ("long_decimal", json!("12345678901234567890.10")),
        ("leading_zeros", json!("007")),
        ("text_false", json!("false")),
        ("empty_text", json!("")),
        ("padded", json!(" a  b ")),
        ("quotes", json!("it's \"so\" `x`")),
        ("quoted", json!("\"a\"")),
        ("comma", json!("eu,us")),
        ("equals", json!("day=1/hour=2")),
        ("separators", json!("a;b|c&d:e#f?g%20+h")),
        ("dollars", json!("$HOME $(HOME) $$ * {{ 1 }}")),
        ("backslashes", json!("C:\\new\\1\\")),
        ("newlines", json!("a\n\tb\r\nc\n")),
        ("chinese", json!("华东区😀")),
        ("list", json!(["eu", "a,b", "007"])),
        ("empty_list", json!([])),
        ("map", json!({"a": [1, false, null], "b": "007"})),
    ];
    rows.into_iter().map(|(name, value)| Sample { name, value }).collect()
}

/// Returns a workflow whose tasks can use [`Sample::expression`].
pub(super) fn workflow(tasks: &[Value]) -> Value {
    let table: Value = samples().into_iter().map(|it| (it.name, it.value)).collect();
    let params = json!({"table": {"type": "string", "default": table.to_string()}});
    json!({"name": "conformance", "params": params, "tasks": tasks})
}
