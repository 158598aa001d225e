//! Random workflow generation.

use std::sync::Arc;

use quorate_model::command::StartRun;
use quorate_model::plan::{RerunScope, rerun};
use quorate_model::workflow::{
    Action, Arm, Concurrency, Definition, Hook, OnConflict, OnFailure, OnLost, OnMasterLoss,
    PoolShare, Switch, TaskDefinition, TriggerRule,
};
use quorate_model::{ArchivedRun, DurationMs, Run, RunId, State};

use crate::rng::Rng;
use crate::{notation, schedule_notation};

pub(super) const RULES: [TriggerRule; 8] = [
    TriggerRule::AllSuccess,
    TriggerRule::AllDone,
    TriggerRule::OneSuccess,
    TriggerRule::OneFailed,
    TriggerRule::AllFailed,
    TriggerRule::NoneFailed,
    TriggerRule::NoneFailedMinOneSuccess,
    TriggerRule::Always,
];

/// The pool that tasks ask for.
pub(crate) const POOL: &str = "p";
/// Schedules with a period of two seconds. All have an end time, so that a simulation finishes.
const SCHEDULES: [&str; 3] = [
    "every=2000:end=1015000",
    "every=2000:end=1015000:jitter=300:catchup=all;b:cron=*/2_*_*_*_*_*:end=1015000:catchup=last",
    "b:every=2000:end=1015000:catchup=all/9000/3",
];

/// A workflow of up to eight tasks with edges, rules, retries and timeouts of any kind.
pub(crate) fn any(rng: &mut Rng) -> Definition {
    let count = 1 + rng.below(8);
    let tasks = (0..count).map(|position| {
        let needs = (0..position).filter(|_| rng.percent(40));
        let needs = needs.map(|need| u32::try_from(need).expect("the value fits")).collect();
        let mut task = notation::task(&format!("t{position}"), needs).expect("a name");
        if rng.percent(60) {
            task.trigger_rule = *rng.pick(&RULES);
        }
        task.retry.limit = u32::try_from(rng.below(3)).expect("the value fits");
        task.retry.delay = DurationMs(rng.below(3) * 100);
        task.timeout = rng.percent(30).then(|| DurationMs(200 + rng.below(2_000)));
        task.on_lost = *rng.pick(&[OnLost::Retry, OnLost::Retry, OnLost::Fail, OnLost::Hold]);
        if rng.percent(20) {
            task.on_master_loss = OnMasterLoss::Continue;
        }
        if rng.percent(10) {
            task.demand.labels = [(notation::name("gpu"), "yes".to_owned())].into();
        }
        add_requirements(rng, &mut task);
        add_control_flow(rng, &mut task);
        task
    });
    let mut tasks: Vec<TaskDefinition> = tasks.collect();
    if rng.percent(30) {
        add_switch(rng, &mut tasks);
    }
    for hook in [Hook::Start, Hook::Failure, Hook::Finally] {
        if rng.percent(10) {
            let id = format!("hook{}", tasks.len());
            let mut task = notation::task(&id, Vec::new()).expect("a name");
            if rng.percent(30) {
                task.action =
                    notation::workflow("a:call=inner").expect("a workflow").tasks[0].action.clone();
            }
            tasks.push(TaskDefinition { hook: Some(hook), ..task });
        }
    }
    let mut definition = notation::of_tasks(tasks);
    if rng.percent(20) {
        definition.on_failure = OnFailure::Stop;
    }
    if rng.percent(30) {
        let line = *rng.pick(&SCHEDULES);
        definition.schedules = schedule_notation::schedules(line).expect("schedules");
    }
    definition.deadline = rng.percent(20).then(|| DurationMs(rng.below(2_000)));
    definition.timeout = rng.percent(20).then(|| DurationMs(500 + rng.below(10_000)));
    definition
}

/// Returns a concurrency limit of one or two runs, with a random conflict policy.
pub(crate) fn concurrency(rng: &mut Rng) -> Concurrency {
    let limit = 1 + u32::try_from(rng.below(2)).expect("the value fits");
    let policies = [OnConflict::Queue, OnConflict::Skip, OnConflict::Replace, OnConflict::Allow];
    Concurrency::new(limit, *rng.pick(&policies))
}

/// Gives a task random resource requests, a pool share, a priority and a dispatch timeout.
fn add_requirements(rng: &mut Rng, task: &mut TaskDefinition) {
    task.demand.resources.cpu_millis = *rng.pick(&[0, 0, 0, 700, 2_000]);
    if rng.percent(20) {
        let slots = 1 + u32::try_from(rng.below(2)).expect("the value fits");
        task.demand.pool = Some(PoolShare { name: notation::name(POOL), slots });
    }
    task.priority = *rng.pick(&[0, 0, -1, 5]);
    task.dispatch_timeout = rng.percent(5).then(|| DurationMs(200 + rng.below(2_000)));
}

/// Builds a full or partial rerun of a finished run.
pub(crate) fn again(rng: &mut Rng, state: &State, run: RunId) -> Option<StartRun> {
    // A `for_each` child run can be rerun only through its parent.
    let is_finished = |run: &Run| run.has_ended() && run.items().is_none();
    let finished = state.runs().iter().filter(|(_, found)| is_finished(found));
    let finished: Vec<ArchivedRun> = finished
        .map(|(&id, run)| {
            let definition = Arc::clone(state.definition(run.definition));
            ArchivedRun { id, run: Arc::clone(run), definition }
        })
        .collect();
    if finished.is_empty() {
        return None;
    }
    let earlier = rng.pick(&finished);
    let dag = earlier.definition.tasks.iter().filter(|task| task.hook.is_none()).count();
    let task = u32::try_from(rng.index(dag)).expect("the value fits");
    let scopes =
        [RerunScope::Failed, RerunScope::All, RerunScope::From(task), RerunScope::Only(task)];
    rerun(run, earlier, *rng.pick(&scopes), &[])
}

/// Builds the sub-workflow that others call. It has an output and may fail. It may call the outer
/// workflow in turn, and may have a concurrency limit.
pub(crate) fn inner(rng: &mut Rng) -> Definition {
    let line = *rng.pick(&["a b<-a:retry=1:delay=50", "a b<-a:call=w"]);
    let mut definition = notation::workflow(line).expect("a workflow");
    definition.concurrency = rng.percent(50).then(|| concurrency(rng));
    definition.outputs.insert(notation::name("n"), "${{ 1 + 1 }}".to_owned());
    definition
}

/// Gives a task random control flow: conditions, approvals, sub-workflows, waits and `for_each`.
fn add_control_flow(rng: &mut Rng, task: &mut TaskDefinition) {
    let conditions = ["true", "false", "run.id == ''", "nothing.at_all"];
    if rng.percent(15) {
        task.when = Some((*rng.pick(&conditions)).to_owned());
    }
    if rng.percent(10) {
        task.action = Action::Noop;
    }
    if rng.percent(10) {
        let line = *rng.pick(&["a:ask=well?", "a:ask=well?/300", "a:ask=well?/300/approve"]);
        let asks = notation::workflow(line).expect("a workflow");
        task.action = asks.tasks[0].action.clone();
    }
    if rng.percent(10) {
        let lines = ["a:call=inner", "a:call=inner/detached", "a:call=inner/7", "a:call=nobody"];
        let line = *rng.pick(&lines);
        let calls = notation::workflow(line).expect("a workflow");
        task.action = calls.tasks[0].action.clone();
    }
    if rng.percent(10) {
        let lines = [
            "a:await=90",
            "a:await=inner|700/900",
            "a:await=w.t0&60/500/ended/patient",
            "a:await=?x|inner&?y/4000:poll=1000/4000",
            "a:await=300&?x/2500/skip:poll=1000/2500",
        ];
        let line = *rng.pick(&lines);
        let waits = notation::workflow(line).expect("a workflow");
        (task.action, task.poll) = (waits.tasks[0].action.clone(), waits.tasks[0].poll);
    }
    if rng.percent(10) && matches!(task.action, Action::Work { .. }) {
        let polling = notation::workflow("a:poll=1000/2500").expect("a workflow");
        task.poll = polling.tasks[0].poll;
    }
    if rng.percent(10) {
        let lines = ["a:each=0", "a:each=3", "a:each=4/2", "a:each=4/1/fast", "a:each=what?"];
        let line = *rng.pick(&lines);
        let mapped = notation::workflow(line).expect("a workflow");
        task.for_each = mapped.tasks[0].for_each.clone();
    }
    if rng.percent(20) && !task.needs.is_empty() {
        task.judges = vec![task.needs[0]];
    }
    task.delay = DurationMs(if rng.percent(10) { rng.below(500) } else { 0 });
    task.deadline = rng.percent(10).then(|| DurationMs(rng.below(500)));
    task.disabled = rng.percent(10);
    task.continue_on_failure = rng.percent(10);
}

/// Makes the first task a switch over those that need it.
fn add_switch(rng: &mut Rng, tasks: &mut [TaskDefinition]) {
    let waits_for_upstream = |task: &TaskDefinition| task.trigger_rule != TriggerRule::Always;
    let targets = tasks.iter().zip(0u32..).filter(|(task, _)| task.needs.contains(&0));
    let targets: Vec<u32> = targets
        .filter(|(task, _)| waits_for_upstream(task))
        .map(|(_, position)| position)
        .collect();
    let (then, otherwise) = targets.iter().partition(|_| rng.percent(50));
    let when = (*rng.pick(&["true", "false"])).to_owned();
    (tasks[0].for_each, tasks[0].poll) = (None, None);
    tasks[0].action = Action::Switch(Switch { arms: vec![Arm { when, then }], otherwise });
}
