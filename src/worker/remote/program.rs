//! Programs that the keeper runs on an engine's behalf.
//!
//! A program has the attempt's environment, setup, user, limits and isolation, and dies with the
//! lease. Anything that a workflow's author can influence must run this way.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_raft::platform;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::{JobContext, Stream};
use crate::keeper::{Cause, Key, Status, Termination};

/// How much of the end of stderr is kept.
const STDERR_BYTES: usize = 8 * 1024;

/// The size of one read from a pipe.
const READ_BYTES: usize = 16 * 1024;

/// How long to keep reading the pipes after a program has exited. Only a process that escaped the
/// keeper can still hold them open.
const DRAIN_MAX: Duration = Duration::from_millis(250);

/// The pause before another start, while the keeper or the machine cannot start programs.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// A program to run. It may contain secrets, so it does not implement `Debug`.
#[derive(Clone, Default)]
pub(crate) struct Program {
    argv: Vec<String>,
    env: BTreeMap<String, String>,
    stdin: Vec<u8>,
    keeps_stdin_open: bool,
    stdout_bytes_max: Option<usize>,
    captures_stderr: bool,
    timeout: Option<Duration>,
}

impl Program {
    /// Creates a program whose output goes to the task log. The first word is found on `PATH`.
    pub(crate) fn new(argv: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { argv: argv.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// Adds or replaces a variable. Unlike a workflow, an engine may set `QUORATE_*` variables,
    /// except for `QUORATE_OUTPUT`.
    pub(crate) fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.env.insert(name.into(), value.into());
        self
    }

    /// Sets the bytes that the program reads from stdin.
    pub(crate) fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.stdin = bytes.into();
        self
    }

    /// Keeps stdin open until the [`Running`] is dropped, or the agent exits.
    pub(crate) fn keep_stdin_open(mut self) -> Self {
        self.keeps_stdin_open = true;
        self
    }

    /// Returns the first `bytes_max` bytes of stdout instead of logging it.
    pub(crate) fn capture_stdout(mut self, bytes_max: usize) -> Self {
        self.stdout_bytes_max = Some(bytes_max);
        self
    }

    /// Keeps stderr out of the log.
    pub(crate) fn capture_stderr(mut self) -> Self {
        self.captures_stderr = true;
        self
    }

    /// Stops the program after this time. A worker runs a limited number of programs with a
    /// timeout at once, and the wait for a turn does not count.
    pub(crate) fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

/// A program that has exited, together with all of its processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ran {
    /// How it ended.
    pub(crate) exit: ProgramExit,
    /// The captured stdout, which is not masked.
    pub(crate) stdout: Vec<u8>,
    /// Whether stdout exceeded its limit.
    pub(crate) is_truncated: bool,
    /// The end of stderr, masked.
    pub(crate) stderr: String,
}

/// How a program ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProgramExit {
    /// It exited with this code.
    Code(i32),
    /// It was killed by this signal, which the worker did not send.
    Signal(i32),
    /// [`Running::stop`] stopped it.
    Stopped,
    /// It exceeded its timeout.
    TimedOut,
    /// It was killed because the lease was ending, or the keeper died.
    Lost,
}

/// A request from a job to the agent, which owns the connection to the keeper.
pub(crate) enum ProgramOrder {
    Start(Box<Launch>),
    Stop(Key, Duration),
}

/// A request to start a program.
pub(crate) struct Launch {
    pub(crate) context: Arc<JobContext>,
    pub(crate) argv: Vec<String>,
    pub(crate) env: BTreeMap<String, String>,
    /// Receives the started program, or the reason why it cannot start. Dropping it means "later".
    pub(crate) started: oneshot::Sender<Result<Started, String>>,
    /// The read end of stdin, if the program has one.
    pub(crate) stdin: Option<OwnedFd>,
}

/// A program that was sent to the keeper.
pub(crate) struct Started {
    pub(crate) key: Key,
    /// The read ends of stdout and stderr.
    pub(crate) pipes: [pipe::Receiver; 2],
    pub(crate) ended: oneshot::Receiver<Termination>,
}

/// The result of a program, or why it never started.
type Outcome = Result<Ran, String>;

/// A started program. Dropping it stops the program.
pub(crate) struct Running {
    stops: mpsc::UnboundedSender<Duration>,
    stdin: Option<Arc<Mutex<Option<pipe::Sender>>>>,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Running {
    /// Waits until the program has exited. Cancel-safe and repeatable. A program that the keeper
    /// could not execute has the code 127.
    pub(crate) async fn wait(&mut self) -> Ran {
        self.outcome().await.unwrap_or_else(|reason| Ran::empty(ProgramExit::Code(127), reason))
    }

    async fn outcome(&mut self) -> Outcome {
        let outcome = self.outcome.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        outcome.unwrap_or_else(|| Ok(Ran::empty(ProgramExit::Lost, String::new())))
    }

    /// Sends SIGTERM, and SIGKILL after `grace`.
    pub(crate) fn stop(&self, grace: Duration) {
        // The program may have exited.
        let _ = self.stops.send(grace);
    }

    /// Writes to stdin, after the bytes of [`Program::stdin`].
    ///
    /// # Errors
    ///
    /// If stdin is closed.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut stdin = self.stdin.as_ref().ok_or(io::ErrorKind::BrokenPipe)?.lock().await;
        stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(bytes).await
    }
}

impl Ran {
    fn empty(exit: ProgramExit, stderr: String) -> Self {
        Self { exit, stdout: Vec::new(), is_truncated: false, stderr }
    }
}

impl JobContext {
    /// Runs a program to its end. Dropping the call stops the program.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the program never started.
    pub(crate) async fn run(&self, program: Program) -> Result<Ran, String> {
        self.start(program).await?.outcome().await
    }

    /// Starts a program.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the program cannot start.
    pub(crate) async fn start(&self, program: Program) -> Result<Running, String> {
        let context = self.shared();
        let (stops, stop_requests) = mpsc::unbounded_channel();
        self.note_program(stops.downgrade());
        let (finished, outcome) = watch::channel(None);
        let stdin = Arc::new(Mutex::new(None));
        let input = Arc::clone(&stdin).lock_owned().await;
        let stdin = program.keeps_stdin_open.then_some(stdin);
        let (began, beginning) = oneshot::channel();
        // Its own task supervises the program, so that a dropped call leaves no process unwatched.
        let supervisor = Supervisor { context, program, stop_requests, began: Some(began) };
        platform::spawn(self.programs.track_future(async move {
            finished.send_replace(Some(supervisor.run(input).await));
        }));
        let mut running = Running { stops, stdin, outcome };
        match beginning.await {
            Ok(()) => Ok(running),
            Err(_) => running.outcome().await.map(|_| running),
        }
    }
}

/// Exclusive access to the write end of stdin.
type Input = tokio::sync::OwnedMutexGuard<Option<pipe::Sender>>;

/// Starts one program, copies its output and stops it on request.
struct Supervisor {
    context: Arc<JobContext>,
    program: Program,
    /// Closed when the [`Running`] is dropped.
    stop_requests: mpsc::UnboundedReceiver<Duration>,
    began: Option<oneshot::Sender<()>>,
}

impl Supervisor {
    async fn run(mut self, mut input: Input) -> Outcome {
        let stopped = || Ok(Ran::empty(ProgramExit::Stopped, String::new()));
        let turns = Arc::clone(&self.context.services.turns);
        let _turn = tokio::select! {
            biased;
            _ = self.stop_requests.recv() => return stopped(),
            turn = turns.acquire(), if self.program.timeout.is_some() => turn.ok(),
            () = async {}, if self.program.timeout.is_none() => None,
        };
        loop {
            if let Some(started) = self.launch(&mut input).await? {
                self.began.take().map(|began| began.send(()));
                match self.watch(started, input).await {
                    Ok(outcome) => return outcome,
                    Err(unused) => input = unused,
                }
            }
            tokio::select! {
                biased;
                _ = self.stop_requests.recv() => return stopped(),
                () = sleep(RESTART_PAUSE) => {}
            }
        }
    }

    /// Asks the agent to start the program. Returns `None` if that is not possible for now.
    async fn launch(&self, input: &mut Input) -> Result<Option<Started>, String> {
        let Program { argv, env, stdin, keeps_stdin_open, .. } = &self.program;
        let mut reader = None;
        if *keeps_stdin_open || !stdin.is_empty() {
            let Ok((read, write)) = io::pipe() else { return Ok(None) };
            let Ok(write) = pipe::Sender::from_owned_fd(write.into()) else { return Ok(None) };
            (reader, **input) = (Some(read.into()), Some(write));
        }
        let (started, answer) = oneshot::channel();
        let (context, argv, env) = (Arc::clone(&self.context), argv.clone(), env.clone());
        self.order(ProgramOrder::Start(Box::new(Launch {
            context,
            argv,
            env,
            started,
            stdin: reader,
        })));
        answer.await.ok().transpose()
    }

    fn order(&self, order: ProgramOrder) {
        // The agent may have exited.
        let _ = self.context.services.orders.send(order);
    }

    /// Supervises a program until it ends. Gives back `input` if the keeper did not start it.
    async fn watch(&mut self, started: Started, input: Input) -> Result<Outcome, Input> {
        let Started { key, pipes: [stdout, stderr], ended } = started;
        let (context, program) = (Arc::clone(&self.context), self.program.clone());
        let lock = Arc::downgrade(Input::mutex(&input));
        let mut output = Output::default();
        let (termination, is_late) = {
            let Output { captured, is_truncated, tail } = &mut output;
            let mut copy = pin!(async {
                let out = read(&stdout, |bytes| match program.stdout_bytes_max {
                    Some(most) => *is_truncated |= keep_start(captured, bytes, most),
                    None => context.log(Stream::Stdout, bytes),
                });
                let err = read(&stderr, |bytes| {
                    keep_end(tail, bytes);
                    if !program.captures_stderr {
                        context.log(Stream::Stderr, bytes);
                    }
                });
                tokio::join!(out, err);
            });
            let mut is_copied = false;
            let mut end = pin!(self.await_end(key, ended));
            let mut feed = pin!(feed(input, &program.stdin));
            let end = loop {
                tokio::select! {
                    end = &mut end => break end,
                    () = &mut copy, if !is_copied => is_copied = true,
                    () = &mut feed => {}
                }
            };
            if !is_copied {
                let _ = timeout(DRAIN_MAX, copy).await;
            }
            end
        };
        context.end_lines(program.stdout_bytes_max.is_none(), !program.captures_stderr);
        let exit = match termination {
            Termination::Exited(exit) => match (exit.cause, exit.status) {
                (Cause::Itself, Status::Code(code)) => ProgramExit::Code(code),
                (Cause::Itself, Status::Signal(signal)) => ProgramExit::Signal(signal),
                (Cause::Stopped, _) if is_late => ProgramExit::TimedOut,
                (Cause::Stopped, _) => ProgramExit::Stopped,
                (Cause::LeaseOver, _) => ProgramExit::Lost,
            },
            Termination::Refused(reason) => {
                return Ok(Err(context.mask(&format!("cannot start the program: {reason}"))));
            }
            Termination::NotBegun => {
                return Err(lock.upgrade().unwrap_or_default().lock_owned().await);
            }
            Termination::KeeperLost => ProgramExit::Lost,
        };
        Ok(Ok(output.into_ran(exit, &context)))
    }

    /// Passes on stop requests until the program ends. Also returns whether it timed out.
    async fn await_end(
        &mut self,
        key: Key,
        mut ended: oneshot::Receiver<Termination>,
    ) -> (Termination, bool) {
        let kill_after = self.context.services.kill_after;
        let mut limit = pin!(sleep(self.program.timeout.unwrap_or_default()));
        let (mut is_timed, mut is_late, mut is_owned) =
            (self.program.timeout.is_some(), false, true);
        loop {
            let grace = tokio::select! {
                biased;
                end = &mut ended => return (end.unwrap_or(Termination::KeeperLost), is_late),
                grace = self.stop_requests.recv(), if is_owned => {
                    is_owned = grace.is_some();
                    grace.unwrap_or(kill_after)
                }
                () = &mut limit, if is_timed => {
                    is_late = true;
                    kill_after
                }
            };
            is_timed = false;
            self.order(ProgramOrder::Stop(key, grace));
        }
    }
}

/// The part of a program's output that its caller gets.
#[derive(Default)]
struct Output {
    captured: Vec<u8>,
    is_truncated: bool,
    tail: Vec<u8>,
}

impl Output {
    fn into_ran(self, exit: ProgramExit, context: &JobContext) -> Ran {
        // Mask before the last cut, so that the cut cannot leave half a secret.
        let text = context.mask(&String::from_utf8_lossy(&self.tail));
        let from = text.ceil_char_boundary(text.len().saturating_sub(STDERR_BYTES));
        let Self { captured: stdout, is_truncated, .. } = self;
        Ran { exit, stdout, is_truncated, stderr: text[from..].to_owned() }
    }
}

/// Appends up to the limit, and returns whether anything was left out.
fn keep_start(kept: &mut Vec<u8>, bytes: &[u8], bytes_max: usize) -> bool {
    let room = bytes_max.saturating_sub(kept.len());
    kept.extend_from_slice(&bytes[..room.min(bytes.len())]);
    bytes.len() > room
}

/// Appends, and drops old bytes once there are many more than [`STDERR_BYTES`].
fn keep_end(kept: &mut Vec<u8>, bytes: &[u8]) {
    kept.extend_from_slice(bytes);
    if kept.len() > 8 * STDERR_BYTES {
        kept.drain(..kept.len() - 4 * STDERR_BYTES);
    }
}

/// Writes the first bytes of stdin and releases it, which closes it unless a [`Running`] shares it.
async fn feed(mut input: Input, bytes: &[u8]) {
    if let Some(stdin) = input.as_mut() {
        // A program need not read its input.
        let _ = stdin.write_all(bytes).await;
    }
    drop(input);
    pending().await
}

/// Reads a pipe to its end. A waiting program holds no buffer.
async fn read(pipe: &pipe::Receiver, mut take: impl FnMut(&[u8])) {
    while pipe.readable().await.is_ok() {
        {
            let mut buffer = [0; READ_BYTES];
            match pipe.try_read(&mut buffer) {
                Ok(0) => return,
                Ok(size) => take(&buffer[..size]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
        // A program that never pauses must not starve the other attempts.
        tokio::task::coop::consume_budget().await;
    }
}
