//! Simulated operator actions: cancelling, pausing, backfilling and deciding tasks.

use quorate_model::command::{
    BackfillSegment, DecideTask, DeletePool, PauseRun, PauseSchedule, PauseWorkflow, ResumeRun,
    ResumeSchedule, ResumeWorkflow, SetPool, StartBackfill,
};
use quorate_model::{
    Attribution, BackfillTime, Command, Json, ManualAction, ScheduleId, Task, TaskId, TaskStatus,
    UnixMs,
};

use super::{POOL_SLOTS, Proposal, World, dag};
use crate::notation;

/// All manual actions on a task.
pub(crate) const VERDICTS: [ManualAction; 5] = [
    ManualAction::Retry,
    ManualAction::Succeeded,
    ManualAction::Failed,
    ManualAction::Skipped,
    ManualAction::Killed,
];

impl World {
    pub(super) fn cancel(&mut self) {
        if !self.clients.is_empty() && self.rng.percent(20) {
            let run = self.clients[self.rng.index(self.clients.len())].run;
            self.send(&Proposal::Cancel { run });
        }
    }

    /// Pauses or resumes a run, a workflow or a schedule, or starts a backfill.
    pub(super) fn pause_or_resume(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let run = self.clients[self.rng.index(self.clients.len())].run;
        let (workflow, by, reason) = (notation::name("w"), "ann".to_owned(), String::new());
        let schedule: ScheduleId = "w:b".parse().expect("an id");
        let command = match self.rng.below(11) {
            10 => {
                let instants = (1..=self.rng.below(6)).map(UnixMs);
                let instants = instants.map(|at| BackfillTime { at, since: at }).collect();
                let params = Json::new(&serde_json::json!({}));
                let first = BackfillSegment::new(schedule, 1, instants, params);
                let dependents = vec![first.clone(); self.rng.index(3)];
                let (parallel, word) = (2, Attribution::default());
                let start = StartBackfill { first, dependents, parallel, word };
                Command::StartBackfill(Box::new(start))
            }
            8 => Command::PauseSchedule(PauseSchedule { schedule, by, reason }),
            9 => Command::ResumeSchedule(ResumeSchedule::new(schedule)),
            0..=2 => Command::PauseRun(PauseRun { run, by, reason }),
            3..=5 => Command::ResumeRun(ResumeRun { run, by, reason }),
            6 => Command::PauseWorkflow(PauseWorkflow { workflow, by, reason }),
            _ => Command::ResumeWorkflow(ResumeWorkflow { workflow }),
        };
        self.send(&Proposal::Command(Box::new(command)));
    }

    /// Opens, closes or deletes the pool.
    pub(super) fn set_pool(&mut self) {
        let name = notation::name(dag::POOL);
        let command = match self.rng.below(4) {
            0 if !self.healed => Command::DeletePool(DeletePool { name, expected: None }),
            1 if !self.healed => Command::SetPool(SetPool { name, slots: 0, expected: None }),
            _ => Command::SetPool(SetPool { name, slots: POOL_SLOTS, expected: None }),
        };
        self.send(&Proposal::Command(Box::new(command)));
    }

    /// Resumes everything that is paused.
    pub(super) fn resume_all(&mut self) {
        let state = &self.replicas.state;
        let paused = state.workflows().iter().filter(|(_, found)| found.pause.is_some());
        let mut commands: Vec<Command> = paused
            .map(|(name, _)| Command::ResumeWorkflow(ResumeWorkflow { workflow: name.clone() }))
            .collect();
        let paused = state.runs().iter().filter(|(_, found)| found.pause.is_some());
        commands.extend(paused.map(|(&run, _)| {
            let (by, reason) = ("ann".to_owned(), String::new());
            Command::ResumeRun(ResumeRun { run, by, reason })
        }));
        let schedules = state.workflows().iter().flat_map(|(workflow, found)| {
            let paused = found.schedules.iter().filter(|(_, schedule)| schedule.pause.is_some());
            paused.map(|(name, _)| ScheduleId { workflow: workflow.clone(), name: name.clone() })
        });
        commands.extend(
            schedules.map(|schedule| Command::ResumeSchedule(ResumeSchedule::new(schedule))),
        );
        for command in commands {
            self.send(&Proposal::Command(Box::new(command)));
        }
    }

    /// Decides a held task, or sometimes overrides an unfinished or failed one.
    pub(super) fn decide(&mut self) {
        let overrides = !self.healed && self.rng.percent(30);
        let is_candidate = |task: &Task| match task.end() {
            None => overrides || is_held(task),
            Some(end) => overrides && end.is_failure(),
        };
        let tasks: Vec<TaskId> = self.tasks(is_candidate).collect();
        if tasks.is_empty() {
            return;
        }
        let task = *self.rng.pick(&tasks);
        let verdict = *self.rng.pick(&VERDICTS);
        let (by, comment, outputs) = ("ann".to_owned(), String::new(), None);
        let decide = DecideTask { task, verdict, only_held: !overrides, outputs, by, comment };
        self.send(&Proposal::Command(Box::new(Command::DecideTask(decide))));
    }

    fn tasks(&self, is_candidate: impl Fn(&Task) -> bool) -> impl Iterator<Item = TaskId> {
        let runs = self.replicas.state.runs().iter();
        runs.flat_map(move |(&run, found)| {
            let tasks = found.tasks.iter().enumerate();
            let candidates = tasks.filter(|(_, task)| is_candidate(task));
            let candidates: Vec<TaskId> = candidates.map(|(at, _)| TaskId::new(run, at)).collect();
            candidates
        })
    }
}

/// Returns whether a task is waiting for an operator.
pub(crate) fn is_held(task: &Task) -> bool {
    matches!(task.status, TaskStatus::Held | TaskStatus::Asking { .. })
}
