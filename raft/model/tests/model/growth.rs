//! One step of a large loop, or beside many waits, must cost no more than with few.

use std::collections::BTreeMap;

use quorate_model::command::{PutWorkflow, StartRun, UpgradeCluster, WorkflowSource};
use quorate_model::plan::{Dates, Draft, MemoryDates, ParseCache};
use quorate_model::workflow::Definition;
use quorate_model::{Command, FormatVersion, Json, Outcome, TaskId, measure_work};
use serde_json::{Value, json};

use crate::notation::{self, name};
use crate::workloads::{Bench, report};

/// Compares the cost of `step` at a size and at ten times that size.
#[track_caller]
fn assert_flat<T>(size: u32, prepare: impl Fn(u32) -> T, step: impl Fn(&mut T)) {
    let [small, large] = [size, 10 * size].map(|size| {
        let mut prepared = prepare(size);
        measure_work(|| step(&mut prepared))
    });
    assert!(small > 0 && large <= small + small / 10, "{small} units of work grew to {large}");
}

fn workflow(line: &str) -> Definition {
    notation::workflow(line).expect("the notation is valid")
}

fn accept(bench: &mut Bench, command: Command) {
    bench.apply(vec![command]).answers.remove(0).reply.expect("the command is valid");
}

fn cluster() -> Bench {
    let mut bench = Bench::default();
    let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
    accept(&mut bench, Command::UpgradeCluster(upgrade));
    bench.register();
    bench
}

fn put(bench: &mut Bench, of: &str, definition: Definition) {
    accept(
        bench,
        Command::PutWorkflow(PutWorkflow {
            name: name(of),
            definition,
            expected: None,
            commit: Default::default(),
        }),
    );
}

fn start(bench: &mut Bench, of: &str, definition: Definition, params: &Value) {
    let run = format!("{:032x}", bench.transitions).parse().expect("a UUID");
    let start = StartRun::new(run, WorkflowSource::Inline { name: name(of), definition });
    accept(bench, Command::StartRun(Box::new(StartRun { params: Json::new(params), ..start })));
}

fn draft(bench: &Bench) -> Draft {
    Draft::new(&bench.state, &bench.state.workers().keys().copied().collect())
}

fn commands(draft: Draft) -> Vec<Command> {
    draft.evaluate(|_, command| (command, ())).into_iter().map(|planned| planned.0).collect()
}

/// Applies a pass that starts one task, and lets the task succeed.
fn run_one_task(bench: &mut Bench, planned: Vec<Command>) {
    let effects = bench.apply(planned).effects;
    assert_eq!(effects.len(), 1);
    accept(bench, report(&effects[0]));
}

fn next_task(bench: &mut Bench) {
    let planned = commands(draft(bench));
    run_one_task(bench, planned);
}

fn decide(bench: &mut Bench) {
    while bench.state.deciding().next().is_some() {
        bench.apply(commands(Draft::new(&bench.state, &[].into())));
    }
}

fn refreshes(bench: &Bench) -> Vec<Command> {
    let source = MemoryDates { state: &bench.state, archived: &BTreeMap::new() };
    Dates::new(&source).refresh_waits().expect("the history is in memory")
}

/// Starts a run of `up`, and `count` runs that wait for `term`.
fn with_waits(count: u32, term: &str) -> Bench {
    let mut bench = cluster();
    start(&mut bench, "up", workflow("a b<-a c<-b"), &json!({}));
    for _ in 0..count {
        start(&mut bench, "down", workflow(&format!("w:await={term}/900000")), &json!({}));
    }
    decide(&mut bench);
    assert!(bench.state.runs().values().all(|run| !run.has_ended()));
    bench
}

#[test]
fn end_of_a_task_does_not_visit_the_waits_for_its_run_or_for_other_tasks() {
    for term in ["up", "up.c", "up.c~all_of_same_day"] {
        assert_flat(50, |count| with_waits(count, term), next_task);
    }
}

#[test]
fn entry_does_not_visit_every_awaited_workflow() {
    let prepare = |count| {
        let mut bench = with_waits(0, "up");
        for other in (0..count).map(|number| format!("another-upstream-{number}")) {
            put(&mut bench, &other, workflow("a"));
            start(&mut bench, "down", workflow(&format!("w:await={other}/900000")), &json!({}));
        }
        decide(&mut bench);
        bench
    };
    assert_flat(50, prepare, next_task);
}

#[test]
fn deploy_does_not_visit_the_waits_for_other_workflows() {
    let prepare = |count| with_waits(count, "up~all_of_same_day");
    assert_flat(50, prepare, |bench| {
        put(bench, "other", workflow("a"));
        next_task(bench);
    });
}

#[test]
fn refresh_does_not_visit_the_waits_of_later_passes() {
    let prepare = |count| with_waits(count, "up~all_of_same_day");
    assert_flat(500, prepare, |bench| assert!(!refreshes(bench).is_empty()));
}

#[test]
fn item_does_not_parse_the_parameters_and_outputs_again() {
    let item = |(bench, cache): &mut (Bench, ParseCache), expected: &str| {
        cache.trim(&bench.state);
        let planned = commands(draft(bench).with_cache(cache));
        assert!(format!("{planned:?}").contains(expected), "{planned:?}");
        run_one_task(bench, planned);
    };
    let prepare = |count: u32| {
        let (mut bench, mut definition) = (cluster(), workflow("a b<-a:each=3/1"));
        definition.tasks[0].conduct.0.has_typed_outputs = true;
        definition.tasks[1].action =
            notation::script("${{ params.list[index] }} ${{ tasks.a.outputs.list[index] }}");
        let list =
            |word| json!({"list": Vec::from_iter((0..count).map(|at| format!("{word}{at}")))});
        start(&mut bench, "w", definition, &list("param"));
        let effects = bench.apply(commands(draft(&bench))).effects;
        let Command::ReportTask(mut done) = report(&effects[0]) else { panic!("not a report") };
        done.outcome = Outcome::Succeeded { outputs: Some(Json::new(&list("output"))) };
        accept(&mut bench, Command::ReportTask(done));
        decide(&mut bench);
        let mut prepared = (bench, ParseCache::default());
        item(&mut prepared, "param0 output0");
        prepared
    };
    assert_flat(450, prepare, |prepared| item(prepared, "param1 output1"));
}

#[test]
fn entry_does_not_copy_a_loop_while_a_pass_renders_its_items() {
    let prepare = |count| {
        let mut bench = cluster();
        start(&mut bench, "w", workflow(&format!("a:each={count}/1")), &json!({}));
        decide(&mut bench);
        next_task(&mut bench);
        (draft(&bench), bench)
    };
    assert_flat(100, prepare, |(_, bench)| next_task(bench));
}

#[test]
fn start_of_an_item_does_not_search_the_other_items_for_inputs() {
    let prepare = |count| {
        let (mut bench, line) = (cluster(), format!("a:each={count}:keep b<-a:take=a"));
        start(&mut bench, "w", workflow(&line), &json!({}));
        decide(&mut bench);
        bench.state
    };
    assert_flat(100, prepare, |state| {
        let (&run, _) = state.runs().iter().find(|(_, run)| run.items().is_some()).unwrap();
        assert!(state.are_artifacts_taken(TaskId::new(run, 0)));
    });
}
