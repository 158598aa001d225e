//! Remembers ended attempts so that none starts twice.

use std::collections::{BTreeSet, VecDeque};

use quorate_model::{Dispatch, FencingToken};

use super::{Id, id};

/// Maximum number of attempts remembered. This takes a few megabytes, and is more than a deposed
/// leader could start here before it notices.
const ENDED_MAX: usize = 65_536;

/// The attempts that ended here. The oldest entries are evicted, and any token up to the highest
/// evicted one is rejected.
#[derive(Clone, Debug, Default)]
pub(super) struct Ended {
    all: BTreeSet<Id>,
    order: VecDeque<Id>,
    /// The highest evicted token.
    floor: FencingToken,
}

impl Ended {
    pub(super) fn insert(&mut self, dispatch: &Dispatch) {
        if self.all.insert(id(dispatch)) {
            self.order.push_back(id(dispatch));
        }
        if self.order.len() > ENDED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.all.remove(&oldest);
            self.floor = self.floor.max(oldest.1);
        }
    }

    pub(super) fn has(&self, dispatch: &Dispatch) -> bool {
        self.all.contains(&id(dispatch))
    }

    /// Returns whether an attempt is newer than every attempt of its task that ended here.
    pub(super) fn admits(&self, dispatch: &Dispatch) -> bool {
        let mut same_or_newer =
            self.all.range(id(dispatch)..=(dispatch.task, FencingToken(u64::MAX)));
        dispatch.token > self.floor && same_or_newer.next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{Attempt, Epoch, RunId, TaskId, WorkerId};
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
        assert!(ended.has(&dispatch(1, 10)));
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
        assert_eq!(ended.all.len(), ENDED_MAX);
        assert!(!ended.admits(&dispatch(0, 100)));
        assert!(!ended.admits(&dispatch(ENDED_MAX + 7, 99)));
        assert!(ended.admits(&dispatch(ENDED_MAX + 7, 101)));
    }
}
