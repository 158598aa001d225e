//! Change a run's note, labels or priority.

use serde::{Deserialize, Serialize};

use super::{PARAMS_BYTES_MAX, truncate_reason};
use crate::apply::intervention::prioritize;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Name, RunId};
use crate::types::intervention::Amendment;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Adds a note to a run, or changes its labels or priority. Its work and results are unchanged.
///
/// A run that has moved to the history is changed there. The history ignores unknown runs, so the
/// proposer must check that the run exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmendRun {
    /// Must be unfinished if the priority changes.
    pub run: RunId,
    /// The run's workflow, which the state does not know for a run in the history.
    pub workflow: Name,
    /// The changes.
    pub amendment: Amendment,
}

impl AmendRun {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { run, workflow: _, amendment } = self;
        let (note, by) = (truncate_reason(amendment.note), truncate_reason(amendment.by));
        let amendment = Amendment { note, by, ..amendment };
        let bytes = amendment.label_bytes();
        if bytes > PARAMS_BYTES_MAX {
            let (bytes, bytes_max) = (bytes as u64, PARAMS_BYTES_MAX as u64);
            return Err(Rejection::ParamsTooLarge { bytes, bytes_max });
        }
        let found = state.runs.get(&run);
        if amendment.priority.is_some() {
            let found = found.ok_or(Rejection::NoSuchRun { run })?;
            if found.has_ended() {
                return Err(Rejection::RunEnded { run });
            }
        }
        let stamp = state.stamp();
        let Some(found) = found else {
            output.amended.push((run, amendment, stamp));
            return Ok(Reply::Done);
        };

        if let Some(priority) = amendment.priority.filter(|&priority| priority != found.priority) {
            prioritize(state, output, run, priority);
        }
        state.run_mut(run).amend(&amendment, stamp);
        output.events.push(Event::Run(run));
        Ok(Reply::Done)
    }
}
