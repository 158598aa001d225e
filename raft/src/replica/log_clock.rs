//! The log clock: the timestamps that a leader puts on entries.
//!
//! It follows the [cluster's time](super::wall_clock). That can be behind the previous leader's
//! last timestamp. Log time then advances from that timestamp by the monotonic clock. If it waited
//! for the cluster's time instead, every timer would be late by the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{DurationMs, UnixMs};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::platform;
use crate::replica::wall_clock::{ClockJump, ClockReading, Clocks, WallClock};

/// How long the reading of a silent peer's clock still counts.
const READING_KEPT: Duration = Duration::from_secs(10);

/// A reading that took longer is too vague to count.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// A clock that never stalls, and goes back only when the log's time does.
#[derive(Debug)]
pub(crate) struct LogClock {
    /// A log time, and the monotonic time at which it was read.
    anchor: Mutex<(UnixMs, Instant)>,
    cluster: Mutex<Cluster>,
    /// Set once the clocks of a quorum have been read.
    is_known: watch::Sender<bool>,
}

/// The clocks of the members, and the time that follows from them.
#[derive(Debug, Default)]
struct Cluster {
    node: u64,
    voters: BTreeSet<u64>,
    peers: BTreeMap<u64, PeerClock>,
    /// The log's time at the last change of `voters` or `peers`.
    log: UnixMs,
    wall: WallClock,
    last: UnixMs,
}

#[derive(Clone, Copy, Debug)]
struct PeerClock {
    reading: ClockReading,
    is_agreed: bool,
    at: Instant,
}

impl Default for LogClock {
    fn default() -> Self {
        let anchor = Mutex::new((UnixMs(0), Instant::now()));
        Self { anchor, cluster: Mutex::default(), is_known: watch::Sender::default() }
    }
}

impl LogClock {
    /// The current log time. `stamped` is the highest timestamp in the log so far.
    pub(crate) fn now(&self, stamped: UnixMs) -> UnixMs {
        match self.cluster_time() {
            Some(wall) => self.read(stamped, wall, Instant::now()),
            None => raw_wall_time().max(stamped),
        }
    }

    /// The cluster's time, or this node's own until the clocks of a quorum have been read.
    pub(crate) fn wall_time(&self) -> UnixMs {
        self.cluster_time().unwrap_or_else(raw_wall_time)
    }

    /// Waits until the clocks of a quorum have been read. No entry may be stamped before that.
    pub(crate) async fn known(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.is_known.subscribe().wait_for(|is_known| *is_known).await;
    }

    /// How far this node's clock is from the cluster's time, if that is a jump.
    pub(crate) fn jump(&self) -> Option<ClockJump> {
        ClockJump::between(self.wall_time(), raw_wall_time())
    }

    /// How many milliseconds the clock of a member is ahead of the cluster's time.
    pub(crate) fn offset_ms(&self, member: u64) -> Option<i64> {
        let followed = self.cluster_time()?;
        self.cluster().shown(member, raw_wall_time())?.0.checked_signed_diff(followed.0)
    }

    /// This node's clock, as reported to peers.
    pub(crate) fn reading(&self) -> ClockReading {
        ClockReading { shown: raw_wall_time(), followed: self.wall_time() }
    }

    /// Whether the cluster's time continues one that a quorum agreed on.
    pub(crate) fn is_agreed(&self) -> bool {
        self.cluster().wall.is_agreed()
    }

    /// The time that a quorum of the clocks shows, if there is one.
    pub(crate) fn agreed_time(&self) -> Option<UnixMs> {
        self.cluster().clocks().agreed()
    }

    /// Records whose clocks count. `log` is the time of the last applied entry.
    pub(crate) fn set_voters(&self, node: u64, voters: BTreeSet<u64>, log: UnixMs) {
        let mut cluster = self.cluster();
        (cluster.node, cluster.voters, cluster.log) = (node, voters, log);
        drop(cluster);
        self.cluster_time();
    }

    /// Records a peer's reading, which has just arrived.
    pub(crate) fn note_peer(
        &self,
        peer: u64,
        reading: ClockReading,
        is_agreed: bool,
        round_trip: Duration,
        log: UnixMs,
    ) {
        if round_trip > ROUND_TRIP_MAX {
            return;
        }
        let (mut cluster, now) = (self.cluster(), Instant::now());
        let at = now.checked_sub(round_trip / 2).unwrap_or(now);
        cluster.peers.insert(peer, PeerClock { reading, is_agreed, at });
        cluster.log = log;
        drop(cluster);
        self.cluster_time();
    }

    /// Forgets the wrong time, after an operator has set the log's time back.
    pub(crate) fn set_back(&self) {
        let mut cluster = self.cluster();
        let clocks = cluster.clocks();
        cluster.wall.accept(&clocks, platform::boottime());
        self.anchor().0 = UnixMs(0);
    }

    fn cluster_time(&self) -> Option<UnixMs> {
        let mut cluster = self.cluster();
        let clocks = cluster.clocks();
        let time = cluster.wall.read(&clocks, platform::boottime)?;
        let last = std::mem::replace(&mut cluster.last, time);
        if matches!(ClockJump::between(last, time), Some(ClockJump::Back(_))) {
            // Times that turned out to be wrong must not reach the log.
            self.anchor().0 = UnixMs(0);
        }
        self.is_known.send_if_modified(|is_known| !std::mem::replace(is_known, true));
        Some(time)
    }

    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn anchor(&self) -> MutexGuard<'_, (UnixMs, Instant)> {
        self.anchor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self, stamped: UnixMs, wall: UnixMs, now: Instant) -> UnixMs {
        let mut anchor = self.anchor();
        let (base, since) = *anchor;
        let passed = DurationMs(millis(now.saturating_duration_since(since)));
        let time = base.after(passed).max(wall).max(stamped);
        if time > base.after(passed) {
            *anchor = (time, now);
        }
        time
    }
}

impl Cluster {
    fn clocks(&self) -> Clocks {
        let own = raw_wall_time();
        let mut shown: Vec<_> = self.voters.iter().filter_map(|&id| self.shown(id, own)).collect();
        shown.sort_unstable();
        let vouching = self.peers.values().filter(|peer| peer.is_agreed);
        let vouched = vouching.filter_map(|peer| peer.advance(peer.reading.followed)).min();
        Clocks { own, shown, voters: self.voters.len(), vouched, log: self.log }
    }

    /// The wall clock of a member, when this node's own shows `own`.
    fn shown(&self, member: u64, own: UnixMs) -> Option<UnixMs> {
        if member == self.node {
            return Some(own);
        }
        self.peers.get(&member).and_then(|peer| peer.advance(peer.reading.shown))
    }
}

impl PeerClock {
    /// Advances a time of the reading to the present, unless the reading is too old.
    fn advance(&self, time: UnixMs) -> Option<UnixMs> {
        let age = self.at.elapsed();
        (age <= READING_KEPT).then(|| time.after(DurationMs(millis(age))))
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
    use quorate_model::plan::{due_schedules, tick_decisions};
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
        let mut wall = WallClock::default();
        let (clock, start) = (LogClock::default(), Instant::now());
        let (name, definition) = ("w".parse().unwrap(), scheduled());
        let put = PutWorkflow { name, definition, expected: None, commit: Default::default() };
        let (mut state, mut commands) = (State::default(), vec![Command::PutWorkflow(put)]);
        for minute in 0..=40 {
            let shown = if (12..26).contains(&minute) { minute + 60 } else { minute };
            let (own, log) = (minutes(shown), UnixMs(0));
            let clocks = Clocks { own, shown: vec![own], voters: 1, vouched: None, log };
            let followed = wall.read(&clocks, || minute * MINUTE).unwrap();
            let now = clock.read(state.now(), followed, start + minute * MINUTE);
            let no_params = Json::new(&serde_json::json!({}));
            let due = due_schedules(&state, now);
            commands.extend(tick_decisions(&due, now, &|_| Ok(no_params.clone().into())));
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
