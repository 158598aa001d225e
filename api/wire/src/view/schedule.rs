//! Wire types for schedules.

use quorate_expression::{Cron, Dialect, ZONE_DEFAULT, Zone};
use quorate_model::command::{AdvanceSchedule, TickDecision};
use quorate_model::plan::{DueSchedule, Ticks};
use quorate_model::workflow::{
    CatchUp, CatchUpMode, ClockChange, Definition, OnConflict, RepeatedTime, ScheduleDefinition,
    SkippedTime, Timing,
};
use quorate_model::{
    Json, Name, Next, RunId, ScheduleId, Settings, SkipReason, Tick, TickCounts, TickEnd, UnixMs,
    calendar,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::backfill::BackfilledView;
use super::intervention::PauseView;
use super::reason::{ReasonView, text_and_code};
use super::timeline::TriggeredView;
use crate::time::{Span, Time};

/// The outcome of a scheduled time that is not yet processed and will start a run.
const COMING: &str = "coming";

/// Maximum skipped times counted for a backlog. Computing this many takes about 0.1 s.
const COUNTED_MAX: u64 = 100_000;

/// Maximum records in a backlog: enough for 1,000 runs and the skipped ranges between them.
const TICKS_MAX: usize = 10_000;

/// A schedule and its status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleView {
    /// Schedule ID, such as `etl`, or `etl:evening` if the workflow has several schedules.
    pub id: ScheduleId,
    /// Workflow name.
    pub workflow: Name,
    /// Workflow version.
    pub version: u32,
    /// `active`, `paused`, or `over` if there are no more scheduled times.
    pub state: String,
    /// The timing, such as `0 2 * * *`, `every 10m` or `at 2026-12-24T18:00:00Z`.
    pub when: String,
    /// The timing in English, such as `Every day at 02:00`, in the schedule's time zone. Absent if
    /// the timing has no short and exact description. The wording may change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Time zone of the schedule.
    pub timezone: String,
    /// Calendar that restricts the days on which the schedule runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calendar: Option<Name>,
    /// Catch-up policy for missed scheduled times.
    pub catchup: CatchUpMode,
    /// Next scheduled time. Absent while the schedule is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<ScheduledTimeView>,
    /// All scheduled times up to this time have been processed.
    pub decided_to: Time,
    /// Number of scheduled times that started a run.
    pub fired: u64,
    /// Number of scheduled times that were skipped.
    pub skipped: u64,
    /// Number of scheduled times that were missed because the cluster had no leader.
    pub missed: u64,
    /// Who paused the schedule or its workflow, when and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
    /// For a paused schedule, what resuming now would do with the scheduled times since the pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog: Option<Backlog>,
    /// The assets that were updated since their last run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_assets: Vec<String>,
}

/// A schedule as defined in the workflow file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleDefinitionView {
    /// Schedule name, unique within the workflow.
    pub name: Name,
    /// Cron expression. Exactly one of `cron`, `every` and `at` is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// `quartz` if the cron expression uses Quartz syntax.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect: Option<String>,
    /// Interval between scheduled times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Explicit list of scheduled times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub at: Vec<Time>,
    /// Time zone of the schedule.
    pub timezone: String,
    /// How to handle local times that a daylight saving change skips.
    pub skipped_times: SkippedTime,
    /// How to handle local times that a daylight saving change repeats.
    pub repeated_times: RepeatedTime,
    /// No runs are scheduled before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Time>,
    /// No runs are scheduled after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Time>,
    /// Maximum delay added to the start of each run.
    pub jitter: String,
    /// Parameters for the runs.
    pub params: Value,
    /// Catch-up policy for missed scheduled times.
    pub catchup: CatchUpMode,
    /// Catch-up ignores scheduled times older than this duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catchup_window: Option<String>,
    /// Maximum number of scheduled times to catch up. The latest ones are used.
    pub catchup_limit: u32,
    /// Whether scheduled times wait for room under the concurrency limit. If so, `catchup_limit`
    /// does not apply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub catchup_paced: bool,
    /// Whether catch-up includes times from before the version was stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub catchup_from_start: bool,
    /// The schedule's first time is skipped if it is older than this duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catchup_first_window: Option<String>,
    /// Calendar that restricts the days on which the schedule runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calendar: Option<Name>,
    /// Whether the file has `paused: true`. The schedule may have been resumed since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_paused: bool,
    /// Whether the catch-up skips the times of a pause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub catchup_skip_paused: bool,
    /// The assets whose updates start runs: a name, or an object with a list under `all` or `any`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assets: Option<Value>,
}

impl ScheduleDefinitionView {
    pub(super) fn of(spec: &ScheduleDefinition) -> Self {
        let ScheduleDefinition {
            shares_intervals: _,
            name,
            timing,
            timezone,
            clock_change: ClockChange { skipped, repeated },
            start,
            end,
            jitter,
            params,
            catch_up: CatchUp { mode, window, limit, pacing, skips_paused, is_implied: _ },
            assets,
            calendar,
            paused,
        } = spec.clone();
        let (mut cron, mut dialect, mut every, mut at) = (None, None, None, Vec::new());
        match timing {
            Timing::Cron { pattern, is_quartz } => {
                cron = Some(pattern);
                dialect = is_quartz.then(|| "quartz".to_owned());
            }
            Timing::Every { period } => every = Some(Span(period).to_string()),
            Timing::At { instants } => at = instants.into_iter().map(Time).collect(),
        }
        Self {
            name,
            cron,
            dialect,
            every,
            at,
            timezone: timezone.unwrap_or_else(|| ZONE_DEFAULT.to_owned()),
            skipped_times: skipped,
            repeated_times: repeated,
            start: start.map(Time),
            end: end.map(Time),
            jitter: Span(jitter).to_string(),
            params: params.value(),
            catchup: mode,
            catchup_window: window.map(|window| Span(window).to_string()),
            catchup_limit: limit,
            catchup_paced: pacing.is_some(),
            catchup_from_start: spec.catch_up.is_from_start(),
            catchup_first_window: pacing.0.and_then(|it| Some(Span(it.first_window?).to_string())),
            calendar,
            starts_paused: *paused,
            catchup_skip_paused: *skips_paused,
            assets: assets.0.and_then(|condition| {
                let join = |needs_all, parts| serde_json::json!({if needs_all { "all" } else { "any" }: parts});
                condition.fold(|name| name.into(), join)
            }),
        }
    }
}

/// The catch-up that a paused schedule would perform if it were resumed now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Backlog {
    /// Number of runs that would start immediately.
    pub starts: u64,
    /// Number of scheduled times that would be skipped.
    pub leaves_out: u64,
    /// Whether counting stopped at its limit. If so, both numbers may be higher.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}

/// A scheduled time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduledTimeView {
    /// The time in UTC.
    pub at: Time,
    /// The time in the schedule's time zone.
    pub local: String,
    /// Schedule ID. Present only if the list covers several schedules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleId>,
    /// In the plan of a backfill, the start of the data interval if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_since: Option<Time>,
    /// In the plan of a backfill, the workflows that the run triggers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<TriggeredView>,
    /// In the plan of a backfill, the successes that the run repeats only with `repeat_successes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeats: Vec<String>,
}

impl ScheduledTimeView {
    /// Builds the view from the stored state.
    pub fn of(at: UnixMs, zone: &Zone) -> Self {
        Self {
            at: Time(at),
            local: zone.date_time(at.0),
            schedule: None,
            data_since: None,
            triggers: Vec::new(),
            repeats: Vec::new(),
        }
    }

    /// Sets the schedule that this time belongs to.
    pub fn of_schedule(self, schedule: Option<&ScheduleId>) -> Self {
        Self { schedule: schedule.cloned(), ..self }
    }
}

/// Returns up to `count` scheduled times after `after`, except those that the calendar excludes. A
/// calendar that is not in `calendars` excludes nothing.
#[must_use]
pub fn next_instants(
    spec: &ScheduleDefinition,
    calendars: &Settings,
    after: UnixMs,
    count: usize,
) -> Vec<ScheduledTimeView> {
    let zone = zone_of(spec);
    let by = spec.calendar.as_ref().and_then(|name| calendar(calendars, name.as_str()));
    let Ok(ticks) = Ticks::of(spec, by) else { return Vec::new() };
    let next = |at: &UnixMs| ticks.next_included(*at);
    let instants = std::iter::successors(next(&after), next).take(count);
    instants.map(|at| ScheduledTimeView::of(at, &zone)).collect()
}

/// Returns the next scheduled time, ignoring any pause.
#[must_use]
pub fn next_of(found: &DueSchedule) -> Option<ScheduledTimeView> {
    let spec = found.definition()?;
    match found.schedule.next {
        Next::At(next) if spec.calendar.is_none() => {
            Some(ScheduledTimeView::of(next.at, &zone_of(spec)))
        }
        Next::At(_) | Next::Unknown => {
            next_instants(spec, &found.calendars, found.schedule.cursor, 1).into_iter().next()
        }
        Next::Never => None,
    }
}

/// The upcoming times of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Forecast {
    /// Schedule name.
    pub schedule: Name,
    /// The next scheduled times.
    pub next: Vec<ScheduledTimeView>,
    /// Name of the schedule's calendar if it was not found. It may exclude some of these times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub but_for: Option<Name>,
}

/// Returns the next `count` times after `after` for each schedule of a workflow.
#[must_use]
pub fn forecast(
    definition: &Definition,
    calendars: &Settings,
    after: UnixMs,
    count: usize,
) -> Vec<Forecast> {
    let schedules = definition.schedules.iter();
    let coming = schedules.map(|spec| Forecast {
        schedule: spec.name.clone(),
        next: next_instants(spec, calendars, after, count),
        but_for: spec.calendar.clone().filter(|name| !calendars.contains_key(name)),
    });
    coming.collect()
}

/// Returns the time zone of a schedule.
pub fn zone_of(spec: &ScheduleDefinition) -> Zone {
    spec.timezone.as_deref().and_then(Zone::named).unwrap_or_default()
}

/// Formats a schedule's timing for display.
fn when(timing: &Timing) -> String {
    match timing {
        Timing::Cron { pattern, .. } => pattern.clone(),
        Timing::Every { period } => format!("every {}", Span(*period)),
        Timing::At { instants } => match &instants[..] {
            [first] => format!("at {}", Time(*first)),
            [first, rest @ ..] => format!("at {} and {} more", Time(*first), rest.len()),
            [] => String::new(),
        },
    }
}

/// Describes a schedule's timing in English.
fn describe(timing: &Timing) -> Option<String> {
    match timing {
        Timing::Cron { pattern, is_quartz } => {
            let dialect = if *is_quartz { Dialect::Quartz } else { Dialect::Posix };
            Cron::read(pattern, dialect).ok()?.describe()
        }
        Timing::Every { period } => {
            // No days, because a period of 24 hours is not a day when the clocks change.
            let units = [(3_600_000, "hour"), (60_000, "minute"), (1_000, "second")];
            let (ms, unit) = units.into_iter().find(|(ms, _)| period.0.is_multiple_of(*ms))?;
            Some(match period.0 / ms {
                1 => format!("Every {unit}"),
                count => format!("Every {count} {unit}s"),
            })
        }
        Timing::At { .. } => None,
    }
}

impl ScheduleView {
    /// `pause` is the schedule's own pause or that of its workflow.
    pub fn of(found: &DueSchedule, pause: Option<PauseView>) -> Option<Self> {
        let DueSchedule { id, schedule, version, .. } = found;
        let spec = found.definition()?;
        let TickCounts { fired, skipped, missed } = schedule.counts;
        let state = match schedule.next {
            _ if pause.is_some() => "paused",
            Next::Never if spec.assets.is_none() => "over",
            Next::Never | Next::Unknown | Next::At(_) => "active",
        };
        let next = if pause.is_none() { next_of(found) } else { None };
        Some(Self {
            id: id.clone(),
            workflow: id.workflow.clone(),
            version: *version,
            state: state.to_owned(),
            when: match (when(&spec.timing), &*spec.assets) {
                (times, None) => times,
                (times, Some(assets)) if times.is_empty() => format!("assets {assets}"),
                (times, Some(assets)) => format!("{times}, or assets {assets}"),
            },
            description: describe(&spec.timing).filter(|_| spec.assets.is_none()),
            pending_assets: found.pending_assets.clone(),
            timezone: spec.timezone.as_deref().unwrap_or(ZONE_DEFAULT).to_owned(),
            calendar: spec.calendar.clone(),
            catchup: spec.catch_up.mode,
            next,
            decided_to: Time(schedule.cursor),
            fired,
            skipped,
            missed,
            pause,
            backlog: None,
        })
    }
}

impl Backlog {
    /// Computes the catch-up for a resume at `now`, counting up to `COUNTED_MAX` times.
    pub fn of(found: &DueSchedule, now: UnixMs) -> Self {
        let (ticks, more) = catch_up_times(found, None, now);
        let mut backlog = Self { more, ..Self::default() };
        for tick in ticks {
            let counter = match tick.outcome.as_str() {
                COMING => &mut backlog.starts,
                _ => &mut backlog.leaves_out,
            };
            *counter += tick.count;
        }
        backlog
    }
}

/// Simulates catch-up for the unprocessed times up to `now`: those since the pause or, with
/// `since`, those in an outage that began then.
pub fn simulate_catch_up(
    found: &DueSchedule,
    since: Option<UnixMs>,
    now: UnixMs,
) -> Vec<ScheduleOutcomeView> {
    catch_up_times(found, since, now).0
}

/// Like `simulate_catch_up`, and also returns whether there are more than [`COUNTED_MAX`].
fn catch_up_times(
    found: &DueSchedule,
    since: Option<UnixMs>,
    now: UnixMs,
) -> (Vec<ScheduleOutcomeView>, bool) {
    let mut found = found.clone();
    match since {
        Some(since) => found.simulate_outage(since),
        None => found.simulate_resume(now),
    }
    let Some(spec) = found.definition() else { return (Vec::new(), false) };
    let nothing = Json::new(&serde_json::json!({}));
    let turns = found.tick_decisions(now, TICKS_MAX, COUNTED_MAX, &|_| Ok(nothing.clone().into()));
    let next = turns.last().and_then(|last| last.next);
    let has_more = next.is_some_and(|next| next.due <= now);
    let tick = |advance: AdvanceSchedule| match advance.turn {
        TickDecision::Wait => None,
        TickDecision::Fire { at, .. } => {
            Some(ScheduleOutcomeView::without_record(at, spec, COMING))
        }
        TickDecision::Pass { first, last, count, why } => {
            Some(ScheduleOutcomeView::passed(first, last, count, &why, spec))
        }
    };
    let mut ticks: Vec<_> = turns.into_iter().filter_map(tick).collect();
    apply_concurrency(&found.definition, spec, &mut ticks);
    (ticks, has_more)
}

/// Marks the times that the concurrency policy drops, because they start together. Assumes that no
/// run is active, and that the runs of a schedule have the same key.
fn apply_concurrency(
    definition: &Definition,
    spec: &ScheduleDefinition,
    ticks: &mut [ScheduleOutcomeView],
) {
    let Some(policy) = &definition.concurrency else { return };
    if *policy.queues_past_dates && spec.catch_up.mode != CatchUpMode::None {
        return;
    }
    let mut coming: Vec<_> = ticks.iter_mut().filter(|tick| tick.outcome == COMING).collect();
    let cause = match policy.on_conflict {
        OnConflict::Queue | OnConflict::Allow => return,
        OnConflict::Skip => "earlier runs fill the concurrency limit",
        OnConflict::Replace => {
            coming.reverse();
            "a later run replaces it under the concurrency limit"
        }
    };
    let unless = if policy.key.is_some() { ", unless its key differs" } else { "" };
    for tick in coming.into_iter().skip(policy.limit as usize) {
        (tick.outcome, tick.reason) = ("skipped".to_owned(), Some(format!("{cause}{unless}")));
    }
}

/// The outcome of one scheduled time, or of consecutive ones with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleOutcomeView {
    /// First scheduled time.
    pub at: ScheduledTimeView,
    /// Last scheduled time, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<ScheduledTimeView>,
    /// Number of scheduled times.
    pub count: u64,
    /// `fired`, `skipped` or `missed`. A time not yet processed is `coming`, or `paused` while the
    /// schedule is paused. A time covered only by a backfill is `backfilled`.
    pub outcome: String,
    /// Why no run was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Code and arguments of `reason`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonView>,
    /// ID of the run that was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunId>,
    /// Delay from the scheduled time to the run's creation, including jitter, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_ms: Option<u64>,
    /// When the outcome was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_at: Option<Time>,
    /// Log index at which the outcome was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// Backfills that cover this time. Present only when a single scheduled time is requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backfills: Vec<BackfilledView>,
}

impl ScheduleOutcomeView {
    /// Builds the view from the stored state.
    pub fn of(tick: &Tick, spec: &ScheduleDefinition) -> Self {
        let Tick { first, last, count, end, mark, .. } = tick;
        let decided = match end {
            TickEnd::Fired { run } => {
                let late_ms = Some(mark.at.since(*first).0);
                Self { run: Some(*run), late_ms, ..Self::without_record(*first, spec, "fired") }
            }
            TickEnd::Passed(why) => {
                let (reason, reason_code) = text_and_code(tick.reason());
                Self { reason, reason_code, ..Self::passed(*first, *last, *count, why, spec) }
            }
        };
        Self { decided_at: Some(Time(mark.at)), index: Some(mark.index.0), ..decided }
    }

    /// Consecutive scheduled times that start no run.
    fn passed(
        first: UnixMs,
        last: UnixMs,
        count: u64,
        pass: &SkipReason,
        spec: &ScheduleDefinition,
    ) -> Self {
        let outcome = if *pass == SkipReason::Missed { "missed" } else { "skipped" };
        let (reason, reason_code) = text_and_code(Some(pass.reason()));
        let to = (first != last).then(|| ScheduledTimeView::of(last, &zone_of(spec)));
        Self { to, count, reason, reason_code, ..Self::without_record(first, spec, outcome) }
    }

    /// A scheduled time that has not been processed yet.
    pub fn undecided(
        at: UnixMs,
        found: &DueSchedule,
        spec: &ScheduleDefinition,
        is_paused: bool,
        now: UnixMs,
    ) -> Self {
        if !is_paused {
            let is_left_out = found.ticks().is_ok_and(|ticks| ticks.is_excluded(at));
            let calendar = spec.calendar.clone().filter(|_| is_left_out);
            return match calendar {
                Some(calendar) => Self::passed(at, at, 1, &SkipReason::LeftOut { calendar }, spec),
                None => Self::without_record(at, spec, COMING),
            };
        }
        let resume = match found.schedule.pause {
            Some(_) => format!("quorate schedule resume {}", found.id),
            None => format!("quorate resume workflow/{}", found.id.workflow),
        };
        let is_of =
            |tick: &Self| tick.at.at.0 <= at && at <= tick.to.as_ref().unwrap_or(&tick.at).at.0;
        let reason = match simulate_catch_up(found, None, now).into_iter().find(is_of) {
            None => format!("no runs start until the schedule is resumed: {resume}"),
            Some(Self { reason: None, .. }) => format!("{resume} starts a run for it"),
            Some(Self { reason: Some(why), .. }) => format!("{resume} skips it, because {why}"),
        };
        Self { reason: Some(reason), ..Self::without_record(at, spec, "paused") }
    }

    /// A single scheduled time that has no stored record.
    pub fn without_record(at: UnixMs, spec: &ScheduleDefinition, outcome: &str) -> Self {
        Self {
            at: ScheduledTimeView::of(at, &zone_of(spec)),
            to: None,
            count: 1,
            outcome: outcome.to_owned(),
            reason: None,
            reason_code: None,
            run: None,
            late_ms: None,
            decided_at: None,
            index: None,
            backfills: Vec::new(),
        }
    }
}

/// The schedule that was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleAccepted {
    /// Schedule ID.
    pub id: ScheduleId,
}
