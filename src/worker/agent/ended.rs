//! Remembers finished attempts so that none starts twice.

use std::collections::{BTreeMap, VecDeque};

use quorate_model::{Dispatch, FencingToken, TaskId};

/// Maximum number of tasks remembered. This takes a few megabytes, and is more than a deposed
/// leader could start here before it notices.
const ENDED_MAX: usize = 65_536;

/// The fencing token of the last attempt that finished here, for each task.
///
/// The oldest entries are evicted. For an unknown task, any token up to the highest evicted one is
/// rejected.
#[derive(Debug, Default)]
pub(super) struct Ended {
    tokens: BTreeMap<TaskId, FencingToken>,
    order: VecDeque<TaskId>,
    /// The highest evicted token.
    floor: FencingToken,
}

impl Ended {
    pub(super) fn insert(&mut self, dispatch: &Dispatch) {
        let token = self.tokens.entry(dispatch.task).or_default();
        if *token == FencingToken::default() {
            self.order.push_back(dispatch.task);
        }
        *token = dispatch.token.max(*token);
        if self.order.len() > ENDED_MAX
            && let Some(token) = self.order.pop_front().and_then(|task| self.tokens.remove(&task))
        {
            self.floor = self.floor.max(token);
        }
    }

    /// Returns whether this exact attempt is the last one of its task that finished.
    pub(super) fn is(&self, dispatch: &Dispatch) -> bool {
        self.tokens.get(&dispatch.task) == Some(&dispatch.token)
    }

    /// Returns whether an attempt is newer than every attempt of its task that finished here.
    pub(super) fn admits(&self, dispatch: &Dispatch) -> bool {
        dispatch.token > *self.tokens.get(&dispatch.task).unwrap_or(&self.floor)
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{Attempt, Epoch, RunId, WorkerId};
    use uuid::Uuid;

    use super::*;

    fn dispatch(task: usize, token: u64) -> Dispatch {
        Dispatch {
            task: TaskId::new(RunId(Uuid::nil()), task),
            attempt: Attempt(1),
            token: FencingToken(token),
            worker: WorkerId(1),
            epoch: Epoch(1),
        }
    }

    #[test]
    fn admits_only_newer_attempts_of_a_task() {
        let mut ended = Ended::default();
        ended.insert(&dispatch(1, 10));
        assert!(ended.is(&dispatch(1, 10)));
        assert!(!ended.admits(&dispatch(1, 10)));
        assert!(!ended.admits(&dispatch(1, 9)));
        assert!(ended.admits(&dispatch(1, 11)));
        assert!(ended.admits(&dispatch(2, 5)), "another task may be older");
    }

    #[test]
    fn rejects_tokens_up_to_the_highest_evicted() {
        let mut ended = Ended::default();
        for task in 0..=ENDED_MAX {
            ended.insert(&dispatch(task, 100 + task as u64));
        }
        assert_eq!(ended.tokens.len(), ENDED_MAX);
        assert!(!ended.admits(&dispatch(0, 100)));
        assert!(!ended.admits(&dispatch(ENDED_MAX + 7, 99)));
        assert!(ended.admits(&dispatch(ENDED_MAX + 7, 101)));
    }
}
