//! Adds the scheduling rules of format 3 to a random workflow.

use quorate_model::DurationMs;
use quorate_model::workflow::{
    Action, ActiveLimits, AfterStop, Bystands, Definition, OnFailure, Prerequisite, TaskRules,
    TriggerRule,
};

use crate::rng::Rng;

const NEWER_RULES: [TriggerRule; 4] = [
    TriggerRule::OneDone,
    TriggerRule::NoneSkipped,
    TriggerRule::AllSkipped,
    TriggerRule::AllDoneMinOneSuccess,
];

fn rule(rng: &mut Rng) -> TriggerRule {
    if rng.percent(40) { *rng.pick(&NEWER_RULES) } else { *rng.pick(&super::dag::RULES) }
}

fn some(rng: &mut Rng, percent: u64, tasks: impl Iterator<Item = u32>) -> Vec<u32> {
    tasks.filter(|_| rng.percent(percent)).collect()
}

/// The tasks must be in topological order.
pub(crate) fn add(rng: &mut Rng, definition: &mut Definition) {
    let count: u32 = definition.tasks.iter().map(|task| u32::from(task.hook.is_none())).sum();
    let has_switch = definition.tasks[0].action.switch().is_some();
    let (per_run, mut loops) = (*rng.pick(&[None, Some(1), Some(2), Some(3)]), Vec::new());
    for (at, task) in (0..).zip(&mut definition.tasks) {
        let per_task = *rng.pick(&[None, None, Some(1), Some(2)]);
        task.active_limits.0 = ActiveLimits { per_run, per_task };
        if at >= count {
            continue;
        }
        let drawn = rule(rng);
        if rng.percent(70) && !(has_switch && drawn == TriggerRule::Always) {
            task.trigger_rule = drawn;
        }
        let entries = 0..rng.below(3);
        let mut rules = TaskRules {
            requires: entries
                .map(|_| Prerequisite { tasks: some(rng, 20, 0..at), rule: rule(rng) })
                .collect(),
            teardown_of: some(rng, 10, 0..at),
            count_items: rng.percent(60),
            skips_if_empty: rng.percent(50),
            ..TaskRules::default()
        };
        if task.for_each.is_some() {
            rules.paired_with = some(rng, 60, loops.iter().copied());
            loops.push(at);
        } else if matches!(task.action, Action::Work { .. }) {
            rules.may_skip = some(rng, 20, at + 1..count);
        }
        task.rules.0 = rng.percent(65).then(|| Box::new(rules));
    }
    if definition.on_failure == OnFailure::Continue {
        definition.result_from.0 = some(rng, 20, 0..count);
    }
    definition.decides_early.0 = rng.percent(50);
    definition.link_rules();
}

/// Adds the settings of edition 3: tasks that outlast a stop, only report, or refuse preemption.
pub(crate) fn add_conventions(rng: &mut Rng, definition: &mut Definition) {
    definition.conventions.0.teardown_timeout = Some(DurationMs(*rng.pick(&[50, 5_000, 600_000])));
    for task in definition.tasks.iter_mut().filter(|task| task.hook.is_none()) {
        let works = matches!(task.action, Action::Work { .. } | Action::Workflow(_) | Action::Noop);
        let conduct = &mut task.conduct.0;
        conduct.refuses_preemption = rng.percent(30);
        conduct.bystands =
            *rng.pick(&[Bystands::Nowhere, Bystands::Indirectly, Bystands::Everywhere]);
        if works && task.poll.is_none() && rng.percent(40) {
            conduct.after_stop = *rng.pick(&[AfterStop::IfFailed, AfterStop::Always]);
            task.trigger_rule = *rng.pick(&[TriggerRule::AllDone, task.trigger_rule]);
        }
    }
}
