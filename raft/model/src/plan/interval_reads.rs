//! Finds the reads of a run's data interval that are certain to happen.
//!
//! Only the start counts, because the end is the logical date. A read behind a condition or with a
//! default is the author's way to handle a run without an interval.

use quorate_expression::syntax::{Kind, Node, Tree};
use serde_json::Value;

use super::Reads;
use crate::types::reuse::ReusedTasks;
use crate::types::workflow::{Action, Definition, TaskDefinition, TriggerRule};

/// Every Python task gets this variable, whether or not its code reads it.
const PYTHON_VARIABLE: &str = "RUN_INTERVAL_START";

/// Whether a template may read the start of the data interval.
#[must_use]
pub fn mentions_interval(text: &str) -> bool {
    text.contains("data_interval") && Reads::of_template(text).has_interval_start()
}

/// Whether a template reads the start of the data interval whenever it is evaluated.
#[must_use]
pub fn needs_interval(text: &str) -> bool {
    let is_guard =
        |node: &Node<'_>| matches!(node.kind, Kind::If | Kind::Logic) || node.allows_undefined();
    let is_certain = |tree: Tree<'_>| {
        let plain = tree.roots().filter(|root| !root.nodes().any(is_guard));
        !tree.has_statements && Reads::of_paths(plain.flat_map(Node::paths)).has_interval_start()
    };
    text.contains("data_interval") && Tree::of_template(text).is_ok_and(is_certain)
}

fn is_needed_in(value: &Value) -> bool {
    match value {
        Value::String(text) => needs_interval(text),
        Value::Array(items) => items.iter().any(is_needed_in),
        Value::Object(fields) => fields.values().any(is_needed_in),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

fn task_needs_interval(definition: &Definition, task: &TaskDefinition) -> bool {
    let mut own = task.env.iter().filter(|(name, _)| *name != PYTHON_VARIABLE);
    let mut shared = definition.env.iter().filter(|(name, _)| !task.env.contains_key(*name));
    own.any(|(_, text)| needs_interval(text))
        || match &task.action {
            Action::Work { params, .. } => {
                shared.any(|(_, text)| needs_interval(text))
                    || params.as_str().contains("data_interval") && is_needed_in(&params.value())
            }
            Action::Workflow(call) => is_needed_in(&call.params.value()),
            Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Wait(_) => false,
        }
}

/// Returns a task that a run with this head start executes, and that reads the data interval. With
/// `is_certain`, no condition may stand before the task.
#[must_use]
pub fn interval_reader<'a>(
    definition: &'a Definition,
    head_start: &ReusedTasks,
    is_certain: bool,
) -> Option<&'a TaskDefinition> {
    let tasks = &definition.tasks;
    let may_not_run = |at: u32| {
        let (mut open, mut seen) = (vec![at], vec![false; tasks.len()]);
        while let Some(next) = open.pop() {
            let task = &tasks[next as usize];
            if std::mem::replace(&mut seen[next as usize], true) {
                continue;
            }
            let decides = task.action.switch().is_some() || task.exit_codes.skip.is_some();
            let is_usual = task.trigger_rule == TriggerRule::default() && task.hook.is_none();
            if task.when.is_some() || !is_usual || decides && next != at {
                return true;
            }
            open.extend(&task.needs);
        }
        false
    };
    let mut all = (0..).zip(tasks).filter(|(_, task)| !task.disabled);
    let found = all.find(|&(at, task)| {
        task_needs_interval(definition, task)
            && head_start.ended.iter().all(|kept| kept.task != at)
            && !(is_certain && may_not_run(at))
    });
    found.map(|(_, task)| task)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unguarded_read_of_the_start_needs_an_interval() {
        for (text, expected) in [
            ("${{ data_interval_start }}", true),
            ("a ${{ ds if x else y }} ${{ run.data_interval.start | date }}", true),
            ("${{ run['data_interval']['start'] }}", true),
            ("${{ run.data_interval | json }}", true),
            ("${{ data_interval_start ~ params.default }}", true),
            ("${{ run.data_interval['end'] }} ${{# ${{ data_interval_start }} #}}", false),
            ("${{ run.data_interval.end }} ${{ data_interval_end }}", false),
            ("data_interval_start ${{ 'data_interval_start' }}", false),
            ("${{ data_interval_start | default(ds) }}", false),
            ("${% if params.full %}${{ data_interval_start }}${% endif %}", false),
        ] {
            assert_eq!(needs_interval(text), expected, "{text}");
        }
    }
}
