//! Makes a task of `order: sequential` follow all tasks above it, whether or not they ran.
//!
//! [`needs::in_sequence`](crate::needs::in_sequence) chains each task to the one before it. A skip
//! then spreads to the end, while a cleanup or a task with its own `needs` hides a failure. Here a
//! task instead waits for the optional tasks before it with `none_failed`, and requires the success
//! of the last task that is not optional, and of those that other tasks have bypassed.

use std::collections::{BTreeSet, HashMap};

use quorate_model::workflow::{Bystands, Prerequisite, TaskDefinition, TriggerRule};

use crate::reference::references_of_condition;
use crate::task::{Draft, Need};

/// The most rules that one task inherits. A task has room for twice as many.
const GATES_MAX: usize = 7;

/// The dependencies of the next task in a sequence.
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

impl Tail {
    fn merge(&mut self, other: Self) {
        self.must.extend(other.must);
        self.may.extend(other.may);
        self.gates.extend(other.gates);
        self.gates.truncate(GATES_MAX);
        self.target = self.target.or(other.target);
    }

    /// Accepts a skip where a success was required. A task with a fallback has its own gate.
    fn allow_skips(&mut self) {
        let mut all = std::mem::take(&mut self.must);
        all.retain(|task| !self.gates.iter().any(|(tasks, _)| tasks.contains(task)));
        self.gates.extend((!all.is_empty()).then_some((all, TriggerRule::NoneFailed)));
    }
}

/// The dependencies that replace those of a task.
struct Step {
    at: usize,
    needs: BTreeSet<usize>,
    /// Without it, the task keeps its rule and gains only `needs`.
    tail: Option<Tail>,
}

/// Rewrites the implicit dependencies.
pub(crate) fn pass_over_optional(drafts: &mut [Draft<'_>], tasks: &mut [TaskDefinition]) {
    let mut all = drafts.iter().zip(&*tasks);
    if !all.any(|(it, task)| is_optional(it, task) || is_cleanup(task) || it.has_explicit_needs) {
        return;
    }
    for step in Walk::new(drafts, tasks).steps() {
        apply(drafts, tasks, step);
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

/// Whether the task succeeds whatever became of those before it.
fn is_cleanup(task: &TaskDefinition) -> bool {
    use TriggerRule::{AllDone, AllDoneMinOneSuccess, Always, NoneSkipped, OneDone};
    matches!(task.trigger_rule, AllDone | AllDoneMinOneSuccess | Always | NoneSkipped | OneDone)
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
    /// The tasks that a task with `needs` has bypassed, and that no task waits for yet.
    loose: BTreeSet<usize>,
    /// The tasks that wait for one further down. The sequence cannot wait for them.
    deferred: BTreeSet<usize>,
}

impl<'d, 'n> Walk<'d, 'n> {
    fn new(drafts: &'d [Draft<'n>], tasks: &'d [TaskDefinition]) -> Self {
        let places: HashMap<_, _> =
            drafts.iter().enumerate().map(|(at, draft)| (&*draft.id, at)).collect();
        let (mut targets, mut deferred) = (BTreeSet::new(), BTreeSet::new());
        for (switch, draft) in drafts.iter().enumerate() {
            for target in draft.targets.iter().flatten() {
                targets.insert(&*target.id);
                deferred.extend(places.get(&*target.id).filter(|&&at| at < switch));
            }
        }
        let (passed_on, loose) = Default::default();
        Self { drafts, tasks, places, targets, passed_on, loose, deferred }
    }

    fn steps(mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (at, (draft, task)) in self.drafts.iter().zip(self.tasks).enumerate() {
            let named = draft.needs.iter().filter_map(|need| self.places.get(&*need.id).copied());
            let named: BTreeSet<usize> = named.collect();
            let required = draft.rules.requires.iter().flat_map(|it| &it.tasks);
            let required = required.filter_map(|need| self.places.get(&*need.id).copied());
            let required: BTreeSet<usize> = required.collect();
            let loose = self.take_loose(at, &named, &required);
            let (mut tail, judged) = (self.before(at, &named), self.judged(at));
            for &end in &loose {
                let mut other = Tail { target: None, ..self.tail_after(end) };
                // It may be in a branch that was not chosen.
                if !self.targets.is_empty() {
                    other.may.append(&mut other.must);
                }
                tail.merge(other);
            }
            let step = is_implicit(draft).then(|| self.step(at, (&named, &loose), &tail, &judged));
            let step = step.flatten();
            let needs = step.as_ref().map_or(&named, |step| &step.needs);
            let mut stated =
                required.iter().chain(named.iter().filter(|_| draft.has_explicit_needs));
            let follows_optional = task.trigger_rule == TriggerRule::AllSuccess
                && stated.any(|&need| self.after(need).is_some());
            let passes_on = is_optional(draft, task) || is_cleanup(task) || follows_optional;
            let passed_on = passes_on.then(|| {
                self.add_optional(at, &mut tail, needs, &judged);
                if is_cleanup(task) && draft.has_explicit_needs {
                    tail.allow_skips();
                }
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

    fn tail_after(&self, task: usize) -> Tail {
        self.after(task).cloned().unwrap_or_else(|| Tail { must: [task].into(), ..Tail::default() })
    }

    /// Returns the bypassed tasks that this task must wait for, and notes the one that it bypasses.
    fn take_loose(
        &mut self,
        at: usize,
        named: &BTreeSet<usize>,
        required: &BTreeSet<usize>,
    ) -> BTreeSet<usize> {
        let draft = &self.drafts[at];
        if named.union(required).any(|need| *need > at || self.deferred.contains(need)) {
            self.deferred.insert(at);
        }
        if draft.has_explicit_needs && !self.targets.contains(&*draft.id) {
            self.loose.extend(at.checked_sub(1).filter(|last| !self.deferred.contains(last)));
        }
        named.iter().for_each(|need| _ = self.loose.remove(need));
        if is_implicit(draft) { std::mem::take(&mut self.loose) } else { BTreeSet::new() }
    }

    /// Whether the task is the first after the branches of a switch, which is its first need.
    fn is_join(&self, at: usize, named: &BTreeSet<usize>) -> bool {
        is_implicit(&self.drafts[at]) && named.len() > 1
    }

    /// Returns a task's dependencies, looking past the optional tasks in `named`.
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
                tail.merge(self.tail_after(need));
            }
            tail.may.extend(named.iter().skip(1).filter(|_| is_join));
        }
        Tail { target: self.targets.contains(&*draft.id).then_some(at).or(tail.target), ..tail }
    }

    /// The tasks whose state the condition of a task reads.
    fn judged(&self, at: usize) -> BTreeSet<usize> {
        let Some(when) = &self.tasks[at].when else { return BTreeSet::new() };
        let read = references_of_condition(when).into_iter().filter_map(|it| {
            let [id, field, ..] = &it.fields[..] else { return None };
            self.places.get(id.as_str()).copied().filter(|_| it.root == "tasks" && field == "state")
        });
        read.collect()
    }

    fn step(
        &self,
        at: usize,
        (named, loose): (&BTreeSet<usize>, &BTreeSet<usize>),
        tail: &Tail,
        judged: &BTreeSet<usize>,
    ) -> Option<Step> {
        use TriggerRule::{AllDone, AllSuccess, NoneFailed, NoneFailedMinOneSuccess, OneFailed};
        let (draft, task) = (&self.drafts[at], &self.tasks[at]);
        let is_passed_on = self.after(*named.first()?).is_some();
        let all = named | loose;
        if !is_passed_on && (loose.is_empty() || tail.must == all && tail.may.is_empty()) {
            return (all != *named).then_some(Step { at, needs: all, tail: None });
        }
        let is_plain_join =
            task.trigger_rule == NoneFailedMinOneSuccess && !draft.has_explicit_rule;
        if task.trigger_rule == AllSuccess || is_plain_join {
            // The other tasks of the tail are upstream of the optional ones.
            let direct = if self.is_join(at, named) { loose } else { &all };
            let plain = direct.iter().filter(|&&need| self.after(need).is_none());
            let needs = tail.may.iter().chain(plain).copied().collect();
            return Some(Step { at, needs, tail: Some(tail.clone()) });
        }
        let looks_back =
            matches!(task.trigger_rule, OneFailed | NoneFailed | NoneFailedMinOneSuccess)
                || task.trigger_rule == AllDone && task.when.is_some();
        let gated = tail.gates.iter().flat_map(|(tasks, _)| tasks.intersection(judged));
        let needs: BTreeSet<usize> =
            tail.must.iter().chain(&tail.may).chain(gated).copied().collect();
        let needs = if looks_back { needs } else { all };
        (needs != *named).then_some(Step { at, needs, tail: None })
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
