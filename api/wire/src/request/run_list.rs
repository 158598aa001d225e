//! Query values for listing runs.

use std::fmt;
use std::str::FromStr;

/// Valid values of the `trigger` filter.
pub const RUN_TRIGGERS: [&str; 6] = ["manual", "retry", "schedule", "backfill", "task", "event"];

/// The property by which runs are sorted. Ties are sorted by creation time, and then by ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunSortKey {
    /// The creation time.
    #[default]
    CreatedAt,
    /// The logical date.
    LogicalTime,
    /// The time from creation to the end. Unfinished runs come first in both directions, so that
    /// paging cannot miss a run that finishes in between.
    Duration,
}

impl RunSortKey {
    const ALL: [Self; 3] = [Self::CreatedAt, Self::LogicalTime, Self::Duration];

    fn text(self) -> &'static str {
        match self {
            Self::CreatedAt => "created_at",
            Self::LogicalTime => "logical_time",
            Self::Duration => "duration",
        }
    }
}

/// The value of `order_by`, such as `-logical_time`. The default is newest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunOrder {
    /// The property to sort by.
    pub key: RunSortKey,
    /// Whether the earliest or shortest run comes first.
    pub ascending: bool,
}

impl fmt::Display for RunOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.ascending { "" } else { "-" }, self.key.text())
    }
}

/// Error from parsing a [`RunOrder`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid sort order {0:?}; use created_at, logical_time or duration, with a leading - for \
     descending order"
)]
pub struct RunOrderError(String);

impl FromStr for RunOrder {
    type Err = RunOrderError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, ascending) = text.strip_prefix('-').map_or((text, true), |name| (name, false));
        let key = RunSortKey::ALL.into_iter().find(|key| key.text() == name);
        key.map(|key| Self { key, ascending }).ok_or_else(|| RunOrderError(text.to_owned()))
    }
}
