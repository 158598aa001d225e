//! Looks up the tasks of a run and their attempts.

use std::fmt;
use std::str::FromStr;

use quorate_model::workflow::TaskDefinition;
use quorate_model::{ArchivedRun, Attempt, LogIndex, RunId, Task, TaskId, TaskStatus};
use quorate_wire::error::Code;
use serde::Deserialize;

use super::run;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// Whether a task is waiting for approval or a manual decision.
pub(crate) fn awaits_decision(task: &Task) -> bool {
    matches!(task.status, TaskStatus::Asking { .. } | TaskStatus::Held)
}

/// An attempt number, or `latest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum AttemptSelector {
    Number(u32),
    Latest,
}

impl AttemptSelector {
    pub(crate) fn of(self, task: &Task) -> Option<u32> {
        let started = task.attempts_begun.0;
        let number = match self {
            Self::Number(number) => number,
            Self::Latest => started,
        };
        (1..=started).contains(&number).then_some(number)
    }
}

impl FromStr for AttemptSelector {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "latest" {
            return Ok(Self::Latest);
        }
        let number =
            text.parse().map_err(|_| format!("invalid attempt {text:?}; use a number or latest"));
        number.map(Self::Number)
    }
}

impl TryFrom<String> for AttemptSelector {
    type Error = String;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for AttemptSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Latest => f.write_str("latest"),
        }
    }
}

/// Resolves an attempt that has started.
pub(crate) fn find_attempt(
    app: &AppState,
    run: RunId,
    task: &str,
    which: AttemptSelector,
) -> Result<(TaskId, Attempt), ApiError> {
    let (_, (found, position)) = find_indexed(app, run, task)?;
    let attempt = which.of(&found.run.tasks[position]);
    let attempt = attempt.ok_or_else(|| match found.run.tasks[position].reused_from() {
        Some(origin) => {
            let detail = format!(
                "task {task} was reused from run {}; see that run for its attempts",
                origin.run
            );
            ApiError::new(Code::NoSuchAttempt, detail).of_run(origin.run)
        }
        None => no_such_attempt(task, which),
    })?;
    Ok((TaskId::new(found.id, position), Attempt(attempt)))
}

/// Returns a task's ID and definition, or a not-found error.
pub(crate) fn look_up(
    app: &AppState,
    run: RunId,
    task: &str,
) -> Result<(TaskId, TaskDefinition), ApiError> {
    let (_, (found, position)) = find_indexed(app, run, task)?;
    Ok((TaskId::new(found.id, position), found.definition.tasks[position].clone()))
}

/// Finds a task by ID, or an item of a `for_each` task such as `load[3]`, or a step of a
/// flow. For those, returns the child run that executes it. The position indexes the tasks of the returned run.
pub(crate) fn find_indexed(
    app: &AppState,
    run: RunId,
    task: &str,
) -> Result<(LogIndex, (ArchivedRun, usize)), ApiError> {
    let (index, found) = run::find_indexed(app, run)?;
    if let Some(position) = position(&found, task) {
        return Ok((index, (found, position)));
    }
    if let Some(child) = step(&found, task)? {
        let (index, found) = run::find_indexed(app, child)?;
        return Ok((index, (found, 0)));
    }
    let item = item(task).and_then(|(task, at)| {
        let around = found.run.tasks.get(position(&found, task)?)?;
        Some((around.children.last()?.run, at))
    });
    let (child, at) = item.ok_or_else(|| no_such_task(run, task))?;
    let (index, found) = run::find_indexed(app, child)?;
    if found.run.items().is_none() || at >= found.run.tasks.len() {
        return Err(no_such_task(run, task));
    }
    Ok((index, (found, at)))
}

/// Returns the child run of a flow's unfinished step with this ID, or else of the last such step.
fn step(found: &ArchivedRun, id: &str) -> Result<Option<RunId>, ApiError> {
    let calls = found.run.tasks.iter().flat_map(|task| task.calls());
    let steps = calls.filter(|call| call.spec.function == id && call.step.is_some());
    let (open, ended): (Vec<_>, Vec<_>) = steps.partition(|call| call.end.is_none());
    if open.len() > 1 {
        let detail =
            format!("{} unfinished steps have the id {id}; name the run of one", open.len());
        return Err(ApiError::new(Code::Conflict, detail).of_run(found.id));
    }
    Ok(open.last().or_else(|| ended.last()).and_then(|call| *call.step))
}

fn position(found: &ArchivedRun, task: &str) -> Option<usize> {
    found.definition.position(task).filter(|&position| position < found.run.tasks.len())
}

/// Parses a task and item number from `load[3]`, or from `load.3`, its name in the child run.
fn item(text: &str) -> Option<(&str, usize)> {
    let (task, number) = match text.strip_suffix(']') {
        Some(text) => text.rsplit_once('[')?,
        None => text.rsplit_once('.')?,
    };
    Some((task, number.parse().ok()?))
}

pub(crate) fn no_such_task(run: RunId, task: &str) -> ApiError {
    ApiError::new(Code::NoSuchTask, format!("run {run} has no task {task}")).of_run(run)
}

pub(crate) fn no_such_attempt(task: &str, which: AttemptSelector) -> ApiError {
    let detail = match which {
        AttemptSelector::Latest => format!("task {task} has not started yet"),
        AttemptSelector::Number(number) => format!("attempt {number} of task {task} not found"),
    };
    ApiError::new(Code::NoSuchAttempt, detail)
}
