//! Carries the calls of a flow between its process and the leader.
//!
//! The flow listens on a socket in its workspace, and the agent connects. Each line from the flow is
//! `[NUMBER, REQUEST]`. An answer `[NUMBER, MAY_GO_ON, CALLS]` covers all requests up to its number.
//! The flow sends the others again on a new connection, so the exchange survives a restart of the
//! agent.

use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::{CallChange, RecordCalls};
use quorate_model::{CALL_RESULT_BYTES_MAX, Call, Dispatch};
use quorate_runtime::protocol::job::JobVerdict;
use quorate_runtime::protocol::mask::Masks;
use rustix::fs::{Mode, OFlags};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Attempt, Finished};
use crate::keeper::{Cause, Exit, Status, Termination};
use crate::remote::Requests;
use crate::workspace::Workspace;

/// The variable that names the socket.
const VARIABLE: &str = "QUORATE_JOURNAL";
const SOCKET_FILE: &str = "journal";

/// The pause between two tries to connect grows with the wait, between these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How long the end of a call waits for the start of the next, so that both share one fsync.
const LINGER: Duration = Duration::from_millis(1);

/// How long an attempt that has ended waits for the leader to record its last calls.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Escaping can double the size of a result.
const LINE_BYTES_MAX: usize = 3 * CALL_RESULT_BYTES_MAX;

/// The size at which a batch of changes is sent.
const BATCH_BYTES: usize = 128 * 1024;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Change(CallChange),
    /// Return the calls from this position.
    Read(u32),
}

/// Returns the variable that makes a flow record its calls.
pub(super) fn variable(workspace: &Workspace) -> (String, String) {
    let socket = workspace.directory().join(SOCKET_FILE);
    (VARIABLE.to_owned(), socket.to_string_lossy().into_owned())
}

/// Counts a flow that was killed from outside as interrupted, so that its journal decides what
/// follows. A flow that must not continue ends in the same way.
pub(super) fn interpret(termination: &mut Termination) {
    if let Termination::Exited(Exit { cause: cause @ Cause::Itself, status, usage, .. }) =
        termination
        && matches!(status, Status::Signal(libc::SIGKILL | libc::SIGTERM))
        && usage.limit_reached.is_none()
    {
        *cause = Cause::Stopped;
    }
}

impl Attempt {
    /// Like [`Self::watch`], and records the flow's calls meanwhile.
    pub(super) async fn supervise_flow(
        self,
        departure: oneshot::Receiver<Termination>,
        leader: Arc<Requests>,
    ) -> Finished {
        let socket = self.workspace.directory().join(SOCKET_FILE);
        let relay = Relay { dispatch: self.dispatch, socket, masks: self.masks.clone(), leader };
        let ended = CancellationToken::new();
        let mut serving = pin!(relay.serve(&ended));
        let finished = tokio::select! {
            biased;
            finished = Box::pin(self.watch(departure)) => finished,
            () = &mut serving => unreachable!("the relay outlasts its attempt"),
        };
        ended.cancel();
        // A call whose end is not recorded counts as interrupted.
        let _ = timeout(DRAIN_MAX, serving).await;
        finished
    }
}

struct Relay {
    dispatch: Dispatch,
    socket: PathBuf,
    masks: Masks,
    leader: Arc<Requests>,
}

/// The requests that share one answer.
#[derive(Default)]
struct Batch {
    last: u64,
    changes: Vec<CallChange>,
    read_from: Option<u32>,
    bytes: usize,
}

impl Batch {
    /// Whether the flow waits for the answer.
    fn is_awaited(&self) -> bool {
        self.read_from.is_some() || self.changes.iter().any(|it| !matches!(it, CallChange::End(..)))
    }
}

impl Relay {
    /// Returns once the attempt has ended, and all that it has sent is recorded.
    async fn serve(&self, ended: &CancellationToken) {
        let began = Instant::now();
        loop {
            if let Ok(stream) = connect(&self.socket).await {
                self.converse(stream).await;
            }
            let pause = sleep((began.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX));
            if ended.run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
    }

    async fn converse(&self, stream: UnixStream) {
        let (reader, mut writer) = stream.into_split();
        let mut reader = BufReader::new(reader);
        let mut is_open = true;
        while is_open {
            let mut batch = Batch::default();
            is_open = self.gather(&mut reader, &mut batch).await.is_some();
            if batch.bytes > 0 {
                let number = batch.last;
                let (may_go_on, calls) = self.commit(batch).await;
                let answer = format!("{}\n", serde_json::json!([number, may_go_on, calls]));
                // A flow that has died may still have requests in the socket.
                let _ = writer.write_all(answer.as_bytes()).await;
            }
        }
    }

    /// Waits for a request, and takes those that follow at once. Returns `None` if the connection
    /// has ended.
    async fn gather(&self, reader: &mut BufReader<OwnedReadHalf>, batch: &mut Batch) -> Option<()> {
        loop {
            let mut line = Vec::new();
            (&mut *reader).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await.ok()?;
            let (number, request) = serde_json::from_slice(&line).ok()?;
            (batch.last, batch.bytes) = (number, batch.bytes + line.len());
            match request {
                Request::Change(change) => batch.changes.push(self.masked(change)),
                Request::Read(from) => batch.read_from = Some(from),
            }
            let is_complete = batch.bytes >= BATCH_BYTES
                || reader.buffer().is_empty()
                    && (batch.is_awaited() || timeout(LINGER, reader.fill_buf()).await.is_err());
            if is_complete {
                return Some(());
            }
        }
    }

    /// Returns whether the flow may continue, and the calls that it has requested.
    async fn commit(&self, Batch { mut changes, read_from, .. }: Batch) -> (bool, Vec<Call>) {
        let ask = |changes| {
            self.leader.journal(RecordCalls { dispatch: self.dispatch, changes }, read_from)
        };
        let answer = ask(changes.clone()).await;
        changes.retain(|change| !matches!(change, CallChange::Begin(..)));
        if answer.verdict == JobVerdict::Stopping && !changes.is_empty() {
            ask(changes).await;
        }
        (answer.verdict == JobVerdict::Accepted, answer.calls)
    }

    fn masked(&self, mut change: CallChange) -> CallChange {
        let mask = |text: &mut String| *text = self.masks.text(text);
        match &mut change {
            CallChange::Begin(_, call) => mask(&mut call.arguments),
            CallChange::End(_, end) => {
                end.error.iter_mut().for_each(mask);
                end.result.take_if(|result| self.masks.is_in_text(result));
            }
            CallChange::Diverge(text) => mask(text),
        }
        change
    }
}

/// The task owns the folder, so a link in it must not lead the agent to another socket. The
/// descriptor also gives the socket a path that is short enough.
async fn connect(socket: &Path) -> io::Result<UnixStream> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::open(socket, flags, Mode::empty())?;
    UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await
}
