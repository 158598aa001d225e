//! Record the beginning or the end of a condition.

use serde::{Deserialize, Serialize};

use crate::apply::alert;
use crate::state::State;
use crate::types::alert::{AlertKind, Subject};
use crate::types::condition::Condition;
use crate::types::reply::Reply;

/// Raises the alert for a change of a condition. The state holds the open conditions, so a restart
/// or a new leader repeats no alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCondition {
    /// The condition.
    pub condition: Condition,
    /// The problem and its fix, or `None` if the condition has ended.
    pub detail: Option<String>,
}

impl RecordCondition {
    pub(super) fn apply(self, state: &mut State) -> Reply {
        let Self { condition, detail } = self;
        let open = &mut state.conditions.0;
        let (is_news, kind) = match detail {
            Some(_) => (open.insert(condition.clone()), AlertKind::Condition),
            None => (open.remove(&condition), AlertKind::ConditionEnded),
        };
        if is_news {
            let about = Subject::Condition(condition);
            alert::for_cluster(state, kind, about, detail.unwrap_or_default());
        }
        Reply::Done
    }
}

impl State {
    /// Returns the conditions that have had their alert, and have not ended.
    pub fn open_conditions(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter()
    }
}
