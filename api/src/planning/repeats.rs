//! Lists or keeps the successes that a rerun would repeat outside the selected tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::{Context, evaluate, is_template, parse_json, with_task_fuel};
use quorate_model::command::StartRun;
use quorate_model::plan::{self, RerunScope};
use quorate_model::workflow::{Action, Definition, Graph};
use quorate_model::{ArchivedRun, ReusedTasks, SettingKind, TaskEnd};
use quorate_spec::Warning;
use quorate_spec::safeguard::Analysis;
use quorate_wire::error::{Code, ValidationIssue};
use serde_json::Value;

use super::calls::{self, has_success};
use super::outdated::Outdated;
use super::safeguard::Safeguard;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The most tasks that get a warning of their own. One more warning names the rest.
const EXPLAINED_MAX: usize = 10;

/// A finished run, and the part of it that the user has selected.
pub(super) struct Repeats<'a> {
    pub(super) original: &'a ArchivedRun,
    /// The same run, with the tasks of the version that the rerun executes.
    pub(super) earlier: &'a ArchivedRun,
    pub(super) scope: RerunScope,
    pub(super) outdated: &'a Outdated,
}

impl Repeats<'_> {
    /// Adds every success that can be kept to the results of a rerun.
    pub(super) fn keep(&self, safeguard: Safeguard<'_>, kept: &mut ReusedTasks) {
        let ArchivedRun { run, definition, .. } = self.earlier;
        let is_admin = safeguard.caller.is_admin_of(&run.workflow);
        let guard = safeguard.guard();
        let gates = if is_admin { Vec::new() } else { Analysis::new(&guard).gates(definition) };
        let mut unchanged: BTreeSet<u32> = kept.ended.iter().map(|it| it.task).collect();
        unchanged.retain(|at| !self.outdated.causes.contains_key(at));
        plan::keep_results(kept, self.earlier, self.scope, &gates);
        kept.ended.retain_mut(|task| {
            let resumes = std::mem::take(&mut task.keeps_results.0);
            let Action::Workflow(call) = &definition.tasks[task.task as usize].action else {
                return true;
            };
            // An approval in the sub-workflow covers only its old version and parameters.
            let may_keep =
                call.workflow.is_in(&definition.namespace) && !gates.contains(&task.task);
            task.keeps_results.0 = resumes && may_keep;
            !resumes || may_keep || unchanged.contains(&task.task)
        });
    }

    /// Warns about each success that `start` repeats.
    pub(super) fn list(
        &self,
        app: &AppState,
        start: &StartRun,
    ) -> Result<Vec<ValidationIssue>, ApiError> {
        let (definition, kept) = (&*self.earlier.definition, &start.head_start);
        let causes = self.causes(kept);
        let (mut messages, mut others) = (Vec::new(), Vec::new());
        let mut again = BTreeSet::from_iter(plan::unselected_work(definition, kept, self.scope));
        again.extend(self.outdated.causes.keys().filter(|at| causes.contains_key(at)));
        for at in again {
            let id = definition.tasks[at as usize].id.as_str();
            let Some(old) = self.original.definition.position(id) else { continue };
            if !has_success(app, &self.original.run.tasks[old])? {
                continue;
            }
            let cause = match causes.get(&at) {
                Some(cause) => cause,
                None if self.earlier.run.tasks[at as usize].end().is_none() => {
                    "its result does not fit the new version"
                }
                None => "an upstream task runs again",
            };
            if messages.len() < EXPLAINED_MAX {
                messages.push(format!("task {id} runs again in full, because {cause}"));
            } else {
                others.push(id);
            }
        }
        if !others.is_empty() {
            messages.push(format!("these successful tasks also run again: {}", others.join(", ")));
        }
        let resumed =
            kept.ended.iter().filter(|it| it.end == TaskEnd::Cancelled && it.journal.is_none());
        let children = resumed.clone().filter_map(|it| Some((it.origin?.run, *it.keeps_results)));
        messages.extend(calls::repeated_work(app, children)?);
        let context = values_at_start(app, definition, start);
        for task in resumed {
            let child = task.origin.map(|it| app.run(it.run)).transpose()?.flatten();
            if child.is_some_and(|child| has_moved_item(definition, task.task, &child, &context)) {
                let id = &definition.tasks[task.task as usize].id;
                messages.push(format!("successful items of task {id} have moved, and run again"));
            }
        }
        let remark = |message| ValidationIssue::remark(Warning::RepeatedSuccess, message);
        let mut warnings: Vec<_> = messages.into_iter().map(remark).collect();
        if let Some(last) = warnings.last_mut() {
            last.help = Some("to repeat no success, retry with --keep-results".to_owned());
        }
        Ok(warnings)
    }

    /// Returns the changed value behind each outdated task that runs, and its downstream tasks.
    fn causes(&self, kept: &ReusedTasks) -> BTreeMap<u32, &str> {
        let graph = Graph::new(&self.earlier.definition.tasks);
        let kept: BTreeSet<u32> = kept.ended.iter().map(|it| it.task).collect();
        let own = self.outdated.causes.iter().filter(|(at, _)| !kept.contains(at));
        let mut open: Vec<_> = own.map(|(&at, cause)| (at, cause.as_str())).collect();
        let mut causes: BTreeMap<_, _> = open.iter().copied().collect();
        while let Some((at, cause)) = open.pop() {
            for &next in graph.successors(at as usize) {
                causes.entry(next).or_insert_with(|| {
                    open.push((next, cause));
                    cause
                });
            }
        }
        causes
    }
}

fn values_at_start(app: &AppState, definition: &Definition, start: &StartRun) -> Context {
    let stored = app.with_state(|state| state.settings(SettingKind::Variable));
    let mut context = plan::with_start_types_of(Context::default(), definition);
    context.set("params", &start.params.value());
    context.set_lookup("vars", Arc::new(plan::Variables::new(stored, definition, &start.vars)));
    context
}

/// Evaluates a list of items. A template stays if it needs more than parameters and variables.
fn evaluated(value: Value, context: &Context) -> Value {
    match value {
        Value::String(ref text) => evaluate(text, context).unwrap_or(value),
        Value::Array(items) => items.into_iter().map(|it| evaluated(it, context)).collect(),
        Value::Object(all) => {
            all.into_iter().map(|(key, it)| (key, evaluated(it, context))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value,
    }
}

/// Whether the new list has a successful item at another position. Items match by position.
fn has_moved_item(
    definition: &Definition,
    at: u32,
    child: &ArchivedRun,
    context: &Context,
) -> bool {
    let new = definition.tasks[at as usize].for_each.as_ref().map(|each| each.items.value());
    let new = new.map(|items| with_task_fuel(|| evaluated(items, context)));
    // A variable can hold its list as JSON text.
    let new = new.map(|items| items.as_str().and_then(|it| parse_json(it).ok()).unwrap_or(items));
    let (Some(new), Some(old)) = (new.as_ref().and_then(|it| it.as_array()), child.run.items())
    else {
        return false;
    };
    old.values.iter().zip(&child.run.tasks).enumerate().any(|(position, (item, task))| {
        let item = item.value();
        task.end() == Some(TaskEnd::Succeeded)
            && new.get(position).is_none_or(|now| *now != item && !is_template(&now.to_string()))
            && new.contains(&item)
    })
}

/// Refuses a rerun that should keep all results, but repeats a success.
pub(crate) fn check_none(warnings: &[ValidationIssue]) -> Result<(), ApiError> {
    let Some(ValidationIssue { message, .. }) = warnings.iter().find(|it| it.repeats_success())
    else {
        return Ok(());
    };
    let detail = format!(
        "cannot keep every result: {message}; retry without --keep-results, or select a task with \
         --only"
    );
    Err(ApiError::new(Code::Conflict, detail))
}
