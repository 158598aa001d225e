//! Serves the requests that workers make about the journals of flows.

use quorate_model::{Call, Command, Dispatch, JobError, Rejection, State};
use quorate_runtime::protocol::job::JobVerdict;
use quorate_runtime::protocol::journal::{JournalAnswer, JournalRequest};
use quorate_runtime::protocol::messages::ToWorker;
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::{Admitted, DEADLINE, Sessions};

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
        JournalRequest { sequence, record, read_from }: JournalRequest,
    ) {
        let dispatch = record.dispatch;
        // The command is proposed before a read too. It proves that the attempt owns the task.
        let verdict = if dispatch.worker == from.worker {
            let request = Command::RecordCalls(record).into();
            let committed = self.node.propose_as(term, &[request], DEADLINE).await;
            let Some(committed) = committed.ok().and_then(|mut all| all.pop()) else {
                return debug!(%dispatch, "calls not recorded");
            };
            match committed.answer.reply {
                Ok(_) => JobVerdict::Accepted,
                Err(Rejection::Job(JobError::Stopping(_))) => JobVerdict::Stopping,
                Err(rejection) => {
                    info!(%dispatch, %rejection, "calls refused");
                    JobVerdict::Stale
                }
            }
        } else {
            JobVerdict::Stale
        };
        let calls = match read_from.filter(|_| verdict == JobVerdict::Accepted) {
            Some(from) => self.node.with_state(|state| page(state, dispatch, from as usize)),
            None => Vec::new(),
        };
        let answer = JournalAnswer { sequence, verdict, calls };
        drop(outgoing.send(ToWorker::Journal(Box::new(answer))).await);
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
