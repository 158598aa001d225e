//! The state of a schedule: which scheduled times have been processed, and their results.
//!
//! ```text
//!             cursor                now
//! ──fired──missed──│──next─────────────│─────►   the leader processes the next due time,
//!                  └───one entry───►             and only that entry moves the cursor
//! ```
//!
//! Apply does not interpret patterns or calendars. The leader names the next scheduled time, and
//! apply checks that it is unprocessed. Each time is therefore processed once, despite leader
//! changes and repeated proposals.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use uuid::{Builder, Variant, Version};

use crate::format::Since;
use crate::types::id::{
    DurationMs, Name, NameError, NameParser, RunId, UnixMs, deserialize_names, serialize_names,
};
use crate::types::intervention::Pause;
use crate::types::reason::ReasonCode;
use crate::types::task::LogStamp;

/// Maximum number of fired times kept per schedule; the oldest is dropped. Its run can still be
/// found in the history by the scheduled time.
const FIRED_KEPT_MAX: usize = 50;

/// Maximum number of skip records kept per schedule; each covers one or more consecutive times.
/// They leave no other trace, so fired times do not evict them.
const SKIPPED_KEPT_MAX: usize = 100;

/// Maximum number of earlier versions with unprocessed times. If a paused workflow is edited more
/// often, the most recent of them also covers the versions in between.
const PRIOR_VERSIONS_MAX: usize = 20;

/// How late a scheduled time may be processed and still count as on time, regardless of the
/// catch-up policy. Allows for an election, a restart, or many schedules that are due at once.
pub(crate) const ON_TIME_WITHIN: DurationMs = DurationMs(60_000);

/// The default schedule name.
pub const MAIN: &str = "main";

/// A schedule of a workflow: `etl:evening`, or `etl` if it is the [main](MAIN) one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScheduleId {
    /// The workflow name.
    pub workflow: Name,
    /// The schedule name within the workflow.
    pub name: Name,
}

impl ScheduleId {
    fn parse_with(text: &str, parse: NameParser) -> Result<Self, NameError> {
        let parts = text.rsplit_once(':').filter(|(workflow, _)| !workflow.ends_with(':'));
        let (workflow, name) = parts.unwrap_or((text, MAIN));
        Ok(Self { workflow: Name::parse_full_with(workflow, parse)?, name: parse(name)? })
    }

    /// Returns the run id for a scheduled time and workflow version. The id is deterministic, so it
    /// stays the same even after the cluster is restored from a backup. Ids sort by scheduled time.
    #[must_use]
    pub fn run(&self, version: u32, at: UnixMs) -> RunId {
        let Self { workflow, name } = self;
        // Stored text: part of format 1, do not reword.
        instant_id(at, &Sha256::digest(format!("{workflow}\n{name}\n{version}\n{at}")))
    }
}

/// Builds a run id from a scheduled time and a digest that distinguishes runs for the same time.
pub(crate) fn instant_id(at: UnixMs, digest: &[u8]) -> RunId {
    let mut bytes = [0; 16];
    bytes[..6].copy_from_slice(&at.0.to_be_bytes()[2..]);
    bytes[6..].copy_from_slice(&digest[6..16]);
    let id = Builder::from_bytes(bytes);
    RunId(id.with_variant(Variant::RFC4122).with_version(Version::Custom).into_uuid())
}

// Stored text: part of format 1, do not reword.
impl fmt::Display for ScheduleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workflow, name } = self;
        if name.as_str() == MAIN { workflow.fmt(f) } else { write!(f, "{workflow}:{name}") }
    }
}

impl TryFrom<String> for ScheduleId {
    type Error = NameError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ScheduleId> for String {
    fn from(id: ScheduleId) -> Self {
        id.to_string()
    }
}

impl FromStr for ScheduleId {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse_with(text, Name::from_str)
    }
}

impl Serialize for ScheduleId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_names(&self.to_string(), serializer)
    }
}

impl<'de> Deserialize<'de> for ScheduleId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_names(deserializer, Self::parse_with)
    }
}

/// A schedule that a newer version removed. Its history returns if a later version defines a
/// schedule with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct RemovedSchedule {
    pub(crate) name: Name,
    pub(crate) schedule: Arc<Schedule>,
}

/// The state of a schedule in the latest version of its workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Schedule {
    /// All scheduled times up to and including this one are processed, and no later time is.
    pub cursor: UnixMs,
    /// The next scheduled time.
    pub next: Next,
    /// Set while the schedule itself is paused.
    pub pause: Option<Pause>,
    /// Since when the schedule or its workflow has been paused.
    pub rests_since: Option<UnixMs>,
    /// The most recent paused interval.
    pub rested: Option<PausedInterval>,
    /// Earlier versions that still have unprocessed times, oldest first; at most 20.
    pub before: Vec<PriorVersion>,
    /// Totals of all processed times, by result.
    pub counts: TickCounts,
    /// Recent results, oldest first: the last 50 that started a run and the last 100 that did not.
    pub ticks: Vec<Tick>,
    /// Unprocessed times up to here start runs, whatever the catch-up policy says.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub owed_until: Since<3, UnixMs>,
    /// The times among those that already have a run, and so are skipped.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub not_owed: Since<3, BTreeSet<UnixMs>>,
    /// Part of the run ids, unless it is 0. A schedule that starts in the past would otherwise
    /// repeat the ids of a deleted workflow with the same name.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub generation: Since<3, u64>,
    /// Unprocessed times before this one are skipped, whatever the catch-up policy says.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub resumes_from: Since<4, UnixMs>,
}

/// The first scheduled time after the cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Next {
    /// The leader has not computed it yet.
    Unknown,
    /// The next time is known.
    At(Upcoming),
    /// The schedule has no more times.
    Never,
}

/// An unprocessed scheduled time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Upcoming {
    /// The scheduled time.
    pub at: UnixMs,
    /// When to process it: the scheduled time plus jitter.
    pub due: UnixMs,
}

/// An interval during which a schedule was paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PausedInterval {
    /// The start of the interval.
    pub from: UnixMs,
    /// The end of the interval.
    pub to: UnixMs,
}

/// An earlier version of a schedule that had unprocessed times when it was replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PriorVersion {
    /// The workflow version.
    pub version: u32,
    /// When the version was replaced.
    pub until: UnixMs,
}

/// Counts of scheduled times by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TickCounts {
    /// Times that started a run.
    pub fired: u64,
    /// Times that were skipped, for example because of a pause or a calendar.
    pub skipped: u64,
    /// Times that were missed because the cluster had no leader.
    pub missed: u64,
}

/// The result of a scheduled time, or of consecutive times with the same result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tick {
    /// The first scheduled time.
    pub first: UnixMs,
    /// The last scheduled time.
    pub last: UnixMs,
    /// The number of scheduled times.
    pub count: u64,
    /// The result.
    pub end: TickEnd,
    /// When the last time was processed.
    pub mark: LogStamp,
    /// The code of a refusal; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub reason_code: ReasonCode,
}

/// The result of a scheduled time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TickEnd {
    /// A run was started.
    Fired {
        /// The run id.
        run: RunId,
    },
    /// No run was started.
    Passed(SkipReason),
}

/// The reason a scheduled time started no run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SkipReason {
    /// The cluster had no leader at that time, and catch-up is off.
    Missed,
    /// The schedule was paused at that time, and catch-up is off.
    Paused,
    /// The time is beyond the catch-up window or limit.
    BeyondCatchUp,
    /// The run could not be started.
    Refused {
        /// A human-readable reason.
        reason: String,
    },
    /// The calendar excludes that day.
    LeftOut {
        /// The calendar name.
        calendar: Name,
    },
    /// The time was due when the workflow was updated, and the new version does not include it.
    Replaced,
    /// The time was shifted from an excluded day, but that day had its run before the calendar
    /// excluded it.
    MadeUpFor,
    /// The date already has a run. The empty field carries the format marker.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    HasRun(()),
}

impl Schedule {
    /// Creates a schedule that starts at `now`.
    pub(crate) fn new(now: UnixMs) -> Self {
        Self {
            cursor: now,
            next: Next::Unknown,
            pause: None,
            rests_since: None,
            rested: None,
            before: Vec::new(),
            counts: TickCounts::default(),
            ticks: Vec::new(),
            owed_until: Since::default(),
            not_owed: Since::default(),
            resumes_from: Since::default(),
            generation: Since::default(),
        }
    }

    /// Returns the run id for a time of this schedule; see [`ScheduleId::run`].
    #[must_use]
    pub fn run(&self, id: &ScheduleId, version: u32, at: UnixMs) -> RunId {
        match self.generation.0 {
            0 => id.run(version, at),
            // Stored text: part of format 3, do not reword.
            number => instant_id(at, &Sha256::digest(format!("{id}\n{version}\n{at}\n{number}"))),
        }
    }

    /// Gives the latest version every time from `start` on that follows the last decided time.
    pub(crate) fn reopen(&mut self, start: UnixMs, stamp: LogStamp) {
        let decided = self.ticks.last().map(|tick| tick.last);
        let before_start = UnixMs(start.0.saturating_sub(1)).min(stamp.at);
        self.cursor = decided.unwrap_or_default().max(before_start);
        self.next = Next::Unknown;
        self.before.clear();
        if decided.is_none() {
            self.generation = Since(stamp.index.0);
        }
    }

    /// Continues a removed schedule at `now`, with its history and its own pause. Times at which it
    /// was not defined are not its scheduled times, so they are neither run nor recorded.
    pub(crate) fn restored(&self, now: UnixMs) -> Self {
        Self {
            cursor: self.cursor.max(now),
            pause: self.pause.clone(),
            counts: self.counts,
            generation: self.generation,
            ticks: self.ticks.clone(),
            ..Self::new(now)
        }
    }

    /// Returns when the leader next has to process the schedule; `None` if paused or exhausted.
    pub(crate) fn due(&self) -> Option<UnixMs> {
        match self.next {
            _ if self.rests_since.is_some() => None,
            Next::Unknown => Some(UnixMs(0)),
            Next::At(upcoming) => Some(upcoming.due),
            Next::Never => None,
        }
    }

    /// Returns the time up to which nothing is left to process, which may be later than the last
    /// scheduled time. A new version's times apply from there on.
    fn processed_until(&self, now: UnixMs) -> UnixMs {
        match self.next {
            Next::Unknown => self.cursor,
            Next::At(next) => now.min(UnixMs(next.at.0.saturating_sub(1))).max(self.cursor),
            Next::Never => now,
        }
    }

    /// Switches to a new version. Unprocessed times up to `now` still belong to version `before`.
    pub(crate) fn switch_version(&mut self, before: Option<u32>, now: UnixMs) {
        self.invalidate_next(now);
        if let Some(version) = before.filter(|_| self.cursor < now) {
            self.before.truncate(PRIOR_VERSIONS_MAX - 1);
            self.before.push(PriorVersion { version, until: now });
        }
    }

    /// Discards the next time so that the leader recomputes it, without reopening past times.
    pub(crate) fn invalidate_next(&mut self, now: UnixMs) {
        self.cursor = self.processed_until(now);
        self.next = Next::Unknown;
    }

    /// Returns the cursor after `last` is processed and `next` follows. The cursor moves past
    /// earlier versions that had no more times before they were replaced.
    pub(crate) fn cursor_after(&self, last: UnixMs, next: Option<Upcoming>) -> UnixMs {
        let is_over = |before: &&PriorVersion| next.is_none_or(|next| next.at > before.until);
        self.before.iter().filter(is_over).map(|before| before.until).fold(last, UnixMs::max)
    }

    /// Records the next time, as computed by the leader.
    pub(crate) fn set_next(&mut self, next: Option<Upcoming>) {
        self.cursor = self.cursor_after(self.cursor, next);
        self.not_owed.0.retain(|at| *at > self.cursor);
        self.before.retain(|before| next.is_some_and(|next| next.at <= before.until));
        self.next = next.map_or(Next::Never, Next::At);
    }

    /// Records a paused interval, merging it with the previous one if that is not fully processed.
    pub(crate) fn record_pause(&mut self, from: UnixMs, to: UnixMs) {
        let earlier = self.rested.filter(|before| before.to >= self.cursor);
        let from = earlier.map_or(from, |before| before.from.min(from));
        self.rested = Some(PausedInterval { from, to });
    }

    /// Whether a scheduled time started a run. A time older than the last 50 fired times is assumed
    /// to have fired, unless it is recorded as skipped.
    pub(crate) fn has_fired(&self, at: UnixMs) -> bool {
        let has_fired = |tick: &&Tick| matches!(tick.end, TickEnd::Fired { .. });
        if let Some(tick) = self.ticks.iter().find(|tick| tick.first <= at && at <= tick.last) {
            return has_fired(&tick);
        }
        let mut fired = self.ticks.iter().filter(has_fired);
        let oldest = fired.next().filter(|_| fired.count() + 1 >= FIRED_KEPT_MAX);
        oldest.is_some_and(|oldest| at < oldest.first)
    }

    /// Records the result of scheduled times and moves the cursor past them.
    pub(crate) fn record(&mut self, tick: Tick) {
        let Self { cursor, counts, ticks, .. } = self;
        *cursor = tick.last;
        let counter = match &tick.end {
            TickEnd::Fired { .. } => &mut counts.fired,
            TickEnd::Passed(SkipReason::Missed) => &mut counts.missed,
            TickEnd::Passed(
                SkipReason::Paused
                | SkipReason::BeyondCatchUp
                | SkipReason::Refused { .. }
                | SkipReason::LeftOut { .. }
                | SkipReason::Replaced
                | SkipReason::HasRun(())
                | SkipReason::MadeUpFor,
            ) => &mut counts.skipped,
        };
        *counter = counter.saturating_add(tick.count);
        if let Some(before) = ticks.last_mut().filter(|before| before.end == tick.end) {
            before.count = before.count.saturating_add(tick.count);
            (before.last, before.mark) = (tick.last, tick.mark);
            return;
        }
        let has_fired = matches!(tick.end, TickEnd::Fired { .. });
        let is_alike = |other: &Tick| matches!(other.end, TickEnd::Fired { .. }) == has_fired;
        let kept_max = if has_fired { FIRED_KEPT_MAX } else { SKIPPED_KEPT_MAX };
        if ticks.iter().filter(|other| is_alike(other)).count() >= kept_max
            && let Some(oldest) = ticks.iter().position(is_alike)
        {
            ticks.remove(oldest);
        }
        ticks.push(tick);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::LogIndex;

    #[test]
    fn run_id_of_a_scheduled_time_is_stable() {
        let id: ScheduleId = "etl:evening".parse().unwrap();
        let run = id.run(1, UnixMs(1_800_000_000_000));
        // Pinned, because nodes of different versions must always agree on it.
        assert_eq!(run.to_string(), "01a3185c-5000-8c84-a5d3-e7f38eecc685");
        assert_ne!(id.run(2, UnixMs(1_800_000_000_000)), run);
        assert!(id.run(1, UnixMs(1_800_000_000_001)) > run);
    }

    #[test]
    fn fired_times_do_not_evict_a_missed_time() {
        let mut schedule = Schedule::new(UnixMs(0));
        let mut decide = |at: u64, end: TickEnd| {
            let stamp = LogStamp { index: LogIndex(at), at: UnixMs(at) };
            schedule.record(Tick {
                first: UnixMs(at),
                last: UnixMs(at),
                count: 1,
                end,
                mark: stamp,
                reason_code: ReasonCode::default(),
            });
        };
        decide(1, TickEnd::Passed(SkipReason::Missed));
        let id: ScheduleId = "etl".parse().unwrap();
        (2..1_000).for_each(|at| decide(at, TickEnd::Fired { run: id.run(1, UnixMs(at)) }));
        assert_eq!(schedule.ticks.len(), 1 + FIRED_KEPT_MAX);
        assert_eq!(schedule.ticks[0].end, TickEnd::Passed(SkipReason::Missed));
        assert_eq!(schedule.counts, TickCounts { fired: 998, skipped: 0, missed: 1 });
    }

    #[test]
    fn main_schedule_is_named_after_its_workflow() {
        for text in ["etl", "etl:evening"] {
            assert_eq!(text.parse::<ScheduleId>().unwrap().to_string(), text);
        }
        assert_eq!("etl:main".parse::<ScheduleId>().unwrap().to_string(), "etl");
        assert!("etl:".parse::<ScheduleId>().is_err());
    }
}
