//! Pause, resume or cancel a backfill.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::{propagate, teardown};
use crate::state::State;
use crate::types::backfill::BackfillStatus;
use crate::types::effect::Event;
use crate::types::id::{BackfillId, RunId};
use crate::types::intervention::Attribution;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Pauses, resumes or cancels a backfill. Cancelling also cancels its active runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBackfillStatus {
    /// Must not be finished or cancelled.
    pub backfill: BackfillId,
    /// The new status.
    pub to: BackfillStatus,
    /// The user and the reason, each truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub word: Attribution,
}

impl SetBackfillStatus {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { backfill, to, word } = self;
        let Some(found) = state.backfills.get(&backfill) else {
            return Err(Rejection::NoSuchBackfill { backfill });
        };
        if found.is_finished() || found.status == BackfillStatus::Cancelled {
            return Err(Rejection::BackfillOver { backfill });
        }

        let word =
            Attribution { by: truncate_reason(word.by), reason: truncate_reason(word.reason) };
        let mut live: Vec<RunId> = found.live.keys().copied().collect();
        if to == BackfillStatus::Cancelled {
            live.extend(state.withdraw_triggers(backfill));
        }
        let reason = Reason::text(&word.reason);
        state.change_backfill(backfill, |found| (found.status, found.word) = (to, word));
        if to == BackfillStatus::Cancelled {
            for run in live {
                if !teardown::survives_cancel(state, run) {
                    propagate::cancel_run(state, output, run, &reason);
                }
            }
        }
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
