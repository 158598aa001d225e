//! Wire types for backfills.

use quorate_model::{
    Attribution, Backfill, BackfillId, BackfillStatus, RunId, ScheduleId, State, UnixMs,
};
use serde::{Deserialize, Serialize};

use super::reason::{ReasonView, text_and_code};
use crate::time::Time;

/// Maximum length of `failed_instants`.
const FAILED_MAX: usize = 10;

/// A backfill: a set of runs for past scheduled times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackfillView {
    /// Backfill ID.
    pub id: BackfillId,
    /// Schedule being backfilled.
    pub schedule: ScheduleId,
    /// Workflow version that the runs execute.
    pub version: u32,
    /// `waiting`, `running`, `paused`, `stopping`, `succeeded`, `failed` or `cancelled`.
    pub state: String,
    /// ID of the backfill that must finish before this one starts. Absent once it has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<BackfillId>,
    /// ID of the next backfill of the same request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<BackfillId>,
    /// Whether the backfill is part of a repair.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repair: bool,
    /// Number of scheduled times to run.
    pub instants: usize,
    /// First scheduled time, in execution order.
    pub first: Time,
    /// Last scheduled time, in execution order.
    pub last: Time,
    /// Number of scheduled times processed so far.
    pub begun: u32,
    /// Number of active runs.
    pub live: usize,
    /// Number of runs that succeeded.
    pub succeeded: usize,
    /// Number of runs that did not succeed or could not start.
    pub failed: usize,
    /// The first 10 scheduled times whose runs did not succeed or could not start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_instants: Vec<Time>,
    /// The most recent reason why a run could not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Code and arguments of `refusal`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal_code: Option<ReasonView>,
    /// Maximum number of concurrent runs.
    pub parallel: u32,
    /// Who started the backfill or last changed its state.
    pub by: String,
    /// Reason given for that action.
    pub reason: String,
    /// When the backfill was created.
    pub created_at: Time,
}

/// The status of one scheduled time in a backfill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackfilledView {
    /// Backfill ID.
    pub backfill: BackfillId,
    /// `waiting`, `running`, `succeeded`, `failed` or `cancelled`.
    pub state: String,
    /// ID of the run. Absent until the backfill reaches this scheduled time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
}

impl BackfilledView {
    /// Returns the status of a scheduled time in each retained backfill, oldest first.
    pub fn all(state: &State, schedule: &ScheduleId, at: UnixMs) -> Vec<Self> {
        let of_it = state.backfills().iter().filter(|(_, found)| found.schedule == *schedule);
        let made = of_it.filter_map(|(&id, found)| {
            let position = found.instants.iter().position(|instant| instant.at == at)?;
            Some(Self::of(id, found, u32::try_from(position).ok()?))
        });
        made.collect()
    }

    fn of(id: BackfillId, found: &Backfill, position: u32) -> Self {
        let run = found.run(id, position);
        let state = if position >= found.begun {
            if found.status == BackfillStatus::Cancelled { "cancelled" } else { "waiting" }
        } else if found.live.contains_key(&run) {
            "running"
        } else if found.failed.contains(&position) {
            "failed"
        } else {
            "succeeded"
        };
        let run = (position < found.begun).then_some(run);
        Self { backfill: id, state: state.to_owned(), run }
    }
}

impl BackfillView {
    /// Builds the view from the stored state.
    pub fn of(id: BackfillId, found: &Backfill) -> Self {
        let at = |position: usize| found.instants.get(position).map(|instant| Time(instant.at));
        let state = match (found.is_finished(), found.status) {
            (false, BackfillStatus::Going) if found.after.is_some() => "waiting",
            (false, BackfillStatus::Going) => "running",
            (false, BackfillStatus::Paused) => "paused",
            (false, BackfillStatus::Cancelled) => "stopping",
            (true, BackfillStatus::Cancelled) => "cancelled",
            (true, _) if found.failed.is_empty() => "succeeded",
            (true, _) => "failed",
        };
        let created = Time(found.created.at);
        let Attribution { by, reason } = found.word.clone();
        let failed = found.failed.iter().take(FAILED_MAX);
        let (refusal, refusal_code) = text_and_code(found.refusal_reason());
        Self {
            id,
            schedule: found.schedule.clone(),
            version: found.version,
            state: state.to_owned(),
            after: found.after,
            next: *found.next,
            repair: found.repair.is_some(),
            instants: found.instants.len(),
            first: at(0).unwrap_or(created),
            last: at(found.instants.len().saturating_sub(1)).unwrap_or(created),
            begun: found.begun,
            live: found.live.len(),
            succeeded: found.succeeded(),
            failed: found.failed.len(),
            failed_instants: failed.filter_map(|&position| at(position as usize)).collect(),
            refusal,
            refusal_code,
            parallel: found.parallel,
            by,
            reason,
            created_at: created,
        }
    }
}

/// The backfill that was started or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackfillAccepted {
    /// Backfill ID.
    pub id: BackfillId,
    /// Warnings about the dates of a new backfill.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<crate::error::ValidationIssue>,
}
