//! Give the job of an orphaned attempt to a new attempt.

use serde::{Deserialize, Serialize};

use crate::apply::capacity::{check_match, check_scope, check_worker};
use crate::apply::output::Output;
use crate::format::Since;
use crate::state::State;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::{Attempt, Epoch, FencingToken, TaskId, WorkerId};
use crate::types::job::{Job, JobEnd, JobError, Orphan};
use crate::types::reason::ReasonCode;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::{ATTEMPTS_KEPT_MAX, AttemptRecord, Outcome, RunningAttempt, TaskStatus};
use crate::types::timer::Timer;

/// Records an orphaned attempt as lost, and begins a new attempt for the same job. Proposed by the
/// planner. The index of this entry is the new fencing token.
///
/// The new attempt keeps the rendered parameters, the stop request, the forced result, the timeout
/// and the pool slots. No new work starts, so a pause, `on_lost` and the limits on retries and
/// losses do not apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOverJob {
    /// Its attempt must be orphaned, and due for a take-over.
    pub task: TaskId,
    /// Must suit the task as for an assignment. A pinned job needs its own worker, which may be
    /// drained and needs no free slot.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
}

impl TakeOverJob {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let (old, job, orphan) = self.check(state)?;
        let (old, job) = (old.clone(), job.clone());

        let Self { task, worker, epoch } = self;
        let stamp = state.stamp();
        let record = AttemptRecord {
            attempt: old.attempt,
            worker: old.worker,
            token: old.token,
            assigned_at: old.assigned_at,
            ended: stamp,
            outcome: Outcome::Lost,
            late: false,
            late_result: Since(None),
            usage: orphan.usage,
            job: Since(job.record(JobEnd::TakenOver, state.cluster_version())),
            reason_code: ReasonCode::default(),
            error: Since(None),
            files: Since(None),
        };
        let take_overs = job.take_overs.saturating_add(1);
        let job =
            Job { take_overs, status: String::new(), needs_operator: false, orphan: None, ..job };
        let (attempt, token) =
            (Attempt(old.attempt.0.saturating_add(1)), FencingToken(stamp.index.0));
        move_timers(state, task, &old, attempt);
        let (assigned_at, job) = (stamp.at, Since(Some(Box::new(job))));
        // The grace of a local process has ended with that process.
        let grace = if state.local_grace(task).is_some() { Since(None) } else { old.grace };
        let new = RunningAttempt { attempt, worker, epoch, token, assigned_at, job, grace, ..old };
        let dispatch = Dispatch::of(task, &new);
        output
            .effects
            .push(new.stop.map_or(Effect::Start(dispatch), |why| Effect::Stop(dispatch, why)));

        let found = state.task_mut(task);
        if found.attempts.len() >= ATTEMPTS_KEPT_MAX {
            found.attempts.remove(0);
        }
        found.attempts.push(record);
        found.attempts_begun = attempt;
        found.status = TaskStatus::Running(new);
        state.orphans.0.remove(&(orphan.due, task));
        state.reserve_worker(worker, task);
        output.events.push(Event::Task(task));
        Ok(Reply::Assigned { attempt, token })
    }

    fn check(self, state: &State) -> Result<(&RunningAttempt, &Job, Orphan), Rejection> {
        let Self { task, worker, epoch } = self;
        let running = state.task(task)?.running_attempt().filter(|it| it.has_take_overs_left());
        let due = running.and_then(|running| {
            let job = running.job.as_deref()?;
            Some((running, job, job.orphan.filter(|orphan| orphan.due <= state.now())?))
        });
        let (running, job, orphan) = due.ok_or(JobError::NotDue(task))?;
        if running.token.0 >= state.applied().0 {
            return Err(Rejection::TokenNotNewer { task });
        }
        let demand = &state.task_definition(task)?.demand;
        let holder = state.live_worker(worker, epoch)?;
        check_scope(state, task, (worker, holder))?;
        if !job.is_pinned {
            check_worker(task, demand, (worker, holder))?;
        } else if worker != running.worker {
            return Err(JobError::Pinned(task, running.worker).into());
        } else if holder.accepts_pinned_jobs() {
            check_match(task, demand, (worker, holder))?;
        } else {
            return Err(Rejection::Ineligible { worker });
        }
        Ok((running, job, orphan))
    }
}

/// Moves the timeout and the deadline to the new attempt, unless they have fired.
fn move_timers(state: &mut State, task: TaskId, old: &RunningAttempt, new: Attempt) {
    let Ok(spec) = state.task_definition(task) else { return };
    let (timeout, deadline) = (old.timeout_at(spec.timeout), old.deadline_at(spec.deadline));
    let mut move_timer = |at, timer: fn(TaskId, Attempt) -> Timer| {
        if let Some(at) = at
            && state.timers.remove(&(at, timer(task, old.attempt)))
        {
            state.set_timer(at, timer(task, new));
        }
    };
    move_timer(timeout, Timer::TaskTimeout);
    move_timer(deadline, Timer::TaskDeadline);
}
