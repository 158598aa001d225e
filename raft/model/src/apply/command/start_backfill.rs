//! Start a backfill.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{PARAMS_BYTES_MAX, Rejection, Reply, cut};
use crate::backfill::{
    BACKFILL_INSTANTS_MAX, BACKFILLS_MAX, Backfill, BackfillStatus, DEPENDENTS_MAX, PARALLEL_MAX,
    PastInstant, Word,
};
use crate::schedule::ScheduleId;
use crate::state::{Output, State};
use crate::{BackfillId, Event, Json};

/// Runs a workflow for past scheduled times in the given order, then backfills its dependents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartBackfill {
    /// The requested backfill.
    pub first: Portion,
    /// At most [`DEPENDENTS_MAX`] dependents. Each starts when the previous one has finished.
    pub dependents: Vec<Portion>,
    /// The maximum number of parallel runs; 1 to [`PARALLEL_MAX`].
    pub parallel: u32,
    /// The user and the reason, each truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub word: Word,
}

/// One schedule's part of a backfill request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Portion {
    /// The schedule. Its workflow must exist, but the schedule itself need not.
    pub schedule: ScheduleId,
    /// The version of the workflow; pinned by the caller.
    pub version: u32,
    /// The scheduled times: at least one, and at most [`BACKFILL_INSTANTS_MAX`] per request.
    pub instants: Vec<PastInstant>,
    /// Parameters in addition to those of the schedule, as a JSON object.
    pub params: Json,
}

impl Portion {
    fn check(&self, state: &State) -> Result<(), Rejection> {
        let Self { schedule, version, params, .. } = self;
        let workflow = schedule.workflow.clone();
        let Some(found) = state.workflows.get(&workflow) else {
            return Err(Rejection::NoSuchWorkflow { workflow });
        };
        if !found.versions.contains_key(version) {
            return Err(Rejection::NoSuchVersion { workflow, version: *version });
        }
        let bytes = params.as_str().len();
        if bytes > PARAMS_BYTES_MAX {
            let (bytes, bytes_max) = (bytes as u64, PARAMS_BYTES_MAX as u64);
            return Err(Rejection::ParamsTooLarge { bytes, bytes_max });
        }
        Ok(())
    }
}

impl StartBackfill {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { first, dependents, parallel, word } = self;
        let portions: Vec<Portion> = std::iter::once(first).chain(dependents).collect();
        portions.iter().try_for_each(|portion| portion.check(state))?;
        let counts = || portions.iter().map(|portion| portion.instants.len());
        let count = counts().fold(0, usize::saturating_add);
        let is_sound = counts().all(|count| count > 0)
            && count <= BACKFILL_INSTANTS_MAX
            && portions.len() <= 1 + DEPENDENTS_MAX
            && (1..=PARALLEL_MAX).contains(&parallel);
        if !is_sound {
            let dependents = (portions.len() - 1) as u64;
            return Err(Rejection::BadBackfill { instants: count as u64, parallel, dependents });
        }
        let surplus = (state.backfills.len() + portions.len()).saturating_sub(BACKFILLS_MAX);
        let over = state.backfills.iter().filter(|(_, found)| found.is_over());
        let oldest: Vec<BackfillId> = over.map(|(&id, _)| id).take(surplus).collect();
        if oldest.len() < surplus {
            return Err(Rejection::TooManyBackfills);
        }

        for id in oldest {
            state.backfills.remove(&id);
        }
        let word = Word { by: cut(word.by), reason: cut(word.reason) };
        let mut begun = Vec::new();
        for Portion { schedule, version, instants, params } in portions {
            let backfill = BackfillId(state.mint());
            let new = Backfill {
                schedule,
                version,
                instants: instants.into(),
                params,
                parallel,
                begun: 0,
                live: BTreeMap::new(),
                failed: Vec::new(),
                refusal: None,
                status: BackfillStatus::Going,
                after: begun.last().copied(),
                word: word.clone(),
                created: state.mark(),
            };
            state.backfills.insert(backfill, Arc::new(new));
            state.change_backfill(backfill, |_| {});
            begun.push(backfill);
        }
        output.events.push(Event::Workflows);
        Ok(Reply::BackfillStarted { backfill: begun[0] })
    }
}
