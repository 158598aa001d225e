//! Resolve the alerts about a logical date.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::alert::{AlertKind, Notification};
use crate::types::id::{Name, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Resolves the alerts about a date that partial runs have completed. Proposed by the leader, which
/// can read the state of the date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveDate {
    /// The workflow name.
    pub workflow: Name,
    /// The logical date.
    pub logical_time: UnixMs,
    /// When the last successful run of the date ended. Later alerts stay open.
    pub succeeded_at: UnixMs,
}

impl ResolveDate {
    /// Whether the command resolves an alert.
    #[must_use]
    pub fn covers(&self, notice: &Notification) -> bool {
        notice.workflow() == Some(&self.workflow)
            && notice.facts.as_ref().is_some_and(|facts| facts.logical_time == self.logical_time)
            && !matches!(notice.kind, AlertKind::Approval | AlertKind::Overdue)
            && notice.at < self.succeeded_at
    }

    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        state.resolve_problems(|notice| self.covers(notice));
        Ok(Reply::Done)
    }
}
