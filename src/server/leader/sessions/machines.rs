//! Keeps the workers' reports about their machines, and answers each with the rules for its files.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::view::{MachineView, NamespaceFiles};
use quorate_model::{LogIndex, NAMESPACES_MAX, NamespaceRecord, State, UnixMs, WorkerId};
use quorate_runtime::protocol::allowance::{Allowance, Allowances};
use quorate_runtime::protocol::messages::ToWorker;
use tokio::sync::mpsc;
use tracing::warn;

use super::{Admitted, Sessions};

impl Sessions {
    /// Returns the latest report of a connected worker.
    pub(crate) fn machine(&self, worker: WorkerId) -> Option<Arc<MachineView>> {
        self.open().sessions.get(&worker)?.machine.clone()
    }

    /// Returns the latest report of each connected worker.
    pub(crate) fn machines(&self) -> BTreeMap<WorkerId, Arc<MachineView>> {
        let open = self.open();
        open.sessions.iter().filter_map(|(&id, it)| Some((id, it.machine.clone()?))).collect()
    }

    pub(super) fn note_machine(
        &self,
        worker: WorkerId,
        mut machine: MachineView,
        outgoing: &mpsc::Sender<ToWorker>,
    ) {
        // There may be a folder of a deleted namespace beside each current one.
        machine.namespaces.truncate(2 * NAMESPACES_MAX);
        let now = self.node.log_time();
        let namespaces = self.node.with_state(|state| {
            let known =
                machine.namespaces.iter().filter(|it| it.created_index <= state.applied().0);
            let rule = |files: &NamespaceFiles| {
                let owner = (files.namespace.clone(), LogIndex(files.created_index));
                (owner, owner_of(state, files).map(|record| allowance(record, now)))
            };
            let all = known.map(rule).collect();
            machine.namespaces.retain(|files| owner_of(state, files).is_some());
            all
        });
        if let Some(session) = self.open().sessions.get_mut(&worker) {
            session.machine = Some(Arc::new(machine));
        }
        let allowances = Allowances { cluster: self.node.cluster(), namespaces };
        // The next report gets another answer.
        drop(outgoing.try_send(ToWorker::Allowances(allowances)));
    }

    /// Records whether a worker is unable to start tasks.
    pub(super) fn set_lacking(&self, from: Admitted, is_lacking: bool) {
        warn!(worker = %from.worker, is_lacking, "worker's ability to start tasks changed");
        if let Some(session) = self.open().sessions.get_mut(&from.worker) {
            (session.is_lacking, session.is_stalled) = (is_lacking, false);
        }
        self.arrivals.send_modify(|count| *count += 1);
    }
}

/// Finds the namespace of some files. A worker that does not know its creation reports zero.
fn owner_of<'s>(state: &'s State, files: &NamespaceFiles) -> Option<&'s NamespaceRecord> {
    let record = state.namespace(files.namespace.as_str());
    record.filter(|record| [0, record.created.index.0].contains(&files.created_index))
}

fn allowance(record: &NamespaceRecord, now: UnixMs) -> Allowance {
    let collection = record.collection.map(|it| (it.index, now.since(it.unused_since)));
    Allowance { quota: record.quotas.stored_bytes, collection }
}
