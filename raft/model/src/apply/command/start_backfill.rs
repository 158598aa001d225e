//! Start a backfill.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{PARAMS_BYTES_MAX, truncate_reason};
use crate::apply::output::Output;
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::backfill::{
    BACKFILL_TIMES_MAX, BACKFILLS_MAX, Backfill, BackfillRuns, BackfillStatus, BackfillTime,
    DEPENDENTS_MAX, PARALLEL_MAX,
};
use crate::types::concurrency::DateOptions;
use crate::types::effect::Event;
use crate::types::id::{BackfillId, Json, Name};
use crate::types::intervention::Attribution;
use crate::types::reason::ReasonCode;
use crate::types::rejection::Rejection;
use crate::types::repair::RepairDate;
use crate::types::reply::Reply;
use crate::types::schedule::ScheduleId;
use crate::types::workflow::{Definition, DefinitionId};

/// Runs a workflow for past scheduled times in the given order, then backfills its dependents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartBackfill {
    /// The requested backfill.
    pub first: BackfillSegment,
    /// At most [`DEPENDENTS_MAX`] dependents. Each starts when the previous one has finished.
    pub dependents: Vec<BackfillSegment>,
    /// The maximum number of parallel runs; 1 to [`PARALLEL_MAX`].
    pub parallel: u32,
    /// The user and the reason, each truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub word: Attribution,
}

/// One schedule's part of a backfill request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillSegment {
    /// The schedule. Its workflow must exist, but the schedule itself need not.
    pub schedule: ScheduleId,
    /// The version of the workflow; pinned by the caller.
    pub version: u32,
    /// The scheduled times: at least one, and at most [`BACKFILL_TIMES_MAX`] per request.
    pub instants: Vec<BackfillTime>,
    /// Parameters in addition to those of the schedule, as a JSON object.
    pub params: Json,
    /// The variables of the runs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub vars: Since<3, BTreeMap<Name, Json>>,
    /// For a repair, the plan for each of `instants`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub repair: Since<3, Option<Arc<[RepairDate]>>>,
    /// The options of the runs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub options: Since<4, DateOptions>,
    /// How the runs differ from whole runs of `version`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub runs: Since<4, BackfillRuns>,
    /// The definition to execute, if `runs` has a variant.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub changed: Since<4, Option<Box<Definition>>>,
}

impl BackfillSegment {
    /// Creates a segment whose runs execute all tasks and have no variables.
    #[must_use]
    pub fn new(
        schedule: ScheduleId,
        version: u32,
        instants: Vec<BackfillTime>,
        params: Json,
    ) -> Self {
        let (vars, repair, options, runs, changed) = Default::default();
        Self { schedule, version, instants, params, vars, repair, options, runs, changed }
    }

    fn has_whole_plan(&self) -> bool {
        self.repair.as_ref().is_none_or(|dates| dates.len() == self.instants.len())
    }

    fn check(&self, state: &State) -> Result<(), Rejection> {
        let Self { schedule, version, params, vars, .. } = self;
        let workflow = schedule.workflow.clone();
        let Some(found) = state.workflows.get(&workflow) else {
            return Err(Rejection::NoSuchWorkflow { workflow });
        };
        if !found.versions.contains_key(version) {
            return Err(Rejection::NoSuchVersion { workflow, version: *version });
        }
        if let Some(changed) = self.changed.as_deref() {
            changed.validate().map_err(Rejection::BadDefinition)?;
            state.check_bundle(changed)?;
        }
        let of_vars = vars.iter().map(|(name, value)| name.as_str().len() + value.as_str().len());
        let bytes = params.as_str().len() + of_vars.sum::<usize>();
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
        let segments: Vec<BackfillSegment> = std::iter::once(first).chain(dependents).collect();
        segments.iter().try_for_each(|segment| segment.check(state))?;
        let counts = || segments.iter().map(|segment| segment.instants.len());
        let count = counts().fold(0, usize::saturating_add);
        let is_valid = counts().all(|count| count > 0)
            && segments.iter().all(BackfillSegment::has_whole_plan)
            && count <= BACKFILL_TIMES_MAX
            && segments.len() <= 1 + DEPENDENTS_MAX
            && (1..=PARALLEL_MAX).contains(&parallel);
        if !is_valid {
            let dependents = (segments.len() - 1) as u64;
            return Err(Rejection::BadBackfill { instants: count as u64, parallel, dependents });
        }
        let owner = segments[0].schedule.workflow.namespace();
        state.check_backfill_quota(owner.clone())?;
        let own = || state.backfills.iter().filter(|(_, it)| it.schedule.workflow.is_in(&owner));
        let surplus = (own().count() + segments.len()).saturating_sub(BACKFILLS_MAX);
        let finished = own().filter(|(_, found)| found.is_finished());
        let oldest: Vec<BackfillId> = finished.map(|(&id, _)| id).take(surplus).collect();
        if oldest.len() < surplus {
            return Err(Rejection::TooManyBackfills);
        }

        for id in oldest {
            state.backfills.remove(&id);
        }
        let word =
            Attribution { by: truncate_reason(word.by), reason: truncate_reason(word.reason) };
        let mut begun = Vec::new();
        for mut segment in segments {
            let definition = Since(hold_definition(state, &mut segment));
            #[rustfmt::skip]
            let BackfillSegment {
                schedule, version, instants, params, vars, repair, options, runs, changed: _,
            } = segment;
            let backfill = BackfillId(state.allocate_id());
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
                refusal_code: ReasonCode::default(),
                status: BackfillStatus::Going,
                after: begun.last().copied(),
                word: word.clone(),
                created: state.stamp(),
                vars,
                repair,
                next: Since(None),
                options,
                definition,
                runs,
            };
            if let Some(before) = new.after.filter(|_| state.has(Feature::ChainedBackfills)) {
                state.change_backfill(before, |before| before.next = Since(Some(backfill)));
            }
            state.backfills.insert(backfill, Arc::new(new));
            state.change_backfill(backfill, |_| {});
            begun.push(backfill);
        }
        output.events.push(Event::Workflows);
        Ok(Reply::BackfillStarted { backfill: begun[0] })
    }
}

/// Retains the definition that a backfill executes.
fn hold_definition(state: &mut State, segment: &mut BackfillSegment) -> Option<DefinitionId> {
    if !state.has(Feature::BackfillDefinitions) {
        return None;
    }
    if let Some(changed) = segment.changed.0.take() {
        let id = changed.id();
        state.hold_definition(id, || *changed);
        return Some(id);
    }
    let (workflow, version) = (&segment.schedule.workflow, segment.version);
    let id = state.workflows.get(workflow)?.versions.get(&version)?.definition;
    let definition = state.version_definition(workflow, version)?;
    state.hold_definition(id, || Arc::unwrap_or_clone(definition));
    Some(id)
}
