//! The tasks that a keeper holds, and the sandboxes that they run in.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

use quorate_model::format::Since;
use quorate_model::workflow::LimitReached;
use quorate_model::{Containment, DurationMs, Usage};

use super::super::sys::{self, FileLimit, Reaped, SharedDeadline};
use super::collectors::Collectors;
use super::containment::{Opened, SandboxSettings};
use super::interruption::Interruption;
use super::isolation::{Abilities, Confinement};
use super::limits::Limiter;
use super::peer::is_retryable;
use super::sandbox::{FromSandbox, Killed, ToSandbox, children, usage};
use super::survivors::{self, SandboxRegistry, Slot};
use super::warm::{self, Warm};
use super::wire::{
    Cause, Exit, Invocation, Key, MESSAGE_BYTES_MAX, Memo, Spawn, Status, TaskSettings, decode,
    encode,
};
use crate::sys::BootNs;

/// Maximum number of idle sandboxes kept for reuse. Opening a sandbox costs as much as starting a
/// program in it. Most machines run fewer tasks at once, so more would only waste memory.
const IDLE_MAX: usize = 16;

/// Poll interval for killed processes whose exit the kernel does not signal.
const RECHECK: DurationMs = DurationMs(20);

/// All sandboxes and tasks.
#[derive(Debug)]
pub(super) struct Sandboxes {
    settings: SandboxSettings,
    abilities: Abilities,
    limiter: Limiter,
    /// How long a task's other processes may outlive its main process.
    leftover_grace: DurationMs,
    sandboxes: BTreeMap<u32, Sandbox>,
    held: BTreeMap<Key, Held>,
    /// Tasks whose sandbox was killed. Their orphans may have been reparented to this process.
    dying: Vec<Exit>,
    pub(super) collectors: Collectors,
    pub(super) warm: Warm,
    registry: SandboxRegistry,
    buffer: Vec<u8>,
}

/// The keeper's view of a sandbox.
#[derive(Debug)]
struct Sandbox {
    /// `None` once the sandbox is closing.
    socket: Option<OwnedFd>,
    /// The task in the sandbox.
    task: Option<Task>,
    /// User and system CPU time of the sandbox's finished tasks, in microseconds.
    spent_us: (u64, u64),
    /// The settings of its latest task. Their isolation stays in force.
    latest: Option<Box<TaskSettings>>,
    slot: Slot,
}

/// A running task.
///
/// ```text
/// started ──────────────── main process exits ──► the others are killed after
///    │                                            the leftover grace  ──► empty: Exited
///    └─ asked to stop ──── main process exits ──► the others may use the rest
///         (SIGTERM)   └──► timeout: sandbox killed   of the grace period ──► empty: Exited
/// ```
#[derive(Debug)]
struct Task {
    key: Key,
    started: BootNs,
    /// Set once the task was asked to stop: the cause, and the end of the grace period.
    stop: Option<(Cause, BootNs)>,
    /// Its sandbox was killed.
    is_killed: bool,
    interruption: Option<Interruption>,
}

/// The state of a task that the next agent needs to adopt it.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) memo: Memo,
    /// The read ends of the task's stdout and stderr.
    pub(super) pipes: [OwnedFd; 2],
    /// Set once all processes of the task are gone.
    pub(super) exit: Option<Exit>,
}

/// An event from a sandbox.
pub(super) enum SandboxEvent {
    /// The task could not be started.
    Refused {
        key: Key,
        /// Human-readable reason.
        reason: String,
        /// Whether the cause is a resource shortage that would affect any task.
        is_shortage: bool,
    },
    /// The task has exited.
    Exited(Exit),
}

impl Sandboxes {
    /// Selects the containment mode and opens the first sandbox.
    pub(super) fn new(
        dir: &Path,
        wanted: Containment,
        files: FileLimit,
        leftover_grace: DurationMs,
        collectors: Collectors,
    ) -> io::Result<Self> {
        let registry = SandboxRegistry::create(dir)?;
        let (mut settings, first) = SandboxSettings::find(wanted, files)?;
        if let Some(group) = settings.group() {
            survivors::note_group(dir, group)?;
        }
        let (sandboxes, held) = (BTreeMap::new(), BTreeMap::new());
        let (dying, buffer) = (Vec::new(), vec![0; MESSAGE_BYTES_MAX]);
        let abilities = settings.abilities();
        let limiter = Limiter::new(settings.group());
        settings.pool = limiter.pool_entrance();
        if let Some(pool) = &settings.pool {
            drop(std::fs::write(pool, first.pid.to_string()));
        }
        let mut new = Self {
            settings,
            abilities,
            limiter,
            leftover_grace,
            sandboxes,
            held,
            dying,
            collectors,
            warm: Warm::default(),
            registry,
            buffer,
        };
        new.insert(first);
        Ok(new)
    }

    pub(super) fn containment(&self) -> Containment {
        self.settings.containment()
    }

    pub(super) fn abilities(&self) -> Abilities {
        self.abilities
    }

    /// Whether no task runs.
    pub(super) fn are_idle(&self) -> bool {
        self.dying.is_empty() && self.sandboxes.values().all(|sandbox| sandbox.task.is_none())
    }

    /// Returns whether all sandboxes and their orphans are gone. Kills any orphans that remain.
    pub(super) fn are_gone(&self) -> bool {
        self.sandboxes.is_empty() && self.warm.are_gone() && !self.kill_strays()
    }

    /// Returns the tasks that a new agent must learn about.
    pub(super) fn held(&self) -> impl Iterator<Item = (Key, &Held)> {
        self.held.iter().map(|(key, held)| (*key, held))
    }

    /// Returns the deadline that the sandboxes watch.
    pub(super) fn deadline(&self) -> SharedDeadline {
        self.settings.deadline
    }

    /// Saves the results of the tasks that have exited. No agent may be connected.
    pub(super) fn collect(&mut self) {
        for Held { memo, pipes, exit } in self.held.values() {
            if let Some(exit) = exit {
                self.collectors.begin(memo, exit, pipes);
            }
        }
    }

    /// Notes that the running tasks may have been signalled from outside.
    pub(super) fn note_signal(&mut self, now: BootNs) {
        for (&pid, sandbox) in &mut self.sandboxes {
            if let Some(task) = &mut sandbox.task {
                task.interruption = Some(Interruption::of(pid, now));
            }
        }
    }

    /// Drops the records of these tasks if they have exited.
    pub(super) fn forget(&mut self, keys: &[Key]) {
        for key in keys {
            if self.held.get(key).is_some_and(|held| held.exit.is_some()) {
                self.held.remove(key);
            }
        }
    }

    /// Returns the sockets of all open sandboxes.
    pub(super) fn sockets(&self) -> impl Iterator<Item = (u32, BorrowedFd<'_>)> {
        let open = self
            .sandboxes
            .iter()
            .filter_map(|(pid, sandbox)| Some((pid, sandbox.socket.as_ref()?)));
        open.map(|(pid, socket)| (*pid, socket.as_fd()))
    }

    /// Starts a task.
    pub(super) fn start(&mut self, spawn: Spawn, mut pipes: Vec<OwnedFd>) -> io::Result<()> {
        let Spawn { key, epoch: _, program, memo, forget: _, settings, grace: _ } = spawn;
        let stdin = pipes.split_off(pipes.len().min(4));
        let Ok([stdout, stderr, read_out, read_err]) = <[OwnedFd; 4]>::try_from(pipes) else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "expected four pipe descriptors",
            ));
        };
        let started = sys::boottime();
        let mut streams: Vec<OwnedFd> = [stdout, stderr].into_iter().chain(stdin).collect();
        let settings = settings.0.unwrap_or_default();
        if settings.warm_scope.is_some() && self.containment() == Containment::Pidns {
            streams.push(self.warm.admit(key, &settings)?);
        }
        self.put_in_sandbox(
            program,
            settings,
            &streams,
            Task { key, started, stop: None, is_killed: false, interruption: None },
        )
        .inspect_err(|_| {
            self.warm.release(key);
            self.limiter.close(key);
        })?;
        self.held.insert(key, Held { memo, pipes: [read_out, read_err], exit: None });
        Ok(())
    }

    fn put_in_sandbox(
        &mut self,
        program: Invocation,
        settings: Box<TaskSettings>,
        pipes: &[OwnedFd],
        task: Task,
    ) -> io::Result<()> {
        let leftover_grace = self.leftover_grace;
        let cgroups = self.limiter.open(task.key, settings.limits, &pipes[1])?;
        let request = encode(&ToSandbox::Start {
            program,
            settings: settings.clone(),
            cgroups,
            leftover_grace,
        })?;
        let pid = match self.idle_for(settings.isolation.as_ref()) {
            Some(pid) => pid,
            None => {
                let opened = self.settings.open()?;
                self.insert(opened)
            }
        };
        let sandbox = self.sandboxes.get_mut(&pid).expect("the sandbox was just found or inserted");
        let socket = sandbox.socket.as_ref().expect("the sandbox is open");
        sys::send(
            socket.as_fd(),
            &request,
            &pipes.iter().map(|pipe| pipe.as_fd()).collect::<Vec<_>>(),
        )?;
        (sandbox.task, sandbox.latest) = (Some(task), Some(settings));
        Ok(())
    }

    /// Picks an idle sandbox for a task. One that has the task's folders mounted already saves
    /// work. If none fits and the pool is full, closes one to make room.
    fn idle_for(&mut self, next: Option<&Confinement>) -> Option<u32> {
        let (mut best, mut unfit, is_full) = (None, None, self.sandboxes.len() >= IDLE_MAX);
        for (&pid, sandbox) in &mut self.sandboxes {
            if sandbox.socket.is_none() || sandbox.task.is_some() {
                continue;
            }
            match sandbox.latest.as_ref().map(|latest| latest.isolation.as_ref()) {
                Some(latest) if latest == next => return Some(pid),
                Some(latest) if !Confinement::can_follow(latest, next) => {
                    unfit = unfit.or(Some(sandbox))
                }
                latest => {
                    let both = latest.flatten().zip(next);
                    let kept =
                        both.map(|(a, b)| (a.workspace == b.workspace, a.shared == b.shared));
                    best = best.max(Some((kept, pid)));
                }
            }
        }
        if let Some(unfit) = unfit.filter(|_| is_full && best.is_none()) {
            unfit.socket = None;
        }
        best.map(|(_, pid)| pid)
    }

    fn insert(&mut self, opened: Opened) -> u32 {
        let Opened { pid, socket } = opened;
        let slot = self.registry.note(pid, sys::boottime());
        let sandbox =
            Sandbox { socket: Some(socket), task: None, spent_us: (0, 0), latest: None, slot };
        self.sandboxes.insert(pid, sandbox);
        pid
    }

    /// Asks a task to stop, and kills it after `grace`.
    pub(super) fn stop(&mut self, key: Key, grace: DurationMs, now: BootNs) {
        for sandbox in self.sandboxes.values_mut() {
            if sandbox.task.as_ref().is_some_and(|task| task.key == key) {
                sandbox.ask(Cause::Stopped, now.after(grace));
            }
        }
    }

    /// Asks a task whose `disconnect_grace` has passed to stop by `deadline`.
    pub(super) fn expire(&mut self, key: Key, deadline: BootNs) {
        for sandbox in self.sandboxes.values_mut() {
            if sandbox.task.as_ref().is_some_and(|task| task.key == key) {
                sandbox.ask(Cause::LeaseOver, deadline);
            }
        }
    }

    /// Returns the tasks that could keep running if this process stalled now.
    pub(super) fn alive(&self) -> BTreeSet<Key> {
        // The kernel completes the kill of a PID namespace by itself.
        let needs_keeper = self.containment() != Containment::Pidns;
        let tasks = self.sandboxes.values().filter_map(|sandbox| sandbox.task.as_ref());
        let running = tasks.filter(|task| needs_keeper || !task.is_killed).map(|task| task.key);
        let dying = self.dying.iter().filter(|_| needs_keeper).map(|exit| exit.key);
        // Only this process kills a fork.
        running.chain(dying).chain(self.warm.clients()).collect()
    }

    /// Asks every task to stop by `deadline`.
    pub(super) fn stop_all(&mut self, deadline: BootNs) {
        self.sandboxes.values_mut().for_each(|sandbox| sandbox.ask(Cause::LeaseOver, deadline));
    }

    /// Kills every task.
    pub(super) fn kill_all(&mut self) {
        self.warm.kill_all();
        if self.are_idle() {
            return;
        }
        if self.settings.tear_down() {
            // This killed the idle sandboxes too, so no task may be started in them.
            self.sandboxes.values_mut().for_each(|sandbox| sandbox.socket = None);
        }
        for (&pid, sandbox) in &mut self.sandboxes {
            sandbox.kill(pid, Cause::LeaseOver);
        }
        self.kill_strays();
    }

    /// Kills all tasks and closes all sandboxes.
    pub(super) fn close_all(&mut self) {
        self.kill_all();
        self.sandboxes.values_mut().for_each(|sandbox| sandbox.socket = None);
    }

    /// Handles the messages of warm processes and their clients.
    pub(super) fn handle_warm_messages(&mut self) {
        self.warm.handle_messages(&mut warm::Context {
            settings: &self.settings,
            registry: &mut self.registry,
            leftover_grace: self.leftover_grace,
            buffer: &mut self.buffer,
        });
    }

    /// Reads and handles one message from a sandbox.
    pub(super) fn handle_message(&mut self, pid: u32) -> Option<SandboxEvent> {
        let idle = self.idle_count();
        let sandbox = self.sandboxes.get_mut(&pid)?;
        let socket = sandbox.socket.as_ref()?;
        let mut said = match sys::receive(socket.as_fd(), &mut self.buffer) {
            Ok((0, _)) => None,
            Ok((size, _)) => decode::<FromSandbox>(&self.buffer[..size]).ok(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
            Err(error) if is_retryable(&error) => return None,
            Err(_) => None,
        };
        if let Some(FromSandbox::Ended { usage, .. }) = &said {
            sandbox.spent_us.0 += usage.user_us;
            sandbox.spent_us.1 += usage.system_us;
        }
        if let (Some(task), Some(said)) = (&sandbox.task, &mut said) {
            self.warm.amend(task.key, said, &mut self.buffer);
        }
        let (status, usage, killed) = match said {
            Some(FromSandbox::Open { .. }) => return None,
            Some(FromSandbox::Ended { status, was_stopped, killed, usage }) => {
                // A task that exited before the stop order reached it has its own result.
                if let Some(task) = sandbox.task.as_mut().filter(|task| !task.is_killed) {
                    task.stop = task.stop.filter(|_| was_stopped);
                }
                (status, usage, killed)
            }
            Some(FromSandbox::Failed { reason, is_shortage }) => {
                let task = sandbox.task.take()?;
                // The failure may have left the sandbox half isolated.
                if task.is_killed
                    || sandbox.latest.as_ref().is_some_and(|it| it.isolation.is_some())
                {
                    sandbox.socket = None;
                }
                let key = task.key;
                self.held.remove(&key);
                self.warm.release(key);
                self.limiter.close(key);
                return Some(SandboxEvent::Refused { key, reason, is_shortage });
            }
            // The sandbox is exiting or sent garbage. Its task is reported when the sandbox is
            // reaped.
            None => {
                sandbox.socket = None;
                let _ = sys::signal_process(pid, libc::SIGKILL);
                return None;
            }
        };
        let task = sandbox.task.take()?;
        // A killed sandbox may have sent this just before it died. It must not get another task.
        if idle >= IDLE_MAX || task.is_killed {
            sandbox.socket = None;
        }
        let exit = self.ended(&task, status, usage, killed);
        self.settle(exit).map(SandboxEvent::Exited)
    }

    fn idle_count(&self) -> usize {
        self.sandboxes.values().filter(|sandbox| sandbox.task.is_none()).count()
    }

    /// Returns the exit of a task. Nobody may learn of it before it is [settled](Self::settle).
    fn ended(&mut self, task: &Task, status: Status, usage: Usage, killed: Killed) -> Exit {
        let cause = task.stop.map_or(Cause::Itself, |(cause, _)| cause);
        let reached = self.limiter.close(task.key);
        let usage = Usage { limit_reached: Since(reached), ..usage };
        // With cgroup v1, the other processes may have exited before they could be killed.
        let is_out_of_memory = reached == Some(LimitReached::Memory);
        let status = if is_out_of_memory { Status::Signal(libc::SIGKILL) } else { status };
        let exit = Exit {
            key: task.key,
            status,
            cause,
            usage,
            killed_names: Since(killed.names),
            has_killed_job: Since(killed.has_job),
        };
        let is_interrupted = cause == Cause::Itself
            && task.interruption.is_some_and(|it| it.explains(&exit, sys::boottime()));
        if is_interrupted { Exit { cause: Cause::LeaseOver, ..exit } } else { exit }
    }

    /// Records and returns an exit, unless it has to wait for the end of a fork.
    fn settle(&mut self, exit: Exit) -> Option<Exit> {
        if !self.warm.release(exit.key) {
            self.dying.push(exit);
            return None;
        }
        if let Some(held) = self.held.get_mut(&exit.key) {
            held.exit = Some(exit.clone());
        }
        Some(exit)
    }

    /// Handles a reaped child. If the child was a sandbox with a task, that task has ended too.
    ///
    /// # Errors
    ///
    /// If the child was the cgroup watcher. Tasks would then survive if this process were killed.
    pub(super) fn reaped(&mut self, child: Reaped) -> io::Result<()> {
        if self.settings.watcher() == Some(child.pid) {
            return Err(io::Error::other("the keeper's cgroup watcher process was killed"));
        }
        self.collectors.reaped(child.pid);
        self.warm.reaped(child.pid, &mut self.registry);
        let Some(sandbox) = self.sandboxes.remove(&child.pid) else { return Ok(()) };
        self.registry.clear_record(sandbox.slot);
        if let Some(task) = sandbox.task {
            let (user_us, system_us) = sandbox.spent_us;
            let mut usage = usage(&child, task.started);
            usage.user_us = usage.user_us.saturating_sub(user_us);
            usage.system_us = usage.system_us.saturating_sub(system_us);
            let exit = self.ended(&task, Status::Signal(libc::SIGKILL), usage, Killed::default());
            if !task.is_killed {
                tracing::error!(
                    pid = child.pid,
                    "a task sandbox was killed together with its task"
                );
            }
            self.dying.push(exit);
        }
        Ok(())
    }

    /// Kills tasks whose grace period is over. Returns the exits of killed tasks whose processes
    /// are all gone.
    pub(super) fn tick(&mut self, now: BootNs) -> Vec<Exit> {
        self.warm.tick(now);
        let out_of_memory = self.limiter.tick(now);
        for (&pid, sandbox) in &mut self.sandboxes {
            if sandbox.task.as_ref().is_some_and(|task| out_of_memory.contains(&task.key)) {
                sandbox.kill(pid, Cause::Itself);
            }
            let due = sandbox.task.as_ref().and_then(|task| task.stop);
            if let Some((cause, until)) = due
                && until <= now
            {
                sandbox.kill(pid, cause);
            }
        }
        if self.dying.is_empty() || self.kill_strays() {
            return Vec::new();
        }
        std::mem::take(&mut self.dying).into_iter().filter_map(|exit| self.settle(exit)).collect()
    }

    /// When [`tick`](Self::tick) has something to do.
    pub(super) fn due(&self, now: BootNs) -> Option<BootNs> {
        let tasks = self.sandboxes.values().filter_map(|sandbox| sandbox.task.as_ref());
        let stops = tasks.filter(|task| !task.is_killed).filter_map(|task| task.stop);
        let stops = stops.map(|(_, until)| until);
        let dying = (!self.dying.is_empty()).then(|| now.after(RECHECK));
        stops.chain(dying).chain(self.limiter.due()).chain(self.warm.due()).min()
    }

    /// Kills orphans that were reparented to this process when their sandbox died. Returns whether
    /// there were any.
    pub(super) fn kill_strays(&self) -> bool {
        if self.containment() == Containment::Pidns {
            return false; // They died with their namespace.
        }
        let known: BTreeSet<u32> = self
            .sandboxes
            .keys()
            .copied()
            .chain(self.settings.watcher())
            .chain(self.collectors.pids())
            .collect();
        let strays = children(std::process::id()).into_iter().filter(|pid| !known.contains(pid));
        let mut any = false;
        for pid in strays {
            // An unreaped child keeps its pid, so this cannot hit another process.
            let _ = sys::signal_process(pid, libc::SIGKILL);
            any = true;
        }
        any
    }
}

impl Sandbox {
    fn ask(&mut self, cause: Cause, until: BootNs) {
        let (Some(task), Some(socket)) = (&mut self.task, &self.socket) else { return };
        // On a repeated request, the earlier deadline and the first cause apply.
        let (cause, until) = task.stop.map_or((cause, until), |(c, u)| (c, u.min(until)));
        if task.stop.replace((cause, until)).is_some() {
            return;
        }
        let request = encode(&ToSandbox::Stop).expect("the order is below the size limit");
        // A sandbox that misses the order is killed when the grace period ends.
        let _ = sys::send(socket.as_fd(), &request, &[]);
    }

    /// Kills the sandbox if it has a task.
    fn kill(&mut self, pid: u32, cause: Cause) {
        let Some(task) = &mut self.task else { return };
        task.stop.get_or_insert((cause, BootNs(0)));
        if !std::mem::replace(&mut task.is_killed, true) {
            // An unreaped child keeps its pid, so this cannot hit another process.
            let _ = sys::signal_process(pid, libc::SIGKILL);
        }
    }
}
