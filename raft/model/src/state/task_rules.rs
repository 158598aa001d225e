//! Evaluates the rules that need more than the running counts of a waiting task.
//!
//! The rules of a task form a sequence, and a rule decides only after all earlier ones are met. Like
//! each single rule, the sequence thus ignores the order in which the upstream tasks end.
//! [`evaluate_early`] gives that up to end a task sooner.

use crate::state::State;
use crate::state::trigger_rule::{self, Readiness};
use crate::types::id::TaskId;
use crate::types::reason::Reason;
use crate::types::run::Run;
use crate::types::task::{Outcome, Task, TaskEnd, UpstreamCounts, UpstreamResult};
use crate::types::workflow::{Definition, TaskDefinition, TriggerRule};

/// The most bytes of an invalid `skip` output quoted in the reason. Part of format 3.
const VALUE_SHOWN_MAX: usize = 200;

/// Whether a task's readiness follows from its [`UpstreamCounts`] alone. The other tasks scan their
/// predecessors each time that one ends.
pub(crate) fn is_plain(spec: &TaskDefinition) -> bool {
    spec.needs.is_empty() || spec.rules.is_none() && spec.trigger_rule != TriggerRule::OneDone
}

/// Evaluates all rules of a task that no upstream task has skipped. If the task can never start
/// because of another rule than its trigger rule, also returns the reason.
pub(crate) fn evaluate(
    definition: &Definition,
    run: &Run,
    at: u32,
    counts: UpstreamCounts,
) -> (Readiness, Option<Reason>) {
    match definition.tasks.get(at as usize) {
        Some(spec) if is_plain(spec) => (trigger_rule::evaluate(spec, counts), None),
        Some(spec) => Subject { definition, run, at, spec, item: None, is_early: false }.evaluate(),
        None => (Readiness::Wait, None),
    }
}

/// Returns the result of an undecided task that can no longer start, with `decide_early`.
pub(crate) fn evaluate_early(
    definition: &Definition,
    run: &Run,
    at: u32,
    counts: UpstreamCounts,
) -> Option<(TaskEnd, Option<Reason>)> {
    let spec = definition.tasks.get(at as usize).filter(|_| *definition.decides_early)?;
    let subject = Subject { definition, run, at, spec, item: None, is_early: true };
    let has_skip = spec.trigger_rule == TriggerRule::AllSuccess && counts.skipped > 0;
    match (has_skip || !is_plain(spec)).then(|| subject.evaluate())? {
        (Readiness::Never(end), reason) => Some((end, reason)),
        (Readiness::Wait | Readiness::Ready, _) => None,
    }
}

/// Returns the result of an item of a paired loop, if its rules do not let it start.
pub(crate) fn item_end(
    definition: &Definition,
    run: &Run,
    at: u32,
    item: usize,
) -> Option<TaskEnd> {
    let spec = definition.tasks.get(at as usize)?;
    if spec.rules().paired_with.is_empty() {
        return None;
    }
    match (Subject { definition, run, at, spec, item: Some(item), is_early: false }).evaluate().0 {
        Readiness::Ready => None,
        Readiness::Never(end) => Some(end),
        // An upstream task has failed, and was reopened after the loop became ready.
        Readiness::Wait => Some(TaskEnd::UpstreamFailed),
    }
}

/// Returns the positions of the tasks that a finished task skips, ascending.
pub(crate) fn skipped_by(definition: &Definition, run: &Run, at: u32) -> Vec<u32> {
    let found = definition.tasks.get(at as usize).zip(run.tasks.get(at as usize));
    let Some((spec, task)) = found else { return Vec::new() };
    // Outputs from an operator are unchecked. Starting no branch is safer than starting all.
    let skipped = definition.skipped_by_outputs(spec, task.outputs.as_ref());
    skipped.unwrap_or_else(|_| spec.rules().may_skip.clone())
}

impl State {
    /// Turns a success with an invalid `skip` output into a failure, so that a misspelled id does
    /// not start the task that it was meant to skip.
    pub(crate) fn with_valid_skips(&self, task: TaskId, outcome: Outcome) -> Outcome {
        if let Outcome::Succeeded { outputs: Some(outputs) } = &outcome
            && let Ok((run, _, spec)) = self.task_in_run(task)
            && let Err(value) =
                self.definition(run.definition).skipped_by_outputs(spec, Some(outputs))
        {
            let shown = &value[..value.floor_char_boundary(VALUE_SHOWN_MAX)];
            // Stored text: part of format 3, do not reword.
            let reason =
                format!("the output `skip` has `{shown}`, but must list ids from `may_skip`");
            return Outcome::Broken { reason };
        }
        outcome
    }
}

/// A task whose rules are evaluated, or one of its items.
struct Subject<'a> {
    definition: &'a Definition,
    run: &'a Run,
    at: u32,
    spec: &'a TaskDefinition,
    item: Option<usize>,
    is_early: bool,
}

impl Subject<'_> {
    fn evaluate(&self) -> (Readiness, Option<Reason>) {
        let found = self.apply_rules();
        let is_skipped_anyway = self.is_early && found.0 == Readiness::Never(TaskEnd::Skipped);
        let may_be_skipped =
            self.spec.rules().skipped_by.iter().any(|&by| self.ended(by).is_none());
        if may_be_skipped && !is_skipped_anyway { (Readiness::Wait, None) } else { found }
    }

    fn apply_rules(&self) -> (Readiness, Option<Reason>) {
        let rules = self.spec.rules();
        let explained = |found: Readiness, reason: &dyn Fn() -> Reason| {
            (found, matches!(found, Readiness::Never(_)).then(reason))
        };
        let mut is_open = false;
        for (number, required) in (1..).zip(&rules.requires) {
            let found = self.check(required.rule, required.tasks.iter());
            if found == Readiness::Wait && self.is_early {
                is_open = true;
            } else if found != Readiness::Ready {
                return explained(found, &|| self.unmet(number, &required.tasks));
            }
        }
        let found = self.check(self.spec.trigger_rule, self.spec.direct_needs());
        if found != Readiness::Ready {
            return (found, None);
        }
        if is_open {
            return (Readiness::Wait, None);
        }
        let found = self.check(TriggerRule::OneSuccess, rules.teardown_of.iter());
        explained(found, &Reason::no_setup_succeeded)
    }

    fn unmet(&self, number: u64, tasks: &[u32]) -> Reason {
        let specs = tasks.iter().filter_map(|&at| self.definition.tasks.get(at as usize));
        let mut ids: Vec<&str> = specs.take(3).map(|spec| spec.id.as_str()).collect();
        ids.extend((tasks.len() > ids.len()).then_some("..."));
        Reason::requirement_unmet(number, &ids.join(", "))
    }

    fn ended(&self, before: u32) -> Option<&Task> {
        self.run.tasks.get(before as usize).filter(|task| task.end().is_some())
    }

    fn is_paired(&self, before: u32) -> bool {
        self.spec.rules().paired_with.binary_search(&before).is_ok()
    }

    fn check<'t>(
        &self,
        rule: TriggerRule,
        tasks: impl Iterator<Item = &'t u32> + Clone,
    ) -> Readiness {
        let mut paired = tasks.clone().copied().filter(|&before| self.is_paired(before)).peekable();
        let has_items = |before: u32| self.ended(before).is_none_or(|it| !it.item_ends.is_empty());
        if self.item.is_some() && !paired.clone().any(has_items) {
            // The rule was decided for the whole loop.
            return Readiness::Ready;
        }
        if self.item.is_none() && paired.peek().is_some() && rule != TriggerRule::Always {
            if !tasks.clone().all(|&before| self.ended(before).is_some()) {
                return Readiness::Wait;
            }
            if paired.any(has_items) {
                // Each item gets its own decision.
                return Readiness::Ready;
            }
        }
        let (mut counts, mut open) = (UpstreamCounts::default(), 0_u32);
        for &before in tasks {
            open += u32::from(self.count(rule, before, &mut counts).is_none());
        }
        if self.is_early && rule == TriggerRule::AllSuccess && counts.skipped > 0 {
            open = 0;
        }
        trigger_rule::evaluate_rule(rule, counts, counts.ended().saturating_add(open))
    }

    /// Counts an upstream task or its items. Returns `None` while it is unfinished.
    fn count(&self, rule: TriggerRule, before: u32, counts: &mut UpstreamCounts) -> Option<()> {
        let (task, spec) = (self.ended(before)?, self.definition.tasks.get(before as usize)?);
        let own = [task.end()?];
        let ends: &[TaskEnd] = match self.item.filter(|_| self.is_paired(before)) {
            _ if task.item_ends.is_empty() => &own,
            Some(item) => task.item_ends.get(item..=item).unwrap_or(&[TaskEnd::UpstreamFailed]),
            None if self.spec.rules().count_items => &task.item_ends.0,
            None => &own,
        };
        for &end in ends {
            let never_ran = rule == TriggerRule::OneDone && end == TaskEnd::UpstreamFailed;
            let result = trigger_rule::result_of(spec, task, end, self.at);
            counts.count(if never_ran { UpstreamResult::Skipped } else { result });
        }
        Some(())
    }
}

/// Whether a failure leaves the result alone in a workflow with `result_from`.
///
/// Once a listed task has failed, every failure counts, so that a rerun includes the causes. A run
/// that leaves out a listed task, or executes none, cannot rely on them for its own failures.
pub(crate) fn is_tolerated(definition: &Definition, run: &Run, failed: u32) -> bool {
    let (mut is_complete, mut executes_any) = (true, false);
    for &at in definition.result_from.iter() {
        let found = definition.tasks.get(at as usize).zip(run.tasks.get(at as usize));
        let Some((spec, task)) = found else { return false };
        let Some(end) = task.end() else { return false };
        if trigger_rule::result_of(spec, task, end, at) == UpstreamResult::Failed {
            return false;
        }
        is_complete &= end != TaskEnd::Disabled || spec.disabled;
        executes_any |= task.reused_from().is_none();
    }
    is_complete && executes_any
        || run.tasks.get(failed as usize).is_some_and(|task| task.reused_from().is_some())
}
