//! The numbers that a workflow's tasks produced on each logical date.

use quorate_model::{Date, DateState, Name, RunId};
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::time::Time;

/// The numbers of one logical date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DateNumbersView {
    /// Logical date.
    pub logical_time: Time,
    /// The same time in the workflow's time zone.
    pub local: String,
    /// Overall state of the date.
    pub state: DateState,
    /// Numbers of the tasks that have succeeded, in task order.
    pub numbers: Vec<NumberView>,
    /// Whether the date has more than these 200 numbers. Filter by `task` to get the others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// A numeric output of a task, or its row count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct NumberView {
    /// Task ID.
    pub task: Name,
    /// Output name, or `OUTPUT.FIELD` for a field of an object. Absent for the row count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The number.
    pub value: Number,
    /// Run that has the result.
    pub run: RunId,
    /// Schedule of that run, if the workflow's schedules have different parameters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Name>,
}

impl DateNumbersView {
    /// Describes a date without numbers.
    #[must_use]
    pub fn of(date: &Date, local: String) -> Self {
        let (logical_time, state) = (Time(date.at), date.state);
        Self { logical_time, local, state, numbers: Vec::new(), truncated: false }
    }
}

impl NumberView {
    /// Describes a number.
    #[must_use]
    pub fn new(task: Name, output: Option<String>, value: Number, run: RunId) -> Self {
        Self { task, output, value, run, schedule: None }
    }
}
