//! Wire types that give the structure of a message, so that no client has to parse its text.

use std::collections::BTreeMap;

use quorate_model::{Reason, ReasonArgument, UnixMs};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::time::Time;

/// The code and arguments of a message. Free text, such as a user's reason, has no code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReasonView {
    /// Stable code, such as `approval_timed_out`. For an unknown code, show the message instead.
    pub code: String,
    /// Arguments by name. Each is a string or a number.
    #[serde(default)]
    pub args: BTreeMap<String, Value>,
}

impl ReasonView {
    /// Returns the code and arguments of a reason, or `None` for free text.
    #[must_use]
    pub fn of(reason: &Reason) -> Option<Self> {
        let args = reason.args().iter().map(|(name, value)| match value {
            ReasonArgument::Number(number) => (name.clone(), Value::from(*number)),
            ReasonArgument::Text(text) => (name.clone(), Value::from(text.as_str())),
        });
        Some(Self { code: reason.code()?.to_owned(), args: args.collect() })
    }
}

/// Returns the two fields that show a reason.
pub(super) fn text_and_code(reason: Option<Reason>) -> (Option<String>, Option<ReasonView>) {
    reason.map_or((None, None), |reason| (Some(reason.to_string()), ReasonView::of(&reason)))
}

/// A part of a message that mentions times. The texts of all parts add up to the message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessagePart {
    /// Text of the part.
    pub text: String,
    /// The time that the text stands for, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// Whether a relative time, such as "in 20s", can replace the text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relative: bool,
}

impl MessagePart {
    pub(super) fn text(text: impl Into<String>) -> Self {
        Self { text: text.into(), time: None, relative: false }
    }

    pub(super) fn time(time: UnixMs) -> Self {
        Self { text: Time(time).to_string(), time: Some(Time(time)), relative: false }
    }

    pub(super) fn at(time: UnixMs) -> Self {
        Self { text: format!("at {}", Time(time)), time: Some(Time(time)), relative: true }
    }
}
