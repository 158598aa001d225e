//! Explains why workers do not take a queued task.

use quorate_model::Namespace;
use quorate_wire::view::{DiskState, TaskState, TaskView, WorkerState, WorkerView};

/// A task and its namespace.
pub(super) struct Demand<'a> {
    pub(super) task: &'a TaskView,
    pub(super) namespace: Namespace,
    /// Whether the namespace uses only its reserved workers.
    pub(super) is_confined: bool,
}

impl Demand<'_> {
    /// Explains why a worker gets no task of the namespace, if that is so.
    fn exclusion(&self, worker: &WorkerView) -> Option<String> {
        let why = if worker.namespaces.contains(&self.namespace) {
            None
        } else if !worker.namespaces.is_empty() {
            Some("reserved for other namespaces")
        } else {
            self.is_confined.then_some("not reserved for this namespace")
        };
        why.map(str::to_owned)
    }

    fn mismatch(&self, worker: &WorkerView) -> Option<String> {
        let mut wanted = self.task.runs_on.iter();
        let lacks = wanted.find(|&(name, value)| worker.labels.get(name) != Some(value));
        let lacks = lacks.map(|(name, value)| format!("missing label {name}={value}"));
        let kind = self.task.worker_kind.as_ref().filter(|kind| !worker.kinds.contains(kind));
        lacks.or_else(|| kind.map(|kind| format!("cannot run {kind} tasks")))
    }

    /// Explains why a worker cannot take the task. Returns `None` if it can.
    pub(super) fn refusal(&self, worker: &WorkerView) -> Option<String> {
        let full = || {
            if self.task.remote_slot {
                let is_full = worker.remote_running >= worker.remote_slots as usize;
                is_full.then(|| format!("no free remote slots (of {})", worker.remote_slots))
            } else {
                (worker.slots_free == 0).then(|| format!("no free slots (of {})", worker.slots))
            }
        };
        let free = worker.resources.minus(worker.taken);
        let small = || (!self.task.resources.fit_in(free)).then(|| format!("only {free} free"));
        let barred = self.exclusion(worker).or_else(|| worker.ineligible.clone());
        barred.or_else(|| self.mismatch(worker)).or_else(full).or_else(small)
    }

    /// Names a cause that the reason in the log does not show: a full disk, or a confinement.
    pub(super) fn shortage(&self, workers: &[WorkerView]) -> Option<String> {
        let live = workers.iter().filter(|worker| worker.state == WorkerState::Live);
        let mut suited =
            live.filter(|it| self.exclusion(it).or_else(|| self.mismatch(it)).is_none());
        if self.task.state != TaskState::Queued || suited.clone().any(|worker| worker.eligible) {
            return None;
        }
        if self.is_confined && suited.clone().next().is_none() {
            return Some(format!(
                "a matching worker that is reserved for namespace {}",
                self.namespace
            ));
        }
        suited.find_map(|worker| {
            let full = worker.machine.as_ref().filter(|machine| machine.disk == DiskState::Full)?;
            Some(format!("worker {}, whose {}", worker.name, full.disk_problem()?))
        })
    }
}
