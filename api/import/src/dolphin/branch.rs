//! `CONDITIONS` and `SWITCH` tasks, and the rules for the tasks that follow them.
//!
//! DolphinScheduler skips a branch that was not chosen, and then every task whose upstream tasks
//! were all skipped. A task that joins branches therefore runs if any of them ran.

use super::context::Context;
use super::fields::{self, Fields};
use super::javascript;
use super::model::{Task, Version};
use super::task::{Body, Converted, ids};
use crate::yaml::Map;

/// The branches of a task that became a `switch`.
#[derive(Clone, Debug, Default)]
pub(super) struct Branches {
    /// The conditions in order, each with its targets.
    arms: Vec<(String, Vec<usize>)>,
    otherwise: Vec<usize>,
}

impl Branches {
    fn all(&self) -> impl Iterator<Item = &Vec<usize>> {
        self.arms.iter().map(|(_, targets)| targets).chain([&self.otherwise])
    }

    fn has(&self, task: usize) -> bool {
        self.all().any(|targets| targets.contains(&task))
    }

    /// The condition under which one of the branches that pass `is_wanted` is chosen, or `None` if
    /// all pass.
    fn selects(&self, is_wanted: impl Fn(&[usize]) -> bool) -> Option<String> {
        if self.all().all(|targets| is_wanted(targets)) {
            return None;
        }
        let mut rest = is_wanted(&self.otherwise).to_string();
        for (condition, targets) in self.arms.iter().rev() {
            rest = match (is_wanted(targets), rest.as_str()) {
                (true, "true") | (false, "false") => rest,
                (true, "false") => condition.clone(),
                (false, "true") => format!("not ({condition})"),
                (true, _) => format!("({condition}) or ({rest})"),
                (false, _) => format!("not ({condition}) and ({rest})"),
            };
        }
        Some(rest)
    }
}

fn codes(fields: &Fields, key: &str) -> Vec<String> {
    fields.list(key).iter().map(fields::code).filter(|code| !code.is_empty()).collect()
}

/// The codes of the tasks that a branching task can select.
pub(super) fn targets(task: &Task) -> Vec<String> {
    let section = |key: &str| task.params.get(key).map(Fields::of).unwrap_or_default();
    match task.kind.as_str() {
        "CONDITIONS" => {
            let result = section("conditionResult");
            [codes(&result, "successNode"), codes(&result, "failedNode")].concat()
        }
        "SWITCH" => {
            let result = section("switchResult");
            let arms = result.objects("dependTaskList");
            arms.iter().chain([&result]).flat_map(|arm| codes(arm, "nextNode")).collect()
        }
        _ => Vec::new(),
    }
}

/// The codes of the tasks whose state a `CONDITIONS` task tests.
pub(super) fn tested(task: &Task) -> Vec<String> {
    let dependence = task.params.get("dependence").filter(|_| task.kind == "CONDITIONS");
    let groups = dependence.map(Fields::of).unwrap_or_default().objects("dependTaskList");
    let items = groups.iter().flat_map(|group| group.objects("dependItemList"));
    items.map(|item| tested_code(&item)).collect()
}

fn tested_code(item: &Fields) -> String {
    fields::text(item.first(&["depTaskCode", "depTasks"]))
}

fn find(context: &Context<'_, '_>, code: &str) -> Result<usize, String> {
    context.entry.task(code).ok_or_else(|| {
        format!(
            "it refers to task {code}, which is not in the workflow; DolphinScheduler keeps old \
             task codes when it imports or copies a workflow"
        )
    })
}

fn find_all(context: &Context<'_, '_>, fields: &Fields, key: &str) -> Result<Vec<usize>, String> {
    codes(fields, key).iter().map(|code| find(context, code)).collect()
}

pub(super) fn is_or(fields: &Fields) -> bool {
    fields.variant("relation", &["AND", "OR"]) == "OR"
}

pub(super) fn conditions(context: &mut Context<'_, '_>, params: &Fields, at: usize) -> Converted {
    let (dependence, result) = (params.object("dependence"), params.object("conditionResult"));
    let join = |terms: Vec<String>, is_or: bool| match terms.as_slice() {
        [] => (!is_or).to_string(),
        _ => terms.join(if is_or { " or " } else { " and " }),
    };
    let groups = dependence.objects("dependTaskList");
    let mut terms = Vec::new();
    for group in &groups {
        let items = group.objects("dependItemList");
        let tests = items.iter().map(|item| test(context, item)).collect::<Result<_, _>>()?;
        let term = join(tests, is_or(group));
        terms.push(if groups.len() > 1 && items.len() > 1 { format!("({term})") } else { term });
    }
    let arms = vec![(join(terms, is_or(&dependence)), find_all(context, &result, "successNode")?)];
    let otherwise = find_all(context, &result, "failedNode")?;
    Ok(finish(context, at, Branches { arms, otherwise }))
}

fn test(context: &Context<'_, '_>, item: &Fields) -> Result<String, String> {
    let at = find(context, &tested_code(item))?;
    let (task, state) = (context.task(at), format!("{}.state", context.reference(at)));
    Ok(match item.variant("status", &[]).as_str() {
        // A forbidden task has no state, so it meets no test.
        _ if task.disabled => "false".to_owned(),
        "SUCCESS" | "7" => format!("{state} == \"succeeded\""),
        "FAILURE" | "6" => format!("{state} == \"failed\""),
        other => return Err(format!("it tests for the state {other:?}, which is not supported")),
    })
}

pub(super) fn switch(context: &mut Context<'_, '_>, params: &Fields, at: usize) -> Converted {
    params.ignore(&["rawScript", "nextBranch"]);
    let result = params.object("switchResult");
    let mut branches =
        Branches { arms: Vec::new(), otherwise: find_all(context, &result, "nextNode")? };
    for arm in result.objects("dependTaskList") {
        let (condition, targets) = (arm.word("condition"), find_all(context, &arm, "nextNode")?);
        // Up to 3.1, an arm without a condition is always true, and later never. Some releases
        // store the default as one.
        if condition.is_empty() && !context.workflow.since(3, 2, 0) {
            branches.arms.push(("true".to_owned(), targets));
            continue;
        }
        if condition.is_empty() && targets == branches.otherwise {
            continue;
        }
        let condition = if condition.is_empty() { "false" } else { &condition };
        branches.arms.push((javascript::translate(context, condition)?, targets));
    }
    if branches.otherwise.is_empty() {
        context.changed("without a default branch, the switch succeeds if no condition is true");
    }
    Ok(finish(context, at, branches))
}

fn finish(context: &mut Context<'_, '_>, at: usize, branches: Branches) -> Body {
    let then = |targets: &[usize]| ids(context, targets.iter().copied());
    let arm = |when: &str, targets| Map::new().with("when", when).with("then", then(targets));
    let mut arms: Vec<Map> =
        branches.arms.iter().map(|(when, targets)| arm(when, targets)).collect();
    match (arms.is_empty(), branches.otherwise.as_slice()) {
        (true, otherwise) => arms.push(arm("true", otherwise)),
        (false, []) => {}
        (false, otherwise) => arms.push(Map::new().with("else", then(otherwise))),
    }
    context.branches.insert(at, branches);
    Body::of("switch", arms)
}

impl Context<'_, '_> {
    fn tests_states(&self, at: usize) -> bool {
        self.task(at).kind == "CONDITIONS" && !self.task(at).disabled
    }

    /// Whether a `CONDITIONS` task follows the task, so that later tasks may run after it failed.
    pub(super) fn is_tested(&self, at: usize) -> bool {
        self.graph.after[at].iter().any(|&after| self.tests_states(after))
    }

    /// Whether only `CONDITIONS` tasks follow the task, so that its failure does not fail the run.
    pub(super) fn is_only_tested(&self, at: usize) -> bool {
        self.is_tested(at)
            && !self.branches.contains_key(&at)
            && self.graph.after[at].iter().all(|&after| self.tests_states(after))
    }
}

/// The keys `needs`, `when` and `trigger_rule`.
pub(super) fn dependencies(context: &mut Context<'_, '_>, at: usize) -> Map {
    let before = &context.graph.before[at];
    let is_target = |other: &usize| context.branches.get(other).is_some_and(|of| of.has(at));
    let (switches, plain): (Vec<usize>, Vec<usize>) = before.iter().copied().partition(is_target);
    let mut conditions = Vec::new();
    if before.len() > 1 {
        conditions.extend(switches.iter().filter_map(|&switch| selection(context, switch, at)));
    }
    let is_forgotten =
        |other: &usize| context.branches.contains_key(other) && !context.task(*other).disabled;
    if context.workflow.version < Version::V33 && plain.iter().any(is_forgotten) {
        context.note("no branch of the task before it selects this task, so it never runs");
        conditions.push("false".to_owned());
    }
    let skippable = before.iter().filter(|other| context.conditional.contains(other)).count();
    let may_all_be_skipped = skippable > 0 && skippable == before.len();
    // Up to 3.2, a `CONDITIONS` task also runs after a failure that still fails the run.
    let survives_failure = context.tests_states(at)
        && context.branches.contains_key(&at)
        && context.workflow.version < Version::V33
        && plain.iter().any(|&other| !context.is_only_tested(other));
    let state = |&other: &usize| format!("{}.state", context.reference(other));
    let mut is_guarded = false;
    let mut rule = if survives_failure {
        let later = plain.iter().filter(|&&other| !context.graph.before[other].is_empty());
        let guards: Vec<_> =
            later.map(|other| format!("{} != \"upstream_failed\"", state(other))).collect();
        is_guarded = !guards.is_empty();
        conditions.extend(guards);
        Some("all_done")
    } else if before.len() < 2 || (skippable == 0 && switches.is_empty()) {
        None
    } else if switches.is_empty() {
        Some("none_failed_min_one_success")
    } else {
        Some("none_failed")
    };
    if may_all_be_skipped && matches!(rule, Some("all_done" | "none_failed")) {
        let ran: Vec<_> =
            before.iter().map(|other| format!("{} != \"skipped\"", state(other))).collect();
        conditions.push(ran.join(" or "));
    }
    // A condition on a state would otherwise change the default rule to `all_done`.
    let arms = context.branches.get(&at).into_iter().flat_map(|branches| &branches.arms);
    if conditions.iter().chain(arms.map(|(when, _)| when)).any(|when| when.contains(".state ")) {
        rule = rule.or(Some("all_success"));
    }
    if is_guarded {
        context.changed(
            "if a failure further upstream keeps a tested task from running, this \
             task is skipped, so a later task that also follows other tasks still \
             runs",
        );
    }
    if may_all_be_skipped || !switches.is_empty() || !conditions.is_empty() {
        context.conditional.insert(at);
    }
    let when = match conditions.as_slice() {
        [] | [_] => conditions.concat(),
        _ => format!("({})", conditions.join(") and (")),
    };
    let mut keys = Map::new();
    keys.set_nonempty("needs", ids(context, plain));
    keys.set_nonempty("when", when);
    keys.set_nonempty("trigger_rule", rule);
    keys
}

/// The condition for a branch's target that has other upstream tasks too. Quorate would run it
/// after any of them, but DolphinScheduler skips it unless it was chosen. Up to 3.2, it also runs
/// if a `SWITCH` chose a task that leads to it.
fn selection(context: &Context<'_, '_>, switch: usize, at: usize) -> Option<String> {
    let task = context.task(switch);
    let joins = task.kind == "SWITCH" && context.workflow.version < Version::V33;
    let mut wanted = if joins { context.graph.upstream(at) } else { [].into() };
    wanted.insert(at);
    let branches = context.branches.get(&switch).filter(|_| !task.disabled)?;
    let condition = branches.selects(|targets| targets.iter().any(|one| wanted.contains(one)))?;
    if !context.conditional.contains(&switch) {
        return Some(condition);
    }
    Some(format!("{}.state == \"skipped\" or ({condition})", context.reference(switch)))
}
