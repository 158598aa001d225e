//! Pause, resume or cancel a backfill.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply, cut};
use crate::backfill::{BackfillStatus, Word};
use crate::state::{Output, State};
use crate::{BackfillId, Event, RunId, RunStop, settle};

/// Pauses, resumes or cancels a backfill. Cancelling also cancels its active runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerBackfill {
    /// Must not be finished or cancelled.
    pub backfill: BackfillId,
    /// The new status.
    pub to: BackfillStatus,
    /// The user and the reason, each truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub word: Word,
}

impl SteerBackfill {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { backfill, to, word } = self;
        let Some(found) = state.backfills.get(&backfill) else {
            return Err(Rejection::NoSuchBackfill { backfill });
        };
        if found.is_over() || found.status == BackfillStatus::Cancelled {
            return Err(Rejection::BackfillOver { backfill });
        }

        let word = Word { by: cut(word.by), reason: cut(word.reason) };
        let live: Vec<RunId> = found.live.keys().copied().collect();
        let reason = word.reason.clone();
        state.change_backfill(backfill, |found| (found.status, found.word) = (to, word));
        if to == BackfillStatus::Cancelled {
            for run in live {
                let why = RunStop::Cancelled { reason: reason.clone() };
                settle::stop_run(state, output, run, why);
            }
        }
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
