//! Converts a value to the type that the checker chose. Null and missing values pass unchanged.

use minijinja::value::{Serde, Value as Item, ValueKind};
use minijinja::{Error, State};

use super::super::Type;
use super::invalid;
use crate::reading::{self, scalar};
use crate::{filter, sandbox};

/// Bytes of JSON whose parsing counts as one visit.
const JSON_BYTES_PER_VISIT: usize = 8;

/// The visits that parsing a time is worth.
const TIME_VISITS: usize = 5;

/// How an operation reads its operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::checked) enum Mode {
    /// As they are.
    Plain,
    Text,
    /// As text, but two spellings of one instant are equal.
    Words,
    Number,
    Bool,
    /// As nanoseconds since 1970.
    Time,
    /// As a list or a map, from JSON text.
    Parsed,
    /// As a number or a boolean if it spells one, for a test such as `is number`.
    Spelled,
    /// As a number whose truth is tested. Empty text is false.
    Count,
    /// A result whose truth is tested. A long decimal arrives as text, and may be zero.
    Flag,
    /// A result that is added to another: a list or a number.
    Summand,
    /// Results that are ordered. JSON has no type for a time or a long decimal.
    Measure,
    /// Results that are compared. Text takes the type of the other side.
    Json,
    /// The left side is a state, and `timed_out` equals `failed`.
    LeftState,
    RightState,
}

const MODES: [(Mode, &str); 15] = [
    (Mode::Plain, "plain"),
    (Mode::Text, "text"),
    (Mode::Words, "words"),
    (Mode::Number, "number"),
    (Mode::Bool, "bool"),
    (Mode::Time, "time"),
    (Mode::Parsed, "parsed"),
    (Mode::Spelled, "spelled"),
    (Mode::Count, "count"),
    (Mode::Flag, "flag"),
    (Mode::Summand, "summand"),
    (Mode::Measure, "measure"),
    (Mode::Json, "json"),
    (Mode::LeftState, "left state"),
    (Mode::RightState, "right state"),
];

impl Mode {
    pub(in crate::checked) fn name(self) -> &'static str {
        MODES[self as usize].1
    }

    pub(super) fn named(name: &str) -> Self {
        MODES.iter().find(|(_, known)| *known == name).map_or(Self::Plain, |(mode, _)| *mode)
    }

    /// The mode that tests the truth of a type. Untyped text has none.
    pub(in crate::checked) fn of_truth(of: &Type) -> Option<Self> {
        match of {
            Type::Outside | Type::Piece => None,
            Type::Bool => Some(Self::Bool),
            Type::Number => Some(Self::Count),
            Type::Json => Some(Self::Flag),
            Type::Null
            | Type::Time
            | Type::State
            | Type::Text
            | Type::Shape(_)
            | Type::Lookup(_) => Some(Self::Plain),
        }
    }

    pub(super) fn cast(self, state: &mut State<'_, '_>, value: &Item) -> Result<Item, Error> {
        let refusal = |wanted: &str| invalid(format!("{} is not {wanted}", shown(value)));
        if value.is_none() || value.is_undefined() {
            return Ok(value.clone());
        }
        let Some(text) = value.as_str() else {
            return match self {
                Self::Text | Self::Words | Self::LeftState | Self::RightState => {
                    filter::json(value).map(Item::from)
                }
                Self::Bool => Ok(value.is_true().into()),
                Self::Number if !reading::is_scalar(value) => Err(refusal("a number")),
                Self::Time => time(state, value)?.ok_or_else(|| refusal("a date or a time")),
                Self::Plain
                | Self::Number
                | Self::Parsed
                | Self::Spelled
                | Self::Count
                | Self::Flag
                | Self::Summand
                | Self::Measure
                | Self::Json => Ok(value.clone()),
            };
        };
        let number = || scalar(text).filter(Item::is_number);
        match self {
            Self::Count | Self::Bool if text.trim().is_empty() => Ok(false.into()),
            Self::Number | Self::Count => number().ok_or_else(|| refusal("a number")),
            Self::Summand => number().ok_or_else(|| refusal("a number; join text with `~`")),
            Self::Bool => {
                let flag = scalar(text).map(|it| it.is_true().into());
                flag.ok_or_else(|| refusal("true or false; compare other words with `==`"))
            }
            Self::Time => time(state, value)?.ok_or_else(|| refusal("a date or a time")),
            Self::Parsed => {
                sandbox::visit(state, text.len() / JSON_BYTES_PER_VISIT)?;
                let parsed = crate::parse_json(text).map(|it| Item::from(Serde(it)));
                parsed.map_err(|error| refusal(&format!("valid JSON: {error}")))
            }
            Self::Spelled => Ok(scalar(text).unwrap_or_else(|| value.clone())),
            Self::Flag if scalar(text).is_some_and(|it| !it.is_true()) => Ok(false.into()),
            Self::Plain
            | Self::Text
            | Self::Words
            | Self::Flag
            | Self::Measure
            | Self::Json
            | Self::LeftState
            | Self::RightState => Ok(value.clone()),
        }
    }
}

/// Reads a date or a time, or a Unix time in milliseconds as events have it.
fn time(state: &mut State<'_, '_>, value: &Item) -> Result<Option<Item>, Error> {
    const NANOS_PER_MS: i128 = 1_000_000;
    sandbox::visit(state, TIME_VISITS)?;
    let Some(text) = value.as_str() else {
        let unix_ms = value.as_i64().filter(|ms| ms.checked_ilog10() == Some(12));
        return Ok(unix_ms.map(|ms| Item::from(i128::from(ms) * NANOS_PER_MS)));
    };
    let zone = crate::date_filters::zone(state);
    Ok(reading::instant(text, &zone).map(|instant| Item::from(instant.as_nanos())))
}

/// Reads results as numbers, or else as times. Returns `None` if some are neither.
pub(super) fn measures(state: &mut State<'_, '_>, values: &[Item]) -> Option<Vec<Item>> {
    let mut all = |mode: Mode| values.iter().map(|it| mode.cast(state, it).ok()).collect();
    let numbers: Option<Vec<Item>> = all(Mode::Number);
    numbers.or_else(|| all(Mode::Time))
}

/// Whether a result is text that stands for no number and no time.
pub(super) fn is_word(state: &mut State<'_, '_>, value: &Item) -> bool {
    value.as_str().is_some() && measures(state, std::slice::from_ref(value)).is_none()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others print themselves")]
pub(super) fn shown(value: &Item) -> String {
    match value.kind() {
        ValueKind::String => reading::shown(value),
        ValueKind::Map => "a map".to_owned(),
        _ if reading::is_sequence(value) => "a list".to_owned(),
        _ => value.to_string(),
    }
}
