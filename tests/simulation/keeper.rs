//! A simulated keeper. It uses the real protocol, socket type and lease rules, but its processes
//! are entries in a table.
//!
//! Like a real keeper, it lives outside the host of its agent, so the agent can die and restart.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate::internal::keeper::{
    BootNs, Cause, Exit, GRACE_OVERRUN, KeeperEvent, KeeperRequest, Key, LASTING, LEAD, LOCK,
    LeaseGrant, MESSAGE_BYTES_MAX, Memo, SavedResults, Spawn, Status, VERSION, decode, dispatch_of,
    encode, report,
};
use quorate::internal::sys;
use quorate_model::format::Since;
use quorate_model::{Containment, Dispatch, DurationMs, Outcome, Usage, WorkerId};

use crate::processes::{Processes, Running};
use crate::results::Successes;

thread_local! {
    static KEEPERS: RefCell<Option<Keepers>> = const { RefCell::new(None) };
}

/// The keepers of all machines. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Keepers(Rc<RefCell<Inner>>);

#[derive(Debug)]
struct Inner {
    processes: Processes,
    successes: Successes,
    /// Keyed by machine and by whether the keeper is lasting.
    keepers: BTreeMap<(String, bool), Keeper>,
    /// The receive buffer. It is reused, because every keeper polls on every tick.
    buffer: Vec<u8>,
}

#[derive(Debug)]
struct Keeper {
    host: String,
    is_lasting: bool,
    /// Whether the keeper and its tasks are suspended.
    is_stopped: bool,
    agent: Option<OwnedFd>,
    /// The lease, and whether it has expired.
    term: Option<(LeaseGrant, bool)>,
    held: BTreeMap<Key, Held>,
    successes: Successes,
}

#[derive(Debug)]
struct Held {
    memo: Memo,
    /// The read ends.
    pipes: Vec<OwnedFd>,
    /// Present while the task runs.
    task: Option<Task>,
    exit: Option<Exit>,
    is_saved: bool,
}

impl Held {
    fn dispatch(&self) -> Dispatch {
        dispatch_of(&self.memo.0).expect("an agent wrote it")
    }
}

#[derive(Debug)]
struct Task {
    _running: Running,
    /// The write ends.
    _pipes: Vec<OwnedFd>,
    ends_at: Duration,
    end: (Status, Cause),
    /// Whether the task exits immediately on SIGTERM.
    is_polite: bool,
    grace: Option<Grace>,
}

/// A task's `disconnect_grace`, which counts from its worker's last renewal.
#[derive(Clone, Copy, Debug)]
struct Grace {
    worker: WorkerId,
    span: DurationMs,
    ends_at: BootNs,
}

impl Grace {
    fn new(span: DurationMs, term: &LeaseGrant) -> Self {
        Self { worker: term.worker, span, ends_at: term.deadline.before(term.span).after(span) }
    }

    /// When the kernel timer fires.
    fn deadline(self) -> BootNs {
        self.ends_at.after(GRACE_OVERRUN)
    }
}

/// Connects to the keeper of the worker in `dir`.
pub(crate) fn connect(dir: &Path) -> io::Result<OwnedFd> {
    let keepers = KEEPERS.with_borrow(Clone::clone).expect("the keepers are installed");
    let is_lasting = dir.ends_with(LASTING);
    let machine = if is_lasting { dir.parent().expect("a worker directory") } else { dir };
    let host = machine.file_name().expect("a host name").to_string_lossy().into_owned();
    // The lock file shows an agent that a keeper has run here.
    fs::write(dir.join(LOCK), "").expect("the directory exists");
    sys::message_pair().map(|(ours, theirs)| {
        let mut inner = keepers.0.borrow_mut();
        let successes = inner.successes.clone();
        let keeper = inner.keepers.entry((host.clone(), is_lasting)).or_insert_with(|| Keeper {
            host,
            is_lasting,
            is_stopped: false,
            agent: None,
            term: None,
            held: BTreeMap::new(),
            successes,
        });
        keeper.welcome(theirs);
        ours
    })
}

impl Keepers {
    /// Makes these the keepers that agents on this thread connect to.
    pub(crate) fn install(processes: Processes) -> Self {
        let (keepers, buffer) = (BTreeMap::new(), vec![0; MESSAGE_BYTES_MAX]);
        let successes = Successes::default();
        let this = Self(Rc::new(RefCell::new(Inner { processes, successes, keepers, buffer })));
        KEEPERS.set(Some(this.clone()));
        this
    }

    /// Returns the successes that the keepers have seen.
    pub(crate) fn successes(&self) -> Successes {
        self.0.borrow().successes.clone()
    }

    /// Returns when the next task exits, and on which machine.
    pub(crate) fn next_exit(&self) -> Option<(Duration, String)> {
        let inner = self.0.borrow();
        let first = |keeper: &Keeper| {
            Some((keeper.tasks().map(|it| it.ends_at).min()?, keeper.host.clone()))
        };
        inner.keepers.values().filter_map(first).min()
    }

    /// Kills a machine's keepers and their tasks. `which` lists the `is_lasting` values to kill.
    pub(crate) fn kill(&self, host: &str, which: &[bool]) {
        let is_spared =
            |(machine, lasting): &(String, bool)| machine != host || !which.contains(lasting);
        let mut inner = self.0.borrow_mut();
        for (_, killed) in inner.keepers.extract_if(.., |keeper, _| !is_spared(keeper)) {
            killed.lose_results();
        }
    }

    /// Suspends or resumes a machine's keepers and their tasks.
    pub(crate) fn set_stopped(&self, host: &str, is_stopped: bool) {
        let mut inner = self.0.borrow_mut();
        let there = inner.keepers.values_mut().filter(|keeper| keeper.host == host);
        there.for_each(|keeper| keeper.is_stopped = is_stopped);
    }

    /// Advances every keeper. `elapsed` is the simulated time, and `boottime` reads a machine's
    /// clock.
    pub(crate) fn step(&self, elapsed: Duration, boottime: impl Fn(&str) -> Duration) {
        let mut inner = self.0.borrow_mut();
        let Inner { processes, keepers, buffer, .. } = &mut *inner;
        keepers.retain(|(host, _), keeper| {
            let nanos = boottime(host).as_nanos();
            let now = BootNs(u64::try_from(nanos).expect("a simulation is short"));
            if keeper.is_stopped {
                return !keeper.is_killed_by_its_timer(now);
            }
            keeper.handle_requests(buffer, processes, elapsed, now);
            keeper.tick(elapsed, now);
            keeper.collect();
            // A keeper exits when it is asked to, or is no longer needed.
            keeper.is_needed()
        });
    }
}

impl Keeper {
    fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.held.values().filter_map(|held| held.task.as_ref())
    }

    /// R8: the kernel timer works even while the keeper is suspended.
    fn is_killed_by_its_timer(&self, now: BootNs) -> bool {
        let is_due = self.term.is_some_and(|(term, is_over)| !is_over && term.deadline <= now);
        let is_overrun = self.tasks().filter_map(|it| it.grace).any(|it| it.deadline() <= now);
        let is_killed = is_due && !self.is_lasting || is_overrun;
        if is_killed {
            tracing::info!(host = self.host, "the kernel kills a keeper");
            self.lose_results();
        }
        is_killed
    }

    /// A killed keeper takes with it the results that are not on disk yet.
    fn lose_results(&self) {
        let unsaved = self.held.values().filter(|held| !held.is_saved);
        unsaved.for_each(|held| self.successes.excuse(&held.dispatch()));
    }

    /// Saves results while no agent is connected, as the collectors of a real keeper do.
    fn collect(&mut self) {
        for held in self.held.values_mut().filter(|held| self.agent.is_none() && !held.is_saved) {
            let outcome = match held.exit.as_ref().map(|exit| (exit.status, exit.cause)) {
                Some((Status::Code(0), Cause::Itself)) => Outcome::Succeeded { outputs: None },
                Some((Status::Code(code), Cause::Itself)) => Outcome::Exited { code },
                Some(_) | None => continue,
            };
            let report = report(held.dispatch(), outcome, Usage::default());
            SavedResults::new(Path::new(&self.host)).save(report).expect("the directory exists");
            held.is_saved = true;
        }
    }

    fn is_needed(&self) -> bool {
        let holds = self.term.is_some_and(|(_, is_over)| !is_over);
        let holds_on = |held: &Held| held.task.is_some() || self.is_lasting;
        self.agent.is_some() || holds || self.held.values().any(holds_on)
    }

    fn welcome(&mut self, agent: OwnedFd) {
        // The agent waits for this response on the only thread, so the keeper must resume.
        self.is_stopped = false;
        let (version, containment) = (VERSION, Containment::Pidns);
        let term = self.term.filter(|(_, is_over)| !is_over).map(|(term, _)| term);
        // Without `has_grace`, the agent takes this keeper for an old one, and keeps replacing it.
        let abilities = r#"{"has_namespace": false, "has_landlock": false, "has_grace": true}"#;
        let abilities = serde_json::from_str(abilities).expect("these are the fields");
        say(&agent, &KeeperEvent::Welcome { version, containment, term, abilities }, &[]);
        for (&key, held) in &self.held {
            let (memo, exit) = (held.memo.clone(), held.exit.clone());
            say(&agent, &KeeperEvent::Held { key, memo, exit }, &held.pipes);
        }
        say(&agent, &KeeperEvent::Ready, &[]);
        self.agent = Some(agent);
    }

    fn handle_requests(
        &mut self,
        buffer: &mut [u8],
        processes: &Processes,
        elapsed: Duration,
        now: BootNs,
    ) {
        while let Some(agent) = &self.agent {
            match sys::receive(agent.as_fd(), buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Ok((0, _)) | Err(_) => self.agent = None,
                Ok((size, fds)) => {
                    let request = decode(&buffer[..size]).expect("both speak the same");
                    self.handle_request(request, fds, processes, elapsed, now);
                }
            }
        }
    }

    fn handle_request(
        &mut self,
        request: KeeperRequest,
        fds: Vec<OwnedFd>,
        processes: &Processes,
        elapsed: Duration,
        now: BootNs,
    ) {
        match request {
            KeeperRequest::Lease(new) if self.is_lasting => {
                let graces =
                    self.held.values_mut().filter_map(|it| it.task.as_mut()?.grace.as_mut());
                for grace in graces.filter(|it| it.worker == new.worker) {
                    grace.ends_at = grace.ends_at.max(Grace::new(grace.span, &new).ends_at);
                }
                if over_at(&new) > now {
                    self.term = Some((new, false));
                }
            }
            KeeperRequest::Lease(new) => {
                let is_over = |(old, is_over): (LeaseGrant, bool)| is_over || over_at(&old) <= now;
                let is_revival =
                    self.term.is_some_and(|old| old.0.epoch == new.epoch && is_over(old));
                if !is_revival && over_at(&new) > now {
                    self.term = Some((new, false));
                } else if let Some(agent) = &self.agent {
                    say(agent, &KeeperEvent::Over { epoch: new.epoch }, &[]);
                }
            }
            KeeperRequest::Start(spawn) => self.start(spawn, fds, processes, elapsed, now),
            KeeperRequest::Stop { key, grace } => {
                let task = self.held.get_mut(&key).and_then(|held| held.task.as_mut());
                if let Some(task) = task {
                    let grace = if task.is_polite { DurationMs(1) } else { grace };
                    let by = elapsed + Duration::from_millis(grace.0);
                    if by < task.ends_at {
                        (task.ends_at, task.end) =
                            (by, (Status::Signal(libc::SIGTERM), Cause::Stopped));
                    }
                }
            }
            KeeperRequest::KillAll => self.kill_all(elapsed),
            KeeperRequest::Revoke => {
                if !self.is_lasting {
                    self.kill_all(elapsed);
                }
                if let Some((_, is_over)) = &mut self.term {
                    *is_over = true;
                }
            }
            KeeperRequest::Forget(keys) => keys.iter().for_each(|key| drop(self.held.remove(key))),
            KeeperRequest::End => {
                self.held.clear();
                (self.term, self.agent) = (None, None);
            }
        }
    }

    fn start(
        &mut self,
        spawn: Spawn,
        mut fds: Vec<OwnedFd>,
        processes: &Processes,
        elapsed: Duration,
        now: BootNs,
    ) {
        let Spawn { key, epoch, program, memo, forget, grace, .. } = spawn;
        forget.iter().for_each(|key| drop(self.held.remove(key)));
        let holds = |(term, is_over): (LeaseGrant, bool)| {
            term.epoch == epoch && !is_over && now < over_at(&term)
        };
        if !self.term.is_some_and(holds) {
            return self.send(&KeeperEvent::Late { key });
        }
        let number = |name: &str| -> u64 {
            let found = program.env.iter().find(|(known, _)| known == name);
            found.map_or(0, |(_, value)| value.parse().expect("it is a number"))
        };
        let dispatch = dispatch_of(&memo.0).expect("an agent wrote it");
        if dispatch.attempt.0 > 1 {
            tracing::info!(%dispatch, "not the first attempt");
        }
        let code = i32::from(u64::from(dispatch.attempt.0) <= number("FAILS"));
        let pipes = fds.split_off(2);
        let task = Task {
            _running: processes.begin(&self.host, dispatch),
            _pipes: fds,
            ends_at: elapsed + Duration::from_millis(number("MS")),
            end: (Status::Code(code), Cause::Itself),
            is_polite: number("POLITE") == 1,
            grace: grace.0.zip(self.term).map(|(span, (term, _))| Grace::new(span, &term)),
        };
        self.held.insert(key, Held { memo, pipes, task: Some(task), exit: None, is_saved: false });
    }

    fn tick(&mut self, elapsed: Duration, now: BootNs) {
        if let Some((term, is_over)) = &mut self.term
            && !*is_over
            && over_at(term) <= now
        {
            *is_over = true;
            if !self.is_lasting {
                self.kill_all(elapsed);
            } else if self.held.values().any(|held| held.task.is_some()) {
                tracing::info!(host = self.host, "goes on: the lease is over");
            }
        }
        for task in self.held.values_mut().filter_map(|held| held.task.as_mut()) {
            // This is later than a real keeper kills, and so leaves the leader less room.
            if task.grace.is_some_and(|grace| grace.deadline().before(LEAD) <= now) {
                tracing::info!(host = self.host, "killed: the grace is over");
                (task.ends_at, task.end) =
                    (elapsed, (Status::Signal(libc::SIGKILL), Cause::LeaseOver));
            }
        }
        let is_due = |held: &Held| held.task.as_ref().is_some_and(|task| task.ends_at <= elapsed);
        let due = self.held.iter_mut().filter(|(_, held)| is_due(held));
        let exits: Vec<Exit> = due
            .filter_map(|(&key, held)| {
                let (status, cause) = held.task.take()?.end;
                if (status, cause) == (Status::Code(0), Cause::Itself) {
                    self.successes.add(held.dispatch());
                }
                let (usage, killed_names) = (Usage::default(), Since::default());
                let exit =
                    Exit { key, status, cause, usage, killed_names, has_killed_job: Since(false) };
                held.exit = Some(exit.clone());
                Some(exit)
            })
            .collect();
        exits.into_iter().for_each(|exit| self.send(&KeeperEvent::Exited(exit)));
    }

    fn kill_all(&mut self, elapsed: Duration) {
        for task in self.held.values_mut().filter_map(|held| held.task.as_mut()) {
            tracing::info!(host = self.host, "killed: the lease is over");
            (task.ends_at, task.end) = (elapsed, (Status::Signal(libc::SIGKILL), Cause::LeaseOver));
        }
    }

    fn send(&self, event: &KeeperEvent) {
        if let Some(agent) = &self.agent {
            say(agent, event, &[]);
        }
    }
}

/// Returns when a healthy keeper kills its tasks: shortly before the kernel timer would.
fn over_at(term: &LeaseGrant) -> BootNs {
    term.deadline.before(LEAD)
}

fn say(agent: &OwnedFd, event: &KeeperEvent, pipes: &[OwnedFd]) {
    let pipes: Vec<_> = pipes.iter().map(AsFd::as_fd).collect();
    // If the agent is gone, the next receive detects that.
    let _ = sys::send(agent.as_fd(), &encode(event).expect("an event is serializable"), &pipes);
}
