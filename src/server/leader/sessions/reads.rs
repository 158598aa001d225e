//! Reads an attempt's log or artifacts from the worker that ran it.

use std::time::Duration;

use quorate_api::backend::{Chunk, Read, ReadError};
use quorate_model::{Feature, WorkerId};
use quorate_runtime::protocol::messages::ToWorker;
use tokio::sync::oneshot;

use super::Sessions;

/// Extra time allowed for a read, on top of its requested wait.
const READ_MARGIN: Duration = Duration::from_secs(5);

/// The maximum number of concurrent reads.
const READS_MAX: usize = 1_024;

impl Sessions {
    /// Reads an attempt's log or artifact from the worker that ran it.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader, or the worker is disconnected or lacks the file.
    pub(crate) async fn read(&self, worker: WorkerId, mut read: Read) -> Result<Chunk, ReadError> {
        let unavailable = |reason: String| ReadError::Unavailable(reason);
        let wait = Duration::from_millis(read.wait.0) + READ_MARGIN;
        let (answer, answered) = oneshot::channel();
        let request = {
            let mut open = self.open();
            let Some(session) = open.sessions.get(&worker).cloned() else {
                let reason = format!("worker {worker}, which stores the file, is not connected");
                return Err(unavailable(reason));
            };
            open.reads.retain(|_, waiting| !waiting.is_closed());
            if open.reads.len() >= READS_MAX {
                return Err(unavailable(format!(
                    "{READS_MAX} log or artifact reads are already in progress; try again"
                )));
            }
            if !session.format.has(Feature::Credentials) {
                read.fetched.0.0.clear();
            }
            open.serial += 1;
            let request = open.serial;
            let order = ToWorker::Read { request, read };
            if session.outgoing.try_send(order).is_err() {
                return Err(unavailable(format!("worker {worker} is too far behind")));
            }
            open.reads.insert((worker, request), answer);
            request
        };
        match tokio::time::timeout(wait, answered).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => {
                Err(unavailable(format!("the session of worker {worker} ended; try again")))
            }
            Err(_) => {
                self.open().reads.remove(&(worker, request));
                Err(unavailable(format!("worker {worker} did not respond in time")))
            }
        }
    }
}
