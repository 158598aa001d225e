//! The attempts whose files are being staged, or that wait for a keeper. They hold a slot but have
//! no process yet, so they can be stopped or returned at once.

use std::io;

use quorate_model::{Dispatch, Outcome};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::secret::Secret;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Agent, WAIT_MAX, Waiting};
use crate::attempt::{Host, WorkspaceGuard};
use crate::lifecycle::Event;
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
    /// With the secrets that its inputs hold.
    workspace: Result<(WorkspaceGuard, Vec<Secret>), String>,
}

impl Staging {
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
            Staged { dispatch, workspace: staged.map(|secrets| (workspace, secrets)) }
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
            self.put_back(dispatch, &error).await;
        }
    }

    /// Handles the end of a staging job. The attempt passes every check of a start again, because
    /// the lease may have ended meanwhile.
    pub(super) async fn finish_staging(&mut self, staged: Result<Staged, JoinError>) {
        let Staged { dispatch, workspace } =
            staged.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        let Some(mut start) = self.staging.remove(&dispatch) else { return };
        match workspace {
            _ if self.setup.lease_handle.admits(&dispatch).is_err() => {
                self.give_back(vec![dispatch]).await;
            }
            Ok((workspace, found)) => {
                // No real secret has such a name.
                let names = (0..).filter_map(|at: u32| format!("input-{at}").parse().ok());
                if let Ok(secrets) = &mut start.secrets {
                    secrets.values.extend(names.zip(found));
                }
                let until = Instant::now() + WAIT_MAX;
                self.start(Waiting { start, until, staged: Some(workspace) }, Event::Retry).await;
            }
            Err(reason) => {
                tracing::info!(%dispatch, reason, "cannot stage the attempt's files");
                self.apply(Event::Refuse(dispatch, Outcome::Broken { reason })).await;
            }
        }
    }

    /// Drops the attempts that the session gave back during a stall, which frees their slots.
    pub(super) async fn return_withdrawn(&mut self) {
        let waiting = self.waiting.iter().map(|waiting| &waiting.start);
        let all = waiting.chain(self.staging.attempts.iter().map(|(start, _)| start));
        let withdrawn = all.map(|it| it.dispatch).filter(|it| self.setup.starts.is_withdrawn(it));
        self.give_back(withdrawn.collect()).await;
    }

    /// Tries again to start the waiting attempts.
    pub(super) async fn grant_waiting(&mut self) {
        for waiting in std::mem::take(&mut self.waiting) {
            self.start(waiting, Event::Retry).await;
        }
    }

    /// Returns unstarted attempts to the leader, so that they can run elsewhere.
    pub(super) async fn give_back(&mut self, attempts: Vec<Dispatch>) {
        for dispatch in attempts {
            self.apply(Event::Refuse(dispatch, Outcome::Returned)).await;
        }
    }
}
