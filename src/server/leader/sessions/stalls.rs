//! Takes back the attempts that a worker with a stalled disk has not begun (R19).
//!
//! The worker cannot write down that it gave them up, so its next process would start them. The
//! leader therefore accepts the list only in the worker's current session, and sends no start order
//! for an attempt on it. Another leader cannot commit this leader's proposals later.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_model::format::Since;
use quorate_model::{Command, Dispatch, Outcome, Request, Usage, WorkerId};
use quorate_raft::platform;
use quorate_runtime::protocol::messages::ToWorker;
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::reconcile::is_running;
use super::{DEADLINE, Sessions};

const RETRY_AFTER: Duration = Duration::from_millis(250);

impl Sessions {
    /// Returns whether a connected worker reports a stalled disk.
    pub(crate) fn is_stalled(&self, worker: WorkerId) -> bool {
        self.open().sessions.get(&worker).is_some_and(|session| session.is_stalled)
    }

    pub(super) fn note_stall(
        self: Arc<Self>,
        term: u64,
        worker: WorkerId,
        outgoing: &mpsc::Sender<ToWorker>,
        mut unbegun: Vec<Dispatch>,
    ) {
        self.node
            .with_state(|state| unbegun.retain(|it| it.worker == worker && is_running(state, it)));
        let mut open = self.open();
        let current =
            open.sessions.get_mut(&worker).filter(|it| it.outgoing.same_channel(outgoing));
        let Some(session) = current else { return };
        if !std::mem::replace(&mut session.is_stalled, true) {
            warn!(%worker, "worker's disk is stalled; assigning it no new tasks");
        }
        session.is_lacking = true;
        let end = open.term.as_ref().map(|term| term.end.clone()).unwrap_or_default();
        for dispatch in unbegun.into_iter().filter(|dispatch| open.returning.insert(*dispatch)) {
            let returned = Arc::clone(&self).take_back(term, dispatch);
            platform::spawn(end.clone().run_until_cancelled_owned(returned));
        }
    }

    async fn take_back(self: Arc<Self>, term: u64, dispatch: Dispatch) {
        let report = [returned(dispatch)];
        while self.node.propose_as(term, &report, DEADLINE).await.is_err() {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        info!(%dispatch, "took back an attempt from a stalled worker");
        self.open().returning.remove(&dispatch);
    }
}

/// Builds the report of an attempt that never began.
pub(super) fn returned(dispatch: Dispatch) -> Request {
    let Dispatch { task, attempt, token, worker, epoch } = dispatch;
    #[rustfmt::skip]
    let report = ReportTask {
        task, attempt, token, worker, epoch, outcome: Outcome::Returned, usage: Usage::default(),
        is_job_over: Since(false), error: Since(None), files: Since(None), calls: Since::default(),
    };
    Command::ReportTask(report).into()
}
