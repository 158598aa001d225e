//! Resume a workflow.

use serde::{Deserialize, Serialize};

use crate::apply::intervention;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Name, RunId};
use crate::types::intervention::PauseScope;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Resumes a workflow, and the runs and schedules that were paused with it. Those that were paused
/// individually stay paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeWorkflow {
    /// Must exist.
    pub workflow: Name,
}

impl ResumeWorkflow {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { workflow } = self;
        let Some(found) = state.workflows.get_mut(&workflow) else {
            return Err(Rejection::NoSuchWorkflow { workflow });
        };
        if found.pause.take().is_none() {
            return Ok(Reply::Done);
        }

        state.sync_schedule_pauses(&workflow);
        output.events.push(Event::Workflows);
        let live = state.runs.iter().filter(|(_, run)| run.workflow == workflow);
        let paused_with_workflow = live.filter(|(_, run)| {
            run.pause.as_ref().is_some_and(|pause| pause.scope == PauseScope::Workflow)
        });
        for run in paused_with_workflow.map(|(&id, _)| id).collect::<Vec<RunId>>() {
            intervention::resume_run(state, output, run);
        }
        Ok(Reply::Done)
    }
}
