//! A simulated worker. It starts each attempt once and keeps each result until it is acknowledged.
//! It kills its tasks before its lease ends, except for those that continue without a leader.

use std::collections::BTreeMap;

use quorate_model::command::{RegisterWorker, ReportTask};
use quorate_model::workflow::Resources;
use quorate_model::{
    Containment, Dispatch, DurationMs, Effect, Epoch, FencingToken, Outcome, Registration, TaskId,
    Usage, WorkerId,
};

use crate::notation;
use crate::rng::Rng;

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) up: bool,
    /// Unacknowledged results. These survive a crash.
    pub(super) outbox: Vec<ReportTask>,
    /// The task that the last message stopped.
    pub(super) just_stopped: Option<TaskId>,
    /// Only the first worker has a GPU, so only it can run every task.
    has_gpu: bool,
    slots: u64,
    /// Its latest registration. This survives a crash.
    last: Option<Registration>,
    /// Whether it accepts work under that registration.
    holds: bool,
    /// Whether it is draining: it finishes its attempts and returns new ones.
    pub(super) leaving: bool,
    /// The number of registration requests sent. Only the response to the last one counts, because
    /// only that connection is still open.
    requests_sent: u64,
    /// The number of registration responses received. Retries use it as their idempotency key.
    responses_received: u64,
    /// Its running processes.
    running: BTreeMap<TaskId, Process>,
    /// The last fencing token seen for each task, which prevents duplicate starts.
    seen: BTreeMap<TaskId, FencingToken>,
}

#[derive(Clone, Copy, Debug)]
struct Process {
    dispatch: Dispatch,
    /// The remaining work.
    left: u64,
    /// Whether it continues without a leader.
    outlives_lease: bool,
}

impl Node {
    pub(super) fn new(position: usize, slots: u64) -> Self {
        Self {
            up: true,
            outbox: Vec::new(),
            just_stopped: None,
            has_gpu: position == 0,
            slots,
            last: None,
            holds: false,
            leaving: false,
            requests_sent: 0,
            responses_received: 0,
            running: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }

    /// Returns its id and epoch, if it is up and registered.
    pub(super) fn registration(&self) -> Option<(WorkerId, Epoch)> {
        let last = self.last.filter(|_| self.up && self.holds);
        last.map(|last| (last.worker, last.epoch))
    }

    /// Builds a registration request. The worker must be fenced first. Also returns the request's
    /// number and its idempotency key.
    pub(super) fn register(&mut self) -> (u64, u64, RegisterWorker) {
        self.requests_sent += 1;
        let gpu = [(notation::name("gpu"), "yes".to_owned())];
        let register = RegisterWorker {
            last: self.last,
            name: notation::name("node"),
            labels: if self.has_gpu { gpu.into() } else { [].into() },
            slots: u32::try_from(self.slots).expect("the value fits"),
            resources: Resources { cpu_millis: 2_000, memory_bytes: 0 },
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Default::default(),
        };
        (self.requests_sent, self.responses_received, register)
    }

    /// Handles a registration response and returns the killed tasks. `None` means that its previous
    /// registration was stale, so it kills everything. A replayed registration may have ended, so
    /// it only provides the worker's identity.
    pub(super) fn registered(
        &mut self,
        requests_sent: u64,
        given: Option<(WorkerId, Epoch)>,
        is_replayed: bool,
    ) -> Vec<TaskId> {
        if !self.up || requests_sent != self.requests_sent {
            return Vec::new();
        }
        self.responses_received += 1;
        self.last = given.map(|(worker, epoch)| Registration { worker, epoch });
        self.holds = given.is_some() && !is_replayed;
        if given.is_none() { self.kill(|_| true) } else { Vec::new() }
    }

    /// Kills all processes. The outbox survives on disk.
    pub(super) fn crash(&mut self) -> Vec<TaskId> {
        self.up = false;
        let fenced = self.fence();
        fenced.into_iter().chain(self.kill(|_| true)).collect()
    }

    /// Kills the processes that must not outlive the lease, and stops using this registration.
    pub(super) fn fence(&mut self) -> Vec<TaskId> {
        self.holds = false;
        self.leaving = false;
        self.requests_sent += 1;
        self.kill(|process| !process.outlives_lease)
    }

    fn kill(&mut self, matches: impl Fn(&Process) -> bool) -> Vec<TaskId> {
        self.running.extract_if(.., |_, process| matches(process)).map(|(task, _)| task).collect()
    }

    /// Executes an order if it is valid. Returns the attempt that it started, if any.
    pub(super) fn receive(&mut self, effect: &Effect, outlives_lease: bool) -> Option<Dispatch> {
        let &(Effect::Start(dispatch) | Effect::Stop(dispatch, _)) = effect;
        let task = dispatch.task;
        let (worker, epoch) = self.registration()?;
        if worker != dispatch.worker || epoch < dispatch.epoch {
            return None;
        }
        let runs = self.running.get(&task).is_some_and(|of| of.dispatch.token == dispatch.token);
        let is_reported = self.outbox.iter().any(|kept| kept.token == dispatch.token);
        if epoch > dispatch.epoch && !runs {
            if !is_reported {
                self.report(dispatch, Outcome::Lost);
            }
            return None;
        }
        let is_new = self.seen.get(&task).is_none_or(|&seen| seen < dispatch.token);
        self.seen
            .entry(task)
            .and_modify(|seen| *seen = dispatch.token.max(*seen))
            .or_insert(dispatch.token);
        match effect {
            Effect::Start(_) if is_new && self.leaving => {
                self.report(dispatch, Outcome::Returned);
                None
            }
            Effect::Start(_) if is_new => {
                let left = 1 + dispatch.token.0 % 7;
                self.running.insert(task, Process { dispatch, left, outlives_lease });
                Some(dispatch)
            }
            Effect::Stop(..) if is_new || runs => {
                self.just_stopped = self.running.remove(&task).map(|_| task);
                self.report(dispatch, Outcome::Stopped);
                None
            }
            Effect::Start(_) | Effect::Stop(..) => None,
        }
    }

    /// Advances its processes. Returns the tasks whose process has ended.
    pub(super) fn work(&mut self, rng: &mut Rng) -> Vec<TaskId> {
        let mut ended = Vec::new();
        for Process { dispatch, left, .. } in self.running.values_mut() {
            *left = left.saturating_sub(1 + rng.below(3));
            if *left == 0 {
                ended.push(*dispatch);
            }
        }
        for dispatch in &ended {
            self.running.remove(&dispatch.task);
            self.report(*dispatch, outcome(rng));
        }
        ended.into_iter().map(|dispatch| dispatch.task).collect()
    }

    fn report(&mut self, dispatch: Dispatch, outcome: Outcome) {
        let Dispatch { task, attempt, token, worker, epoch } = dispatch;
        let usage = Usage::default();
        self.outbox.push(ReportTask {
            task,
            attempt,
            token,
            worker,
            epoch,
            outcome,
            usage,
            is_job_over: Default::default(),
            error: Default::default(),
            files: Default::default(),
            calls: Default::default(),
        });
    }
}

fn outcome(rng: &mut Rng) -> Outcome {
    match rng.below(10) {
        0 | 1 => Outcome::Exited { code: 1 },
        2 => Outcome::Signalled { signal: 9 },
        3 => Outcome::Broken { reason: "no shell".to_owned() },
        _ => Outcome::Succeeded { outputs: None },
    }
}
