//! The commands of a worker, committed to the in-memory backend.

use std::collections::BTreeMap;

use quorate_model::command::{AssignTask, RegisterWorker, ReportTask};
use quorate_model::workflow::Resources;
use quorate_model::{
    Attempt, Command, Containment, DurationMs, FencingToken, Json, Outcome, Reply, RunId, TaskId,
    Usage,
};

use crate::bare::{Bare, Holder};

impl Bare {
    /// Registers a worker with enough slots for every test.
    pub(crate) fn worker(&self) -> Holder {
        let register = RegisterWorker {
            last: None,
            name: "w".parse().unwrap(),
            labels: BTreeMap::new(),
            slots: 100,
            resources: Resources { cpu_millis: 2_000, memory_bytes: 1 << 30 },
            containment: Containment::Pidns,
            lease: DurationMs(10_000),
            kinds: Default::default(),
        };
        let reply = self.commit(Command::RegisterWorker(register));
        let Reply::Registered { worker, epoch } = reply else { panic!("{reply:?}") };
        Holder(worker, epoch)
    }

    pub(crate) fn assign(&self, Holder(worker, epoch): Holder, task: TaskId) -> (Attempt, u64) {
        let assign = AssignTask {
            task,
            worker,
            epoch,
            rendered: None,
            grace: Default::default(),
            after: Default::default(),
        };
        let reply = self.commit(Command::AssignTask(assign));
        let Reply::Assigned { attempt, token } = reply else { panic!("{reply:?}") };
        (attempt, token.0)
    }

    pub(crate) fn report(&self, holder: Holder, task: TaskId, tried: (Attempt, u64), end: Outcome) {
        let Holder(worker, epoch) = holder;
        let (attempt, token) = (tried.0, FencingToken(tried.1));
        let (outcome, usage) = (end, Usage { wall: DurationMs(1_500), ..Usage::default() });
        let report = ReportTask {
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
        };
        self.commit(Command::ReportTask(report));
    }

    /// Runs a task to success with the given outputs.
    pub(crate) fn succeed(&self, holder: Holder, run: RunId, position: usize, outputs: &str) {
        let task = TaskId::new(run, position);
        let attempt = self.assign(holder, task);
        let outputs = serde_json::from_str(outputs).unwrap();
        let outputs = Some(Json::new(&outputs));
        self.report(holder, task, attempt, Outcome::Succeeded { outputs });
    }
}
