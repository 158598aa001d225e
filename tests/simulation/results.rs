//! Checks that finished work is repeated only when that cannot be avoided.
//!
//! A repeat is unavoidable if a dying keeper or a power cut took the only record of the success, or
//! if the next attempt was assigned before the worker returned. In the second case the repeat must be
//! recorded.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use quorate_model::{Dispatch, Outcome, State};

/// The attempts whose process exited with 0 by itself. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Successes(Rc<RefCell<BTreeSet<Dispatch>>>);

impl Successes {
    pub(crate) fn add(&self, dispatch: Dispatch) {
        self.0.borrow_mut().insert(dispatch);
    }

    /// Excuses a success whose only record a fault may have destroyed.
    pub(crate) fn excuse(&self, dispatch: &Dispatch) {
        self.0.borrow_mut().remove(dispatch);
    }

    /// Checks every success against a committed state.
    pub(crate) fn check(&self, state: &State) -> Result<(), String> {
        let all = self.0.borrow();
        let found = all.iter().find_map(|success| Some((success, violation(state, success)?)));
        found.map_or(Ok(()), |(success, what)| {
            Err(format!("avoidable repeat: {success} succeeded, but {what}"))
        })
    }
}

fn violation(state: &State, success: &Dispatch) -> Option<&'static str> {
    let task = state.task(success.task).ok()?;
    let record = task.attempts.iter().find(|record| record.token == success.token)?;
    if matches!(record.outcome, Outcome::Succeeded { .. }) {
        return None;
    }
    if record.outcome != Outcome::Lost {
        return Some("its worker reported another outcome");
    }
    let Some(late) = record.late_result.as_ref() else {
        let worker = state.workers().get(&success.worker)?;
        let has_returned = worker.registered.index >= record.ended.index;
        return has_returned.then_some("its worker has returned and the result is discarded");
    };
    let tokens = task.attempts.iter().map(|record| record.token);
    let mut tokens = tokens.chain(task.running_attempt().map(|running| running.token));
    if tokens.find(|&token| token > success.token)?.0 > late.mark.index.0 {
        return Some("the task was assigned again after the result was known");
    }
    (!task.has_repeated(record)).then_some("the task is not shown as having run twice")
}
