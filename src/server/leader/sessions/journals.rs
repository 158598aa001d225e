//! Serves the requests that workers make about the journals of flows.

use quorate_model::{Call, Command, Dispatch, JobError, Rejection, State, Task};
use quorate_runtime::protocol::job::JobVerdict;
use quorate_runtime::protocol::journal::{JournalAnswer, JournalRequest};
use quorate_runtime::protocol::messages::ToWorker;
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::{Admitted, DEADLINE, Sessions, steps};

/// The size at which a page of calls ends, so that it does not delay a lease renewal.
const PAGE_BYTES: usize = 128 * 1024;

/// The size of a call without its texts, roughly.
const CALL_BYTES: usize = 128;

impl Sessions {
    /// Commits or reads calls, and answers the worker. Without an answer, the worker asks again.
    pub(super) async fn serve_journal(
        &self,
        term: u64,
        from: Admitted,
        outgoing: &mpsc::Sender<ToWorker>,
        JournalRequest { sequence, record, read_from, step }: JournalRequest,
    ) {
        let dispatch = record.dispatch;
        let position = step.as_ref().map(|it| it.position);
        let task = step.0.and_then(|it| it.task);
        let verdict = if dispatch.worker != from.worker {
            Some(JobVerdict::Stale)
        } else if position.is_some() && task.is_none() && record.changes.is_empty() {
            // A flow that waits asks often, and starts nothing without a later entry.
            Some(self.node.with_state(|state| standing(state, dispatch)))
        } else {
            // The command is proposed before a read too. It proves that the attempt owns the task.
            let mut commands = Vec::new();
            if let Some((position, task)) = position.zip(task) {
                let Some(start) = steps::plan(&self.node, &record, position, task).await else {
                    return;
                };
                commands.push(Command::StartStep(Box::new(start)));
            }
            commands.insert(0, Command::RecordCalls(record));
            self.commit_calls(term, dispatch, commands).await
        };
        let Some(verdict) = verdict else { return debug!(%dispatch, "calls not recorded") };
        let calls = self.node.with_state(|state| match (read_from, position) {
            _ if verdict != JobVerdict::Accepted => Vec::new(),
            (Some(from), _) => page(state, dispatch, from as usize),
            (None, Some(at)) => {
                let call =
                    state.task(dispatch.task).ok().and_then(|it| it.calls().get(at as usize));
                Vec::from_iter(call.filter(|call| call.end.is_some()).cloned())
            }
            (None, None) => Vec::new(),
        });
        let answer = JournalAnswer { sequence, verdict, calls };
        drop(outgoing.send(ToWorker::Journal(Box::new(answer))).await);
    }

    async fn commit_calls(
        &self,
        term: u64,
        dispatch: Dispatch,
        commands: Vec<Command>,
    ) -> Option<JobVerdict> {
        let requests: Vec<_> = commands.into_iter().map(Into::into).collect();
        let committed = self.node.propose_as(term, &requests, DEADLINE).await.ok()?;
        Some(match committed.into_iter().find_map(|it| it.answer.reply.err()) {
            None => JobVerdict::Accepted,
            Some(Rejection::Job(JobError::Stopping(_))) => JobVerdict::Stopping,
            Some(rejection) => {
                info!(%dispatch, %rejection, "calls refused");
                JobVerdict::Stale
            }
        })
    }
}

/// Returns whether an attempt may go on.
fn standing(state: &State, dispatch: Dispatch) -> JobVerdict {
    let running = state.task(dispatch.task).ok().and_then(Task::running_attempt);
    match running.filter(|it| it.token == dispatch.token).map(|it| it.stop) {
        Some(None) => JobVerdict::Accepted,
        Some(Some(_)) => JobVerdict::Stopping,
        None => JobVerdict::Stale,
    }
}

fn page(state: &State, dispatch: Dispatch, from: usize) -> Vec<Call> {
    let calls = state.task(dispatch.task).ok().and_then(|task| task.calls().get(from..));
    let mut bytes = 0;
    let has_room = |call: &&Call| {
        let before = bytes;
        bytes += CALL_BYTES + call.bytes();
        before < PAGE_BYTES
    };
    calls.unwrap_or_default().iter().take_while(has_room).cloned().collect()
}
