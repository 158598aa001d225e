//! Compares the approvals of two versions of a workflow.

use std::collections::BTreeMap;

use quorate_model::Name;
use quorate_model::workflow::{Action, Definition, TaskDefinition};

use super::{Analysis, Gates};

impl Analysis<'_> {
    /// Returns the position of a gate of `latest` that a run of `old` would bypass, because that
    /// version lacks it or has a weaker one.
    #[must_use]
    pub fn gate_lacking_in(&self, old: &Definition, latest: &Definition) -> Option<u32> {
        let positions: BTreeMap<&Name, u32> =
            old.tasks.iter().map(|task| &task.id).zip(0..).collect();
        let (gates, old_gates) = (self.gates(latest), self.gates(old));
        let is_kept = |&gate: &u32| {
            let new = &latest.tasks[gate as usize];
            let found = positions.get(&new.id).filter(|at| old_gates.binary_search(at).is_ok());
            found
                .map(|&at| &old.tasks[at as usize])
                .is_some_and(|old| old.when == new.when && on_timeout(old) == on_timeout(new))
        };
        let lacking = gates.iter().copied().find(|gate| !is_kept(gate));
        let (new, before) = (Gates::new(latest, gates, false), Gates::new(old, old_gates, false));
        let unguarded = (0..).zip(&latest.tasks).find_map(|(at, task)| {
            let is_free = positions.get(&task.id).is_some_and(|&at| before.after.of(at).is_none());
            new.after.of(at).filter(|_| is_free)
        });
        lacking.or(unguarded)
    }
}

/// Returns what an approval does if it gets no answer.
fn on_timeout(task: &TaskDefinition) -> Option<impl PartialEq> {
    let Action::Approval(approval) = &task.action else { return None };
    Some(approval.on_timeout)
}
