//! Prepares a state for the new cluster that a restore or a recovery makes from it.

use crate::apply::output::Output;
use crate::apply::{attempt, propagate};
use crate::format::Feature;
use crate::state::State;
use crate::types::checkpoint::{Checkpoint, RESTORED_CHECKPOINT};
use crate::types::id::TaskId;
use crate::types::job::{Job, JobPhase};
use crate::types::reason::Reason;
use crate::types::task::TaskStatus;
use crate::types::workflow::{KindFacts, OnLost};

impl State {
    /// Drops what is true only if no later entry exists. In particular, a database session that had
    /// no permission to commit may have got it since.
    pub fn mark_restored(&mut self) {
        self.rollback.0 = None;
        let tasks = self.runs.iter().flat_map(|(&run, found)| {
            (0..found.tasks.len()).map(move |position| TaskId::new(run, position))
        });
        let flows: Vec<TaskId> = tasks.clone().filter(|&task| self.is_running_flow(task)).collect();
        let queued: Vec<TaskId> = tasks.clone().filter(|&task| self.restarts_flow(task)).collect();
        let jobs: Vec<TaskId> = tasks.clone().filter(|&task| self.is_guarded_job(task)).collect();
        let sessions: Vec<TaskId> = tasks.filter(|&task| self.may_have_session(task)).collect();
        for task in jobs {
            self.job_mut(task).into_iter().for_each(|job| job.may_have_effect.0 = true);
        }
        for task in flows {
            self.task_mut(task).journal.0.get_or_insert_default().is_restored = true;
        }
        // The new leader derives what to do from the state, so it needs no output.
        let output = &mut Output::default();
        for task in queued {
            propagate::withdraw(self, output, task);
            self.set_note(task, Some(&Reason::flow_restored()));
            attempt::handle_loss(self, output, task, OnLost::Hold);
        }
        self.runs.update_index();
        for task in sessions {
            let TaskStatus::Running(running) = &mut self.task_mut(task).status else { continue };
            let reserved = Job::reserved(task, running.attempt, running.assigned_at);
            let job = running.job.0.get_or_insert_with(|| Box::new(reserved));
            // An attempt that still runs replaces this with its next checkpoint.
            let sequence = job.checkpoint.as_ref().map_or(0, |last| last.sequence);
            let id = job.id.get_or_insert_with(|| job.name.clone()).clone();
            job.phase = JobPhase::Submitted;
            job.checkpoint.0 =
                Some(Checkpoint { sequence, id, state: RESTORED_CHECKPOINT.to_owned() });
        }
    }

    fn is_guarded_job(&self, task: TaskId) -> bool {
        self.task_in_run(task).is_ok_and(|(_, found, spec)| {
            found.running_attempt().is_some()
                && spec.demand.job.is_some()
                && *spec.conduct.holds_by_default
        })
    }

    fn is_running_flow(&self, task: TaskId) -> bool {
        self.task_in_run(task).is_ok_and(|(_, found, spec)| {
            found.running_attempt().is_some() && spec.conduct.has_journal
        })
    }

    /// Whether a flow has begun, and is going to start again without an operator.
    fn restarts_flow(&self, task: TaskId) -> bool {
        self.task_in_run(task).is_ok_and(|(_, found, spec)| {
            let is_between = matches!(
                found.status,
                TaskStatus::Ready
                    | TaskStatus::Retrying { .. }
                    | TaskStatus::Delayed { .. }
                    | TaskStatus::Nested
            );
            let goes_on = found.journal.as_ref().is_some_and(|it| it.ending.is_none());
            spec.conduct.has_journal && is_between && goes_on && !found.attempts.is_empty()
        })
    }

    /// Whether a task is running, and commits checkpoints. A sensor's check changes nothing.
    fn may_have_session(&self, task: TaskId) -> bool {
        self.has(Feature::SqlCheckpoints)
            && self.task_in_run(task).is_ok_and(|(_, found, spec)| {
                found.running_attempt().is_some()
                    && spec.poll.is_none()
                    && KindFacts::of(spec.action.kind()).has_session
            })
    }
}
