//! The commands that begin and end an attempt.

use quorate_model::command::{AssignTask, ReportTask};
use quorate_model::format::Since;
use quorate_model::{Attempt, Dispatch, Epoch, FencingToken, Usage, WorkerId};

use super::propose::{Args, next, outcome, required, take};
use super::{Outcome, Script};

impl Script {
    pub(super) fn assign(&self, args: &mut Args<'_>) -> Outcome<AssignTask> {
        let task = self.names.task(required(args, "task")?)?;
        let worker: WorkerId = next(args, "worker")?;
        let epoch = take(args, "epoch")?.unwrap_or_else(|| self.epoch(worker));
        let grace =
            quorate_model::format::Since(take(args, "grace")?.map(quorate_model::DurationMs));
        Ok(AssignTask { task, worker, epoch, rendered: None, grace, after: Default::default() })
    }

    /// Builds a worker's report for the latest or the given attempt. Its fields default to those of
    /// the attempt's dispatch.
    pub(super) fn report(&self, args: &mut Args<'_>) -> Outcome<ReportTask> {
        let task = self.names.task(required(args, "task")?)?;
        let outcome = outcome(args)?;
        let latest = self.replicas.state.task(task).map_or(Attempt(0), |t| t.attempts_begun);
        let attempt = take(args, "attempt")?.unwrap_or(latest);
        let nothing = Dispatch {
            task,
            attempt,
            token: FencingToken(0),
            worker: WorkerId(0),
            epoch: Epoch(0),
        };
        let started = self.started.get(&(task, attempt)).copied().unwrap_or(nothing);
        Ok(ReportTask {
            task,
            attempt,
            token: take(args, "token")?.unwrap_or(started.token),
            worker: take(args, "worker")?.unwrap_or(started.worker),
            epoch: take(args, "epoch")?.unwrap_or(started.epoch),
            outcome,
            usage: Usage::default(),
            is_job_over: Since(take(args, "over")?.unwrap_or(false)),
            error: Default::default(),
            files: Default::default(),
            calls: Default::default(),
        })
    }
}
