//! Finds the work that has succeeded in a task, and in its items, sub-workflows and calls.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::{Context, evaluate, is_template, parse_json, with_task_fuel};
use serde_json::Value;

use crate::apply::command::StartRun;
use crate::plan::dates::{DateSource, Dates};
use crate::plan::{Variables, with_start_types_of};
use crate::state::State;
use crate::types::date::Date;
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::journal::{Call, Replay};
use crate::types::run::ArchivedRun;
use crate::types::setting::SettingKind;
use crate::types::task::{LogStamp, TaskEnd};
use crate::types::workflow::{self, Action, Definition, TaskDefinition, WorkKind};

/// How many functions a message names.
const NAMED_MAX: usize = 8;

/// Selects tasks by their definition.
pub(super) type Filter<'a> = &'a dyn Fn(&TaskDefinition) -> bool;

/// The earlier runs that a plan has read.
pub struct History<'a> {
    pub(super) source: &'a dyn DateSource,
    runs: RefCell<BTreeMap<RunId, Option<ArchivedRun>>>,
}

impl std::fmt::Debug for History<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("History").finish_non_exhaustive()
    }
}

impl<'a> History<'a> {
    pub(super) fn new(source: &'a dyn DateSource) -> Self {
        Self { source, runs: RefCell::default() }
    }

    pub(super) fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        if let Some(known) = self.runs.borrow().get(&id) {
            return Ok(known.clone());
        }
        let found = self.source.run(id)?;
        self.runs.borrow_mut().insert(id, found.clone());
        Ok(found)
    }

    pub(super) fn read<T: Default>(&self, read: impl Fn(&State) -> T) -> T {
        let mut found = T::default();
        self.source.with_state(&mut |state| found = read(state));
        found
    }

    /// Whether a task, or a part of it that `counts`, may have succeeded after `since`.
    pub(super) fn has_success(
        &self,
        (found, at): (&ArchivedRun, usize),
        since: Option<LogStamp>,
        counts: Filter<'_>,
    ) -> Result<bool, String> {
        let task = &found.run.tasks[at];
        if task.end() == Some(TaskEnd::Succeeded) {
            let (Some(since), Some(origin)) = (since, task.reused_from()) else { return Ok(true) };
            return Ok(self.run(origin.run)?.is_some_and(|it| it.run.created.index > since.index));
        }
        let is_new = |call: &&Call| since.is_none_or(|since| call.started_at >= since.at);
        if functions(task.calls().iter().filter(is_new)).is_some() {
            return Ok(true);
        }
        // A task that has not resumed yet has its earlier child run as its origin.
        let waiting = task.origin.filter(|_| task.reused_from().is_none()).map(|it| it.run);
        let child = task.children.last().map(|it| it.run).or(waiting);
        let Some(child) = child.map(|id| self.run(id)).transpose()?.flatten() else {
            return Ok(false);
        };
        // The tasks of another namespace are private.
        if child.run.parent.as_ref().is_some_and(|parent| *parent.is_foreign) {
            return Ok(since.is_none_or(|since| child.run.created.index > since.index));
        }
        self.has_any_success(&child, since, counts)
    }

    /// Like [`has_success`](Self::has_success), for all tasks of a run.
    pub(super) fn has_any_success(
        &self,
        found: &ArchivedRun,
        since: Option<LogStamp>,
        counts: Filter<'_>,
    ) -> Result<bool, String> {
        for (at, spec) in found.definition.tasks.iter().enumerate() {
            // An item lacks the parameters of its loop.
            let is_counted = found.run.items().is_some() || has_effects(spec) && counts(spec);
            if is_counted && self.has_success((found, at), since, counts)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the list of a loop in `start` has a successful item of `child` at another position.
    pub(super) fn has_moved_item(
        &self,
        (start, definition): (&StartRun, &Definition),
        spec: &TaskDefinition,
        child: &ArchivedRun,
    ) -> bool {
        let stored = self.read(|state| state.settings(SettingKind::Variable));
        let mut context = with_start_types_of(Context::default(), definition);
        context.set("params", &start.params.value());
        context.set_lookup("vars", Arc::new(Variables::new(stored, definition, &start.vars)));
        let Some((each, old)) = spec.for_each.as_ref().zip(child.run.items()) else { return false };
        let new = with_task_fuel(|| evaluated(each.items.value(), &context));
        // A variable can hold its list as JSON text.
        let new = new.as_str().and_then(|it| parse_json(it).ok()).unwrap_or(new);
        let Value::Array(new) = new else { return false };
        old.values.iter().zip(&child.run.tasks).enumerate().any(|(position, (item, task))| {
            let item = item.value();
            task.end() == Some(TaskEnd::Succeeded)
                && new.get(position).is_none_or(|it| *it != item && !is_template(&it.to_string()))
                && new.contains(&item)
        })
    }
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

/// Names the functions of the successful calls, except those whose author lets them run again.
pub(super) fn functions<'c>(calls: impl Iterator<Item = &'c Call>) -> Option<String> {
    let again = calls
        .filter(|it| (it.has_succeeded() || *it.has_parts) && it.spec.replay != Some(Replay::Run));
    let names: BTreeSet<&str> = again.map(|it| it.spec.function.as_str()).collect();
    let more = (names.len() > NAMED_MAX).then_some("...");
    let names: Vec<_> = names.into_iter().take(NAMED_MAX).chain(more).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Whether a repeat of the task could do harm. The author has declared that a teardown repeats.
pub(super) fn has_effects(spec: &TaskDefinition) -> bool {
    matches!(spec.action, Action::Work { .. } | Action::Workflow(_))
        && spec.may_write()
        && !spec.disabled
        && spec.rules().teardown_of.is_empty()
}

/// Whether the task is a copy that adds its rows to those of its earlier runs.
pub(super) fn appends(spec: &TaskDefinition) -> bool {
    let Action::Work { kind, params } = &spec.action else { return false };
    WorkKind::Copy.is(kind.as_str()) && {
        let to = &params.value()["to"];
        !to["table"].is_null() && to["replace"].is_null() && to["upsert"].is_null()
    }
}

impl History<'_> {
    /// Returns a sub-workflow of a task, at any depth, that has done work for a date in a run that
    /// somebody started by hand. A parameter that a template sets counts as equal.
    pub(super) fn run_without_caller(
        &self,
        spec: &TaskDefinition,
        at: UnixMs,
        counts: Filter<'_>,
    ) -> Result<Option<Name>, String> {
        let calls = RefCell::new(Vec::new());
        self.read(|state| {
            visit_calls(state, spec, &mut |call| calls.borrow_mut().push(call.clone()))
        });
        for call in calls.take() {
            let given = call.params.value();
            let mut fixed = given.as_object().cloned().unwrap_or_default();
            fixed.retain(|_, value| !is_template(&value.to_string()));
            let date = Dates::new(self.source).get(&call.workflow, at)?;
            for record in date.runs.iter().filter(|it| *it.is_requested && !it.is_ignored) {
                let Some(found) = self.run(record.run)? else { continue };
                let params = found.run.params.value();
                let is_same = fixed.iter().all(|(name, value)| params.get(name) == Some(value));
                if is_same
                    && found.run.parent.is_none()
                    && (!found.run.has_ended() || self.has_any_success(&found, None, counts)?)
                {
                    return Ok(Some(call.workflow));
                }
            }
        }
        Ok(None)
    }

    /// Whether a task that `definition` no longer has did the same copy for the date.
    pub(super) fn has_appended_as_other_task(
        &self,
        date: Option<&Date>,
        definition: &Definition,
        spec: &TaskDefinition,
    ) -> Result<bool, String> {
        for record in date.iter().flat_map(|it| &it.runs).filter(|it| !it.is_ignored) {
            for (task, _) in record.named_tasks().filter(|(task, cell)| {
                cell.end == Some(TaskEnd::Succeeded)
                    && definition.position(task.id.as_str()).is_none()
            }) {
                let Some(run) = self.run(record.run)? else { continue };
                let mut old = run.definition.tasks.iter().filter(|it| it.id == task.id);
                if appends(spec) && old.any(|it| it.action == spec.action) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Visits the call of a task and those of its sub-workflows, within the namespace of each caller.
pub fn visit_calls(state: &State, spec: &TaskDefinition, visit: &mut dyn FnMut(&workflow::Call)) {
    let call_of = |spec: &TaskDefinition| {
        let Action::Workflow(call) = &spec.action else { return None };
        (!spec.disabled).then(|| workflow::Call::clone(call))
    };
    let (mut open, mut seen) = (Vec::from_iter(call_of(spec)), BTreeSet::new());
    while let Some(call) = open.pop() {
        visit(&call);
        let Some(stored) = state.workflows().get(&call.workflow) else { continue };
        let version = call.version.unwrap_or_else(|| stored.latest().0);
        if seen.insert((call.workflow.clone(), version))
            && let Some(callee) = state.version_definition(&call.workflow, version)
        {
            let inner = callee.tasks.iter().filter_map(call_of);
            open.extend(inner.filter(|it| it.workflow.is_in(&callee.namespace)));
        }
    }
}

/// Whether a task is `wanted`, or calls such a task at any depth.
pub(super) fn calls_any(state: &State, spec: &TaskDefinition, wanted: Filter<'_>) -> bool {
    fn visit(
        state: &State,
        spec: &TaskDefinition,
        wanted: Filter<'_>,
        seen: &mut BTreeSet<(Name, u32)>,
    ) -> bool {
        let Action::Workflow(call) = &spec.action else { return wanted(spec) };
        let Some(stored) = state.workflows().get(&call.workflow) else { return false };
        let version = call.version.unwrap_or_else(|| stored.latest().0);
        seen.insert((call.workflow.clone(), version))
            && state.version_definition(&call.workflow, version).is_some_and(|callee| {
                callee.tasks.iter().any(|inner| visit(state, inner, wanted, seen))
            })
    }
    visit(state, spec, wanted, &mut BTreeSet::new())
}
