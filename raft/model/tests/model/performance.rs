//! Checks the cost of state transitions. The limits are generous enough for a debug build on a busy
//! machine, and catch costs that wrongly grow with the size of the DAG. To measure, run
//! `cargo test --release -p quorate-model --test performance -- --nocapture --test-threads=1`.
#![allow(clippy::disallowed_methods, reason = "tests may read the clock, unlike the model")]
#![allow(clippy::print_stderr, reason = "the tests print their measurements")]

mod notation;
mod timetable;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_model::command::{PutWorkflow, RegisterWorker, ReportTask, StartRun, WorkflowSource};
use quorate_model::workflow::{Definition, Resources};
use quorate_model::{
    Applied, Command, Containment, Dispatch, DurationMs, Effect, Entry, Json, LogIndex, Outcome,
    Request, RunId, State, UnixMs, Usage, plan,
};
use serde_json::json;
use uuid::Uuid;

/// The limit on the mean time per transition, even in a debug build.
const TRANSITION_MAX: Duration = Duration::from_micros(500);

/// The limit on the snapshot size per `for_each` item.
const ITEM_BYTES_MAX: usize = 200;

#[derive(Default)]
struct Bench {
    state: State,
    index: u64,
    transitions: u32,
    applying: Duration,
    planning: Duration,
}

impl Bench {
    fn apply(&mut self, commands: Vec<Command>) -> Applied {
        self.index += 1;
        self.transitions += u32::try_from(commands.len()).expect("the count fits");
        let requests = commands.into_iter().map(Request::from).collect();
        let begun = Instant::now();
        let proposed_at = UnixMs(self.index);
        let applied = self.state.apply(LogIndex(self.index), Entry { proposed_at, requests });
        self.applying += begun.elapsed();
        applied
    }

    fn start(&mut self, run: u128, definition: Definition) {
        let source = WorkflowSource::Inline { name: notation::name("w"), definition };
        let (run, params) = (RunId(Uuid::from_u128(run)), Json::new(&json!({"day": "monday"})));
        let start = StartRun { params, ..StartRun::new(run, source) };
        self.apply(vec![Command::StartRun(Box::new(start))]);
    }

    fn register(&mut self) {
        let (name, lease) = (notation::name("node"), DurationMs(10_000));
        let (last, labels, slots) = (None, [].into(), 10_000);
        let (containment, resources) = (Containment::Pidns, Resources::default());
        let register = RegisterWorker { last, name, labels, slots, resources, containment, lease };
        self.apply(vec![Command::RegisterWorker(register)]);
    }

    /// Advances schedules until none is due.
    fn advance_schedules(&mut self) {
        loop {
            let now = UnixMs(self.index + 1);
            let begun = Instant::now();
            let due = plan::due_schedules(&self.state, now);
            let turns = plan::tick_decisions(&due, now, &|_| Ok(Json::new(&json!({})).into()));
            self.planning += begun.elapsed();
            if turns.is_empty() {
                break;
            }
            self.apply(turns);
        }
    }

    /// Plans, assigns and reports until nothing is left.
    fn run_to_the_end(&mut self) {
        self.run_until_nothing_is_planned();
        assert!(self.state.runs().values().all(|run| run.has_ended()));
    }

    fn run_until_nothing_is_planned(&mut self) {
        let connected: BTreeSet<_> = self.state.workers().keys().copied().collect();
        loop {
            let begun = Instant::now();
            let commands = plan::decisions(&self.state, &connected);
            self.planning += begun.elapsed();
            if commands.is_empty() {
                break;
            }
            let effects = self.apply(commands).effects;
            self.apply(effects.iter().map(report).collect());
        }
    }

    fn assert_cost(&self, what: &str) {
        let each = self.applying / self.transitions;
        let planned = self.planning / self.transitions;
        eprintln!(
            "{what}: {} transitions, apply {each:?} and plan {planned:?} each",
            self.transitions
        );
        assert!(each < TRANSITION_MAX, "{what}: {each:?} to apply a transition");
        assert!(planned < TRANSITION_MAX, "{what}: {planned:?} to plan a transition");
    }
}

fn report(effect: &Effect) -> Command {
    let &(Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
    let Dispatch { task, attempt, token, worker, epoch } = dispatch;
    let (outcome, usage) = (Outcome::Succeeded { outputs: None }, Usage::default());
    Command::ReportTask(ReportTask { task, attempt, token, worker, epoch, outcome, usage })
}

/// Builds a fan-out and fan-in DAG of `count` tasks.
fn fan(count: u32) -> Definition {
    let task = |at: u32, needs| notation::task(&format!("t{at}"), needs).expect("a name");
    let last = count - 1;
    let middle = (1..last).map(|at| task(at, vec![0]));
    let tasks = std::iter::once(task(0, vec![])).chain(middle);
    notation::of_tasks(tasks.chain([task(last, (1..last).collect())]).collect())
}

/// Builds a linear DAG of `count` tasks.
fn chain(count: u32) -> Definition {
    let task = |at: u32| match at.checked_sub(1) {
        Some(before) => format!("t{at}<-t{before} "),
        None => format!("t{at} "),
    };
    notation::workflow(&(0..count).map(task).collect::<String>()).expect("a chain")
}

#[test]
fn fan_out_and_in_of_ten_thousand_tasks() {
    let mut bench = Bench::default();
    bench.register();
    bench.start(1, fan(10_000));
    bench.run_to_the_end();
    bench.assert_cost("a fan of 10,000 tasks");
}

/// T17: every schedule fires, and each costs no more than it would alone.
#[test]
fn ten_thousand_schedules_due_in_the_same_second() {
    const AT: u64 = 20_000;
    let mut bench = Bench::default();
    let mut definition = chain(1);
    definition.schedules = timetable::schedules(&format!("at={AT}")).expect("a schedule");
    for number in 0..10_000 {
        let (name, definition) = (notation::name(&format!("w{number}")), definition.clone());
        let put = PutWorkflow { name, definition, expected: None };
        bench.apply(vec![Command::PutWorkflow(put)]);
    }
    bench.advance_schedules();
    assert_eq!(bench.state.runs().len(), 0);
    bench.index = AT;
    bench.advance_schedules();
    assert_eq!(bench.state.runs().len(), 10_000);
    bench.assert_cost("10,000 schedules at one second");
}

/// Each item is a task of a child run, which shares the parent task's definition.
#[test]
fn ten_thousand_items_of_one_task() {
    let mut bench = Bench::default();
    bench.register();
    let mut definition = notation::workflow("a:each=10000").expect("a workflow");
    definition.tasks[0].action = notation::script(&format!("true # {}", "x".repeat(10_000)));
    bench.start(1, definition);
    bench.apply(plan::decisions(&bench.state, &BTreeSet::new()));
    let config = bincode::config::standard();
    let bytes = bincode::serde::encode_to_vec(&bench.state, config).expect("it encodes").len();
    eprintln!("10,000 items: a snapshot of {bytes} bytes");
    assert!(bytes < 10_000 * ITEM_BYTES_MAX, "a snapshot takes {bytes} bytes");
    bench.run_to_the_end();
    bench.assert_cost("a task for 10,000 items");
}

#[test]
fn a_thousand_runs_of_ten_tasks() {
    let mut bench = Bench::default();
    bench.register();
    for run in 1..=1_000 {
        bench.start(run, chain(10));
    }
    bench.run_to_the_end();
    bench.assert_cost("1,000 runs of 10 tasks");
}

#[test]
fn ten_thousand_tasks_with_templates() {
    let mut bench = Bench::default();
    let mut definition = fan(10_000);
    for task in &mut definition.tasks {
        task.action = notation::script("echo ${{ params.day }} $HOME");
    }
    bench.register();
    bench.start(1, definition);
    bench.run_to_the_end();
    bench.assert_cost("10,000 tasks with templates");
}

/// Tasks that no worker can run must neither slow down nor block the others.
#[test]
fn a_thousand_tasks_behind_ten_thousand_unassignable_ones() {
    let mut bench = Bench::default();
    let mut stuck = fan(10_000);
    for task in &mut stuck.tasks {
        task.needs.clear();
        task.demand.labels = [(notation::name("gpu"), "yes".to_owned())].into();
    }
    bench.register();
    bench.start(1, stuck);
    bench.start(2, fan(1_000));
    // Measure only from here, because making 10,000 tasks ready counts as one transition.
    let Bench { state, index, .. } = bench;
    let mut bench = Bench { state, index, ..Bench::default() };
    bench.run_until_nothing_is_planned();
    assert_eq!(bench.state.ready_count(), 10_000, "only the unassignable tasks remain");
    bench.assert_cost("1,000 tasks behind 10,000 that no worker suits");
}

#[test]
fn a_copy_of_the_state_does_not_copy_the_runs() {
    let mut bench = Bench::default();
    bench.register();
    bench.start(1, fan(10_000));
    let begun = Instant::now();
    let copy = bench.state.clone();
    let copying = begun.elapsed();
    eprintln!("a copy of a state with a run of 10,000 tasks: {copying:?}");
    assert!(copying < Duration::from_millis(5), "{copying:?} to copy a state for a snapshot");
    // While the copy is held, only the first change pays for copying the run.
    bench.run_to_the_end();
    bench.assert_cost("a fan of 10,000 tasks while a snapshot is taken");
    drop(copy);
}

/// Every node hashes its state periodically, which must not take much CPU time.
#[test]
fn a_digest_of_ten_thousand_tasks_takes_milliseconds() {
    let mut bench = Bench::default();
    bench.register();
    for run in 1..=1_000 {
        bench.start(run, chain(10));
    }
    bench.run_to_the_end();
    let begun = Instant::now();
    let digest = bench.state.hash();
    let digesting = begun.elapsed();
    eprintln!("a digest of a state with 1,000 runs of 10 tasks: {digesting:?}, {digest:016x}");
    assert!(digesting < Duration::from_millis(500), "{digesting:?} to digest a state");
}
