//! Shows the values that a condition read.

use serde_json::Value;

use crate::syntax::{Kind, Node, Tree};
use crate::{Context, evaluate};

/// The most values shown for one condition.
const VALUES_MAX: usize = 8;

/// The longest value that is shown, in bytes of JSON.
const VALUE_BYTES_MAX: usize = 200;

/// Returns a condition on one line, with the values that it reads below the variable `root`:
/// `response.count > 0 (response.count is 0)`.
#[must_use]
pub fn with_values(condition: &str, root: &str, context: &Context) -> String {
    with_values_of(condition, &[root], context)
}

/// Like [`with_values`], for several variables.
#[must_use]
pub fn with_values_of(condition: &str, roots: &[&str], context: &Context) -> String {
    let tree = Tree::of_condition(condition).unwrap_or_default();
    let (mut open, mut paths) = (Vec::from_iter(tree.roots()), Vec::new());
    while let Some(node) = open.pop().filter(|_| paths.len() < VALUES_MAX) {
        match lookup(node, roots) {
            Some(path) => paths.extend((!paths.contains(&path)).then_some(path)),
            None => open.extend(node.operands.iter().rev()),
        }
    }
    let describe = |path: &&str| match evaluate(&format!("${{{{ {path} }}}}"), context) {
        Ok(value) => format!("{path} is {}", shown(&value)),
        Err(_) => format!("{path} is undefined"),
    };
    let values: Vec<String> = paths.iter().map(describe).collect();
    let condition = condition.trim().replace('\n', " ");
    if values.is_empty() { condition } else { format!("{condition} ({})", values.join(", ")) }
}

/// The text of an expression that only looks up a value below one of the roots.
fn lookup<'t>(node: &Node<'t>, roots: &[&str]) -> Option<&'t str> {
    match (&node.kind, &node.operands[..]) {
        (Kind::Path(path), _) => roots.contains(&&*path.names[0]).then_some(path.text),
        (Kind::Item(text), [container, key]) if key.paths().all(|it| it.names.len() == 1) => {
            lookup(container, roots).and(Some(text))
        }
        _ => None,
    }
}

/// A long value is described instead of cut, because half of a secret would not be masked.
fn shown(value: &Value) -> String {
    let text = value.to_string();
    match value {
        _ if text.len() <= VALUE_BYTES_MAX => text,
        Value::Array(items) => format!("a list of length {}", items.len()),
        Value::Object(fields) => format!("a map of size {}", fields.len()),
        Value::String(text) => format!("a string of {} bytes", text.len()),
        Value::Null | Value::Bool(_) | Value::Number(_) => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_value_is_shown_once_and_long_ones_are_described() {
        let mut context = Context::default();
        context.set("r", &json!({"rows": [{"a b": "x", "r": null}], "all": vec![1; 500]}));
        for (condition, values) in [
            ("r.rows[-1]['a b'] == 'r.all'", "r.rows[-1]['a b'] is \"x\""),
            ("(r.rows)[0] . r", "(r.rows)[0] . r is null"),
            ("${{ r.rows[0].r or r.rows[0].r }}", "r.rows[0].r is null"),
            (
                "r.no is defined or r.all | length < 2",
                "r.no is undefined, r.all is a list of length 500",
            ),
        ] {
            assert_eq!(with_values(condition, "r", &context), format!("{condition} ({values})"));
        }
    }
}
