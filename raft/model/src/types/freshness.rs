//! The workflows that have `fresh_within`, and their overdue dates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::id::{LogIndex, Name, UnixMs};
use crate::types::reason::Reason;

/// The most dates that an [`Overdue`] lists.
pub const OVERDUE_DATES_KEPT_MAX: usize = 100;

/// The workflows whose latest version has `fresh_within`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Watchlist {
    /// The workflows by name.
    pub workflows: BTreeMap<Name, Freshness>,
    /// The last entry that may have changed which dates they are due to have.
    pub changed: LogIndex,
}

/// The state of one workflow's `fresh_within`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Freshness {
    /// When the key was set. Earlier dates are never overdue.
    pub since: UnixMs,
    /// Set from the alert until no date is overdue.
    pub overdue: Option<Overdue>,
}

/// The overdue dates of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Overdue {
    /// The oldest ones, oldest first. Never empty.
    pub dates: Vec<UnixMs>,
    /// The number of all of them.
    pub count: u64,
    /// The workflow at which the trouble of the oldest date begins. It may be the overdue one.
    pub source: Name,
    /// The trouble there, and its fix.
    pub cause: Reason,
    /// The newest of all of them.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub newest: Since<6, UnixMs>,
}
