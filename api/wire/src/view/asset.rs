//! Wire types for assets: the tables and files that tasks read and write.

use quorate_model::{Name, Namespace, RunId};
use serde::{Deserialize, Serialize};

use super::DayDatesView;
use crate::time::Time;

/// A named output of a task, or a table that a task reads or writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AssetView {
    /// The name in `outlets`, or else that of the table, such as `shop.public.orders`.
    pub name: String,
    /// The namespace of its tasks.
    pub namespace: Namespace,
    /// The first that applies of `overdue`, `failed`, `stale`, `missing`, `running`, `fresh` and
    /// `empty`. A `source` has no producer, and `unknown` stands for tables that are not known.
    pub state: String,
    /// The server and the name there.
    pub address: Option<String>,
    /// Why the tables of its task are not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown: Option<String>,
    /// The tasks that write it.
    pub producers: Vec<AssetTask>,
    /// The newest logical date on which one of them has succeeded, in its time zone.
    pub latest_date: Option<String>,
    /// When a run last made a result.
    pub updated_at: Option<Time>,
    /// Its dates that need a repair.
    pub dates: OpenDates,
}

impl AssetView {
    /// Returns the name with its namespace, unless that is `selected`.
    #[must_use]
    pub fn name_in(&self, selected: &Namespace) -> String {
        let Self { name, namespace, .. } = self;
        if namespace == selected { name.clone() } else { format!("{namespace}::{name}") }
    }
}

/// The dates that need a repair, among the newest 1,000.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenDates {
    /// Number of failed dates.
    pub failed: u32,
    /// Number of stale dates.
    pub stale: u32,
    /// Number of dates without a result.
    pub missing: u32,
    /// The oldest of all these, in its time zone.
    pub oldest: Option<String>,
    /// The newest of them.
    pub newest: Option<String>,
}

impl OpenDates {
    /// Returns each state that has dates, with their number. The worst comes first.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u32)> + use<> {
        let all = [("failed", self.failed), ("stale", self.stale), ("missing", self.missing)];
        all.into_iter().filter(|(_, count)| *count > 0)
    }
}

/// A task that reads or writes an asset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AssetTask {
    /// Its workflow.
    pub workflow: Name,
    /// Its ID. Absent for a trigger or a schedule.
    pub task: Option<Name>,
    /// `outlet`, `wait`, `trigger`, `schedule`, `sql`, `copy` or `dbt`.
    pub through: String,
}

impl std::fmt::Display for AssetTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.workflow)?;
        self.task.iter().try_for_each(|task| write!(f, "/{task}"))
    }
}

/// An asset with its dates, its readers and the assets around it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AssetDetails {
    /// The asset.
    pub asset: AssetView,
    /// The tasks, triggers and schedules that read it.
    pub readers: Vec<AssetTask>,
    /// The columns that its producer names.
    pub columns: Vec<String>,
    /// The rows that its producer wrote on its newest ten dates, newest first.
    pub row_counts: Vec<RowCount>,
    /// The dates of its first producer by day, oldest first.
    pub days: Vec<DayDatesView>,
    /// The run that has that producer's newest result.
    pub latest_run: Option<RunId>,
    /// The asset itself, and then those upstream and downstream of it, nearest first.
    pub nodes: Vec<AssetView>,
    /// Pairs of positions in `nodes`. The second asset is made from the first.
    pub edges: Vec<[usize; 2]>,
    /// Whether the limit has left out assets.
    pub truncated: bool,
}

/// The number of rows that a task wrote for a date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RowCount {
    /// The logical date, in its time zone.
    pub date: String,
    /// The number.
    pub rows: u64,
}

/// A task that has read an asset before its producer had written it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingWait {
    /// The asset.
    pub asset: String,
    /// The task that read it.
    pub reader: AssetTask,
    /// The task that writes it.
    pub producer: AssetTask,
    /// The reader's dates on which it came too early, newest first.
    pub early_dates: Vec<String>,
    /// How many of its dates were compared, at most 60.
    pub compared: u32,
    /// The YAML to add to the reader's workflow.
    pub fix: String,
}
