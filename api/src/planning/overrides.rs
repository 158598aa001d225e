//! Finds the values of a new run that its author did not write.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use quorate_expression::Lookup as _;
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::{Variables, authored_params};
use quorate_model::workflow::Definition;
use quorate_model::{SettingKind, TaskEnd, Trigger};
use quorate_spec::safeguard::{Sensitive, allowed};
use serde_json::{Map, Value};

use super::guard::Guard;

/// How many reruns are followed back to find the run that they repeat.
const RERUNS_MAX: usize = 100;

/// The parameters and variables of a new run.
pub(crate) struct Overrides<'a> {
    guard: &'a Guard<'a>,
    pub(crate) start: &'a StartRun,
    pub(crate) definition: &'a Definition,
    pub(crate) params: Map<String, Value>,
    /// The results of [`Self::find_change`], because thousands of tasks may read the same input.
    changes: RefCell<BTreeMap<(String, bool, bool), Option<String>>>,
    /// Whether the values of schedules count as written by the author, for conditions.
    is_scheduled: OnceCell<bool>,
}

impl<'a> Overrides<'a> {
    pub(crate) fn new(
        guard: &'a Guard<'a>,
        start: &'a StartRun,
        definition: &'a Definition,
    ) -> Self {
        let params = start.params.value().as_object().cloned().unwrap_or_default();
        let (changes, is_scheduled) = Default::default();
        Self { guard, start, definition, params, changes, is_scheduled }
    }

    /// Whether an input may differ from that of the repeated run, which had the parameters
    /// `before`. A rerun cannot change variables.
    pub(crate) fn is_new(&self, input: &str, before: Option<&Value>) -> bool {
        before.is_none_or(|before| {
            let name = input.strip_prefix("params.");
            name.is_some_and(|name| before.get(name) != self.params.get(name))
        })
    }

    /// Returns the variables with or without the overrides.
    pub(crate) fn variables(&self, is_overridden: bool) -> Variables {
        let of_all = self.guard.cluster.with_state(|state| state.settings(SettingKind::Variable));
        let none = BTreeMap::new();
        Variables::new(
            of_all,
            self.definition,
            if is_overridden { &self.start.vars } else { &none },
        )
    }

    /// Resolves the parameters as if the caller had given only those that pass `keep`.
    pub(crate) fn resolved(&self, keep: impl Fn(&str) -> bool, with_vars: bool) -> Option<Value> {
        let mut given = self.params.clone();
        given.retain(|name, _| keep(name));
        self.resolve(&given, with_vars)
    }

    fn resolve(&self, given: &Map<String, Value>, with_vars: bool) -> Option<Value> {
        let StartRun { run, source, trigger, logical_time, vars, .. } = self.start;
        let source = WorkflowSource::Stored { name: source.name().clone(), version: 0 };
        let vars = if with_vars { vars.clone() } else { BTreeMap::new() };
        let (trigger, logical_time) = (trigger.clone(), *logical_time);
        let start = StartRun { trigger, logical_time, vars, ..StartRun::new(*run, source) };
        let of_all = self.guard.cluster.with_state(|state| state.settings(SettingKind::Variable));
        let start = quorate_spec::resolve_start(of_all, start, self.definition, given).ok()?;
        Some(start.params.value())
    }

    /// Returns the input if the run gives it a value that the author did not write.
    pub(crate) fn changed(&self, found: &Sensitive) -> Option<String> {
        self.cached_change(found, true)
    }

    /// Like [`Self::changed`], for a condition of a gate. A schedule's value turns a gate off only
    /// for that schedule's work, so it counts only with all its other parameters, and no variable.
    pub(crate) fn changed_condition(&self, found: &Sensitive) -> Option<String> {
        let is_scheduled = || self.matches_a_schedule() || self.repeats_a_whole_run();
        self.cached_change(found, *self.is_scheduled.get_or_init(is_scheduled))
    }

    fn matches_a_schedule(&self) -> bool {
        let is_allowed = |name| allowed(self.definition).contains(&format!("vars.{name}"));
        self.start.vars.keys().all(is_allowed)
            && self.definition.schedules.iter().any(|schedule| {
                let given = schedule.params.value().as_object().cloned().unwrap_or_default();
                self.resolve(&given, false).is_some_and(|all| all.as_object() == Some(&self.params))
            })
    }

    /// Whether the run repeats, with the same parameters, a run that was accepted with all its
    /// tasks. Resolving its schedule again is not enough, because a default such as `run.id` now
    /// has another value.
    fn repeats_a_whole_run(&self) -> bool {
        let mut trigger = self.start.trigger.clone();
        for _ in 0..RERUNS_MAX {
            let Trigger::Retry { of, .. } = trigger else { return false };
            let earlier = self.guard.cluster.run(of).ok().flatten();
            let Some(earlier) = earlier.filter(|one| one.run.params == self.start.params) else {
                return false;
            };
            trigger = earlier.run.trigger.clone();
            if !matches!(trigger, Trigger::Retry { .. }) {
                let mut tasks = earlier.run.tasks.iter().zip(&earlier.definition.tasks);
                return tasks
                    .all(|(task, spec)| spec.disabled || task.end() != Some(TaskEnd::Disabled));
            }
        }
        false
    }

    fn cached_change(&self, found: &Sensitive, with_schedules: bool) -> Option<String> {
        let with_schedules = with_schedules && !self.guard.is_outsider;
        let key = (found.input.clone(), found.is_nested, with_schedules);
        let find = || self.find_change(found, with_schedules);
        self.changes.borrow_mut().entry(key).or_insert_with(find).clone()
    }

    fn find_change(&self, found: &Sensitive, with_schedules: bool) -> Option<String> {
        if let Some(name) = found.input.strip_prefix("params.") {
            if let Trigger::Event { trigger, .. } = &self.start.trigger
                && authored_params(self.definition, trigger).contains(name)
            {
                return None;
            }
            let value = self.params.get(name);
            let mut scheduled = self.definition.schedules.iter().map(|one| one.params.value());
            let default = || self.resolved(|other| other != name, true);
            let is_written = (with_schedules && scheduled.any(|params| params.get(name) == value))
                || default().is_some_and(|params| params.get(name) == value);
            return (!is_written).then(|| found.input.clone());
        }
        let mut given =
            self.start.vars.iter().map(|(name, value)| (format!("vars.{name}"), name, value));
        let changed = given.find(|(input, name, value)| {
            let is_read = *input == found.input
                || (found.input == "vars" && !allowed(self.definition).contains(input));
            // A sub-workflow may have another value of its own, which the override would replace.
            let is_same = || self.variables(false).get(name.as_str()) == Some(value.value());
            is_read && (found.is_nested || !is_same())
        });
        changed.map(|(input, ..)| input)
    }
}
