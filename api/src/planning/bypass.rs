//! Refuses the runs and manual actions that would get past an approval without its approvers.
//!
//! A caller who may answer an approval may also bypass it. For all others it is a *gate*.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use quorate_expression::{Context, evaluate, evaluate_condition, with_task_fuel};
use quorate_model::command::WorkflowSource;
use quorate_model::workflow::{Action, Definition, Hook, TaskDefinition, Wait};
use quorate_model::{ArchivedRun, ManualAction, Name, ReusedTask, Run, RunId, Task, TaskEnd};
use quorate_spec::safeguard::{
    ALLOW_OVERRIDES, Analysis, Gates, Sensitive, has_success_hook, is_known_at_start,
    steering_params,
};
use quorate_wire::error::Code;
use serde_json::Value;

use super::guard::Guard;
use super::overrides::Overrides;
use crate::server::error::ApiError;

fn refusal(guard: &Guard<'_>, gate: &TaskDefinition, what: &str, fix: &str) -> ApiError {
    let approvers = if let Action::Approval(approval) = &gate.action {
        let named = approval.approvers.join(", ");
        if named.is_empty() { "an operator".to_owned() } else { named }
    } else {
        "an approver of its sub-workflow".to_owned()
    };
    let (who, id) = (&guard.caller.asker.who, &gate.id);
    let detail = format!(
        "{what} would bypass the approval of task {id}; only {approvers} or an admin may do that, \
         not {who}; {fix}"
    );
    ApiError::new(Code::Forbidden, detail)
}

/// Whether the success of a run starts a hook, a trigger or a waiting task.
fn is_success_used(guard: &Guard<'_>, name: &Name, definition: &Definition) -> bool {
    let follows = |other: &Definition| {
        let waits = other.tasks.iter().filter_map(|task| task.action.wait());
        let mut sources = other.triggers.iter().map(|trigger| &trigger.source);
        waits.flat_map(Wait::dependencies).any(|found| found.workflow == *name)
            || sources.any(|one| one.upstreams().contains(name))
    };
    has_success_hook(definition)
        || guard.cluster.with_state(|state| {
            let mut all = state.workflows().values();
            all.any(|other| follows(state.definition(other.latest().1.definition)))
        })
}

fn has_started(task: &Task) -> bool {
    task.attempts_begun.0 > 0 || !task.children.is_empty()
}

/// Returns the tasks whose results are read by the conditions that steer the gates. Each has the
/// gate that it affects.
fn deciders(definition: &Definition, gates: &Gates<'_>, uses: &[Sensitive]) -> BTreeMap<u32, u32> {
    let mut found = BTreeMap::new();
    for Sensitive { input, task, .. } in uses {
        let gate = gates.before.of(*task).or_else(|| gates.beside.of(*task)).unwrap_or(*task);
        let id = input.strip_prefix("tasks.");
        let read = (0..).zip(&definition.tasks).filter(|(at, other)| {
            id == Some(other.id.as_str()) || (input == "tasks" && gates.before.of(*at).is_some())
        });
        found.extend(read.map(|(at, _)| (at, gate)));
    }
    found
}

fn has_passed(run: &Run, at: u32) -> bool {
    let end = run.tasks.get(at as usize).and_then(Task::end);
    matches!(end, Some(TaskEnd::Succeeded | TaskEnd::Disabled))
}

/// Whether the success of a run starts other work, in a parent run or elsewhere.
fn is_run_used(guard: &Guard<'_>, run: &Run, definition: &Definition) -> bool {
    run.parent.as_ref().is_some_and(|parent| parent.is_awaited)
        || is_success_used(guard, &run.workflow, definition)
}

/// Checks a forced result in a child run of the task at position `at`. That result can change the
/// task's outputs and whether it succeeds, but cannot skip it or start it early.
pub(crate) fn check_action_in_child(
    guard: &Guard<'_>,
    analysis: &Analysis<'_>,
    ArchivedRun { run, definition, .. }: &ArchivedRun,
    at: u32,
) -> Result<(), ApiError> {
    let mut closed = analysis.gates(definition);
    // The task's own approvals are in the child run, and are checked there.
    closed.retain(|&gate| gate != at && !has_passed(run, gate));
    if closed.is_empty() {
        return Ok(());
    }
    let gates = Gates::new(definition, closed, is_run_used(guard, run, definition));
    let deciders = deciders(definition, &gates, &analysis.conditions(definition, &gates));
    let Some(gate) = gates.beside.of(at).or_else(|| deciders.get(&at).copied()) else {
        return Ok(());
    };
    let what = format!("this action in a child run of task {}", definition.tasks[at as usize].id);
    let fix = "wait for the approval, or cancel the run";
    Err(refusal(guard, &definition.tasks[gate as usize], &what, fix))
}

/// Checks a manual action on the task at position `at`.
pub(crate) fn check_action(
    guard: &Guard<'_>,
    analysis: &Analysis<'_>,
    ArchivedRun { run, definition, .. }: &ArchivedRun,
    at: u32,
    verdict: ManualAction,
) -> Result<(), ApiError> {
    let is_passed = |at: u32| has_passed(run, at);
    let mut closed = analysis.gates(definition);
    closed.retain(|&gate| !is_passed(gate));
    if closed.is_empty() {
        return Ok(());
    }
    let is_used = is_run_used(guard, run, definition);
    // A success hook waits for every gate.
    let is_hook = definition.tasks[at as usize].hook == Some(Hook::Success);
    let of_hook = closed.first().copied().filter(|_| is_hook);
    let gates = Gates::new(definition, closed, is_used);
    // A forced result starts the tasks downstream. A forced failure also allows a retry, which
    // starts the task itself without its dependencies.
    let starts_nothing =
        gates.is_last(at) && matches!(verdict, ManualAction::Succeeded | ManualAction::Skipped);
    let is_early = !starts_nothing && !run.tasks.get(at as usize).is_some_and(has_started);
    let waits = gates.after.of(at).or(of_hook);
    let waits = waits.or_else(|| gates.alternatives(|at| !is_passed(at)).of(at));
    let uses = analysis.conditions(definition, &gates);
    let decides = [
        Some(at).filter(|&at| gates.contains(at)),
        gates.of_switch(at),
        gates.beside.of(at),
        deciders(definition, &gates, &uses).get(&at).copied(),
        gates.skippable.of(at).filter(|_| verdict == ManualAction::Skipped),
    ];
    let decides = decides.into_iter().flatten().next().filter(|_| verdict != ManualAction::Retry);
    let Some(gate) = decides.or_else(|| waits.filter(|_| is_early)) else { return Ok(()) };
    let what = format!("this action on task {}", definition.tasks[at as usize].id);
    let fix = "wait for the approval, or cancel the run";
    Err(refusal(guard, &definition.tasks[gate as usize], &what, fix))
}

/// Checks a new run. `earlier` is the run that it repeats, if any.
pub(crate) fn check_start(
    guard: &Guard<'_>,
    analysis: &Analysis<'_>,
    overrides: &Overrides<'_>,
    earlier: Option<&ArchivedRun>,
) -> Result<(), ApiError> {
    let &Overrides { start, definition, .. } = overrides;
    check_version(guard, analysis, &start.source, definition)?;
    let all = analysis.gates(definition);
    let is_used = !all.is_empty() && is_success_used(guard, start.source.name(), definition);
    let ended = start.head_start.ended.iter().filter(|task| task.end != TaskEnd::Cancelled);
    let plan =
        Plan { guard, overrides, is_used, ended: ended.map(|one| (one.task, one)).collect() };
    let (asked, kept): (Vec<u32>, Vec<u32>) = all.into_iter().partition(|&gate| plan.runs(gate));
    let gates = Gates::new(definition, asked, is_used);
    let uses = analysis.conditions(definition, &gates);
    let bypassed = plan
        .void_gate(&kept)?
        .or_else(|| earlier.and_then(|earlier| plan.forced_gate(kept.clone(), earlier)))
        .or_else(|| plan.steered_gate(&gates, &uses));
    if let Some(gate) = bypassed {
        let gate = &definition.tasks[gate as usize];
        let fix = "run all tasks, so that the approval is requested";
        return Err(refusal(guard, gate, "this run", fix));
    }
    plan.check_overrides(&gates, &uses)?;
    plan.check_reused_conditions(&gates, &uses)?;
    if kept.is_empty() {
        return Ok(());
    }
    // A later rerun can ask the other gates, and reuse the conditions that this run evaluates.
    let later = plan.gates(kept);
    let mut uses = analysis.conditions(definition, &later);
    let before = earlier.map(|earlier| earlier.run.params.value());
    uses.retain(|found| overrides.is_new(&found.input, before.as_ref()));
    plan.check_overrides(&later, &uses)
}

/// Evaluates a condition, if it depends only on parameters and variables.
fn holds(text: &str, context: &Context) -> Option<bool> {
    evaluate_condition(text, context).ok().filter(|_| is_known_at_start(text, true))
}

/// Returns the position of the arm that a switch takes, if that is known at the start.
fn arm_of(task: &TaskDefinition, context: &Context) -> Option<u32> {
    let arms = task.action.switch().into_iter().flat_map(|switch| &switch.arms);
    let arms: Option<Vec<bool>> =
        with_task_fuel(|| arms.map(|arm| holds(&arm.when, context)).collect());
    u32::try_from(arms?.iter().take_while(|is_true| !**is_true).count()).ok()
}

/// Refuses an old version that lacks a gate of the latest version, or has a weaker one.
fn check_version(
    guard: &Guard<'_>,
    analysis: &Analysis<'_>,
    source: &WorkflowSource,
    old: &Definition,
) -> Result<(), ApiError> {
    // An author who submits a file could also replace the stored workflow.
    let is_file = matches!(source, WorkflowSource::Inline { .. } | WorkflowSource::Unsaved { .. });
    let latest = guard.stored(source.name(), None);
    let Some(latest) = latest.filter(|latest| !is_file && latest.source != old.source) else {
        return Ok(());
    };
    let Some(gate) = analysis.gate_lacking_in(old, &latest) else { return Ok(()) };
    let gate = &latest.tasks[gate as usize];
    Err(refusal(guard, gate, "this older version", "start a run of the latest version"))
}

/// A new run, and the tasks that it does not execute.
struct Plan<'a> {
    guard: &'a Guard<'a>,
    overrides: &'a Overrides<'a>,
    is_used: bool,
    ended: BTreeMap<u32, &'a ReusedTask>,
}

impl Plan<'_> {
    fn runs(&self, task: u32) -> bool {
        !self.ended.contains_key(&task)
    }

    fn running(&self) -> impl Iterator<Item = u32> {
        let tasks = (0..).zip(&self.overrides.definition.tasks);
        tasks.map(|(at, _)| at).filter(|&at| self.runs(at))
    }

    fn requires(&self, param: &str) -> bool {
        self.overrides.definition.params.get(param).is_some_and(|param| param.default.is_none())
    }

    fn gates(&self, gates: Vec<u32>) -> Gates<'_> {
        Gates::new(self.overrides.definition, gates, self.is_used)
    }

    /// Finds a gate that the run depends on, although it is excluded, or was decided for another
    /// version, other parameters or other upstream outputs.
    fn void_gate(&self, kept: &[u32]) -> Result<Option<u32>, ApiError> {
        let mut by_origin: BTreeMap<Option<RunId>, Vec<u32>> = BTreeMap::new();
        for gate in kept {
            by_origin.entry(self.ended[gate].origin.map(|one| one.run)).or_default().push(*gate);
        }
        for (origin, gates) in by_origin {
            let origin = origin.map(|run| self.guard.cluster.run(run)).transpose()?.flatten();
            let (first, gates) = (gates[0], self.gates(gates));
            let is_same = |ArchivedRun { run, definition, .. }: &ArchivedRun| {
                let outputs = |at: u32| run.tasks.get(at as usize)?.outputs.as_ref();
                let tasks = (0..).zip(&run.tasks).map(|(at, _)| at);
                let mut upstream = tasks.filter(|&at| gates.before.of(at).is_some());
                let is_kept = |at: u32| {
                    self.ended.get(&at).is_some_and(|one| one.outputs.as_ref() == outputs(at))
                };
                **definition == *self.overrides.definition
                    && run.params == self.overrides.start.params
                    && upstream.all(is_kept)
            };
            if origin.as_ref().is_some_and(is_same) {
                continue;
            }
            let others = gates.alternatives(|at| !self.runs(at));
            let found = self.running().find_map(|at| gates.after.of(at).or_else(|| others.of(at)));
            if let Some(gate) = found.or_else(|| self.is_used.then_some(first)) {
                return Ok(Some(gate));
            }
        }
        Ok(None)
    }

    /// Finds a reused gate that a rerun from a chosen task would ignore. That task starts whatever
    /// its dependencies did, and may repeat work that was approved only once.
    fn forced_gate(&self, kept: Vec<u32>, earlier: &ArchivedRun) -> Option<u32> {
        let first = self.overrides.start.head_start.first?;
        let before = |at: u32| earlier.run.tasks.get(at as usize);
        let has_succeeded = |at: u32| before(at).and_then(Task::end) == Some(TaskEnd::Succeeded);
        let refused =
            kept.iter().copied().filter(|gate| self.ended[gate].end != TaskEnd::Succeeded);
        let (refused, all) = (self.gates(refused.collect()), self.gates(kept));
        let was_chosen = before(first).is_some_and(has_started);
        let untaken =
            all.alternatives(|_| true).of(first).filter(|_| all.after.of(first).is_none());
        let repeated =
            self.running().filter(|&at| has_succeeded(at)).find_map(|at| all.after.of(at));
        refused.after.of(first).or_else(|| untaken.filter(|_| !was_chosen)).or(repeated)
    }

    /// Finds a gate that runs, but that an excluded task could make irrelevant, because an excluded
    /// task counts as a success without outputs.
    fn steered_gate(&self, gates: &Gates<'_>, uses: &[Sensitive]) -> Option<u32> {
        let deciders = deciders(self.overrides.definition, gates, uses);
        let excluded = self.ended.values().filter(|task| task.origin.is_none());
        let excluded = excluded.filter_map(|&&ReusedTask { task, .. }| {
            Some((task, gates.beside.of(task).or_else(|| deciders.get(&task).copied())?))
        });
        let affected = gates.around(excluded);
        self.running().find_map(|at| affected.of(at))
    }

    /// Returns the gate that an input steers.
    fn gate_of(&self, gates: &Gates<'_>, found: &Sensitive) -> &TaskDefinition {
        let gate = gates.before.of(found.task).or_else(|| gates.beside.of(found.task));
        let gate = gate.filter(|_| !found.is_nested).unwrap_or(found.task);
        &self.overrides.definition.tasks[gate as usize]
    }

    /// Refuses an override that could turn a gate off through a task that runs.
    fn check_overrides(&self, gates: &Gates<'_>, uses: &[Sensitive]) -> Result<(), ApiError> {
        for found in uses.iter().filter(|found| self.runs(found.task)) {
            // The author asks every caller for a required parameter, so it overrides nothing.
            let param = found.input.strip_prefix("params.").filter(|_| !self.guard.is_outsider);
            if param.is_some_and(|name| self.requires(name)) {
                continue;
            }
            let changed = self.overrides.changed_condition(found);
            let Some(input) = changed.filter(|_| !self.keeps_gate(gates, found)) else { continue };
            let fix =
                format!("the workflow's author can allow it with `{ALLOW_OVERRIDES}: [{input}]`");
            let what = format!("this value of {input}");
            return Err(refusal(self.guard, self.gate_of(gates, found), &what, &fix));
        }
        Ok(())
    }

    /// Refuses to reuse a task whose condition steers a gate, if it was evaluated for other
    /// parameters. That includes required and released parameters: the caller may choose their
    /// values, but not one value for the condition and another for the work.
    fn check_reused_conditions(
        &self,
        gates: &Gates<'_>,
        uses: &[Sensitive],
    ) -> Result<(), ApiError> {
        let Overrides { definition, params, .. } = self.overrides;
        if self.ended.is_empty() {
            return Ok(());
        }
        let mut origins: BTreeMap<RunId, Option<Value>> = BTreeMap::new();
        for found in steering_params(definition, gates) {
            let Some(origin) = self.ended.get(&found.task).and_then(|one| one.origin) else {
                continue;
            };
            let then = match origins.entry(origin.run) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new
                    .insert(self.guard.cluster.run(origin.run)?.map(|one| one.run.params.value())),
            };
            let name = found.input.strip_prefix("params.").unwrap_or_default();
            let task = &definition.tasks[found.task as usize];
            // A rerun keeps the parameters that were derived from this one, so an unchanged result
            // must also be one that the caller could get in a new run.
            let is_harmless = |then: &Value| {
                self.decides_alike(task, then)
                    && (!uses.contains(&found) || self.keeps_gate(gates, &found))
            };
            let is_valid = |then: &Value| then.get(name) == params.get(name) || is_harmless(then);
            if !then.as_ref().is_some_and(is_valid) {
                let what = format!("reusing task {} with this value of {}", task.id, found.input);
                let fix = format!("retry from {}, or retry all tasks", task.id);
                return Err(refusal(self.guard, self.gate_of(gates, &found), &what, &fix));
            }
        }
        Ok(())
    }

    fn context(&self, params: &Value, is_overridden: bool) -> Context {
        let mut context =
            quorate_model::plan::with_start_types_of(Context::default(), self.overrides.definition);
        context.set("params", params);
        context.set_lookup("vars", Arc::new(self.overrides.variables(is_overridden)));
        context
    }

    /// Whether the conditions of a task are known to give the same result for `other` parameters.
    fn decides_alike(&self, task: &TaskDefinition, other: &Value) -> bool {
        let decide = |params: &Value| {
            let context = self.context(params, true);
            let when = task.when.as_ref().map_or(Some(true), |text| holds(text, &context));
            when.zip(arm_of(task, &context))
        };
        let now = decide(&self.overrides.start.params.value());
        now.is_some() && now == decide(other)
    }

    /// Whether the conditions of a task are known to lead to the gate, or to give the same result as
    /// without the overrides.
    fn keeps_gate(&self, gates: &Gates<'_>, found: &Sensitive) -> bool {
        let overrides = self.overrides;
        let usual = overrides.resolved(|name| self.requires(name), false);
        let Some(usual) = usual.filter(|_| !found.is_nested) else { return false };
        let (given, usual) =
            (self.context(&overrides.start.params.value(), true), self.context(&usual, false));
        let task = &overrides.definition.tasks[found.task as usize];
        let leads_to_gate = |at: &u32| gates.before.of(*at).is_some();
        let when = task.when.iter().all(|text| {
            let now = holds(text, &given);
            now.is_some_and(|is_true| is_true && leads_to_gate(&found.task))
                || (now.is_some() && now == holds(text, &usual))
        });
        let switch = task.action.switch().is_none_or(|switch| {
            arm_of(task, &given).is_some_and(|now| {
                let targets = switch.targets(now);
                (!targets.is_empty() && targets.iter().all(leads_to_gate))
                    || Some(now) == arm_of(task, &usual)
            })
        });
        // A gate with an empty list asks nobody.
        let each = task.for_each.as_ref().filter(|_| gates.contains(found.task));
        let items = each.is_none_or(|each| {
            let items = each.items.value();
            let Some(text) = items.as_str() else { return true };
            let list = evaluate(text, &given).ok().filter(|_| is_known_at_start(text, false));
            list.as_ref().and_then(Value::as_array).is_some_and(|list| !list.is_empty())
        });
        when && switch && items
    }
}
