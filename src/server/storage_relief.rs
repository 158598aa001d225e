//! Fails a task whose files keep a worker's disk full while other namespaces wait.

use quorate_api::view::{DiskState, MachineView, NamespaceFiles, full_disk_limit, rounded_size};
use quorate_model::command::DecideTask;
use quorate_model::{ManualAction, State, WorkerId};

/// Returns the decision that frees the disk, if one is due.
pub(crate) fn decide(state: &State, id: WorkerId, machine: &MachineView) -> Option<DecideTask> {
    let worker = state.workers().get(&id).filter(|_| machine.disk == DiskState::Full)?;
    let is_over = |files: &&NamespaceFiles| {
        let quota = state.namespace(files.namespace.as_str()).and_then(|it| it.quotas.stored_bytes);
        files.task_bytes > full_disk_limit(quota, machine.disk_bytes)
    };
    let files = machine.namespaces.iter().filter(is_over).max_by_key(|files| files.task_bytes)?;
    // A worker can end only its own tasks in this way.
    let task = files.largest_task.filter(|task| worker.running.contains(task))?;
    let mut others = state.namespaces().filter(|(name, _)| **name != files.namespace);
    let is_due = others.any(|(name, _)| state.namespace_usage(name).queued_tasks > 0);
    let comment = format!(
        "the running tasks of its namespace held {} of the full disk of worker {} while other \
         namespaces waited",
        rounded_size(files.task_bytes),
        worker.name
    );
    let (verdict, by) = (ManualAction::Failed, "the cluster".to_owned());
    is_due.then_some(DecideTask { task, verdict, only_held: false, outputs: None, by, comment })
}
