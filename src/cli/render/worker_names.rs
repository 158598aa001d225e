//! How human-readable output names a worker.
//!
//! A worker is shown by its name. Names need not be unique, so a shared name is followed by the ID:
//! `node-1 (w7)`. A worker that the cluster has forgotten is shown by its ID.

use std::collections::BTreeMap;

use quorate_client::Client;
use quorate_model::WorkerId;
use quorate_wire::view::{TaskView, WorkerView};

/// The display names of workers.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkerNames(BTreeMap<WorkerId, String>);

impl WorkerNames {
    /// Names all workers of a cluster.
    pub(crate) fn new(workers: &[WorkerView]) -> Self {
        let mut counts = BTreeMap::<&str, usize>::new();
        for worker in workers {
            *counts.entry(worker.name.as_str()).or_default() += 1;
        }
        let entry = |WorkerView { id, name, .. }: &WorkerView| match counts.get(name.as_str()) {
            Some(2..) => (*id, format!("{name} ({id})")),
            Some(_) | None => (*id, name.to_string()),
        };
        Self(workers.iter().map(entry).collect())
    }

    /// Asks the cluster. If that fails, workers are shown by ID.
    pub(crate) async fn fetch(client: &Client) -> Self {
        Self::new(&client.workers().await.unwrap_or_default())
    }

    /// Like [`fetch`](Self::fetch), but skips the request if no task has been on a worker.
    pub(crate) async fn for_tasks(client: &Client, tasks: &[TaskView]) -> Self {
        if tasks.iter().all(|task| task.attempts.is_empty()) {
            return Self::default();
        }
        Self::fetch(client).await
    }

    /// Returns the display name of a worker.
    pub(crate) fn of(&self, id: WorkerId) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }
}

impl IntoIterator for WorkerNames {
    type Item = (WorkerId, String);
    type IntoIter = std::collections::btree_map::IntoIter<WorkerId, String>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_shown_only_for_a_shared_name_or_an_unknown_worker() {
        let views: serde_json::Value =
            serde_json::from_str(include_str!("../../../tests/cli/views.json")).unwrap();
        let mut workers: Vec<WorkerView> =
            serde_json::from_value(views["workers"].clone()).unwrap();
        workers[1].name = workers[0].name.clone();
        let names = WorkerNames::new(&workers);
        let shown = [5, 7, 9, 99].map(|id| names.of(WorkerId(id)));
        assert_eq!(shown, ["node-1 (w5)", "node-1 (w7)", "node-3", "w99"]);
    }
}
