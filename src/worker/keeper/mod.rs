//! The keeper: the supervisor process that starts tasks and ensures that none outlives its lease.
//!
//! The keeper is a child of the worker process (the *agent*) and can outlive it. It runs the same
//! binary in its own Unix session, with one thread, no tokio and little memory. Each task runs in a
//! [`sandbox`], a process that owns all of the task's processes.
//!
//! ```text
//!   agent ◄────── socket ──────► keeper ──┬──► sandbox ──► a task and its descendants
//!   (may die and restart)        kill     ├──► sandbox ──► ...
//!                                timer    └──► sandbox     (idle)
//! ```
//! - It starts a task only under a valid lease. If the lease is not renewed, it sends SIGTERM to
//!   all tasks and then kills them.
//! - If the keeper cannot do that because it is stopped, frozen or starved, a kernel timer kills it
//!   when the lease expires, and the sandboxes die with it. The timer is set before any task
//!   starts, so no Quorate code has to run. A keeper that waits for a disk cannot die, so each
//!   sandbox watches the same deadline.
//! - It reports that a task has exited only after all of the task's processes are gone. Processes
//!   that outlive the task's main process are killed after [`LEFTOVER_GRACE`].
//! - If the agent dies, the keeper continues until the lease expires. The next agent connects to
//!   its socket and receives the running tasks, the finished tasks and the lease. Meanwhile,
//!   [`collectors`] save the results of finished tasks to disk.
//! - A *lasting* keeper runs `on_master_loss: continue` tasks. It also starts them only under a
//!   valid lease, but does not kill them at expiry. It keeps their results until an agent asks.
//!   It also runs the tasks that have a [`grace`], and kills each when that has passed.
//! - It holds a lock in its directory until it exits. A new keeper waits for that lock and kills
//!   leftover processes before it reports ready, so its tasks never overlap with those of its
//!   predecessor.
//!
//! The keeper makes no scheduling decisions, knows nothing about the cluster and reads no task
//! output. It only holds the pipes open, so that a task can keep writing while no agent reads.

mod collectors;
mod containment;
#[cfg(test)]
mod fuzz;
mod grace;
mod interruption;
mod isolation;
mod keepers;
mod limits;
mod link;
mod peer;
mod respawner;
mod sandbox;
mod sandboxes;
mod survivors;
mod termination;
mod warm;
mod wire;

use std::fs::{File, TryLockError};
use std::io::{self, Read as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_model::format::Since;
use quorate_model::{Containment, DurationMs};

use super::sys::{self, Children, KillTimer, Poll};
use crate::sys::BootNs;
use collectors::Collectors;
use containment::SandboxSettings;
use grace::Graces;
use peer::{AgentConnection, Disconnected};
use sandboxes::{SandboxEvent, Sandboxes};

pub use collectors::Collect;
pub use isolation::{Abilities, Confinement, View};
pub(super) use isolation::{FileId, Hidden, SYSTEM_TEMPORARY};
pub use keepers::LASTING;
pub(crate) use keepers::{Keepers, Received};
pub use limits::LimitRequest;
pub(crate) use limits::{own_cpu_millis, own_memory_bytes};
#[cfg(test)]
pub(crate) use link::Keeper;
pub(crate) use link::KeeperSender;
pub use link::Program;
pub(crate) use survivors::boot_id;
pub(crate) use termination::Termination;
pub(crate) use wire::MARKER;
pub use wire::{
    Cause, Exit, Invocation, KeeperEvent, KeeperRequest, Key, LeaseGrant, MESSAGE_BYTES_MAX, Memo,
    Spawn, Status, TaskSettings, VERSION, decode, encode,
};

/// The lock file that a keeper holds until it exits.
pub const LOCK: &str = "keeper.lock";

/// The socket on which a keeper listens for agents.
pub(crate) const SOCKET: &str = "keeper.sock";

/// The directory under which all tasks run, next to the lock file.
pub(crate) const WORKSPACES: &str = "workspaces";

/// The start of the name of a remote job's workspace.
pub(crate) const JOB_PREFIX: &str = "job-";

/// How long before the kernel's kill timer the keeper kills its tasks itself. This preserves their
/// exit statuses and lets a healthy keeper survive the expiry.
pub const LEAD: DurationMs = DurationMs(100);

/// How long a task's other processes may keep running after its main process has exited. A shell
/// does not wait for a process substitution such as `>(gzip > out.gz)`, which still has to write.
pub(crate) const LEFTOVER_GRACE: DurationMs = DurationMs(5_000);

/// Retry interval for a lock that another keeper holds, in milliseconds.
const LOCK_RETRY_MS: i32 = 10;

/// Poll interval while waiting for killed processes to exit, in milliseconds.
const END_RECHECK_MS: i32 = 20;

/// How often a keeper that holds only results checks that its directory still exists.
const HOME_RECHECK: DurationMs = DurationMs(5_000);

/// Descriptors held back so that a keeper at its file limit can still accept an agent: one for the
/// connection, and one to check in `/proc` that the peer is not a task.
const SPARE_DESCRIPTORS: usize = 2;

/// Signals that are sent to a whole service and must not terminate its keeper.
const DEAF_TO: [i32; 3] = [libc::SIGTERM, libc::SIGINT, libc::SIGHUP];

/// Runs the keeper for the worker in `dir`, which must be an absolute path.
///
/// The first agent is connected on stdin. Tasks get the strongest available containment up to
/// `wanted`. If `is_lasting` is set, tasks are not killed when the lease expires.
pub fn run(dir: &Path, wanted: Containment, is_lasting: bool, collect: Collect) -> ExitCode {
    run_with_grace(dir, wanted, is_lasting, LEFTOVER_GRACE, collect)
}

/// Like [`run`], with `grace` in place of [`LEFTOVER_GRACE`].
pub(super) fn run_with_grace(
    dir: &Path,
    wanted: Containment,
    is_lasting: bool,
    grace: DurationMs,
    collect: Collect,
) -> ExitCode {
    match EventLoop::new(dir, wanted, is_lasting, grace, collect).map(EventLoop::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(dir = %dir.display(), %error, "cannot start the keeper");
            ExitCode::FAILURE
        }
    }
}

/// Returns the strongest containment available on this machine, and what a keeper can do with it.
/// The probe forks, so this process must be single-threaded.
///
/// # Errors
///
/// If no containment mode works.
pub fn best_containment() -> io::Result<(Containment, Abilities)> {
    let files = sys::raise_file_limit()?;
    let found = SandboxSettings::find(Containment::Pidns, files);
    sys::set_file_limit(files)?;
    // The sandbox exits when its socket closes.
    found.map(|(settings, _sandbox)| (settings.containment(), settings.abilities()))
}

/// Opens as many of the [`SPARE_DESCRIPTORS`] as the file limit allows.
fn spare_descriptors() -> Vec<File> {
    (0..SPARE_DESCRIPTORS).map_while(|_| File::open("/dev/null").ok()).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Holds,
    Warned,
    Over,
}

struct EventLoop {
    dir: PathBuf,
    /// `None` while no agent is connected.
    agent: Option<AgentConnection>,
    listener: OwnedFd,
    /// See [`SPARE_DESCRIPTORS`].
    spares: Vec<File>,
    /// Readable once a child has exited.
    children: File,
    timer: File,
    /// The current deadline of `timer`.
    armed: Option<BootNs>,
    kill_timer: KillTimer,
    /// Tasks are not killed when the lease expires.
    is_lasting: bool,
    term: Option<(LeaseGrant, Phase)>,
    graces: Graces,
    sandboxes: Sandboxes,
    /// Held until this process exits.
    lock: File,
}

/// Why the keeper exits.
enum End {
    /// The agent ordered it, or the keeper is no longer needed.
    Asked,
    /// The keeper can no longer guarantee containment.
    Unsound(io::Error),
}

impl EventLoop {
    fn new(
        dir: &Path,
        wanted: Containment,
        is_lasting: bool,
        grace: DurationMs,
        collect: Collect,
    ) -> io::Result<Self> {
        // This fails only if the process already leads a group, and then it is not needed.
        let _ = sys::start_session();
        crate::priority::raise_session();
        sys::become_subreaper()?;
        sys::ignore_signals(&DEAF_TO)?;
        let files = sys::raise_file_limit()?;
        let children = File::from(sys::child_fd()?);
        let timer = File::from(sys::timer_fd()?);
        let agent = sys::take_stdin()?;
        let spares = spare_descriptors();
        let lock = lock(dir, &agent)?;
        survivors::kill(dir, &dir.join(WORKSPACES).to_string_lossy());
        let collectors = Collectors::new(dir, is_lasting, collect);
        let sandboxes = Sandboxes::new(dir, wanted, files, grace, collectors)?;
        let mut keeper = Self {
            dir: dir.to_owned(),
            agent: None,
            listener: sys::listen(dir, SOCKET)?,
            spares,
            children,
            timer,
            armed: None,
            kill_timer: KillTimer::new(sandboxes.deadline())?,
            is_lasting,
            term: None,
            graces: Graces::default(),
            sandboxes,
            lock,
        };
        keeper.welcome(agent);
        Ok(keeper)
    }

    fn run(mut self) {
        let end = loop {
            match self.turn() {
                Ok(()) if self.is_needed() => {}
                Ok(()) => break End::Asked,
                Err(end) => break end,
            }
        };
        if let End::Unsound(error) = end {
            tracing::error!(%error, "the keeper is killing all tasks and exiting");
        }
        self.end();
    }

    /// Waits for events and handles them.
    fn turn(&mut self) -> Result<(), End> {
        self.arm();
        let (children, timer) = (self.children.as_fd(), self.timer.as_fd());
        let mut wanted = vec![Poll::readable(children), Poll::readable(timer)];
        wanted.push(Poll::readable(self.listener.as_fd()));
        wanted.extend(self.agent.as_ref().map(AgentConnection::poll));
        let before_sandboxes = wanted.len();
        let (pids, sockets): (Vec<u32>, Vec<_>) = self.sandboxes.sockets().unzip();
        wanted.extend(sockets.into_iter().map(Poll::readable));
        let before_warm = wanted.len();
        wanted.extend(self.sandboxes.warm.sockets().map(Poll::readable));
        let ready = sys::poll(&wanted, -1);
        if sys::take_ignored_signal() {
            self.sandboxes.note_signal(sys::boottime());
        }

        // Read a sandbox's messages before reaping it.
        let talking =
            pids.iter().zip(&ready[before_sandboxes..]).filter(|(_, is_ready)| **is_ready);
        for (pid, _) in talking {
            self.handle_message(*pid);
        }
        if ready[0] {
            self.reap()?;
        }
        if ready[1] {
            drain(&mut self.timer);
            self.armed = None;
        }
        if self.agent.is_some() && ready[3] {
            self.read_requests()?;
        }
        if ready[2] {
            self.accept();
        }
        self.tick();
        // After the tick, so that no script starts under a lease that has just expired.
        if ready[before_warm..].contains(&true) {
            self.sandboxes.handle_warm_messages();
        }
        if self.agent.is_none() {
            self.sandboxes.collect();
        }
        Ok(())
    }

    /// Returns whether the keeper must keep running: an agent is connected or may return before the
    /// lease expires, a task is running, or a result is still needed after the lease.
    fn is_needed(&self) -> bool {
        let is_over = self.term.is_none_or(|(_, phase)| phase == Phase::Over);
        let is_at_work = self.agent.is_some() || !is_over || !self.sandboxes.are_idle();
        let is_saving = self.sandboxes.collectors.pids().next().is_some();
        is_at_work || is_saving || self.waits_for_agent() && self.has_home()
    }

    /// Returns whether a lasting keeper holds tasks or results and has no agent to report to.
    fn waits_for_agent(&self) -> bool {
        self.is_lasting && self.agent.is_none() && self.sandboxes.held().next().is_some()
    }

    /// Returns whether an agent can still find this keeper. None can once the directory is deleted.
    fn has_home(&self) -> bool {
        self.lock.metadata().is_ok_and(|lock| lock.nlink() > 0)
    }

    fn accept(&mut self) {
        self.spares.clear();
        match sys::accept(self.listener.as_fd()) {
            Ok((_, pid)) if isolation::may_be_task(pid, &self.dir) => {
                tracing::warn!(pid, "refused a task that connected to the keeper");
            }
            // Agents share a lock, so the previous agent is dead or has dropped its connection.
            Ok((socket, _)) => self.welcome(socket),
            Err(error) => tracing::warn!(%error, "cannot accept an agent connection"),
        }
        self.spares = spare_descriptors();
    }

    /// Sends the keeper's state to a new agent.
    fn welcome(&mut self, socket: OwnedFd) {
        self.sandboxes.collectors.stop();
        let mut agent = AgentConnection::new(socket);
        match self.send_welcome(&mut agent) {
            Ok(()) => self.agent = Some(agent),
            // The agent must learn of all tasks or none, since it would restart any that it missed.
            Err(error) => tracing::error!(%error, "cannot send the task list to the agent"),
        }
    }

    fn send_welcome(&self, agent: &mut AgentConnection) -> io::Result<()> {
        let (version, containment) = (wire::VERSION, self.sandboxes.containment());
        let term = self.term.filter(|(_, phase)| *phase != Phase::Over).map(|(term, _)| term);
        let abilities = Since(Some(self.sandboxes.abilities()));
        agent
            .send_or_queue(&KeeperEvent::Welcome { version, containment, term, abilities }, &[])?;
        for (key, held) in self.sandboxes.held() {
            let (memo, exit) = (held.memo.clone(), held.exit.clone());
            agent.send_or_queue(&KeeperEvent::Held { key, memo, exit }, &held.pipes)?;
        }
        agent.send_or_queue(&KeeperEvent::Ready, &[])
    }

    /// Executes all pending orders from the agent.
    fn read_requests(&mut self) -> Result<(), End> {
        while let Some(agent) = &mut self.agent {
            match agent.next() {
                Ok(Some((KeeperRequest::End, _))) => return Err(End::Asked),
                Ok(Some((request, fds))) => self.handle_request(request, fds),
                Ok(None) => break,
                Err(Disconnected) => {
                    self.agent = None;
                    let until = if self.is_lasting { "they finish" } else { "the lease expires" };
                    if !self.sandboxes.are_idle() {
                        tracing::warn!("the agent disconnected; tasks keep running until {until}");
                    }
                }
            }
        }
        Ok(())
    }

    fn handle_request(&mut self, request: KeeperRequest, fds: Vec<OwnedFd>) {
        match request {
            KeeperRequest::Lease(term) => self.extend(term),
            KeeperRequest::Start(spawn) => self.start(spawn, fds),
            KeeperRequest::Stop { key, grace } => self.sandboxes.stop(key, grace, sys::boottime()),
            KeeperRequest::KillAll | KeeperRequest::End => self.sandboxes.kill_all(),
            KeeperRequest::Revoke => self.revoke(),
            KeeperRequest::Forget(keys) => self.sandboxes.forget(&keys),
        }
    }

    /// Applies a new or renewed lease. An expired lease is not revived, because its tasks may be
    /// dead already; the agent has to register again. A lasting keeper kills no tasks at expiry, so
    /// it needs no such rule.
    fn extend(&mut self, new: LeaseGrant) {
        let now = sys::boottime();
        if self.is_lasting {
            self.graces.renew(&new);
            // A keeper that was stopped receives outdated leases first.
            if over_at(&new) > now {
                self.term = Some((new, Phase::Holds));
            }
            return;
        }
        let is_over =
            |(old, phase): (LeaseGrant, Phase)| phase == Phase::Over || over_at(&old) <= now;
        let is_revival = self.term.is_some_and(|old| old.0.epoch == new.epoch && is_over(old));
        if is_revival || over_at(&new) <= now {
            // The agent may still consider the lease valid by a small margin, and must stop using
            // it.
            return self.send_or_queue(&KeeperEvent::Over { epoch: new.epoch });
        }
        self.term = Some((new, Phase::Holds));
        // Set the kill timer before any task starts under this lease. The kernel enforces it.
        self.kill_timer.set(Some(new.deadline)).expect("a timer accepts any deadline");
    }

    fn revoke(&mut self) {
        if !self.is_lasting {
            self.sandboxes.kill_all();
        }
        if let Some((_, phase)) = &mut self.term {
            *phase = Phase::Over;
        }
    }

    fn start(&mut self, spawn: Spawn, pipes: Vec<OwnedFd>) {
        let (key, now) = (spawn.key, sys::boottime());
        self.sandboxes.forget(&spawn.forget);
        let holds = |(term, phase): (LeaseGrant, Phase)| {
            let is_own = term.epoch == spawn.epoch;
            let is_over = phase == Phase::Over || over_at(&term) <= now;
            is_own && !is_over
        };
        if !self.term.is_some_and(holds) {
            return self.send_or_queue(&KeeperEvent::Late { key });
        }
        if let (Some(grace), Some((term, _))) = (*spawn.grace, &self.term) {
            self.graces.begin(key, grace, term);
            self.enforce_graces();
        }
        if let Err(error) = self.sandboxes.start(spawn, pipes) {
            self.refuse(key, error.to_string(), wire::is_shortage(&error));
        }
    }

    /// Sets the kernel timer of a lasting keeper.
    fn enforce_graces(&self) {
        if self.is_lasting {
            self.kill_timer.set(self.graces.deadline()).expect("a timer accepts any deadline");
        }
    }

    fn refuse(&mut self, key: Key, reason: String, is_shortage: bool) {
        self.send_or_queue(&if is_shortage {
            KeeperEvent::Unable { key, reason }
        } else {
            KeeperEvent::Refused { key, reason }
        });
    }

    fn handle_message(&mut self, pid: u32) {
        match self.sandboxes.handle_message(pid) {
            Some(SandboxEvent::Refused { key, reason, is_shortage }) => {
                self.refuse(key, reason, is_shortage);
            }
            Some(SandboxEvent::Exited(exit)) => self.send_or_queue(&KeeperEvent::Exited(exit)),
            None => {}
        }
    }

    /// Handles lease and grace period deadlines.
    fn tick(&mut self) {
        let now = sys::boottime();
        let mut ended = None;
        if let Some((term, phase)) = &mut self.term {
            if *phase == Phase::Holds && warn_at(term) <= now {
                *phase = Phase::Warned;
                if !self.is_lasting && !self.sandboxes.are_idle() {
                    tracing::warn!("the lease was not renewed; stopping tasks before it expires");
                    self.sandboxes.stop_all(over_at(term));
                }
            }
            if *phase == Phase::Warned && over_at(term) <= now {
                *phase = Phase::Over;
                let then = if self.is_lasting { "continue" } else { "are being killed" };
                if !self.sandboxes.are_idle() {
                    tracing::warn!("the lease has expired; running tasks {then}");
                }
                if !self.is_lasting {
                    self.sandboxes.kill_all();
                    ended = Some(term.epoch);
                }
            }
        }
        if let Some(epoch) = ended {
            self.send_or_queue(&KeeperEvent::Over { epoch });
        }
        if self.sandboxes.due(now).is_some() {
            for exit in self.sandboxes.tick(now) {
                self.send_or_queue(&KeeperEvent::Exited(exit));
            }
        }
        // A grace is for the next agent, which cannot come once the directory is deleted.
        if self.waits_for_agent() && !self.has_home() {
            self.graces.end(now);
        }
        self.graces.tick(&mut self.sandboxes, now);
        self.enforce_graces();
        if self.sandboxes.are_idle() && self.term.is_some_and(|(_, phase)| phase == Phase::Over) {
            self.kill_timer.set(None).expect("a timer accepts any deadline");
        }
    }

    /// Sets the timer to when [`tick`](Self::tick) is next needed.
    fn arm(&mut self) {
        let lease = self.term.and_then(|(term, phase)| match phase {
            Phase::Holds => Some(warn_at(&term)),
            Phase::Warned => Some(over_at(&term)),
            Phase::Over => None,
        });
        let now = sys::boottime();
        let look = self.waits_for_agent().then(|| now.after(HOME_RECHECK));
        let next = lease
            .into_iter()
            .chain(self.sandboxes.due(now))
            .chain(look)
            .chain(self.graces.due())
            .min();
        if next != self.armed {
            sys::set_timer(self.timer.as_fd(), next).expect("a timer accepts any deadline");
            self.armed = next;
        }
    }

    /// Reaps all exited children.
    fn reap(&mut self) -> Result<(), End> {
        drain(&mut self.children);
        while let Children::Reaped(child) = sys::reap() {
            self.sandboxes.reaped(child).map_err(End::Unsound)?;
        }
        Ok(())
    }

    fn send_or_queue(&mut self, event: &KeeperEvent) {
        if let Some(agent) = &mut self.agent {
            // A disconnected agent is detected on the next read.
            let _ = agent.send_or_queue(event, &[]);
        }
    }

    /// Kills all processes and waits until they are gone.
    fn end(mut self) {
        loop {
            self.sandboxes.close_all();
            drain(&mut self.children);
            loop {
                match sys::reap() {
                    // The keeper is exiting, so containment errors no longer matter.
                    Children::Reaped(child) => drop(self.sandboxes.reaped(child)),
                    Children::Alive => break,
                    Children::None => return,
                }
            }
            if self.sandboxes.are_gone() {
                return;
            }
            sys::poll(&[Poll::readable(self.children.as_fd())], END_RECHECK_MS);
        }
    }
}

/// When the keeper itself treats the lease as expired, shortly before the kernel timer fires.
fn over_at(term: &LeaseGrant) -> BootNs {
    term.deadline.before(LEAD)
}

/// When tasks receive SIGTERM. This is never later than when they are killed.
fn warn_at(term: &LeaseGrant) -> BootNs {
    term.warning.min(over_at(term))
}

/// Drains a notification descriptor.
fn drain(fd: &mut File) {
    let mut buffer = [0; 1024];
    while fd.read(&mut buffer).is_ok_and(|read| read == buffer.len()) {}
}

/// Takes the keeper lock, waiting until the previous keeper in this directory has exited.
fn lock(dir: &Path, agent: &OwnedFd) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(false).open(dir.join(LOCK))?;
    let mut has_waited = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if has_waited => {}
            Err(TryLockError::WouldBlock) => {
                tracing::info!("waiting for the previous keeper to exit");
                has_waited = true;
            }
        }
        // The agent sends nothing before the keeper is ready, so a readable socket means EOF.
        if sys::poll(&[Poll::readable(agent.as_fd())], LOCK_RETRY_MS) == [true] {
            return Err(io::Error::new(io::ErrorKind::BrokenPipe, "the agent disconnected"));
        }
    }
}
