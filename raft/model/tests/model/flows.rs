//! Flows with steps meet random accidents. The judge is a ledger of the attempts that start.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{
    AdvanceClock, CallChange, CancelRun, DecideTask, PauseRun, RecordCalls, RegisterWorker,
    ReportTask, ResumeRun, StartRun, StartStep, UpgradeCluster, WorkflowSource,
};
use quorate_model::format::Since;
use quorate_model::workflow::{Definition, OnLost, Resources};
use quorate_model::{
    CallSpec, Command, Containment, Dispatch, DurationMs, Effect, Entry, FormatVersion, LogIndex,
    ManualAction, Outcome, Replay, ReusedTasks, RunEnd, RunId, State, TaskId, TaskStatus, UnixMs,
    Usage, plan,
};
use uuid::Uuid;

use crate::notation::{self, name};
use crate::rng::Rng;

const STEPS: u32 = 3;

#[derive(Default)]
struct Cluster {
    state: State,
    running: Vec<Dispatch>,
    stopped: BTreeSet<TaskId>,
    /// How often each step has started, by its flow and its position.
    starts: BTreeMap<(RunId, u32), u32>,
    steps: BTreeMap<RunId, (RunId, u32)>,
}

fn workflow(line: &str) -> Definition {
    notation::workflow(line).expect("the workflow is valid")
}

impl Cluster {
    /// Starts flows on a worker with one slot.
    fn new(flows: u32) -> (Self, Vec<RunId>) {
        let mut cluster = Self::default();
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        cluster.apply(Command::UpgradeCluster(upgrade));
        cluster.apply(Command::RegisterWorker(RegisterWorker {
            last: None,
            name: name("node"),
            labels: [].into(),
            slots: 1,
            resources: Resources::default(),
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Since::default(),
        }));
        let start = |_| {
            let source =
                WorkflowSource::Inline { name: name("w"), definition: workflow("a:journal=true") };
            let run = cluster.new_id();
            cluster.apply(Command::StartRun(Box::new(StartRun::new(run, source))));
            run
        };
        let runs = (0..flows).map(start).collect();
        (cluster, runs)
    }

    fn new_id(&self) -> RunId {
        RunId(Uuid::from_u128(self.state.applied().0.into()))
    }

    fn apply(&mut self, command: Command) {
        let index = self.state.applied().0 + 1;
        let entry = Entry { proposed_at: UnixMs(20 * index), requests: vec![command.into()] };
        for effect in self.state.apply(LogIndex(index), entry).effects {
            match effect {
                Effect::Start(dispatch) => {
                    self.running.push(dispatch);
                    if let Some(&step) = self.steps.get(&dispatch.task.run) {
                        *self.starts.entry(step).or_default() += 1;
                    }
                }
                Effect::Stop(dispatch, _) => drop(self.stopped.insert(dispatch.task)),
            }
        }
        self.state.check().expect("the state is consistent");
    }

    fn lead(&mut self) {
        self.apply(Command::AdvanceClock(AdvanceClock {}));
        let workers = self.state.workers().keys().copied().collect();
        plan::decisions(&self.state, &workers).into_iter().for_each(|command| self.apply(command));
    }

    fn report(&mut self, position: usize, outcome: Outcome) {
        let Dispatch { task, attempt, token, worker, epoch } = self.running.remove(position);
        self.stopped.remove(&task);
        #[rustfmt::skip]
        self.apply(Command::ReportTask(ReportTask {
            task, attempt, token, worker, epoch, outcome, usage: Usage::default(),
            is_job_over: Since(false), error: Since(None), files: Since(None), calls: Since::default(),
        }));
    }

    /// Lets an attempt make its next move. A flow asks for its first unfinished step, again and again.
    fn work(&mut self, position: usize) {
        let dispatch = self.running[position];
        let calls = self.state.task(dispatch.task).expect("the task exists").calls();
        let next = (0..STEPS).find(|&at| calls.get(at as usize).is_none_or(|it| it.end.is_none()));
        if self.stopped.contains(&dispatch.task) {
            return self.report(position, Outcome::Stopped);
        }
        let Some(at) = next.filter(|_| !self.steps.contains_key(&dispatch.task.run)) else {
            return self.report(position, Outcome::Succeeded { outputs: None });
        };
        #[rustfmt::skip]
        let spec = CallSpec {
            key: at.to_string(), function: "s".to_owned(), arguments: String::new(), index: Since(None),
            replay: Some(Replay::Reuse), on_lost: Some(OnLost::Retry), is_optional: false,
        };
        self.apply(Command::RecordCalls(RecordCalls {
            dispatch,
            changes: vec![CallChange::Begin(at, spec)],
        }));
        let (run, definition, head_start) =
            (self.new_id(), Ok(workflow("s")), ReusedTasks::default());
        self.steps.insert(run, (dispatch.task.run, at));
        self.apply(Command::StartStep(Box::new(StartStep {
            dispatch,
            position: at,
            run,
            definition,
            head_start,
        })));
    }

    /// Ends the process of a flow.
    fn interrupt(&mut self, position: usize, suspends: bool) {
        let dispatch = self.running[position];
        if !self.steps.contains_key(&dispatch.task.run) {
            let changes = vec![CallChange::Suspend(suspends)];
            self.apply(Command::RecordCalls(RecordCalls { dispatch, changes }));
            self.report(position, Outcome::Stopped);
        }
    }

    fn decide(&mut self, run: RunId, verdict: ManualAction) {
        let (task, by, comment) = (TaskId::new(run, 0), String::new(), String::new());
        let only_held = verdict == ManualAction::Retry;
        self.apply(Command::DecideTask(DecideTask {
            task,
            verdict,
            only_held,
            outputs: None,
            by,
            comment,
        }));
    }

    fn finish(&mut self, flows: &[RunId]) {
        for round in 0..10_000 {
            let is_open = |id: &&RunId| self.state.runs().get(id).is_some_and(|it| !it.has_ended());
            let Some(&open) = flows.iter().find(is_open) else { return };
            self.apply(Command::ResumeRun(ResumeRun {
                run: open,
                by: String::new(),
                reason: String::new(),
            }));
            self.decide(open, ManualAction::Retry);
            self.lead();
            if let Some(position) = round_robin(round, self.running.len()) {
                self.work(position);
            }
        }
        panic!("the flows never end");
    }
}

fn round_robin(round: usize, length: usize) -> Option<usize> {
    round.checked_rem(length)
}

#[test]
fn no_accident_repeats_a_step_or_leaves_one_undone() {
    let mut successes = 0;
    for seed in 0..300 {
        let (mut rng, (mut cluster, flows)) = (Rng::new(seed), Cluster::new(3));
        let mut forced = BTreeSet::new();
        for _ in 0..60 {
            cluster.lead();
            let (run, by, reason) = (*rng.pick(&flows), String::new(), String::new());
            let position = round_robin(rng.index(100), cluster.running.len());
            match (rng.below(100), position) {
                (0, _) => {
                    let cancel = CancelRun { run, by, reason, grace: None, is_bulk: Since(false) };
                    cluster.apply(Command::CancelRun(cancel));
                }
                (1, _) => {
                    forced.insert(run);
                    cluster
                        .decide(run, *rng.pick(&[ManualAction::Succeeded, ManualAction::Killed]));
                }
                (2..5, _) => cluster.apply(Command::PauseRun(PauseRun { run, by, reason })),
                (5..12, _) => cluster.apply(Command::ResumeRun(ResumeRun { run, by, reason })),
                (12, _) => cluster.state.mark_restored(),
                (13..35, Some(position)) => cluster.interrupt(position, rng.percent(60)),
                (_, Some(position)) => cluster.work(position),
                (_, None) => {}
            }
        }
        cluster.finish(&flows);
        assert!(cluster.starts.values().all(|&it| it == 1), "{seed}: {:?}", cluster.starts);
        assert_eq!(cluster.running, [], "seed {seed}");
        for run in flows.iter().filter(|run| !forced.contains(*run)) {
            if cluster.state.runs().get(run).and_then(|it| it.end()) == Some(RunEnd::Succeeded) {
                assert!((0..STEPS).all(|at| cluster.starts.contains_key(&(*run, at))), "{seed}");
                successes += 1;
            }
        }
    }
    assert!(successes > 100, "{successes}");
}

#[test]
fn restore_holds_a_flow_that_was_about_to_start_again() {
    let (mut cluster, flows) = Cluster::new(1);
    cluster.lead();
    cluster.work(0);
    cluster.report(0, Outcome::Lost);
    let status = |it: &Cluster| it.state.runs()[&flows[0]].tasks[0].status.clone();
    assert_eq!(status(&cluster), TaskStatus::Ready);
    cluster.state.mark_restored();
    assert_eq!(status(&cluster), TaskStatus::Held);
    cluster.state.check().expect("the state is consistent");
}
