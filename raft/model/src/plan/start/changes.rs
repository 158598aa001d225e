//! Decides whether a new run would give a task the values with which it got an earlier result.
//!
//! The comparison follows the templates of the earlier version, so new code alone changes nothing.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use super::additions::{Added, added_since};
use crate::apply::command::StartRun;
use crate::plan::dates::DateSource;
use crate::plan::reads::Reads;
use crate::state::State;
use crate::types::environment_history::EnvironmentHistory;
use crate::types::id::{Json, LogIndex, Name};
use crate::types::received::{Received, digest};
use crate::types::run::ArchivedRun;
use crate::types::setting::{Setting, SettingKind, Settings};
use crate::types::task::Task;
use crate::types::workflow::{Action, Call, Definition, TaskDefinition};

/// How the values of a new run differ from those with which a task got its result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// A value that the task would not receive again, such as `params.region`.
    pub changed: Option<String>,
    /// An environment that was edited in an unknown way, after a result that has no record of it.
    pub unknown: Option<String>,
    /// The variables that were added to each of the task's environments.
    pub added: BTreeMap<String, BTreeSet<String>>,
}

/// The results of [`added_since`], by environment and digest.
type Searches = BTreeMap<(Name, u64), Option<Vec<String>>>;

/// The values that a new run would give to its tasks.
pub struct NewValues<'a> {
    start: &'a StartRun,
    definition: &'a Definition,
    source: &'a dyn DateSource,
    variables: Settings,
    environments: Settings,
    /// The last change to one of those settings.
    changed: LogIndex,
    searches: RefCell<Searches>,
}

impl fmt::Debug for NewValues<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewValues").field("start", &self.start).finish_non_exhaustive()
    }
}

/// The results of an earlier run, compared with the values of a new run.
#[derive(Debug)]
pub struct Changes<'a> {
    new: &'a NewValues<'a>,
    earlier: ArchivedRun,
    positions: BTreeMap<Name, usize>,
    /// The parameters and variables that differ between the two runs, each with its root.
    differences: Vec<(&'static str, String)>,
}

impl<'a> NewValues<'a> {
    /// Reads the stored settings. The caller must not hold the state's lock.
    #[must_use]
    pub fn of(start: &'a StartRun, definition: &'a Definition, source: &'a dyn DateSource) -> Self {
        let (mut variables, mut environments) = (Settings::default(), Settings::default());
        source.with_state(&mut |state| {
            variables = state.settings(SettingKind::Variable);
            environments = state.settings(SettingKind::Environment);
        });
        let all = variables.values().chain(environments.values());
        let changed = all.map(|it| it.changed.index).max().unwrap_or_default();
        Self {
            start,
            definition,
            source,
            variables,
            environments,
            changed,
            searches: RefCell::default(),
        }
    }

    /// Compares with the run that executed some tasks.
    #[must_use]
    pub fn against(&'a self, earlier: ArchivedRun) -> Changes<'a> {
        let (run, old) = (&earlier.run, &earlier.definition);
        let (then, now) = (run.params.value(), self.start.params.value());
        let mut differences: Vec<_> = differing(&then, &now).map(|it| ("params", it)).collect();
        let (then, now) =
            (vars(&old.vars, &run.vars), vars(&self.definition.vars, &self.start.vars));
        differences.extend(differing(&then, &now).map(|it| ("vars", it)));
        let aliases =
            old.task_aliases.keys().filter_map(|id| Some((id.clone(), old.position(id.as_str())?)));
        let positions =
            old.tasks.iter().map(|task| task.id.clone()).zip(0..).chain(aliases).collect();
        Changes { new: self, earlier, positions, differences }
    }

    fn setting(&self, kind: SettingKind, name: &str) -> Option<&Setting> {
        let all = if kind == SettingKind::Variable { &self.variables } else { &self.environments };
        self.definition.namespace.setting(all, name).map(|(_, setting)| setting)
    }
}

impl Changes<'_> {
    /// Names a value that a task received and would not receive again, such as `params.region`.
    #[must_use]
    pub fn of_task(&self, id: &Name) -> Option<String> {
        let Difference { changed, unknown, .. } = self.difference(id);
        changed.or(unknown)
    }

    /// Compares the values of a task.
    #[must_use]
    pub fn difference(&self, id: &Name) -> Difference {
        let mut found = Difference::default();
        found.changed = self.find_change(id, &mut found);
        found
    }

    fn find_change(&self, id: &Name, found: &mut Difference) -> Option<String> {
        let at = *self.positions.get(id)?;
        let (spec, task) = (&self.earlier.definition.tasks[at], self.earlier.run.tasks.get(at)?);
        let received = Received::of_all(task.all_received()).unwrap_or_default();
        // Every task gets the date, and its script may read it.
        let zones = [&*self.earlier.definition, self.new.definition]
            .map(|it| it.timezone.as_deref().unwrap_or("UTC"));
        (zones[0] != zones[1])
            .then(|| "the time zone".to_owned())
            .or_else(|| self.in_settings(spec, &received, found))
            .or_else(|| self.in_templates(spec, task, &received, found))
            .or_else(|| self.in_sub_workflow(spec, task))
    }

    fn in_settings(
        &self,
        spec: &TaskDefinition,
        received: &Received,
        found: &mut Difference,
    ) -> Option<String> {
        if received.is_partial {
            return Some("more variables than can be compared".to_owned());
        }
        let changed = received.digests.iter().find(|(kind, name, then)| {
            let setting = self.new.setting(*kind, name.as_str());
            if digest(setting) == *then {
                return false;
            }
            let mut searches = self.new.searches.borrow_mut();
            let added = searches
                .entry((name.clone(), *then))
                .or_insert_with(|| added_since(setting?, *then));
            !added.as_ref().is_some_and(|names| self.note_added(spec, name.as_str(), names, found))
        });
        changed.map(|(kind, name, _)| label(*kind, name.as_str()))
    }

    /// Records added variables. Returns `false` if one of them replaces a value of the task.
    fn note_added(
        &self,
        spec: &TaskDefinition,
        environment: &str,
        names: &[String],
        found: &mut Difference,
    ) -> bool {
        let (added, mut overrides) = (Added { environment, names }, false);
        if !names.is_empty() {
            self.new.source.with_state(&mut |state| {
                overrides = added.overrides(state, &self.earlier.definition, spec);
            });
            found.added.entry(environment.to_owned()).or_default().extend(names.iter().cloned());
        }
        !overrides
    }

    fn in_templates(
        &self,
        spec: &TaskDefinition,
        task: &Task,
        received: &Received,
        found: &mut Difference,
    ) -> Option<String> {
        let (old, began) = (&*self.earlier.definition, self.began(task));
        if self.differences.is_empty() && self.new.changed <= began {
            return None;
        }
        let is_recorded = |kind, name: &str| name.parse().is_ok_and(|it| received.has(kind, &it));
        let recorded = received.digests.iter().filter(|it| it.0 == SettingKind::Environment);
        let is_work = matches!(spec.action, Action::Work { .. });
        let named = old.environment.iter().chain(&spec.environment).map(String::as_str);
        let environments: BTreeSet<&str> =
            named.chain(recorded.map(|it| it.1.as_str())).filter(|_| is_work).collect();
        let mut reads = Reads::without_environments(old, spec);
        // A result from before format 4 has no record, but a setting knows its changes.
        for name in environments {
            let kind = SettingKind::Environment;
            let Some(setting) = self.new.setting(kind, name) else { continue };
            if !is_recorded(kind, name) {
                let history = EnvironmentHistory::of(setting);
                if history.is_altered_after(began)
                    || !self.note_added(spec, name, &history.added_after(began), found)
                {
                    return Some(label(kind, name));
                } else if history.since > began {
                    found.unknown = Some(label(kind, name));
                }
            }
            let is_added = |it: &String| found.added.get(name).is_some_and(|all| all.contains(it));
            let texts = setting.value.env().into_iter().flatten().filter(|it| !is_added(it.0));
            texts.for_each(|(_, text)| reads.add_template(text));
        }
        if let Some((root, name)) = self.differences.iter().find(|it| reads.has(it.0, &it.1)) {
            return Some(format!("{root}.{name}"));
        }
        let (own, kind) = (&self.earlier.run.vars, SettingKind::Variable);
        let mut stored =
            reads.names("vars").filter(|it| !old.vars.contains_key(*it) && !own.contains_key(*it));
        let changed = stored.find(|name| {
            !is_recorded(kind, name)
                && self.new.setting(kind, name).is_some_and(|it| it.changed.index > began)
        });
        changed.map(|name| label(kind, name))
    }

    /// A sub-workflow inherits the variables of the run, and has values of its own.
    fn in_sub_workflow(&self, spec: &TaskDefinition, task: &Task) -> Option<String> {
        let Action::Workflow(call) = &spec.action else { return None };
        let none = BTreeMap::new();
        let (then, now) = (vars(&none, &self.earlier.run.vars), vars(&none, &self.new.start.vars));
        if let Some(name) = differing(&then, &now).next() {
            return Some(format!("vars.{name}"));
        }
        let mut found = None;
        self.new.source.with_state(&mut |state| {
            found =
                in_callee(state, (self.new.definition, call), self.began(task), &mut Vec::new());
        });
        found
    }

    /// Returns an entry that is no later than the one in which a task got its values.
    fn began(&self, task: &Task) -> LogIndex {
        let attempt = task.attempts.last().map(|last| LogIndex(last.token.0));
        let child = || task.children.last().map(|child| child.begun.index);
        attempt.or_else(child).unwrap_or(self.earlier.run.created.index)
    }
}

/// Names a default or a variable that differs between the latest version of a called workflow and
/// the version at the entry `began`. The values of another namespace are private.
fn in_callee(
    state: &State,
    (caller, call): (&Definition, &Call),
    began: LogIndex,
    seen: &mut Vec<Name>,
) -> Option<String> {
    let name = &call.workflow;
    if call.version.is_some() || !name.is_in(&caller.namespace) || seen.contains(name) {
        return None;
    }
    seen.push(name.clone());
    let stored = state.workflows().get(name)?;
    let now = state.definition(stored.latest().1.definition);
    if stored.latest().1.created_index > began {
        let then = stored.versions.iter().rfind(|(_, it)| it.created_index <= began);
        let Some(then) = then.and_then(|(&number, _)| state.version_definition(name, number))
        else {
            return Some(format!("a version of {name} that is no longer kept"));
        };
        let (passed, none) = (call.params.value(), BTreeMap::new());
        let mut params = then.params.iter().filter(|(it, _)| passed.get(it.as_str()).is_none());
        let param = params
            .find(|(it, old)| now.params.get(*it).is_some_and(|new| new.default != old.default));
        let (old, new) = (vars(&then.vars, &none), vars(&now.vars, &none));
        let var = || differing(&old, &new).find(|it| old.get(it).is_some());
        let found = param.map(|(it, _)| format!("params.{it}"));
        if let Some(value) = found.or_else(|| var().map(|it| format!("vars.{it}"))) {
            return Some(format!("{value} of {name}"));
        }
    }
    now.tasks.iter().find_map(|task| {
        let Action::Workflow(inner) = &task.action else { return None };
        in_callee(state, (now, inner), began, seen)
    })
}

fn vars(of_workflow: &BTreeMap<Name, Json>, of_run: &BTreeMap<Name, Json>) -> Value {
    of_workflow.iter().chain(of_run).map(|(name, it)| (name.to_string(), it.value())).collect()
}

/// Returns the keys whose values differ between two objects.
fn differing<'v>(then: &'v Value, now: &'v Value) -> impl Iterator<Item = String> + 'v {
    let keys = [then, now].into_iter().filter_map(Value::as_object).flat_map(|all| all.keys());
    BTreeSet::from_iter(keys).into_iter().filter(|key| then.get(key) != now.get(key)).cloned()
}

fn label(kind: SettingKind, name: &str) -> String {
    if kind == SettingKind::Variable {
        format!("vars.{name}")
    } else {
        format!("environment {name}")
    }
}
