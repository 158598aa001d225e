//! `depends_on_past` under concurrency limits, with random submission orders, priorities, failures
//! and cancellations. Every date must be processed after the one before it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{
    CancelRun, PutWorkflow, RegisterWorker, ReportTask, StartRun, UpgradeCluster, WorkflowSource,
};
use quorate_model::format::Since;
use quorate_model::plan::{self, Dates, MemoryDates};
use quorate_model::workflow::{Concurrency, OnConflict, PRIORITY_MAX, Resources};
use quorate_model::{
    Command, Containment, Dispatch, DurationMs, Effect, Entry, FormatVersion, LogIndex, Outcome,
    RunId, State, Trigger, UnixMs, Usage,
};
use serde_json::json;

use crate::notation;
use crate::rng::Rng;

const DATES: u64 = 6;

#[derive(Default)]
struct Cluster {
    state: State,
    running: Vec<Dispatch>,
    /// The dates on which the ordered task has succeeded.
    done: BTreeSet<u64>,
    has_handed_over: bool,
}

impl Cluster {
    fn new(limit: u32, on_conflict: OnConflict) -> Self {
        let mut definition = notation::workflow("total other").expect("valid notation");
        let wait = notation::workflow("w:await=etl.total~all_of_previous/900000/patient")
            .expect("valid notation");
        definition.tasks[0].past = Since(wait.tasks[0].wait().cloned().map(Box::new));
        definition.concurrency = Some(Concurrency {
            queues_past_dates: Since(true),
            ..Concurrency::new(limit, on_conflict)
        });
        let (mut cluster, name) = (Self::default(), notation::name("etl"));
        cluster.apply(Command::UpgradeCluster(UpgradeCluster {
            to: FormatVersion::V3,
            release_hold: false,
        }));
        cluster.apply(Command::PutWorkflow(PutWorkflow {
            name,
            definition,
            expected: None,
            commit: Default::default(),
        }));
        cluster.apply(Command::RegisterWorker(RegisterWorker {
            last: None,
            name: notation::name("node"),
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
        let entry = Entry { proposed_at: UnixMs(index), requests: vec![command.into()] };
        for effect in self.state.apply(LogIndex(index), entry).effects {
            let Effect::Start(dispatch) = effect else { continue };
            let date = self.state.runs()[&dispatch.task.run].logical_time.0;
            assert!(dispatch.task.index == 1 || date == 1 || self.done.contains(&(date - 1)));
            self.running.push(dispatch);
        }
        self.state.check().expect("the invariants hold");
        self.has_handed_over |= self.state.runs().values().any(|run| run.preemption().is_some());
    }

    /// Starts a run unless the date is done or has an active run.
    fn start(&mut self, date: u64, is_backfill: bool) {
        let mut runs = self.state.runs().values();
        if self.done.contains(&date)
            || runs.any(|run| run.logical_time.0 == date && !run.has_ended())
        {
            return;
        }
        let id = json!(format!("{:032x}", self.state.applied().0));
        let source = WorkflowSource::Stored { name: notation::name("etl"), version: 1 };
        self.apply(Command::StartRun(Box::new(StartRun {
            logical_time: UnixMs(date),
            trigger: Trigger::ManualAt { since: UnixMs(date - 1) },
            priority: is_backfill.then_some(-PRIORITY_MAX),
            must_queue: Since(true),
            ..StartRun::new(serde_json::from_value(id).expect("a run id"), source)
        })));
    }

    fn lead(&mut self) {
        let source = MemoryDates { state: &self.state, archived: &BTreeMap::new() };
        let mut commands = Dates::new(&source).refresh_waits().expect("the records are readable");
        commands
            .extend(plan::decisions(&self.state, &self.state.workers().keys().copied().collect()));
        commands.into_iter().for_each(|command| self.apply(command));
    }

    fn report(&mut self, position: usize, fails: bool) {
        let Dispatch { task, attempt, token, worker, epoch } = self.running.remove(position);
        let outcome =
            if fails { Outcome::Exited { code: 1 } } else { Outcome::Succeeded { outputs: None } };
        if task.index == 0 && !fails {
            assert!(self.done.insert(self.state.runs()[&task.run].logical_time.0));
        }
        let (usage, is_job_over, error) = (Usage::default(), Since(false), Since(None));
        self.apply(Command::ReportTask(ReportTask {
            task,
            attempt,
            token,
            worker,
            epoch,
            outcome,
            usage,
            is_job_over,
            error,
            files: Since(None),
            calls: Default::default(),
        }));
    }
}

#[test]
fn dates_finish_in_order_without_a_deadlock_or_exceeding_the_limit() {
    let mut handovers = 0;
    for seed in 0..90_u32 {
        let (mut rng, limit) = (Rng::new(seed.into()), 1 + seed % 3);
        let policy = [OnConflict::Queue, OnConflict::Skip, OnConflict::Replace][rng.index(3)];
        let mut cluster = Cluster::new(limit, policy);
        cluster.start(1, false);
        for step in 0..600 {
            let has_faults = step < 150;
            match rng.below(4) {
                0 => cluster.start(1 + rng.below(DATES), rng.percent(40)),
                1 if !cluster.running.is_empty() => {
                    cluster.report(rng.index(cluster.running.len()), has_faults && rng.percent(40));
                }
                2 if has_faults && rng.percent(10) => {
                    let runs = cluster.state.runs();
                    let run = *runs.keys().nth(rng.index(runs.len())).unwrap();
                    let (reason, by) = (String::new(), String::new());
                    cluster.apply(Command::CancelRun(CancelRun {
                        run,
                        reason,
                        by,
                        grace: None,
                        is_bulk: Default::default(),
                    }));
                }
                _ => cluster.lead(),
            }
            let working: BTreeSet<RunId> = cluster.running.iter().map(|one| one.task.run).collect();
            assert!(working.len() <= limit as usize, "seed {seed}");
        }
        assert_eq!(cluster.done, (1..=DATES).collect(), "seed {seed}");
        handovers += u32::from(cluster.has_handed_over);
    }
    assert!(handovers > 30, "{handovers}");
}
