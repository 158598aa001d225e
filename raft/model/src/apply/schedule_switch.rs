//! Turns the schedules of a whole namespace on or off.
//!
//! While they are off, [`State::change_schedule`] gives the namespace's pause to every schedule that
//! has none of its own, so a new schedule is paused in the entry that creates it. File triggers and
//! triggers on other namespaces are off too, because nobody in the namespace causes their events.

use crate::state::State;
use crate::types::id::Name;
use crate::types::intervention::{Pause, PauseScope};
use crate::types::namespace::Namespace;
use crate::types::namespace_error::NamespaceError;
use crate::types::reason::Reason;

/// Returns the pause for a namespace whose schedules go off now.
pub(super) fn pause(state: &State) -> Pause {
    let reason = Reason::schedules_off();
    Pause {
        scope: PauseScope::Schedule,
        by: String::new(),
        reason: reason.stored_text(),
        reason_code: state.code_of(&reason),
        mark: state.stamp(),
    }
}

/// Updates the schedules and triggers of a namespace that was just switched.
pub(super) fn on_switched(state: &mut State, namespace: &Namespace) {
    let names: Vec<_> = namespace.entries(&state.workflows).map(|(name, _)| name.clone()).collect();
    for name in &names {
        state.sync_schedule_pauses(name);
        state.restart_freshness(name);
    }
    // As for a new trigger, the files that are already there start no run.
    let watching = state.file_triggers.iter().filter(|(workflow, _)| workflow.is_in(namespace));
    let (watching, now): (Vec<_>, _) = (watching.cloned().collect(), state.stamp());
    for (workflow, name) in &watching {
        if let Some(trigger) = state.trigger(workflow, name) {
            trigger.since = now;
        }
    }
}

/// Checks that the schedules of a workflow's namespace are on.
pub(super) fn check_on(state: &State, workflow: &Name) -> Result<(), NamespaceError> {
    if state.schedules_off(workflow).is_none() {
        return Ok(());
    }
    let name = workflow.namespace_str();
    Err(NamespaceError::Invalid(format!(
        "schedules are off in namespace {name}; run `quorate namespace set {name} --schedules on`"
    )))
}
