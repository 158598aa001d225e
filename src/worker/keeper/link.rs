//! The agent's side of the connection to a keeper.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Weak};
use std::thread;

use tokio::io::Interest;
use tokio::net::UnixStream;

use quorate_model::Containment;

use super::super::{file_limit, sys};
use super::SOCKET;
use super::peer::is_retryable;
use super::wire::{KeeperEvent, KeeperRequest, MESSAGE_BYTES_MAX, decode, encode};

/// How to start a keeper.
#[derive(Clone, Debug)]
pub struct Program {
    /// The executable.
    pub(crate) path: PathBuf,
    /// Its arguments. `--dir` and `--containment` are appended.
    pub(crate) arguments: Vec<OsString>,
    /// The preferred containment mode.
    pub containment: Containment,
    /// Whether its tasks continue after the lease expires.
    pub(crate) is_lasting: bool,
    /// Connects to the keeper of a directory instead of starting a process. Only the simulation
    /// sets this.
    pub connector: Option<fn(&Path) -> io::Result<OwnedFd>>,
}

impl Default for Program {
    /// The running executable, even if its file was replaced, with the strongest containment.
    fn default() -> Self {
        Self {
            path: "/proc/self/exe".into(),
            arguments: vec!["keeper".into()],
            containment: Containment::Pidns,
            is_lasting: false,
            connector: None,
        }
    }
}

/// A connection to a keeper. Dropping it leaves the keeper running until the lease expires. A
/// lasting keeper runs until an agent has received the exits of its tasks.
#[derive(Debug)]
pub(crate) struct Keeper {
    /// Despite its type, this socket preserves message boundaries. Use it only through [`sys`].
    socket: Arc<UnixStream>,
    buffer: Vec<u8>,
    /// An earlier agent started it, perhaps with other settings.
    pub(super) is_inherited: bool,
}

/// Returns whether no keeper is listening, as opposed to a temporary failure to connect.
fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// An event from a keeper and its attached descriptors.
pub(crate) type Received = (KeeperEvent, Vec<OwnedFd>);

impl Keeper {
    /// Connects to the keeper that an earlier agent left in `dir`, or starts a new one. The keeper
    /// is usable once it sends [`KeeperEvent::Ready`].
    pub(crate) fn find_or_start(program: &Program, dir: &Path) -> io::Result<Self> {
        if let Some(connect) = program.connector {
            return Self::over(connect(dir)?);
        }
        match sys::connect(dir, SOCKET) {
            Ok(socket) => {
                tracing::info!("found the keeper of a previous worker process");
                Ok(Self { is_inherited: true, ..Self::over(socket)? })
            }
            Err(error) if is_absence(&error) => Self::start(program, dir),
            Err(error) => Err(error),
        }
    }

    /// Starts a keeper process.
    pub(crate) fn start(program: &Program, dir: &Path) -> io::Result<Self> {
        let (ours, theirs) = sys::message_pair()?;
        let mut command = Command::new(&program.path);
        command.arg0("quorate").args(&program.arguments);
        command.arg("--containment").arg(program.containment.text()).arg("--dir").arg(dir);
        if program.is_lasting {
            command.arg("--lasting");
        }
        if quorate_runtime::logging::is_json() {
            command.args(["--log-format", "json"]);
        }
        if let Some(limit) = file_limit::original() {
            command.arg("--file-limit").arg(limit.to_string());
        }
        command.stdin(theirs).stdout(Stdio::null());
        let mut child = command.spawn()?;
        tracing::debug!(pid = child.id(), "started a keeper");
        // The keeper may outlive this process. If it exits first, a detached thread reaps it.
        if let Err(error) = thread::Builder::new().spawn(move || child.wait()) {
            tracing::warn!(%error, "cannot wait for the keeper; it will leave a zombie process");
        }
        Self::over(ours)
    }

    fn over(socket: OwnedFd) -> io::Result<Self> {
        let socket = Arc::new(UnixStream::from_std(StdUnixStream::from(socket))?);
        Ok(Self { socket, buffer: vec![0; MESSAGE_BYTES_MAX], is_inherited: false })
    }

    /// Returns a sender for requests that must not wait.
    pub(crate) fn sender(&self) -> KeeperSender {
        KeeperSender(vec![Arc::downgrade(&self.socket)])
    }

    /// Sends a request with attached descriptors.
    ///
    /// # Errors
    ///
    /// If the request is too large, or the keeper is gone.
    pub(crate) async fn send(
        &self,
        request: &KeeperRequest,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let message = encode(request)?;
        // The socket buffer nearly always has space, so try before waiting for readiness.
        match sys::send(self.socket.as_fd(), &message, fds) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return sent,
        }
        let again = || sys::send(self.socket.as_fd(), &message, fds);
        self.socket.async_io(Interest::WRITABLE, again).await
    }

    /// Receives the next event, or `None` if the keeper is gone. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// If the event cannot be received or decoded.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Received>> {
        let Self { socket, buffer, .. } = self;
        let receive = || loop {
            match sys::receive(socket.as_fd(), &mut *buffer) {
                // The last events of a dead keeper can still be read.
                Err(error) if is_retryable(&error) => {}
                received => break received,
            }
        };
        match socket.async_io(Interest::READABLE, receive).await? {
            (0, _) => Ok(None),
            (size, fds) => Ok(Some((decode(&self.buffer[..size])?, fds))),
        }
    }

    /// Kills the keeper and its tasks. The keeper must have been started by an earlier agent.
    pub(super) fn kill(&self) -> io::Result<()> {
        let pid = self.socket.peer_cred()?.pid().and_then(|pid| u32::try_from(pid).ok());
        let pid = pid.filter(|pid| *pid > 1 && *pid != std::process::id());
        let pid = pid.ok_or_else(|| io::Error::other("the keeper's process id is unknown"))?;
        sys::signal_process(pid, libc::SIGKILL).map(drop)
    }

    /// Asks the keeper to kill all tasks and exit, and waits until it has.
    pub(crate) async fn end(mut self) {
        if let Err(error) = self.send(&KeeperRequest::End, &[]).await {
            tracing::debug!(%error, "the keeper exited before the shutdown request");
        }
        while let Ok(Some(_)) = self.next().await {}
    }
}

/// Sends requests to keepers from any thread, without blocking.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeeperSender(Vec<Weak<UnixStream>>);

impl KeeperSender {
    /// Combines two senders.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Sends a request to each connected keeper, without waiting or retrying.
    ///
    /// # Errors
    ///
    /// If a keeper is gone, or is stopped and its socket buffer is full.
    pub(crate) fn send(&self, request: &KeeperRequest) -> io::Result<()> {
        let message = encode(request)?;
        let connected = self.0.iter().filter_map(Weak::upgrade);
        let sent = connected.map(|socket| sys::send(socket.as_fd(), &message, &[]));
        sent.fold(Ok(()), io::Result::and)
    }
}
