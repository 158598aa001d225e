//! Wire types for overdue dates, and for the side effects of a plan.

use quorate_model::{Name, Overdue};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::reason::ReasonView;
use crate::time::Time;

/// The dates of a workflow that have been incomplete or stale for longer than its `fresh_within`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct OverdueView {
    /// The oldest overdue date.
    pub logical_time: Time,
    /// Number of overdue dates.
    pub count: u64,
    /// The first upstream cause, and its fix. Absent if the caller may not read that workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Code and arguments of `cause`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause_code: Option<ReasonView>,
}

impl OverdueView {
    /// Builds the view from the stored state.
    pub fn of(overdue: &Overdue, may_read: impl FnOnce(&Name) -> bool) -> Self {
        let cause = may_read(&overdue.source).then_some(&overdue.cause);
        Self {
            logical_time: Time(overdue.dates.first().copied().unwrap_or_default()),
            count: overdue.count,
            cause: cause.map(ToString::to_string),
            cause_code: cause.and_then(ReasonView::of),
        }
    }
}

/// A workflow that a planned run triggers, directly or through other workflows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TriggeredView {
    /// Workflow name.
    pub workflow: Name,
    /// Whether it depends on a `when` condition, or on the other workflows of an `all` trigger.
    pub conditional: bool,
}

impl TriggeredView {
    /// Creates an entry of a plan.
    #[must_use]
    pub fn new(workflow: Name, conditional: bool) -> Self {
        Self { workflow, conditional }
    }

    /// Lists workflows, such as `export, report (maybe)`. `maybe` is that word in the reader's language.
    #[must_use]
    pub fn describe(all: &[Self], maybe: &str) -> String {
        let name = |it: &Self| match it.conditional {
            true => format!("{} ({maybe})", it.workflow),
            false => it.workflow.to_string(),
        };
        all.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

/// The items of a `for_each` task that keep their results when the task runs again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReusedItemsView {
    /// Task ID.
    pub task: Name,
    /// Number of items that have succeeded.
    pub count: usize,
    /// The first 10 of them.
    pub items: Vec<Value>,
}

impl ReusedItemsView {
    /// The most items listed.
    const ITEMS_MAX: usize = 10;

    /// The most characters of an item in [`describe`](Self::describe).
    const CHARS_MAX: usize = 40;

    /// Returns `None` if there are no items.
    pub fn of(task: Name, mut items: impl Iterator<Item = Value>) -> Option<Self> {
        let first: Vec<_> = items.by_ref().take(Self::ITEMS_MAX).collect();
        let count = first.len() + items.count();
        (count > 0).then_some(Self { task, count, items: first })
    }

    /// Names the items, such as `load[eu, us]`.
    #[must_use]
    pub fn describe(&self) -> String {
        let name = |item: &Value| {
            let text = item.as_str().map_or_else(|| item.to_string(), str::to_owned);
            text.chars().take(Self::CHARS_MAX).collect::<String>()
        };
        let more = self.count.saturating_sub(self.items.len());
        let names = self.items.iter().map(name).chain((more > 0).then(|| format!("+{more}")));
        format!("{}[{}]", self.task, names.collect::<Vec<_>>().join(", "))
    }
}
