//! Tells which values a workflow file determines by itself. A variable or an output has no type, and
//! gains none by passing through `env` or a loop. A number loses its type in `env`, but that does
//! not make it declared text.

use std::sync::Arc;

use quorate_expression::{Lookup, is_one_expression};
use serde_json::Value;

use super::reads::Reads;
use crate::types::workflow::{Definition, ParamKind};

/// The lookup for `Context::set_declarations`.
#[derive(Debug)]
pub struct Declarations(pub Arc<Definition>);

impl Declarations {
    fn has_only_declared(&self, reads: &Reads) -> bool {
        let is_inside = |reads: &Reads| !reads.has_any("vars") && !reads.has_any("tasks");
        let mut env = self.0.env.iter().filter(|(name, _)| reads.has("env", name));
        is_inside(reads)
            && env.all(|(_, text)| self.is_text(text) && is_inside(&Reads::of_template(text)))
    }

    /// Whether a value under `env` was text before it was stored or rendered. A stored definition
    /// does not tell `9` from `"9"`.
    fn is_text(&self, value: &str) -> bool {
        if !is_one_expression(value) {
            return serde_json::from_str::<Value>(value).is_err();
        }
        let reads = Reads::of_template(value);
        let mut params =
            self.0.params.iter().filter(|(name, _)| reads.has("params", name.as_str()));
        params.all(|(_, it)| {
            matches!(it.kind, ParamKind::String | ParamKind::Date | ParamKind::Datetime)
        })
    }
}

impl Lookup for Declarations {
    fn get(&self, key: &str) -> Option<Value> {
        let reads = match key.split_once('.')? {
            ("env", name) => {
                Reads::of_template(self.0.env.get(name).filter(|it| self.is_text(it))?)
            }
            (_, id) => {
                let task = self.0.tasks.iter().find(|task| task.id.as_str() == id)?;
                Reads::of_value(&task.for_each.as_ref()?.items.value())
            }
        };
        self.has_only_declared(&reads).then_some(Value::Bool(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::workflow::{Param, Rules};

    #[test]
    fn number_that_passes_through_env_is_no_declared_text() {
        let param = |kind| Param {
            kind,
            default: None,
            rules: Rules::default(),
            description: String::new(),
        };
        let params = [("rows", ParamKind::Int), ("shard", ParamKind::String)];
        let params = params.map(|(name, kind)| (name.parse().unwrap(), param(kind)));
        let is_declared = |value: &str| {
            let env = [("V".to_owned(), value.to_owned())].into();
            let definition =
                Definition { env, params: params.clone().into(), ..Definition::default() };
            Declarations(Arc::new(definition)).get("env.V").is_some()
        };
        for text in ["007", "9:30", "${{ params.shard }}", "${{ ds[:4] }}", "0${{ params.rows }}"] {
            assert!(is_declared(text), "{text}");
        }
        for other in ["9", "1.5", "false", "${{ params.rows }}", "${{ vars.shard }}"] {
            assert!(!is_declared(other), "{other}");
        }
    }
}
