//! Finds the tasks, parameters and variables to which the templates of a task refer.

use std::collections::BTreeSet;

use quorate_expression::is_template;
use quorate_expression::syntax::{Path, Tree};
use serde_json::Value;

use crate::types::workflow::{Action, Definition, TaskDefinition};

/// Paths such as `params.day` and `tasks.extract.outputs.rows`. A bare `params` stands for all
/// parameters. A malformed template reads nothing.
#[derive(Clone, Debug, Default)]
pub struct Reads(BTreeSet<Vec<String>>);

impl Reads {
    /// Returns what a task reads. A stored environment may read any parameter or variable.
    #[must_use]
    pub fn of_task(definition: &Definition, task: &TaskDefinition) -> Self {
        let mut reads = Self::without_environments(definition, task);
        if definition.environment.is_some() || task.environment.is_some() {
            reads.add_all(&["params", "vars"]);
        } else if matches!(task.action, Action::Workflow(_)) {
            reads.add_all(&["vars"]);
        }
        reads
    }

    /// Returns what the templates in the definition read for a task.
    pub(super) fn without_environments(definition: &Definition, task: &TaskDefinition) -> Self {
        let mut reads = Self::default();
        reads.add_value(&serde_json::to_value(task).unwrap_or_default());
        let has_process = matches!(task.action, Action::Work { .. }) || task.poll.is_some();
        let mut tasks: Vec<u32> = task.inputs().iter().map(|input| input.task).collect();
        let arms = task.action.switch().into_iter().flat_map(|switch| &switch.arms);
        for condition in arms.map(|arm| &arm.when).chain(&task.when) {
            let tree = Tree::of_condition(condition).unwrap_or_default();
            reads = reads.merged(Self::of_paths(tree.paths()));
            if tree.calls(&["success", "failure"]) {
                tasks.extend(&task.needs);
            }
        }
        for condition in super::expectation::wide_expectations(&task.action) {
            reads = reads.merged(Self::of_condition(&condition));
        }
        if has_process || reads.0.iter().any(|path| path[0] == "env") {
            let texts = definition.env.values().chain(&definition.environment);
            texts.for_each(|text| reads.add_template(text));
        }
        let ids = tasks.iter().filter_map(|&at| definition.tasks.get(at as usize));
        reads.0.extend(ids.map(|it| vec!["tasks".to_owned(), it.id.to_string()]));
        // A task with a token can ask the API for any value of its run.
        if *task.api_access {
            reads.add_all(&["params", "vars"]);
        }
        reads
    }

    /// Returns what one template reads.
    #[must_use]
    pub fn of_template(text: &str) -> Self {
        let mut reads = Self::default();
        reads.add_template(text);
        reads
    }

    /// Like [`of_template`](Self::of_template), for a condition.
    #[must_use]
    pub fn of_condition(text: &str) -> Self {
        Self::of_paths(Tree::of_condition(text).unwrap_or_default().paths())
    }

    pub(super) fn of_paths<'p>(paths: impl Iterator<Item = &'p Path<'p>>) -> Self {
        Self(paths.map(|path| path.names.clone()).collect())
    }

    /// Returns what the templates in a tree read.
    pub(super) fn of_value(value: &Value) -> Self {
        let mut reads = Self::default();
        reads.add_value(value);
        reads
    }

    /// Whether `root.name` is read, by its name or through all of `root`.
    #[must_use]
    pub fn has(&self, root: &str, name: &str) -> bool {
        self.under(root).any(|path| path.first().is_none_or(|first| first == name))
    }

    /// Whether the logical date or the data interval is read.
    #[must_use]
    pub fn has_date(&self) -> bool {
        let words = ["ds", "ds_nodash", "data_interval_start", "data_interval_end"];
        self.names("run").any(|it| matches!(it, "logical_time" | "data_interval"))
            || self.paths().any(|path| words.contains(&path[0].as_str()))
    }

    /// Whether the result of a task is read.
    #[must_use]
    pub fn has_task(&self, task: &TaskDefinition) -> bool {
        self.has("tasks", task.id.as_str())
    }

    /// Returns the names that are read from `root`.
    pub fn names<'a>(&'a self, root: &'a str) -> impl Iterator<Item = &'a str> {
        self.under(root).filter_map(|path| Some(path.first()?.as_str()))
    }

    /// Returns the task and the key of each output that is read by its name.
    pub(super) fn outputs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.under("tasks").filter_map(|path| match path {
            [task, field, key, ..] if field == "outputs" => Some((task.as_str(), key.as_str())),
            _ => None,
        })
    }

    /// Returns every path. A path comes before those that continue it.
    pub(super) fn paths(&self) -> impl Iterator<Item = &[String]> {
        self.0.iter().map(Vec::as_slice)
    }

    /// Combines two sets.
    #[must_use]
    pub fn merged(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Whether the start of the data interval is read, alone or with its end.
    pub(super) fn has_interval_start(&self) -> bool {
        let is_start = |path: &[String]| match path {
            [field] => field == "data_interval",
            [field, part, ..] => field == "data_interval" && part == "start",
            [] => false,
        };
        self.has_any("data_interval_start") || self.under("run").any(is_start)
    }

    pub(super) fn has_any(&self, root: &str) -> bool {
        self.under(root).next().is_some()
    }

    fn under<'a>(&'a self, root: &'a str) -> impl Iterator<Item = &'a [String]> {
        let from = self.0.range(vec![root.to_owned()]..);
        from.take_while(move |path| path[0] == root).map(|path| &path[1..])
    }

    fn add_all(&mut self, roots: &[&str]) {
        self.0.extend(roots.iter().map(|&root| vec![root.to_owned()]));
    }

    fn add_value(&mut self, value: &Value) {
        match value {
            // A definition holds the parameters of a task as JSON text.
            Value::String(text) if is_template(text) => match serde_json::from_str(text) {
                Ok(inner) => self.add_value(&inner),
                Err(_) => self.add_template(text),
            },
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item)),
            Value::Object(fields) => fields.values().for_each(|field| self.add_value(field)),
            Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => {}
        }
    }

    pub(super) fn add_template(&mut self, text: &str) {
        self.0.extend(Self::of_paths(Tree::of_template(text).unwrap_or_default().paths()).0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expressions_count() {
        let reads = Reads::of_template("echo params.a tasks[b] ${{ params.ab }} ${{ 'params.c' }}");
        assert_eq!(Vec::from_iter(reads.names("params")), ["ab"]);
        assert!(!reads.has("params", "a") && !reads.has("tasks", "b"));
    }

    #[test]
    fn literal_subscript_names_one_value() {
        let reads = Reads::of_template("${{ tasks[ 'a.b' ].outputs['n'] }} ${{ params['x'] }}");
        assert_eq!(Vec::from_iter(reads.outputs()), [("a.b", "n")]);
        assert!(reads.has("params", "x") && !reads.has("params", "y") && !reads.has("tasks", "c"));
    }

    #[test]
    fn any_other_use_reads_all_values() {
        for text in [
            "${{ params | json }}",
            "${{ params[item] }}",
            "${{ params['a'] ~ params[item] }}",
            "${% set params = params %}${{ params.a }}",
            "${% set all = params %}${{ all.a }}",
            "${% for name in params %}${{ name }}${% endfor %}",
        ] {
            assert!(Reads::of_template(text).has("params", "other"), "{text}");
        }
    }
}
