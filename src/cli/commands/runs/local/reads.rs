//! Finds the tasks, parameters and variables on which the result of a task depends.

use std::collections::BTreeSet;

use quorate_expression::{is_template, references, references_of_condition};
use quorate_model::workflow::{Definition, TaskDefinition};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// Names such as `tasks.extract` and `params.day`. A bare `params` stands for all parameters.
#[derive(Debug, Default)]
pub(super) struct Reads(BTreeSet<String>);

impl Reads {
    pub(super) fn of_task(definition: &Definition, task: &TaskDefinition) -> Self {
        let mut reads = Self::default();
        reads.add_value(&serde_json::to_value((task, &definition.env)).unwrap_or_default());
        let arms = task.action.switch().into_iter().flat_map(|switch| &switch.arms);
        let mut tasks: Vec<u32> = task.inputs().iter().map(|input| input.task).collect();
        for condition in arms.map(|arm| &arm.when).chain(&task.when) {
            reads.add(condition, references_of_condition(condition).unwrap_or_default());
            if condition.contains("success()") || condition.contains("failure()") {
                tasks.extend(&task.needs);
            }
        }
        reads.0.extend(ids(definition, &tasks).iter().map(|id| format!("tasks.{id}")));
        // The templates of environments and sub-workflows are not part of the definition.
        if definition.environment.is_some() || task.environment.is_some() || *task.api_access {
            reads.0.extend(["params", "vars"].map(str::to_owned));
        } else if task.action.kind() == "workflow" {
            reads.0.insert("vars".to_owned());
        }
        reads
    }

    pub(super) fn of_template(text: &str) -> Self {
        let mut reads = Self::default();
        reads.add_value(&text.into());
        reads
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains(name) || name.split('.').next().is_some_and(|root| self.0.contains(root))
    }

    pub(super) fn has_task(&self, task: &TaskDefinition) -> bool {
        self.has(&format!("tasks.{}", task.id))
    }

    /// Returns the tasks that are read by name.
    pub(super) fn tasks(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|name| name.strip_prefix("tasks."))
    }

    pub(super) fn merged(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    fn add_value(&mut self, value: &Value) {
        match value {
            Value::String(text) if is_template(text) => {
                self.add(text, references(text).unwrap_or_default());
                // A definition holds the parameters of a task as JSON text.
                self.add_value(&serde_json::from_str(text).unwrap_or_default());
            }
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item)),
            Value::Object(fields) => fields.values().for_each(|field| self.add_value(field)),
            Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => {}
        }
    }

    fn add(&mut self, text: &str, paths: impl IntoIterator<Item = String>) {
        for path in paths {
            if path.contains('.') {
                self.0.insert(path.split('.').take(2).collect::<Vec<_>>().join("."));
                continue;
            }
            // The engine reports `tasks["my-task"]` as `tasks`.
            let opening = format!("{path}[");
            let subscripts = text.split(&opening).skip(1).map(|rest| {
                let (name, rest) = rest.strip_prefix(['"', '\''])?.split_once(['"', '\''])?;
                rest.starts_with(']').then(|| format!("{path}.{name}"))
            });
            let names = subscripts.collect::<Option<Vec<_>>>().filter(|names| !names.is_empty());
            self.0.extend(names.unwrap_or_else(|| vec![path]));
        }
    }
}

/// Returns the IDs of the tasks at these positions.
pub(super) fn ids<'d>(definition: &'d Definition, positions: &[u32]) -> Vec<&'d str> {
    positions.iter().map(|&at| definition.tasks[at as usize].id.as_str()).collect()
}

/// Describes the keys that decide the result of a task. Its position in the file does not count.
pub(super) fn recipe(definition: &Definition, task: &TaskDefinition) -> String {
    let names = |positions: &[u32]| BTreeSet::from_iter(ids(definition, positions));
    let action = match task.action.switch() {
        Some(switch) => {
            let conditions: Vec<_> = switch.arms.iter().map(|arm| &arm.when).collect();
            format!("{conditions:?} {:?}", switch.all_targets().map(names).collect::<Vec<_>>())
        }
        None => serde_json::to_string(&task.action).unwrap_or_default(),
    };
    let inputs = task.inputs().iter().map(|it| (names(&[it.task]), &it.path, &it.to));
    let place = task.workspace.as_deref().map(|it| (&it.workdir, &it.requirements, &it.path));
    let all = (
        (&definition.env, &definition.environment, &definition.timezone),
        (&task.env, &task.environment, &task.connections.0, &task.artifacts, place),
        (names(&task.needs), task.trigger_rule, &task.when, task.continue_on_failure),
        task.exit_codes.0,
        (&task.for_each.as_ref().map(|each| &each.items), inputs.collect::<Vec<_>>()),
    );
    let rules = definition.named_rules(task).and_then(|it| serde_json::to_string(&it).ok());
    action + &serde_json::to_string(&all).unwrap_or_default() + &rules.unwrap_or_default()
}

/// Returns a short hash that can be a file name.
pub(super) fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..16])
}
