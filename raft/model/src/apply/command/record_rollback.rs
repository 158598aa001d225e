//! Record that the log was rolled back.

use serde::{Deserialize, Serialize};

use crate::apply::alert;
use crate::state::State;
use crate::types::alert::{AlertKind, Subject};
use crate::types::reply::Reply;
use crate::types::rollback::Rollback;

/// Records a [`Rollback`], and raises an alert the first time. Only a restore or a recovery ends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRollback {
    /// The leader that found it.
    pub node: u64,
    /// The evidence.
    pub rollback: Rollback,
}

impl RecordRollback {
    pub(super) fn apply(self, state: &mut State) -> Reply {
        let Self { node, rollback } = self;
        if state.rollback.is_none() {
            // Stored text: part of format 5, do not reword.
            let detail = format!(
                "the log was rolled back: worker {} has seen entry {}; no task starts until you \
                 run `quorate recover`",
                rollback.worker, rollback.seen
            );
            alert::for_cluster(state, AlertKind::StatesDiffer, Subject::Node(node), detail);
        }
        if state.rollback.as_ref().is_none_or(|known| known.seen < rollback.seen) {
            state.rollback.0 = Some(rollback);
        }
        Reply::Done
    }
}
