//! Assign a ready task to a worker.

use serde::{Deserialize, Serialize};

use crate::apply::capacity::check_worker;
use crate::apply::output::Output;
use crate::format::Since;
use crate::state::State;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::{Attempt, DurationMs, Epoch, FencingToken, TaskId, WorkerId};
use crate::types::job::Job;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::{Outcome, Rendered, RunningAttempt, TaskEnd, TaskStatus};
use crate::types::timer::Timer;
use crate::types::worker::Worker;
use crate::types::workflow::Requirements;

/// Assigns a ready task to a worker. Proposed by the planner.
///
/// The planner decides; this only checks that the decision still holds. The index of this
/// entry is the fencing token of the attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignTask {
    /// Must be ready.
    pub task: TaskId,
    /// Must hold a lease, be eligible, have a free slot and meet the task's requirements.
    pub worker: WorkerId,
    /// The worker's current registration.
    pub epoch: Epoch,
    /// The rendered instructions, if the task has templates.
    pub rendered: Option<Rendered>,
    /// The leader's `disconnect_grace` setting, for a task that has none of its own.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub grace: Since<3, Option<DurationMs>>,
    /// The attempt whose success the leader assumed. An earlier entry must have recorded
    /// that success, and no ready task may have a better claim to the slot.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub after: Since<3, Option<(TaskId, FencingToken)>>,
}

impl AssignTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, worker, epoch, rendered, grace, after } = self;
        let stamp = state.stamp();
        let token = FencingToken(stamp.index.0);
        let found = state.task(task)?;
        if found.status != TaskStatus::Ready {
            // Stored text: part of format 1, do not reword.
            return Err(Rejection::NotReady { task, status: found.status.to_string() });
        }
        if state.is_held(task.run) {
            return Err(Rejection::RunPaused { run: task.run });
        }
        if found.attempts.last().is_some_and(|last| last.token >= token) {
            return Err(Rejection::TokenNotNewer { task });
        }
        let attempt = Attempt(found.attempts_begun.0.saturating_add(1));
        let spec = state.task_definition(task)?;
        let (timeout, deadline) = (spec.timeout, spec.deadline);
        let holder = state.live_worker(worker, epoch)?;
        check_worker(task, &spec.demand, (worker, holder))?;
        let grace = Since(spec.grace(*grace, holder.lease));
        check_pool(state, task, &spec.demand)?;
        if let Some(assumed) = *after
            && (!has_succeeded(state, assumed)
                || overtakes(state, task, &spec.demand, (worker, holder)))
        {
            return Err(Rejection::NotReady { task, status: "waiting for a new plan".to_owned() });
        }
        let job = spec.demand.job.as_ref().map(|_| Job::reserved(task, attempt, stamp.at));

        state.dequeue(task);
        let assigned_at = stamp.at;
        #[rustfmt::skip]
        let running = RunningAttempt {
            attempt, worker, epoch, token, assigned_at, rendered, stop: None, ruling: None,
            job: Since(job.map(Box::new)), grace,
        };
        if let Some(at) = running.timeout_at(timeout) {
            state.set_timer(at, Timer::TaskTimeout(task, attempt));
        }
        if let Some(at) = running.deadline_at(deadline) {
            state.set_timer(at, Timer::TaskDeadline(task, attempt));
        }
        let found = state.task_mut(task);
        found.attempts_begun = attempt;
        found.status = TaskStatus::Running(running);
        state.reserve_capacity(worker, task);
        output.effects.push(Effect::Start(Dispatch { task, attempt, token, worker, epoch }));
        output.events.push(Event::Task(task));
        Ok(Reply::Assigned { attempt, token })
    }
}

fn has_succeeded(state: &State, (task, token): (TaskId, FencingToken)) -> bool {
    let found = state.task(task).ok().filter(|found| found.end() == Some(TaskEnd::Succeeded));
    found.and_then(|found| found.attempts.last()).is_some_and(|last| {
        last.token == token
            && last.ended.index < state.stamp().index
            && matches!(last.outcome, Outcome::Succeeded { .. })
    })
}

/// Whether a task that is ahead in the ready queue could use this worker, or waits for this pool.
fn overtakes(
    state: &State,
    task: TaskId,
    demand: &Requirements,
    worker: (WorkerId, &Worker),
) -> bool {
    let Some((own, _)) = state.queue_key(task) else { return true };
    state.ready.lines().any(|(other, line)| {
        let Some(head) = line.first().filter(|&&head| head < own) else { return false };
        let pools = demand.pool.as_ref().zip(other.pool.as_ref());
        pools.is_some_and(|(own, other)| own.name == other.name)
            || (check_worker(head.task, other, worker).is_ok()
                && check_pool(state, head.task, other).is_ok())
    })
}

fn check_pool(state: &State, task: TaskId, demand: &Requirements) -> Result<(), Rejection> {
    let Some(share) = &demand.pool else { return Ok(()) };
    let name = || share.name.clone();
    match state.pools.get(&share.name) {
        None => Err(Rejection::NoSuchPool { pool: name() }),
        Some(pool) if !pool.has_room_for(share) => Err(Rejection::PoolTaken { pool: name(), task }),
        Some(_) => Ok(()),
    }
}
