//! The retention and scrub settings, and the size limit of a task's log.

use std::str::FromStr;

use quorate_api::spec::parse_retention_age;
use quorate_model::DurationMs;
use quorate_model::plan::Retention;
use quorate_model::workflow::{RETAINED_RUNS_MAX, RetentionSettings, RetentionSpec};
use quorate_server::retention::RetentionConfig;
use quorate_worker::LOG_BYTES_RANGE;
use serde::Deserialize;

use super::{Config, Size};

/// Below this, the checks would never rest. Above it, a disk could fill between two of them.
const INTERVAL_MIN: DurationMs = DurationMs(100);
const INTERVAL_MAX: DurationMs = DurationMs(24 * 3_600_000);

/// A retention age, such as `30d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Age(pub DurationMs);

impl FromStr for Age {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        parse_retention_age(text).map(Self)
    }
}

impl TryFrom<String> for Age {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The size limit of one attempt's log, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct LogSize(pub u64);

impl FromStr for LogSize {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = text.parse::<Size>()?.0;
        let invalid = || format!("log size {text:?} is not between 64Ki and 1Gi");
        LOG_BYTES_RANGE.contains(&bytes).then_some(Self(bytes)).ok_or_else(invalid)
    }
}

impl TryFrom<String> for LogSize {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl Config {
    /// Collects the retention settings.
    pub(crate) fn retention(&self) -> RetentionConfig {
        let defaults = RetentionSpec {
            age: self.retention_age,
            runs: self.retention_runs,
            log_age: self.retention_log_age,
            artifact_age: self.retention_artifact_age,
            bytes: self.retention_size,
        };
        let (age_max, runs_max) = (self.retention_max_age, self.retention_max_runs);
        let interval =
            DurationMs(self.retention_interval.as_millis().try_into().unwrap_or(u64::MAX));
        RetentionConfig { settings: RetentionSettings { defaults, age_max, runs_max }, interval }
    }
}

/// Checks the ranges that parsing does not, and that no cap is below the default that it caps.
pub(super) fn check(config: &RetentionConfig) -> Result<(), String> {
    let RetentionSettings { defaults, age_max, runs_max } = config.settings;
    for (flag, runs) in [("--retention-runs", defaults.runs), ("--retention-max-runs", runs_max)] {
        if let Some(runs) = runs.filter(|runs| !(1..=RETAINED_RUNS_MAX).contains(runs)) {
            return Err(format!("{flag} {runs} is not between 1 and {RETAINED_RUNS_MAX}"));
        }
    }
    if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&config.interval) {
        return Err("--retention-interval is not between 100ms and 1d".to_owned());
    }
    // Otherwise a workflow that asks for more would keep less than one that asks for nothing.
    let built_in = Retention::default();
    let ages = [
        ("--retention-age (70d by default)", defaults.age.or(Some(built_in.keep_age))),
        ("--retention-log-age", defaults.log_age),
        ("--retention-artifact-age", defaults.artifact_age),
    ];
    if let Some((flag, _)) = ages.iter().find(|(_, age)| age_max.is_some() && *age > age_max) {
        return Err(format!("{flag} is longer than --retention-max-age; change one of them"));
    }
    let runs = defaults.runs.map_or(built_in.keep_count, |runs| runs as usize);
    if runs_max.is_some_and(|most| runs > most as usize) {
        return Err(format!(
            "--retention-runs {runs} is above --retention-max-runs; change one of them"
        ));
    }
    Ok(())
}

pub(super) fn check_scrub(config: &Config) -> Result<(), String> {
    let Config { scrub_interval, scrub_rate, .. } = config;
    if !(1..=365 * 86_400).contains(&scrub_interval.as_secs()) {
        return Err(format!("--scrub-interval {scrub_interval:?} is not between 1s and 365d"));
    }
    if *scrub_rate < 64 << 10 {
        return Err(format!("--scrub-rate is {scrub_rate} bytes per second; use at least 64Ki"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::daemon::config::Overrides;

    #[test]
    fn ambiguous_zero_and_contradictory_values_are_refused() {
        for (text, expected) in [
            ("retention_age = '30'", "use 30d"),
            ("retention_age = '6m'", "minutes or months"),
            ("retention_log_age = '0'", "too short"),
            ("retention_artifact_age = '0s'", "too short"),
            ("retention_max_age = '1y'", "3650d"),
            ("retention_runs = 0", "--retention-runs 0"),
            ("retention_max_runs = 1000001", "--retention-max-runs 1000001"),
            ("retention_size = '0Gi'", "invalid size"),
            ("retention_size = '100'", "invalid size"),
            ("retention_interval = '0s'", "--retention-interval"),
            ("retention_age = '9d'\nretention_max_age = '8d'", "longer than"),
            ("retention_runs = 9\nretention_max_runs = 8", "is above"),
            ("retention_max_runs = 100", "--retention-runs 10000 is above"),
            ("retention_max_age = '30d'", "70d by default"),
            ("scrub_interval = '0s'", "between 1s and 365d"),
            ("scrub_rate = '1Ki'", "at least 64Ki"),
            ("task_log_max_size = '1Ki'", "between 64Ki and 1Gi"),
        ] {
            let read = toml::from_str::<Overrides>(text).map_err(|error| error.to_string());
            let error = read.and_then(|it| it.complete().map_err(|error| error.to_string()));
            assert!(error.as_ref().unwrap_err().contains(expected), "{text}: {error:?}");
        }
    }
}
