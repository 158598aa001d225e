//! Schedule definitions, as written in the workflow file.
//!
//! Only [`plan`](crate::plan) interprets cron patterns. Apply never does.

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::asset::AssetCondition;
use crate::types::id::{DurationMs, Json, Name, UnixMs};

/// A schedule of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScheduleDefinition {
    /// The name, unique within the workflow. A schedule keeps its progress across workflow versions
    /// as long as its name is unchanged.
    pub name: Name,
    /// When the schedule fires.
    pub timing: Timing,
    /// An IANA time zone name, validated by the proposer. `None` means UTC.
    pub timezone: Option<String>,
    /// How to handle daylight saving time changes.
    pub clock_change: ClockChange,
    /// The schedule does not fire before this time.
    pub start: Option<UnixMs>,
    /// The schedule does not fire after this time.
    pub end: Option<UnixMs>,
    /// The maximum extra delay of each run, to spread out start times.
    pub jitter: DurationMs,
    /// The parameters of the runs, as a JSON object.
    pub params: Json,
    /// How to handle missed scheduled times.
    pub catch_up: CatchUp,
    /// The calendar that selects the days to run on. It need not exist until the schedule is due.
    pub calendar: Option<Name>,
    /// Whether the version that first sets this pauses the schedule. Later versions that also set
    /// it leave the pause alone, so a resume lasts.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub paused: Since<2, bool>,
    /// Whether the schedules with the same parameters have one sequence of dates and intervals, in
    /// which the past keeps its times. All schedules of a version have the same value.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub shares_intervals: Since<5, bool>,
    /// The assets whose events start runs too. With them, `timing` may have no times.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub assets: Since<5, Option<AssetCondition>>,
}

impl ScheduleDefinition {
    /// Creates a schedule in UTC with no parameters and default settings.
    #[must_use]
    pub fn new(name: Name, timing: Timing) -> Self {
        Self {
            name,
            timing,
            timezone: None,
            clock_change: ClockChange::default(),
            start: None,
            end: None,
            jitter: DurationMs(0),
            params: Json::new(&serde_json::json!({})),
            catch_up: CatchUp::default(),
            calendar: None,
            paused: Since(false),
            shares_intervals: Since(false),
            assets: Since(None),
        }
    }

    /// Whether two schedules of one version have one sequence of dates.
    #[must_use]
    pub fn shares_with(&self, other: &Self) -> bool {
        *self.shares_intervals && self.params == other.params
    }

    /// Returns the first of `all` that [shares](Self::shares_with) with this schedule.
    pub fn head<'a>(&'a self, all: impl IntoIterator<Item = &'a Self>) -> &'a Self {
        all.into_iter().find(|other| other.shares_with(self)).unwrap_or(self)
    }
}

/// When a schedule fires.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Timing {
    /// At times that match a cron pattern.
    Cron {
        /// The pattern.
        pattern: String,
        /// Whether the pattern uses Quartz syntax.
        is_quartz: bool,
    },
    /// At a fixed interval, counted from the schedule's start or from the Unix epoch.
    Every {
        /// The interval.
        period: DurationMs,
    },
    /// At explicit times.
    At {
        /// The times in ascending order. Only a schedule on assets may have none.
        instants: Vec<UnixMs>,
    },
}

/// How a schedule handles daylight saving time changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClockChange {
    /// The policy for local times that are skipped.
    pub skipped: SkippedTime,
    /// The policy for local times that occur twice.
    pub repeated: RepeatedTime,
}

/// How to handle a local time that a clock change skips.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum SkippedTime {
    /// Run later by the length of the clock change.
    #[default]
    Shift,
    /// Do not run on that day.
    Skip,
}

/// How to handle a local time that occurs twice because of a clock change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum RepeatedTime {
    /// Run at the first occurrence.
    #[default]
    First,
    /// Run at the second occurrence.
    Last,
    /// Run at both occurrences.
    Both,
}

/// The catch-up policy for scheduled times that passed while the cluster was down or the schedule
/// was paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CatchUp {
    /// Which missed times to run.
    pub mode: CatchUpMode,
    /// Ignore missed times older than this.
    pub window: Option<DurationMs>,
    /// Run at most this many missed times, keeping the most recent.
    pub limit: u32,
    /// If set, a time stays undecided while the workflow is at its concurrency limit. `window` and
    /// `limit` then do not apply.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub pacing: Since<3, Option<Pacing>>,
    /// Whether only outages are caught up, and the times of a pause are skipped.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub skips_paused: Since<5, bool>,
    /// Whether the times that it leaves out raise an alert, because no author has chosen the policy.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_implied: Since<6, bool>,
}

/// The options of a paced catch-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pacing {
    /// Whether a version also has the undecided times from before it was stored.
    pub from_start: bool,
    /// The first time that the schedule decides is skipped if it is older than this.
    pub first_window: Option<DurationMs>,
}

impl CatchUp {
    /// The default catch-up limit: about three months of daily runs.
    pub const LIMIT_DEFAULT: u32 = 100;

    /// Returns the policy of a file without `catchup`: the newest time of an outage runs late.
    #[must_use]
    pub fn implied() -> Self {
        let (skips_paused, is_implied) = (Since(true), Since(true));
        Self { mode: CatchUpMode::Last, skips_paused, is_implied, ..Self::default() }
    }

    /// See [`Pacing::from_start`].
    #[must_use]
    pub fn is_from_start(&self) -> bool {
        self.pacing.0.is_some_and(|pacing| pacing.from_start)
    }
}

impl Default for CatchUp {
    fn default() -> Self {
        Self {
            mode: CatchUpMode::default(),
            window: None,
            limit: Self::LIMIT_DEFAULT,
            pacing: Since(None),
            skips_paused: Since(false),
            is_implied: Since(false),
        }
    }
}

/// Which missed scheduled times to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum CatchUpMode {
    /// Run none.
    #[default]
    None,
    /// Run only the most recent.
    Last,
    /// Run all.
    All,
}
