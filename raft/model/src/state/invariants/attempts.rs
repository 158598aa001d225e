//! The invariants of a task's attempts.

use super::ensure;
use crate::types::child::Child;
use crate::types::id::{Attempt, TaskId};
use crate::types::task::{AttemptRecord, ManualAction, Outcome, Task, TaskEnd, TaskStatus};
use crate::types::workflow::{Action, TaskDefinition};

/// Whether the result of the last attempt is unknown.
pub(super) fn has_unknown_result(task: &Task) -> bool {
    // An attempt with an unknown commit can also have an exit code. Records before format 4 lack
    // `is_in_doubt`, so this accepts every attempt that has a job.
    let last = task.attempts.last();
    last.is_some_and(|it| {
        matches!(it.outcome, Outcome::Lost | Outcome::Stopped)
            || it.job.is_some()
            || task.journal.is_some()
    })
}

/// A task has one attempt at a time, with increasing fencing tokens, and succeeds at most once.
pub(super) fn check_attempts(id: TaskId, task: &Task, spec: &TaskDefinition) -> Result<(), String> {
    let succeeded = task.status == TaskStatus::Ended(TaskEnd::Succeeded);
    ensure(succeeded || task.outputs.is_none(), || format!("{id} has outputs but no success"))?;
    let is_success = |past: &AttemptRecord| matches!(past.outcome, Outcome::Succeeded { .. });
    let successes = task.attempts.iter().filter(|past| is_success(past)).count();
    let works = matches!(spec.action, Action::Work { .. }) && !spec.is_nested();
    let declared =
        task.decision.as_ref().is_some_and(|made| made.verdict == ManualAction::Succeeded);
    // A running attempt may succeed on its own after an operator marks the task as succeeded.
    let least = usize::from(succeeded && works && !declared && task.origin.is_none());
    let is_ending = task.journal.as_ref().is_some_and(|it| it.ending.is_some());
    ensure((least..=usize::from(succeeded || is_ending)).contains(&successes), || {
        format!("{id} succeeded {successes} times")
    })?;
    let kept = task.attempts.len() + usize::from(task.running_attempt().is_some());
    let begun = task.attempts_begun.0 as usize;
    ensure(kept <= begun, || format!("{id} has {kept} attempts on record of {begun}"))?;
    let tried = task.attempts.iter().map(|past| (past.attempt, past.token));
    let tried: Vec<_> =
        tried.chain(task.running_attempt().map(|now| (now.attempt, now.token))).collect();
    let is_increasing = tried.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1);
    ensure(is_increasing, || {
        format!("the attempt numbers or fencing tokens of {id} do not increase")
    })?;
    let is_child = |(child, at): (&Child, u32)| child.attempt == Attempt(at);
    ensure(task.children.iter().zip(1..).all(is_child), || format!("{id} has an extra child run"))?;
    let latest = tried.last().is_none_or(|&(attempt, _)| attempt == task.attempts_begun);
    ensure(latest, || format!("{id} started an attempt that is not recorded"))
}
