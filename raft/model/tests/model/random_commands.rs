//! A random command generator. About half of its commands are valid in the current state. The rest
//! are stale, repeated or refer to things that never existed.

mod admin;

use quorate_model::command::{
    AdvanceBackfill, AdvanceClock, AdvanceSchedule, AmendRun, AssignTask, BackfillSegment,
    BeginWait, BeginWorkerShutdown, CancelRun, CancelWorkerShutdown, ChildWork, DecideTask,
    DeletePool, DeleteRun, DeleteSetting, DeleteWorkflow, EndLease, FailTask, FireTrigger,
    ForgetWorker, MintNodeId, PauseRun, PauseSchedule, PauseWorkflow, PreemptTask, PruneHistory,
    PutSetting, PutWorkflow, RecordClockDrift, RefuseEvent, RegisterWorker, ReleaseTask,
    ReportTask, RequestApproval, ResumeRun, ResumeSchedule, ResumeWorkflow, RewrapSecrets,
    SetBackfillStatus, SetEligibility, SetPool, SkipTask, StartBackfill, StartChild, StartRun,
    TakeBranch, TakeOutputs, TickDecision, WorkflowSource,
};
use quorate_model::format::Since;
use quorate_model::workflow::{Action, Resources, Term};
use quorate_model::{
    Actor, AlertKind, AlertRule, Amendment, Attempt, Attribution, BackfillStatus, BackfillTime,
    Calendar, Channel, Command, Containment, DependencyWindow, Dispatch, DurationMs, Effect, Epoch,
    FencingToken, IdempotencyKey, Json, KeyId, LeaseEnd, LogIndex, Origin, Outcome, Progress,
    Registration, Request, ReusedTask, ReusedTasks, RunId, ScheduleId, Sealed, SettingKind,
    SettingValue, SkipReason, State, TaskEnd, TaskId, UnixMs, Usage, VersionTag, WorkerId, plan,
};
use serde_json::json;
use uuid::Uuid;

use crate::notation;
use crate::rng::Rng;
use crate::world::{VERDICTS, dag, is_held};

/// Invalid workflows, each of which breaks a different rule.
const BROKEN: [&str; 6] = ["", "a a", "a b<-@7", "a b c<-@1,@0", "a<-b b<-a", "a:retry=1001"];

/// How many started attempts are remembered for later, possibly duplicate, reports.
const REMEMBERED_MAX: usize = 100;

pub(crate) struct RandomCommands {
    rng: Rng,
    now: u64,
    started: Vec<Dispatch>,
}

impl RandomCommands {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, now: 1_000, started: Vec::new() }
    }

    /// Returns an entry's proposal time and up to four requests.
    pub(crate) fn entry(&mut self, state: &State) -> (u64, Vec<Request>) {
        self.now = match self.rng.below(20) {
            0 => self.now.saturating_sub(5_000),
            1 => self.now.saturating_add(self.rng.below(100_000_000)),
            _ => self.now.saturating_add(self.rng.below(200)),
        };
        let count = self.rng.below(5);
        (self.now, (0..count).map(|_| self.request(state)).collect())
    }

    pub(crate) fn remember(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
            self.started.push(dispatch);
        }
        let surplus = self.started.len().saturating_sub(REMEMBERED_MAX);
        self.started.drain(..surplus);
    }

    fn request(&mut self, state: &State) -> Request {
        let key = self.rng.percent(20).then(|| IdempotencyKey {
            key: "k".repeat(self.rng.index(8)),
            request_hash: self.rng.below(2),
        });
        let asker = self.rng.percent(20).then(Actor::default);
        Request { key, asker, ..self.command(state).into() }
    }

    fn command(&mut self, state: &State) -> Command {
        match self.rng.below(54) {
            0 => {
                let (name, definition) = (self.workflow(), self.definition());
                let (expected, commit) = (self.expected(30), Default::default());
                Command::PutWorkflow(PutWorkflow { name, definition, expected, commit })
            }
            1 => Command::DeleteWorkflow(DeleteWorkflow { name: self.workflow(), expected: None }),
            2..=5 => Command::StartRun(Box::new(self.start(state))),
            6 => Command::CancelRun(self.cancel()),
            7..=11 => Command::AssignTask(self.assign(state)),
            12 => Command::FailTask(FailTask { task: self.task(state), reason: String::new() }),
            13..=17 => Command::ReportTask(self.report()),
            18 | 19 => Command::RegisterWorker(self.register(state)),
            20 => Command::EndLease(self.end_lease(state)),
            21 => Command::PruneHistory(PruneHistory { runs: vec![self.run()] }),
            22 => Command::MintNodeId(MintNodeId {}),
            23 | 24 => Command::DecideTask(self.decide(state)),
            25 => self.eligibility_command(state),
            26 => self.decide_start(state),
            27..=30 => self.intervene(),
            31 => self.set_pool(),
            32..=38 => self.advance(state),
            39..=41 => self.child_command(state),
            42 | 43 => self.set(state),
            44 => self.alert_command(state),
            45 | 46 => self.token_command(),
            47 | 48 => self.fire(state),
            49 | 50 => Command::PreemptTask(self.preempt(state)),
            _ => Command::AdvanceClock(AdvanceClock {}),
        }
    }

    fn small(&mut self) -> u32 {
        u32::try_from(self.rng.below(4)).expect("the value fits")
    }

    fn workflow(&mut self) -> quorate_model::Name {
        notation::name(["inner", "w"][self.rng.index(2)])
    }

    pub(crate) fn definition(&mut self) -> quorate_model::workflow::Definition {
        if self.rng.percent(20) {
            let line = self.rng.pick(&BROKEN);
            return notation::workflow(line).expect("an invalid workflow still parses");
        }
        let mut definition = dag::any(&mut self.rng);
        definition.concurrency = self.rng.percent(30).then(|| dag::concurrency(&mut self.rng));
        let to = [self.workflow(), self.workflow()].into();
        let rule = AlertRule { when: AlertKind::ALL.into(), to };
        definition.alerts = self.rng.percent(30).then(|| vec![rule]);
        if self.rng.percent(20) {
            let of = *self.rng.pick(&["w", "inner/failed"]);
            definition.triggers = vec![notation::trigger(of)];
        }
        definition
    }

    fn run(&mut self) -> RunId {
        RunId(Uuid::from_u128(u128::from(self.rng.below(12))))
    }

    fn start(&mut self, state: &State) -> StartRun {
        let run = self.run();
        if self.rng.percent(20)
            && let Some(again) = dag::again(&mut self.rng, state, run)
        {
            return again;
        }
        let name = self.workflow();
        let source = if self.rng.percent(50) {
            WorkflowSource::Inline { name, definition: self.definition() }
        } else {
            WorkflowSource::Stored { name, version: self.small() }
        };
        let concurrency_key = (*self.rng.pick(&["", "", "eu"])).to_owned();
        let priority = self.rng.percent(50).then(|| *self.rng.pick(&[i32::MIN, 0, i32::MAX]));
        let head_start =
            if self.rng.percent(20) { self.head_start() } else { ReusedTasks::default() };
        StartRun { concurrency_key, priority, head_start, ..StartRun::new(run, source) }
    }

    /// Returns random reused task results, which are rarely valid.
    fn head_start(&mut self) -> ReusedTasks {
        let ends =
            [TaskEnd::Succeeded, TaskEnd::Disabled, TaskEnd::UpstreamFailed, TaskEnd::Cancelled];
        let ended = (0..self.rng.below(4)).map(|_| ReusedTask {
            branch: self.rng.percent(20).then(|| self.small()),
            outputs: self.rng.percent(20).then(|| Json::new(&json!({"n": 3}))),
            origin: self.rng.percent(80).then(|| Origin {
                run: self.run(),
                started_at: None,
                exit_code: None,
            }),
            ..ReusedTask::new(self.small(), *self.rng.pick(&ends), None)
        });
        ReusedTasks { ended: ended.collect(), first: self.rng.percent(20).then(|| self.small()) }
    }

    /// Picks a ready task, or sometimes an arbitrary one.
    fn task(&mut self, state: &State) -> TaskId {
        let ready: Vec<TaskId> = state.ready().chain(state.deciding()).take(8).collect();
        if ready.is_empty() || self.rng.percent(30) {
            let index = *self.rng.pick(&[0, 1, 2, 5, u32::MAX]);
            return TaskId { run: self.run(), index };
        }
        *self.rng.pick(&ready)
    }

    fn preempt(&mut self, state: &State) -> PreemptTask {
        let running = state.workers().values().flat_map(|worker| &worker.running);
        let running: Vec<TaskId> = running.copied().collect();
        let any = running.is_empty() || self.rng.percent(10);
        let task = if any { self.task(state) } else { *self.rng.pick(&running) };
        let attempt = state.task(task).map_or(Attempt(1), |found| found.attempts_begun);
        PreemptTask { task, attempt }
    }

    /// Decides whether a task starts. The task is usually one that awaits that decision.
    fn decide_start(&mut self, state: &State) -> Command {
        let deciding: Vec<TaskId> = state.deciding().take(8).collect();
        let any = deciding.is_empty() || self.rng.percent(10);
        let task = if any { self.task(state) } else { *self.rng.pick(&deciding) };
        let task_definition = state.task_definition(task);
        if task_definition.is_ok_and(|task| matches!(task.action, Action::Wait(_)))
            && self.rng.percent(80)
        {
            return Command::BeginWait(self.begin_wait(state, task));
        }
        match self.rng.below(5) {
            4 => Command::BeginWait(self.begin_wait(state, task)),
            3 => Command::AskPerson(RequestApproval { task, question: "well?".to_owned() }),
            0 => Command::PassTask(ReleaseTask { task }),
            1 => Command::SkipTask(SkipTask { task, because: String::new() }),
            _ => Command::TakeBranch(TakeBranch { task, arm: self.small() }),
        }
    }

    /// Starts a wait, usually with the terms that the leader would plan.
    fn begin_wait(&mut self, state: &State, task: TaskId) -> BeginWait {
        let task_definition = state.task_definition(task).ok().map(|task| task.action.clone());
        let terms = match task_definition {
            Some(Action::Wait(wait)) if self.rng.percent(90) => wait.terms().cloned().collect(),
            Some(_) | None => vec![Term::For(DurationMs(0)); self.rng.index(3)],
        };
        let until = UnixMs(self.now.saturating_add(self.rng.below(300)));
        let progress = |term| match term {
            Term::For(_) | Term::Until(_) => Progress::Time(until),
            Term::Look { .. } => Progress::Look,
            Term::Runs(_) => {
                let (from, to) = (UnixMs(0), UnixMs(1 + self.rng.below(1_000)));
                let (latest, lookup) = Default::default();
                Progress::Runs(vec![DependencyWindow { from, to, latest, lookup }])
            }
        };
        let terms = terms.into_iter().map(progress).collect();
        let applied = state.applied().0;
        let as_of = if self.rng.percent(30) { applied } else { self.rng.below(applied + 1) };
        BeginWait { task, as_of: LogIndex(as_of), terms }
    }

    /// Starts a task's child run or collects its outputs. The task usually awaits that decision.
    fn child_command(&mut self, state: &State) -> Command {
        let deciding: Vec<TaskId> = state.deciding().take(8).collect();
        let any = deciding.is_empty() || self.rng.percent(10);
        let task = if any { self.task(state) } else { *self.rng.pick(&deciding) };
        let json = Json::new(&json!({"n": 1}));
        if self.rng.percent(25) {
            return Command::TakeOutputs(TakeOutputs { task, outputs: json });
        }
        let begun = state.task(task).map_or(0, |found| found.attempts_begun.0);
        let attempt = Attempt(begun + u32::from(self.rng.percent(95)));
        let work = if self.rng.percent(50) {
            ChildWork::Workflow {
                version: 1 + self.small() / 3,
                params: json,
                concurrency_key: String::new(),
                env: if self.rng.percent(20) {
                    [("A".to_owned(), "1".to_owned())].into()
                } else {
                    [].into()
                },
                head_start: if self.rng.percent(20) {
                    self.head_start()
                } else {
                    ReusedTasks::default()
                },
            }
        } else {
            let items = vec![json; self.rng.index(5)];
            let ended = self.head_start().ended;
            if ended.is_empty() {
                ChildWork::Items(items)
            } else {
                ChildWork::Rest { items, ended }
            }
        };
        // Use a much larger id range than clients do, because apply trusts the planner's ids to be
        // unique.
        let run = RunId(Uuid::from_u128(u128::from(self.rng.below(1 << 40))));
        Command::StartChild(StartChild { task, attempt, run, work })
    }

    /// Builds an operator's decision, usually for a held task.
    fn decide(&mut self, state: &State) -> DecideTask {
        let held = state.runs().iter().flat_map(|(&run, found)| {
            let held = found.tasks.iter().enumerate().filter(|(_, task)| is_held(task));
            held.map(move |(position, _)| TaskId::new(run, position))
        });
        let held: Vec<TaskId> = held.take(8).collect();
        let any = held.is_empty() || self.rng.percent(10);
        let task = if any { self.task(state) } else { *self.rng.pick(&held) };
        let verdict = *self.rng.pick(&VERDICTS);
        let outputs = self.rng.percent(50).then(|| Json::new(&json!({"n": 2})));
        let (only_held, by, comment) = (self.rng.percent(30), "ann".to_owned(), String::new());
        DecideTask { task, verdict, only_held, outputs, by, comment }
    }

    fn worker(&mut self, state: &State) -> (WorkerId, Epoch) {
        let known: Vec<(WorkerId, Epoch)> =
            state.workers().iter().map(|(&id, worker)| (id, worker.epoch)).collect();
        if known.is_empty() || self.rng.percent(10) {
            return (WorkerId(self.rng.below(9)), Epoch(self.rng.below(9)));
        }
        *self.rng.pick(&known)
    }

    fn assign(&mut self, state: &State) -> AssignTask {
        let (worker, epoch) = self.worker(state);
        AssignTask {
            task: self.task(state),
            worker,
            epoch,
            rendered: None,
            grace: Default::default(),
            after: Default::default(),
        }
    }

    /// Builds a report for a recent or old attempt, sometimes with one wrong field.
    fn report(&mut self) -> ReportTask {
        let nothing = Dispatch {
            task: TaskId { run: self.run(), index: 0 },
            attempt: Attempt(1),
            token: FencingToken(1),
            worker: WorkerId(2),
            epoch: Epoch(2),
        };
        let mut of = if self.started.is_empty() { nothing } else { *self.rng.pick(&self.started) };
        match self.rng.below(20) {
            0 => of.attempt = Attempt(of.attempt.0 + 1),
            1 => of.token = FencingToken(of.token.0 + 1),
            2 => of.epoch = Epoch(0),
            3 => of.task.index += 1,
            _ => {}
        }
        let Dispatch { task, attempt, token, worker, epoch } = of;
        let outcome = match self.rng.below(9) {
            0 => Outcome::Exited { code: -1 },
            1 => Outcome::Signalled { signal: 9 },
            2 => Outcome::Broken { reason: "no shell".to_owned() },
            3 => Outcome::Stopped,
            4 => Outcome::Lost,
            5 => Outcome::Returned,
            _ => Outcome::Succeeded { outputs: Some(Json::new(&json!({"n": 1}))) },
        };
        ReportTask {
            task,
            attempt,
            token,
            worker,
            epoch,
            outcome,
            usage: Usage::default(),
            is_job_over: Default::default(),
            error: Default::default(),
            files: Default::default(),
            calls: Default::default(),
        }
    }

    fn register(&mut self, state: &State) -> RegisterWorker {
        let (worker, epoch) = (WorkerId(self.rng.below(60)), Epoch(self.rng.below(60)));
        let known = state.workers().get(&worker).map(|found| found.epoch);
        let epoch = if self.rng.percent(50) { known.unwrap_or(epoch) } else { epoch };
        let last = self.rng.percent(50).then_some(Registration { worker, epoch });
        let (name, slots) = (notation::name("node"), self.small());
        let (labels, lease) = ([].into(), DurationMs(1));
        let containment = *self.rng.pick(&Containment::ALL);
        let cpu_millis = *self.rng.pick(&[0, 1_000, u32::MAX]);
        let resources = Resources { cpu_millis, memory_bytes: u64::MAX };
        RegisterWorker {
            last,
            name,
            labels,
            slots,
            resources,
            containment,
            lease,
            kinds: Default::default(),
        }
    }

    fn cancel(&mut self) -> CancelRun {
        let grace = self.rng.percent(30).then(|| DurationMs(self.rng.below(5_000)));
        let (reason, by, is_bulk) = Default::default();
        CancelRun { run: self.run(), reason, by, grace, is_bulk }
    }

    /// Pauses or resumes a run or a workflow, or amends or deletes a run.
    fn intervene(&mut self) -> Command {
        let (run, workflow) = (self.run(), self.workflow());
        let (by, reason) = ("ann".to_owned(), String::new());
        match self.rng.below(7) {
            5 => Command::DeleteRun(DeleteRun { run, workflow, keeps_results: Default::default() }),
            6 => {
                let labels = [(workflow.clone(), self.rng.percent(50).then(String::new))].into();
                let priority = self.rng.percent(50).then(|| *self.rng.pick(&[i32::MIN, 0, 7]));
                let amendment = Amendment { note: reason, labels, priority, by };
                Command::AmendRun(AmendRun { run, workflow, amendment })
            }
            0 => Command::PauseRun(PauseRun { run, by, reason }),
            1 | 2 => Command::ResumeRun(ResumeRun { run, by, reason }),
            3 => Command::PauseWorkflow(PauseWorkflow { workflow, by, reason }),
            _ => Command::ResumeWorkflow(ResumeWorkflow { workflow }),
        }
    }

    /// Returns a schedule or backfill command, which the leader may or may not ever propose.
    fn advance(&mut self, state: &State) -> Command {
        let mut due = plan::due_schedules(state, UnixMs(self.now));
        due.truncate(1);
        let mut turns = plan::tick_decisions(&due, UnixMs(self.now), &|fire| {
            Ok(fire.said.params.clone().into())
        });
        let schedule = ScheduleId { workflow: self.workflow(), name: notation::name("b") };
        let (by, reason) = (String::new(), String::new());
        let backfill = state.backfills().keys().next().copied().unwrap_or_default();
        let due = plan::due_backfills(state);
        let steps = plan::steps(&due, &|step| Ok(step.due.backfill.params.clone().into()));
        match self.rng.below(10) {
            6 => {
                let instant = BackfillTime { at: UnixMs(self.now), since: UnixMs(0) };
                let (instants, parallel) = (vec![instant; self.rng.index(5)], self.small());
                let (version, params) = (self.small(), Json::new(&json!({})));
                let first = BackfillSegment::new(schedule, version, instants, params);
                let (dependents, word) =
                    (vec![first.clone(); self.rng.index(3)], Attribution::default());
                let start = StartBackfill { first, dependents, parallel, word };
                Command::StartBackfill(Box::new(start))
            }
            7 | 8 if !steps.is_empty() => self.rng.pick(&steps).clone(),
            7 | 8 => {
                let (position, given) = (self.small(), Ok(Json::new(&json!({})).into()));
                Command::AdvanceBackfill(AdvanceBackfill {
                    backfill,
                    position,
                    given,
                    repair: Default::default(),
                })
            }
            9 => {
                use BackfillStatus::{Cancelled, Going, Paused};
                let to = *self.rng.pick(&[Going, Going, Paused, Cancelled]);
                let word = Attribution::default();
                Command::SteerBackfill(SetBackfillStatus { backfill, to, word })
            }
            0 => Command::PauseSchedule(PauseSchedule { schedule, by, reason }),
            1 => resume(schedule),
            2 => {
                let (first, last) = (UnixMs(self.rng.below(self.now.max(1))), UnixMs(self.now));
                let (after, count) = (UnixMs(self.rng.below(self.now.max(1))), u64::MAX);
                let turn = TickDecision::Pass { first, last, count, why: SkipReason::Missed };
                let (version, late, next) =
                    (self.small(), DurationMs(self.rng.below(100_000)), None);
                let advance = AdvanceSchedule { schedule, version, after, late, turn, next };
                Command::AdvanceSchedule(Box::new(advance))
            }
            _ => turns.pop().unwrap_or_else(|| resume(schedule)),
        }
    }

    /// Returns an expected version with the given probability.
    fn expected(&mut self, percent: u64) -> Option<VersionTag> {
        let index = self.rng.percent(10).then(|| LogIndex(self.rng.below(100)));
        self.rng.percent(percent).then(|| VersionTag { version: self.small(), index })
    }

    /// Sets or deletes a setting, or rewraps the secrets.
    fn set(&mut self, state: &State) -> Command {
        let (name, expected) = (self.workflow(), self.expected(50));
        use SettingKind::{Calendar as Days, Environment, Secret, Variable};
        let kinds = [Variable, Environment, Secret, SettingKind::Channel, Days];
        let (kind, key) = (*self.rng.pick(&kinds), KeyId(self.rng.below(2)));
        if self.rng.percent(20) {
            let secrets = state.settings(SettingKind::Secret);
            let wrapped =
                secrets.iter().map(|(name, found)| (name.clone(), (found.changed.index, vec![])));
            let wrapped = wrapped.skip(usize::from(self.rng.percent(30))).collect();
            let (connections, channels) = Default::default();
            return Command::RewrapSecrets(RewrapSecrets { key, wrapped, connections, channels });
        }
        if self.rng.percent(40) {
            return Command::DeleteSetting(DeleteSetting { kind, name, expected });
        }
        let value = match kind {
            SettingKind::Variable => SettingValue::Variable(Json::new(&json!(self.small()))),
            SettingKind::Environment => SettingValue::Environment([].into()),
            SettingKind::Calendar => SettingValue::Calendar(Calendar::default()),
            SettingKind::Connection => SettingValue::Connection(Box::default()),
            SettingKind::Secret => {
                SettingValue::Secret(Sealed { key, wrapped: Vec::new(), body: Vec::new() })
            }
            SettingKind::Channel => {
                let (kind, (options, sealed)) = (notation::name("alertmanager"), <_>::default());
                let when = [*self.rng.pick(&AlertKind::ALL), AlertKind::Failure].into();
                let pace = DurationMs(*self.rng.pick(&[0, 60_000, u64::MAX]));
                let notices_max = *self.rng.pick(&[0, 1, 50, u16::MAX]);
                SettingValue::Channel(Channel { kind, options, when, pace, notices_max, sealed })
            }
        };
        Command::PutSetting(PutSetting { name, value, expected, workflows: Since(None) })
    }

    /// Fires a due or arbitrary run trigger, or records a refusal.
    fn fire(&mut self, state: &State) -> Command {
        let due = plan::due_triggers(state).into_iter().next();
        let due = due.map(|(of, (workflow, trigger), _)| (of, workflow, trigger));
        let any = (self.run(), self.workflow(), notation::name("main"));
        let (of, workflow, trigger) = due.unwrap_or(any);
        let start = if self.rng.percent(80) {
            Ok(Box::new(self.start(state)))
        } else {
            Err("no such parameter".to_owned())
        };
        if self.rng.percent(30) {
            let (reason, is_meant) = ("x".repeat(self.rng.index(8)), self.rng.percent(50));
            return Command::RefuseEvent(RefuseEvent { workflow, trigger, reason, is_meant });
        }
        let is_filtered = Since(false);
        Command::FireTrigger(FireTrigger { of, workflow, trigger, start, is_filtered })
    }

    /// Makes a worker ineligible for tasks, or eligible again.
    fn eligibility_command(&mut self, state: &State) -> Command {
        let ((worker, epoch), yes) = (self.worker(state), self.rng.percent(30));
        match self.rng.below(6) {
            5 => Command::ForgetWorker(ForgetWorker { worker }),
            0 | 1 => {
                let (reason, by) = (String::new(), "ann".to_owned());
                Command::SetEligibility(SetEligibility { worker, is_eligible: !yes, reason, by })
            }
            2 if yes => Command::ReturnWorker(CancelWorkerShutdown { worker, epoch }),
            2 => Command::WithdrawWorker(BeginWorkerShutdown { worker, epoch }),
            _ => {
                let drift_ppm = 7_000;
                Command::JudgeClock(RecordClockDrift { worker, epoch, drift_ppm, is_sound: !yes })
            }
        }
    }

    fn set_pool(&mut self) -> Command {
        let name = notation::name("p");
        let expected = self.expected(20);
        match self.rng.below(4) {
            0 => Command::DeletePool(DeletePool { name, expected }),
            _ => Command::SetPool(SetPool { name, slots: self.small(), expected }),
        }
    }

    fn end_lease(&mut self, state: &State) -> EndLease {
        let (worker, epoch) = self.worker(state);
        let cause = *self.rng.pick(&[LeaseEnd::Expired, LeaseEnd::Released]);
        EndLease { worker, epoch, cause }
    }
}

fn resume(schedule: ScheduleId) -> Command {
    Command::ResumeSchedule(ResumeSchedule::new(schedule))
}
