//! Property tests that compare runs with an independent reference model. Each task's result depends
//! only on the graph, the trigger rules and the attempt outcomes, and not on the order of reports.

mod driver;
mod reference;

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_model::command::CancelRun;
use quorate_model::plan::RerunScope;
use quorate_model::workflow::{
    Action, Approval, Arm, Definition, Hook, OnFailure, OnTimeout, Switch, TaskDefinition,
    TriggerRule,
};
use quorate_model::{
    Command, DurationMs, ManualAction, Outcome, RunEnd, RunStatus, TaskEnd, TaskId,
};
use quorate_test_support::size::short_or_full;

use crate::notation;
use driver::{Driver, RUN, STEPS_MAX};
use reference::{Answer, Executor, Plan, Reference, Rule, TaskKind, TaskOptions};

/// The hooks that run when a run ends.
const HOOKS: [Hook; 4] = [Hook::Success, Hook::Failure, Hook::Cancel, Hook::Finally];

/// Generates up to nine tasks with up to three retries each, and the outcome of each attempt.
fn plans() -> impl Strategy<Value = Vec<Plan>> {
    let rule = prop::sample::select(Rule::ALL.to_vec());
    let tries = prop::collection::vec(prop::bool::weighted(0.55), 8);
    let task = (any::<u16>(), rule, 0..4_u32, tries, options());
    prop::collection::vec(task, 1..10).prop_map(|tasks| {
        let tasks = tasks.into_iter().enumerate();
        tasks
            .map(|(at, (edges, rule, retries, tries, options))| {
                let needs = (0..at).filter(|need| edges >> need & 1 == 1).collect();
                Plan { needs, rule, retries, tries, options, told: None }
            })
            .collect()
    })
}

fn options() -> impl Strategy<Value = TaskOptions> {
    let kind = prop_oneof![
        6 => Just(TaskKind::Work),
        1 => Just(TaskKind::Nothing),
        1 => Just(TaskKind::Rest),
        1 => Just(TaskKind::Choose { takes_first: true }),
        1 => Just(TaskKind::Choose { takes_first: false }),
        1 => answer().prop_map(TaskKind::Ask),
    ];
    let executor = prop_oneof![
        4 => Just(Executor::Worker), 1 => Just(Executor::ForItem), 1 => Just(Executor::Workflow),
    ];
    let condition = prop_oneof![6 => Just(None), 1 => Just(Some(true)), 1 => Just(Some(false))];
    let rarely = || prop::bool::weighted(0.15);
    let delay_ms = prop_oneof![4 => Just(0_u64), 1 => Just(50)];
    ((kind, executor), condition, rarely(), rarely(), any::<bool>(), delay_ms).prop_map(
        |((kind, executor), condition, is_disabled, continues_on_failure, judges, delay_ms)| {
            TaskOptions {
                kind,
                executor,
                condition,
                is_disabled,
                continues_on_failure,
                judges,
                delay_ms,
            }
        },
    )
}

fn answer() -> impl Strategy<Value = Answer> {
    let silence = any::<bool>().prop_map(|means_yes| Answer::Silence { means_yes });
    prop_oneof![Just(Answer::Yes), Just(Answer::No), silence]
}

fn definition(plans: &[Plan]) -> Definition {
    let task = |(at, plan): (usize, &Plan)| {
        let needs =
            plan.needs.iter().map(|&need| u32::try_from(need).expect("the value fits")).collect();
        let mut task = notation::task(&format!("t{at}"), needs).expect("a name");
        task.trigger_rule = match plan.rule {
            Rule::AllSuccess => TriggerRule::AllSuccess,
            Rule::AllDone => TriggerRule::AllDone,
            Rule::OneSuccess => TriggerRule::OneSuccess,
            Rule::OneFailed => TriggerRule::OneFailed,
            Rule::AllFailed => TriggerRule::AllFailed,
            Rule::NoneFailed => TriggerRule::NoneFailed,
            Rule::NoneFailedMinOneSuccess => TriggerRule::NoneFailedMinOneSuccess,
            Rule::Always => TriggerRule::Always,
        };
        task.retry.limit = plan.retries;
        task.retry.delay = DurationMs(100);
        task.delay = DurationMs(plan.options.delay_ms);
        task.when = plan.options.condition.map(|holds| holds.to_string());
        task.disabled = plan.options.is_disabled;
        task.continue_on_failure = plan.options.continues_on_failure;
        if plan.options.judges {
            task.judges = task.needs.clone();
        }
        match plan.options.kind {
            TaskKind::Work => match plan.options.executor {
                Executor::Worker => {}
                Executor::ForItem => task.for_each = one("t:each=1").for_each,
                Executor::Workflow => task.action = one("t:call=inner").action,
            },
            TaskKind::Nothing => task.action = Action::Noop,
            TaskKind::Rest => task.action = one("t:await=40").action,
            TaskKind::Choose { takes_first } => {
                task.action = Action::Switch(switch(plans, at, takes_first));
            }
            TaskKind::Ask(answer) => task.action = Action::Approval(question(answer)),
        }
        task
    };
    notation::of_tasks(plans.iter().enumerate().map(task).collect())
}

/// Parses a single task.
fn one(line: &str) -> TaskDefinition {
    notation::workflow(line).expect("a workflow").tasks.remove(0)
}

/// Appends the hooks to a definition. Every second hook is a sub-workflow.
fn with_hooks(mut definition: Definition) -> Definition {
    let lines = ["success", "failure:call=inner", "cancel", "finally:call=inner"];
    for (hook, line) in HOOKS.into_iter().zip(lines) {
        definition.tasks.push(TaskDefinition { hook: Some(hook), ..one(line) });
    }
    definition
}

fn question(answer: Answer) -> Approval {
    let means_yes = answer == Answer::Silence { means_yes: true };
    Approval {
        message: "well?".to_owned(),
        approvers: Vec::new(),
        inputs: BTreeMap::new(),
        timeout: matches!(answer, Answer::Silence { .. }).then_some(DurationMs(300)),
        on_timeout: if means_yes { OnTimeout::Approve } else { OnTimeout::Reject },
    }
}

fn switch(plans: &[Plan], at: usize, takes_first: bool) -> Switch {
    let targets = reference::targets(plans, at);
    let every_second = |from: usize| {
        let targets = targets.iter().skip(from).step_by(2);
        targets.map(|&target| u32::try_from(target).expect("the value fits")).collect()
    };
    let arms = vec![Arm { when: takes_first.to_string(), then: every_second(0) }];
    Switch { arms, otherwise: every_second(1) }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: short_or_full(32, 256),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn run_matches_the_reference_model(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
    ) {
        let mut driver = Driver::new(&plans, slots);
        driver.finish(&choices);
        driver.check(&Reference::of(&plans));
    }

    #[test]
    fn pause_changes_timing_but_not_results(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
        before in 0..12_usize, while_paused in 0..6_usize,
    ) {
        let mut driver = Driver::new(&plans, slots);
        for &choice in choices.iter().take(before) {
            if !driver.has_ended() {
                driver.step(choice);
            }
        }
        driver.pause(true);
        let started = driver.started.clone();
        for &choice in choices.iter().take(while_paused) {
            // Running attempts still finish, and approvals can still be answered.
            if !driver.running.is_empty() {
                driver.step(choice);
            }
        }
        prop_assert_eq!(&driver.started, &started);
        driver.pause(false);
        driver.finish(&choices);
        driver.check(&Reference::of(&plans));
    }

    #[test]
    fn on_failure_stop_starts_nothing_after_a_failure(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
    ) {
        let reference = Reference::of(&plans);
        let mut strict = definition(&plans);
        strict.on_failure = OnFailure::Stop;
        let mut driver = Driver::of(&plans, slots, strict);
        for &choice in choices.iter().cycle().take(STEPS_MAX) {
            if driver.status() != RunStatus::Running {
                break;
            }
            driver.step(choice);
        }
        if reference.succeeds {
            driver.check(&reference);
            return Ok(());
        }
        let (ends, started) = (driver.ends(), driver.started.clone());
        for dispatch in std::mem::take(&mut driver.running) {
            driver.report(dispatch, Outcome::Stopped);
        }
        let RunStatus::Ended { end, .. } = driver.status() else { panic!("the run has not ended") };
        prop_assert_eq!(end, RunEnd::Failed);
        prop_assert_eq!(&driver.started, &started);
        for ((before, after), expected) in ends.into_iter().zip(driver.ends()).zip(reference.ends) {
            prop_assert_eq!(after, before.or(Some(TaskEnd::Cancelled)));
            // Every task that was not cancelled has the result that it would have had anyway.
            prop_assert!(after == Some(expected) || after == Some(TaskEnd::Cancelled));
        }
    }

    #[test]
    fn manually_ended_task_counts_as_its_forced_result(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
        before in 0..12_usize, at: prop::sample::Index, verdict in 0..4_usize,
    ) {
        let at = at.index(plans.len());
        let (verdict, end) = [
            (ManualAction::Succeeded, TaskEnd::Succeeded),
            (ManualAction::Failed, TaskEnd::Failed),
            (ManualAction::Skipped, TaskEnd::Skipped),
            (ManualAction::Killed, TaskEnd::Cancelled),
        ][verdict];
        let mut told = plans.clone();
        told[at].told = Some(end);
        let mut driver = Driver::new(&plans, slots);
        for &choice in choices.iter().take(before) {
            if !driver.has_ended() {
                driver.step(choice);
            }
        }
        if driver.ends()[at].is_none() && driver.overrule(at, verdict) {
            driver.plans = &told;
        }
        let (ends, succeeds) = driver.finish(&choices);
        let mut reference = Reference::of(driver.plans);
        // The reference model cannot predict how often the task had started by then.
        reference.starts[at] = driver.started[at];
        prop_assert_eq!((&ends, succeeds), (&reference.ends, reference.succeeds));
        prop_assert_eq!(&driver.started, &reference.starts);
    }

    #[test]
    fn reopened_failure_equals_more_retries_or_a_success(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
    ) {
        let mut more = plans.clone();
        let mut driver = Driver::new(&plans, slots);
        let can_be = |at: &usize| {
            let TaskOptions { executor, continues_on_failure, .. } = plans[*at].options;
            !continues_on_failure && executor != Executor::ForItem && reference::is_waited_for(&plans, *at)
        };
        let mut candidates: Vec<usize> = (0..plans.len()).filter(can_be).collect();
        for &choice in choices.iter().cycle().take(STEPS_MAX) {
            if driver.has_ended() {
                break;
            }
            driver.step(choice);
            let ends = driver.ends();
            let has_failed =
                |at: &usize| matches!(ends[*at], Some(TaskEnd::Failed | TaskEnd::TimedOut));
            let next = candidates.iter().position(has_failed).filter(|_| choice % 2 == 0);
            if let Some(next) = next.filter(|_| !driver.has_ended()) {
                let at = candidates.swap_remove(next);
                let verdict = if choice % 4 == 0 {
                    more[at].retries = 2 * more[at].retries + 1;
                    ManualAction::Retry
                } else {
                    more[at].told = Some(TaskEnd::Succeeded);
                    ManualAction::Succeeded
                };
                let task = TaskId::new(driver.run, at);
                driver.decide(task, verdict).expect("the task has failed and its run is active");
            }
        }
        let mut reference = Reference::of(&more);
        // The reference model cannot predict how often these tasks had started by then.
        for at in (0..more.len()).filter(|&at| more[at].told.is_some()) {
            reference.starts[at] = driver.started[at];
        }
        driver.check(&reference);
    }

    #[test]
    fn hooks_run_last_and_do_not_change_the_result(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
    ) {
        let mut driver = Driver::of(&plans, slots, with_hooks(definition(&plans)));
        driver.finish(&choices);
        let Reference { mut ends, mut starts, succeeds } = Reference::of(&plans);
        let came = |came: bool| if came { (TaskEnd::Failed, 1) } else { (TaskEnd::Skipped, 0) };
        for (end, started) in [came(succeeds), came(!succeeds), came(false), came(true)] {
            ends.push(end);
            starts.push(started);
        }
        driver.check(&Reference { ends, starts, succeeds });
    }

    #[test]
    fn rerun_has_the_same_result_and_starts_only_the_needed_tasks(
        plans in plans(), slots in 1..5_u32, choices in prop::collection::vec(any::<usize>(), 40),
    ) {
        let Reference { ends, starts, succeeds } = Reference::of(&plans);
        for scope in [RerunScope::All, RerunScope::Failed] {
            let mut driver = Driver::new(&plans, slots);
            driver.finish(&choices);
            if scope == RerunScope::Failed && succeeds {
                continue;
            }
            driver.again(scope);
            prop_assert_eq!(driver.finish(&choices), (ends.clone(), succeeds));
            let is_redone =
                |at: usize| scope == RerunScope::All || reference::is_redone(&plans, &ends, at);
            let expected: Vec<usize> =
                (0..plans.len()).map(|at| if is_redone(at) { starts[at] } else { 0 }).collect();
            prop_assert_eq!(&driver.started, &expected);
        }
    }

    #[test]
    fn a_cancelled_run_starts_nothing_more_and_keeps_what_had_ended(
        plans in plans(), slots in 1..5_u32, before in 0..12_usize, choice: usize,
    ) {
        let mut driver = Driver::new(&plans, slots);
        for _ in 0..before {
            if !driver.has_ended() {
                driver.step(choice);
            }
        }
        let had_ended = driver.has_ended();
        let (ends, started) = (driver.ends(), driver.started.clone());
        let cancel =
            CancelRun { run: RUN, reason: "no".to_owned(), by: String::new(), grace: None, is_bulk: Default::default() };
        prop_assert_eq!(driver.propose(Command::CancelRun(cancel)).is_some(), !had_ended);
        for dispatch in std::mem::take(&mut driver.running) {
            driver.report(dispatch, Outcome::Stopped);
        }
        prop_assert!(driver.has_ended());
        prop_assert_eq!(&driver.started, &started);
        for (before, after) in ends.into_iter().zip(driver.ends()) {
            prop_assert_eq!(after, before.or(Some(TaskEnd::Cancelled)));
        }
    }
}
