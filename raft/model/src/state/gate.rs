//! The index of the runs that have a [gate](crate::types::gate).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::gate::{Gate, GateStatus};
use crate::types::id::{LogIndex, Name, RunId};
use crate::types::namespace_record::Access;
use crate::types::run::Run;
use crate::types::workflow::Definition;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct GateIndex {
    /// The runs that may read each workflow.
    pub(crate) readers: BTreeMap<Name, BTreeSet<RunId>>,
    /// The gates that the leader has to check. The longest due is first.
    pub(crate) due: BTreeSet<(LogIndex, RunId)>,
    /// The runs that wait for a running upstream date.
    pub(crate) closed: BTreeSet<RunId>,
}

impl GateIndex {
    fn add_reader(&mut self, id: RunId, definition: &Definition) {
        for workflow in upstreams(definition) {
            self.readers.entry(workflow.clone()).or_default().insert(id);
        }
    }

    fn remove_reader(&mut self, id: RunId, definition: &Definition) {
        for workflow in upstreams(definition) {
            if self.readers.get_mut(workflow).is_some_and(|it| it.remove(&id) && it.is_empty()) {
                self.readers.remove(workflow);
            }
        }
    }
}

fn upstreams(definition: &Definition) -> impl Iterator<Item = &Name> {
    definition.used_workflows().filter(|(access, _)| *access == Access::Wait).map(|(_, name)| name)
}

fn due_key(id: RunId, run: &Run) -> Option<(LogIndex, RunId)> {
    if let GateStatus::Due(since) = run.gate_status()? { Some((*since, id)) } else { None }
}

impl State {
    /// Sets the status of a live run's gate, which it creates or removes as needed. The caller
    /// must update the queues.
    pub(crate) fn set_gate(&mut self, id: RunId, status: Option<GateStatus>) {
        let Some(run) = self.runs.get(&id) else { return };
        let (had_gate, was_due) = (run.gate.is_some(), due_key(id, run));
        if !had_gate && status.is_none() {
            return;
        }
        let definition = self.definition(run.definition).clone();
        if let Some(key) = was_due {
            self.gates.0.due.remove(&key);
        }
        let run = self.run_mut(id);
        match (&mut run.gate.0, status) {
            (Some(gate), Some(status)) => gate.status = status,
            (gate, status) => *gate = status.map(|status| Box::new(Gate::new(status))),
        }
        let (has_gate, is_due) = (run.gate.is_some(), due_key(id, run));
        if run.awaited_date().is_some() {
            self.gates.0.closed.insert(id);
        } else {
            self.gates.0.closed.remove(&id);
        }
        self.gates.0.due.extend(is_due);
        if !has_gate {
            self.gates.0.remove_reader(id, &definition);
        } else if !had_gate {
            self.gates.0.add_reader(id, &definition);
        }
    }

    /// Only a run whose tasks may still start has a gate, and the index equals one that is built
    /// from scratch.
    pub(super) fn check_gates(&self) -> Result<(), String> {
        let mut expected = GateIndex::default();
        for (&id, run) in self.runs.iter().filter(|(_, run)| run.gate.is_some()) {
            if run.is_ending() || run.has_ended() {
                return Err(format!("run {id} is {} and has a gate", run.status));
            }
            expected.add_reader(id, self.definition(run.definition));
            expected.due.extend(due_key(id, run));
            expected.closed.extend(run.awaited_date().map(|_| id));
        }
        if expected == *self.gates {
            return Ok(());
        }
        Err(format!("the index of gates should be {expected:?}, not {:?}", self.gates))
    }
}
