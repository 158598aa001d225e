//! Conditional execution: the `when` and `switch` keys.

use std::collections::BTreeSet;

use quorate_expression::syntax::Tree;
use quorate_model::workflow::validate::{ARMS_MAX, CONDITION_BYTES_MAX};
use quorate_model::workflow::{Action, Arm, Switch, TaskDefinition, TriggerRule};

use crate::diagnostic::{Code, Diagnostic};
use crate::needs::{self, Positions};
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::state;
use crate::table::{Schema, keys, shape};
use crate::task::{Draft, Need};

/// The most tasks above a target that are searched for another branch.
const SEARCHED_MAX: usize = 1_000;

pub(crate) static ARM: Schema = Schema {
    what: "a `switch` branch",
    pointer: "/$defs/arm",
    rules: shape! {
        /// A branch: a condition and its tasks. The last branch can be `else`, which is taken if no
        /// condition is true.
        {"oneOf": [{"required": ["when", "then"]}, {"required": ["else"]}]}
    },
    keys: keys! {
        "when" | "if" | "condition" [Condition]: {"$ref": "#/$defs/task/properties/when"},
        /// Tasks to run if the condition is true. They implicitly depend on the switch.
        "then": {
            "anyOf": [
                {"$ref": "#/$defs/task/properties/id"},
                {"type": "array", "items": {"$ref": "#/$defs/task/properties/id"}},
            ],
        },
        /// Tasks to run if no condition is true.
        "else" | "default" | "otherwise": {
            "anyOf": [
                {"$ref": "#/$defs/task/properties/id"},
                {"type": "array", "items": {"$ref": "#/$defs/task/properties/id"}},
            ],
        },
    },
    later: &[],
    hints: &[],
};

/// The targets of each switch arm, as written. The last entry is for `else` and is always present.
pub(crate) type Targets<'n> = Vec<Vec<Need<'n>>>;

/// Reads `when`: an expression, with or without `${{ }}` around it.
pub(crate) fn condition<'n>(reader: &mut Reader<'n>, item: Item<'n, '_>, index: usize) -> String {
    let Some(text) = reader.text(item) else { return String::new() };
    if text.len() > CONDITION_BYTES_MAX {
        let bytes = text.len();
        let message = format!("the condition is {bytes} bytes; the limit is {CONDITION_BYTES_MAX}");
        reader.bad_value(item, Code::Limit, message);
    } else {
        reader.condition(item, text, index);
    }
    text.to_owned()
}

/// The trigger rule of a task that sets none. A condition that checks for an upstream failure needs
/// `all_done`: under the default rule it would never be evaluated after a failure.
pub(crate) fn trigger_rule(
    when: Option<&str>,
    action: &Action,
    targets: &Targets<'_>,
) -> TriggerRule {
    let tree = |text| Tree::of_condition(text).unwrap_or_default();
    let arms = action.switch().into_iter().flat_map(|switch| &switch.arms);
    let arms: Vec<Tree<'_>> = arms.map(|arm| tree(&arm.when)).collect();
    // If an arm checks for success, `else` handles the failure.
    let has_else = targets.last().is_some_and(|otherwise| !otherwise.is_empty());
    let tests_failure =
        |it: &Tree<'_>| it.calls(&["failure", "always"]) || state::expects_failure(it);
    let needs_all_done = has_else && arms.iter().any(state::reads_task_state)
        || when.map(tree).iter().chain(&arms).any(tests_failure);
    if needs_all_done { TriggerRule::AllDone } else { TriggerRule::default() }
}

/// Reads `switch`: its conditions and the ids of its targets.
pub(crate) fn switch<'n>(
    reader: &mut Reader<'n>,
    item: Item<'n, '_>,
    index: usize,
) -> (Switch, Targets<'n>) {
    let mut switch = Switch { arms: Vec::new(), otherwise: Vec::new() };
    let (mut targets, mut otherwise) = (Vec::new(), None);
    let what = "a list of `- when: CONDITION` with `then: [TASK]`";
    let Some(nodes) = reader.list(item, what) else { return (switch, vec![Vec::new()]) };
    if nodes.is_empty() {
        reader.bad_value(
            item,
            Code::BadValue,
            "`switch` has no branches; add at least one".to_owned(),
        );
    }
    if nodes.len() > ARMS_MAX {
        let message = format!("too many branches ({}); the limit is {ARMS_MAX}", nodes.len());
        reader.bad_value(item, Code::Limit, message);
        return (switch, vec![Vec::new()]);
    }
    for (at, node) in nodes.iter().enumerate() {
        let path = Path::Index(&item.path, at);
        let Some(fields) = reader.fields(node, &path, &ARM) else { continue };
        if let Some(last) = fields.get("else") {
            let stands_alone = fields.get("when").is_none() && fields.get("then").is_none();
            if !stands_alone || otherwise.is_some() || at + 1 < nodes.len() {
                let message =
                    "`else` must be the last branch and cannot have `when` or `then`".to_owned();
                reader.bad_value(last, Code::Conflict, message);
            }
            otherwise = Some(needs::ids(reader, last));
            continue;
        }
        let help = "use `- when: CONDITION` and `then: [TASK]`, or `- else: [TASK]`";
        let when = reader.need(&fields, "when", help).map(|item| condition(reader, item, index));
        switch.arms.push(Arm { when: when.unwrap_or_default(), then: Vec::new() });
        let then = reader.need(&fields, "then", help).map(|item| needs::ids(reader, item));
        targets.push(then.unwrap_or_default());
    }
    targets.push(otherwise.unwrap_or_default());
    (switch, targets)
}

/// Resolves the targets of each switch. Each target implicitly depends on its switch.
pub(crate) fn resolve(
    reader: &mut Reader<'_>,
    drafts: &[Draft<'_>],
    tasks: &mut [TaskDefinition],
    positions: &Positions<'_>,
) {
    for (draft, at) in drafts.iter().zip(0u32..) {
        let mut found: Vec<Vec<u32>> = Vec::with_capacity(draft.targets.len());
        for names in &draft.targets {
            let mut arm = Vec::with_capacity(names.len());
            for name in names {
                let Some(&target) = positions.get(&*name.id) else {
                    needs::unknown(reader, drafts, &draft.id, "branches to", name, positions);
                    continue;
                };
                arm.push(u32::try_from(target).unwrap_or(u32::MAX));
                let task = &mut tasks[target];
                if let Err(place) = task.needs.binary_search(&at) {
                    task.needs.insert(place, at);
                }
                if task.trigger_rule == TriggerRule::Always {
                    let message = format!(
                        "`{}` is a branch of `{}`, so its trigger rule cannot be `always`",
                        name.id, draft.id
                    );
                    let found = Diagnostic::error(Code::Conflict, message);
                    reader.report.add(found.at(name.place.span, name.pointer.clone()));
                }
            }
            arm.sort_unstable();
            arm.dedup();
            found.push(arm);
        }
        if let Action::Switch(switch) = &mut tasks[at as usize].action {
            switch.otherwise = found.pop().unwrap_or_default();
            for (arm, then) in switch.arms.iter_mut().zip(found) {
                arm.then = then;
            }
        }
    }
}

/// Lets a target join the other branches of its switch. If it needs a task that runs only in another
/// branch, the default rule would skip it whatever the switch chose.
pub(crate) fn join_targets(drafts: &[Draft<'_>], tasks: &mut [TaskDefinition]) {
    let mut joins = Vec::new();
    for (switch, at) in tasks.iter().zip(0..).filter_map(|(it, at)| Some((it.action.switch()?, at)))
    {
        let arms: Vec<_> = switch.all_targets().collect();
        for &target in arms.iter().copied().flatten() {
            let is_with =
                |other: u32| arms.iter().any(|arm| arm.contains(&other) && arm.contains(&target));
            let is_rival =
                |other: u32| !is_with(other) && arms.iter().any(|arm| arm.contains(&other));
            let is_open = drafts.get(target as usize).is_some_and(|draft| !draft.has_explicit_rule);
            if is_open && requires_any(tasks, (at, target), &is_rival) {
                joins.push(target as usize);
            }
        }
    }
    joins.into_iter().for_each(|at| tasks[at].trigger_rule = TriggerRule::NoneFailedMinOneSuccess);
}

/// Whether `target` starts only after the success of a wanted task, which comes after `switch`.
fn requires_any(
    tasks: &[TaskDefinition],
    (switch, target): (u32, u32),
    is_wanted: &dyn Fn(u32) -> bool,
) -> bool {
    let (mut open, mut seen) = (vec![target], BTreeSet::from([switch]));
    while let Some(task) = open.pop().filter(|_| seen.len() <= SEARCHED_MAX) {
        let task = tasks.get(task as usize).filter(|it| it.trigger_rule == TriggerRule::AllSuccess);
        for &need in task.into_iter().flat_map(|task| &task.needs) {
            if seen.insert(need) {
                if is_wanted(need) {
                    return true;
                }
                open.push(need);
            }
        }
    }
    false
}

/// Records the upstream tasks whose state a task's conditions read.
pub(crate) fn record_state_reads(tasks: &mut [TaskDefinition], state_reads: &[(usize, usize)]) {
    for &(task, before) in state_reads {
        let Some(task) = tasks.get_mut(task) else { continue };
        let before = u32::try_from(before).unwrap_or(u32::MAX);
        if let (Ok(_), Err(place)) =
            (task.needs.binary_search(&before), task.judges.binary_search(&before))
        {
            task.judges.insert(place, before);
        }
    }
}
