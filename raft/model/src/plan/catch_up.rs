//! Keeps a late schedule from repeating the dates that other runs have done in the meantime.

use std::sync::Arc;

use super::{Dates, DueSchedule};
use crate::apply::command::TickDecision;
use crate::types::date::DateState;
use crate::types::id::{DurationMs, Json, UnixMs};
use crate::types::schedule::Next;

/// The most dates of one schedule that are looked up in the history per pass.
const LOOKUPS_MAX: usize = 200;

/// A schedule that is less late than this fires without reading the history.
const PROMPT_WITHIN: DurationMs = DurationMs(1_000);

impl DueSchedule {
    /// Whether a backfill, a repair or a manual run may have come before the schedule.
    #[must_use]
    pub fn may_be_overtaken(&self, now: UnixMs) -> bool {
        let is_prompt =
            matches!(self.schedule.next, Next::At(next) if now.since(next.due) < PROMPT_WITHIN);
        self.is_paced() || *self.definition.has_safe_defaults && !is_prompt
    }

    /// Makes this copy skip the next dates that are done, and start none that it has not checked.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn skip_done(&mut self, dates: &Dates<'_>, now: UnixMs) -> Result<(), String> {
        let (probe, mut open) = (Self { room: LOOKUPS_MAX, ..self.clone() }, 0);
        for decided in
            probe.next_decisions(now, &|_| Ok(Json::new(&serde_json::Value::Null).into()))
        {
            let TickDecision::Fire { at, .. } = decided.turn else { continue };
            if open == self.room {
                break;
            } else if self.is_done(dates, at)? {
                Arc::make_mut(&mut self.schedule).not_owed.0.insert(at);
            } else {
                open += 1;
            }
        }
        self.room = open;
        Ok(())
    }

    fn is_done(&self, dates: &Dates<'_>, at: UnixMs) -> Result<bool, String> {
        let date = dates.get(&self.id.workflow, at)?;
        // As in Airflow, any run of a paced schedule stands for its date.
        if self.is_paced() && date.runs.iter().any(|it| it.schedule.as_ref() == Some(&self.id.name))
        {
            return Ok(true);
        }
        // A run from before the time itself could not see all data of the date.
        let own = date.of_schedule(&self.id.name);
        Ok(*self.definition.has_safe_defaults
            && matches!(own.state, DateState::Succeeded | DateState::Running)
            && own.runs.iter().any(|it| it.created.at >= at))
    }
}
