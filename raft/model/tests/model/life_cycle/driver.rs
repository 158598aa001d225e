//! Drives a generated run through the state machine, one step at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_model::command::{
    AdvanceClock, DecideTask, PauseRun, PutWorkflow, RegisterWorker, ReportTask, ResumeRun,
    StartRun, WorkflowSource,
};
use quorate_model::plan::{RerunScope, decisions, rerun};
use quorate_model::workflow::{Definition, Resources};
use quorate_model::{
    ArchivedRun, Command, Containment, Dispatch, DurationMs, Effect, ManualAction, Outcome, Reply,
    RunEnd, RunId, RunStatus, TaskEnd, TaskId, TaskStatus, UnixMs, Usage,
};
use uuid::Uuid;

use super::reference::{self, Answer, Observation, Plan, Reference, TaskKind};
use crate::notation;
use crate::replicas::Replicas;

pub(super) const RUN: RunId = RunId(Uuid::from_u128(1));

/// An upper bound on the steps of any generated run, including all attempts and delays.
pub(super) const STEPS_MAX: usize = 500;

/// A cluster with one worker that executes a generated run.
pub(super) struct Driver<'p> {
    pub(super) plans: &'p [Plan],
    replicas: Replicas,
    now: u64,
    /// The run under test.
    pub(super) run: RunId,
    pub(super) running: Vec<Dispatch>,
    /// How often each of its tasks was started.
    pub(super) started: Vec<usize>,
}

impl<'p> Driver<'p> {
    pub(super) fn new(plans: &'p [Plan], slots: u32) -> Self {
        Self::of(plans, slots, super::definition(plans))
    }

    pub(super) fn of(plans: &'p [Plan], slots: u32, definition: Definition) -> Self {
        let replicas = Replicas::default();
        let started = vec![0; definition.tasks.len()];
        let (now, run, running) = (1_000, RUN, Vec::new());
        let mut driver = Self { plans, replicas, now, run, running, started };
        let register = RegisterWorker {
            last: None,
            name: notation::name("node"),
            labels: [].into(),
            slots,
            resources: Resources::default(),
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Default::default(),
        };
        driver.propose(Command::RegisterWorker(register));
        let (name, definition_of_one) = (notation::name("inner"), notation::workflow("x"));
        let inner = definition_of_one.expect("a workflow");
        let put =
            PutWorkflow { name, definition: inner, expected: None, commit: Default::default() };
        driver.propose(Command::PutWorkflow(put));
        let source = WorkflowSource::Inline { name: notation::name("w"), definition };
        driver.propose(Command::StartRun(Box::new(StartRun::new(RUN, source))));
        driver
    }

    /// Reruns the finished run.
    pub(super) fn again(&mut self, scope: RerunScope) {
        let state = &self.replicas.state;
        let run = Arc::clone(&state.runs()[&self.run]);
        let definition = Arc::clone(state.definition(run.definition));
        let earlier = ArchivedRun { id: self.run, run, definition };
        self.run = RunId(Uuid::from_u128(2));
        self.started.fill(0);
        let start = rerun(self.run, &earlier, scope, &[]).expect("there is something to do");
        self.propose(Command::StartRun(Box::new(start))).expect("it is accepted");
    }

    /// Steps until the run has ended.
    pub(super) fn finish(&mut self, choices: &[usize]) -> (Vec<TaskEnd>, bool) {
        for choice in choices.iter().cycle().take(STEPS_MAX) {
            if self.has_ended() {
                break;
            }
            self.step(*choice);
        }
        let RunStatus::Ended { end, .. } = self.status() else { panic!("the run has not ended") };
        let ends = self.ends().into_iter().map(|end| end.expect("the task has ended")).collect();
        (ends, end == RunEnd::Succeeded)
    }

    pub(super) fn propose(&mut self, command: Command) -> Option<Reply> {
        let applied = self.replicas.propose(UnixMs(self.now), vec![command.into()]);
        for effect in &applied.effects {
            if let &Effect::Start(dispatch) = effect {
                self.check_start(dispatch);
                let (position, _) = self.place(dispatch);
                self.started[position] += 1;
                self.running.push(dispatch);
            }
        }
        applied.answers.into_iter().next().and_then(|answer| answer.reply.ok())
    }

    /// Returns the task position and the zero-based attempt number of a dispatch. A dispatch in a
    /// child run counts for the parent task.
    fn place(&self, dispatch: Dispatch) -> (usize, usize) {
        let run = &self.replicas.state.runs()[&dispatch.task.run];
        let parent = run.parent.as_ref().map(|of| (of.task.position(), of.attempt.0 - 1));
        let (position, before) = parent.unwrap_or_else(|| (dispatch.task.position(), 0));
        let at = usize::try_from(before + dispatch.attempt.0 - 1).expect("the value fits");
        (position, at)
    }

    /// I3: no task starts before its trigger rule is met.
    fn check_start(&self, dispatch: Dispatch) {
        let (at, _) = self.place(dispatch);
        let ends = self.ends();
        let Some(plan) = self.plans.get(at) else {
            let dag = &ends[..self.plans.len()];
            assert!(dag.iter().all(Option::is_some), "{dispatch} starts too early: {ends:?}");
            return;
        };
        let upstream_result =
            |&need: &usize| Some(reference::seen(self.plans, need, at, ends[need]?));
        let needs: Vec<Option<Observation>> = plan.needs.iter().map(upstream_result).collect();
        assert!(plan.rule.is_met(&needs), "{dispatch} starts too early: {plan:?} {ends:?}");
    }

    pub(super) fn ends(&self) -> Vec<Option<TaskEnd>> {
        let end = |status: &TaskStatus| match status {
            TaskStatus::Ended(end) => Some(*end),
            TaskStatus::Waiting(_)
            | TaskStatus::Deciding
            | TaskStatus::Delayed { .. }
            | TaskStatus::Asking { .. }
            | TaskStatus::Ready
            | TaskStatus::Running(_)
            | TaskStatus::Retrying { .. }
            | TaskStatus::Nested
            | TaskStatus::Awaiting
            | TaskStatus::Held => None,
        };
        self.replicas.state.runs()[&self.run].tasks.iter().map(|task| end(&task.status)).collect()
    }

    pub(super) fn status(&self) -> RunStatus {
        self.replicas.state.runs()[&self.run].status.clone()
    }

    pub(super) fn report(&mut self, dispatch: Dispatch, outcome: Outcome) {
        let Dispatch { task, attempt, token, worker, epoch } = dispatch;
        let usage = Usage::default();
        let report = ReportTask {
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
        };
        self.propose(Command::ReportTask(report)).expect("it is the attempt in flight");
    }

    /// Assigns ready work, then ends an attempt, answers an approval or advances the clock.
    pub(super) fn step(&mut self, choice: usize) {
        self.now += 1;
        let connected = self.replicas.state.workers().keys().copied().collect::<BTreeSet<_>>();
        loop {
            let commands = decisions(&self.replicas.state, &connected);
            if commands.is_empty() {
                break;
            }
            for command in commands {
                self.propose(command);
            }
        }
        if self.has_ended() {
            return;
        }
        let asked = self.asked();
        let count = self.running.len() + asked.len();
        if count == 0 {
            let next = self.replicas.state.next_deadline();
            self.now = next.expect("an idle unfinished run has a timer").0;
            self.propose(Command::AdvanceClock(AdvanceClock {}));
            return;
        }
        let choice = choice % count;
        if let Some(&(task, verdict)) = asked.get(choice) {
            self.decide(task, verdict).expect("the task is waiting for approval");
            return;
        }
        let dispatch = self.running.swap_remove(choice - asked.len());
        let (position, at) = self.place(dispatch);
        let plan = self.plans.get(position);
        // Hooks always fail, which must not affect the run's result.
        let outcome = match plan.and_then(|plan| plan.tries.get(at)) {
            Some(true) => Outcome::Succeeded { outputs: None },
            Some(false) | None => Outcome::Exited { code: 1 },
        };
        self.report(dispatch, outcome);
    }

    /// Returns the open approvals that will be answered, with their answers.
    fn asked(&self) -> Vec<(TaskId, ManualAction)> {
        let tasks = self.replicas.state.runs()[&self.run].tasks.iter().zip(self.plans).enumerate();
        let answers = tasks.filter_map(|(at, (task, plan))| {
            let TaskKind::Ask(answer) = plan.options.kind else { return None };
            let verdict = match answer {
                Answer::Yes => ManualAction::Succeeded,
                Answer::No => ManualAction::Failed,
                Answer::Silence { .. } => return None,
            };
            let asks = matches!(task.status, TaskStatus::Asking { .. });
            asks.then_some((TaskId::new(self.run, at), verdict))
        });
        answers.collect()
    }

    pub(super) fn decide(&mut self, task: TaskId, verdict: ManualAction) -> Option<Reply> {
        let (by, comment) = (String::new(), String::new());
        let decide = DecideTask { task, verdict, outputs: None, by, comment, only_held: false };
        self.propose(Command::DecideTask(decide))
    }

    /// Forces the result of an unfinished task and kills its attempts. Returns whether it worked.
    pub(super) fn overrule(&mut self, at: usize, verdict: ManualAction) -> bool {
        let is_accepted = self.decide(TaskId::new(self.run, at), verdict).is_some();
        let running = std::mem::take(&mut self.running);
        for dispatch in running {
            if is_accepted && self.place(dispatch).0 == at {
                self.report(dispatch, Outcome::Stopped);
            } else {
                self.running.push(dispatch);
            }
        }
        is_accepted
    }

    /// Pauses or resumes the run.
    pub(super) fn pause(&mut self, is_paused: bool) {
        let (run, by, reason) = (self.run, String::new(), String::new());
        let command = if is_paused {
            Command::PauseRun(PauseRun { run, by, reason })
        } else {
            Command::ResumeRun(ResumeRun { run, by, reason })
        };
        self.propose(command);
    }

    /// Compares the run with the reference model's result.
    pub(super) fn check(&self, reference: &Reference) {
        let expected: Vec<_> = reference.ends.iter().copied().map(Some).collect();
        assert_eq!(self.ends(), expected);
        assert_eq!(self.started, reference.starts);
        let RunStatus::Ended { end, .. } = self.status() else { panic!("the run has not ended") };
        assert_eq!(end == RunEnd::Succeeded, reference.succeeds);
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.status(), RunStatus::Ended { .. })
    }
}
