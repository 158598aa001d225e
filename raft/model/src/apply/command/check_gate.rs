//! Tell a run whether its upstream dates are complete.

use serde::{Deserialize, Serialize};

use crate::apply::gate;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::gate::{Gap, GateStatus, WatchedDates};
use crate::types::id::{LogIndex, RunId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Answers a due [gate](crate::Gate). Proposed by the planner, which reads the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckGate {
    /// The run. Nothing happens if its gate is not due.
    pub run: RunId,
    /// The last entry that the planner had seen. If a date has changed since, the gate stays due.
    pub as_of: LogIndex,
    /// The upstream dates that the planner looked at.
    pub watched: Vec<WatchedDates>,
    /// The upstream dates that are not complete.
    pub gaps: Vec<Gap>,
}

impl CheckGate {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { run, as_of, watched, gaps } = self;
        let found = state.runs.get(&run).ok_or(Rejection::NoSuchRun { run })?;
        let Some(&GateStatus::Due(since)) = found.gate_status() else { return Ok(Reply::Done) };
        let Some(found) = &mut state.run_mut(run).gate.0 else { return Ok(Reply::Done) };
        let count = found.watched.len();
        found.watched.extend(watched);
        let knew_dates = std::mem::replace(&mut found.knows_dates, true);
        if knew_dates && found.watched.len() > count {
            // The new dates may have changed unnoticed.
            gate::change(state, output, run, GateStatus::Due(state.applied()));
        } else if since <= as_of {
            gate::decide(state, output, run, &gaps);
        }
        Ok(Reply::Done)
    }
}
