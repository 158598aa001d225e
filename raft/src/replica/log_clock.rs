//! The log clock: the timestamps that a leader puts on entries.
//!
//! It follows the wall clock, except for jumps. A new leader's wall clock can be behind the
//! previous leader's last timestamp. Log time then advances from that timestamp by the monotonic
//! clock. If it waited for the wall clock instead, every timer would be late by the difference.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{DurationMs, UnixMs};
use tokio::time::Instant;

use crate::platform;
use crate::replica::wall_clock::{ClockJump, ClockReading, WallClock};

/// A clock that never goes backwards and never stalls.
#[derive(Debug)]
pub(crate) struct LogClock {
    /// A log time, and the monotonic time at which it was read.
    anchor: Mutex<(UnixMs, Instant)>,
    wall: Mutex<WallClock>,
}

impl Default for LogClock {
    fn default() -> Self {
        let wall = WallClock::new(raw_wall_time(), platform::boottime());
        Self { anchor: Mutex::new((UnixMs(0), Instant::now())), wall: Mutex::new(wall) }
    }
}

impl LogClock {
    /// The current log time. `stamped` is the highest timestamp in the log so far.
    pub(crate) fn now(&self, stamped: UnixMs) -> UnixMs {
        self.read(stamped, self.wall_time(), Instant::now())
    }

    /// The wall-clock time, with jumps filtered out.
    pub(crate) fn wall_time(&self) -> UnixMs {
        self.wall().read(raw_wall_time(), platform::boottime)
    }

    /// The wall-clock jump that is currently being ignored, if any.
    pub(crate) fn jump(&self) -> Option<ClockJump> {
        self.wall().jump()
    }

    /// This node's clock, as reported to peers.
    pub(crate) fn reading(&self) -> ClockReading {
        ClockReading { shown: raw_wall_time(), followed: self.wall_time() }
    }

    /// Checks this clock against the readings of peers. `voters` includes this node.
    pub(crate) fn compare(&self, others: &[ClockReading], voters: usize) {
        if self.wall().compare(raw_wall_time(), platform::boottime(), others, voters) {
            // Times read from a wrong clock must not reach the log.
            let mut anchor = self.anchor.lock().unwrap_or_else(PoisonError::into_inner);
            *anchor = (UnixMs(0), Instant::now());
        }
    }

    fn wall(&self) -> MutexGuard<'_, WallClock> {
        self.wall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self, stamped: UnixMs, wall: UnixMs, now: Instant) -> UnixMs {
        let mut anchor = self.anchor.lock().unwrap_or_else(PoisonError::into_inner);
        let (base, since) = *anchor;
        let passed = DurationMs(millis(now.saturating_duration_since(since)));
        let time = base.after(passed).max(wall).max(stamped);
        if time > base.after(passed) {
            *anchor = (time, now);
        }
        time
    }
}

/// The unfiltered wall-clock time.
fn raw_wall_time() -> UnixMs {
    UnixMs(millis(platform::wall_clock()))
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_model::command::PutWorkflow;
    use quorate_model::plan::{due_schedules, turns};
    use quorate_model::workflow::{
        Action, CatchUp, CatchUpMode, Definition, ScheduleDefinition, TaskDefinition, Timing,
    };
    use quorate_model::{Command, Entry, Json, LogIndex, MAIN, Request, State, TickCounts};

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn follows_the_wall_clock_forward() {
        let (clock, start) = (LogClock::default(), Instant::now());
        assert_eq!(clock.read(UnixMs(0), UnixMs(1_000), start), UnixMs(1_000));
        assert_eq!(clock.read(UnixMs(0), UnixMs(9_000), start), UnixMs(9_000));
    }

    #[test]
    fn keeps_advancing_when_the_wall_clock_is_set_back() {
        let (clock, start) = (LogClock::default(), Instant::now());
        assert_eq!(clock.read(UnixMs(0), UnixMs(9_000), start), UnixMs(9_000));
        assert_eq!(clock.read(UnixMs(0), UnixMs(1_000), start + 70 * MS), UnixMs(9_070));
    }

    #[test]
    fn continues_from_the_previous_leaders_timestamp() {
        let (clock, start) = (LogClock::default(), Instant::now());
        assert_eq!(clock.read(UnixMs(60_000), UnixMs(1_000), start), UnixMs(60_000));
        assert_eq!(clock.read(UnixMs(60_000), UnixMs(1_250), start + 250 * MS), UnixMs(60_250));
    }

    fn minutes(count: u32) -> UnixMs {
        UnixMs(millis(count * MINUTE))
    }

    /// A workflow that runs every ten minutes and catches up on the last two scheduled times.
    fn scheduled() -> Definition {
        let timing = Timing::Every { period: DurationMs(minutes(10).0) };
        let schedule = ScheduleDefinition {
            catch_up: CatchUp { mode: CatchUpMode::All, limit: 2, ..CatchUp::default() },
            ..ScheduleDefinition::new(MAIN.parse().unwrap(), timing)
        };
        let task = TaskDefinition::new("nothing".parse().unwrap(), Action::Noop);
        Definition { schedules: vec![schedule], tasks: vec![task], ..Definition::default() }
    }

    /// The clock is set forward an hour at minute 12, and back at minute 26. Each jump is accepted
    /// five minutes later.
    #[test]
    fn scheduled_times_skipped_by_an_accepted_jump_are_caught_up_once() {
        let mut wall = WallClock::new(UnixMs(0), Duration::ZERO);
        let (clock, start) = (LogClock::default(), Instant::now());
        let (name, definition) = ("w".parse().unwrap(), scheduled());
        let put = PutWorkflow { name, definition, expected: None, commit: Default::default() };
        let (mut state, mut commands) = (State::default(), vec![Command::PutWorkflow(put)]);
        for minute in 0..=40 {
            let shown = if (12..26).contains(&minute) { minute + 60 } else { minute };
            let followed = wall.read(minutes(shown), || minute * MINUTE);
            let now = clock.read(state.now(), followed, start + minute * MINUTE);
            let no_params = Json::new(&serde_json::json!({}));
            let due = due_schedules(&state, now);
            commands.extend(turns(&due, now, &|_| Ok(no_params.clone().into())));
            let requests = commands.drain(..).map(Request::from).collect();
            state.apply(LogIndex(u64::from(minute) + 1), Entry { proposed_at: now, requests });
        }
        let schedule = state.schedule(&"w".parse().unwrap()).unwrap();
        let ticks = schedule.ticks.iter().map(|tick| (tick.first, tick.last, tick.count));
        let single = |minute| (minutes(minute), minutes(minute), 1);
        let skipped = (minutes(20), minutes(50), 4);
        let expected =
            [single(10), skipped, single(60), single(70), single(80), single(90), single(100)];
        assert_eq!(ticks.collect::<Vec<_>>(), expected);
        assert_eq!(schedule.counts, TickCounts { fired: 6, skipped: 4, missed: 0 });
    }

    #[test]
    fn frequent_reads_do_not_stall_the_clock() {
        let (clock, start) = (LogClock::default(), Instant::now());
        let read = |at: u32| clock.read(UnixMs(60_000), UnixMs(0), start + at * MS / 4);
        let times: Vec<UnixMs> = (0..=40).map(read).collect();
        assert_eq!(times.last(), Some(&UnixMs(60_010)));
    }
}
