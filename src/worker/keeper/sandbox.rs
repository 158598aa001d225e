//! A sandbox: the process that is the ancestor and reaper of all processes of a task.
//!
//! A sandbox is forked from the keeper and runs one task at a time. It reports a task's exit once
//! all of the task's processes are gone. Processes that outlive the main process get a grace period
//! to finish, and are then killed. The task counts as running until then, so a stop request or the
//! end of the lease cuts that period short.
//!
//! In a PID namespace the sandbox is PID 1: no process can escape it, and the kernel kills the rest
//! when it dies. Otherwise the sandbox is a subreaper, which inherits orphans and kills them. If
//! the sandbox itself dies, the keeper inherits them.
//!
//! A sandbox also kills its task when the keeper's kill timer fires, because a stalled disk can
//! delay the keeper's death. It must therefore never log or touch a disk while its task runs.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus, Stdio};

use quorate_model::format::Since;
use quorate_model::{Containment, DurationMs, Usage};
use serde::{Deserialize, Serialize};

use super::super::sys::{self, Children, Poll, Reaped, SharedDeadline};
use super::drain;
use super::isolation::Isolator;
use super::limits::{self, Membership};
use super::peer::is_retryable;
use super::wire::{
    Invocation, MESSAGE_BYTES_MAX, Status, TaskSettings, decode, encode, is_shortage,
};
use crate::priority::{Starter, TaskSession};
use crate::sys::BootNs;

/// How many killed processes are reported by name.
pub(super) const NAMES_MAX: usize = 5;

/// A message from the keeper to a sandbox.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToSandbox {
    /// Start a task in an idle sandbox. The write ends of its stdout and stderr are attached,
    /// and then its stdin, if it has one.
    Start {
        program: Invocation,
        /// The cgroups that enforce its limits.
        cgroups: Vec<Membership>,
        /// How long the task's other processes may outlive its main process.
        leftover_grace: DurationMs,
        /// These come last, because their encoding varies in length.
        settings: Box<TaskSettings>,
    },
    /// Send SIGTERM to every process of the task.
    Stop,
}

/// A message from a sandbox to the keeper.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromSandbox {
    /// Setup is complete. This is the first message, and is sent once.
    Open {
        /// The error of a non-essential setup step, if one failed.
        flaw: Option<String>,
    },
    /// The task could not be started.
    Failed {
        /// Human-readable reason.
        reason: String,
        /// Whether the cause is a resource shortage that would affect any task.
        is_shortage: bool,
    },
    /// The task has exited and all its processes are gone.
    Ended {
        /// The exit status of the main process.
        status: Status,
        /// Whether any process of the task was sent SIGTERM.
        was_stopped: bool,
        /// The leftover processes that were killed.
        killed: Killed,
        /// The task's resource usage. It comes last, because its encoding varies in length.
        usage: Usage,
    },
}

/// The state of the sandbox process.
struct Sandbox {
    socket: OwnedFd,
    /// Readable once a child has exited.
    children: File,
    containment: Containment,
    isolator: Isolator,
    deadline: SharedDeadline,
    session: TaskSession,
    /// Created for the first task, after which a sandbox keeps its namespaces and capabilities.
    starter: Option<Starter>,
    task: Option<Task>,
}

struct Task {
    pid: u32,
    started: BootNs,
    is_stopping: bool,
    /// Set once the main process has exited.
    left: Option<(Status, Usage)>,
    leftover_grace: DurationMs,
    /// When the remaining processes are killed. Set if the main process exits before a stop
    /// request. After such a request, the keeper enforces the deadline of the request.
    kill_at: Option<BootNs>,
    /// Whether the leftovers have had their [`FLUSH_TIME`].
    has_flushed: bool,
    killed: Killed,
}

/// The keeper has died or has closed this sandbox.
struct Disconnected;

/// Runs the sandbox until the keeper disconnects or is killed, then kills any remaining processes.
pub(super) fn live(
    socket: OwnedFd,
    containment: Containment,
    isolator: Isolator,
    deadline: SharedDeadline,
    flaw: Option<String>,
) -> io::Result<()> {
    let children = File::from(sys::child_fd()?);
    let (session, starter, task) = (TaskSession::lower(), None, None);
    let mut sandbox =
        Sandbox { socket, children, containment, isolator, deadline, session, starter, task };
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    let mut is_open = sandbox.send_or_queue(&FromSandbox::Open { flaw });
    while is_open.is_ok() {
        let wanted =
            [Poll::readable(sandbox.socket.as_fd()), Poll::readable(sandbox.children.as_fd())];
        let ready = sys::poll(&wanted, sandbox.timeout_ms());
        if deadline.has_passed() {
            break;
        }
        if ready[1] || sandbox.are_leftovers_due() {
            is_open = sandbox.reap();
        }
        if ready[0] && is_open.is_ok() {
            is_open = sandbox.read_requests(&mut buffer);
        }
        sandbox.session.retry();
    }
    sandbox.kill_all();
    Ok(())
}

impl Sandbox {
    fn read_requests(&mut self, buffer: &mut [u8]) -> Result<(), Disconnected> {
        let (size, pipes) = match sys::receive(self.socket.as_fd(), buffer) {
            Ok((0, _)) => return Err(Disconnected),
            Ok(received) => received,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) if is_retryable(&error) => return Ok(()),
            Err(_) => return Err(Disconnected),
        };
        match decode(&buffer[..size]) {
            Ok(ToSandbox::Start { program, settings, cgroups, leftover_grace }) => {
                match self.start(program, &settings, &cgroups, pipes, leftover_grace) {
                    Ok(task) => self.task = Some(task),
                    Err(error) => {
                        let (reason, is_shortage) = (error.to_string(), is_shortage(&error));
                        return self.send_or_queue(&FromSandbox::Failed { reason, is_shortage });
                    }
                }
            }
            Ok(ToSandbox::Stop) => {
                self.reap()?;
                if let Some(task) = &mut self.task {
                    task.is_stopping = true;
                    self.signal_all(libc::SIGTERM);
                }
            }
            Err(_) => return Err(Disconnected),
        }
        Ok(())
    }

    fn start(
        &mut self,
        program: Invocation,
        settings: &TaskSettings,
        cgroups: &[Membership],
        mut pipes: Vec<OwnedFd>,
        leftover_grace: DurationMs,
    ) -> io::Result<Task> {
        let Invocation { argv, env, directory } = program;
        let invalid = |what| io::Error::new(io::ErrorKind::InvalidInput, what);
        let stdin = pipes.split_off(pipes.len().min(2)).pop().map_or_else(Stdio::null, Stdio::from);
        let Ok([stdout, stderr]) = <[OwnedFd; 2]>::try_from(pipes) else {
            return Err(invalid("expected two pipe descriptors"));
        };
        let [program, arguments @ ..] = argv.as_slice() else {
            return Err(invalid("the command is empty"));
        };
        let mut command = Command::new(program);
        command.args(arguments).env_clear().envs(env).current_dir(directory);
        limits::join(&mut command, cgroups, self.containment)?;
        if let Some(confinement) = &settings.isolation {
            self.isolator
                .confine(confinement, &settings.view, &mut command, [&stdout, &stderr])
                .map_err(|error| with_context("cannot isolate it", error))?;
        } else {
            self.isolator.keep_ssh_working()?;
        }
        // Use a new process group, so that a script that signals its group does not hit the sandbox.
        // Only special settings use pre_exec, because it makes std use fork instead of posix_spawn.
        command.stdin(stdin).stdout(stdout).stderr(stderr).process_group(0);
        let starter = match &self.starter {
            Some(starter) => starter,
            None => self.starter.insert(Starter::new()?),
        };
        // Isolating the task may have waited for a disk.
        if self.deadline.has_passed() {
            return Err(io::Error::other("the lease has expired"));
        }
        let started = sys::boottime();
        let pid = match starter.spawn(command) {
            Ok(child) => child.id(),
            Err(error) if settings.isolation.as_ref().is_some_and(|it| it.user.is_some()) => {
                let context = "its `user` must be able to run its program, and to enter its working \
                directory and the parents of the worker's data directory";
                return Err(with_context(context, error));
            }
            Err(error) => return Err(error),
        };
        let (left, kill_at, killed) = (None, None, Killed::default());
        Ok(Task {
            pid,
            started,
            is_stopping: false,
            left,
            leftover_grace,
            kill_at,
            has_flushed: false,
            killed,
        })
    }

    /// Reaps all exited children, and kills the others if their grace period is over.
    fn reap(&mut self) -> Result<(), Disconnected> {
        drain(&mut self.children);
        loop {
            match sys::reap() {
                Children::Reaped(child) => self.note(child),
                Children::Alive if self.task.is_none() => self.kill_all(),
                Children::Alive if self.are_leftovers_due() => self.kill_leftovers(),
                Children::Alive => return Ok(()),
                Children::None => return self.settle(),
            }
        }
    }

    /// Returns the time until the next deadline of the task, or -1 if there is none.
    fn timeout_ms(&self) -> i32 {
        let of = |task: &Task| [task.kill_at, self.deadline.get(), self.session.due()];
        let deadlines = self.task.iter().flat_map(of);
        let Some(next) = deadlines.flatten().min() else { return -1 };
        i32::try_from(next.since(sys::boottime()).as_millis() + 1).unwrap_or(i32::MAX)
    }

    fn are_leftovers_due(&self) -> bool {
        self.task.as_ref().and_then(|task| task.kill_at).is_some_and(|at| at <= sys::boottime())
    }

    /// Kills the processes that outlived the grace period, and records them for the report.
    fn kill_leftovers(&mut self) {
        let Killed { mut names, has_job } = descendants();
        if let Some(task) = self.task.as_mut().filter(|task| has_job && !task.has_flushed)
            && kill_lone_sleeps()
        {
            (task.has_flushed, task.kill_at) = (true, Some(sys::boottime().after(FLUSH_TIME)));
            return;
        }
        self.kill_all();
        let Some(Task { left: Some((_, usage)), killed, .. }) = &mut self.task else {
            return;
        };
        // At least one process was alive, even if `/proc` did not show it.
        usage.killed_processes = Since(u32::try_from(names.len()).unwrap_or(u32::MAX).max(1));
        names.sort();
        names.dedup();
        names.truncate(NAMES_MAX);
        *killed = Killed { names, has_job };
    }

    fn note(&mut self, child: Reaped) {
        // A leftover process may reuse the pid of the main process.
        let is_main = |task: &&mut Task| task.pid == child.pid && task.left.is_none();
        let Some(task) = self.task.as_mut().filter(is_main) else { return };
        let status = ExitStatus::from_raw(child.status);
        let status = match (status.signal(), status.code()) {
            (Some(signal), _) => Status::Signal(signal),
            (None, code) => Status::Code(code.expect("a reaped process has a signal or a code")),
        };
        task.left = Some((status, usage(&child, task.started)));
        task.kill_at = (!task.is_stopping).then(|| sys::boottime().after(task.leftover_grace));
    }

    /// Reports the task's exit once no child remains.
    fn settle(&mut self) -> Result<(), Disconnected> {
        let Some(Task {
            left: Some((status, usage)),
            started,
            is_stopping: was_stopped,
            killed,
            ..
        }) = self.task.take()
        else {
            return Ok(());
        };
        let usage = Usage { wall: elapsed(started), ..usage };
        self.send_or_queue(&FromSandbox::Ended { status, was_stopped, killed, usage })
    }

    /// Kills all processes of the task and waits until they are gone.
    fn kill_all(&mut self) {
        loop {
            self.signal_all(libc::SIGKILL);
            match sys::wait_and_reap() {
                Some(child) => self.note(child),
                None => return,
            }
        }
    }

    /// Signals every process of the task.
    fn signal_all(&self, signal: i32) {
        match self.containment {
            Containment::Pidns => sys::signal_namespace(signal),
            Containment::Cgroup | Containment::Pgroup => {
                // This fails if the process is gone or belongs to another user.
                visit_below(std::process::id(), |pid| drop(sys::signal_process(pid, signal)));
            }
        }
    }

    fn send_or_queue(&self, event: &FromSandbox) -> Result<(), Disconnected> {
        let message = encode(event).expect("a sandbox message is small and serializable");
        // The keeper reads each message before it sends the next order, so the socket has space.
        sys::send(self.socket.as_fd(), &message, &[]).map_err(|_| Disconnected)
    }
}

/// Explains an error, unless it is a shortage, which must stay recognizable.
fn with_context(context: &str, error: io::Error) -> io::Error {
    if is_shortage(&error) { error } else { io::Error::other(format!("{context}: {error}")) }
}

/// Returns the resource usage of a task that started at `started`, from its reaped process.
pub(super) fn usage(child: &Reaped, started: BootNs) -> Usage {
    Usage {
        wall: elapsed(started),
        user_us: child.user_us,
        system_us: child.system_us,
        memory_kib_max: child.memory_kib_max,
        ..Usage::default()
    }
}

fn elapsed(started: BootNs) -> DurationMs {
    DurationMs(u64::try_from(sys::boottime().since(started).as_millis()).unwrap_or(u64::MAX))
}

/// The processes that outlived a task's script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Killed {
    /// The names of some of them.
    pub(super) names: Vec<String>,
    /// Whether one was a job. A daemon has left the script's session, and a `sleep`, such as
    /// remains of a loop that the script has killed, does no work.
    pub(super) has_job: bool,
}

/// How long a reader such as `>(tee log)` may take to end, once no `sleep` holds its pipe open.
const FLUSH_TIME: DurationMs = DurationMs(1_000);

/// Kills each `sleep` for which no process waits. Returns whether there was one.
fn kill_lone_sleeps() -> bool {
    let own = std::process::id();
    // The pids of another `/proc` would name other processes.
    let is_own = fs::read_link("/proc/self").is_ok_and(|it| it.as_os_str() == &*own.to_string());
    let mut orphans = if is_own { children(own) } else { Vec::new() };
    orphans.retain(|&pid| name_and_session(pid).is_some_and(|(name, _)| name == "sleep"));
    orphans.iter().for_each(|&pid| drop(sys::signal_process(pid, libc::SIGKILL)));
    !orphans.is_empty()
}

/// Describes the living descendants of this process.
fn descendants() -> Killed {
    let mut found = Killed::default();
    // If the sandbox could not mount its own `/proc`, it has another pid there than 1.
    let own = fs::read_link("/proc/self").ok().and_then(|own| own.to_str()?.parse().ok());
    if let Some((own, (_, own_session))) = own.and_then(|own| Some((own, name_and_session(own)?))) {
        visit_below(own, |pid| {
            if let Some((name, session)) = name_and_session(pid) {
                found.has_job |= session == own_session && name != "sleep";
                found.names.push(name);
            }
        });
    }
    found
}

/// Returns `None` if the process has exited.
fn name_and_session(pid: u32) -> Option<(String, u32)> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name is in parentheses and may contain any character. The state, the parent, the group
    // and the session follow it.
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    let session = fields.split(' ').nth(3)?.parse().ok()?;
    (!fields.starts_with('Z')).then(|| (name.replace(char::is_control, "?"), session))
}

/// Visits all descendants of a process. A process forked during the scan may be missed, so repeat
/// the call to be sure.
fn visit_below(pid: u32, mut visit: impl FnMut(u32)) {
    // Children before their parent, without recursion: a task decides how deep its tree is.
    let mut path = vec![(pid, children(pid).into_iter())];
    while let Some((parent, left)) = path.last_mut() {
        if let Some(child) = left.next() {
            path.push((child, children(child).into_iter()));
            continue;
        }
        if *parent != pid {
            visit(*parent);
        }
        path.pop();
    }
}

/// The children of a process, zombies included.
pub(super) fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let children =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let children = children.collect::<Vec<_>>().join(" ");
    children.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}
