//! Finds the values that the author gave to the inputs of a template.

use std::collections::BTreeSet;

use quorate_model::workflow::{Definition, TaskDefinition};
use quorate_model::{Json, Name, SettingValue, Settings};
use serde_json::Value;

use crate::reference::{Reference, Root, references};

/// Returns the strings that some references of a task read if the caller overrides nothing: variables,
/// defaults, the parameters of schedules, `env` and `for_each` items.
pub(super) fn strings_behind(
    definition: &Definition,
    variables: &Settings,
    task: &TaskDefinition,
    read: BTreeSet<Reference>,
) -> Vec<String> {
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    let mut open = Vec::from_iter(read);
    while let Some(Reference { root, fields, .. }) = open.pop() {
        if !seen.insert((root.clone(), fields.clone())) {
            continue;
        }
        let mut values =
            if let Some(each) = task.for_each.as_ref().filter(|each| each.name.as_str() == root) {
                let items = each.items.value();
                let items = items.as_array().cloned().unwrap_or_else(|| vec![items.clone()]);
                items.iter().map(|item| select(item, &fields)).collect()
            } else {
                let named = values_of(definition, variables, &root, fields.first());
                let rest = fields.get(1..).unwrap_or_default();
                named.iter().map(|value| select(value, rest)).collect::<Vec<_>>()
            };
        while let Some(value) = values.pop() {
            match value {
                Value::String(text) => {
                    open.extend(references(&text));
                    found.push(text);
                }
                Value::Array(items) => values.extend(items),
                Value::Object(fields) => values.extend(fields.into_iter().map(|(_, one)| one)),
                Value::Null | Value::Bool(_) | Value::Number(_) => {}
            }
        }
    }
    found
}

/// Follows the fields as far as the value has them.
fn select(value: &Value, fields: &[String]) -> Value {
    fields.iter().fold(value, |value, field| value.get(field).unwrap_or(value)).clone()
}

/// Returns the values of `root.name`, or of all names.
fn values_of(
    definition: &Definition,
    variables: &Settings,
    root: &str,
    name: Option<&String>,
) -> Vec<Value> {
    let is_meant = |other: &str| name.is_none_or(|name| name == other);
    let meant = |(name, value): (&Name, &Json)| is_meant(name.local_str()).then(|| value.value());
    match Root::find(root) {
        Some(Root::Vars) => {
            let shared = definition.namespace.settings(variables).filter_map(|(name, one)| {
                let SettingValue::Variable(value) = &one.value else { return None };
                (!definition.vars.contains_key(name.local_str())).then_some((name, value))
            });
            definition.vars.iter().chain(shared).filter_map(meant).collect()
        }
        Some(Root::Params) => {
            let params = definition.params.iter();
            let defaults = params.filter_map(|(name, one)| Some((name, one.default.as_ref()?)));
            let scheduled = definition.schedules.iter().filter_map(|one| {
                let params = one.params.value();
                name.map_or(Some(&params), |name| params.get(name)).cloned()
            });
            defaults.filter_map(meant).chain(scheduled).collect()
        }
        Some(Root::Env) => {
            let env = definition.env.iter().filter(|(name, _)| is_meant(name));
            env.map(|(_, text)| Value::from(text.as_str())).collect()
        }
        Some(Root::Run | Root::Secrets | Root::Tasks | Root::Workflow) | None => Vec::new(),
    }
}
