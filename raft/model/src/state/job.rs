//! Queries about remote jobs, and the invariants of orphaned attempts.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;

use crate::state::State;
use crate::state::blocker::BlockedReason;
use crate::types::id::{Name, TaskId, UnixMs, WorkerId};
use crate::types::job::{JobEnd, JobPhase, task_of_job};
use crate::types::task::{RunningAttempt, Task};
use crate::types::workflow::Requirements;

/// The reason a remote job does not progress. Its `Display` text completes "waiting for ...".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobBlocker {
    /// A worker follows the job and reports a problem.
    Engine {
        /// The worker's description of the problem.
        status: String,
        /// Whether waiting will not help.
        needs_operator: bool,
    },
    /// The job lost its worker, and the take-over is imminent or waits for its backoff.
    TakeOver {
        /// The last problem that a worker reported; may be empty.
        status: String,
    },
    /// The job lost its worker, and no other worker can take it over.
    NoSuccessor(Box<BlockedReason>),
    /// Only one worker can reach the job, and that worker cannot take it.
    Pinned {
        /// The worker id.
        worker: WorkerId,
        /// The worker name.
        name: Name,
        /// Whether the worker holds a lease.
        is_live: bool,
    },
    /// Too many attempts in a row ended without a result.
    TooManyTakeOvers {
        /// The number of take-overs.
        count: u32,
        /// The last problem that a worker reported; may be empty.
        status: String,
    },
}

impl JobBlocker {
    pub(crate) fn needs_operator(&self) -> bool {
        match self {
            Self::Engine { needs_operator, .. } => *needs_operator,
            Self::TakeOver { .. } => false,
            Self::NoSuccessor(reason) => reason.needs_operator(),
            Self::Pinned { .. } | Self::TooManyTakeOvers { .. } => true,
        }
    }
}

impl fmt::Display for JobBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = |status: &str| {
            if status.is_empty() { String::new() } else { format!("; last problem: {status}") }
        };
        match self {
            Self::Engine { status, .. } => write!(f, "its job: {status}"),
            Self::TakeOver { status } => write!(f, "a worker to take over its job{}", last(status)),
            Self::NoSuccessor(reason) => write!(f, "a take-over of its job, which needs {reason}"),
            Self::Pinned { worker, name, is_live: false } => write!(
                f,
                "worker {name}, which is unreachable; the task's job may still run there, so it \
                 will not start elsewhere. If that machine is permanently down, run: quorate \
                 worker forget {worker}"
            ),
            Self::Pinned { name, is_live: true, .. } => write!(
                f,
                "worker {name}, which alone can reach the task's job, but is shutting down, is \
                 quarantined, or no longer has the task's kind or labels"
            ),
            Self::TooManyTakeOvers { count, status } => write!(
                f,
                "an operator; {count} attempts in a row could not follow its job{}",
                last(status)
            ),
        }
    }
}

impl State {
    /// Whether the job with this name may be removed from its engine, because no running task has
    /// it. Returns `false` for a name that this release cannot have given to a job.
    ///
    /// The answer is safe to act on only if the state is up to date. It then never changes back.
    #[must_use]
    pub fn is_job_unused(&self, name: &str) -> bool {
        let has_it =
            |task| self.task(task).ok().and_then(Task::job).is_some_and(|j| j.name == name);
        task_of_job(name).is_some_and(|task| !has_it(task))
    }

    /// Returns the orphaned attempts that may be taken over now, longest waiting first.
    pub(crate) fn due_orphans(&self) -> impl Iterator<Item = (TaskId, &RunningAttempt)> {
        let due = self.orphans.iter().take_while(|(due, _)| *due <= self.now());
        let due = due.filter_map(|&(_, id)| Some((id, self.task(id).ok()?.running_attempt()?)));
        due.filter(|(_, running)| running.has_take_overs_left())
    }

    /// Returns when the next backoff ends. Any entry at or after that time makes the orphan due.
    pub(super) fn next_take_over(&self) -> Option<UnixMs> {
        let first = (UnixMs(self.now().0.checked_add(1)?), TaskId::default());
        self.orphans.range((Bound::Included(first), Bound::Unbounded)).next().map(|&(due, _)| due)
    }

    /// Returns why the job of a running attempt does not progress, if that is known.
    pub(crate) fn job_blocker(&self, task: TaskId, running: &RunningAttempt) -> Option<JobBlocker> {
        let job = running.job.as_ref()?;
        let (status, needs_operator) = (job.status.clone(), job.needs_operator);
        if job.orphan.is_none() {
            return (!status.is_empty()).then_some(JobBlocker::Engine { status, needs_operator });
        }
        if !running.has_take_overs_left() {
            return Some(JobBlocker::TooManyTakeOvers { count: job.take_overs, status });
        }
        let demand = &self.task_definition(task).ok()?.demand;
        let blocker = if job.is_pinned {
            let holder = self.workers.get(&running.worker)?;
            let (worker, name, is_live) = (running.worker, holder.name.clone(), holder.is_live());
            let is_usable = holder.accepts_pinned_jobs()
                && holder.matches(demand)
                && self.serves(holder, task.run);
            (!is_usable).then_some(JobBlocker::Pinned { worker, name, is_live })
        } else {
            // The task still holds its pool slots.
            let demand = Requirements { pool: None, ..demand.clone() };
            let reason =
                || self.blocked_reason_for(&demand, &self.share_of(task.run).namespace, false);
            (!self.has_free_worker(task, &demand))
                .then(|| JobBlocker::NoSuccessor(Box::new(reason())))
        };
        Some(blocker.unwrap_or(JobBlocker::TakeOver { status }))
    }

    /// Every orphaned attempt is indexed, and every job is consistent with its task.
    pub(super) fn check_jobs(&self) -> Result<(), String> {
        let mut orphans = BTreeSet::new();
        for (&run, found) in self.runs.iter() {
            for (position, task) in found.tasks.iter().enumerate() {
                let id = TaskId::new(run, position);
                let is_remote = self.task_definition(id).is_ok_and(|it| it.demand.job.is_some());
                check_job(id, task, is_remote)?;
                orphans.extend(task.job().and_then(|job| job.orphan).map(|it| (it.due, id)));
            }
        }
        if orphans == *self.orphans {
            Ok(())
        } else {
            Err(format!("the orphans should be {orphans:?}, not {:?}", self.orphans))
        }
    }
}

fn check_job(id: TaskId, task: &Task, is_remote: bool) -> Result<(), String> {
    let has_remote_job = task.job().is_some_and(|job| job.checkpoint.is_none());
    if task.running_attempt().is_some() && has_remote_job != is_remote {
        return Err(format!("{id} must have a job exactly if it is a remote task"));
    }
    if let Some(job) = task.job() {
        let is_valid = task_of_job(&job.name) == Some(id)
            && job.id.is_some() == (job.phase == JobPhase::Submitted)
            && (job.may_exist() || job.orphan.is_none() && !job.is_pinned);
        if !is_valid {
            return Err(format!("{id} has an inconsistent job: {job:?}"));
        }
    }
    let names = task.attempts.iter().map(|past| past.job.as_ref().map(|job| &job.name));
    let next_names = names.skip(1).chain([task.job().map(|job| &job.name)]);
    for (past, next) in task.attempts.iter().zip(next_names) {
        let Some(job) = past.job.as_ref() else { continue };
        if (job.end == JobEnd::TakenOver) != (next == Some(&job.name)) {
            return Err(format!("{id} followed {job:?} with job {next:?}"));
        }
    }
    Ok(())
}
