//! Compares random DAGs that use the optional scheduling rules with a reference model, which sees
//! only final results. Attempts end in a random order, under random limits on running tasks.

use std::sync::Arc;

use quorate_model::TaskEnd::{self, Failed, Skipped, Succeeded, UpstreamFailed};
use quorate_model::command::{
    DecideTask, RegisterWorker, ReportTask, StartRun, UpgradeCluster, WorkflowSource,
};
use quorate_model::plan::{self, RerunScope};
use quorate_model::workflow::{Definition, TaskDefinition, TriggerRule};
use quorate_model::{
    ArchivedRun, Command, Containment, Dispatch, DurationMs, Effect, FormatVersion, Json, Outcome,
    RunEnd, RunId, UnixMs,
};
use serde_json::{from_value, json};
use uuid::Uuid;

use crate::notation;
use crate::replicas::Replicas;
use crate::rng::{Rng, with_seeds};
use crate::world::rules;

/// The result of a task and those of its items.
type Ends = (TaskEnd, Vec<TaskEnd>);

struct Case {
    definition: Definition,
    /// For each task, how its items end if they start. A task that is no loop uses the first.
    fates: Vec<[TaskEnd; 3]>,
    /// For each task, the tasks that it skips if it succeeds.
    skips: Vec<Vec<u32>>,
}

/// Returns the result of a task that the rule does not start.
fn refusal(rule: TriggerRule, seen: &[TaskEnd]) -> Option<TaskEnd> {
    let [success, skip, failure, blocked] =
        [Succeeded, Skipped, Failed, UpstreamFailed].map(|end| seen.contains(&end));
    let any_failure = failure || blocked;
    let (is_met, fails) = match rule {
        TriggerRule::AllSuccess => (!skip && !any_failure, any_failure),
        TriggerRule::AllDone | TriggerRule::Always => (true, false),
        TriggerRule::OneSuccess => (success, any_failure),
        TriggerRule::OneFailed => (any_failure, false),
        TriggerRule::AllFailed => (!success && !skip, false),
        TriggerRule::NoneFailed => (!any_failure, true),
        TriggerRule::NoneFailedMinOneSuccess => (success && !any_failure, any_failure),
        TriggerRule::OneDone => (success || failure, false),
        TriggerRule::NoneSkipped => (!skip, false),
        TriggerRule::AllSkipped => (!success && !any_failure, false),
        TriggerRule::AllDoneMinOneSuccess => (success && !skip, !skip),
    };
    (!is_met && !seen.is_empty()).then_some(if fails { UpstreamFailed } else { Skipped })
}

/// Applies the rules that decide one item, or else those that decide the whole task.
fn first_refusal(task: &TaskDefinition, item: Option<usize>, before: &[Ends]) -> Option<TaskEnd> {
    let rules = task.rules();
    let is_paired = |at: &u32| rules.paired_with.contains(at) && !before[*at as usize].1.is_empty();
    let seen = |at: &u32| match (&before[*at as usize], item) {
        ((_, items), Some(item)) if is_paired(at) => {
            vec![*items.get(item).unwrap_or(&UpstreamFailed)]
        }
        ((_, items), _) if rules.count_items && !items.is_empty() => items.clone(),
        ((end, _), _) => vec![*end],
    };
    let mut all: Vec<_> = rules.requires.iter().map(|it| (it.rule, it.tasks.clone())).collect();
    all.push((task.trigger_rule, task.direct_needs().copied().collect()));
    all.push((TriggerRule::OneSuccess, rules.teardown_of.clone()));
    all.retain(|(_, tasks)| tasks.iter().any(is_paired) == item.is_some());
    all.iter()
        .find_map(|(rule, tasks)| refusal(*rule, &Vec::from_iter(tasks.iter().flat_map(seen))))
}

impl Case {
    fn random(rng: &mut Rng) -> Self {
        let task = |at: u32| {
            let line =
                *rng.pick(&["t", "t", "t", "t:each=0", "t:each=2", "t:each=3", "t:each=3/1"]);
            let for_each = notation::workflow(line).expect("a workflow").tasks.remove(0).for_each;
            let needs = (0..at).filter(|_| rng.percent(35)).collect();
            TaskDefinition { for_each, ..notation::task(&format!("t{at}"), needs).expect("a name") }
        };
        let mut definition = notation::of_tasks((0..7).map(task).collect());
        rules::add(rng, &mut definition);
        definition.decides_early.0 = false;
        definition.result_from.0 = (0..7).filter(|&at| at == 6 || rng.percent(20)).collect();
        let fate =
            |_| [(); 3].map(|()| *rng.pick(&[Succeeded, Succeeded, Succeeded, Failed, Skipped]));
        let fates = (0..7).map(fate).collect();
        let mut skips: Vec<_> =
            definition.tasks.iter().map(|it| it.rules().may_skip.clone()).collect();
        skips.iter_mut().for_each(|targets| targets.retain(|_| rng.percent(50)));
        Self { definition, fates, skips }
    }

    fn expected(&self, at: u32, before: &[Ends]) -> Ends {
        let (task, fates) = (&self.definition.tasks[at as usize], self.fates[at as usize]);
        if before
            .iter()
            .zip(&self.skips)
            .any(|(by, skips)| by.0 == Succeeded && skips.contains(&at))
        {
            return (Skipped, Vec::new());
        }
        let refused = first_refusal(task, None, before);
        let Some(each) = task.for_each.as_ref().filter(|_| refused.is_none()) else {
            return (refused.unwrap_or(fates[0]), Vec::new());
        };
        let count = each.items.value().as_array().map_or(0, Vec::len);
        let item = |item| first_refusal(task, Some(item), before).unwrap_or(fates[item]);
        let items: Vec<_> = (0..count).map(item).collect();
        let worst = [Failed, UpstreamFailed, Succeeded].into_iter().find(|end| items.contains(end));
        (
            worst.unwrap_or_else(|| if task.rules().skips_if_empty { Skipped } else { Succeeded }),
            items,
        )
    }

    /// Executes a run to its end.
    fn run(&self, rng: &mut Rng, replicas: &mut Replicas, start: StartRun) -> ArchivedRun {
        let id = start.run;
        commit(replicas, Command::StartRun(Box::new(start)));
        while !replicas.state.runs()[&id].has_ended() {
            let planned = plan::decisions(
                &replicas.state,
                &replicas.state.workers().keys().copied().collect(),
            );
            if planned.is_empty() {
                let running = replicas.state.outstanding();
                let limit = self.definition.tasks[0].active_limits.per_run.unwrap_or(u32::MAX);
                assert!((1..=limit as usize).contains(&running.len()), "{running:?}");
                let &Effect::Start(dispatch) = rng.pick(&running) else {
                    panic!("nothing is stopping")
                };
                self.finish(replicas, dispatch);
            }
            planned.into_iter().for_each(|command| commit(replicas, command));
        }
        let run = Arc::clone(&replicas.state.runs()[&id]);
        ArchivedRun { id, run, definition: Arc::new(self.definition.clone()) }
    }

    fn finish(&self, replicas: &mut Replicas, dispatch: Dispatch) {
        let Dispatch { task, attempt, token, worker, epoch } = dispatch;
        let parent = replicas.state.runs()[&task.run].parent.as_ref();
        let (at, item) = parent.map_or((task.index, 0), |of| (of.task.index, task.position()));
        let fate = self.fates[at as usize][item];
        let outcome = if fate == Succeeded {
            let ids: Vec<_> = self.skips[at as usize].iter().map(|at| format!("t{at}")).collect();
            Outcome::Succeeded { outputs: Some(Json::new(&json!({"skip": ids}))) }
        } else if fate == Skipped {
            let skip = json!({"task": task, "verdict": "skipped", "by": "", "comment": "", "only_held": false});
            commit(
                replicas,
                Command::DecideTask(from_value::<DecideTask>(skip).expect("a command")),
            );
            Outcome::Stopped
        } else {
            Outcome::Exited { code: 1 }
        };
        #[rustfmt::skip]
        let report = ReportTask {
            task, attempt, token, worker, epoch, outcome, usage: Default::default(),
            is_job_over: Default::default(), error: Default::default(), files: Default::default(), calls: Default::default(),
        };
        commit(replicas, Command::ReportTask(report));
    }
}

fn commit(replicas: &mut Replicas, command: Command) {
    let applied = replicas.propose(UnixMs(1_000), vec![command.into()]);
    assert!(applied.answers[0].reply.is_ok(), "{:?}", applied.answers);
}

#[test]
fn run_and_rerun_match_the_reference_model() {
    with_seeds(60, &["Nested", "Skipped", "UpstreamFailed"], |seed| {
        let (mut rng, mut replicas) = (Rng::new(seed), Replicas::default());
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        commit(&mut replicas, Command::UpgradeCluster(upgrade));
        #[rustfmt::skip]
        let register = RegisterWorker {
            last: None, name: notation::name("node"), labels: [].into(), slots: 9,
            resources: Default::default(), containment: Containment::Pidns,
            lease: DurationMs(10_000), kinds: Default::default(),
        };
        commit(&mut replicas, Command::RegisterWorker(register));
        let (case, mut expected) = (Case::random(&mut rng), Vec::new());
        for at in 0..7 {
            expected.push(case.expected(at, &expected));
        }
        let fails =
            case.definition.result_from.iter().any(|&at| expected[at as usize].0.is_failure());
        let mut check = |start| {
            let found = case.run(&mut rng, &mut replicas, start);
            let ends =
                found.run.tasks.iter().filter_map(|it| Some((it.end()?, it.item_ends.to_vec())));
            assert_eq!(Vec::from_iter(ends), expected);
            assert_eq!(
                found.run.end(),
                Some(if fails { RunEnd::Failed } else { RunEnd::Succeeded })
            );
            found
        };
        let source = WorkflowSource::Inline {
            name: notation::name("w"),
            definition: case.definition.clone(),
        };
        let first = check(StartRun::new(RunId(Uuid::from_u128(1)), source));
        let again = plan::rerun(RunId(Uuid::from_u128(2)), &first, RerunScope::Failed, &[]);
        assert_eq!(again.map(check).is_some(), fails);
        replicas.seen
    });
}

#[test]
fn older_formats_cannot_hold_the_optional_rules() {
    let format = |line: &str| FormatVersion::required_by(&notation::workflow(line).unwrap());
    assert_eq!(format("a b<-a:always"), FormatVersion::V1);
    for option in ["one_done", "all_done_min_one_success", "requires=a", "active=1", "result"] {
        assert_eq!(format(&format!("a b<-a:{option}")), FormatVersion::V3, "{option}");
    }
}
