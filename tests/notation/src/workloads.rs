//! Large workloads for the state machine. `performance` checks their results.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_model::command::{PutWorkflow, RegisterWorker, ReportTask, StartRun, WorkflowSource};
use quorate_model::workflow::{Definition, Resources};
use quorate_model::{
    Applied, Command, Containment, Dispatch, DurationMs, Effect, Entry, Json, LogIndex, Outcome,
    Request, RunId, State, UnixMs, Usage, plan,
};
use serde_json::json;

use super::{notation, schedule_notation};

/// A state, and the cost of the transitions that produced it.
#[derive(Default)]
pub struct Bench {
    pub state: State,
    index: u64,
    pub transitions: u32,
    pub applying: Duration,
    pub planning: Duration,
}

impl Bench {
    pub fn apply(&mut self, commands: Vec<Command>) -> Applied {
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
        let run: RunId = serde_json::from_value(json!(format!("{run:032x}"))).expect("a UUID");
        let params = Json::new(&json!({"day": "monday"}));
        let start = StartRun { params, ..StartRun::new(run, source) };
        self.apply(vec![Command::StartRun(Box::new(start))]);
    }

    pub fn register(&mut self) {
        let (name, lease) = (notation::name("node"), DurationMs(10_000));
        let (last, labels, slots) = (None, [].into(), 10_000);
        let (containment, resources) = (Containment::Pidns, Resources::default());
        let register = RegisterWorker {
            last,
            name,
            labels,
            slots,
            resources,
            containment,
            lease,
            kinds: Default::default(),
        };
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
}

pub fn report(effect: &Effect) -> Command {
    let &(Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
    let Dispatch { task, attempt, token, worker, epoch } = dispatch;
    let (outcome, usage) = (Outcome::Succeeded { outputs: None }, Usage::default());
    Command::ReportTask(ReportTask {
        task,
        attempt,
        token,
        worker,
        epoch,
        outcome,
        usage,
        is_job_over: Default::default(),
        error: Default::default(),
        files: Default::default(),
        calls: Default::default(),
    })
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

pub fn fan_out_and_in_of_ten_thousand_tasks() -> Bench {
    let mut bench = Bench::default();
    bench.register();
    bench.start(1, fan(10_000));
    bench.run_to_the_end();
    bench
}

/// Every schedule fires, and each costs no more than it would alone.
pub fn ten_thousand_schedules_due_in_the_same_second() -> Bench {
    const AT: u64 = 20_000;
    let mut bench = Bench::default();
    let mut definition = chain(1);
    definition.schedules = schedule_notation::schedules(&format!("at={AT}")).expect("a schedule");
    for number in 0..10_000 {
        let (name, definition) = (notation::name(&format!("w{number}")), definition.clone());
        let put = PutWorkflow { name, definition, expected: None, commit: Default::default() };
        bench.apply(vec![Command::PutWorkflow(put)]);
    }
    bench.advance_schedules();
    assert_eq!(bench.state.runs().len(), 0);
    bench.index = AT;
    bench.advance_schedules();
    assert_eq!(bench.state.runs().len(), 10_000);
    bench
}

/// Each item is a task of a child run, which shares the parent task's definition.
/// `inspect` sees the state once all items exist.
pub fn ten_thousand_items_of_one_task(inspect: impl FnOnce(&State)) -> Bench {
    let mut bench = Bench::default();
    bench.register();
    let mut definition = notation::workflow("a:each=10000").expect("a workflow");
    definition.tasks[0].action = notation::script(&format!("true # {}", "x".repeat(10_000)));
    bench.start(1, definition);
    bench.apply(plan::decisions(&bench.state, &BTreeSet::new()));
    inspect(&bench.state);
    bench.run_to_the_end();
    bench
}

pub fn a_thousand_runs_of_ten_tasks() -> Bench {
    let mut bench = Bench::default();
    bench.register();
    for run in 1..=1_000 {
        bench.start(run, chain(10));
    }
    bench.run_to_the_end();
    bench
}

pub fn ten_thousand_tasks_with_templates() -> Bench {
    let mut bench = Bench::default();
    let mut definition = fan(10_000);
    for task in &mut definition.tasks {
        task.action = notation::script("echo ${{ params.day }} $HOME");
    }
    bench.register();
    bench.start(1, definition);
    bench.run_to_the_end();
    bench
}

/// Tasks that no worker can run must neither slow down nor block the others.
pub fn a_thousand_tasks_behind_ten_thousand_unassignable_ones() -> Bench {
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
    bench
}

/// Runs a fan while holding the copy of the state that `copy` makes, as a snapshot does. Only the
/// first change pays for copying the run.
pub fn fan_during_a_snapshot(copy: impl FnOnce(&State) -> State) -> Bench {
    let mut bench = Bench::default();
    bench.register();
    bench.start(1, fan(10_000));
    let copy = copy(&bench.state);
    bench.run_to_the_end();
    drop(copy);
    bench
}
