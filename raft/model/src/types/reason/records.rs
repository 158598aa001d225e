//! Reads the reason of each kind of record, whichever format wrote it.

use super::legacy::{self, Place};
use super::{Reason, ReasonCode};
use crate::types::alert::{AlertKind, Notification};
use crate::types::backfill::Backfill;
use crate::types::intervention::{Intervention, InterventionKind, Pause, PauseScope};
use crate::types::job::{JobEnd, JobRecord};
use crate::types::run::{Run, RunStatus, RunStop};
use crate::types::schedule::{SkipReason, Tick, TickEnd};
use crate::types::task::{AttemptRecord, Outcome, Task};
use crate::types::trigger::Refusal;

/// Combines the two fields of a record. `places` applies only if the record has no code.
fn read(text: &str, code: &ReasonCode, places: &[Place]) -> Reason {
    match code.as_deref() {
        Some(reason) if reason.code().is_some() => reason.clone(),
        Some(_) => Reason::text(text),
        None => legacy::decode(text, places),
    }
}

impl Run {
    /// Returns why the run was stopped. A timeout needs no reason, and a user may give none.
    #[must_use]
    pub fn stop_reason(&self) -> Option<Reason> {
        let stop = match &self.status {
            RunStatus::Queued | RunStatus::Running => return None,
            RunStatus::Stopping(stop) => stop,
            RunStatus::Ending { stop, .. } | RunStatus::Ended { stop, .. } => stop.as_ref()?,
        };
        match stop {
            RunStop::Cancelled { reason } if !reason.is_empty() => {
                let is_source = |made: &Intervention| {
                    made.act == InterventionKind::Cancel && made.reason == *reason
                };
                let is_by_parent = self.is_awaited() && !self.interventions.iter().any(is_source);
                Some(read(reason, &self.stop_code, is_by_parent.then_some(Place::Stop).as_slice()))
            }
            RunStop::Cancelled { .. } | RunStop::TimedOut => None,
            RunStop::Failed { task } => Some(Reason::run_stopped_on_failure(task)),
            RunStop::Replaced { by } => Some(Reason::run_replaced(by)),
        }
    }
}

impl Task {
    /// Returns the reason for the result, if no attempt explains it.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        let places = [Place::Note, Place::Summary, Place::Start];
        Some(read(self.note.as_ref()?, &self.note_code, &places))
    }
}

impl AttemptRecord {
    /// Returns why the attempt could not start, or why its result was unusable.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        let Outcome::Broken { reason } = &self.outcome else { return None };
        Some(read(reason, &self.reason_code, &[Place::Attempt]))
    }
}

impl JobRecord {
    /// Returns why the job was abandoned, or the last problem before it was taken over.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        let place = (self.end == JobEnd::Abandoned).then_some(Place::Job);
        (!self.note.is_empty()).then(|| read(&self.note, &self.note_code, place.as_slice()))
    }
}

impl Pause {
    /// Returns the reason for the pause, which may be empty.
    #[must_use]
    pub fn reason(&self) -> Reason {
        // Apply depends on this result to end the pause that a workflow file declared.
        let may_be_declared = self.scope == PauseScope::Schedule && self.by.is_empty();
        read(&self.reason, &self.reason_code, may_be_declared.then_some(Place::Pause).as_slice())
    }
}

impl SkipReason {
    /// Describes a decision that is not stored yet. For a stored one, use [`Tick::reason`].
    #[must_use]
    pub fn reason(&self) -> Reason {
        match self {
            Self::Missed => Reason::time_missed(),
            Self::Paused => Reason::time_paused(),
            Self::BeyondCatchUp => Reason::time_beyond_catch_up(),
            Self::Refused { reason } => Reason::text(reason),
            Self::LeftOut { calendar } => Reason::time_excluded(calendar),
            Self::Replaced => Reason::time_removed(),
            Self::HasRun(()) => Reason::time_has_run(),
            Self::MadeUpFor => Reason::time_already_run(),
        }
    }
}

impl Tick {
    /// Returns why no run was started.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        match &self.end {
            TickEnd::Fired { .. } => None,
            TickEnd::Passed(SkipReason::Refused { reason }) => {
                Some(read(reason, &self.reason_code, &[Place::Start]))
            }
            TickEnd::Passed(why) => Some(why.reason()),
        }
    }
}

impl Refusal {
    /// Returns why the event started no run.
    #[must_use]
    pub fn reason(&self) -> Reason {
        read(&self.reason, &self.reason_code, &[Place::Start])
    }
}

impl Backfill {
    /// Returns the reason for the most recent failure to start a run.
    #[must_use]
    pub fn refusal_reason(&self) -> Option<Reason> {
        Some(read(self.refusal.as_ref()?, &self.refusal_code, &[Place::Start]))
    }
}

impl Notification {
    /// Returns the details, which may be empty.
    #[must_use]
    pub fn reason(&self) -> Reason {
        // Other alerts carry free text, such as the message of an approval.
        let places = [(AlertKind::Failure, Place::Summary), (AlertKind::Missed, Place::Start)];
        let place = places.into_iter().find(|(kind, _)| *kind == self.kind).map(|(_, place)| place);
        read(&self.detail, &self.detail_code, place.as_slice())
    }
}
