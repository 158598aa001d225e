//! The flags that select runs.

use std::time::Duration;

use clap::builder::PossibleValuesParser;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use quorate_client::{RUN_TRIGGERS, RunQuery, RunSearch};
use quorate_model::UnixMs;
use quorate_wire::time::{Time, TimeRange};
use quorate_wire::view::RunState;

use super::exit::{Exit, Failure};
use super::options::key_value;
use crate::render::{duration, local_time};

/// Filters for runs. A run must match all of them.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RunFilterArgs {
    /// Only runs of this workflow (repeatable)
    #[arg(short = 'W', long = "workflow", value_name = "NAME")]
    workflows: Vec<String>,
    /// Only runs in this state (repeatable)
    #[arg(short, long = "state", value_name = "STATE")]
    states: Vec<RunState>,
    /// Only runs with this label (repeatable)
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = key_value)]
    labels: Vec<(String, String)>,
    /// Only runs that were started this way (repeatable)
    #[arg(
        long = "trigger",
        value_name = "TRIGGER",
        value_parser = PossibleValuesParser::new(RUN_TRIGGERS)
    )]
    triggers: Vec<String>,
    /// Only runs created within this duration, such as 12h
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    since: Option<Duration>,
    /// Earliest logical date, such as 2026-11-01 or 2026-11-01T09:30
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Latest logical date; a date includes the whole day
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Time zone of --from and --to [default: your time zone]
    #[arg(long, value_name = "ZONE", value_parser = zone)]
    timezone: Option<TimeZone>,
}

impl RunFilterArgs {
    /// Whether any of the flags is given.
    pub(crate) fn is_set(&self) -> bool {
        let Self { workflows, states, labels, triggers, since, from, to, timezone } = self;
        let has_list = !(workflows.is_empty()
            && states.is_empty()
            && labels.is_empty()
            && triggers.is_empty());
        has_list || since.is_some() || from.is_some() || to.is_some() || timezone.is_some()
    }

    /// Converts the flags to a search.
    ///
    /// # Errors
    ///
    /// If the date range is invalid.
    pub(crate) fn search(&self, now_ms: u64) -> Result<RunSearch, Failure> {
        let (from, to) = (self.from.as_deref(), self.to.as_deref());
        if self.timezone.is_some() && from.or(to).is_none() {
            let failure = Failure::new(Exit::Usage, "--timezone requires --from or --to");
            return Err(failure.hint("set TZ to change the time zone of the output"));
        }
        let zone = self.timezone.clone().unwrap_or_else(|| local_time::zone().clone());
        let range = TimeRange::parse(from, to, &zone)
            .map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
        let query = RunQuery {
            workflows: self.workflows.clone(),
            states: self.states.clone(),
            labels: self.labels.clone(),
            created_after: self.created_after(now_ms),
            ..RunQuery::default()
        };
        Ok(RunSearch {
            query,
            triggers: self.triggers.clone(),
            logical_after: range.start,
            logical_before: range.end,
            ..RunSearch::default()
        })
    }

    /// Returns the earliest creation time that `--since` allows.
    pub(crate) fn created_after(&self, now_ms: u64) -> Option<Time> {
        let span_ms = u64::try_from(self.since?.as_millis()).unwrap_or(u64::MAX);
        Some(Time(UnixMs(now_ms.saturating_sub(span_ms))))
    }
}

fn zone(name: &str) -> Result<TimeZone, &'static str> {
    let found = TimeZoneDatabase::bundled().get(name);
    found.map_err(|_| "unknown time zone; use an IANA name, such as Europe/Paris")
}
