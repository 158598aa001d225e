//! What becomes of the instants of schedules that are due.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::{BYTES_ENOUGH, Budget, Ticks, enough};
use crate::command::{AdvanceSchedule, Given, Turn};
use crate::schedule::ON_TIME_WITHIN;
use crate::workflow::{CatchUp, CatchUpMode, Definition, ScheduleDefinition};
use crate::{
    Before, Calendar, Command, DurationMs, Name, Next, Pass, Rest, RunId, Schedule, ScheduleId,
    SettingKind, Settings, State, UnixMs, Upcoming, calendar,
};

/// Schedules looked at at once, and turns taken.
pub const TURNS_MAX: usize = 500;

/// Instants passed over at once: each is looked up in the calendar, which takes microseconds.
const PASSED_MAX: u64 = 10_000;

/// A schedule that the leader has to look at, with all that takes.
#[derive(Clone, Debug)]
pub struct DueSchedule {
    /// Which.
    pub id: ScheduleId,
    /// As it is.
    pub schedule: Arc<Schedule>,
    /// The newest version of its workflow.
    pub version: u32,
    /// What that says.
    pub definition: Arc<Definition>,
    /// All calendars, of which it may name one.
    pub calendars: Settings,
    /// The earlier versions of which something is undecided, the oldest first, and up to when each
    /// was the newest.
    pub before: Vec<(Arc<Definition>, UnixMs)>,
}

/// A run that an instant is to start, before its parameters are known.
#[derive(Clone, Copy, Debug)]
pub struct Fire<'a> {
    /// Of which schedule.
    pub due: &'a DueSchedule,
    /// What the file says of it.
    pub said: &'a ScheduleDefinition,
    /// The id of the run.
    pub run: RunId,
    /// The instant.
    pub at: UnixMs,
    /// The instant before.
    pub since: UnixMs,
}

/// The schedules that are due, the longest due first; at most [`TURNS_MAX`].
#[must_use]
pub fn due_schedules(state: &State, now: UnixMs) -> Vec<DueSchedule> {
    let due = state.due_schedules.iter().take_while(|(due, _)| *due <= now).take(TURNS_MAX);
    due.filter_map(|(_, id)| DueSchedule::find(state, id)).collect()
}

/// What to propose for schedules that are due. `complete` says what a run is told, or why
/// it cannot start.
#[must_use]
pub fn turns(
    due: &[DueSchedule],
    now: UnixMs,
    complete: &dyn Fn(&Fire<'_>) -> Result<Given, String>,
) -> Vec<Command> {
    let budget = Budget::new();
    let due = due.iter().take_while(|_| budget.has_fuel());
    let turns = due.flat_map(|one| one.turns(now, TURNS_MAX, PASSED_MAX, complete));
    let turns = turns.take(TURNS_MAX);
    let turns = enough(turns, BYTES_ENOUGH, |turn| match &turn.turn {
        Turn::Fire { given, .. } => given.bytes(),
        Turn::Pass { .. } | Turn::Wait => 0,
    });
    let turns = enough(turns, PASSED_MAX, |turn| match turn.turn {
        Turn::Pass { count, .. } => count,
        Turn::Fire { .. } | Turn::Wait => 0,
    });
    turns.map(|turn| Command::AdvanceSchedule(Box::new(turn))).collect()
}

impl DueSchedule {
    /// A schedule as it is.
    #[must_use]
    pub fn find(state: &State, id: &ScheduleId) -> Option<Self> {
        let workflow = state.workflows.get(&id.workflow)?;
        let (version, latest) = workflow.latest();
        let schedule = Arc::clone(state.schedule(id)?);
        let definition = |&Before { version, until }: &Before| {
            let found = workflow.versions.get(&version)?;
            Some((Arc::clone(state.definition(found.definition)), until))
        };
        let before = schedule.before.iter().filter_map(definition).collect();
        Some(Self {
            id: id.clone(),
            schedule,
            version,
            definition: Arc::clone(state.definition(latest.definition)),
            calendars: state.settings(SettingKind::Calendar),
            before,
        })
    }

    /// Has it look as if it had just been resumed: to see what it would do.
    pub fn end_rest(&mut self, now: UnixMs) {
        let schedule = Arc::make_mut(&mut self.schedule);
        if let Some(from) = schedule.rests_since.take() {
            schedule.end_rest(from, now);
        }
    }

    /// Has it look as if nobody had led the cluster since then: to see what it would make up for.
    pub fn go_back(&mut self, to: UnixMs) {
        let schedule = Arc::make_mut(&mut self.schedule);
        (schedule.cursor, schedule.rests_since, schedule.rested) = (to, None, None);
        schedule.next = Next::Unknown;
        self.before.clear();
    }

    /// What the file says of it.
    #[must_use]
    pub fn said(&self) -> Option<&ScheduleDefinition> {
        self.said_in(&self.definition)
    }

    fn said_in<'a>(&self, definition: &'a Definition) -> Option<&'a ScheduleDefinition> {
        definition.schedules.iter().find(|said| said.name == self.id.name)
    }

    /// When it comes, by the calendar that it names.
    ///
    /// # Errors
    ///
    /// If what it says makes no sense to this node.
    pub fn ticks(&self) -> Result<Ticks<'_>, String> {
        let said = self
            .said()
            .ok_or_else(|| format!("workflow {} has no such schedule", self.id.workflow))?;
        self.ticks_of(said)
    }

    fn ticks_of<'a>(&'a self, said: &'a ScheduleDefinition) -> Result<Ticks<'a>, String> {
        Ticks::of(said, said.calendar.as_ref().and_then(|name| self.calendar(name)))
    }

    /// When it comes and came, by the version that there was then.
    fn coming<'a>(&'a self, ticks: &'a Ticks<'a>) -> Coming<'a> {
        let before = self.before.iter().filter_map(|(definition, until)| {
            Some((self.ticks_of(self.said_in(definition)?).ok()?, *until))
        });
        Coming { ticks, before: before.collect() }
    }

    fn calendar(&self, name: &Name) -> Option<&Calendar> {
        calendar(&self.calendars, name.as_str())
    }

    /// Why its calendar has nothing begin at an instant, if it does not.
    fn leaves_out(&self, ticks: &Ticks<'_>, at: UnixMs) -> Option<Pass> {
        let calendar = self.said()?.calendar.as_ref()?;
        if self.calendar(calendar).is_none() {
            let reason = format!(
                "calendar {calendar} not found; create it with `quorate calendar set {calendar}`"
            );
            return Some(Pass::Refused { reason });
        }
        ticks.is_left_out(at).then(|| Pass::LeftOut { calendar: calendar.clone() })
    }

    /// Whether an instant makes up for others that had their runs: their day was left out after that.
    fn has_had(&self, ticks: &Ticks<'_>, at: UnixMs) -> Option<Pass> {
        let mut made_up_for = ticks.made_up_for(at).peekable();
        made_up_for.peek()?;
        made_up_for.all(|at| self.schedule.has_fired(at)).then_some(Pass::MadeUpFor)
    }

    /// What becomes of its instants up to `now`, in their order: so many turns at the most, and none
    /// once so many were passed over.
    #[must_use]
    pub fn turns(
        &self,
        now: UnixMs,
        turns_max: usize,
        passed_max: u64,
        complete: &dyn Fn(&Fire<'_>) -> Result<Given, String>,
    ) -> Vec<AdvanceSchedule> {
        let advance = |after, late, turn, next| AdvanceSchedule {
            schedule: self.id.clone(),
            version: self.version,
            after,
            late,
            turn,
            next,
        };
        let wait = |after, next| advance(after, DurationMs(0), Turn::Wait, next);
        let mut after = self.schedule.cursor;
        let Some(said) = self.said() else { return vec![wait(after, None)] };
        let ticks = match self.ticks() {
            Ok(ticks) => ticks,
            // Another version of the program could read it, and is to put it anew: this one says
            // once that nothing comes of it any more.
            Err(_) if now <= after => return vec![wait(after, None)],
            Err(reason) => {
                let first = match self.schedule.next {
                    Next::At(next) => next.at.min(now),
                    Next::Unknown | Next::Never => now,
                };
                let why = Pass::Refused { reason };
                let turn = Turn::Pass { first, last: now, count: 1, why };
                return vec![advance(after, DurationMs(0), turn, None)];
            }
        };
        let coming = self.coming(&ticks);
        let upcoming = |at| {
            let jitter = if coming.is_replaced(at) { DurationMs(0) } else { said.jitter };
            Upcoming { at, due: at.after(self.jitter(jitter, at)) }
        };
        let mut next = coming.next(after).map(upcoming);
        // Time zones are not what they were when the last leader looked: say so first, or what it
        // expected would seem to have been passed over.
        if let Next::At(expected) = self.schedule.next
            && next.is_none_or(|next| next.at != expected.at)
        {
            return vec![wait(after, next)];
        }
        let Some(first) = next.filter(|next| next.due <= now) else {
            return vec![wait(after, next)];
        };
        // What only an earlier version had says nothing of how late the others are.
        let first = ticks.next(after).map_or(first, upcoming);
        let policy = Policy::of(&self.schedule, said.catch_up, &coming, first, now);
        let pass = |at| {
            let left_out = || self.leaves_out(&ticks, at);
            let passes = coming.passes(at).or_else(left_out);
            passes.or_else(|| self.has_had(&ticks, at)).or_else(|| policy.pass(upcoming(at)))
        };
        let (mut turns, mut passed, budget) = (Vec::new(), 0, Budget::new());
        while let Some(Upcoming { at, due }) = next.filter(|next| next.due <= now)
            && turns.len() < turns_max
            && passed < passed_max
            && budget.has_fuel()
        {
            let (turn, last) = match pass(at) {
                None => (self.fire(said, &ticks, at, complete), at),
                Some(why) => {
                    let is_alike =
                        |at: UnixMs| upcoming(at).due <= now && pass(at).as_ref() == Some(&why);
                    let (count, last) = stretch(&coming, at, is_alike);
                    passed += count;
                    (Turn::Pass { first: at, last, count, why }, last)
                }
            };
            next = coming.next(last).map(upcoming);
            turns.push(advance(after, now.since(due), turn, next));
            after = self.schedule.decided_by(last, next);
        }
        turns
    }

    fn fire(
        &self,
        said: &ScheduleDefinition,
        ticks: &Ticks<'_>,
        at: UnixMs,
        complete: &dyn Fn(&Fire<'_>) -> Result<Given, String>,
    ) -> Turn {
        let before = ticks.previous(at).unwrap_or(at);
        // The data up to then belong to the run that was there instead.
        let instead = self.has_had(ticks, before).and_then(|_| ticks.made_up_for(before).max());
        let since = instead.unwrap_or(before);
        let run = self.id.run(self.version, at);
        match complete(&Fire { due: self, said, run, at, since }) {
            Ok(given) => Turn::Fire { at, since, given },
            Err(reason) => {
                Turn::Pass { first: at, last: at, count: 1, why: Pass::Refused { reason } }
            }
        }
    }

    /// How much later than an instant its run begins: the same whoever asks.
    fn jitter(&self, most: DurationMs, at: UnixMs) -> DurationMs {
        let chance = xxh3_64(format!("{}@{at}", self.id).as_bytes());
        DurationMs(if most.0 == 0 { 0 } else { chance % most.0 })
    }
}

/// When a schedule comes, and came by the versions before.
#[derive(Debug)]
struct Coming<'a> {
    ticks: &'a Ticks<'a>,
    /// Of the versions before, the oldest first, and up to when each came.
    before: Vec<(Ticks<'a>, UnixMs)>,
}

impl Coming<'_> {
    /// The first instant after another, of the version that there was then.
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

    /// The first of the last `count` instants from `earliest` to `end` that the newest version has,
    /// too, and no calendar leaves out. Looks at [`PASSED_MAX`] at the most.
    fn latest(&self, count: u32, earliest: UnixMs, end: UnixMs) -> Option<UnixMs> {
        let (mut left, mut found, mut end) = (count, None, end.after(DurationMs(1)));
        for _ in 0..PASSED_MAX {
            let at = self.ticks.previous(end).filter(|at| left > 0 && *at >= earliest);
            let Some(at) = at else { break };
            let (then, since) = self.then(at);
            if !self.is_past(at) || then.has(at) && !then.is_left_out(at) {
                (left, found, end) = (left - 1, Some(at), at);
            } else {
                // None that both have is behind the last one that there was then.
                end = then.previous(at).unwrap_or(since).max(since).after(DurationMs(1));
            }
        }
        found
    }

    /// The version that there was then, and up to when there was another.
    fn then(&self, at: UnixMs) -> (&Ticks<'_>, UnixMs) {
        let mut since = UnixMs(0);
        for (ticks, until) in &self.before {
            if at <= *until {
                return (ticks, since);
            }
            since = *until;
        }
        (self.ticks, since)
    }

    /// Whether the newest version was not there yet.
    fn is_past(&self, at: UnixMs) -> bool {
        self.before.last().is_some_and(|(_, until)| at <= *until)
    }

    /// Why nothing begins at an instant that comes of an earlier version, if that is so: its
    /// calendar left it out, or the newest version does not have it.
    fn passes(&self, at: UnixMs) -> Option<Pass> {
        let (then, _) = self.then(at);
        let calendar = then.calendar().filter(|_| self.is_past(at) && then.is_left_out(at));
        let left_out = calendar.map(|calendar| Pass::LeftOut { calendar: calendar.clone() });
        left_out.or_else(|| self.is_replaced(at).then_some(Pass::Replaced))
    }

    /// Whether only a version before has an instant.
    fn is_replaced(&self, at: UnixMs) -> bool {
        self.is_past(at) && !self.ticks.has(at)
    }
}

/// How many instants in a row are alike, at most [`PASSED_MAX`], and the last of them.
fn stretch(coming: &Coming<'_>, first: UnixMs, is_alike: impl Fn(UnixMs) -> bool) -> (u64, UnixMs) {
    let (mut count, mut last) = (1, first);
    while count < PASSED_MAX {
        let Some(at) = coming.next(last).filter(|&at| is_alike(at)) else { break };
        (count, last) = (count + 1, at);
    }
    (count, last)
}

/// Which of the instants that are due start a run.
#[derive(Clone, Copy, Debug)]
struct Policy {
    catch_up: CatchUp,
    /// From here on they are on time, unless the schedule rested.
    on_time_from: UnixMs,
    /// From here on they are caught up with.
    caught_up_from: UnixMs,
    /// When the schedule rested last.
    rested: Option<Rest>,
}

impl Policy {
    /// The policy for a schedule of which `first` is the first instant that is not decided.
    fn of(
        schedule: &Schedule,
        catch_up: CatchUp,
        coming: &Coming<'_>,
        first: Upcoming,
        now: UnixMs,
    ) -> Self {
        let CatchUp { mode, window, limit } = catch_up;
        let rested = schedule.rested.filter(|rest| rest.to >= first.at);
        let ago = |span: DurationMs| UnixMs(now.0.saturating_sub(span.0));
        let on_time_from = ago(ON_TIME_WITHIN);
        let is_behind = first.due < on_time_from || rested.is_some();
        let count = match mode {
            CatchUpMode::Last if is_behind => 1,
            CatchUpMode::All if is_behind => limit,
            CatchUpMode::None | CatchUpMode::Last | CatchUpMode::All => 0,
        };
        let earliest = window.map(ago).unwrap_or_default().max(first.at);
        let nothing = now.after(DurationMs(1));
        let caught_up_from = coming.latest(count, earliest, now).unwrap_or(nothing);
        Self { catch_up, on_time_from, caught_up_from, rested }
    }

    /// Why an instant starts no run, if it does not.
    fn pass(&self, Upcoming { at, due }: Upcoming) -> Option<Pass> {
        let has_rested = self.rested.is_some_and(|rest| rest.from <= at && at <= rest.to);
        // What jitter puts off is not late for that.
        let is_on_time = due >= self.on_time_from && !has_rested;
        match self.catch_up.mode {
            _ if is_on_time || at >= self.caught_up_from => None,
            CatchUpMode::None if has_rested => Some(Pass::Paused),
            CatchUpMode::None => Some(Pass::Missed),
            CatchUpMode::Last => Some(Pass::BeyondCatchUp),
            // Who asks for all of them is told that there are fewer.
            CatchUpMode::All => Some(Pass::Refused { reason: self.bounds() }),
        }
    }

    /// Why not all instants are made up for.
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
