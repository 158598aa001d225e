//! Carries the results of a run over to another version of its workflow. Tasks match by id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use crate::plan::reads::Reads;
use crate::types::id::{Json, Name};
use crate::types::run::{ArchivedRun, Run};
use crate::types::task::{Task, TaskEnd, TaskStatus};
use crate::types::workflow::{Action, Definition, TaskDefinition};

/// Returns `earlier` with the tasks of `definition`. A task is unfinished there if it is new, or
/// has changed so that its result no longer fits the graph. New code alone keeps a result valid.
#[must_use]
pub fn carry_over(earlier: &ArchivedRun, definition: &Arc<Definition>) -> ArchivedRun {
    let old = &earlier.definition;
    if definition.restates(old) {
        return ArchivedRun { definition: Arc::clone(definition), ..earlier.clone() };
    }
    let results = old.tasks.iter().zip(&earlier.run.tasks);
    let results: BTreeMap<_, _> =
        results.map(|found| (definition.own_id(&found.0.id), found)).collect();
    let (reads, reads_before) = (reads_beyond(definition, old), reads_beyond(old, definition));
    let read_before: BTreeSet<_> = reads_before.outputs().collect();
    let newly_read: Vec<_> = reads.outputs().filter(|it| !read_before.contains(it)).collect();
    let in_new = |positions: &[u32]| -> BTreeSet<&Name> {
        ids(old, positions).into_iter().map(|id| definition.own_id(id)).collect()
    };
    let task = |new: &TaskDefinition| {
        if new.disabled {
            return Task { status: TaskStatus::Ended(TaskEnd::Disabled), ..Task::waiting() };
        }
        let fits = |(spec, task): &&(&TaskDefinition, &Task)| {
            let outputs = || task.outputs.as_ref().map_or(Value::Null, Json::value);
            let mut keys = newly_read.iter().filter(|(id, _)| *id == new.id.as_str());
            keys.all(|(_, key)| outputs().get(*key).is_some())
                && ids(definition, &new.needs).is_subset(&in_new(&spec.needs))
                && has_same_role(spec, new, task)
                && in_new(&spec.rules().may_skip) == ids(definition, &new.rules().may_skip)
                && (task.end() == Some(TaskEnd::Succeeded)
                    || old.named_rules(spec) == definition.named_rules(new))
                && arms(old, spec) == arms(definition, new)
        };
        results.get(&new.id).filter(fits).map_or_else(Task::waiting, |(_, task)| (*task).clone())
    };
    let first = earlier.run.first.and_then(|at| old.tasks.get(at as usize));
    let first = first.and_then(|spec| u32::try_from(definition.position(spec.id.as_str())?).ok());
    let tasks = definition.tasks.iter().map(task).collect();
    let run = Arc::new(Run { tasks, first, ..Run::clone(&earlier.run) });
    ArchivedRun { id: earlier.id, run, definition: Arc::clone(definition) }
}

/// Whether later tasks can use the result of `old` in place of a result of `new`.
fn has_same_role(old: &TaskDefinition, new: &TaskDefinition, task: &Task) -> bool {
    let is_same_action = match (&old.action, &new.action) {
        (Action::Work { .. }, Action::Work { .. }) | (Action::Switch(_), Action::Switch(_)) => true,
        (Action::Workflow(old), Action::Workflow(new)) => {
            (&old.workflow, old.is_awaited) == (&new.workflow, new.is_awaited)
        }
        (Action::Wait(old), Action::Wait(new)) => old.condition == new.condition,
        (old, new) => old == new,
    };
    let has_same_rules = (&old.when, old.exit_codes, old.trigger_rule, old.continue_on_failure)
        == (&new.when, new.exit_codes, new.trigger_rule, new.continue_on_failure)
        && old.needs.len() == new.needs.len();
    is_same_action
        && (old.hook, old.disabled) == (new.hook, new.disabled)
        && old.conduct.has_journal == new.conduct.has_journal
        && old.for_each.is_some() == new.for_each.is_some()
        // An unfinished loop compares its items one by one when it resumes.
        && (items(old) == items(new) || task.end().is_some_and(TaskEnd::is_failure))
        && new.artifacts.iter().all(|path| old.artifacts.contains(path))
        && (task.end() == Some(TaskEnd::Succeeded) || has_same_rules)
}

fn items(task: &TaskDefinition) -> Option<&Json> {
    task.for_each.as_ref().map(|each| &each.items)
}

fn ids<'a>(definition: &'a Definition, positions: &[u32]) -> BTreeSet<&'a Name> {
    positions.iter().filter_map(|&at| Some(&definition.tasks.get(at as usize)?.id)).collect()
}

/// Returns the condition and the targets of each arm of a switch.
fn arms<'a>(
    definition: &'a Definition,
    task: &'a TaskDefinition,
) -> Vec<(&'a str, BTreeSet<&'a Name>)> {
    let Some(switch) = task.action.switch() else { return Vec::new() };
    let conditions = switch.arms.iter().map(|arm| arm.when.as_str()).chain([""]);
    conditions.zip(switch.all_targets().map(|targets| ids(definition, targets))).collect()
}

/// Returns what a version reads in its outputs, and in the tasks that `other` lacks or defines
/// differently.
fn reads_beyond(definition: &Definition, other: &Definition) -> Reads {
    let known: BTreeMap<_, _> = other.tasks.iter().map(|task| (&task.id, task)).collect();
    let differs = |task: &&TaskDefinition| {
        definition.env != other.env || known.get(&task.id).is_none_or(|found| found != task)
    };
    let tasks = definition.tasks.iter().filter(differs).map(|it| Reads::of_task(definition, it));
    let outputs = definition.outputs.values().map(|text| Reads::of_template(text));
    tasks.chain(outputs).fold(Reads::default(), Reads::merged)
}
