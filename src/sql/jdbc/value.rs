//! The values that the runner sends and receives. All are text, so that none loses a digit.

use serde::Deserialize;
use serde_json::Value;

use super::super::value::{decimal, float};

/// The values of a row.
pub(crate) type Cells = Vec<Option<String>>;

/// A family of JDBC types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Kind {
    Bool,
    Integer,
    Decimal,
    Float,
    Date,
    Time,
    DateTime,
    Instant,
    Interval,
    Bytes,
    Json,
    List,
    Text,
    Other,
}

/// The kind of a parameter that PostgreSQL reads like a quoted literal.
pub(super) const UNTYPED: &str = "OTHER";

impl Kind {
    /// Returns the runner's name for a parameter of this kind.
    pub(super) fn bound_as(self) -> &'static str {
        match self {
            Self::Bool => "BOOL",
            Self::Integer => "INTEGER",
            Self::Decimal => "DECIMAL",
            Self::Float => "FLOAT",
            Self::Date => "DATE",
            Self::Time => "TIME",
            Self::DateTime => "DATE_TIME",
            Self::Instant => "INSTANT",
            Self::Bytes => "BYTES",
            Self::Interval | Self::Json | Self::List | Self::Text | Self::Other => "TEXT",
        }
    }

    /// Like [`Self::bound_as`], for a value whose column is known to have this kind.
    pub(super) fn inserted_as(self) -> &'static str {
        let own = [(Self::Interval, "INTERVAL"), (Self::Json, "JSON"), (Self::List, "LIST")];
        own.into_iter()
            .find(|(kind, _)| *kind == self)
            .map_or_else(|| self.bound_as(), |(_, name)| name)
    }

    /// Converts a value to an output.
    pub(super) fn read(self, text: String) -> Value {
        let value = match self {
            Self::Bool => Some((text == "true").into()),
            Self::Integer => Some(text.parse::<u64>().map_or_else(|_| decimal(&text), Value::from)),
            Self::Decimal => Some(decimal(&text)),
            Self::Float => text.parse().ok().map(float),
            Self::Json | Self::List => quorate_expression::parse_json(&text).ok(),
            Self::Date
            | Self::Time
            | Self::DateTime
            | Self::Instant
            | Self::Interval
            | Self::Bytes
            | Self::Text
            | Self::Other => None,
        };
        value.unwrap_or(Value::String(text))
    }
}

/// A column of a result.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) type_name: String,
    pub(crate) precision: u32,
    pub(crate) scale: u32,
}

/// A part of a statement's results.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Part {
    pub(super) rows: Vec<Cells>,
    pub(super) affected: u64,
    /// The columns of the rows in the following parts, if a new result begins.
    pub(super) columns: Option<Vec<Column>>,
    pub(super) has_more: bool,
}
