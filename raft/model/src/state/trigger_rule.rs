//! Evaluates trigger rules, and decides whether a task's failure fails its run.
//!
//! The invariant checks repeat these evaluations, so they must depend only on the definition and
//! the current tasks.

use crate::workflow::{Definition, Graph, TaskDefinition, TriggerRule};
use crate::{Run, Tally, Task, TaskEnd};

/// How an upstream task's result counts for a downstream task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    /// The upstream task succeeded, or counts as succeeded.
    Succeeded,
    /// The upstream task failed.
    Failed,
    /// The upstream task was skipped.
    Skipped,
    /// The upstream task is a switch that chose other targets.
    Untaken,
    /// The upstream task is a switch that chose this task. Counts as neither success nor failure.
    Taken,
}

/// Returns how task `before` counts for task `after`; `None` while it is unfinished.
pub(crate) fn edge(definition: &Definition, run: &Run, before: u32, after: u32) -> Option<Edge> {
    let task = run.tasks.get(before as usize)?;
    let said = definition.tasks.get(before as usize)?;
    Some(match task.end()? {
        TaskEnd::Succeeded if leaves_out(said, task, after) => Edge::Untaken,
        TaskEnd::Succeeded | TaskEnd::Disabled if names(said, after) => Edge::Taken,
        TaskEnd::Succeeded | TaskEnd::Disabled => Edge::Succeeded,
        end if is_its_own(end) && said.continue_on_failure => Edge::Succeeded,
        TaskEnd::Failed
        | TaskEnd::TimedOut
        | TaskEnd::Lost
        | TaskEnd::Cancelled
        | TaskEnd::UpstreamFailed => Edge::Failed,
        TaskEnd::Skipped => Edge::Skipped,
    })
}

/// Whether the task itself failed, as opposed to an upstream task.
fn is_its_own(end: TaskEnd) -> bool {
    end.is_failure() && end != TaskEnd::UpstreamFailed
}

fn leaves_out(said: &TaskDefinition, task: &Task, after: u32) -> bool {
    let choice = said.action.switch().zip(task.branch);
    choice.is_some_and(|(switch, arm)| switch.leaves_out(arm, after))
}

fn names(said: &TaskDefinition, after: u32) -> bool {
    said.action.switch().is_some_and(|switch| switch.names(after))
}

/// Whether a task's failure is handled and so does not fail the run. That is the case if the task
/// continues on failure, or if all its successors handle failures and at least one is not skipped.
pub(crate) fn is_handled(
    definition: &Definition,
    graph: &Graph,
    run: &Run,
    task: u32,
    end: TaskEnd,
) -> bool {
    let Some(said) = definition.tasks.get(task as usize) else { return false };
    if said.hook.is_some() {
        return true;
    }
    if is_its_own(end) && said.continue_on_failure {
        return true;
    }
    let after = graph.successors(task as usize);
    let asks = |&after: &u32| {
        definition.tasks.get(after as usize).is_some_and(|after| asks_for_failure(after, task))
    };
    let is_left_out = |&after: &u32| {
        run.tasks.get(after as usize).is_some_and(|after| after.end() == Some(TaskEnd::Skipped))
    };
    after.iter().all(asks) && !after.iter().all(is_left_out)
}

/// Whether `after` handles the failure of `before`. A rule that only allows it to start after a
/// failure is not enough, because cleanup tasks use such rules.
fn asks_for_failure(after: &TaskDefinition, before: u32) -> bool {
    match after.trigger_rule {
        _ if after.disabled => false,
        TriggerRule::OneFailed | TriggerRule::AllFailed => true,
        TriggerRule::AllDone | TriggerRule::Always => after.judges.binary_search(&before).is_ok(),
        TriggerRule::AllSuccess
        | TriggerRule::OneSuccess
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess => false,
    }
}

/// Counts the results of a task's finished predecessors.
pub(crate) fn tally(definition: &Definition, run: &Run, task: u32) -> Tally {
    let needs = definition.tasks.get(task as usize).map_or(&[][..], |said| &said.needs);
    let mut tally = Tally::default();
    for edge in needs.iter().filter_map(|&before| edge(definition, run, before, task)) {
        tally.count(edge);
    }
    tally
}

/// The result of evaluating a trigger rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    Wait,
    Ready,
    Never(TaskEnd),
}

/// Evaluates a task's trigger rule.
pub(crate) fn judge(task: &TaskDefinition, tally: Tally) -> Judgement {
    let needs = u32::try_from(task.needs.len()).unwrap_or(u32::MAX);
    judge_rule(task.trigger_rule, tally, needs)
}

/// The result does not depend on the order in which the predecessors ended: what is decided
/// early holds however the rest ends.
fn judge_rule(rule: TriggerRule, tally: Tally, needs: u32) -> Judgement {
    let any_failed = tally.failed > 0;
    let early = match rule {
        TriggerRule::Always => Some(Judgement::Ready),
        TriggerRule::AllSuccess
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess
            if any_failed =>
        {
            Some(Judgement::Never(TaskEnd::UpstreamFailed))
        }
        TriggerRule::OneSuccess if tally.succeeded > 0 => Some(Judgement::Ready),
        TriggerRule::OneFailed if any_failed => Some(Judgement::Ready),
        TriggerRule::AllFailed if tally.ended() > tally.failed.saturating_add(tally.taken) => {
            Some(Judgement::Never(TaskEnd::Skipped))
        }
        TriggerRule::AllSuccess
        | TriggerRule::AllDone
        | TriggerRule::OneSuccess
        | TriggerRule::OneFailed
        | TriggerRule::AllFailed
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess => None,
    };
    let late = || if tally.ended() < needs { Judgement::Wait } else { judge_late(rule, tally) };
    early.unwrap_or_else(late)
}

/// Evaluates a rule that was still undecided when the last predecessor finished.
fn judge_late(rule: TriggerRule, tally: Tally) -> Judgement {
    // If the only predecessors are switches that chose the task, every rule is met.
    if tally.ended() == tally.taken {
        return Judgement::Ready;
    }
    // A switch chose other targets and no other predecessor ran, so every rule skips the task.
    if tally.untaken > 0 && tally.succeeded + tally.failed + tally.taken == 0 {
        return Judgement::Never(TaskEnd::Skipped);
    }
    match rule {
        TriggerRule::OneSuccess if tally.failed > 0 => Judgement::Never(TaskEnd::UpstreamFailed),
        TriggerRule::OneSuccess | TriggerRule::OneFailed => Judgement::Never(TaskEnd::Skipped),
        TriggerRule::AllSuccess if tally.skipped > 0 => Judgement::Never(TaskEnd::Skipped),
        TriggerRule::NoneFailedMinOneSuccess if tally.succeeded == 0 => {
            Judgement::Never(TaskEnd::Skipped)
        }
        TriggerRule::AllSuccess
        | TriggerRule::AllDone
        | TriggerRule::AllFailed
        | TriggerRule::NoneFailed
        | TriggerRule::NoneFailedMinOneSuccess
        | TriggerRule::Always => Judgement::Ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: [TriggerRule; 8] = [
        TriggerRule::AllSuccess,
        TriggerRule::AllDone,
        TriggerRule::OneSuccess,
        TriggerRule::OneFailed,
        TriggerRule::AllFailed,
        TriggerRule::NoneFailed,
        TriggerRule::NoneFailedMinOneSuccess,
        TriggerRule::Always,
    ];

    const ENDS: [Edge; 5] =
        [Edge::Succeeded, Edge::Failed, Edge::Skipped, Edge::Untaken, Edge::Taken];

    /// Evaluates a rule after each of four predecessors ends, and returns the first decision.
    fn decided(rule: TriggerRule, ends: &[Edge]) -> Judgement {
        let mut tally = Tally::default();
        for &end in ends {
            tally.count(end);
            let verdict = judge_rule(rule, tally, 4);
            if verdict != Judgement::Wait {
                return verdict;
            }
        }
        Judgement::Wait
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
                assert_ne!(verdict, Judgement::Wait, "{rule:?} of {ends:?} is never decided");
            }
        }
    }

    #[test]
    fn every_rule_starts_a_task_that_needs_nothing() {
        for rule in RULES {
            assert_eq!(judge_rule(rule, Tally::default(), 0), Judgement::Ready, "{rule:?}");
        }
    }

    /// Otherwise the switch alone could start a task, regardless of its other dependencies.
    #[test]
    fn taken_branch_counts_as_neither_success_nor_failure() {
        let taken = |tally: Tally| Tally { taken: 1, ..tally };
        for rule in RULES {
            assert_eq!(judge_rule(rule, taken(Tally::default()), 1), Judgement::Ready, "{rule:?}");
        }
        let failed = taken(Tally { failed: 1, ..Tally::default() });
        assert_eq!(judge_rule(TriggerRule::AllFailed, failed, 2), Judgement::Ready);
        assert_eq!(
            judge_rule(TriggerRule::OneSuccess, taken(Tally::default()), 2),
            Judgement::Wait
        );
        let skipped = taken(Tally { skipped: 1, ..Tally::default() });
        let never = Judgement::Never(TaskEnd::Skipped);
        assert_eq!(judge_rule(TriggerRule::NoneFailedMinOneSuccess, skipped, 2), never);
    }

    #[test]
    fn untaken_branch_is_skipped_unless_another_predecessor_ran() {
        let untaken = Tally { skipped: 1, untaken: 1, ..Tally::default() };
        for rule in RULES.into_iter().filter(|&rule| rule != TriggerRule::Always) {
            let skipped = Judgement::Never(TaskEnd::Skipped);
            assert_eq!(judge_rule(rule, untaken, 1), skipped, "{rule:?}");
        }
        let joined = Tally { succeeded: 1, ..untaken };
        assert_eq!(judge_rule(TriggerRule::NoneFailed, joined, 2), Judgement::Ready);
        assert_eq!(
            judge_rule(TriggerRule::AllSuccess, joined, 2),
            Judgement::Never(TaskEnd::Skipped)
        );
    }
}
