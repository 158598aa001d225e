//! Reads attempt logs and artifacts from the worker that produced them, or from a copy on a node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_api::backend::{Backend as _, Chunk, Read, ReadError, StoreError};
use quorate_model::{Attempt, AttemptRecord, Outcome, Run, RunId, State, Task, TaskId, WorkerId};
use quorate_raft::codec::{Connection, FrameError, FrameWriter};
use quorate_runtime::output::range;
use quorate_runtime::output::replicas::{FileRequest, Incoming};
use quorate_runtime::output::retention::{Advisor as _, Part};
use tokio::io::{AsyncRead, AsyncWrite};

use super::NodeBackend;
use super::project::Transfer;

/// Timeout for a node to look up a copy on its disk.
const COPY_MAX: Duration = Duration::from_secs(5);

/// The longest pause before a follower of a log asks again for one that its worker lacks.
const ABSENT_LOG_PAUSE: Duration = Duration::from_millis(50);

/// An attempt whose files are read.
pub(super) enum Origin {
    Running(WorkerId),
    Ended(Box<AttemptRecord>),
}

/// The last run that was read from the history. A loop's inputs are thousands of files of one run.
pub(super) type LastRun = Option<(RunId, Arc<Run>)>;

impl NodeBackend {
    /// Reads an attempt's log or artifact.
    pub(crate) async fn find(&self, read: Read) -> Result<Chunk, ReadError> {
        if let Some(chunk) = self.read_saved(&read).await {
            return chunk;
        }
        let found = match self.origin(read.task, read.attempt, &mut None)? {
            Origin::Running(worker) => return self.read_running(worker, read).await,
            Origin::Ended(it) if it.files.is_some() => {
                Box::pin(self.copies.chunk(&it, &read)).await
            }
            Origin::Ended(record) => {
                Box::pin(self.find_unverified(&record, &read)).await.map_err(Into::into)
            }
        };
        let missing = match found {
            Ok(chunk) => return Ok(chunk),
            Err(missing) => missing,
        };
        let expiry = self.retainer.expiry(read.task.run, Part::of(read.artifact.as_deref())).await;
        let missing = self.retainer.name_quota(read.task.run, missing).await;
        Err(expiry.map_or(missing, ReadError::NotFound))
    }

    /// Reads from the worker of a running attempt. The read can overtake the start order, so a log
    /// that the worker lacks is not over until the state says so.
    async fn read_running(&self, worker: WorkerId, read: Read) -> Result<Chunk, ReadError> {
        let (is_log, wait) = (read.artifact.is_none(), Duration::from_millis(read.wait.0));
        let applied = *self.node.applied().borrow();
        let answer = self.copies.ask_worker(worker, read).await;
        let is_absent = match &answer {
            Ok(chunk) => chunk.complete && chunk.size == 0,
            Err(error) => matches!(error, ReadError::NotFound(_)),
        };
        if !is_log || !is_absent {
            return answer;
        }
        self.node.applied_after(applied, wait.min(ABSENT_LOG_PAUSE)).await;
        Ok(range::empty(false))
    }

    /// Reads a file without a committed checksum, with the requests that every release knows. The
    /// worker comes first, because an attempt that was declared lost may still be writing.
    async fn find_unverified(
        &self,
        record: &AttemptRecord,
        read: &Read,
    ) -> Result<Chunk, ReadError> {
        let original = self.copies.ask_worker(record.worker, read.clone()).await;
        // An empty log may be one that a power failure has emptied.
        if original.as_ref().is_ok_and(|it| it.size > 0 || !it.complete || read.artifact.is_some())
        {
            return original;
        }
        let copy = self.find_copy(read.clone()).await;
        let missing = match (copy, original) {
            (Some(chunk), _) | (None, Ok(chunk)) => return Ok(chunk),
            (None, Err(missing)) => self.lost(record.worker, missing),
        };
        // There may be a copy in the object store, or on a node that did not respond.
        let found = self.copies.chunk(record, read).await.map_err(ReadError::from);
        // A lost attempt rarely has a copy, so its readers do not wait for that node.
        found.map_err(|error| match error {
            ReadError::Unavailable(_) if record.outcome != Outcome::Lost => error,
            ReadError::Unavailable(_) | ReadError::NotFound(_) => missing,
        })
    }

    pub(super) fn origin(
        &self,
        task: TaskId,
        attempt: Attempt,
        last: &mut LastRun,
    ) -> Result<Origin, ReadError> {
        let live = self
            .node
            .with_state(|state| state.task(task).ok().map(|it| attempt_origin(it, attempt)));
        if live.is_none() && last.as_ref().is_none_or(|(id, _)| *id != task.run) {
            let unavailable = |error: StoreError| ReadError::Unavailable(error.to_string());
            *last = self.finished_run(task.run).map_err(unavailable)?.map(|it| (it.id, it.run));
        }
        let finished = || attempt_origin(last.as_ref()?.1.tasks.get(task.position())?, attempt);
        live.unwrap_or_else(finished)
            .ok_or_else(|| ReadError::NotFound("attempt not found".to_owned()))
    }

    /// Checks this node, then queries all others in parallel so that a down node causes no delay.
    async fn find_copy(&self, read: Read) -> Option<Chunk> {
        let own = self.copies.packs().read(read.clone()).await;
        if own.is_some() {
            return own;
        }
        let request = &FileRequest::Copy(read);
        let others = self.copies.peers().into_iter().filter(|other| other.node != self.node.id());
        let mut answers: FuturesUnordered<_> = others
            .map(|other| async move { self.copies.ask(&other.address, request, COPY_MAX).await })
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

    /// Serves a connection that reads files or uploads copies, for a peer with the cluster key.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks.
    pub(crate) async fn serve_files<S>(&self, connection: Connection<S>) -> Result<(), FrameError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (mut incoming, mut transfer) = (None, Transfer::default());
        let (mut reader, mut writer) = connection.split();
        while let Some(request) = reader.next().await? {
            self.serve_file_request(request, &mut incoming, &mut transfer, &mut writer).await?;
        }
        Ok(())
    }

    /// Answers one request. The caller has checked that the peer may send it. A stalled disk ends
    /// the connection, so that the peer turns to another node at once.
    pub(super) async fn serve_file_request<W: AsyncWrite + Unpin>(
        &self,
        request: FileRequest,
        incoming: &mut Option<Incoming>,
        transfer: &mut Transfer,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), FrameError> {
        tokio::select! {
            biased;
            () = self.node.stalled() => Err(FrameError::Left),
            answered = self.answer_file_request(request, incoming, transfer, writer) => answered,
        }
    }

    async fn answer_file_request<W: AsyncWrite + Unpin>(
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
            FileRequest::Copy(read) => writer.send(&self.copies.packs().read(read).await).await?,
            FileRequest::Neighbours => writer.send(&self.copies.peers()).await?,
            FileRequest::Keep { task, attempt, piece } => {
                let kept = self.copies.packs().keep(incoming, task, attempt, piece).await;
                writer.send(&kept).await?;
            }
            FileRequest::KeepNothing { run, attempts } => {
                writer.send(&self.copies.packs().record_empty(run, attempts).await).await?;
            }
            FileRequest::Retention(runs) => {
                let verdicts = self.retainer.verdicts(runs).await;
                writer.send(&verdicts).await?;
            }
            FileRequest::Copies(request) => Box::pin(self.copies.serve(request, writer)).await?,
            FileRequest::Project(request) => {
                Box::pin(self.serve_project(request, transfer, writer)).await?;
            }
        }
        Ok(())
    }
}

/// Returns the worker that ran an attempt, or is running it.
pub(super) fn attempt_worker(task: &Task, attempt: Attempt) -> Option<WorkerId> {
    attempt_origin(task, attempt).map(|origin| match origin {
        Origin::Running(worker) => worker,
        Origin::Ended(record) => record.worker,
    })
}

fn attempt_origin(task: &Task, attempt: Attempt) -> Option<Origin> {
    let in_flight = task.running_attempt().filter(|flight| flight.attempt == attempt);
    let ended = || task.attempts.iter().find(|one: &&AttemptRecord| one.attempt == attempt);
    let in_flight = in_flight.map(|flight| Origin::Running(flight.worker));
    in_flight.or_else(|| ended().map(|record| Origin::Ended(Box::new(record.clone()))))
}
