//! Assign a ready task to a worker.

use serde::{Deserialize, Serialize};

use crate::apply::capacity::{check_scope, check_worker};
use crate::apply::output::Output;
use crate::apply::{gate, turns};
use crate::format::Since;
use crate::state::State;
use crate::state::contest::{Contender, Contest};
use crate::state::ready_queue::has_mixed_sizes;
use crate::state::share::Share;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::{Attempt, DurationMs, Epoch, FencingToken, TaskId, WorkerId};
use crate::types::job::Job;
use crate::types::namespace_error::NamespaceError;
use crate::types::namespace_record::QuotaKind;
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
    /// Must serve the task's namespace.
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
        let (run, found, spec) = state.task_in_run(task)?;
        if found.status != TaskStatus::Ready {
            // Stored text: part of format 1, do not reword.
            return Err(Rejection::NotReady { task, status: found.status.to_string() });
        }
        if run.is_held() || run.is_gated() || state.awaits_turn(task) {
            return Err(Rejection::RunPaused { run: task.run });
        }
        if found.attempts.last().is_some_and(|last| last.token >= token) {
            return Err(Rejection::TokenNotNewer { task });
        }
        let attempt = Attempt(found.attempts_begun.0.saturating_add(1));
        let (timeout, deadline) = (spec.timeout, spec.deadline);
        let holder = state.live_worker(worker, epoch)?;
        check_worker(task, &spec.demand, (worker, holder))?;
        if !state.tolerates(task, holder) {
            return Err(Rejection::Ineligible { worker });
        }
        let default = grace.or_else(|| state.definition(run.definition).default_grace(spec));
        let grace = Since(spec.grace(default, holder.lease));
        check_pool(state, task, &spec.demand)?;
        if state.reached_limit(task).is_some() {
            return Err(Rejection::NotReady { task, status: "at its limit".to_owned() });
        }
        check_scope(state, task, (worker, holder))?;
        let claim = state.claim(run, spec);
        check_quota(&state.all_shares()[claim.owner])?;
        if let Some(assumed) = *after
            && (!has_succeeded(state, assumed)
                || overtakes(state, task, &spec.demand, (worker, holder)))
        {
            return Err(Rejection::NotReady { task, status: "waiting for a new plan".to_owned() });
        }
        let job = spec.demand.job.as_ref().map(|_| Job::reserved(task, attempt, stamp.at));

        state.dequeue_from(claim.owner, task);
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
        state.reserve_capacity(worker, task, claim);
        output.effects.push(Effect::Start(Dispatch { task, attempt, token, worker, epoch }));
        output.events.push(Event::Task(task));
        gate::on_task_started(state, output, task);
        turns::on_task_started(state, task);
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

/// Whether another task may have a better claim: one that is ahead in the same namespace and could
/// use this worker, pool or quota, a larger one, or one whose namespace would win the slot.
fn overtakes(
    state: &State,
    task: TaskId,
    demand: &Requirements,
    worker: (WorkerId, &Worker),
) -> bool {
    let Some((own, spec)) = state.queue_key(task) else { return true };
    let share = state.share_of(task.run);
    let fits = |other: &Requirements| {
        check_worker(task, other, worker).is_ok() && state.pool_has_room(other)
    };
    let mut ahead = state.queue_of(share).lines().filter(|(_, line)| line.first() < Some(&own));
    // A limit on running tasks is shared like a quota.
    let is_limited = spec.tasks[task.position()].active_limits.is_set();
    let has_quota = is_limited || share.quotas.slots.is_some();
    if ahead.any(|(other, _)| has_quota || other.has_same_pool(demand) || fits(other))
        || has_mixed_sizes(state.special_lines())
    {
        return true;
    }
    if state.busy_positions().nth(1).is_none() {
        return false;
    }
    let (scope, slot) = (state.scope_of(worker.1), demand.slot());
    let waiting = state
        .busy_shares()
        .filter(|it| scope.includes(&it.namespace) && it.quota_left(it.running) > 0);
    let all: Vec<_> = waiting.map(Contender::new).collect();
    let wants = |at: usize| {
        let lines = state.queue_of(all[at].share).lines();
        let fitting = lines.filter(|(other, _)| other.slot() == slot && fits(other));
        fitting.min_by_key(|(_, line)| line.first()).map(|(other, _)| other)
    };
    let winner = Contest::new(state, &all, (worker.0, slot)).winner(state, &all, &wants);
    winner.is_none_or(|at| all[at].share.namespace != share.namespace)
}

fn check_quota(share: &Share) -> Result<(), NamespaceError> {
    share.quotas.slots.filter(|limit| share.running >= *limit).map_or(Ok(()), |limit| {
        let namespace = share.namespace.clone();
        Err(NamespaceError::QuotaExceeded { namespace, quota: QuotaKind::Slots, limit })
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
