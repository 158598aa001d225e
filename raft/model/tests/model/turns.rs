//! Runs that take turns, judged by a ledger of the attempts that start.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{
    AdvanceClock, BackfillSegment, CancelRun, ChangeNamespace, DecideTask, FireTrigger,
    NamespaceChange, NamespaceUpdate, PauseRun, PutWorkflow, RegisterWorker, ReportTask, ResumeRun,
    StartBackfill, StartRun, UpgradeCluster, WorkflowSource,
};
use quorate_model::format::Since;
use quorate_model::plan::{self, Dates, MemoryDates, RerunScope};
use quorate_model::workflow::{
    Concurrency, Definition, OnConflict, PRIORITY_MAX, Resources, ScheduleDefinition, Timing,
};
use quorate_model::{
    BackfillTime, Command, Containment, Dispatch, DurationMs, Effect, Entry, FormatVersion, Json,
    LogIndex, ManualAction, Namespace, Outcome, QuotaKind, RunEnd, RunId, State, TaskId,
    TaskStatus, Trigger, UnixMs, Usage,
};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::notation::{self, name};
use crate::rng::{Rng, with_seeds};

const DAY: u64 = 86_400_000;

#[derive(Default)]
struct Cluster {
    state: State,
    /// How far the clock has jumped.
    later: u64,
    running: Vec<Dispatch>,
    /// Each start of a task that is no sensor, as `TASK` and the day.
    ledger: Vec<String>,
}

fn workflow(line: &str) -> Definition {
    Definition {
        has_safe_defaults: Since(true),
        ..notation::workflow(line).expect("the workflow is valid")
    }
}

impl Cluster {
    fn new(etl: Definition) -> Self {
        let mut cluster = Self::default();
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        cluster.apply(Command::UpgradeCluster(upgrade));
        cluster.put("etl", etl);
        cluster.apply(Command::RegisterWorker(RegisterWorker {
            last: None,
            name: name("node"),
            labels: [].into(),
            slots: 100,
            resources: Resources::default(),
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Since::default(),
        }));
        cluster
    }

    fn apply(&mut self, command: Command) {
        let index = self.state.applied().0 + 1;
        let proposed_at = UnixMs(100 * DAY + self.later + index);
        let entry = Entry { proposed_at, requests: vec![command.into()] };
        for effect in self.state.apply(LogIndex(index), entry).effects {
            let Effect::Start(dispatch) = effect else { continue };
            if self.state.task_definition(dispatch.task).expect("the task exists").poll.is_none() {
                self.ledger.push(self.label(dispatch.task));
            }
            self.running.push(dispatch);
        }
        self.state.check().expect("the state is consistent");
    }

    fn label(&self, task: TaskId) -> String {
        let day = self.state.runs()[&task.run].logical_time.0 / DAY;
        format!("{}{day}", self.state.task_definition(task).expect("the task exists").id)
    }

    fn put(&mut self, workflow: &str, definition: Definition) {
        let (name, commit) = (name(workflow), Since::default());
        self.apply(Command::PutWorkflow(PutWorkflow { name, definition, expected: None, commit }));
    }

    fn request(&self, workflow: &str, day: u64, trigger: Trigger) -> StartRun {
        let version = self.state.workflows()[workflow].latest().0;
        let source = WorkflowSource::Stored { name: name(workflow), version };
        let id = RunId(Uuid::from_u128(self.state.applied().0.into()));
        StartRun { logical_time: UnixMs(day * DAY), trigger, ..StartRun::new(id, source) }
    }

    fn scheduled(&self, schedule: &str, day: u64) -> StartRun {
        let since = UnixMs((day - 1) * DAY);
        self.request("etl", day, Trigger::Schedule { schedule: name(schedule), since })
    }

    fn start(&mut self, start: StartRun) -> RunId {
        let id = start.run;
        self.apply(Command::StartRun(Box::new(start)));
        id
    }

    /// Starts the scheduled runs of some days, and lets each get as far as it can.
    fn days<const N: usize>(&mut self, days: [u64; N]) -> [RunId; N] {
        days.map(|day| {
            let id = self.start(self.scheduled("main", day));
            self.settle();
            id
        })
    }

    fn backfill(&mut self, workflows: &[&str], days: &[u64], parallel: u32) {
        let time =
            |day: &u64| BackfillTime { at: UnixMs(day * DAY), since: UnixMs((day - 1) * DAY) };
        let mut segments = workflows.iter().map(|workflow| {
            let (schedule, times) =
                (workflow.parse().expect("the name is valid"), days.iter().map(time).collect());
            BackfillSegment::new(schedule, 1, times, Json::new(&json!({})))
        });
        let (first, dependents) =
            (segments.next().expect("there is a workflow"), segments.collect());
        let start = StartBackfill { first, dependents, parallel, word: Default::default() };
        self.apply(Command::StartBackfill(Box::new(start)));
    }

    /// Does one round of the leader's work.
    fn lead(&mut self) {
        let state = &self.state;
        let source = MemoryDates { state, archived: &BTreeMap::new() };
        let mut commands = Dates::new(&source).refresh_waits().expect("it reads no disk");
        commands.extend(plan::decisions(state, &state.workers().keys().copied().collect()));
        let params = |step: &plan::Step<'_>| Ok(step.due.backfill.params.clone().into());
        commands.extend(plan::steps(&plan::due_backfills(state), &params));
        commands.into_iter().for_each(|command| self.apply(command));
        for (of, (workflow, trigger), _) in plan::due_triggers(&self.state) {
            let (since, event) = (self.state.runs()[&of].logical_time, of.to_string());
            let event = Trigger::Event { trigger: trigger.clone(), event, since, depth: 1 };
            let start = Ok(Box::new(self.request(workflow.as_str(), since.0 / DAY, event)));
            let is_filtered = Since(false);
            let fire = FireTrigger { of, workflow, trigger, start, is_filtered };
            self.apply(Command::FireTrigger(fire));
        }
    }

    fn settle(&mut self) {
        (0..8).for_each(|_| self.lead());
    }

    fn report(&mut self, position: usize, outcome: Outcome) {
        let Dispatch { task, attempt, token, worker, epoch } = self.running.remove(position);
        let (usage, is_job_over, error, files) =
            (Usage::default(), Since(false), Since(None), Since(None));
        #[rustfmt::skip]
        self.apply(Command::ReportTask(ReportTask {
            task, attempt, token, worker, epoch, outcome, usage, is_job_over, error, files,
            calls: Default::default(),
        }));
    }

    fn end(&mut self, label: &str, outcome: Outcome) {
        let position = self.running.iter().position(|it| self.label(it.task) == label);
        self.report(position.unwrap_or_else(|| panic!("{label} in {:?}", self.ledger)), outcome);
        self.settle();
    }

    fn succeed(&mut self, label: &str) {
        self.end(label, Outcome::Succeeded { outputs: None });
    }

    /// Lets every attempt succeed, and returns the ledger.
    fn finish(&mut self) -> String {
        self.settle();
        while let Some(first) = self.running.first() {
            self.succeed(&self.label(first.task));
        }
        self.ledger.join(" ")
    }

    fn questions(&self) -> Vec<TaskId> {
        let tasks = self.state.runs().iter().flat_map(|(&id, run)| {
            run.tasks.iter().enumerate().map(move |(at, task)| (TaskId::new(id, at), task))
        });
        tasks.filter(|it| matches!(it.1.status, TaskStatus::Asking { .. })).map(|it| it.0).collect()
    }

    fn approve(&mut self, task: TaskId) {
        let (verdict, by, comment) = (ManualAction::Succeeded, String::new(), String::new());
        let decide = DecideTask { task, verdict, only_held: true, outputs: None, by, comment };
        self.apply(Command::DecideTask(decide));
    }

    fn pause(&mut self, run: RunId, pauses: bool) {
        let (by, reason) = (String::new(), String::new());
        self.apply(match pauses {
            true => Command::PauseRun(PauseRun { run, by, reason }),
            false => Command::ResumeRun(ResumeRun { run, by, reason }),
        });
    }

    fn advance_clock(&mut self, ms: u64) {
        self.later += ms;
        self.apply(Command::AdvanceClock(AdvanceClock {}));
        self.settle();
    }
}

#[test]
fn scheduled_runs_work_in_order_beside_submitted_ones() {
    let mut cluster = Cluster::new(workflow("a b<-a"));
    cluster.days([1, 2, 3]);
    cluster.start(cluster.request("etl", 9, Trigger::Manual));
    assert_eq!(cluster.finish(), "a1 a9 b1 b9 a2 b2 a3 b3");
}

#[test]
fn run_that_has_only_waited_yields_and_later_waits_without_timing_out() {
    let definition = workflow("look:poll=1000/900000 a<-look b<-a");
    let mut cluster = Cluster::new(Definition { timeout: Some(DurationMs(5_000)), ..definition });
    let [first] = cluster.days([1]);
    cluster.end("look1", Outcome::Exited { code: 75 });
    cluster.advance_clock(2_000);
    cluster.days([2]);
    cluster.succeed("look2");
    cluster.succeed("look1");
    cluster.advance_clock(4_000);
    assert_eq!(cluster.finish(), "a2 b2 a1 b1");
    assert_eq!(cluster.state.runs()[&first].end(), Some(RunEnd::Succeeded));
}

#[test]
fn run_that_has_worked_keeps_its_turn_through_a_sensor_and_a_retry() {
    let mut cluster =
        Cluster::new(workflow("a look<-a:poll=1000/900000 b<-look:retry=1:delay=1000"));
    cluster.days([1, 2]);
    cluster.succeed("a1");
    cluster.end("look1", Outcome::Exited { code: 75 });
    cluster.advance_clock(2_000);
    cluster.succeed("look1");
    cluster.end("b1", Outcome::Exited { code: 1 });
    cluster.advance_clock(2_000);
    assert_eq!(cluster.finish(), "a1 b1 b1 a2 b2");
}

#[test]
fn start_hook_does_not_keep_the_turn() {
    let mut cluster = Cluster::new(workflow("w:await=50000 a<-w h:hook=start"));
    cluster.days([1, 2]);
    assert_eq!(cluster.finish(), "h1 h2");
}

#[test]
fn run_that_awaits_a_person_yields_and_then_goes_first() {
    let mut cluster = Cluster::new(workflow("a ask<-a:ask=ok? b<-ask"));
    let [_, second, _] = cluster.days([1, 2, 3]);
    cluster.succeed("a1");
    cluster.approve(cluster.questions()[0]);
    cluster.settle();
    assert_eq!(cluster.ledger, ["a1", "a2"]);
    cluster.pause(second, true);
    assert_eq!(cluster.finish(), "a1 a2 b1 a3");
}

#[test]
fn backfill_shares_the_turn_as_far_as_it_is_parallel_and_lets_current_runs_pass() {
    let mut cluster = Cluster::new(workflow("a"));
    cluster.backfill(&["etl"], &[1, 2, 3, 4], 2);
    cluster.settle();
    cluster.days([9]);
    cluster.succeed("a1");
    assert_eq!(cluster.running.len(), 1);
    cluster.succeed("a2");
    assert_eq!(cluster.ledger[2..], ["a9"]);
    cluster.succeed("a9");
    assert_eq!(cluster.running.len(), 2);
}

#[test]
fn schedules_with_other_parameters_work_side_by_side() {
    let schedule = |(id, params): (&str, Value)| ScheduleDefinition {
        params: Json::new(&params),
        ..ScheduleDefinition::new(name(id), Timing::Every { period: DurationMs(DAY) })
    };
    let [eu, us] = ["eu", "us"].map(|it| json!({"to": format!("{it}/${{{{ run.date }}}}")}));
    let schedules = [("eu", eu.clone()), ("us", us), ("eu2", eu)].map(schedule).into();
    let mut cluster = Cluster::new(Definition { schedules, ..workflow("a") });
    let start = |cluster: &mut Cluster, id: &str, day: u64| {
        let params = Json::new(&json!({"to": format!("{}/{day}", &id[..2])}));
        cluster.start(StartRun { params, ..cluster.scheduled(id, day) })
    };
    let earlier = start(&mut cluster, "us", 1);
    cluster.finish();
    for (id, day) in [("eu", 2), ("us", 3), ("eu2", 4)] {
        start(&mut cluster, id, day);
    }
    let earlier = cluster.state.live_run(earlier).unwrap();
    cluster.start(plan::rerun(RunId::default(), &earlier, RerunScope::All, &[]).unwrap());
    cluster.settle();
    assert_eq!(cluster.ledger, ["a1", "a2", "a3"]);
    cluster.succeed("a3");
    assert_eq!(cluster.ledger[3..], ["a1"]);
}

#[test]
fn new_version_decides_for_the_unfinished_runs() {
    let mut cluster = Cluster::new(notation::workflow("a").unwrap());
    cluster.days([1]);
    cluster.put("etl", workflow("a"));
    cluster.days([2, 3, 4, 5]);
    assert_eq!(cluster.ledger, ["a1"]);
    let concurrency = Some(Concurrency::new(3, OnConflict::Queue));
    cluster.put("etl", Definition { concurrency, ..workflow("a") });
    cluster.days([6]);
    assert_eq!(cluster.ledger, ["a1", "a2", "a3"]);
    cluster.put("etl", workflow("a"));
    ["a1", "a2"].into_iter().for_each(|label| cluster.succeed(label));
    assert_eq!(cluster.ledger.len(), 3);
    cluster.succeed("a3");
    assert_eq!(cluster.ledger[3..], ["a4"]);
}

#[test]
fn cancelled_run_that_never_had_its_turn_runs_no_hook() {
    let mut cluster = Cluster::new(workflow("a h:hook=finally"));
    let [_, run] = cluster.days([1, 2]);
    let (reason, by, is_bulk) = Default::default();
    cluster.apply(Command::CancelRun(CancelRun { run, reason, by, grace: None, is_bulk }));
    assert_eq!(cluster.finish(), "a1 h1");
}

const DAYS: u64 = 6;

/// The workflows `etl` and `other`, and whether a run of `etl` ever has to yield after its first task.
/// `other` is triggered if its task is `t`, and backfilled after `etl` if that is `d`.
const SHAPES: [(&str, &str, bool); 9] = [
    ("a b<-a", "t", false),
    ("w:await=etl~yesterday/9000000/patient a<-w b<-a", "t", false),
    ("a c<-a:call=other b<-c", "x y<-x:each=2", false),
    ("a w<-a:await=etl~yesterday/9000000/patient b<-w", "t", true),
    ("a w<-a:await=other~yesterday/9000000/patient b<-w", "t", true),
    (
        "a w<-a:await=other~yesterday/9000000/patient b<-w",
        "d w<-d:await=etl~same/9000000/patient",
        true,
    ),
    ("a w<-a:await=other~yesterday/9000000/patient c<-w:call=other/detached b<-c", "x", true),
    ("a c<-a:call=other b<-c h:hook=finally", "x ask<-x:ask=ok? y<-ask", true),
    ("a ask<-a:ask=ok? b<-ask h:hook=start", "t", true),
];

/// Sets up a shape, and returns the days that no backfill covers.
fn prepare(rng: &mut Rng, (etl, other): (&str, &str)) -> (Cluster, Vec<u64>) {
    let (mut cluster, mut second) = (Cluster::new(workflow(etl)), workflow(other));
    second.concurrency = other.contains("ask").then(|| Concurrency::new(1, OnConflict::Queue));
    cluster.put("other", second.clone());
    for workflow in ["etl", "other"] {
        let (since, record) = (UnixMs(0), Since(None));
        let import = Trigger::Import { since, schedule: None, succeeded: true, record };
        cluster.start(cluster.request(workflow, 1, import));
    }
    if other == "t" {
        second.triggers.push(notation::trigger("etl"));
        cluster.put("other", second);
    }
    let quotas = [(QuotaKind::LiveRuns, *rng.pick(&[None, None, Some(2)]))].into();
    let change = NamespaceChange::Update(NamespaceUpdate { quotas, ..Default::default() });
    cluster.apply(Command::ChangeNamespace(ChangeNamespace { name: Namespace::DEFAULT, change }));
    (cluster, (2..=DAYS).collect())
}

#[test]
fn random_starts_never_overlap_and_never_deadlock() {
    with_seeds(360, &["waited", "shared"], |seed| {
        let (mut rng, mut seen) = (Rng::new(seed), BTreeSet::new());
        let (etl, other, must_yield) = SHAPES[usize::try_from(seed).unwrap() % SHAPES.len()];
        let (mut cluster, mut days) = prepare(&mut rng, (etl, other));
        let (is_chained, mut is_whole) = (other.starts_with('d'), !must_yield);
        for step in 0..900 {
            let runs = cluster.state.runs();
            let run = *runs.keys().nth(rng.index(runs.len())).unwrap();
            match rng.below(8) {
                0 if !days.is_empty() && (is_chained || rng.percent(30)) => {
                    // A chain ends its first part before the next, so that can have only one day.
                    let count = if is_chained { 1 } else { 1 + rng.index(days.len()) };
                    let first = rng.index(days.len() - count + 1);
                    let chosen: Vec<_> = days.drain(first..first + count).collect();
                    let (parts, parallel) = (["etl", "other"], *rng.pick(&[1, 1, 3]));
                    is_whole &= parallel == 1;
                    cluster.backfill(&parts[..=usize::from(is_chained)], &chosen, parallel);
                }
                0 if !days.is_empty() => {
                    let start = cluster.scheduled("main", days.remove(rng.index(days.len())));
                    let priority = rng.percent(30).then_some(-PRIORITY_MAX);
                    cluster.start(StartRun { priority, ..start });
                }
                1 | 2 if !cluster.running.is_empty() => {
                    let position = rng.index(cluster.running.len());
                    cluster.report(position, Outcome::Succeeded { outputs: None });
                }
                3 => cluster.questions().into_iter().take(1).for_each(|it| cluster.approve(it)),
                4 => cluster.pause(run, must_yield && step < 150 && rng.percent(20)),
                _ => cluster.lead(),
            }
            let runs = cluster.state.runs();
            let root = |id: RunId| {
                let up = |id: &RunId| {
                    Some(runs[id].parent.as_ref().filter(|it| it.is_awaited)?.task.run)
                };
                std::iter::successors(Some(id), up).last().unwrap()
            };
            let roots = cluster.running.iter().map(|it| root(it.task.run));
            let working: BTreeSet<_> =
                roots.filter(|id| runs[id].workflow.as_str() == "etl").collect();
            let owner = |id: &RunId| {
                let Trigger::Backfill { backfill, .. } = runs[id].trigger else { return Err(*id) };
                Ok(backfill)
            };
            assert!(working.iter().map(owner).collect::<BTreeSet<_>>().len() <= 1, "{working:?}");
            seen.extend((working.len() > 1).then(|| "shared".to_owned()));
            let waits = runs.values().any(|it| it.waits_for_turn() && !it.is_queued());
            seen.extend(waits.then(|| "waited".to_owned()));
        }
        let ledger = &cluster.ledger;
        let ends: Vec<_> = cluster.state.runs().values().map(|run| run.end()).collect();
        assert!(ends.iter().all(|end| *end == Some(RunEnd::Succeeded)), "{ledger:?} {ends:?}");
        let own: Vec<_> = ledger.iter().filter(|it| it.starts_with(['a', 'b'])).collect();
        assert_eq!(own.len() as u64, 2 * (DAYS - 1), "{ledger:?}");
        assert!(!is_whole || own.chunks(2).all(|it| it[0][1..] == it[1][1..]), "{ledger:?}");
        seen
    });
}
