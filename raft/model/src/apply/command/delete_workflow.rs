//! Delete a workflow.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::wait;
use crate::state::State;
use crate::types::alert::AlertKind;
use crate::types::effect::Event;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::version_tag::VersionTag;

/// Deletes a workflow with all its versions and schedules. Its runs continue and are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteWorkflow {
    /// Must exist.
    pub name: Name,
    /// The expected latest version, or `None` to skip the check.
    pub expected: Option<VersionTag>,
}

impl DeleteWorkflow {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { name, expected } = self;
        let Some(found) = state.workflows.get(&name) else {
            return Err(Rejection::NoSuchWorkflow { workflow: name });
        };
        if let Some((expected, current)) = VersionTag::mismatch(expected, Some(found.tag())) {
            return Err(Rejection::VersionMismatch { workflow: name, expected, current });
        }

        for schedule in state.schedules_of(&name) {
            state.drop_schedule(&schedule);
        }
        state.removed_schedules.0.remove(&name);
        state.unregister_triggers(&name);
        state.trim_versions(&name, 0);
        state.workflows.remove(&name);
        state.sync_renames(&name);
        state.sync_freshness(&name);
        state.sync_asset_queues(&name);
        for kind in [AlertKind::Failure, AlertKind::Timeout] {
            state.forget_recoveries(&name, kind);
        }
        state.resolve_problems(|notice| notice.workflow() == Some(&name));
        output.events.push(Event::Workflows);
        wait::on_workflow_deleted(state, output, &name);
        Ok(Reply::Done)
    }
}
