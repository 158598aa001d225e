//! Passes finished runs on to the history.

use std::sync::Arc;

use crate::apply::output::Output;
use crate::state::State;
use crate::types::id::RunId;
use crate::types::run::ArchivedRun;

impl State {
    /// Moves a finished run out of the live state.
    pub(crate) fn archive_run(&mut self, output: &mut Output, id: RunId) {
        let Some(run) = self.runs.remove(&id) else { return };
        self.owe_lineage(id, run.changed.index);
        let applied = self.applied();
        if let Some(workflow) = self.workflows.get_mut(&run.workflow) {
            workflow.left = applied;
        }
        if let Some(others) = self.runs_of.get_mut(&run.workflow) {
            others.remove(&id);
            if others.is_empty() {
                self.runs_of.remove(&run.workflow);
            }
        }
        let definition = Arc::clone(self.definition(run.definition));
        self.release_definition(run.definition);
        output.retired.push(ArchivedRun { id, run, definition });
    }
}
