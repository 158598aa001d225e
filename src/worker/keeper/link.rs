//! The agent's end of its keeper.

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

use super::super::sys;
use super::SOCKET;
use super::peer::is_passing;
use super::wire::{MESSAGE_BYTES_MAX, Note, Order, decode, encode};

/// How to start a keeper.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// The executable.
    pub(crate) path: PathBuf,
    /// Its arguments; directory and containment are told by `--dir` and `--containment` after
    /// them.
    pub(crate) arguments: Vec<OsString>,
    /// How it is to hold the processes of a task together, if that can be had.
    pub(crate) containment: Containment,
    /// Whether what it holds goes on when the lease ends.
    pub(crate) is_lasting: bool,
    /// Connects to the keeper of a directory instead of starting a process. Only the simulation
    /// sets this.
    pub connector: Option<fn(&Path) -> io::Result<OwnedFd>>,
}

impl Default for Program {
    /// This very executable, also after its file was replaced, and the strongest containment.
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

/// A keeper, as long as this agent is connected to it. When this is dropped it goes on: until the
/// lease is over, or a lasting one until somebody has heard how its tasks ended.
#[derive(Debug)]
pub(crate) struct Keeper {
    /// No stream: it keeps the bounds of messages, and is read and written by [`sys`] only.
    socket: Arc<UnixStream>,
    buffer: Vec<u8>,
}

/// Whether nobody listens, rather than that somebody cannot be reached for the moment.
fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// What a keeper said, and the descriptors that came along.
pub(crate) type Said = (Note, Vec<OwnedFd>);

impl Keeper {
    /// Connects to the one that an earlier agent left in `dir`, or starts one there. It can be
    /// used once it says [`Note::Ready`].
    pub(crate) fn find_or_start(program: &Program, dir: &Path) -> io::Result<Self> {
        if let Some(connect) = program.connector {
            return Self::over(connect(dir)?);
        }
        match sys::connect(dir, SOCKET) {
            Ok(socket) => {
                tracing::info!("found the keeper of a previous worker process");
                Self::over(socket)
            }
            Err(error) if is_absence(&error) => Self::start(program, dir),
            Err(error) => Err(error),
        }
    }

    /// Starts one.
    pub(crate) fn start(program: &Program, dir: &Path) -> io::Result<Self> {
        let (ours, theirs) = sys::message_pair()?;
        let mut command = Command::new(&program.path);
        command.arg0("quorate").args(&program.arguments);
        command.arg("--containment").arg(program.containment.text()).arg("--dir").arg(dir);
        if program.is_lasting {
            command.arg("--lasting");
        }
        command.stdin(theirs).stdout(Stdio::null());
        let mut child = command.spawn()?;
        tracing::debug!(pid = child.id(), "started a keeper");
        // It may outlive this process; if not, somebody has to reap it, and nobody waits for that.
        if let Err(error) = thread::Builder::new().spawn(move || child.wait()) {
            tracing::warn!(%error, "cannot wait for the keeper; it will leave a zombie process");
        }
        Self::over(ours)
    }

    fn over(socket: OwnedFd) -> io::Result<Self> {
        let socket = Arc::new(UnixStream::from_std(StdUnixStream::from(socket))?);
        Ok(Self { socket, buffer: vec![0; MESSAGE_BYTES_MAX] })
    }

    /// A line to it for orders that must not wait.
    pub(crate) fn line(&self) -> Line {
        Line(vec![Arc::downgrade(&self.socket)])
    }

    /// Gives an order, and descriptors with it.
    ///
    /// # Errors
    ///
    /// If the order is too large, or the keeper is gone.
    pub(crate) async fn send(&self, order: &Order, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let message = encode(order)?;
        // Nearly always there is room, and no need to ask for readiness first.
        match sys::send(self.socket.as_fd(), &message, fds) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return sent,
        }
        let again = || sys::send(self.socket.as_fd(), &message, fds);
        self.socket.async_io(Interest::WRITABLE, again).await
    }

    /// What it says next; `None` when it is gone. May be dropped and called again.
    ///
    /// # Errors
    ///
    /// If what it says makes no sense, or cannot be received.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Said>> {
        let Self { socket, buffer, .. } = self;
        let receive = || loop {
            match sys::receive(socket.as_fd(), &mut *buffer) {
                // Should it be gone, what it said last is still there to be heard.
                Err(error) if is_passing(&error) => {}
                received => break received,
            }
        };
        match socket.async_io(Interest::READABLE, receive).await? {
            (0, _) => Ok(None),
            (size, fds) => Ok(Some((decode(&self.buffer[..size])?, fds))),
        }
    }

    /// Kills it, and with it what it holds. It must be one that an earlier agent had started.
    pub(super) fn kill(&self) -> io::Result<()> {
        let pid = self.socket.peer_cred()?.pid().and_then(|pid| u32::try_from(pid).ok());
        let pid = pid.filter(|pid| *pid > 1 && *pid != std::process::id());
        let pid = pid.ok_or_else(|| io::Error::other("the keeper's process id is unknown"))?;
        sys::signal_process(pid, libc::SIGKILL).map(drop)
    }

    /// Has it kill everything and end, and returns when it has.
    pub(crate) async fn end(mut self) {
        if let Err(error) = self.send(&Order::End, &[]).await {
            tracing::debug!(%error, "the keeper exited before the shutdown request");
        }
        while let Ok(Some(_)) = self.next().await {}
    }
}

/// Gives orders to keepers from any thread, without waiting.
#[derive(Clone, Debug, Default)]
pub(crate) struct Line(Vec<Weak<UnixStream>>);

impl Line {
    /// A line to all that both lead to.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Gives an order now, or not at all, to each that this agent is still connected to.
    ///
    /// # Errors
    ///
    /// If one of them is gone, or has been stopped and takes nothing more.
    pub(crate) fn send(&self, order: &Order) -> io::Result<()> {
        let message = encode(order)?;
        let connected = self.0.iter().filter_map(Weak::upgrade);
        let sent = connected.map(|socket| sys::send(socket.as_fd(), &message, &[]));
        sent.fold(Ok(()), io::Result::and)
    }
}
