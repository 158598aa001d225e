//! Queries about live runs and their ancestors, and the timers of runs.

use std::iter::successors;
use std::sync::Arc;

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::state::State;
use crate::types::id::{RunId, TaskId, UnixMs};
use crate::types::run::{ArchivedRun, Run};
use crate::types::task::Task;
use crate::types::timer::Timer;
use crate::types::workflow::{Action, OnMasterLoss};

impl State {
    /// Returns a live run with its definition.
    #[must_use]
    pub fn live_run(&self, id: RunId) -> Option<ArchivedRun> {
        let run = Arc::clone(self.runs.get(&id)?);
        Some(ArchivedRun { id, definition: Arc::clone(self.definition(run.definition)), run })
    }

    /// See [`Run::is_gated`].
    #[must_use]
    pub fn is_gated(&self, id: RunId) -> bool {
        self.runs.get(&id).is_some_and(|run| run.is_gated())
    }

    /// Whether the task's attempts continue without a leader.
    pub(crate) fn outlives_lease(&self, task: TaskId) -> bool {
        let spec = self.task_definition(task).map(|spec| spec.on_master_loss);
        spec == Ok(OnMasterLoss::Continue) || self.local_grace(task).is_some()
    }

    /// Returns a live run, followed by the chain of ancestors that wait for it.
    pub(crate) fn self_and_ancestors(&self, run: RunId) -> impl Iterator<Item = (RunId, &Run)> {
        let live = |id: RunId| Some((id, &**self.runs.get(&id)?));
        successors(live(run), move |(_, run)| {
            let parent = run.parent.as_ref().filter(|parent| parent.is_awaited)?;
            live(parent.task.run)
        })
    }

    /// Whether a run executes a step of a flow, or works for one.
    pub(crate) fn is_within_step(&self, run: RunId) -> bool {
        self.self_and_ancestors(run).any(|(_, run)| run.is_step())
    }

    /// Returns the id in the idempotency keys of a live run. All runs that resume one call have the
    /// same, and so do their own child runs.
    #[must_use]
    pub fn key_of_run(&self, id: RunId) -> RunId {
        let mut runs = self.self_and_ancestors(id);
        let (Some((_, run)), Some((outer, caller))) = (runs.next(), runs.next()) else { return id };
        let Some(task) = run.parent.as_ref().map(|parent| parent.task) else { return id };
        if run.is_step() {
            // Each further try of a step has a suffix.
            let journal = self.task(task).ok().and_then(|it| it.journal.as_deref());
            let call = journal.and_then(|it| it.calls.get(*it.steps.get(&id)? as usize));
            let key = call.and_then(|it| it.spec.key.split('+').next()).unwrap_or_default();
            let seed = [&self.key_of_run(outer).0.as_bytes()[..], key.as_bytes()].concat();
            return RunId(Uuid::from_u128(xxh3_128(&seed)));
        }
        let resumes = *self.definition(caller.definition).has_safe_defaults
            && self.task_definition(task).is_ok_and(|spec| {
                matches!(&spec.action, Action::Workflow(call) if !*call.restarts)
                    && spec.retry.limit > 0
            });
        let base = self.key_of_run(outer);
        if !resumes && base == outer {
            return id;
        }
        let seed = [&base.0.as_bytes()[..], &task.index.to_le_bytes()].concat();
        RunId(Uuid::from_u128(xxh3_128(&seed)))
    }

    /// Returns the child runs that a live run's tasks wait for.
    pub(crate) fn children_of(&self, run: RunId) -> Vec<RunId> {
        let tasks = self.runs.get(&run).map_or(&[][..], |found| &found.tasks);
        tasks.iter().flat_map(Task::awaited_runs).collect()
    }

    /// Sets the timer that stops the run at its timeout.
    pub(crate) fn set_run_timeout(&mut self, id: RunId) {
        if let Some(at) = self.run_timeout_at(id) {
            self.set_timer(at, Timer::RunTimeout(id));
        }
    }

    pub(crate) fn unset_run_timeout(&mut self, id: RunId) {
        if let Some(at) = self.run_timeout_at(id) {
            self.unset_timer(at, Timer::RunTimeout(id));
        }
    }

    /// Sets the timer that marks the run as late. Time spent queued counts.
    pub(crate) fn set_run_deadline(&mut self, id: RunId) {
        if let Some(at) = self.run_deadline(id) {
            self.set_timer(at, Timer::RunDeadline(id));
        }
    }

    pub(crate) fn unset_run_deadline(&mut self, id: RunId) {
        if let Some(at) = self.run_deadline(id) {
            self.unset_timer(at, Timer::RunDeadline(id));
        }
    }

    pub(crate) fn run_timeout_at(&self, id: RunId) -> Option<UnixMs> {
        let run = self.runs.get(&id).filter(|run| !run.waits_for_turn())?;
        let definition = self.definition(run.definition);
        if *run.is_tearing_down && !run.is_held() {
            return definition.conventions.teardown_timeout.map(|it| run.timed_from.after(it));
        }
        run.timeout_at(definition.timeout)
    }

    fn run_deadline(&self, id: RunId) -> Option<UnixMs> {
        let run = self.runs.get(&id)?;
        run.deadline_at(self.definition(run.definition).deadline)
    }
}
