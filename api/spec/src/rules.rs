//! The scheduling keys beyond `needs` and `trigger_rule`, and the limits on running tasks.

use std::cell::LazyCell;

use quorate_model::workflow::validate::{DefinitionError, EDGES_MAX};
use quorate_model::workflow::{
    ACTIVE_LIMIT_MAX, Action, Definition, OnFailure, PAIRED_NEEDS_MAX, Prerequisite, REQUIRES_MAX,
    TaskDefinition, TaskRules, TriggerRule,
};

use crate::ancestors::Ancestors;
use crate::diagnostic::{Code, Diagnostic};
use crate::needs::{self, Positions};
use crate::report::Path;
use crate::section::{Fields, Item, Reader};
use crate::table::{Schema, keys, shape};
use crate::task::{self, Draft, Need};

pub(crate) static PREREQUISITE: Schema = Schema {
    what: "an entry of `requires`",
    pointer: "/$defs/prerequisite",
    rules: shape! {
        /// A trigger rule over some upstream tasks.
        {"required": ["tasks"]}
    },
    keys: keys! {
        /// Direct or indirect upstream tasks.
        "tasks": {"$ref": "#/$defs/task/properties/needs"},
        /// Results that these tasks must have.
        "rule": {"$ref": "#/$defs/task/properties/trigger_rule"},
    },
    later: &[],
    hints: &[],
};

/// Reads a task's keys, except those under `for_each`.
pub(crate) fn read<'n>(reader: &mut Reader<'n>, fields: &Fields<'n, '_>) -> TaskRules<Need<'n>> {
    TaskRules {
        may_skip: ids(reader, fields.get("may_skip")),
        requires: fields.get("requires").map(|item| requires(reader, item)).unwrap_or_default(),
        teardown_of: ids(reader, fields.get("teardown_of")),
        count_items: fields.get("count_items").is_some_and(|item| reader.flag(item)),
        ..TaskRules::default()
    }
}

/// Reads the keys under `for_each`.
pub(crate) fn read_loop<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    rules: &mut TaskRules<Need<'n>>,
) {
    const CHOICES: [(&str, bool); 2] = [("succeed", false), ("skip", true)];
    let on_empty = fields.get("on_empty");
    rules.skips_if_empty =
        on_empty.is_some_and(|it| reader.one_of(it, &CHOICES, "value for `on_empty`"));
    rules.paired_with = ids(reader, fields.get("paired_with"));
}

/// Reads `max_active` or `max_active_tasks`.
pub(crate) fn limit<'n>(reader: &mut Reader<'n>, item: Option<Item<'n, '_>>) -> Option<u32> {
    let item = item?;
    let limit = reader.whole(item, ACTIVE_LIMIT_MAX)?;
    if limit == 0 {
        let message = format!("`{}` must be at least 1; remove it for no limit", item.path.label());
        reader.bad_value(item, Code::BadValue, message);
    }
    Some(limit)
}

fn ids<'n>(reader: &mut Reader<'n>, item: Option<Item<'n, '_>>) -> Vec<Need<'n>> {
    item.map(|item| needs::ids(reader, item)).unwrap_or_default()
}

fn requires<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>) -> Vec<Prerequisite<Need<'n>>> {
    let nodes = reader.list(item, "a list such as `[{tasks: [setup]}]`").unwrap_or_default();
    if nodes.len() > REQUIRES_MAX {
        let message =
            format!("`requires` has {} entries; the limit is {REQUIRES_MAX}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
    }
    let mut all = Vec::new();
    for (at, node) in nodes.iter().enumerate().take(REQUIRES_MAX) {
        let path = Path::Index(&item.path, at);
        let Some(fields) = reader.fields(node, &path, &PREREQUISITE) else { continue };
        let tasks = reader.need(&fields, "tasks", "for example, add `tasks: [setup]`");
        let rule = fields.get("rule").map(|item| task::trigger_rule(reader, item));
        all.push(Prerequisite {
            tasks: ids(reader, tasks),
            rule: rule.unwrap_or(TriggerRule::AllSuccess),
        });
    }
    all
}

/// Resolves the ids in the rules of all tasks, and reads the workflow's own keys.
pub(crate) fn resolve<'n>(
    reader: &mut Reader<'n>,
    fields: &Fields<'n, '_>,
    (drafts, positions): (&[Draft<'_>], &Positions<'_>),
    definition: &mut Definition,
) {
    let resolved = resolve_ids(reader, drafts, positions, &definition.tasks);
    let per_run = limit(reader, fields.get("max_active_tasks"));
    definition.tasks.iter_mut().for_each(|task| task.active_limits.0.per_run = per_run);
    if !resolved.is_empty() {
        for (at, rules) in resolved {
            definition.tasks[at].rules.0 = Some(Box::new(rules));
        }
        definition.link_rules();
        check_sizes(reader, drafts, &definition.tasks);
    }
    definition.decides_early.0 = fields.get("decide_early").is_some_and(|item| reader.flag(item));
    let Some(item) = fields.get("result_from") else { return };
    let (listed, decisive) = (needs::ids(reader, item), &mut definition.result_from.0);
    for need in &listed {
        match positions.get(&*need.id) {
            Some(&at) => decisive.extend(u32::try_from(at)),
            None => needs::unknown(reader, drafts, "result_from", "lists", need, positions),
        }
    }
    decisive.sort_unstable();
    decisive.dedup();
    if listed.is_empty() {
        reader.bad_value(item, Code::BadValue, "`result_from` must list a task".to_owned());
    } else if definition.on_failure == OnFailure::Stop {
        let message = "`result_from` cannot be used with `on_failure: stop`; remove one of them";
        reader.bad_value(item, Code::Conflict, message.to_owned());
    }
}

/// Returns the tasks that have rules, by position.
fn resolve_ids(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    positions: &Positions<'_>,
    tasks: &[TaskDefinition],
) -> Vec<(usize, TaskRules)> {
    let graph = LazyCell::new(|| Relations::new(tasks));
    let mut all = Vec::new();
    for (at, draft) in drafts.iter().enumerate() {
        let rules = draft.rules.map(|key, need| {
            let Some(&other) = positions.get(&*need.id) else {
                needs::unknown(reader, drafts, key, "lists", need, positions);
                return None;
            };
            let Some((problem, help)) = graph.as_ref()?.problem(key, at, other) else {
                return u32::try_from(other).ok();
            };
            let message = format!("`{key}` of `{}` lists `{}`, {problem}", draft.id, need.id);
            let found = Diagnostic::error(Code::Conflict, message).with_help(help);
            reader.report.add(found.at(need.place.span, need.pointer.clone()));
            None
        });
        if rules != TaskRules::default() {
            all.push((at, rules));
        }
    }
    all
}

struct Relations<'t> {
    tasks: &'t [TaskDefinition],
    ancestors: Ancestors,
    /// For each task, whether it is an approval or is upstream of one.
    leads_to_approval: Vec<bool>,
}

impl<'t> Relations<'t> {
    /// Returns `None` if the tasks have a dependency cycle.
    fn new(tasks: &'t [TaskDefinition]) -> Option<Self> {
        let is_approval = |at: &usize| matches!(tasks[*at].action, Action::Approval(_));
        let mut open: Vec<usize> = (0..tasks.len()).filter(is_approval).collect();
        let mut leads_to_approval = vec![false; tasks.len()];
        while let Some(at) = open.pop() {
            if !std::mem::replace(&mut leads_to_approval[at], true) {
                open.extend(tasks[at].needs.iter().map(|&need| need as usize));
            }
        }
        Some(Self { tasks, ancestors: Ancestors::new(tasks)?, leads_to_approval })
    }

    /// Returns why a key of the task `at` cannot list `other`, and the fix.
    fn problem(&self, key: &str, at: usize, other: usize) -> Option<(&'static str, &'static str)> {
        const CONNECT: &str = "connect the two tasks with `needs`";
        let task = &self.tasks[at];
        let has_outputs = matches!(task.action, Action::Work { .. }) && task.for_each.is_none();
        match key {
            "may_skip" if !has_outputs => Some((
                "but the task cannot write the output `skip`",
                "move `may_skip` to a task that runs on a worker and has no `for_each`",
            )),
            "may_skip" if !self.ancestors.contains(other, at) => {
                Some(("which is not downstream of it", CONNECT))
            }
            // The checks that protect approvals can read conditions, but not scripts.
            "may_skip" => self.leads_to_approval[other]
                .then_some(("which would skip an approval", "use `switch` or `when` instead")),
            _ if !self.ancestors.contains(at, other) => {
                Some(("which is not upstream of it", CONNECT))
            }
            "paired_with" if self.tasks[other].for_each.is_none() => {
                Some(("which has no `for_each`", "list only loops"))
            }
            _ => None,
        }
    }
}

fn check_sizes(reader: &mut Reader<'_>, drafts: &[Draft<'_>], tasks: &[TaskDefinition]) {
    let edges: usize = tasks.iter().map(|task| task.needs.len()).sum();
    if edges > EDGES_MAX {
        let error = DefinitionError::TooManyEdges { edges: edges as u64 };
        let found = Diagnostic::error(Code::Limit, error.to_string());
        reader.report.add(found.with_help("the tasks in `may_skip` and `requires` count too"));
    }
    for (draft, task) in drafts.iter().zip(tasks) {
        let (id, count) = (&draft.id, task.needs.len());
        if !task.rules().paired_with.is_empty() && count > PAIRED_NEEDS_MAX {
            let message = format!(
                "`{id}` depends on {count} tasks; with `paired_with`, the limit is {PAIRED_NEEDS_MAX}"
            );
            let found = Diagnostic::error(Code::Limit, message);
            reader.report.add(found.at(draft.place.span, ""));
        }
    }
}
