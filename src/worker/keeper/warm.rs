//! Warm processes: Python interpreters that have imported a task's `preload`, and fork attempts.
//!
//! ```text
//! keeper ─┬─► sandbox ──► client                 the attempt's command; relays SIGTERM
//!         └─► sandbox ─┬► warm process
//!                      └► init ──► script        in nested namespaces, one set per attempt
//! ```
//! A warm process is an ordinary task to its sandbox, so it and its forks die with the keeper. The
//! keeper gets a pidfd of the init before the script starts. When the client ends for any reason,
//! the keeper kills the init, and reports the exit only once that namespace is empty.
//!
//! The peers are `attempt/preload.py`. They run a user's code, so their messages are not trusted.

use std::collections::BTreeMap;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::{fs, io, iter};

use quorate_model::format::Since;
use quorate_model::{DurationMs, Usage};
use rustix::process::{Signal, pidfd_send_signal};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::containment::{Opened, SandboxSettings};
use super::isolation::parent;
use super::peer::is_retryable;
use super::sandbox::{FromSandbox, NAMES_MAX, ToSandbox};
use super::survivors::{SandboxRegistry, Slot};
use super::wire::{Invocation, Key, Status, TaskSettings, encode};
use crate::sys::{self, BootNs, Poll};

/// How long a warm process stays without an attempt, and a failed warm-up is not repeated.
const IDLE_MAX: DurationMs = DurationMs(30_000);

/// How long a warm process takes attempts. This bounds the age of whatever its modules cached.
const AGE_MAX: DurationMs = DurationMs(600_000);

/// How many warm processes take attempts at once.
const PROCESSES_MAX: usize = 8;

/// Forks must outlive a warm process that exits, so its sandbox never kills leftovers.
const CENTURY: DurationMs = DurationMs(100 * 365 * 24 * 3_600_000);

/// Maximum length of a text from a peer, in characters.
const TEXT_MAX: usize = 300;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    /// From a client: pass the attached socket to the warm process that runs `program`.
    /// `temporary` is the inode of its `/tmp`, which the tasks of a namespace can replace.
    Connect { program: Invocation, temporary: u64 },
    /// From a client: the attached pidfd is its init.
    Hold,
    /// From a client: its init is gone.
    Ended(Ended),
    /// From a warm process: the modules are imported.
    Ready,
    /// From a warm process: it cannot fork, for this reason.
    Cold(String),
}

/// The result of a forked script.
#[derive(Debug, Deserialize)]
struct Ended {
    status: Status,
    was_stopped: bool,
    /// User and system time in microseconds, and peak memory in KiB.
    usage: [u64; 3],
    killed: u32,
    killed_names: Vec<String>,
    #[serde(default)]
    has_killed_job: bool,
}

/// The warm processes of a keeper, and the attempts that use them.
#[derive(Debug, Default)]
pub(super) struct Warm {
    /// By the pid of the sandbox, until that is reaped.
    processes: BTreeMap<u32, Process>,
    clients: BTreeMap<Key, Client>,
    /// The reason and the expiry of each failed warm-up, by identity.
    failures: BTreeMap<String, (String, BootNs)>,
}

#[derive(Debug)]
struct Process {
    identity: String,
    /// `None` once it takes no more attempts.
    socket: Option<OwnedFd>,
    /// The attempt from whose workspace it is still importing.
    founder: Option<Key>,
    started: BootNs,
    used: BootNs,
    slot: Slot,
    /// The socket of its sandbox, and the read end of its output. `None` once it is killed.
    handles: Option<[OwnedFd; 2]>,
}

#[derive(Debug)]
struct Client {
    socket: Option<OwnedFd>,
    settings: TaskSettings,
    /// Its key in [`Warm::processes`].
    process: Option<u32>,
    /// A pidfd of its init.
    init: Option<OwnedFd>,
    ended: Option<Ended>,
}

/// The parts of the keeper that [`Warm::handle_messages`] needs.
pub(super) struct Context<'a> {
    pub(super) settings: &'a SandboxSettings,
    pub(super) registry: &'a mut SandboxRegistry,
    pub(super) leftover_grace: DurationMs,
    pub(super) buffer: &'a mut [u8],
}

impl Warm {
    /// Lets an attempt ask for a fork. Returns its stdin.
    pub(super) fn admit(&mut self, key: Key, settings: &TaskSettings) -> io::Result<OwnedFd> {
        let (ours, theirs) = sys::message_pair()?;
        let (socket, settings) = (Some(ours), settings.clone());
        let client = Client { socket, settings, process: None, init: None, ended: None };
        self.clients.insert(key, client);
        Ok(theirs)
    }

    /// Lists the attempts that may have a fork.
    pub(super) fn clients(&self) -> impl Iterator<Item = Key> {
        self.clients.keys().copied()
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let processes = self.processes.values().map(|process| &process.socket);
        let all = processes.chain(self.clients.values().map(|client| &client.socket));
        all.flatten().map(|socket| socket.as_fd())
    }

    /// Handles at most one message from each peer.
    pub(super) fn handle_messages(&mut self, context: &mut Context<'_>) {
        let now = sys::boottime();
        self.failures.retain(|_, (_, until)| *until > now);
        for process in self.processes.values_mut().filter(|it| it.socket.is_some()) {
            if let Some(reason) = process.read_failure(context.buffer) {
                self.failures.insert(process.identity.clone(), (reason, now.after(IDLE_MAX)));
            }
        }
        for key in Vec::from_iter(self.clients.keys().copied()) {
            let Some(mut client) = self.clients.remove(&key) else { continue };
            let answer = match receive(&mut client.socket, context.buffer) {
                Some((Message::Ended(ended), _)) => {
                    (client.ended, client.socket) = (Some(ended), None);
                    None
                }
                Some(_) if client.init.is_some() => None,
                Some((Message::Connect { program, temporary }, Some(fd))) => {
                    let found = self.find(key, &client.settings, program, temporary, context);
                    Some(found.map(|pid| self.connect(&mut client, pid, &fd)))
                }
                Some((Message::Hold, Some(pidfd))) => Some(client.hold(pidfd)),
                Some(_) | None => None,
            };
            if let Some((answer, socket)) = answer.zip(client.socket.as_ref()) {
                let answer: Value = match answer {
                    Ok(()) => json!({"leftover_grace": context.leftover_grace.0}),
                    Err(reason) => json!({"cold": reason}),
                };
                let _ = sys::send(socket.as_fd(), answer.to_string().as_bytes(), &[]);
            }
            self.clients.insert(key, client);
        }
    }

    /// Returns the warm process for an attempt, and starts it if necessary.
    fn find(
        &mut self,
        key: Key,
        settings: &TaskSettings,
        program: Invocation,
        temporary: u64,
        context: &mut Context<'_>,
    ) -> Result<u32, String> {
        let (identity, now) = (identity(settings, &program, temporary), sys::boottime());
        if let Some((reason, _)) = self.failures.get(&identity) {
            return Err(reason.clone());
        }
        let open = self.processes.iter_mut().filter(|(_, it)| it.socket.is_some());
        let open: Vec<_> = open.collect();
        if let Some((pid, _)) = open.iter().find(|(_, it)| it.identity == identity) {
            return Ok(**pid);
        }
        if open.len() >= PROCESSES_MAX {
            let ready = open.into_iter().map(|(_, it)| it).filter(|it| it.founder.is_none());
            let oldest = ready.min_by_key(|it| it.used);
            oldest.ok_or("too many other warm processes are starting")?.socket = None;
        }
        let (pid, socket, handles) = start(program, settings, context.settings)
            .map_err(|error| format!("cannot start a warm process: {error}"))?;
        let slot = context.registry.note(pid, sys::boottime());
        let (socket, founder, handles) = (Some(socket), Some(key), Some(handles));
        let process = Process { identity, socket, founder, started: now, used: now, slot, handles };
        self.processes.insert(pid, process);
        Ok(pid)
    }

    fn connect(&mut self, client: &mut Client, pid: u32, fd: &OwnedFd) {
        if let Some(Process { socket: Some(socket), used, .. }) = self.processes.get_mut(&pid) {
            (client.process, *used) = (Some(pid), sys::boottime());
            // After a failure, the client sees its socket close, and asks again.
            let _ = sys::send(socket.as_fd(), b"{}", &[fd.as_fd()]);
        }
    }

    /// Replaces the result of a client with that of its forked script, if there is one.
    pub(super) fn amend(&mut self, key: Key, message: &mut FromSandbox, buffer: &mut [u8]) {
        let FromSandbox::Ended { status, was_stopped, killed, usage } = message else {
            return;
        };
        let Some(client) = self.clients.get_mut(&key) else { return };
        if let Some((Message::Ended(ended), _)) = receive(&mut client.socket, buffer) {
            client.ended = Some(ended);
        }
        let Some(ended) = client.ended.take() else { return };
        let [user_us, system_us, memory_kib_max] = ended.usage;
        let killed_processes = Since(ended.killed);
        *usage = Usage { user_us, system_us, memory_kib_max, killed_processes, ..*usage };
        (*status, *was_stopped) = (ended.status, ended.was_stopped);
        killed.has_job = ended.has_killed_job;
        killed.names = ended.killed_names.iter().take(NAMES_MAX).map(|it| cut(it)).collect();
    }

    /// Kills the fork of an attempt whose client has ended. Call it until it returns `true`, which
    /// means that no process of the attempt is left.
    pub(super) fn release(&mut self, key: Key) -> bool {
        let Some(client) = self.clients.get_mut(&key) else { return true };
        client.socket = None;
        for (&pid, process) in &mut self.processes {
            if client.process == Some(pid) {
                process.used = sys::boottime();
            }
            // The files that it imports are about to be removed.
            if process.founder == Some(key) {
                process.kill(pid);
            }
        }
        if let Some(init) = &client.init {
            let _ = pidfd_send_signal(init, Signal::KILL);
            // An init exits only after every other process in its namespace.
            if sys::poll(&[Poll::readable(init.as_fd())], 0) != [true] {
                return false;
            }
        }
        self.clients.remove(&key);
        true
    }

    /// Kills every warm process with its forks, and lets no current attempt start another.
    pub(super) fn kill_all(&mut self) {
        self.clients.values_mut().for_each(|client| client.socket = None);
        self.processes.iter_mut().for_each(|(&pid, process)| process.kill(pid));
    }

    /// Forgets a reaped sandbox, if it held a warm process.
    pub(super) fn reaped(&mut self, pid: u32, registry: &mut SandboxRegistry) {
        let Some(process) = self.processes.remove(&pid) else { return };
        registry.clear_record(process.slot);
        for client in self.clients.values_mut() {
            client.process.take_if(|own| *own == pid);
        }
    }

    pub(super) fn are_gone(&self) -> bool {
        self.processes.is_empty()
    }

    /// Ends the warm processes that are idle or old.
    pub(super) fn tick(&mut self, now: BootNs) {
        for (&pid, process) in &mut self.processes {
            let is_used = is_used(&self.clients, pid);
            if process.due(is_used).is_some_and(|due| due <= now) {
                process.socket = None;
            }
            if process.socket.is_none() && !is_used {
                process.kill(pid);
            }
        }
    }

    /// When [`tick`](Self::tick) has something to do.
    pub(super) fn due(&self) -> Option<BootNs> {
        self.processes.iter().filter_map(|(&pid, it)| it.due(is_used(&self.clients, pid))).min()
    }
}

fn is_used(clients: &BTreeMap<Key, Client>, pid: u32) -> bool {
    // A client that starts cold closes its socket.
    clients.values().any(|it| it.process == Some(pid) && (it.socket.is_some() || it.init.is_some()))
}

impl Process {
    /// Reads a message. Returns the reason if attempts have to start cold.
    fn read_failure(&mut self, buffer: &mut [u8]) -> Option<String> {
        let reason = match receive(&mut self.socket, buffer) {
            Some((Message::Cold(reason), _)) => cut(&reason),
            Some((Message::Ready, _)) => {
                self.founder = None;
                return None;
            }
            None if self.socket.is_none() && self.founder.is_some() => {
                "the warm process exited during the import".to_owned()
            }
            Some(_) | None => return None,
        };
        self.socket = None;
        Some(reason)
    }

    fn due(&self, is_used: bool) -> Option<BootNs> {
        let old = self.started.after(AGE_MAX);
        match (self.socket.is_some(), is_used) {
            (true, true) => Some(old),
            (true, false) => Some(old.min(self.used.after(IDLE_MAX))),
            (false, _) => (!is_used && self.handles.is_some()).then_some(self.used),
        }
    }

    fn kill(&mut self, pid: u32) {
        self.socket = None;
        if self.handles.take().is_some() {
            // An unreaped child keeps its pid, so this cannot hit another process.
            let _ = sys::signal_process(pid, libc::SIGKILL);
        }
    }
}

impl Client {
    /// Accepts the pidfd of a process in the warm sandbox. The keeper must not kill any other.
    fn hold(&mut self, pidfd: OwnedFd) -> Result<(), String> {
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()));
        let info = info.unwrap_or_default();
        let pid = info.lines().find_map(|line| line.strip_prefix("Pid:")?.trim().parse().ok());
        let is_inside = || {
            let ancestors = iter::successors(pid, |pid| parent(*pid));
            ancestors.skip(1).take(4).any(|pid| Some(pid) == self.process)
        };
        // The init's first parent exits at about this time, which can interrupt one search.
        if !(0..2).any(|_| is_inside()) {
            return Err("the keeper cannot find the forked process".to_owned());
        }
        self.init = Some(pidfd);
        Ok(())
    }
}

/// Hashes everything that a warm process starts with, except the path of the workspace.
fn identity(settings: &TaskSettings, program: &Invocation, temporary: u64) -> String {
    let mut settings = settings.clone();
    let workspace = settings.isolation.as_mut().map(|it| std::mem::take(&mut it.workspace));
    let workspace = format!("{}/", workspace.unwrap_or_default().display());
    let mask = |text: &String| text.replace(&workspace, "\0");
    let words: Vec<_> = program.argv.iter().chain([&program.directory]).map(mask).collect();
    let env: Vec<_> = program.env.iter().map(|(name, value)| (name, mask(value))).collect();
    hex::encode(Sha256::digest(format!("{settings:?} {words:?} {env:?} {temporary}")))
}

/// Starts a warm process in a new sandbox. Returns that sandbox's pid, the socket to the process,
/// and its [`Process::handles`].
fn start(
    program: Invocation,
    settings: &TaskSettings,
    sandboxes: &SandboxSettings,
) -> io::Result<(u32, OwnedFd, [OwnedFd; 2])> {
    let (settings, cgroups) = (Box::new(settings.clone()), Vec::new());
    let order = encode(&ToSandbox::Start { program, cgroups, leftover_grace: CENTURY, settings })?;
    let ((ours, theirs), (reader, writer)) = (sys::message_pair()?, io::pipe()?);
    let Opened { pid, socket } = sandboxes.open()?;
    sys::send(socket.as_fd(), &order, &[writer.as_fd(), writer.as_fd(), theirs.as_fd()])?;
    Ok((pid, ours, [socket, reader.into()]))
}

/// Reads a message if one is waiting. Closes the socket at its end, or after an invalid message.
fn receive(socket: &mut Option<OwnedFd>, buffer: &mut [u8]) -> Option<(Message, Option<OwnedFd>)> {
    let message = match sys::receive(socket.as_ref()?.as_fd(), buffer) {
        Ok((size, mut fds)) => {
            serde_json::from_slice(&buffer[..size]).ok().map(|message| (message, fds.pop()))
        }
        // The kernel reports this once, before the last messages of a peer that has exited.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
            return receive(socket, buffer);
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock || is_retryable(&error) => {
            return None;
        }
        Err(_) => None,
    };
    socket.take_if(|_| message.is_none());
    message
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}
