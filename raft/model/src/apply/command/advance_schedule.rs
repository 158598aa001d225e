//! Process the due times of a schedule.

use serde::{Deserialize, Serialize};

use super::{ResolvedParams, StartRun, WorkflowSource};
use crate::apply::output::Output;
use crate::apply::{alert, reason};
use crate::format::Since;
use crate::state::State;
use crate::types::alert::AlertKind;
use crate::types::id::{DurationMs, UnixMs};
use crate::types::reason::{Reason, ReasonCode};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::Trigger;
use crate::types::schedule::{ON_TIME_WITHIN, ScheduleId, SkipReason, Tick, TickEnd, Upcoming};
use crate::types::workflow::CatchUpMode;

/// Processes the next due times of a schedule and records the following one. Proposed by the
/// leader, which interprets calendars and clocks.
///
/// One entry both moves the cursor and starts the run, and it is accepted only if the cursor is
/// where the leader saw it. Each scheduled time is therefore processed once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceSchedule {
    /// Must exist and not be paused.
    pub schedule: ScheduleId,
    /// The workflow version that the leader used. Must be the latest.
    pub version: u32,
    /// The cursor that the leader saw. Must be unchanged.
    pub after: UnixMs,
    /// How overdue the first time is, by the leader's wall clock. Log time is not used because it
    /// may be ahead, if a clock once was.
    pub late: DurationMs,
    /// What to do with the due times.
    pub turn: TickDecision,
    /// The following scheduled time, if any.
    pub next: Option<Upcoming>,
}

/// The leader's decision about the next scheduled times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TickDecision {
    /// Nothing is due. The command only records the next time.
    Wait,
    /// Start a run for one scheduled time.
    Fire {
        /// The scheduled time, which is the run's logical date.
        at: UnixMs,
        /// The start of the data interval: the previous scheduled time.
        since: UnixMs,
        /// The run's inputs.
        given: ResolvedParams,
    },
    /// Skip consecutive scheduled times.
    Pass {
        /// The first skipped time.
        first: UnixMs,
        /// The last skipped time.
        last: UnixMs,
        /// The number of skipped times.
        count: u64,
        /// The reason.
        why: SkipReason,
    },
}

impl TickDecision {
    /// Returns the first and last scheduled time that the decision covers.
    fn span(&self) -> Option<(UnixMs, UnixMs)> {
        match self {
            Self::Wait => None,
            Self::Fire { at, .. } => Some((*at, *at)),
            Self::Pass { first, last, .. } => Some((*first, *last)),
        }
    }
}

impl AdvanceSchedule {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { schedule, version, after, late, turn, next } = self;
        let workflow = state.workflows.get(&schedule.workflow);
        let latest = workflow.map(|found| found.latest().0);
        let Some(found) = state.schedule(&schedule) else {
            return Err(Rejection::NoSuchSchedule { schedule });
        };
        let is_next = turn
            .span()
            .is_none_or(|(first, last)| after < first && first <= last && last <= state.now());
        let is_current = latest == Some(version)
            && found.cursor == after
            && found.rests_since.is_none()
            && is_next;
        if !is_current {
            return Err(Rejection::ScheduleMovedOn { schedule });
        }

        let tick = match turn {
            TickDecision::Wait => None,
            TickDecision::Fire { at, .. } if has_sibling_fired(state, &schedule, at) => {
                Some((at, at, 1, TickEnd::Passed(SkipReason::HasRun(())), ReasonCode::default()))
            }
            TickDecision::Fire { at, since, given } => {
                let must_queue =
                    queues_as_catch_up(state, &schedule, at, late) || at <= *found.owed_until;
                let (end, code) =
                    fire(state, output, &schedule, version, (at, since), given, must_queue);
                if let (true, &TickEnd::Fired { run }) = (late >= ON_TIME_WITHIN, &end) {
                    let (kind, span) = (AlertKind::LateStart, (at, 1));
                    alert::for_schedule(
                        state,
                        &schedule,
                        kind,
                        span,
                        Some(run),
                        &Reason::default(),
                    );
                }
                Some((at, at, 1, end, code))
            }
            TickDecision::Pass { first, last, count, why } => {
                alert_if_missed(state, &schedule, (first, count), &why);
                let is_refused = matches!(why, SkipReason::Refused { .. });
                let code = is_refused.then(|| state.code_of(&why.reason()));
                Some((first, last, count, TickEnd::Passed(why), code.unwrap_or_default()))
            }
        };
        let stamp = state.stamp();
        state.change_schedule(&schedule, |found| {
            if let Some((first, last, count, end, reason_code)) = tick {
                found.record(Tick { first, last, count, end, mark: stamp, reason_code });
            }
            found.set_next(next);
        });
        output.schedules_advanced = true;
        Ok(Reply::Done)
    }
}

/// Whether a schedule that shares its intervals with this one has started the run for `at`.
fn has_sibling_fired(state: &State, id: &ScheduleId, at: UnixMs) -> bool {
    let Some(latest) = state.latest_definition(&id.workflow) else { return false };
    let Some(own) = latest.schedules.iter().find(|it| it.name == id.name) else { return false };
    let siblings = latest.schedules.iter().filter(|it| it.name != own.name && it.shares_with(own));
    let states =
        siblings.filter_map(|it| state.workflows.get(&id.workflow)?.schedules.get(&it.name));
    let has_fired = |tick: &Tick| tick.last == at && matches!(tick.end, TickEnd::Fired { .. });
    states.flat_map(|it| &it.ticks).any(has_fired)
}

/// Whether a scheduled time is caught up under a limit that queues such runs: it is late, fell into
/// a pause, or was due together with the time before it.
fn queues_as_catch_up(state: &State, id: &ScheduleId, at: UnixMs, late: DurationMs) -> bool {
    let latest = state.workflows.get(&id.workflow).map(|found| found.latest().1.definition);
    let Some(latest) = latest.map(|latest| state.definition(latest)) else { return false };
    let mut specs = latest.schedules.iter();
    latest.concurrency.as_ref().is_some_and(|limit| *limit.queues_past_dates)
        && specs.any(|spec| spec.name == id.name && spec.catch_up.mode != CatchUpMode::None)
        && state.schedule(id).is_some_and(|found| {
            late >= ON_TIME_WITHIN
                || found.rested.is_some_and(|rest| at <= rest.to)
                || found.ticks.last().is_some_and(|last| last.mark.index == state.applied())
        })
}

/// Raises an alert for scheduled times that should have started a run.
fn alert_if_missed(
    state: &mut State,
    schedule: &ScheduleId,
    span: (UnixMs, u64),
    why: &SkipReason,
) {
    let reason = match why {
        SkipReason::Missed => Reason::no_leader(),
        SkipReason::Refused { reason } => Reason::text(reason),
        SkipReason::Paused
        | SkipReason::BeyondCatchUp
        | SkipReason::LeftOut { .. }
        | SkipReason::Replaced
        | SkipReason::HasRun(())
        | SkipReason::MadeUpFor => return,
    };
    alert::for_schedule(state, schedule, AlertKind::Missed, span, None, &reason);
}

/// Starts the run for a scheduled time. If the run is rejected, the time still counts as processed.
fn fire(
    state: &mut State,
    output: &mut Output,
    schedule: &ScheduleId,
    version: u32,
    (at, since): (UnixMs, UnixMs),
    given: ResolvedParams,
    must_queue: bool,
) -> (TickEnd, ReasonCode) {
    let ScheduleId { workflow, name } = schedule.clone();
    let found = state.schedule(schedule);
    let run = found.map_or_else(|| schedule.run(version, at), |it| it.run(schedule, version, at));
    let latest = state.workflows.get(&workflow).map(|found| found.latest().1.definition);
    let labels = latest.map(|id| state.definition(id).labels.clone()).unwrap_or_default();
    let trigger = Trigger::Schedule { schedule: name, since };
    let new = StartRun::new(run, WorkflowSource::Stored { name: workflow, version });
    let ResolvedParams { params, concurrency_key } = given;
    #[rustfmt::skip]
    let start = StartRun {
        params, labels, trigger, logical_time: at, concurrency_key, must_queue: Since(must_queue),
        ..new
    };
    match start.apply(state, output) {
        Ok(_) => (TickEnd::Fired { run }, ReasonCode::default()),
        Err(rejection) => {
            let reason = reason::of_rejection(&rejection);
            if !rejection.is_intended() {
                alert::for_schedule(state, schedule, AlertKind::Missed, (at, 1), None, &reason);
            }
            let why = SkipReason::Refused { reason: reason.stored_text() };
            (TickEnd::Passed(why), state.code_of(&reason))
        }
    }
}
