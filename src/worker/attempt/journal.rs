//! Carries the calls of a flow between its process and the leader.
//!
//! The flow listens on a socket in its workspace, and the agent connects. Each line from the flow is
//! `[NUMBER, REQUEST]`. An answer `[NUMBER, MAY_GO_ON, CALLS]` covers all requests up to its number.
//! The flow sends the others again on a new connection, so the exchange survives a restart of the
//! agent. It also saves the endings among them in a file, which goes into the attempt's report.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, Read as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::{CallChange, RecordCalls};
use quorate_model::{CALL_RESULT_BYTES_MAX, CALLS_MAX, Call, CallEnd, CallSpec, Dispatch, TaskEnd};
use quorate_runtime::protocol::job::JobVerdict;
use quorate_runtime::protocol::journal::StepRequest;
use quorate_runtime::protocol::mask::Masks;
use quorate_runtime::protocol::project::Project;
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

/// The variable that names the file of endings. It also says that the cluster has steps.
const ENDINGS_VARIABLE: &str = "QUORATE_ENDINGS";
const ENDINGS_FILE: &str = "endings";

/// How much of that file is read, and how much of its results fits in a report.
const ENDINGS_BYTES_MAX: u64 = 64 << 20;
const REPORTED_BYTES_MAX: usize = 2 << 20;

/// The length to which the arguments of a call are cut, after their secrets are masked.
const ARGUMENTS_BYTES_MAX: usize = 120;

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
    Step(StepRequest),
}

/// Returns the variables that make a flow record its calls.
pub(super) fn variables(project: &Project, workspace: &Workspace) -> BTreeMap<String, String> {
    let all = [
        (*project.has_journal, VARIABLE, SOCKET_FILE),
        (*project.has_steps, ENDINGS_VARIABLE, ENDINGS_FILE),
    ];
    let path = |file| workspace.directory().join(file).to_string_lossy().into_owned();
    all.into_iter().filter(|it| it.0).map(|(_, name, file)| (name.to_owned(), path(file))).collect()
}

/// Returns the endings that a flow has saved since the cluster last confirmed all of them.
pub(super) fn unreported(workspace: &Workspace, masks: &Masks) -> Vec<(u32, CallEnd)> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let path = workspace.directory().join(ENDINGS_FILE);
    let Ok(file) = rustix::fs::open(path, flags, Mode::empty()) else { return Vec::new() };
    let lines = io::BufReader::new(File::from(file).take(ENDINGS_BYTES_MAX)).lines();
    let endings = lines.map_while(Result::ok).filter_map(|line| serde_json::from_str(&line).ok());
    let mut bytes = 0;
    let bounded = |(at, mut end): (u32, CallEnd)| {
        mask_end(&mut end, masks);
        bytes += end.error.iter().chain(&end.result).map(String::len).sum::<usize>();
        if bytes > REPORTED_BYTES_MAX {
            (end.result, end.error) = (None, end.error.map(|_| String::new()));
        }
        (at, end)
    };
    endings.take(CALLS_MAX).map(bounded).collect()
}

fn mask_end(end: &mut CallEnd, masks: &Masks) {
    end.error = end.error.as_deref().map(|text| masks.text(text));
    end.result.take_if(|result| masks.is_in_text(result));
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
        // A flow of an earlier release saves no endings.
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
    step: Option<StepRequest>,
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
                Request::Step(StepRequest { position, task: Some(task) })
                    if self.masks.is_in_text(&task) =>
                {
                    let error =
                        "the step's keys contain a secret; pass it as expr(\"secrets.NAME\")";
                    let end = CallEnd::of_step(TaskEnd::Failed, None, Some(error.to_owned()));
                    batch.changes.push(CallChange::End(position, end));
                    batch.step = Some(StepRequest { position, task: None });
                }
                Request::Step(step) => batch.step = Some(step),
            }
            let is_complete = batch.bytes >= BATCH_BYTES
                || batch.step.is_some()
                || reader.buffer().is_empty()
                    && (batch.is_awaited() || timeout(LINGER, reader.fill_buf()).await.is_err());
            if is_complete {
                return Some(());
            }
        }
    }

    /// Returns whether the flow may continue, and the calls that it has requested.
    async fn commit(&self, Batch { mut changes, read_from, step, .. }: Batch) -> (bool, Vec<Call>) {
        let ask = |changes, wanted| {
            self.leader.journal(RecordCalls { dispatch: self.dispatch, changes }, wanted)
        };
        let answer = ask(changes.clone(), (read_from, step)).await;
        changes.retain(|change| !matches!(change, CallChange::Begin(..)));
        if answer.verdict == JobVerdict::Stopping && !changes.is_empty() {
            ask(changes, (None, None)).await;
        }
        (answer.verdict == JobVerdict::Accepted, answer.calls)
    }

    fn masked(&self, mut change: CallChange) -> CallChange {
        let mask = |text: &mut String| *text = self.masks.text(text);
        match &mut change {
            CallChange::Begin(_, CallSpec { arguments, .. }) => {
                mask(arguments);
                if arguments.len() > ARGUMENTS_BYTES_MAX {
                    arguments
                        .replace_range(arguments.floor_char_boundary(ARGUMENTS_BYTES_MAX).., "...");
                }
            }
            CallChange::End(_, end) => mask_end(end, &self.masks),
            CallChange::Diverge(text) => mask(text),
            CallChange::Handle(_) | CallChange::Suspend(_) => {}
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
