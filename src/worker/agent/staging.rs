//! The attempts whose files are being staged, or that wait for a keeper. They hold a slot but have
//! no process yet, so they can be stopped or returned at once.

use std::io;

use quorate_model::{Dispatch, Outcome, Usage};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::StartTask;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Agent, WAIT_MAX, Waiting};
use crate::attempt::{Host, WorkspaceGuard};
use crate::project::Plan;
use crate::workspace::AttemptDir;

/// See the [module](self).
#[derive(Default)]
pub(super) struct Staging {
    attempts: Vec<(StartTask, CancellationToken)>,
    /// Also has the jobs of cancelled attempts, until they have stopped writing.
    jobs: JoinSet<Staged>,
}

/// The result of a staging job.
pub(super) struct Staged {
    dispatch: Dispatch,
    workspace: Result<WorkspaceGuard, String>,
}

impl Staging {
    pub(super) fn count(&self) -> usize {
        self.attempts.len()
    }

    pub(super) fn has(&self, dispatch: &Dispatch) -> bool {
        self.attempts.iter().any(|(start, _)| start.dispatch == *dispatch)
    }

    /// Waits for the next job to end. Returns `None` if there is no job. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Result<Staged, JoinError>> {
        self.jobs.join_next().await
    }

    /// Removes an attempt and cancels its job, if that still runs.
    pub(super) fn remove(&mut self, dispatch: &Dispatch) -> Option<StartTask> {
        let at = self.attempts.iter().position(|(start, _)| start.dispatch == *dispatch)?;
        let (start, cancel) = self.attempts.remove(at);
        cancel.cancel();
        Some(start)
    }

    /// Cancels all jobs and waits for them, so that none writes to the next agent's workspaces.
    pub(super) async fn shut_down(&mut self) {
        self.attempts.drain(..).for_each(|(_, cancel)| cancel.cancel());
        while self.jobs.join_next().await.is_some() {}
    }

    fn begin(&mut self, start: StartTask, plan: Plan, host: &Host) -> io::Result<()> {
        let dispatch = start.dispatch;
        // An attempt that fails here has an empty log, not a missing one.
        AttemptDir::of(&host.attempts, dispatch.task, dispatch.attempt).prepare()?;
        let workspace = WorkspaceGuard::take(&host.workspaces, start.on_master_loss)?;
        let (stager, cancel) = (host.stager.clone(), CancellationToken::new());
        self.attempts.push((start, cancel.clone()));
        self.jobs.spawn(platform::task(async move {
            let staged = stager.stage(plan, workspace.get().work(), cancel).await;
            Staged { dispatch, workspace: staged.map(|()| workspace) }
        }));
        Ok(())
    }
}

impl Agent {
    /// Launches an admitted attempt, or first stages its files.
    pub(super) async fn stage_or_launch(
        &mut self,
        start: StartTask,
        staged: Option<WorkspaceGuard>,
    ) {
        let plan = if staged.is_none() { Plan::of(&start) } else { None };
        let Some(plan) = plan else { return self.launch(start, staged).await };
        let dispatch = start.dispatch;
        if let Err(error) = self.staging.begin(start, plan, &self.setup.host) {
            self.put_back(dispatch, &error);
        }
    }

    /// Handles the end of a staging job. The attempt passes every check of a start again, because
    /// the lease may have ended meanwhile.
    pub(super) async fn finish_staging(&mut self, staged: Result<Staged, JoinError>) {
        let Staged { dispatch, workspace } =
            staged.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        let Some(start) = self.staging.remove(&dispatch) else { return };
        match workspace {
            _ if self.setup.lease_handle.admits(&dispatch).is_err() => {
                self.end_unstarted(dispatch, Outcome::Returned);
            }
            Ok(workspace) => {
                let until = Instant::now() + WAIT_MAX;
                self.grant_start(Waiting { start, until, staged: Some(workspace) }).await;
            }
            Err(reason) => {
                tracing::info!(%dispatch, reason, "cannot stage the attempt's files");
                self.end_unstarted(dispatch, Outcome::Broken { reason });
            }
        }
    }

    /// Returns every attempt that has no process yet to the leader.
    pub(super) fn return_unstarted(&mut self) {
        self.return_waiting(|_| true);
        for (start, cancel) in std::mem::take(&mut self.staging.attempts) {
            cancel.cancel();
            self.end_unstarted(start.dispatch, Outcome::Returned);
        }
    }

    /// Tries again to start the waiting attempts.
    pub(super) async fn grant_waiting(&mut self) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.grant_start(waiting).await;
        }
    }

    /// Returns waiting attempts to the leader. They never started, so they can run elsewhere.
    pub(super) fn return_waiting(&mut self, is_due: impl Fn(&Waiting) -> bool) {
        let due: Vec<Waiting> = self.waiting.extract_if(.., |waiting| is_due(waiting)).collect();
        for Waiting { start, .. } in due {
            tracing::info!(dispatch = %start.dispatch, "returning a waiting attempt to the leader");
            self.end_unstarted(start.dispatch, Outcome::Returned);
        }
    }

    fn end_unstarted(&mut self, dispatch: Dispatch, outcome: Outcome) {
        self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        self.report_outcome(dispatch, outcome, Usage::default());
    }
}
