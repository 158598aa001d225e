//! Reads attempt logs and artifacts from the worker that produced them, or from a copy on a node.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_api::backend::{Backend as _, Chunk, Read, ReadError, StoreError};
use quorate_model::{Attempt, AttemptRecord, State, Task, WorkerId};
use quorate_raft::codec::{Connection, FrameError, FrameWriter};
use quorate_runtime::output::replicas::{self, FileRequest, Incoming, Peer};
use quorate_runtime::output::retention::{Advisor as _, Part};
use tokio::io::{AsyncRead, AsyncWrite};

use super::NodeBackend;
use super::project::Transfer;

/// Extra time allowed for a read through the leader, on top of the read's own wait.
const READ_MARGIN: Duration = Duration::from_secs(7);

/// Timeout for a node to look up a copy on its disk.
const COPY_MAX: Duration = Duration::from_secs(5);

/// The worker that ran an attempt.
#[derive(Clone, Copy, Debug)]
struct Origin {
    worker: WorkerId,
    /// Copies exist only for attempts that have ended.
    has_ended: bool,
}

impl NodeBackend {
    /// Reads an attempt's log or artifact from its worker. Falls back to a copy if the worker is
    /// gone or has deleted the file.
    pub(crate) async fn find(&self, read: Read) -> Result<Chunk, ReadError> {
        let Origin { worker, has_ended } = self.origin(&read)?;
        match self.ask_worker(worker, read.clone()).await {
            Err(missing) if has_ended => {
                let run = read.task.run;
                let part = if read.artifact.is_some() { Part::Artifacts } else { Part::Logs };
                if let Some(chunk) = self.find_copy(read).await {
                    return Ok(chunk);
                }
                let expiry = self.retainer.expiry(run, part).await;
                Err(expiry.map_or_else(|| self.lost(worker, missing), ReadError::NotFound))
            }
            result => result,
        }
    }

    fn origin(&self, read: &Read) -> Result<Origin, ReadError> {
        let live = self.node.with_state(|state| {
            state.task(read.task).ok().map(|t| attempt_origin(t, read.attempt))
        });
        let found = match live {
            Some(found) => found,
            None => {
                let unavailable = |error: StoreError| ReadError::Unavailable(error.to_string());
                let run = self.finished_run(read.task.run).map_err(unavailable)?;
                let task = run.as_ref().and_then(|run| run.run.tasks.get(read.task.position()));
                task.and_then(|task| attempt_origin(task, read.attempt))
            }
        };
        found.ok_or_else(|| ReadError::NotFound("attempt not found".to_owned()))
    }

    /// Reads from a worker through the leader, which holds the worker sessions.
    pub(super) async fn ask_worker(
        &self,
        worker: WorkerId,
        read: Read,
    ) -> Result<Chunk, ReadError> {
        let leadership = self.node.leadership().borrow().clone();
        if leadership.leads {
            return self.sessions.read(worker, read).await;
        }
        let Some((_, leader)) = leadership.leader else {
            return Err(ReadError::Unavailable("no leader is known; try again".to_owned()));
        };
        let timeout = Duration::from_millis(read.wait.0) + READ_MARGIN;
        let answer = self.ask(&leader, &FileRequest::Original { worker, read }, timeout).await;
        let reason = |error| format!("the leader did not respond: {error}");
        answer.unwrap_or_else(|error| Err(ReadError::Unavailable(reason(error))))
    }

    /// Checks this node, then queries all others in parallel so that a down node causes no delay.
    async fn find_copy(&self, read: Read) -> Option<Chunk> {
        let own = self.copies.read(read.clone()).await;
        if own.is_some() {
            return own;
        }
        let request = &FileRequest::Copy(read);
        let others = self.peers().into_iter().filter(|other| other.node != self.node.id());
        let mut answers: FuturesUnordered<_> = others
            .map(|other| async move { self.ask(&other.address, request, COPY_MAX).await })
            .collect();
        while let Some(answer) = answers.next().await {
            if let Ok(Some(chunk)) = answer {
                return Some(chunk);
            }
        }
        None
    }

    /// Returns the error for a file that has no copy. It is retryable only if the worker is still
    /// live.
    pub(super) fn lost(&self, worker: WorkerId, missing: ReadError) -> ReadError {
        let is_live =
            |state: &State| state.workers().get(&worker).is_some_and(|worker| worker.is_live());
        if matches!(missing, ReadError::NotFound(_)) || self.node.with_state(is_live) {
            return missing;
        }
        let reason = "which had the file, is gone, and no reachable node has a copy";
        ReadError::NotFound(format!("worker {worker}, {reason}"))
    }

    async fn ask<T: serde::de::DeserializeOwned>(
        &self,
        address: &str,
        request: &FileRequest,
        timeout: Duration,
    ) -> Result<T, FrameError> {
        let mut connection = replicas::connect(address, self.node.endpoint()).await?;
        replicas::ask(&mut connection, request, timeout).await
    }

    pub(super) fn peers(&self) -> Vec<Peer> {
        let members = self.node.status().members.into_iter();
        members.map(|member| Peer { node: member.id, address: member.address }).collect()
    }

    /// Serves a connection that reads files or uploads copies, for a peer with the cluster key.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks.
    pub(crate) async fn serve_files<S>(&self, connection: Connection<S>) -> Result<(), FrameError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (mut reader, mut writer) = connection.split();
        let (mut incoming, mut transfer) = (None, Transfer::default());
        while let Some(request) = reader.next().await? {
            self.serve_file_request(request, &mut incoming, &mut transfer, &mut writer).await?;
        }
        Ok(())
    }

    /// Answers one request. The caller has checked that the peer may send it.
    pub(super) async fn serve_file_request<W: AsyncWrite + Unpin>(
        &self,
        request: FileRequest,
        incoming: &mut Option<Incoming>,
        transfer: &mut Transfer,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), FrameError> {
        match request {
            // Never forward this again: two nodes could otherwise forward it in a loop.
            FileRequest::Original { worker, read } => {
                writer.send(&self.sessions.read(worker, read).await).await?;
            }
            FileRequest::Copy(read) => writer.send(&self.copies.read(read).await).await?,
            FileRequest::Neighbours => writer.send(&self.peers()).await?,
            FileRequest::Keep { task, attempt, piece } => {
                let kept = self.copies.keep(incoming, task, attempt, piece).await;
                writer.send(&kept).await?;
            }
            FileRequest::KeepNothing { run, attempts } => {
                writer.send(&self.copies.record_empty(run, attempts).await).await?;
            }
            FileRequest::Retention(runs) => {
                writer.send(&self.retainer.verdicts(runs).await).await?;
            }
            FileRequest::Project(request) => {
                Box::pin(self.serve_project(request, transfer, writer)).await?;
            }
        }
        Ok(())
    }
}

/// Returns the worker that ran an attempt, or is running it.
pub(super) fn attempt_worker(task: &Task, attempt: Attempt) -> Option<WorkerId> {
    attempt_origin(task, attempt).map(|origin| origin.worker)
}

fn attempt_origin(task: &Task, attempt: Attempt) -> Option<Origin> {
    let in_flight = task.running_attempt().filter(|flight| flight.attempt == attempt);
    let ended = || task.attempts.iter().find(|one: &&AttemptRecord| one.attempt == attempt);
    let in_flight = in_flight.map(|flight| Origin { worker: flight.worker, has_ended: false });
    in_flight.or_else(|| ended().map(|one| Origin { worker: one.worker, has_ended: true }))
}
