//! Sizes and durations as users write them.

use std::time::Duration;

use quorate_model::workflow::Resources;
use serde::Deserialize;

use super::ConfigError;

/// A human-readable number of bytes: `256Mi`, `1G`, `1GiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Size(pub u64);

impl std::str::FromStr for Size {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let compact = text.replace(' ', "");
        let bytes = Resources::parse_memory(compact.strip_suffix('B').unwrap_or(&compact));
        let invalid = || format!("invalid size {text:?}; expected a value such as 256Mi or 1G");
        bytes.map(Self).ok_or_else(invalid)
    }
}

impl TryFrom<String> for Size {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A human-readable duration: `300ms`, `10s`, `1m 30s`, `7d`. A day is 24 hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Span(pub Duration);

impl std::str::FromStr for Span {
    type Err = ConfigError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || ConfigError::BadSpan { text: text.to_owned() };
        let span: jiff::SignedDuration = text
            .trim()
            .parse()
            .or_else(|_| {
                let with_days: jiff::Span = text.trim().parse()?;
                with_days.to_duration(jiff::SpanRelativeTo::days_are_24_hours())
            })
            .map_err(|_| bad())?;
        Duration::try_from(span).map(Self).map_err(|_| bad())
    }
}

impl TryFrom<String> for Span {
    type Error = ConfigError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}
