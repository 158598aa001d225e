//! Fair shares, quotas and reservations, judged by the attempts that start.

mod fairness;
mod large_tasks;
mod quotas;

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::command::{
    AdvanceClock, AssignTask, ChangeNamespace, NamespaceChange, NamespaceUpdate, PutWorkflow,
    RegisterWorker, ReportTask, SetPool, StartRun, UpgradeCluster, WorkflowSource,
};
use quorate_model::format::Since;
use quorate_model::plan::{self, Dates, Draft, Forecast, MemoryDates};
use quorate_model::workflow::{Definition, PRIORITY_MAX, Resources};
use quorate_model::{
    ArchivedRun, Command, Containment, Dispatch, DurationMs, Effect, Entry, FormatVersion,
    LogIndex, Name, Outcome, QuotaKind, Rejection, Reply, Request, RunEnd, RunId, State, TaskId,
    UnixMs, WorkerId, WorkerKinds,
};
use uuid::Uuid;

use crate::notation::{self, name};
use crate::workloads;

const BACKFILL: i32 = -PRIORITY_MAX;

/// A cluster whose clock moves in seconds. The tasks of a workflow such as `a::load-5` take 5.
#[derive(Default)]
struct Cluster {
    state: State,
    history: BTreeMap<RunId, ArchivedRun>,
    now: u64,
    /// The attempts, with the time at which each ends.
    running: Vec<(Dispatch, u64)>,
    /// The workflow and the worker of every start, in order.
    starts: Vec<(Name, WorkerId)>,
    stops: Vec<Name>,
    /// If set, reports carry early assignments, and this counts the accepted ones.
    early: Option<usize>,
}

fn full(text: &str) -> Name {
    Name::parse_full(text).expect("the name is valid")
}

fn workflow(line: &str) -> Definition {
    notation::workflow(line).expect("the notation is valid")
}

/// Returns the notation of independent tasks with the same options.
fn many(count: usize, options: &str) -> String {
    Vec::from_iter((0..count).map(|at| format!("t{at}{options}"))).join(" ")
}

fn worker(slots: u32, cores: u32) -> RegisterWorker {
    RegisterWorker {
        last: None,
        name: name("node"),
        labels: BTreeMap::new(),
        slots,
        resources: Resources { cpu_millis: cores * 1_000, memory_bytes: 0 },
        containment: Containment::Pidns,
        lease: DurationMs(10_000),
        kinds: Since(WorkerKinds { kinds: [name("k")].into(), remote_slots: slots }),
    }
}

/// Returns a worker for the tasks with the option `on=gpu`.
fn gpu_worker(slots: u32) -> RegisterWorker {
    RegisterWorker {
        labels: workflow("a:on=gpu").tasks[0].demand.labels.clone(),
        ..worker(slots, 0)
    }
}

fn success(dispatch: Dispatch) -> ReportTask {
    let Command::ReportTask(report) = workloads::report(&Effect::Start(dispatch)) else {
        panic!("not a report")
    };
    ReportTask { is_job_over: Since(true), ..report }
}

impl Cluster {
    fn new(weights: &[(&str, u32)]) -> Self {
        let mut cluster = Self::default();
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        cluster.accept(Command::UpgradeCluster(upgrade));
        weights.iter().for_each(|&(namespace, weight)| cluster.create(namespace, weight));
        cluster
    }

    fn create(&mut self, namespace: &str, weight: u32) {
        let update = NamespaceUpdate { weight: Some(weight), ..NamespaceUpdate::default() };
        self.change(namespace, NamespaceChange::Create(update));
    }

    fn quota(&mut self, namespace: &str, kind: QuotaKind, limit: Option<u64>) {
        let update = NamespaceUpdate { quotas: [(kind, limit)].into(), ..Default::default() };
        self.change(namespace, NamespaceChange::Update(update));
    }

    fn change(&mut self, namespace: &str, change: NamespaceChange) {
        let name = namespace.parse().expect("the name is valid");
        self.accept(Command::ChangeNamespace(ChangeNamespace { name, change }));
    }

    fn pool(&mut self, pool: &str, slots: u32) {
        self.accept(Command::SetPool(SetPool { name: full(pool), slots, expected: None }));
    }

    fn register(&mut self, worker: RegisterWorker) -> WorkerId {
        self.accept(Command::RegisterWorker(worker));
        *self.connected().last().expect("a worker has registered")
    }

    fn put(&mut self, of: &str, definition: Definition) {
        self.accept(Command::PutWorkflow(PutWorkflow {
            name: full(of),
            definition,
            expected: None,
            commit: Default::default(),
        }));
    }

    fn start(&mut self, of: &str, line: &str, priority: i32) -> RunId {
        self.start_with(of, Definition { priority, ..workflow(line) })
    }

    fn start_with(&mut self, of: &str, definition: Definition) -> RunId {
        let run = RunId(Uuid::from_u128(self.state.applied().0.into()));
        let source = WorkflowSource::Inline { name: full(of), definition };
        self.accept(Command::StartRun(Box::new(StartRun::new(run, source))));
        run
    }

    fn accept(&mut self, command: Command) {
        self.apply(vec![command]).remove(0).expect("the command is valid");
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<Result<Reply, Rejection>> {
        let requests = commands.into_iter().map(Request::from).collect();
        let entry = Entry { proposed_at: UnixMs(self.now * 1_000), requests };
        let applied = self.state.apply(LogIndex(self.state.applied().0 + 1), entry);
        self.state.check().expect("the invariants hold");
        self.history.extend(applied.retired.into_iter().map(|run| (run.id, run)));
        for effect in applied.effects {
            let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
            let of = self.state.runs()[&dispatch.task.run].workflow.clone();
            self.running.retain(|(other, _)| other.task != dispatch.task);
            if matches!(effect, Effect::Start(_)) {
                let seconds = of.as_str().split_once('-').and_then(|(_, it)| it.parse().ok());
                self.running.push((dispatch, self.now + seconds.unwrap_or(1)));
                self.starts.push((of, dispatch.worker));
            } else {
                self.stops.push(of);
                let stopped = ReportTask { outcome: Outcome::Stopped, ..success(dispatch) };
                self.accept(Command::ReportTask(stopped));
            }
        }
        applied.answers.into_iter().map(|answer| answer.reply).collect()
    }

    fn connected(&self) -> BTreeSet<WorkerId> {
        self.state.workers().iter().filter(|(_, it)| it.is_live()).map(|(&id, _)| id).collect()
    }

    /// Applies plans until nothing is left to do. Each must be accepted whole.
    fn plan(&mut self) {
        for _ in 0..100 {
            let source = MemoryDates { state: &self.state, archived: &BTreeMap::new() };
            let mut planned = Dates::new(&source).refresh_waits().expect("it is in memory");
            planned.extend(plan::decisions(&self.state, &self.connected()));
            if planned.is_empty() {
                return;
            }
            assert_eq!(self.apply(planned).into_iter().find_map(Result::err), None);
        }
        panic!("planning does not end; it has stopped {:?}", self.stops);
    }

    fn forecast(&self, report: &ReportTask) -> Vec<Command> {
        let forecast = Forecast::of(&self.state, report);
        let draft = forecast.and_then(|it| Draft::after(&it, &self.connected()));
        draft.into_iter().flat_map(|it| it.evaluate(|_, it| (it, ()))).map(|it| it.0).collect()
    }

    /// Ends one attempt at a time, as on real workers, and plans after each.
    fn pass(&mut self, seconds: u64) {
        self.plan();
        for _ in 0..seconds {
            self.now += 1;
            if self.state.next_deadline().is_some_and(|at| at.0 <= self.now * 1_000) {
                self.accept(Command::AdvanceClock(AdvanceClock {}));
                self.plan();
            }
            while let Some(at) = self.running.iter().position(|(_, end)| *end <= self.now) {
                let report = success(self.running.remove(at).0);
                let early = self.early.map(|count| (count, self.forecast(&report)));
                self.accept(Command::ReportTask(report));
                self.early =
                    early.map(|(count, it)| count + self.apply(it).iter().flatten().count());
                self.plan();
            }
        }
    }

    /// Counts the starts of the workflows with this prefix.
    fn started(&self, prefix: &str) -> usize {
        self.starts.iter().filter(|(of, _)| of.as_str().starts_with(prefix)).count()
    }

    /// Counts their running attempts.
    fn held(&self, prefix: &str) -> usize {
        let runs = self.running.iter().map(|(it, _)| &self.state.runs()[&it.task.run]);
        runs.filter(|run| run.workflow.as_str().starts_with(prefix)).count()
    }

    fn has_succeeded(&self, id: RunId) -> bool {
        let run = self.state.runs().get(&id).unwrap_or_else(|| &self.history[&id].run);
        run.end() == Some(RunEnd::Succeeded)
    }

    fn why(&self, run: RunId, position: usize) -> String {
        self.state.blocked_reason(TaskId::new(run, position)).expect("the task waits").to_string()
    }

    /// Proposes the first task of a run for a worker, whatever the planner would do.
    fn force(&mut self, run: RunId, worker: WorkerId) -> Result<Reply, Rejection> {
        let (task, epoch) = (TaskId::new(run, 0), self.state.workers()[&worker].epoch);
        let (grace, after) = (Since(None), Since(None));
        let assign = AssignTask { task, worker, epoch, rendered: None, grace, after };
        self.apply(vec![Command::AssignTask(assign)]).remove(0)
    }
}
