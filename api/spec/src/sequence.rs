//! Makes `order: sequential` pass over the tasks that may not run.
//!
//! [`needs::in_sequence`](crate::needs::in_sequence) chains each task to the one before it, so a skip
//! spreads to the end. Here a task instead waits for the optional tasks before it with
//! `none_failed`, and requires the success of the last task that is not optional.

use std::collections::{BTreeSet, HashMap};

use quorate_model::workflow::{Bystands, Prerequisite, TaskDefinition, TriggerRule};
use serde_json::json;

use crate::edition::{self, Keep};
use crate::reference::references_of_condition;
use crate::section::Reader;
use crate::task::{Draft, Need};

/// The most rules that one task inherits. A task has room for twice as many.
const GATES_MAX: usize = 7;

/// What the next task waits for.
#[derive(Clone, Debug, Default)]
struct Tail {
    /// These must succeed.
    must: BTreeSet<usize>,
    /// These must end without a failure.
    may: BTreeSet<usize>,
    /// Further rules, such as "a task or its fallback has succeeded".
    gates: Vec<(BTreeSet<usize>, TriggerRule)>,
    /// An optional target of a switch. Its state does not show whether its branch was chosen, so the
    /// next task becomes a target too.
    target: Option<usize>,
}

/// The dependencies that replace those of a task.
struct Step {
    at: usize,
    needs: BTreeSet<usize>,
    /// Without it, the task keeps its rule and gains only `needs`.
    tail: Option<Tail>,
}

/// Rewrites the implicit dependencies, or notes that a newer edition would.
pub(crate) fn pass_over_optional(
    reader: &mut Reader<'_>,
    drafts: &mut [Draft<'_>],
    tasks: &mut [TaskDefinition],
) {
    if !drafts.iter().zip(&*tasks).any(|(draft, task)| is_optional(draft, task)) {
        return;
    }
    let steps = Walk::new(drafts, tasks).steps();
    let Some(first) = steps.first().map(|step| step.at) else { return };
    if reader.has_at(edition::SEQUENCE_SKIPS_ONE, drafts[first].place) {
        return steps.into_iter().for_each(|step| apply(drafts, tasks, step));
    }
    let later = drafts.iter().zip(&*tasks).skip(first).filter(|(draft, _)| is_implicit(draft));
    for (draft, task) in later {
        let ids: Vec<&str> = draft.needs.iter().map(|need| &*need.id).collect();
        let ids = if let [only] = ids[..] { json!(only) } else { json!(ids) };
        reader.keep(|| Keep::key(draft.mapping, "needs", ids));
        if task.trigger_rule == TriggerRule::NoneFailedMinOneSuccess && !draft.has_explicit_rule {
            reader.keep(|| Keep::key(draft.mapping, "trigger_rule", json!(task.trigger_rule)));
        }
    }
}

fn is_implicit(draft: &Draft<'_>) -> bool {
    !draft.has_explicit_needs && !draft.needs.is_empty()
}

fn is_optional(draft: &Draft<'_>, task: &TaskDefinition) -> bool {
    task.when.is_some()
        || matches!(task.trigger_rule, TriggerRule::OneFailed | TriggerRule::AllFailed)
        || !draft.rules.teardown_of.is_empty()
}

fn apply(drafts: &mut [Draft<'_>], tasks: &mut [TaskDefinition], Step { at, needs, tail }: Step) {
    let (place, pointer) = (drafts[at].place, format!("/tasks/{at}/id"));
    let named = |all: &BTreeSet<usize>| -> Vec<_> {
        let ids = all.iter().map(|&other| drafts[other].id.clone()).filter(|id| !id.is_empty());
        ids.map(|id| Need { id, place, pointer: pointer.clone() }).collect()
    };
    let (needs, own) = (named(&needs), named(&[at].into()));
    let Some(Tail { must, mut gates, target, .. }) = tail else {
        drafts[at].needs = needs;
        return;
    };
    gates.extend((!must.is_empty()).then_some((must, TriggerRule::AllSuccess)));
    let gates = gates.iter().map(|(tasks, rule)| Prerequisite { tasks: named(tasks), rule: *rule });
    let gates: Vec<_> = gates.collect();
    if let Some(target) = target.map(|target| drafts[target].id.clone()) {
        let arms = drafts[..at].iter_mut().flat_map(|draft| &mut draft.targets);
        arms.filter(|arm| arm.iter().any(|it| it.id == target))
            .for_each(|arm| arm.extend(own.clone()));
    }
    if !gates.is_empty() && tasks[at].conduct.bystands == Bystands::Nowhere {
        tasks[at].conduct.0.bystands = Bystands::Indirectly;
    }
    drafts[at].needs = needs;
    drafts[at].rules.requires.extend(gates);
    tasks[at].trigger_rule = TriggerRule::NoneFailed;
}

struct Walk<'d, 'n> {
    drafts: &'d [Draft<'n>],
    tasks: &'d [TaskDefinition],
    places: HashMap<&'d str, usize>,
    targets: BTreeSet<&'d str>,
    /// For each task so far, the tail after it if it is optional.
    passed_on: Vec<Option<Tail>>,
}

impl<'d, 'n> Walk<'d, 'n> {
    fn new(drafts: &'d [Draft<'n>], tasks: &'d [TaskDefinition]) -> Self {
        let places = drafts.iter().enumerate().map(|(at, draft)| (&*draft.id, at)).collect();
        let targets = drafts.iter().flat_map(|draft| draft.targets.iter().flatten());
        Self {
            drafts,
            tasks,
            places,
            targets: targets.map(|it| &*it.id).collect(),
            passed_on: Vec::new(),
        }
    }

    fn steps(mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (at, (draft, task)) in self.drafts.iter().zip(self.tasks).enumerate() {
            let named = draft.needs.iter().filter_map(|need| self.places.get(&*need.id).copied());
            let named: BTreeSet<usize> = named.collect();
            let (mut tail, judged) = (self.before(at, &named), self.judged(at));
            let step = is_implicit(draft).then(|| self.step(at, &named, &tail, &judged)).flatten();
            let needs = step.as_ref().map_or(&named, |step| &step.needs);
            let required = draft.rules.requires.iter().flat_map(|it| &it.tasks);
            let required = required.filter_map(|need| self.places.get(&*need.id));
            let mut stated = required.chain(named.iter().filter(|_| draft.has_explicit_needs));
            let follows_optional = task.trigger_rule == TriggerRule::AllSuccess
                && stated.any(|&need| self.after(need).is_some());
            let passed_on = (is_optional(draft, task) || follows_optional).then(|| {
                self.add_optional(at, &mut tail, needs, &judged);
                tail
            });
            self.passed_on.push(passed_on);
            steps.extend(step);
        }
        steps
    }

    fn after(&self, task: usize) -> Option<&Tail> {
        self.passed_on.get(task)?.as_ref()
    }

    /// Whether the task is the first after the branches of a switch, which is its first need.
    fn is_join(&self, at: usize, named: &BTreeSet<usize>) -> bool {
        is_implicit(&self.drafts[at]) && named.len() > 1
    }

    /// What a task waits for, were it to pass over the optional ones among `named`.
    fn before(&self, at: usize, named: &BTreeSet<usize>) -> Tail {
        let (draft, rule, mut tail) =
            (&self.drafts[at], self.tasks[at].trigger_rule, Tail::default());
        let is_join = self.is_join(at, named);
        let has_own_rule = matches!(
            rule,
            TriggerRule::OneSuccess
                | TriggerRule::NoneFailed
                | TriggerRule::NoneFailedMinOneSuccess
        );
        if draft.has_explicit_needs && has_own_rule && !named.is_empty() {
            tail.gates.push((named.clone(), rule));
        } else {
            for &need in named.iter().take(if is_join { 1 } else { named.len() }) {
                let own = Tail { must: [need].into(), ..Tail::default() };
                let other = self.after(need).unwrap_or(&own);
                tail.must.extend(&other.must);
                tail.may.extend(&other.may);
                tail.gates.extend(other.gates.iter().cloned());
                tail.target = tail.target.or(other.target);
            }
            tail.may.extend(named.iter().skip(1).filter(|_| is_join));
        }
        tail.gates.truncate(GATES_MAX);
        Tail { target: self.targets.contains(&*draft.id).then_some(at).or(tail.target), ..tail }
    }

    /// The tasks whose state the condition of a task reads.
    fn judged(&self, at: usize) -> BTreeSet<usize> {
        let Some(when) = &self.tasks[at].when else { return BTreeSet::new() };
        let names = quorate_expression::references_of_condition(when).unwrap_or_default();
        let read = references_of_condition(names, when).into_iter().filter_map(|it| {
            let [id, field, ..] = &it.fields[..] else { return None };
            self.places.get(id.as_str()).copied().filter(|_| it.root == "tasks" && field == "state")
        });
        read.collect()
    }

    fn step(
        &self,
        at: usize,
        named: &BTreeSet<usize>,
        tail: &Tail,
        judged: &BTreeSet<usize>,
    ) -> Option<Step> {
        use TriggerRule::{AllDone, AllSuccess, NoneFailed, NoneFailedMinOneSuccess, OneFailed};
        let (draft, task) = (&self.drafts[at], &self.tasks[at]);
        self.after(*named.first()?)?;
        let is_plain_join =
            task.trigger_rule == NoneFailedMinOneSuccess && !draft.has_explicit_rule;
        if task.trigger_rule == AllSuccess || is_plain_join {
            return Some(Step { at, needs: tail.may.clone(), tail: Some(tail.clone()) });
        }
        let looks_back =
            matches!(task.trigger_rule, OneFailed | NoneFailed | NoneFailedMinOneSuccess)
                || task.trigger_rule == AllDone && task.when.is_some();
        let gated = tail.gates.iter().flat_map(|(tasks, _)| tasks.intersection(judged));
        let needs: BTreeSet<usize> =
            tail.must.iter().chain(&tail.may).chain(gated).copied().collect();
        (looks_back && needs != *named).then_some(Step { at, needs, tail: None })
    }

    /// Adds an optional task with these `needs` to the tail before it.
    fn add_optional(
        &self,
        at: usize,
        tail: &mut Tail,
        needs: &BTreeSet<usize>,
        judged: &BTreeSet<usize>,
    ) {
        use TriggerRule::{
            AllDone, AllFailed, AllSuccess, Always, NoneFailed, NoneFailedMinOneSuccess, OneFailed,
        };
        let (draft, task) = (&self.drafts[at], &self.tasks[at]);
        let rule = task.trigger_rule;
        if matches!(rule, AllSuccess | NoneFailed | NoneFailedMinOneSuccess) {
            // Their failures reach the next task through this one.
            tail.may.retain(|other| !needs.contains(other));
        } else if task.conduct.bystands != Bystands::Everywhere {
            let handles_all = matches!(rule, OneFailed | AllFailed) || draft.handles_all;
            let is_judged =
                |need: &&usize| matches!(rule, AllDone | Always) && judged.contains(need);
            for need in needs.iter().filter(|need| handles_all || is_judged(need)) {
                tail.may.remove(need);
                if tail.must.remove(need) {
                    tail.gates.push(([*need].into(), TriggerRule::OneSuccess));
                }
                let gates = tail.gates.iter_mut().filter(|it| it.1 == TriggerRule::OneSuccess);
                gates.filter(|it| it.0.contains(need)).for_each(|it| _ = it.0.insert(at));
            }
        }
        tail.may.insert(at);
    }
}
