//! Start the next run of a backfill.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ResolvedParams, StartRun, WorkflowSource};
use crate::apply::output::Output;
use crate::apply::reason;
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::backfill::{Backfill, Variant};
use crate::types::id::{BackfillId, UnixMs};
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::repair::{RepairStep, RunValues};
use crate::types::reply::Reply;
use crate::types::run::Trigger;
use crate::types::workflow::PRIORITY_MAX;

/// Starts the next run of a backfill. Proposed by the leader, which evaluates the parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceBackfill {
    /// Must be active and below its parallelism limit.
    pub backfill: BackfillId,
    /// The position of the scheduled time. Must be the next one, so that each time gets one run.
    pub position: u32,
    /// The run's inputs, or the reason it cannot start.
    pub given: Result<ResolvedParams, String>,
    /// The decision for a date of a repair.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub repair: Since<3, Option<Box<RepairStep>>>,
}

/// The values of a run of a plain backfill.
fn values_of(backfill: &Backfill, at: UnixMs) -> RunValues {
    RunValues {
        schedule: backfill.schedule.name.clone(),
        params: backfill.params.clone(),
        vars: backfill.vars.0.clone(),
        labels: BTreeMap::new(),
        timezone: Since(backfill.runs.timezone(at).map(str::to_owned)),
    }
}

impl AdvanceBackfill {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { backfill, position, given, repair } = self;
        let found = state.backfills.get(&backfill).map(Arc::clone);
        let found = found.filter(|found| found.is_due() && found.begun == position);
        let instant = found.as_ref().and_then(|found| found.instants.get(position as usize));
        let (Some(found), Some(instant)) = (&found, instant.copied()) else {
            return Err(Rejection::BackfillMovedOn { backfill });
        };

        output.schedules_advanced = true;
        let (values, head_start) = match repair.0.map(|step| *step) {
            Some(RepairStep::Done) => {
                state.change_backfill(backfill, |found| found.begun = position.saturating_add(1));
                return Ok(Reply::Done);
            }
            Some(RepairStep::Run(values, results)) => (values, results),
            None => (values_of(found, instant.at), found.runs.head_start()),
        };
        let RunValues { schedule, params: chosen, vars, labels: own_labels, timezone } = values;
        let run = found.run(backfill, position);
        let started =
            given.map_err(Reason::text).and_then(|ResolvedParams { params, concurrency_key }| {
                let (name, version) = (found.schedule.workflow.clone(), found.version);
                let spec = state.backfill_definition(found);
                let spec = spec.map(|it| it.in_zone(timezone.as_deref()).map_or(it, Arc::new));
                let variant = found.runs.variant;
                let is_stored = || state.workflows[&name].versions.contains_key(&version);
                let source = match &spec {
                    Some(spec) if variant == Some(Variant::Simulated) => {
                        WorkflowSource::Unsaved { name, definition: (**spec).clone() }
                    }
                    Some(spec) if variant.is_some() || timezone.is_some() || !is_stored() => {
                        WorkflowSource::Executed { name, version, definition: (**spec).clone() }
                    }
                    Some(_) | None => WorkflowSource::Stored { name, version },
                };
                let explicit = spec.as_ref().filter(|_| state.has(Feature::ExplicitDefaults));
                let explicit =
                    explicit.map(|spec| spec.explicit_defaults(&chosen.value(), &params));
                let labels = spec.map(|spec| spec.labels.clone());
                let start = StartRun {
                    explicit_defaults: Since(explicit.unwrap_or_default()),
                    params,
                    vars,
                    head_start,
                    labels: labels.into_iter().flatten().chain(own_labels).collect(),
                    trigger: Trigger::Backfill { backfill, schedule, since: instant.since },
                    logical_time: instant.at,
                    concurrency_key,
                    options: found.options,
                    priority: Some(found.runs.priority.unwrap_or(-PRIORITY_MAX)),
                    ..StartRun::new(run, source)
                };
                start.apply(state, output).map_err(|rejection| reason::of_rejection(&rejection))
            });
        // The run has already finished if none of its tasks does any work.
        let has_ended = state.runs.get(&run).is_some_and(|run| run.has_ended());
        let end = state.runs.get(&run).and_then(|run| run.end());
        let refusal = started.err().map(|why| (Some(why.stored_text()), state.code_of(&why)));
        state.change_backfill(backfill, |found| {
            found.begun = found.begun.saturating_add(1);
            if let Some(refusal) = refusal {
                found.failed.push(position);
                (found.refusal, found.refusal_code) = refusal;
            } else {
                found.live.insert(run, position);
            }
        });
        if let Some(end) = end.filter(|_| has_ended) {
            state.record_backfill_result(output, run, end);
        }
        Ok(Reply::Done)
    }
}
