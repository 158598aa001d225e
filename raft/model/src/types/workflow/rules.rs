//! Scheduling rules beyond one trigger rule over `needs`, and limits on running tasks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use super::validate::DefinitionError;
use super::{Action, Definition, OnFailure, TaskDefinition, TriggerRule};
use crate::format::since;
use crate::types::id::{Json, Name};

/// Maximum number of entries in a task's `requires`.
pub const REQUIRES_MAX: usize = 16;

/// Maximum number of upstream tasks of a paired loop, whose rules are evaluated for every item.
pub const PAIRED_NEEDS_MAX: usize = 100;

/// Maximum value of a limit on running tasks.
pub const ACTIVE_LIMIT_MAX: u32 = 1_000_000;

/// Limits on the attempts that run at once. The items of a loop count for the loop's run and task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActiveLimits {
    /// The limit for all tasks of one run. It is the same in every task of a workflow.
    pub per_run: Option<u32>,
    /// The limit for this task in all runs of its workflow.
    pub per_task: Option<u32>,
}

impl ActiveLimits {
    pub(crate) fn is_set(self) -> bool {
        self != Self::default()
    }
}

/// A trigger rule over some upstream tasks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Prerequisite<T = u32> {
    /// The upstream tasks.
    pub tasks: Vec<T>,
    /// The results that they must have.
    pub rule: TriggerRule,
}

/// The optional scheduling rules of a task.
// A definition holds ascending positions. Each upstream task here is also in `needs`, so that
// propagation, reruns and staleness follow one kind of edge.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct TaskRules<T = u32> {
    /// The downstream tasks that the output `skip` may name.
    pub may_skip: Vec<T>,
    /// The upstream tasks that may skip this task.
    pub skipped_by: Vec<T>,
    /// Rules that are checked, in order, before the trigger rule.
    pub requires: Vec<Prerequisite<T>>,
    /// The setup tasks whose work this task removes. One of them must have succeeded.
    pub teardown_of: Vec<T>,
    /// The upstream loops of which each item sees only the item with its own index.
    pub paired_with: Vec<T>,
    /// The upstream tasks that only these rules name. The trigger rule does not count them.
    pub indirect: Vec<T>,
    /// Whether each item of an upstream loop counts as a task.
    pub count_items: bool,
    /// Whether the loop is skipped if it has no items, or only skipped ones.
    pub skips_if_empty: bool,
}

impl<T> Default for TaskRules<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> TaskRules<T> {
    const fn new() -> Self {
        Self {
            may_skip: Vec::new(),
            skipped_by: Vec::new(),
            requires: Vec::new(),
            teardown_of: Vec::new(),
            paired_with: Vec::new(),
            indirect: Vec::new(),
            count_items: false,
            skips_if_empty: false,
        }
    }

    /// Converts and sorts each list of tasks. `convert` also receives the key of the list.
    pub fn map<U: Ord>(&self, mut convert: impl FnMut(&str, &T) -> Option<U>) -> TaskRules<U> {
        let mut list = |key: &str, tasks: &[T]| {
            let sorted: BTreeSet<U> = tasks.iter().filter_map(|task| convert(key, task)).collect();
            Vec::from_iter(sorted)
        };
        let requires = self.requires.iter();
        TaskRules {
            requires: requires
                .map(|it| Prerequisite { tasks: list("requires", &it.tasks), rule: it.rule })
                .collect(),
            may_skip: list("may_skip", &self.may_skip),
            skipped_by: list("skipped_by", &self.skipped_by),
            teardown_of: list("teardown_of", &self.teardown_of),
            paired_with: list("paired_with", &self.paired_with),
            indirect: list("indirect", &self.indirect),
            count_items: self.count_items,
            skips_if_empty: self.skips_if_empty,
        }
    }

    fn upstream_lists(&self) -> impl Iterator<Item = &Vec<T>> {
        let own = [&self.skipped_by, &self.teardown_of, &self.paired_with, &self.indirect];
        self.requires.iter().map(|it| &it.tasks).chain(own)
    }
}

impl TaskDefinition {
    /// Returns the optional scheduling rules, which are empty for most tasks.
    #[must_use]
    pub fn rules(&self) -> &TaskRules {
        static NONE: TaskRules = TaskRules::new();
        self.rules.as_deref().unwrap_or(&NONE)
    }

    /// Returns the predecessors that the trigger rule counts.
    pub fn direct_needs(&self) -> impl Iterator<Item = &u32> + Clone {
        self.needs.iter().filter(|need| self.rules().indirect.binary_search(need).is_err())
    }
}

impl Definition {
    /// Returns a task's optional scheduling rules with ids in place of positions.
    #[must_use]
    pub fn named_rules(&self, task: &TaskDefinition) -> Option<TaskRules<Name>> {
        Some(task.rules.as_deref()?.map(|_, &at| Some(self.tasks.get(at as usize)?.id.clone())))
    }

    /// Derives `skipped_by` and `indirect`, and adds the upstream tasks of all rules to `needs`.
    /// Call it once, after the other rules are set.
    pub fn link_rules(&mut self) {
        for at in (0_u32..).take(self.tasks.len()) {
            let targets = self.tasks[at as usize].rules().may_skip.clone();
            for target in targets {
                if let Some(target) = self.tasks.get_mut(target as usize) {
                    target.rules.0.get_or_insert_default().skipped_by.push(at);
                }
            }
        }
        for task in &mut self.tasks {
            let Some(rules) = &mut task.rules.0 else { continue };
            let mut named: BTreeSet<u32> = rules.upstream_lists().flatten().copied().collect();
            named.retain(|at| task.needs.binary_search(at).is_err());
            task.needs.extend(&named);
            task.needs.sort_unstable();
            rules.indirect = named.into_iter().collect();
        }
    }

    /// Returns the positions of the tasks that a task's outputs skip, or the first invalid value.
    pub(crate) fn skipped_by_outputs(
        &self,
        task: &TaskDefinition,
        outputs: Option<&Json>,
    ) -> Result<Vec<u32>, String> {
        let allowed = &task.rules().may_skip;
        let Some(outputs) = outputs.filter(|_| !allowed.is_empty()).map(Json::value) else {
            return Ok(Vec::new());
        };
        let mut ids = listed_ids(&outputs["skip"]).ok_or_else(|| outputs["skip"].to_string())?;
        let mut skipped = allowed.clone();
        skipped
            .retain(|&at| self.tasks.get(at as usize).is_some_and(|it| ids.remove(it.id.as_str())));
        ids.pop_first().map_or(Ok(skipped), Err)
    }
}

/// Reads a JSON list, a string with such a list, or ids with commas or spaces between them.
fn listed_ids(value: &Value) -> Option<BTreeSet<String>> {
    match value {
        Value::Null => Some(BTreeSet::new()),
        Value::String(text) if text.trim_start().starts_with('[') => {
            serde_json::from_str(text).ok()
        }
        Value::String(text) => {
            Some(text.split([',', ' ']).filter(|id| !id.is_empty()).map(str::to_owned).collect())
        }
        Value::Array(ids) => ids.iter().map(|id| id.as_str().map(str::to_owned)).collect(),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => None,
    }
}

/// Marks the rules that format 3 added. A marker on a unit variant would change its JSON form.
pub(super) fn serialize_rule<S: Serializer>(rule: &TriggerRule, to: S) -> Result<S::Ok, S::Error> {
    let is_new = *rule as u8 > TriggerRule::Always as u8;
    if is_new { since::<3, _, _>(rule, to) } else { rule.serialize(to) }
}

/// Validates the rules of a definition whose `needs` are valid.
pub(super) fn check(definition: &Definition) -> Result<(), DefinitionError> {
    let invalid = |why: String| Err(DefinitionError::BadRules(why));
    let is_task = |&at: &u32| definition.tasks.get(at as usize).is_some_and(|it| it.hook.is_none());
    let decisive = &*definition.result_from;
    if !decisive.is_sorted_by(|a, b| a < b) || !decisive.iter().all(is_task) {
        return invalid("`result_from` must list tasks of the DAG, in order".to_owned());
    }
    if !decisive.is_empty() && definition.on_failure == OnFailure::Stop {
        return invalid("`result_from` cannot be used with `on_failure: stop`".to_owned());
    }
    for (at, task) in (0..).zip(&definition.tasks) {
        let limits = [task.active_limits.per_run, task.active_limits.per_task];
        if limits.contains(&Some(0)) {
            return invalid(format!("task {} has a limit of 0 running tasks", task.id));
        }
        if task.rules.is_some() && !is_linked(&definition.tasks, at, task) {
            return invalid(format!("the rules of task {} do not match the DAG", task.id));
        }
    }
    Ok(())
}

fn is_linked(tasks: &[TaskDefinition], at: u32, task: &TaskDefinition) -> bool {
    let rules = task.rules();
    let is_target = |&other: &u32| {
        tasks.get(other as usize).is_some_and(|it| it.rules().skipped_by.binary_search(&at).is_ok())
    };
    let has_outputs = matches!(task.action, Action::Work { .. }) && task.for_each.is_none();
    rules.requires.len() <= REQUIRES_MAX
        && rules.upstream_lists().chain([&rules.may_skip]).all(|it| it.is_sorted_by(|a, b| a < b))
        && rules.upstream_lists().flatten().all(|need| task.needs.binary_search(need).is_ok())
        && rules.may_skip.iter().all(is_target)
        && (rules.may_skip.is_empty() || has_outputs)
        && (rules.paired_with.is_empty()
            || task.for_each.is_some() && task.needs.len() <= PAIRED_NEEDS_MAX)
}
