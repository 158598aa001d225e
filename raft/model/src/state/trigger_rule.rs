//! Evaluates trigger rules, and decides whether a task's failure fails its run.
//!
//! The invariant checks repeat these evaluations, so they must depend only on the definition and
//! the current tasks.

use crate::state::task_rules;
use crate::types::run::Run;
use crate::types::task::{Task, TaskEnd, UpstreamCounts, UpstreamResult};
use crate::types::workflow::{Definition, Graph, TaskDefinition, TriggerRule};

/// Returns how task `before` counts for task `after`; `None` while it is unfinished.
pub(crate) fn upstream_result(
    definition: &Definition,
    run: &Run,
    before: u32,
    after: u32,
) -> Option<UpstreamResult> {
    let task = run.tasks.get(before as usize)?;
    let spec = definition.tasks.get(before as usize)?;
    Some(result_of(spec, task, task.end()?, after))
}

/// Returns how the result of a task, or of one of its items, counts for task `after`.
pub(super) fn result_of(
    spec: &TaskDefinition,
    task: &Task,
    end: TaskEnd,
    after: u32,
) -> UpstreamResult {
    match end {
        TaskEnd::Succeeded if is_untaken_target(spec, task, after) => UpstreamResult::Untaken,
        TaskEnd::Succeeded | TaskEnd::Disabled if is_switch_target(spec, after) => {
            UpstreamResult::Taken
        }
        TaskEnd::Succeeded | TaskEnd::Disabled => UpstreamResult::Succeeded,
        end if is_own_failure(end) && spec.continue_on_failure => UpstreamResult::Succeeded,
        TaskEnd::Failed
        | TaskEnd::TimedOut
        | TaskEnd::Lost
        | TaskEnd::Cancelled
        | TaskEnd::UpstreamFailed => UpstreamResult::Failed,
        TaskEnd::Skipped => UpstreamResult::Skipped,
    }
}

/// Whether the task itself failed, as opposed to an upstream task.
fn is_own_failure(end: TaskEnd) -> bool {
    end.is_failure() && end != TaskEnd::UpstreamFailed
}

fn is_untaken_target(spec: &TaskDefinition, task: &Task, after: u32) -> bool {
    let choice = spec.action.switch().zip(task.branch);
    choice.is_some_and(|(switch, arm)| switch.is_untaken(arm, after))
}

fn is_switch_target(spec: &TaskDefinition, after: u32) -> bool {
    spec.action.switch().is_some_and(|switch| switch.is_target(after))
}

/// Whether a task's failure is handled and so does not fail the run. That is the case if the task
/// continues on failure, or if all its successors handle failures and at least one is not skipped.
/// Bystanders do not count. With `result_from`, the listed tasks decide in place of the successors.
pub(crate) fn is_handled(
    definition: &Definition,
    graph: &Graph,
    run: &Run,
    task: u32,
    end: TaskEnd,
) -> bool {
    let Some(spec) = definition.tasks.get(task as usize) else { return false };
    if spec.hook.is_some() {
        return true;
    }
    if is_own_failure(end) && spec.continue_on_failure {
        return true;
    }
    if !definition.result_from.is_empty() {
        return task_rules::is_tolerated(definition, run, task);
    }
    let has_say = |&&after: &&u32| {
        definition.tasks.get(after as usize).is_none_or(|after| !after.is_bystander_of(task))
    };
    let after = || graph.successors(task as usize).iter().filter(has_say);
    let asks = |&after: &u32| {
        definition.tasks.get(after as usize).is_some_and(|after| handles_failure(after, task))
    };
    let is_left_out = |&after: &u32| {
        run.tasks.get(after as usize).is_some_and(|after| after.end() == Some(TaskEnd::Skipped))
    };
    after().all(asks) && !after().all(is_left_out)
}

/// Whether `after` handles the failure of `before`. A rule that only allows it to start after a
/// failure is not enough, because cleanup tasks use such rules.
fn handles_failure(after: &TaskDefinition, before: u32) -> bool {
    let rules = after.rules();
    let mut others =
        rules.requires.iter().map(|it| &it.tasks).chain([&rules.teardown_of, &rules.indirect]);
    let is_in_other_rule = others.any(|tasks| tasks.binary_search(&before).is_ok());
    match after.trigger_rule {
        _ if after.disabled || is_in_other_rule => false,
        TriggerRule::OneFailed | TriggerRule::AllFailed => true,
        TriggerRule::AllDone | TriggerRule::Always => after.judges.binary_search(&before).is_ok(),
        TriggerRule::AllSuccess
        | TriggerRule::OneSuccess
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess
        | TriggerRule::OneDone
        | TriggerRule::NoneSkipped
        | TriggerRule::AllSkipped
        | TriggerRule::AllDoneMinOneSuccess => false,
    }
}

/// Counts the results of a task's finished predecessors.
pub(crate) fn count_upstream(definition: &Definition, run: &Run, task: u32) -> UpstreamCounts {
    let needs = definition.tasks.get(task as usize).map_or(&[][..], |spec| &spec.needs);
    let mut counts = UpstreamCounts::default();
    for edge in needs.iter().filter_map(|&before| upstream_result(definition, run, before, task)) {
        counts.count(edge);
    }
    counts
}

/// The result of evaluating a trigger rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Wait,
    Ready,
    Never(TaskEnd),
}

/// Evaluates a task's trigger rule.
pub(crate) fn evaluate(task: &TaskDefinition, counts: UpstreamCounts) -> Readiness {
    let needs = u32::try_from(task.needs.len()).unwrap_or(u32::MAX);
    evaluate_rule(task.trigger_rule, counts, needs)
}

/// Whether a rule that found no success among the predecessors must count the switch that chose the
/// task as one.
pub(crate) fn is_chosen(task: &TaskDefinition, counts: UpstreamCounts) -> bool {
    use TriggerRule::{NoneFailedMinOneSuccess, OneDone, OneSuccess};
    matches!(task.trigger_rule, NoneFailedMinOneSuccess | OneSuccess | OneDone)
        && counts.taken > 0
        && counts.failed == 0
        && task.rules().teardown_of.is_empty()
}

/// The result does not depend on the order in which the predecessors ended: what is decided
/// early holds however the rest ends.
pub(super) fn evaluate_rule(rule: TriggerRule, counts: UpstreamCounts, needs: u32) -> Readiness {
    let any_failed = counts.failed > 0;
    let any_ran = any_failed || counts.succeeded > 0;
    let early = match rule {
        TriggerRule::Always => Some(Readiness::Ready),
        TriggerRule::AllSuccess
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess
            if any_failed =>
        {
            Some(Readiness::Never(TaskEnd::UpstreamFailed))
        }
        TriggerRule::OneSuccess if counts.succeeded > 0 => Some(Readiness::Ready),
        // The caller counts a task that never ran as skipped.
        TriggerRule::OneDone if any_ran => Some(Readiness::Ready),
        TriggerRule::AllSkipped if any_ran => Some(Readiness::Never(TaskEnd::Skipped)),
        TriggerRule::NoneSkipped | TriggerRule::AllDoneMinOneSuccess if counts.skipped > 0 => {
            Some(Readiness::Never(TaskEnd::Skipped))
        }
        TriggerRule::OneFailed if any_failed => Some(Readiness::Ready),
        TriggerRule::AllFailed if counts.ended() > counts.failed.saturating_add(counts.taken) => {
            Some(Readiness::Never(TaskEnd::Skipped))
        }
        TriggerRule::AllSuccess
        | TriggerRule::AllDone
        | TriggerRule::OneSuccess
        | TriggerRule::OneFailed
        | TriggerRule::AllFailed
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess
        | TriggerRule::OneDone
        | TriggerRule::NoneSkipped
        | TriggerRule::AllSkipped
        | TriggerRule::AllDoneMinOneSuccess => None,
    };
    let late =
        || if counts.ended() < needs { Readiness::Wait } else { evaluate_at_end(rule, counts) };
    early.unwrap_or_else(late)
}

/// Evaluates a rule that was still undecided when the last predecessor finished.
fn evaluate_at_end(rule: TriggerRule, counts: UpstreamCounts) -> Readiness {
    // If the only predecessors are switches that chose the task, every rule is met.
    if counts.ended() == counts.taken {
        return Readiness::Ready;
    }
    // A switch chose other targets and no other predecessor ran, so every rule skips the task.
    if counts.untaken > 0 && counts.succeeded + counts.failed + counts.taken == 0 {
        return Readiness::Never(TaskEnd::Skipped);
    }
    match rule {
        TriggerRule::OneSuccess if counts.failed > 0 => Readiness::Never(TaskEnd::UpstreamFailed),
        TriggerRule::AllDoneMinOneSuccess if counts.succeeded == 0 => {
            Readiness::Never(TaskEnd::UpstreamFailed)
        }
        TriggerRule::OneSuccess | TriggerRule::OneFailed | TriggerRule::OneDone => {
            Readiness::Never(TaskEnd::Skipped)
        }
        TriggerRule::AllSuccess if counts.skipped > 0 => Readiness::Never(TaskEnd::Skipped),
        TriggerRule::NoneFailedMinOneSuccess if counts.succeeded == 0 => {
            Readiness::Never(TaskEnd::Skipped)
        }
        TriggerRule::AllSuccess
        | TriggerRule::AllDone
        | TriggerRule::AllFailed
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess
        | TriggerRule::NoneSkipped
        | TriggerRule::AllSkipped
        | TriggerRule::AllDoneMinOneSuccess
        | TriggerRule::Always => Readiness::Ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: [TriggerRule; 12] = [
        TriggerRule::AllSuccess,
        TriggerRule::AllDone,
        TriggerRule::OneSuccess,
        TriggerRule::OneFailed,
        TriggerRule::AllFailed,
        TriggerRule::NoneFailed,
        TriggerRule::NoneFailedMinOneSuccess,
        TriggerRule::Always,
        TriggerRule::OneDone,
        TriggerRule::NoneSkipped,
        TriggerRule::AllSkipped,
        TriggerRule::AllDoneMinOneSuccess,
    ];

    const ENDS: [UpstreamResult; 5] = [
        UpstreamResult::Succeeded,
        UpstreamResult::Failed,
        UpstreamResult::Skipped,
        UpstreamResult::Untaken,
        UpstreamResult::Taken,
    ];

    /// Evaluates a rule after each of four predecessors ends, and returns the first decision.
    fn decided(rule: TriggerRule, ends: &[UpstreamResult]) -> Readiness {
        let mut counts = UpstreamCounts::default();
        for &end in ends {
            counts.count(end);
            let verdict = evaluate_rule(rule, counts, 4);
            if verdict != Readiness::Wait {
                return verdict;
            }
        }
        Readiness::Wait
    }

    #[test]
    fn no_rule_depends_on_the_order_of_ends() {
        for rule in RULES {
            for code in 0..625_usize {
                let ends = [code % 5, code / 5 % 5, code / 25 % 5, code / 125].map(|at| ENDS[at]);
                let mut sorted = ends;
                sorted.sort_unstable();
                let verdict = decided(rule, &ends);
                assert_eq!(verdict, decided(rule, &sorted), "{rule:?} of {ends:?}");
                assert_ne!(verdict, Readiness::Wait, "{rule:?} of {ends:?} is never decided");
            }
        }
    }

    #[test]
    fn every_rule_starts_a_task_that_needs_nothing() {
        for rule in RULES {
            assert_eq!(
                evaluate_rule(rule, UpstreamCounts::default(), 0),
                Readiness::Ready,
                "{rule:?}"
            );
        }
    }

    /// Otherwise the switch alone could start a task, regardless of its other dependencies.
    #[test]
    fn taken_branch_counts_as_neither_success_nor_failure() {
        let taken = |counts: UpstreamCounts| UpstreamCounts { taken: 1, ..counts };
        for rule in RULES {
            assert_eq!(
                evaluate_rule(rule, taken(UpstreamCounts::default()), 1),
                Readiness::Ready,
                "{rule:?}"
            );
        }
        let failed = taken(UpstreamCounts { failed: 1, ..UpstreamCounts::default() });
        assert_eq!(evaluate_rule(TriggerRule::AllFailed, failed, 2), Readiness::Ready);
        assert_eq!(
            evaluate_rule(TriggerRule::OneSuccess, taken(UpstreamCounts::default()), 2),
            Readiness::Wait
        );
        let skipped = taken(UpstreamCounts { skipped: 1, ..UpstreamCounts::default() });
        let never = Readiness::Never(TaskEnd::Skipped);
        assert_eq!(evaluate_rule(TriggerRule::NoneFailedMinOneSuccess, skipped, 2), never);
    }

    #[test]
    fn untaken_branch_is_skipped_unless_another_predecessor_ran() {
        let untaken = UpstreamCounts { skipped: 1, untaken: 1, ..UpstreamCounts::default() };
        for rule in RULES.into_iter().filter(|&rule| rule != TriggerRule::Always) {
            let skipped = Readiness::Never(TaskEnd::Skipped);
            assert_eq!(evaluate_rule(rule, untaken, 1), skipped, "{rule:?}");
        }
        let joined = UpstreamCounts { succeeded: 1, ..untaken };
        assert_eq!(evaluate_rule(TriggerRule::NoneFailed, joined, 2), Readiness::Ready);
        assert_eq!(
            evaluate_rule(TriggerRule::AllSuccess, joined, 2),
            Readiness::Never(TaskEnd::Skipped)
        );
    }
}
