//! Gives the server, the agent, the keepers and the sandboxes priority over tasks.
//!
//! A task always runs [`GAP`] nice levels below the process that starts it. Quorate first raises its
//! own priority by the same amount if it may, so that tasks keep their rank among other programs.
//!
//! Every step is optional: a system call filter or an old kernel must not keep tasks from running.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::process::{Child, Command};
use std::sync::Once;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use quorate_raft::platform;

use crate::sys;

/// A thread of Quorate weighs nine times as much as a thread of a task. With the widest gap, one
/// busy program on the same core would leave a task only 1% of it.
const GAP: i32 = 10;

const NICE_MIN: i32 = -20;
const NICE_MAX: i32 = 19;

/// The highest and the lowest level of best-effort I/O. The idle class could starve a task.
const OWN_IO_LEVEL: u8 = 0;
const TASK_IO_LEVEL: u8 = 7;

/// If the kernel groups processes by session, nice values count only within a session. This file
/// holds the nice value of the whole session.
const AUTOGROUP: &str = "/proc/self/autogroup";

/// Raises the priority of this process. Further calls do nothing.
pub(crate) fn raise() {
    static RAISED: Once = Once::new();
    if platform::simulated().is_some() {
        return;
    }
    RAISED.call_once(|| {
        let nice = (sys::nice() - GAP).max(NICE_MIN);
        // The second pass finds the threads that started during the first.
        for _ in 0..2 {
            let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
            for thread in threads.filter_map(|it| it.file_name().to_str()?.parse().ok()) {
                drop(sys::set_nice(thread, nice));
                sys::set_io_level(thread, OWN_IO_LEVEL);
            }
        }
        raise_session();
    });
}

/// Gives the session the raised priority of this process, unless it is the session of a terminal or
/// another program.
pub(crate) fn raise_session() {
    if sys::nice() < 0 && sys::leads_session() {
        drop(fs::write(AUTOGROUP, sys::nice().to_string()));
    }
}

/// Returns the nice value for the tasks of this thread.
pub(crate) fn task_nice() -> i32 {
    (sys::nice() + GAP).min(NICE_MAX)
}

/// Calls `spawn` on a new thread that has the priority of a task.
///
/// An ordinary user cannot take back a lower priority, so the calling thread must keep its own. A
/// `pre_exec` hook would replace `posix_spawn` with `fork`, which costs more than the thread.
pub(crate) fn as_task<T: Send>(spawn: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let lowered = thread::Builder::new().spawn_scoped(scope, || {
            lower_thread();
            spawn()
        })?;
        lowered.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn lower_thread() {
    drop(sys::set_nice(0, task_nice()));
    sys::set_io_level(0, TASK_IO_LEVEL);
}

/// Starts the tasks of a sandbox like [`as_task`], but without a new thread for each, which adds 5%
/// to the start of a shell.
#[derive(Debug)]
pub(crate) enum Starter {
    /// The calling thread may take back its priority, so it lowers that for each start.
    InPlace,
    /// One thread starts all tasks.
    Thread(Sender<Command>, Receiver<io::Result<Child>>),
}

impl Starter {
    /// Call this in the namespaces of the tasks and with their capabilities, which a thread inherits
    /// when it begins.
    pub(crate) fn new() -> io::Result<Self> {
        let own = sys::nice();
        if own > NICE_MIN && sys::set_nice(0, own - 1).is_ok() {
            return sys::set_nice(0, own).map(|()| Self::InPlace);
        }
        let ((commands, orders), (results, children)) =
            (mpsc::channel::<Command>(), mpsc::channel());
        thread::Builder::new().spawn(move || {
            lower_thread();
            for command in orders {
                // A task inherits the mask. Afterwards, its exit must wake the other thread.
                sys::block_child_signal(false);
                let child = { command }.spawn();
                sys::block_child_signal(true);
                drop(results.send(child));
            }
        })?;
        Ok(Self::Thread(commands, children))
    }

    /// Starts a command with the priority of a task, and closes the command's descriptors.
    pub(crate) fn spawn(&self, mut command: Command) -> io::Result<Child> {
        match self {
            Self::InPlace => {
                let own = sys::nice();
                lower_thread();
                let child = command.spawn();
                drop(sys::set_nice(0, own));
                sys::set_io_level(0, OWN_IO_LEVEL);
                child
            }
            Self::Thread(commands, children) => {
                // If the thread has ended, the next line reports that.
                drop(commands.send(command));
                children.recv().map_err(io::Error::other)?
            }
        }
    }
}

/// The settings that a sandbox shares with its tasks.
#[derive(Debug)]
pub(crate) struct TaskSession {
    /// Open until the session has its priority.
    autogroup: Option<File>,
}

impl TaskSession {
    /// Lowers the priority of this process's session, and makes the kernel kill its processes first
    /// when memory runs out.
    pub(crate) fn lower() -> Self {
        drop(fs::write("/proc/self/oom_score_adj", "1000"));
        let open = || File::options().write(true).open(AUTOGROUP).ok();
        let mut session = Self { autogroup: (task_nice() > 0).then(open).flatten() };
        session.retry();
        session
    }

    /// Sets the priority if that is still to do. The kernel accepts only ten changes per second
    /// from all ordinary users together.
    pub(crate) fn retry(&mut self) {
        let Some(file) = &mut self.autogroup else { return };
        let written = file.write(task_nice().min(GAP).to_string().as_bytes());
        if !written.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.autogroup = None;
        }
    }

    /// Returns the time for the next [`retry`](Self::retry). It varies, so that sandboxes that
    /// opened together do not collide again.
    pub(crate) fn due(&self) -> Option<sys::BootNs> {
        let now = self.autogroup.as_ref().map(|_| sys::boottime())?;
        Some(now.after(quorate_model::DurationMs(100 + now.0 / 1_000 % 900)))
    }
}
