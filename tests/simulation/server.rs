//! Simulated servers: the real node and leader duties, with simulated clients and operators.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::internal::leader::{self, Caps, Sessions};
use quorate::internal::protocol;
use quorate_model::command::{AbandonJob, DecideTask, ForgetWorker, SetEligibility};
use quorate_model::{Command, DurationMs, Job, ManualAction, Request, State, Task, TaskId};
use quorate_model::{TaskStatus, Worker, WorkerId};
use quorate_raft::codec::{self, Service};
use quorate_raft::{Node, OpenError, Options, Start, ask_to_join, platform};
use tokio_util::sync::CancellationToken;
use turmoil::net::{TcpListener, TcpStream};

use crate::background;
use crate::damage::Damage;
use crate::disk::{Image, SimDisk};
use crate::engine::RemoteEngine;
use crate::machines::Machines;
use crate::oracle::Oracle;
use crate::processes::Processes;
use crate::rng::Rng;

/// The port that every server listens on.
pub(super) const PORT: u16 = 7400;

/// How long a submission may take before its outcome counts as unknown.
const SUBMIT_DEADLINE: Duration = Duration::from_secs(3);

/// How long an operator waits for the worker of a pinned job to return.
const ORPHAN_MAX: DurationMs = DurationMs(15_000);

/// The file that [`OperatorAction::BackUp`] writes.
pub(super) const BACKUP: &str = "backup";

/// Timeout of a join request.
const JOIN_DEADLINE: Duration = Duration::from_secs(2);

/// The delay between join attempts.
const JOIN_PAUSE: Duration = Duration::from_millis(300);

/// The delay after a failed start, long enough for its tasks to end even on a slow disk.
const RESTART_PAUSE: Duration = Duration::from_secs(3);

/// How often an operator polls for an action, and the timeout of that action.
const OPERATE_EVERY: Duration = Duration::from_millis(50);
const OPERATE_DEADLINE: Duration = Duration::from_secs(5);

/// The handshake timeout.
const GREETING_MAX: Duration = Duration::from_secs(5);

/// How long to wait if a connection could not be accepted.
const ACCEPT_RETRY: Duration = Duration::from_millis(1);

/// Possible snapshot intervals in log entries. Most are small, to produce many snapshots.
const SNAPSHOT_AFTER: [u64; 3] = [20, 100, 100_000];

/// The size of a log segment. It is small, to produce many segments.
const SEGMENT_BYTES: u64 = 32 * 1024;

/// The state shared by all servers and the test harness.
#[derive(Clone, Debug)]
pub(super) struct Servers {
    pub(super) machines: Machines,
    pub(super) oracle: Oracle,
    /// The task processes on the workers, which operators can inspect.
    processes: Processes,
    /// The remote engine, which operators can inspect too.
    pub(super) engine: RemoteEngine,
    /// The running servers and their pending actions.
    running: Arc<Mutex<Running>>,
    /// The worker lease duration.
    pub(super) lease: Duration,
    pub(super) names: Vec<String>,
}

#[derive(Debug)]
struct Running {
    nodes: BTreeMap<String, Node>,
    /// The number of each host's latest process, and the total number of processes started.
    processes: BTreeMap<String, u64>,
    begun: u64,
    rng: Rng,
    /// Whether clients still submit new work.
    is_open: bool,
    /// Whether the first server has bootstrapped the cluster, which happens only once.
    is_founded: bool,
    orders: BTreeMap<String, OperatorAction>,
    /// The corruption to inject at each node's next start.
    damages: BTreeMap<String, Damage>,
    /// Each node's log as it was before its last start.
    old_logs: BTreeMap<String, Image>,
    /// Hosts with an operator action in progress.
    operating: BTreeSet<String>,
    /// Hosts whose node was removed from the cluster.
    removed: Vec<String>,
    /// Hosts that are permanently unreachable.
    given_up: BTreeSet<String>,
    violations: Vec<String>,
    /// Counts of operator commands, by kind.
    steered: BTreeMap<&'static str, u64>,
}

/// An operator action.
#[derive(Clone, Debug)]
pub(super) enum OperatorAction {
    /// Transfers leadership to another node.
    Transfer,
    /// Removes the node of a host from the cluster.
    Remove(String),
    /// Shuts the node down gracefully.
    Shutdown,
    /// Writes a backup to [`BACKUP`]. The first server restores it if it starts without data.
    BackUp,
    Propose(Box<Request>),
}

impl Servers {
    pub(super) fn new(
        machines: Machines,
        oracle: Oracle,
        processes: Processes,
        lease: Duration,
        names: Vec<String>,
        seed: u64,
    ) -> Self {
        let running = Running {
            nodes: BTreeMap::new(),
            processes: BTreeMap::new(),
            begun: 0,
            rng: Rng::new(seed),
            is_open: true,
            is_founded: false,
            orders: BTreeMap::new(),
            damages: BTreeMap::new(),
            old_logs: BTreeMap::new(),
            operating: BTreeSet::new(),
            removed: Vec::new(),
            given_up: BTreeSet::new(),
            violations: Vec::new(),
            steered: BTreeMap::new(),
        };
        let running = Arc::new(Mutex::new(running));
        Self {
            machines,
            oracle,
            processes,
            engine: RemoteEngine::new(!seed),
            running,
            lease,
            names,
        }
    }

    /// Informs the operators that a host is permanently unreachable.
    pub(super) fn give_up(&self, host: &str) {
        self.lock().given_up.insert(host.to_owned());
    }

    /// Returns the running nodes.
    pub(super) fn nodes(&self) -> BTreeMap<String, Node> {
        self.lock().nodes.clone()
    }

    /// Returns a host whose node believes that it is the leader.
    pub(super) fn leader(&self) -> Option<String> {
        let leads = |(_, node): &(String, Node)| node.leadership().borrow().leads;
        self.nodes().into_iter().find(leads).map(|(name, _)| name)
    }

    /// Returns the running nodes that the leader lists as members. A node may have been removed
    /// without the harness being notified.
    pub(super) fn members(&self) -> Vec<Node> {
        let nodes = self.nodes();
        let known = self.leader().map(|leader| nodes[&leader].status().members);
        let counts = |node: &Node| {
            known.as_ref().is_none_or(|all| all.iter().any(|one| one.id == node.id()))
        };
        nodes.into_values().filter(counts).collect()
    }

    /// Schedules corruption for the next start of a node that has just stopped.
    pub(super) fn damage(&self, name: &str, damage: Damage) {
        self.lock().damages.insert(name.to_owned(), damage);
    }

    /// Returns the unique number of a host's current or last process.
    pub(super) fn process(&self, name: &str) -> u64 {
        self.lock().processes.get(name).copied().unwrap_or_default()
    }

    fn register_process(&self, name: &str, node: &Node) {
        let mut inner = self.lock();
        inner.nodes.insert(name.to_owned(), node.clone());
        inner.begun += 1;
        let process = inner.begun;
        inner.processes.insert(name.to_owned(), process);
    }

    /// Drops the handle of a stopped node, which would keep it alive, and its pending actions.
    pub(super) fn forget(&self, name: &str) {
        let mut inner = self.lock();
        inner.orders.remove(name);
        inner.damages.remove(name);
        inner.operating.remove(name);
        let gone = inner.nodes.remove(name);
        // Release the lock first, because dropping a node may call back into this type.
        drop(inner);
        drop(gone);
    }

    /// Returns whether the leader sees all servers as voters and no membership change in progress.
    pub(super) fn are_all_voters(&self) -> bool {
        let leaders = self.nodes().into_values().map(|node| node.status());
        leaders.filter(|status| status.leads).any(|status| {
            let voters = status.members.iter().filter(|member| member.voter).count();
            voters == self.names.len() && voters == status.members.len() && !status.members_changing
        })
    }

    /// Stops new submissions and operator actions.
    pub(super) fn close(&self) {
        let mut inner = self.lock();
        inner.is_open = false;
        inner.orders.clear();
    }

    /// Queues an operator action at host `name`, if it is running.
    pub(super) fn order(&self, name: &str, order: OperatorAction) {
        let mut inner = self.lock();
        if inner.nodes.contains_key(name) {
            inner.orders.insert(name.to_owned(), order);
        }
    }

    /// Returns whether no operator action is queued or in progress.
    pub(super) fn are_left_alone(&self) -> bool {
        let inner = self.lock();
        inner.orders.is_empty() && inner.operating.is_empty()
    }

    /// Returns the hosts whose node was removed since the last call.
    pub(super) fn removed(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().removed)
    }

    pub(super) fn steered(&self) -> BTreeMap<&'static str, u64> {
        self.lock().steered.clone()
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    fn violated(&self, what: String) {
        self.lock().violations.push(what);
    }

    fn roll<T>(&self, roll: impl FnOnce(&mut Rng) -> T) -> T {
        roll(&mut self.lock().rng)
    }

    fn lock(&self) -> MutexGuard<'_, Running> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a server until it stops.
    pub(super) async fn run(self, name: String) -> turmoil::Result {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
        let log = self.machines.disks(&name).first().map(SimDisk::image).unwrap_or_default();
        let node = match self.open_damaged(&name).await {
            Ok(node) => node,
            Err(error) => {
                let is_broken = self.machines.disks(&name).iter().any(|disk| disk.is_failing());
                if !is_broken {
                    self.violated(format!("{name} does not start: {error}"));
                }
                return Ok(());
            }
        };
        node.fit_elections_to(self.lease);
        self.lock().old_logs.insert(name.clone(), log);
        self.register_process(&name, &node);
        let sessions = Arc::new(Sessions::new(node.clone(), Arc::default(), self.lease));
        let stop = CancellationToken::new();
        platform::spawn(leader::run(
            node.clone(),
            Arc::clone(&sessions),
            Arc::default(),
            Arc::new(Caps::new(u64::MAX, u64::MAX)),
            stop.clone(),
        ));
        platform::spawn(accept(listener, node.clone(), sessions));
        platform::spawn(self.clone().operate(name.clone(), node.clone()));
        for _ in 0..2 {
            platform::spawn(self.clone().submit(node.clone()));
        }
        let reason = node.stopped().await;
        tracing::info!(reason, "the process ends");
        stop.cancel();
        self.forget(&name);
        Ok(())
    }

    /// Opens a node after injecting any scheduled corruption. If the node refuses to start, undoes
    /// the corruption and tries again.
    async fn open_damaged(&self, name: &str) -> Result<Node, OpenError> {
        let damage = self.lock().damages.remove(name);
        let inflicted = damage.and_then(|damage| {
            let (log, old) = (self.machines.disks(name).pop()?, self.lock().old_logs.remove(name)?);
            Some((damage, self.roll(|rng| damage.inflict(name.as_ref(), log, old, rng))?))
        });
        if let Some((damage, remedy)) = inflicted {
            if let Ok(node) = self.open(name).await {
                tracing::info!(?damage, "started despite corruption");
                if !damage.is_tolerable() {
                    self.violated(format!("{name} starts in spite of {damage:?}"));
                }
                remedy.withhold();
                return Ok(node);
            }
            tracing::info!(?damage, "refused to start with corruption");
            drop(remedy);
            tokio::time::sleep(RESTART_PAUSE).await;
        }
        self.open(name).await
    }

    async fn open(&self, name: &str) -> Result<Node, OpenError> {
        let (dir, address) = (PathBuf::from(name), format!("{name}:{PORT}"));
        let start = if quorate_raft::holds_node(&dir) {
            Start::Resume
        } else if name == self.names[0] && std::fs::exists(BACKUP).unwrap() {
            quorate_raft::restore(BACKUP.as_ref(), &dir, None).await?;
            self.machines.move_disk(name, &dir.join("wal"));
            Start::Resume
        } else if name == self.names[0] && !self.lock().is_founded {
            self.lock().is_founded = true;
            Start::Bootstrap
        } else {
            self.join(&address).await
        };
        let mut options = Options::new(dir, address, start);
        options.snapshot_after_entries = self.roll(|rng| rng.pick(&SNAPSHOT_AFTER));
        options.wal_segment_bytes = SEGMENT_BYTES;
        Node::open(options).await
    }

    async fn join(&self, address: &str) -> Start {
        // Ask in turn, because random choices can miss the only member for a minute.
        let mut at = self.roll(|rng| rng.index(self.names.len()));
        loop {
            at = (at + 1) % self.names.len();
            let seed = format!("{}:{PORT}", self.names[at]);
            if seed == address && self.names.len() > 1 {
                continue;
            }
            match ask_to_join(&seed, None, address, true, JOIN_DEADLINE.max(self.lease)).await {
                Ok(joined) => {
                    return Start::Join { node_id: joined.node, cluster_id: joined.cluster };
                }
                Err(error) => tracing::debug!(%error, "could not join"),
            }
            tokio::time::sleep(JOIN_PAUSE).await;
        }
    }

    /// Performs the operator actions queued for this server.
    async fn operate(self, name: String, node: Node) {
        loop {
            tokio::time::sleep(OPERATE_EVERY).await;
            self.machines.note_followed(&name, Duration::from_millis(node.wall_time().0));
            let Some(order) = self.take_order(&name) else { continue };
            match order {
                OperatorAction::Transfer => {
                    drop(node.transfer_leadership(None, OPERATE_DEADLINE).await);
                }
                OperatorAction::Remove(other) => self.remove(&node, other).await,
                OperatorAction::Shutdown => node.shutdown().await,
                OperatorAction::BackUp => back_up(&node).await,
                OperatorAction::Propose(request) => {
                    drop(node.propose(*request, OPERATE_DEADLINE).await);
                }
            }
            self.lock().operating.remove(&name);
        }
    }

    fn take_order(&self, name: &str) -> Option<OperatorAction> {
        let mut inner = self.lock();
        let order = inner.orders.remove(name)?;
        inner.operating.insert(name.to_owned());
        Some(order)
    }

    async fn remove(&self, node: &Node, other: String) {
        let address = format!("{other}:{PORT}");
        let status = node.status();
        let voters = status.members.iter().filter(|member| member.voter).count();
        let member = status.members.iter().find(|member| member.address == address);
        let Some(member) = member.filter(|_| voters == self.names.len()) else { return };
        if node.remove(member.id, OPERATE_DEADLINE).await.is_ok() {
            tracing::info!(other, "left the cluster");
            self.lock().removed.push(other);
        }
    }

    /// Returns routine operator commands. They resolve held tasks, occasionally drain a worker
    /// (except in the liveness phase), and remove a worker that cannot return once nothing runs
    /// on it.
    fn operator_requests(&self, node: &Node, is_open: bool) -> Vec<Request> {
        const VERDICTS: [ManualAction; 3] =
            [ManualAction::Retry, ManualAction::Failed, ManualAction::Succeeded];
        let (drains, undrains) = self.roll(|rng| (rng.percent(5), rng.percent(30)));
        let given_up = self.lock().given_up.clone();
        let mut alive = self.engine.busy_tasks();
        alive.extend(self.processes.alive().iter().map(|(_, dispatch)| dispatch.task));
        let (verdict, nth) = self.roll(|rng| (rng.pick(&VERDICTS), rng.index(5)));
        let verdict_for = |task| {
            let would_repeat = verdict == ManualAction::Retry && self.oracle.is_plain(task);
            if would_repeat { ManualAction::Failed } else { verdict }
        };
        node.with_state(|state| {
            let held = state.runs().iter().flat_map(|(&run, found)| {
                let held = |task: &Task| task.status == TaskStatus::Held;
                let held = (0..).zip(&found.tasks).filter(move |(_, task)| held(task));
                held.map(move |(index, _)| TaskId { run, index })
            });
            let mut requests: Vec<Request> =
                held.map(|task| decide(task, verdict_for(task))).collect();
            requests.extend(background::missing(state));
            requests.extend(self.abandonments(state));
            let workers = state.workers();
            let is_abandoned = |worker: &Worker| {
                let is_away = !worker.is_live() && !worker.running.is_empty();
                let is_given_up = given_up.contains(worker.name.as_str());
                // A worker whose power fails before it learns its new epoch returns with a new id.
                let is_successor = |it: &Worker| it.name == worker.name && it.epoch > worker.epoch;
                let is_replaced = || {
                    workers.iter().any(|(_, it)| is_successor(it))
                        && !self.processes.has_begun_in(worker.epoch)
                };
                is_away && (is_given_up || is_replaced()) && worker.running.is_disjoint(&alive)
            };
            let abandoned = workers.iter().filter(|(_, worker)| is_abandoned(worker));
            requests.extend(abandoned.map(|(&worker, _)| forget(worker)));
            let drained = workers.iter().filter(|(_, worker)| worker.drain.is_some());
            if !is_open || undrains {
                requests.extend(drained.map(|(&worker, _)| set_eligibility(worker, true)));
            } else if drains && let Some((&worker, _)) = workers.iter().nth(nth) {
                requests.push(set_eligibility(worker, false));
            }
            requests
        })
    }

    /// Returns requests to abandon the jobs that are stuck and that the engine does not run.
    fn abandonments(&self, state: &State) -> Vec<Request> {
        let is_stuck = |job: &Job| {
            let is_overdue = job.orphan.is_some_and(|it| it.due.after(ORPHAN_MAX) < state.now());
            job.needs_operator || job.is_pinned && is_overdue
        };
        let mut requests = Vec::new();
        for (&run, found) in state.runs().iter() {
            for (index, task) in (0..).zip(&found.tasks) {
                let job = task.running_attempt().and_then(|attempt| attempt.job.as_deref());
                if let Some(job) = job.filter(|job| is_stuck(job) && self.engine.block(&job.name)) {
                    let (task, job) = (TaskId { run, index }, Some(job.name.clone()));
                    let (by, comment) = (String::new(), String::new());
                    requests
                        .push(Command::AbandonJob(AbandonJob { task, job, by, comment }).into());
                }
            }
        }
        requests
    }

    /// A client of this server, which submits requests and reports their outcomes to the oracle.
    async fn submit(self, node: Node) {
        loop {
            let pause = self.roll(|rng| rng.ms(500..=4_000));
            tokio::time::sleep(pause).await;
            let is_open = self.lock().is_open;
            for request in self.operator_requests(&node, is_open) {
                let counted = if matches!(request.command, Command::DecideTask(_)) {
                    "held tasks decided"
                } else if matches!(request.command, Command::SetEligibility(_)) {
                    "drains and their ends"
                } else if matches!(request.command, Command::ForgetWorker(_)) {
                    "workers forgotten"
                } else if matches!(request.command, Command::AbandonJob(_)) {
                    "jobs abandoned"
                } else {
                    "routines begun"
                };
                let done = node.propose(request, SUBMIT_DEADLINE).await;
                if done.is_ok_and(|done| done.answer.reply.is_ok()) {
                    *self.lock().steered.entry(counted).or_default() += 1;
                }
            }
            if !is_open {
                continue;
            }
            if let Some(cancel) = self.oracle.cancel() {
                let _ = node.propose(cancel, SUBMIT_DEADLINE).await;
            }
            let submission = self.oracle.ask();
            let answer = node.propose(submission.request.clone(), SUBMIT_DEADLINE).await;
            // Once its key has expired, a repeat is refused, because its run exists.
            let is_refused = answer.as_ref().is_ok_and(|it| it.answer.reply.is_err());
            let log_time = Duration::from_millis(node.with_state(State::now).0);
            if !(is_refused && self.machines.has_skipped_a_day(log_time)) {
                submission.answered(answer);
            }
        }
    }
}

async fn back_up(node: &Node) {
    let Ok(mut chunks) = node.backup(None, OPERATE_DEADLINE).await else { return };
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.recv().await {
        bytes.extend(chunk.unwrap());
    }
    std::fs::write(BACKUP, bytes).unwrap();
}

fn decide(task: TaskId, verdict: ManualAction) -> Request {
    let (by, comment, outputs) = (String::new(), String::new(), None);
    Command::DecideTask(DecideTask { task, verdict, only_held: true, outputs, by, comment }).into()
}

fn forget(worker: WorkerId) -> Request {
    Command::ForgetWorker(ForgetWorker { worker }).into()
}

fn set_eligibility(worker: WorkerId, is_eligible: bool) -> Request {
    let (reason, by) = (String::new(), String::new());
    Command::SetEligibility(SetEligibility { worker, is_eligible, reason, by }).into()
}

async fn accept(listener: TcpListener, node: Node, sessions: Arc<Sessions>) {
    loop {
        let (stream, _) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "could not accept a connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let (node, sessions) = (node.clone(), Arc::clone(&sessions));
        platform::spawn(async move {
            if let Err(error) = serve_connection(stream, node, sessions).await {
                tracing::debug!(%error, "connection refused");
            }
        });
    }
}

async fn serve_connection(
    stream: TcpStream,
    node: Node,
    sessions: Arc<Sessions>,
) -> Result<(), codec::FrameError> {
    let (connection, hello) = codec::accept(stream, node.cluster(), GREETING_MAX).await?;
    match hello.service {
        Service::Raft | Service::Forward => node.serve(connection, hello).await,
        Service::Worker => sessions.serve(protocol::from_connection(connection)).await,
        Service::Files => {}
    }
    Ok(())
}
