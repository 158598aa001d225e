//! Decides, for each due scheduled time, whether to start a run or skip it.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::interval::{ScheduleChange, keeps_interval, last_interval_end};
use super::{BYTES_PER_PASS, Budget, Ticks, take_up_to};
use crate::apply::command::{AdvanceSchedule, Command, ResolvedParams, TickDecision};
use crate::state::State;
use crate::types::calendar::{Calendar, calendar};
use crate::types::id::{DurationMs, Name, RunId, UnixMs};
use crate::types::schedule::{
    Next, ON_TIME_WITHIN, PausedInterval, PriorVersion, Schedule, ScheduleId, SkipReason, Upcoming,
};
use crate::types::setting::Settings;
use crate::types::workflow::{CatchUp, CatchUpMode, Definition, ScheduleDefinition};

/// The most schedules examined, and the most decisions proposed, per pass.
pub const TICK_DECISIONS_MAX: usize = 500;

/// The most scheduled times skipped per pass. Each needs a calendar lookup of a few microseconds.
const SKIPPED_MAX: u64 = 10_000;

/// A schedule that is due, with the data needed to plan it.
#[derive(Clone, Debug)]
pub struct DueSchedule {
    /// The schedule's id.
    pub id: ScheduleId,
    /// Its current state.
    pub schedule: Arc<Schedule>,
    /// The latest version of its workflow.
    pub version: u32,
    /// The definition of that version.
    pub definition: Arc<Definition>,
    /// The calendars that the schedule may name; see [`State::calendars_for`].
    pub calendars: Settings,
    /// Earlier versions that still have undecided times, oldest first, each with the time it was
    /// superseded.
    pub before: Vec<(Arc<Definition>, UnixMs)>,
    /// The end of the last data interval, which need not be a time of the latest version.
    pub interval_end: Option<UnixMs>,
    /// The most runs to start. Only a paced schedule has a limit.
    pub room: usize,
    /// The effect of changed schedules on the next interval.
    pub change: ScheduleChange,
    /// The assets that have an event which counts.
    pub pending_assets: Vec<String>,
}

/// A run that a scheduled time will start, before its parameters are resolved.
#[derive(Clone, Copy, Debug)]
pub struct Fire<'a> {
    /// The schedule.
    pub due: &'a DueSchedule,
    /// The schedule's definition.
    pub said: &'a ScheduleDefinition,
    /// The id of the run.
    pub run: RunId,
    /// The scheduled time.
    pub at: UnixMs,
    /// The previous scheduled time.
    pub since: UnixMs,
}

/// Up to [`TICK_DECISIONS_MAX`] due schedules, most overdue first.
#[must_use]
pub fn due_schedules(state: &State, now: UnixMs) -> Vec<DueSchedule> {
    let due = state.ready_schedules().take_while(|(due, _)| *due <= now).take(TICK_DECISIONS_MAX);
    due.filter_map(|(_, id)| DueSchedule::find(state, id)).collect()
}

/// The commands that advance the `due` schedules. `complete` resolves a run's parameters, or
/// returns why the run cannot start.
#[must_use]
pub fn tick_decisions(
    due: &[DueSchedule],
    now: UnixMs,
    complete: &dyn Fn(&Fire<'_>) -> Result<ResolvedParams, String>,
) -> Vec<Command> {
    let budget = Budget::new();
    let due = due.iter().take_while(|_| budget.has_fuel());
    let turns = due.flat_map(|one| one.next_decisions(now, complete)).take(TICK_DECISIONS_MAX);
    let turns = take_up_to(turns, BYTES_PER_PASS, |turn| match &turn.turn {
        TickDecision::Fire { given, .. } => given.bytes(),
        TickDecision::Pass { .. } | TickDecision::Wait => 0,
    });
    let turns = take_up_to(turns, SKIPPED_MAX, |turn| match turn.turn {
        TickDecision::Pass { count, .. } => count,
        TickDecision::Fire { .. } | TickDecision::Wait => 0,
    });
    turns.map(|turn| Command::AdvanceSchedule(Box::new(turn))).collect()
}

impl DueSchedule {
    /// Looks up a schedule, whether or not it is due.
    #[must_use]
    pub fn find(state: &State, id: &ScheduleId) -> Option<Self> {
        let workflow = state.workflows.get(&id.workflow)?;
        let (version, latest) = workflow.latest();
        let schedule = Arc::clone(state.schedule(id)?);
        let definition = |&PriorVersion { version, until }: &PriorVersion| {
            Some((state.version_definition(&id.workflow, version)?, until))
        };
        let before: Vec<_> = schedule.before.iter().filter_map(definition).collect();
        let definition = Arc::clone(state.definition(latest.definition));
        let versions = before.iter().map(|(earlier, _)| earlier).chain([&definition]);
        let calendars =
            state.calendars_for(&definition.namespace, versions.flat_map(|it| &it.schedules));
        let interval_end = last_interval_end(state, id);
        Some(Self {
            id: id.clone(),
            schedule,
            version,
            definition,
            calendars,
            before,
            interval_end,
            change: ScheduleChange::since(state, id, interval_end),
            pending_assets: state
                .asset_queue(id)
                .iter()
                .flat_map(|it| it.pending_assets())
                .map(str::to_owned)
                .collect(),
            room: state.paced_room(id).unwrap_or(usize::MAX),
        })
    }

    /// Treats this copy as just resumed, to preview what the schedule would do.
    pub fn simulate_resume(&mut self, now: UnixMs) {
        self.room = usize::MAX;
        let is_paced = self.is_paced();
        let schedule = Arc::make_mut(&mut self.schedule);
        if is_paced {
            // The first time of a new schedule moves on during a pause.
            schedule.next = Next::Unknown;
        }
        if let Some(from) = schedule.rests_since.take() {
            schedule.record_pause(from, now);
        }
    }

    /// Treats this copy as if the cluster had had no leader since `to`, to preview the catch-up.
    pub fn simulate_outage(&mut self, to: UnixMs) {
        self.room = usize::MAX;
        let schedule = Arc::make_mut(&mut self.schedule);
        (schedule.cursor, schedule.rests_since, schedule.rested) = (to, None, None);
        schedule.next = Next::Unknown;
        self.before.clear();
        (self.interval_end, self.change) = (None, ScheduleChange::default());
    }

    /// The schedule's definition in the latest version.
    #[must_use]
    pub fn definition(&self) -> Option<&ScheduleDefinition> {
        self.definition_in(&self.definition)
    }

    fn definition_in<'a>(&self, definition: &'a Definition) -> Option<&'a ScheduleDefinition> {
        definition.schedules.iter().find(|spec| spec.name == self.id.name)
    }

    /// The schedule's times, with its calendar applied.
    ///
    /// # Errors
    ///
    /// If the schedule is missing, or this node cannot parse it.
    pub fn ticks(&self) -> Result<Ticks<'_>, String> {
        let spec = self
            .definition()
            .ok_or_else(|| format!("workflow {} has no such schedule", self.id.workflow))?;
        let mut ticks = self.ticks_of(spec)?;
        ticks.moved.clone_from(&self.change.moved);
        Ok(ticks)
    }

    pub(super) fn ticks_of<'a>(
        &'a self,
        spec: &'a ScheduleDefinition,
    ) -> Result<Ticks<'a>, String> {
        Ticks::of(spec, spec.calendar.as_ref().and_then(|name| self.calendar(name)))
    }

    /// The scheduled times across versions, each taken from the version that was current then.
    fn timeline<'a>(&'a self, ticks: &'a Ticks<'a>) -> Timeline<'a> {
        let before = self.before.iter().filter_map(|(definition, until)| {
            Some((self.ticks_of(self.definition_in(definition)?).ok()?, *until))
        });
        Timeline { ticks, before: before.collect() }
    }

    fn calendar(&self, name: &Name) -> Option<&Calendar> {
        calendar(&self.calendars, name.as_str())
    }

    /// The reason to skip `at` if the calendar excludes it or does not exist.
    fn calendar_skip(&self, ticks: &Ticks<'_>, at: UnixMs) -> Option<SkipReason> {
        let calendar = self.definition()?.calendar.as_ref()?;
        if self.calendar(calendar).is_none() {
            let calendar = self.definition.namespace.resolve(calendar);
            let reason = format!(
                "calendar {calendar} not found; create it with `quorate calendar set {calendar}`"
            );
            return Some(SkipReason::Refused { reason });
        }
        ticks.is_excluded(at).then(|| SkipReason::LeftOut { calendar: calendar.clone() })
    }

    /// The reason to skip a shifted time whose original times already ran. That happens when their
    /// day was excluded afterwards.
    fn already_ran(&self, ticks: &Ticks<'_>, at: UnixMs) -> Option<SkipReason> {
        let mut made_up_for = ticks.made_up_for(at).peekable();
        made_up_for.peek()?;
        made_up_for.all(|at| self.schedule.has_fired(at)).then_some(SkipReason::MadeUpFor)
    }

    /// The reason to skip a time under any catch-up policy.
    fn exclusion(&self, timeline: &Timeline<'_>, at: UnixMs) -> Option<SkipReason> {
        timeline
            .skip_reason(at)
            .or_else(|| self.calendar_skip(timeline.ticks, at))
            .or_else(|| self.already_ran(timeline.ticks, at))
            .or_else(|| self.schedule.not_owed.contains(&at).then_some(SkipReason::HasRun(())))
            .or_else(|| (at < *self.schedule.resumes_from).then_some(SkipReason::Paused))
    }

    /// Decides as many scheduled times as fit in one pass.
    pub(super) fn next_decisions(
        &self,
        now: UnixMs,
        complete: &dyn Fn(&Fire<'_>) -> Result<ResolvedParams, String>,
    ) -> Vec<AdvanceSchedule> {
        self.tick_decisions(now, TICK_DECISIONS_MAX, SKIPPED_MAX, complete)
    }

    /// Decides the scheduled times up to `now`, in order. Stops after `turns_max` decisions or once
    /// `passed_max` times have been skipped.
    #[must_use]
    pub fn tick_decisions(
        &self,
        now: UnixMs,
        turns_max: usize,
        passed_max: u64,
        complete: &dyn Fn(&Fire<'_>) -> Result<ResolvedParams, String>,
    ) -> Vec<AdvanceSchedule> {
        let advance = |after, late, turn, next| AdvanceSchedule {
            schedule: self.id.clone(),
            version: self.version,
            after,
            late,
            turn,
            next,
        };
        let wait = |after, next| advance(after, DurationMs(0), TickDecision::Wait, next);
        let mut after = self.schedule.cursor;
        let Some(spec) = self.definition() else { return vec![wait(after, None)] };
        let ticks = match self.ticks() {
            Ok(ticks) => ticks,
            // A different release accepted this schedule, so it must be applied again. Record once
            // that it no longer fires.
            Err(_) if now <= after => return vec![wait(after, None)],
            Err(reason) => {
                return vec![advance(after, DurationMs(0), self.refuse(reason, now), None)];
            }
        };
        let timeline = self.timeline(&ticks);
        let upcoming = |at| {
            let jitter = if timeline.is_replaced(at) { DurationMs(0) } else { spec.jitter };
            Upcoming { at, due: at.after(self.jitter(jitter, at)) }
        };
        let begin = self.first_time(&ticks, now).unwrap_or_default();
        let mut next = timeline.next(after).map(|at| upcoming(at.max(begin)));
        // The time zone rules have changed since the previous leader computed the next time. Record
        // the new time first, or the expected one would appear to have been skipped.
        if let Next::At(expected) = self.schedule.next
            && next.is_none_or(|next| next.at != expected.at)
        {
            return vec![wait(after, next)];
        }
        let Some(first) = next.filter(|next| next.due <= now) else {
            return vec![wait(after, next)];
        };
        // Times that exist only in an earlier version do not determine how far behind the schedule
        // is.
        let first = ticks.next(after).map_or(first, upcoming);
        let policy = Policy::of(self, spec, &timeline, first, now);
        let pass = |at| self.exclusion(&timeline, at).or_else(|| policy.skip_reason(upcoming(at)));
        let (mut turns, mut passed, budget) = (Vec::new(), 0, Budget::new());
        let (mut interval_end, mut room) = (self.interval_end, self.room);
        while let Some(Upcoming { at, due }) = next.filter(|next| next.due <= now)
            && turns.len() < turns_max
            && passed < passed_max
            && budget.has_fuel()
        {
            let (turn, last) = match pass(at) {
                None if room == 0 && turns.is_empty() => return vec![wait(after, next)],
                None if room == 0 => break,
                None => {
                    room -= 1;
                    (self.fire(spec, &ticks, (at, interval_end.replace(at)), complete), at)
                }
                Some(why) => {
                    let has_same_reason =
                        |at: UnixMs| upcoming(at).due <= now && pass(at).as_ref() == Some(&why);
                    let (count, last) = count_consecutive(&timeline, at, has_same_reason);
                    passed += count;
                    interval_end = keeps_interval(&why).then_some(last).or(interval_end);
                    (TickDecision::Pass { first: at, last, count, why }, last)
                }
            };
            next = timeline.next(last).map(upcoming);
            turns.push(advance(after, now.since(due), turn, next));
            after = self.schedule.cursor_after(last, next);
        }
        turns
    }

    fn refuse(&self, reason: String, now: UnixMs) -> TickDecision {
        let first = match self.schedule.next {
            Next::At(next) => next.at.min(now),
            Next::Unknown | Next::Never => now,
        };
        TickDecision::Pass { first, last: now, count: 1, why: SkipReason::Refused { reason } }
    }

    fn fire(
        &self,
        spec: &ScheduleDefinition,
        ticks: &Ticks<'_>,
        (at, interval_end): (UnixMs, Option<UnixMs>),
        complete: &dyn Fn(&Fire<'_>) -> Result<ResolvedParams, String>,
    ) -> TickDecision {
        let since = self.interval_start((spec, ticks), at, interval_end);
        let run = self.schedule.run(&self.id, self.version, at);
        match complete(&Fire { due: self, said: spec, run, at, since }) {
            Ok(given) => TickDecision::Fire { at, since, given },
            Err(reason) => TickDecision::Pass {
                first: at,
                last: at,
                count: 1,
                why: SkipReason::Refused { reason },
            },
        }
    }

    /// The deterministic delay between a scheduled time and the start of its run.
    fn jitter(&self, most: DurationMs, at: UnixMs) -> DurationMs {
        let hash = xxh3_64(format!("{}@{at}", self.id).as_bytes());
        DurationMs(if most.0 == 0 { 0 } else { hash % most.0 })
    }
}

/// The scheduled times of the latest version and of the versions before it.
#[derive(Debug)]
struct Timeline<'a> {
    ticks: &'a Ticks<'a>,
    /// The earlier versions, oldest first, each with the time it was superseded.
    before: Vec<(Ticks<'a>, UnixMs)>,
}

impl Timeline<'_> {
    /// The first scheduled time after `after`, according to the version that was current then.
    fn next(&self, mut after: UnixMs) -> Option<UnixMs> {
        for (ticks, until) in &self.before {
            if after < *until {
                let next = ticks.next(after).filter(|at| at <= until);
                if next.is_some() {
                    return next;
                }
                after = *until;
            }
        }
        self.ticks.next(after)
    }

    /// The earliest of the last `count` scheduled times in `earliest..=end` that the latest version
    /// also has and that no calendar excludes. Examines at most [`SKIPPED_MAX`] times.
    fn latest(&self, count: u32, earliest: UnixMs, end: UnixMs) -> Option<UnixMs> {
        let (mut left, mut found, mut end) = (count, None, end.after(DurationMs(1)));
        for _ in 0..SKIPPED_MAX {
            let at = self.ticks.previous(end).filter(|at| left > 0 && *at >= earliest);
            let Some(at) = at else { break };
            let (then, since) = self.version_at(at);
            if !self.is_past(at) || then.has(at) && !then.is_excluded(at) {
                (left, found, end) = (left - 1, Some(at), at);
            } else {
                // No time common to both versions is later than the earlier version's previous
                // time.
                end = then.previous(at).unwrap_or(since).max(since).after(DurationMs(1));
            }
        }
        found
    }

    /// The version that was current at `at`, and the time it became current.
    fn version_at(&self, at: UnixMs) -> (&Ticks<'_>, UnixMs) {
        let mut since = UnixMs(0);
        for (ticks, until) in &self.before {
            if at <= *until {
                return (ticks, since);
            }
            since = *until;
        }
        (self.ticks, since)
    }

    /// Whether `at` precedes the latest version.
    fn is_past(&self, at: UnixMs) -> bool {
        self.before.last().is_some_and(|(_, until)| at <= *until)
    }

    /// The reason to skip a time from an earlier version, if any: that version's calendar excluded
    /// it, or the latest version does not have it.
    fn skip_reason(&self, at: UnixMs) -> Option<SkipReason> {
        let (then, _) = self.version_at(at);
        let calendar = then.calendar().filter(|_| self.is_past(at) && then.is_excluded(at));
        let left_out = calendar.map(|calendar| SkipReason::LeftOut { calendar: calendar.clone() });
        left_out.or_else(|| self.is_replaced(at).then_some(SkipReason::Replaced))
    }

    /// Whether only an earlier version has the time `at`.
    fn is_replaced(&self, at: UnixMs) -> bool {
        self.is_past(at) && !self.ticks.has(at)
    }
}

/// Counts the consecutive times from `first` that are skipped for the same reason, up to
/// [`SKIPPED_MAX`]. Returns the count and the last time.
fn count_consecutive(
    timeline: &Timeline<'_>,
    first: UnixMs,
    has_same_reason: impl Fn(UnixMs) -> bool,
) -> (u64, UnixMs) {
    let (mut count, mut last) = (1, first);
    while count < SKIPPED_MAX {
        let Some(at) = timeline.next(last).filter(|&at| has_same_reason(at)) else { break };
        (count, last) = (count + 1, at);
    }
    (count, last)
}

/// The catch-up policy, which selects the due times that start a run.
#[derive(Clone, Copy, Debug)]
struct Policy {
    catch_up: CatchUp,
    /// Times due from here on are on time, unless the schedule was paused.
    on_time_from: UnixMs,
    /// Late times from here on are caught up.
    caught_up_from: UnixMs,
    /// The schedule's most recent pause.
    rested: Option<PausedInterval>,
    /// See [`Schedule::owed_until`].
    owed_until: UnixMs,
}

impl Policy {
    /// The policy for a schedule whose earliest undecided time is `first`.
    fn of(
        due: &DueSchedule,
        spec: &ScheduleDefinition,
        timeline: &Timeline<'_>,
        first: Upcoming,
        now: UnixMs,
    ) -> Self {
        let (schedule, catch_up) = (&due.schedule, spec.catch_up);
        let CatchUp { mode, window, limit, .. } = catch_up;
        let rested = schedule.rested.filter(|rest| rest.to >= first.at);
        let (nothing, owed_until) = (now.after(DurationMs(1)), *schedule.owed_until);
        if let Some(caught_up_from) = due.paced_from(spec, now) {
            return Self { catch_up, on_time_from: nothing, caught_up_from, rested, owed_until };
        }
        let ago = |span: DurationMs| UnixMs(now.0.saturating_sub(span.0));
        let on_time_from = ago(ON_TIME_WITHIN);
        let is_behind = first.due < on_time_from || rested.is_some();
        let count = match mode {
            CatchUpMode::Last if is_behind => 1,
            CatchUpMode::All if is_behind => limit,
            CatchUpMode::None | CatchUpMode::Last | CatchUpMode::All => 0,
        };
        let earliest = window.map(ago).unwrap_or_default().max(first.at);
        let caught_up_from = timeline.latest(count, earliest, now).unwrap_or(nothing);
        Self { catch_up, on_time_from, caught_up_from, rested, owed_until }
    }

    /// The reason to skip a scheduled time, or `None` if it starts a run.
    fn skip_reason(&self, Upcoming { at, due }: Upcoming) -> Option<SkipReason> {
        let was_paused = self.rested.is_some_and(|rest| rest.from <= at && at <= rest.to);
        // A delay caused by jitter does not make a time late.
        let is_on_time = due >= self.on_time_from && !was_paused;
        match self.catch_up.mode {
            _ if was_paused && *self.catch_up.skips_paused && at > self.owed_until => {
                Some(SkipReason::Paused)
            }
            _ if is_on_time || at >= self.caught_up_from || at <= self.owed_until => None,
            CatchUpMode::None if was_paused => Some(SkipReason::Paused),
            CatchUpMode::None => Some(SkipReason::Missed),
            CatchUpMode::Last if *self.catch_up.is_implied => Some(SkipReason::Missed),
            CatchUpMode::Last => Some(SkipReason::BeyondCatchUp),
            // The user asked for all missed times, so report that the limit dropped some.
            CatchUpMode::All => Some(SkipReason::Refused { reason: self.bounds() }),
        }
    }

    /// Describes the catch-up limit.
    fn bounds(&self) -> String {
        let CatchUp { window, limit, .. } = self.catch_up;
        let window = window.map(|window| format!(" in the last {} s", window.0 / 1_000));
        let window = window.unwrap_or_default();
        format!(
            "catch-up is limited to {limit} scheduled times{window}; use a backfill for \
             the rest"
        )
    }
}
