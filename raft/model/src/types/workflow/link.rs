//! The links that a task's own code has to other workflows of its namespace.
//!
//! A link starts and delays nothing. It tells the dependency map, staleness and repairs what a wait
//! or a trigger would tell them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::TaskDefinition;
use crate::types::id::{Name, UnixMs};

/// The most links of one task.
pub const LINKS_MAX: usize = 100;

/// The furthest that a link reaches from its logical date: 62 days.
pub const LINK_SECONDS_MAX: i32 = 62 * 86_400;

/// Starts the window of a link, which no workflow file can spell.
const WINDOW_PREFIX: &str = "seconds ";

/// One link of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskLink {
    /// How the task uses the other workflow.
    pub relation: Relation,
    /// The other workflow; `None` if the code chooses it.
    pub workflow: Option<Name>,
    /// If set, the task reads only the result of this task.
    pub task: Option<Name>,
    /// The first and the last of the other workflow's dates, in seconds after the run's own;
    /// `None` if the code chooses them.
    pub seconds: Option<(i32, i32)>,
}

/// How a task uses another workflow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// The task waits for its results.
    #[default]
    WaitsFor,
    /// The task starts a run of it.
    Starts,
    /// Its task starts the run. A repair therefore leaves the start to that task.
    StartedBy,
}

impl TaskLink {
    /// Returns the workflow that the task follows, and the window of its dates, if both are known.
    #[must_use]
    pub fn read(&self) -> Option<(&Name, String)> {
        let (first, last) = self.seconds.filter(|_| self.relation != Relation::Starts)?;
        Some((self.workflow.as_ref()?, format!("{WINDOW_PREFIX}{first} {last}")))
    }

    /// Returns the times that a window from [`Self::read`] covers for the date `at`.
    pub(crate) fn times(window: &str, at: UnixMs) -> Option<Range<UnixMs>> {
        let (first, last) = window.strip_prefix(WINDOW_PREFIX)?.split_once(' ')?;
        let moved = |seconds: &str| {
            Some(at.0.saturating_add_signed(i64::from(seconds.parse::<i32>().ok()?) * 1_000))
        };
        Some(UnixMs(moved(first)?)..UnixMs(moved(last)?.saturating_add(1)))
    }
}

impl TaskDefinition {
    /// Returns the links that the dependency map and repairs follow. This omits a wait for a
    /// workflow that also starts the task, because such a wait matters only for staleness.
    pub fn leading_links(&self) -> impl Iterator<Item = &TaskLink> {
        let starts = |link: &TaskLink| {
            let is_start = |it: &TaskLink| it.relation == Relation::StartedBy;
            self.links.iter().any(|it| is_start(it) && it.workflow == link.workflow)
        };
        self.links.iter().filter(move |link| link.relation != Relation::WaitsFor || !starts(link))
    }

    /// Returns the upstream workflow, task and window of each link that waits for known dates.
    pub(crate) fn linked_reads(&self) -> impl Iterator<Item = (&Name, Option<&Name>, String)> {
        let waits = self.links.iter().filter(|link| link.relation == Relation::WaitsFor);
        waits
            .filter_map(|link| link.read().map(|(name, window)| (name, link.task.as_ref(), window)))
    }
}
