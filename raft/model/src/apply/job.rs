//! Orphans the attempts whose remote job may outlive them. See [`crate::types::job`].

use crate::apply::alert;
use crate::apply::output::Output;
use crate::format::Feature;
use crate::state::State;
use crate::state::job::JobBlocker;
use crate::types::alert::AlertKind;
use crate::types::effect::Event;
use crate::types::id::TaskId;
use crate::types::job::{JOB_STATUS_BYTES_MAX, Job, Orphan, STABLE_AFTER};
use crate::types::task::{Outcome, StopReason, TaskStatus, Usage};

/// Orphans a task's attempt if its job may exist. Returns `false` if the attempt can end instead.
///
/// The task keeps its pool slots and its timers. It keeps its worker's slot only if the job is
/// pinned, which also keeps that worker from being removed.
pub(crate) fn orphan_if_submitted(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    outcome: &Outcome,
    usage: Usage,
) -> bool {
    let Some(running) = state.task(task).ok().and_then(|found| found.running_attempt()) else {
        return false;
    };
    if running.is_orphaned() {
        return true;
    }
    if !running.job.as_ref().is_some_and(|job| job.may_exist()) {
        return false;
    }
    let (now, worker) = (state.now(), running.worker);
    let was_stable = now.since(running.assigned_at) >= STABLE_AFTER;
    let Some(job) = state.job_mut(task) else { return false };
    if was_stable {
        job.take_overs = 0;
    }
    if let Outcome::Broken { reason } = outcome {
        job.status = bounded_status(reason);
    }
    let due = now.after(job.backoff());
    job.orphan = Some(Orphan { due, usage });
    if !job.is_pinned {
        state.release_worker(worker, task);
    }
    state.orphans.0.insert((due, task));
    state.update_preemptible(task);
    alert_if_stranded(state, task);
    output.events.push(Event::Task(task));
    true
}

/// Raises alerts, once per job, if a job must stop and no worker can stop it. Its task cannot
/// end, so no other alert would tell anybody.
pub(crate) fn alert_if_stranded(state: &mut State, task: TaskId) {
    let running = state.task(task).ok().and_then(|found| found.running_attempt());
    let Some(running) = running.filter(|it| it.stop.is_some()) else { return };
    let is_lasting =
        |it: JobBlocker| it.needs_operator() || matches!(it, JobBlocker::NoSuccessor(_));
    if !state.has(Feature::StrandedJobAlerts)
        || !running.job.as_ref().is_some_and(|job| job.may_exist() && !*job.is_stranded)
        || !state.job_blocker(task, running).is_some_and(is_lasting)
    {
        return;
    }
    let has_timed_out = running.stop == Some(StopReason::TimedOut);
    if let Some(job) = state.job_mut(task) {
        job.is_stranded.0 = true;
    }
    for kind in [AlertKind::Lost].into_iter().chain(has_timed_out.then_some(AlertKind::Timeout)) {
        alert::job_stranded(state, task, kind);
    }
}

/// Truncates the status text of a job.
pub(crate) fn bounded_status(text: &str) -> String {
    text[..text.floor_char_boundary(JOB_STATUS_BYTES_MAX)].to_owned()
}

impl State {
    /// Returns the job of a task's running attempt for changing. The task must exist.
    pub(crate) fn job_mut(&mut self, task: TaskId) -> Option<&mut Job> {
        let TaskStatus::Running(running) = &mut self.task_mut(task).status else { return None };
        running.job.0.as_deref_mut()
    }
}
