//! The progress of incremental tasks: their cursors, and the rows that their loads have changed.
//!
//! A cursor keeps one mark for each date that has moved it. A rerun can therefore start where its
//! date started, and does not continue from its own result.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::types::id::{Json, LogIndex, Name, UnixMs};

/// The output in which a copy reports its [`ChangedRows`].
pub const CHANGED_ROWS: &str = "quorate_changed";

/// The parameter in which a copy gets its [`LoadFacts`].
pub const LOAD_FACTS: &str = "progress";

/// The names under which templates read the start and the end of a cursor's range.
pub const CURSOR_NAMES: [&str; 2] = ["cursor", "cursor_end"];

/// The variables with the same values.
pub const CURSOR_VARIABLES: [&str; 2] = ["QUORATE_CURSOR", "QUORATE_CURSOR_END"];

/// The most sets of parameters for which a task keeps a cursor.
pub const CURSORS_MAX: usize = 1_000;

/// The size of a task's marks beyond which the oldest are dropped.
const MARKS_BYTES_MAX: usize = 256 * 1024;

/// The most ranges of changed rows, and followers, that a task keeps. Its oldest loads are dropped beyond that.
const RANGES_MAX: usize = 50_000;

/// The cursor of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CursorSpec {
    /// The output that holds the next position.
    pub output: Name,
    /// The parameters that select the task's data. Each set of their values has its own cursor.
    pub params: Vec<Name>,
    /// Whether the task is a copy, whose target has the position that counts.
    pub is_in_target: bool,
}

/// The position that one date has reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CursorMark {
    /// The parameters that differ from their first defaults.
    pub params: Json,
    /// The logical date.
    pub at: UnixMs,
    /// Null if there is no position yet.
    pub value: Json,
}

/// The position that an operator has chosen.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CursorReset {
    /// Later resets of a task have a later time.
    pub at: UnixMs,
    /// Null for the beginning.
    pub value: Json,
}

/// The reason why a task of a new version would not continue from its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restart {
    /// A new task has a cursor, and another one with a cursor is gone.
    Replaced {
        /// The new task.
        task: Name,
        /// The task that is gone.
        old: Name,
    },
    /// A default or a schedule gives the task other values.
    OtherParams {
        /// The task's id in the new version.
        task: Name,
        /// The position, if the task has only one.
        position: Option<Json>,
    },
}

/// The business dates of the rows that a load has changed, as half-open ranges in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangedRows {
    /// Days, written as if they were in UTC. Each reader takes them in its own zone.
    pub days: Vec<(u64, u64)>,
    /// Instants.
    pub times: Vec<(u64, u64)>,
    /// The target reports these rows again until a load is given this receipt.
    pub receipt: String,
}

impl ChangedRows {
    /// Returns the number of ranges.
    #[must_use]
    pub fn count(&self) -> usize {
        self.days.len() + self.times.len()
    }
}

/// A load that has changed rows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) index: LogIndex,
    pub(crate) at: UnixMs,
    pub(crate) rows: ChangedRows,
    /// The tasks that depend on the load, each with the entry that has ended its first run after it.
    pub(crate) followers: BTreeMap<Name, Option<LogIndex>>,
}

impl Load {
    fn size(&self) -> usize {
        self.rows.count() + self.followers.len()
    }
}

/// The cursors and the loads of a task, across all its runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress {
    /// The name that the task had first, under which its targets know it.
    pub(crate) writer: String,
    /// In the order of their dates for each set of parameters.
    pub(crate) marks: Vec<CursorMark>,
    /// The first default of each parameter. A new default selects other data, and a new parameter does not.
    pub(crate) defaults: BTreeMap<Name, Json>,
    /// Whether marks have been dropped.
    pub(crate) is_trimmed: bool,
    /// The last reset, which has removed all earlier marks.
    pub reset: Option<CursorReset>,
    /// Oldest first.
    pub(crate) loads: VecDeque<Load>,
}

impl Progress {
    /// Returns the newest mark of each set of parameters.
    #[must_use]
    pub fn cursors(&self) -> Vec<&CursorMark> {
        let by_params = self.marks.iter().map(|it| (it.params.as_str(), it));
        BTreeMap::from_iter(by_params).into_values().collect()
    }

    pub(crate) fn marks_of(&self, params: &Json) -> Vec<&CursorMark> {
        self.marks.iter().filter(|it| it.params == *params).collect()
    }

    /// Records the position of a date, unless a later date has one. Null keeps the position.
    pub(crate) fn advance(&mut self, mut mark: CursorMark) {
        let last = self.marks.iter().rposition(|it| it.params == mark.params);
        if last.is_some_and(|last| self.marks[last].at > mark.at) {
            return;
        }
        let known =
            last.map(|it| &self.marks[it].value).or_else(|| Some(&self.reset.as_ref()?.value));
        if let Some(known) = known.filter(|_| ["null", "\"\""].contains(&mark.value.as_str())) {
            mark.value = known.clone();
        }
        if let Some(last) = last.filter(|&last| self.marks[last].at == mark.at) {
            self.marks.remove(last);
        }
        self.marks.push(mark);
        let size = |it: &CursorMark| 64 + it.params.as_str().len() + it.value.as_str().len();
        while self.marks.iter().map(size).sum::<usize>() > MARKS_BYTES_MAX {
            // The last two marks are the range of the newest date.
            let is_old = |at: &usize| {
                let later = self.marks[at + 1..].iter();
                later.filter(|it| it.params == self.marks[*at].params).nth(1).is_some()
            };
            let Some(oldest) = (0..self.marks.len()).find(is_old) else { break };
            self.marks.remove(oldest);
            self.is_trimmed = true;
        }
    }

    pub(crate) fn add_load(&mut self, load: Load) {
        self.loads.push_back(load);
        let mut count: usize = self.loads.iter().map(Load::size).sum();
        while count > RANGES_MAX {
            count -= self.loads.pop_front().map_or(count, |it| it.size());
        }
    }
}

/// The cluster's state for a copy that has a cursor or `dated_by`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadFacts {
    /// Names the task in the target.
    pub writer: String,
    /// Tells apart the cursors of the task, by parameters and item.
    pub slot: Value,
    /// Whether the cluster records the result. It does not for unsaved runs, or other variables.
    pub counts: bool,
    /// Whether a later date has moved the cursor.
    pub is_older: bool,
    /// The cursor's output in the last success of this date.
    pub own: Value,
    /// The time of the last reset, or 0, and its position.
    pub reset: (u64, Value),
    /// The receipts of the newest loads that the cluster has recorded.
    pub receipts: Vec<String>,
}
