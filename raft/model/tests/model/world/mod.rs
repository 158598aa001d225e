//! An abstract cluster simulation: one log, changing leaders, crashing workers, and messages that
//! are lost, delayed and duplicated. The invariants are in [`ledger`].

pub(crate) mod dag;
mod ledger;
mod node;
mod operator;
pub(crate) mod rules;

use std::collections::BTreeSet;

use quorate_model::command::{
    AdvanceClock, BeginWorkerShutdown, CancelRun, EndLease, PutSetting, PutWorkflow,
    RecordDelivery, RegisterWorker, StartRun, UpgradeCluster, WorkflowSource,
};
use quorate_model::workflow::{Concurrency, OnMasterLoss, PRIORITY_MAX};
use quorate_model::{
    AlertKind, Answer, Channel, Command, DurationMs, Effect, Epoch, FormatVersion, IdempotencyKey,
    LeaseEnd, Rejection, Reply, Request, RunId, SettingValue, StopReason, UnixMs, WorkerId, plan,
};
use uuid::Uuid;

use crate::notation;
use crate::replicas::Replicas;
use crate::rng::Rng;
use ledger::Ledger;
use node::Node;

pub(crate) use operator::{VERDICTS, is_held};

/// The limit on messages in flight. Beyond it, the oldest are lost.
const IN_FLIGHT_MAX: usize = 200;

/// The number of steps within which a healed cluster must finish all work.
const HEALING_STEPS_MAX: usize = 20_000;

/// Slots of the pool while it is open.
const POOL_SLOTS: u32 = 2;

/// A pending proposal, and who receives its response.
#[derive(Clone, Debug)]
enum Proposal {
    Start { client: usize },
    Cancel { run: RunId },
    Register { node: usize, asked: u64, key_number: u64, register: Box<RegisterWorker> },
    Report { node: usize, report: Box<quorate_model::command::ReportTask> },
    Command(Box<Command>),
}

/// A client that submits one run, and retries with the same idempotency key until it is answered.
#[derive(Clone, Debug)]
struct Client {
    run: RunId,
    request: Request,
    answered: bool,
}

pub(crate) struct World {
    rng: Rng,
    replicas: Replicas,
    ledger: Ledger,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    to_leader: Vec<Proposal>,
    to_workers: Vec<Effect>,
    /// True time. The clock of a leader differs from it by its skew.
    now: u64,
    skew: u64,
    /// Whether fault injection has stopped.
    healed: bool,
    /// The concurrency limit that most versions of the workflow use.
    concurrency: Concurrency,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let count = 1 + rng.index(4);
        let nodes = (0..count).map(|at| Node::new(at, 1 + rng.below(3))).collect();
        let concurrency = dag::concurrency(&mut rng);
        let (name, definition) = (notation::name("inner"), dag::inner(&mut rng));
        let put = PutWorkflow { name, definition, expected: None, commit: Default::default() };
        let first = Proposal::Command(Box::new(Command::PutWorkflow(put)));
        Self {
            rng,
            concurrency,
            replicas: Replicas::default(),
            ledger: Ledger::default(),
            nodes,
            clients: Vec::new(),
            to_leader: vec![first, Proposal::Command(Box::new(channel()))],
            to_workers: Vec::new(),
            now: 1_000_000,
            skew: 0,
            healed: false,
        }
    }

    /// Raises the cluster to the latest version.
    pub(crate) fn upgrade(&mut self) {
        let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: false };
        self.commit_command(Command::UpgradeCluster(upgrade));
    }

    pub(crate) fn commit_command(&mut self, command: Command) {
        self.commit_entry(&[Proposal::Command(command.into())]);
    }

    /// Performs one random action.
    pub(crate) fn step(&mut self) {
        self.now += self.rng.below(60);
        match self.rng.below(20) {
            0 if self.clients.len() < 12 => self.new_client(),
            1 => self.retry_submissions(),
            2 => self.crash_or_restart(),
            3 => self.lose_lease(),
            4 if self.rng.percent(30) => self.begin_to_leave(),
            4 => self.change_leader(),
            5 if self.rng.percent(20) => self.set_pool(),
            5 if self.rng.percent(50) => self.decide(),
            5 if self.rng.percent(50) => self.cancel(),
            5 => self.pause_or_resume(),
            6 => self.replicas.take_snapshot(),
            7 | 8 => self.lead(),
            9..=12 => self.work(),
            13..=15 => self.deliver(),
            _ => self.commit(),
        }
        self.ledger.watch(&self.replicas.state);
    }

    /// Returns the replies, effects and statuses that occurred.
    pub(crate) fn seen(self) -> BTreeSet<String> {
        self.replicas.seen
    }

    /// Stops injecting faults and asserts that every run finishes.
    pub(crate) fn heal(&mut self) {
        self.healed = true;
        self.now = self.now.max(self.replicas.state.now().0);
        self.skew = 0;
        for at in 0..self.nodes.len() {
            self.nodes[at].up = true;
            // A draining worker exits and restarts.
            if self.nodes[at].leaving {
                for task in self.nodes[at].crash() {
                    self.ledger.interrupted(task);
                }
                self.nodes[at].up = true;
            }
        }
        self.change_leader();
        for _ in 0..HEALING_STEPS_MAX {
            self.now += 50;
            self.retry_submissions();
            self.decide();
            self.resume_all();
            self.set_pool();
            self.lead();
            self.work();
            self.deliver();
            self.commit();
            self.ledger.watch(&self.replicas.state);
            let asked = self.clients.iter().all(|client| client.answered);
            let state = &self.replicas.state;
            let alerts_delivered =
                state.outboxes().values().all(|found| found.messages().next().is_none());
            let is_idle = alerts_delivered
                && state.next_schedule().is_none()
                && state.backfills().values().all(|backfill| backfill.is_finished());
            if asked && is_idle && state.runs().values().all(|run| run.has_ended()) {
                self.replicas.agree();
                return self.ledger.close(&self.replicas.state);
            }
        }
        let state = &self.replicas.state;
        panic!("work remains: {:?} {:#?} {:#?}", self.nodes, state.workers(), state.runs());
    }

    fn new_client(&mut self) {
        let number = self.clients.len() as u128 + 1;
        let run = RunId(Uuid::from_u128(number));
        let command = Command::StartRun(Box::new(self.start(run)));
        let key = Some(IdempotencyKey { key: format!("k{number}"), request_hash: 1 });
        self.clients.push(Client {
            run,
            request: Request { key, ..command.into() },
            answered: false,
        });
        self.send(&Proposal::Start { client: self.clients.len() - 1 });
    }

    /// Builds a new run, or a rerun of a finished one.
    fn start(&mut self, run: RunId) -> StartRun {
        let again = if self.rng.percent(50) {
            dag::again(&mut self.rng, &self.replicas.state, run)
        } else {
            None
        };
        again.unwrap_or_else(|| {
            let mut definition = dag::any(&mut self.rng);
            if self.replicas.state.cluster_version() >= FormatVersion::V3 && self.rng.percent(50) {
                rules::add(&mut self.rng, &mut definition);
            }
            if self.replicas.state.cluster_version() >= FormatVersion::V5 && self.rng.percent(40) {
                rules::add_conventions(&mut self.rng, &mut definition);
            }
            definition.concurrency = self.rng.percent(70).then(|| self.concurrency.clone());
            if self.replicas.state.cluster_version() >= FormatVersion::V6 && self.rng.percent(60) {
                (definition.has_safe_defaults.0, definition.concurrency) = (true, None);
            }
            let source = WorkflowSource::Inline { name: notation::name("w"), definition };
            let priority = self.rng.percent(20).then_some(-PRIORITY_MAX);
            StartRun { priority, ..StartRun::new(run, source) }
        })
    }

    fn retry_submissions(&mut self) {
        let unanswered = (0..self.clients.len()).filter(|&at| !self.clients[at].answered);
        for client in unanswered.collect::<Vec<_>>() {
            self.send(&Proposal::Start { client });
        }
    }

    fn crash_or_restart(&mut self) {
        let at = self.rng.index(self.nodes.len());
        let node = &mut self.nodes[at];
        if node.up {
            for task in node.crash() {
                self.ledger.interrupted(task);
            }
        } else {
            node.up = true;
        }
    }

    /// Starts draining a worker. It returns any assignment that is already in flight.
    fn begin_to_leave(&mut self) {
        let at = self.rng.index(self.nodes.len());
        let Some((worker, epoch)) = self.nodes[at].registration() else { return };
        self.nodes[at].leaving = true;
        let withdraw = Command::WithdrawWorker(BeginWorkerShutdown { worker, epoch });
        self.send(&Proposal::Command(Box::new(withdraw)));
    }

    /// Expires a lease. The worker has killed its tasks by the time the lease ends.
    fn lose_lease(&mut self) {
        let at = self.rng.index(self.nodes.len());
        let Some((worker, epoch)) = self.nodes[at].registration() else { return };
        for task in self.nodes[at].fence() {
            self.ledger.interrupted(task);
        }
        self.send(&Proposal::Command(Box::new(end_lease(worker, epoch))));
    }

    /// Elects a new leader, which knows only the state. The old leader's proposals are either
    /// committed now or lost. Messages from others may be lost.
    fn change_leader(&mut self) {
        let keep = |rng: &mut Rng| rng.percent(50);
        self.to_leader.retain(|_| keep(&mut self.rng));
        let is_of_leader =
            |one: &mut Proposal| matches!(one, Proposal::Command(_) | Proposal::Register { .. });
        let inherited: Vec<Proposal> = self.to_leader.extract_if(.., is_of_leader).collect();
        if !inherited.is_empty() {
            self.commit_entry(&inherited);
        }
        self.to_workers.retain(|_| keep(&mut self.rng));
        self.skew = if self.healed { 0 } else { self.rng.below(10_000) };
        self.to_workers.extend(self.replicas.state.outstanding());
    }

    /// Runs the leader's duties: timers, planning, schedules, alerts and lease expiry.
    fn lead(&mut self) {
        let state = &self.replicas.state;
        let mut commands = plan::decisions(state, &self.connected());
        let source = plan::MemoryDates { state, archived: &std::collections::BTreeMap::new() };
        commands.extend(plan::Dates::new(&source).refresh_waits().expect("it is in memory"));
        if state.next_deadline().is_some_and(|at| at <= self.clock().max(state.now())) {
            commands.push(Command::AdvanceClock(AdvanceClock {}));
        }
        let now = self.clock();
        let due = plan::due_schedules(state, now);
        commands
            .extend(plan::tick_decisions(&due, now, &|fire| Ok(fire.said.params.clone().into())));
        let backfills = plan::due_backfills(state);
        let params = |step: &plan::Step<'_>| Ok(step.due.backfill.params.clone().into());
        commands.extend(plan::steps(&backfills, &params));
        for (channel, message) in state.outgoing() {
            let is_delivered = self.healed || self.rng.percent(50);
            let failure = (!is_delivered).then(|| "no answer".to_owned());
            let (channel, message) = (channel.clone(), message.id);
            commands.push(Command::RecordDelivery(RecordDelivery { channel, message, failure }));
        }
        for (worker, epoch) in self.orphans() {
            if self.healed || self.rng.percent(10) {
                commands.push(end_lease(worker, epoch));
            }
        }
        for command in commands {
            self.send(&Proposal::Command(Box::new(command)));
        }
        if self.healed {
            self.to_workers = self.replicas.state.outstanding();
        }
    }

    /// Returns live registrations that no worker holds, after a crash or a lost response.
    fn orphans(&self) -> Vec<(WorkerId, Epoch)> {
        let workers = self.replicas.state.workers().iter();
        let live = workers.filter(|(_, found)| found.is_live());
        let registrations = live.map(|(&worker, found)| (worker, found.epoch));
        let claimed = |of: &(WorkerId, Epoch)| {
            self.nodes.iter().any(|node| node.registration().as_ref() == Some(of))
        };
        registrations.filter(|of| !claimed(of)).collect()
    }

    fn connected(&self) -> BTreeSet<WorkerId> {
        self.nodes.iter().filter_map(|node| Some(node.registration()?.0)).collect()
    }

    fn clock(&self) -> UnixMs {
        UnixMs(self.now - self.skew)
    }

    /// Lets every worker make progress and send its messages.
    fn work(&mut self) {
        for at in 0..self.nodes.len() {
            if !self.nodes[at].up {
                continue;
            }
            for task in self.nodes[at].work(&mut self.rng) {
                self.ledger.stopped(task);
            }
            self.renew(at);
            // Reports are sent regardless of registration, so they may be from an old epoch.
            if self.nodes[at].registration().is_none() && (self.healed || self.rng.percent(50)) {
                let (asked, key_number, register) = self.nodes[at].register();
                let register = Box::new(register);
                self.send(&Proposal::Register { node: at, asked, key_number, register });
            }
            for report in self.nodes[at].outbox.clone() {
                if !self.healed && self.rng.percent(60) {
                    continue;
                }
                self.send(&Proposal::Report { node: at, report: Box::new(report) });
            }
        }
    }

    /// Renews a lease. A worker whose lease has ended finds out and fences itself.
    fn renew(&mut self, at: usize) {
        let Some((worker, epoch)) = self.nodes[at].registration() else { return };
        let found = self.replicas.state.workers().get(&worker);
        let holds = found.is_some_and(|found| found.is_live() && found.epoch == epoch);
        if !holds && (self.healed || self.rng.percent(30)) {
            for task in self.nodes[at].fence() {
                self.ledger.interrupted(task);
            }
        }
    }

    fn send(&mut self, proposal: &Proposal) {
        let copies = match self.rng.below(10) {
            _ if self.healed => 1,
            0 => 0,
            1 => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let at = self.rng.index(self.to_leader.len() + 1);
            self.to_leader.insert(at, proposal.clone());
        }
        if self.to_leader.len() > IN_FLIGHT_MAX && !self.healed {
            self.to_leader.remove(0);
        }
    }

    /// Delivers some orders to the workers.
    fn deliver(&mut self) {
        let count = if self.healed { self.to_workers.len() } else { 1 + self.rng.index(4) };
        for _ in 0..count {
            if self.to_workers.is_empty() {
                return;
            }
            let at = self.rng.index(self.to_workers.len());
            let again = !self.healed && self.rng.percent(20);
            let effect = self.to_workers[at].clone();
            if !again {
                self.to_workers.swap_remove(at);
            }
            let (Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
            let definition = self.replicas.state.task_definition(dispatch.task);
            let outlives_lease = definition
                .is_ok_and(|definition| definition.on_master_loss == OnMasterLoss::Continue);
            for node in &mut self.nodes {
                if let Some(dispatch) = node.receive(&effect, outlives_lease) {
                    self.ledger.began(dispatch, &self.replicas.state);
                }
                if let Some(task) = node.just_stopped.take() {
                    if matches!(effect, Effect::Stop(_, StopReason::Preempted)) {
                        self.ledger.interrupted(task);
                    } else {
                        self.ledger.stopped(task);
                    }
                }
            }
        }
    }

    /// Commits some pending proposals as one entry. Some of the responses are lost.
    fn commit(&mut self) {
        if self.to_leader.is_empty() {
            return;
        }
        let count = if self.healed { self.to_leader.len() } else { 1 + self.rng.index(8) };
        let count = count.min(self.to_leader.len());
        let proposals: Vec<Proposal> = self.to_leader.drain(..count).collect();
        // The proposals before the report can make its forecast wrong.
        if let Some(Proposal::Report { report, .. }) = proposals.last() {
            let early = crate::forecast::checked(&self.replicas.state, &self.connected(), report);
            self.replicas.seen.extend(early.first().map(|_| "Forecast".to_owned()));
            self.to_leader.splice(..0, early.into_iter().map(|it| Proposal::Command(it.into())));
        }
        self.commit_entry(&proposals);
    }

    fn commit_entry(&mut self, proposals: &[Proposal]) {
        let requests: Vec<Request> = proposals.iter().map(|one| self.request(one)).collect();
        self.ledger.proposed(&requests, &self.replicas.state);
        let applied = self.replicas.propose(self.clock(), requests.clone());
        self.ledger.applied(&requests, &applied, &self.replicas.state);
        for (proposal, answer) in proposals.iter().zip(&applied.answers) {
            if self.healed || self.rng.percent(80) {
                self.answer(proposal, answer);
            }
        }
        self.to_workers.extend(applied.effects);
        while self.to_workers.len() > IN_FLIGHT_MAX {
            self.to_workers.remove(0);
        }
    }

    fn request(&self, proposal: &Proposal) -> Request {
        match proposal {
            Proposal::Start { client } => self.clients[*client].request.clone(),
            Proposal::Cancel { run } => Command::CancelRun(CancelRun {
                run: *run,
                reason: String::new(),
                by: String::new(),
                grace: None,
                is_bulk: Default::default(),
            })
            .into(),
            Proposal::Register { node, key_number, register, .. } => {
                let key = IdempotencyKey { key: format!("n{node}-{key_number}"), request_hash: 0 };
                let command = Command::RegisterWorker(RegisterWorker::clone(register));
                Request { key: Some(key), ..command.into() }
            }
            Proposal::Report { report, .. } => {
                Command::ReportTask(quorate_model::command::ReportTask::clone(report)).into()
            }
            Proposal::Command(command) => Command::clone(command).into(),
        }
    }

    /// Delivers a response to the proposer.
    fn answer(&mut self, proposal: &Proposal, answer: &Answer) {
        match (proposal, answer.reply.as_ref()) {
            (Proposal::Start { client }, reply) => {
                let client = &mut self.clients[*client];
                client.answered = true;
                match reply {
                    Ok(_) => self.ledger.acknowledged(client.run),
                    // The concurrency policy is random, so the run may be skipped.
                    Err(Rejection::RunSkipped { .. }) => {}
                    Err(why) => panic!("a run with a unique key was rejected: {why}"),
                }
            }
            (Proposal::Register { node, asked, .. }, reply) => {
                let given = match reply {
                    Ok(&Reply::Registered { worker, epoch }) => Some((worker, epoch)),
                    _ => None,
                };
                for task in self.nodes[*node].registered(*asked, given, answer.replayed) {
                    self.ledger.interrupted(task);
                }
            }
            (Proposal::Report { node, report }, _) => {
                self.nodes[*node]
                    .outbox
                    .retain(|kept| kept.token != report.token || kept.task != report.task);
            }
            (Proposal::Cancel { .. } | Proposal::Command(_), _) => {}
        }
    }
}

fn end_lease(worker: WorkerId, epoch: Epoch) -> Command {
    Command::EndLease(EndLease { worker, epoch, cause: LeaseEnd::Expired })
}

/// Creates a channel that subscribes to every alert kind.
fn channel() -> Command {
    let (kind, pace) = (notation::name("webhook"), DurationMs(500));
    let channel = Channel {
        kind,
        options: [].into(),
        when: AlertKind::ALL.into(),
        pace,
        notices_max: 50,
        sealed: Default::default(),
    };
    let (name, value) = (notation::name("ops"), SettingValue::Channel(channel));
    Command::PutSetting(PutSetting { name, value, expected: None, workflows: Default::default() })
}
