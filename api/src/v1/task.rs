//! Tasks of a run and their attempts.

use std::fmt;
use std::str::FromStr;

use quorate_model::workflow::TaskDefinition;
use quorate_model::{ArchivedRun, Attempt, LogIndex, RunId, State, Task, TaskId, TaskStatus};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::{AttemptView, TaskState, TaskView};
use serde::Deserialize;

use super::run;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Paging, Path, RequestContext};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(Path(id): Path<RunId>, context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&["asking", "state"])?;
    let asking = query.flag("asking")?;
    let states: Vec<TaskState> = query.each("state")?;
    let position =
        position.and_then(|position| Some(u32::from_be_bytes(position.try_into().ok()?)));
    let from = position.map_or(0, |position| position as usize);
    let (index, run) =
        context.read(query, Topic::Run(id), || run::find_indexed(&context.app, id)).await?;
    let tasks = &run.run.tasks;
    let is_asked_for = |position: &usize| {
        let task = &tasks[*position];
        let state = TaskState::from(&task.status);
        (!asking || awaits_decision(task)) && (states.is_empty() || states.contains(&state))
    };
    let mut rest = (from..tasks.len()).filter(is_asked_for);
    let shown = rest.by_ref().take(limit);
    let items: Vec<TaskView> = shown.filter_map(|at| TaskView::of(&run, at)).collect();
    let end = rest.next().and_then(|next| u32::try_from(next).ok()).map(u32::to_be_bytes);
    let within = |state: &State| items.into_iter().map(|task| task.within(state, id)).collect();
    let items = context.app.with_state(within);
    let total = query.total(|| (0..tasks.len()).filter(is_asked_for).count())?;
    let page = query.page::<TaskView>(items, end.as_ref().map(|end| &end[..]));
    Ok(found(index, &Page { total, ..page }))
}

/// Whether a task is waiting for approval or a manual decision.
pub(super) fn awaits_decision(task: &Task) -> bool {
    matches!(task.status, TaskStatus::Asking { .. } | TaskStatus::Held)
}

pub(super) async fn get(
    Path((id, task)): Path<(RunId, String)>,
    context: RequestContext,
) -> ApiResult {
    let query = context.query(&READ_PARAMETERS)?;
    let topic = topic(&context.app, id, &task);
    let fetch = || find_indexed(&context.app, id, &task);
    let (index, (run, position)) = context.read(query, topic, fetch).await?;
    let view = TaskView::of(&run, position).ok_or_else(|| no_such_task(id, &task))?;
    Ok(found(index, &context.app.with_state(|state| view.within(state, id))))
}

pub(super) async fn attempt(
    Path((id, task, which)): Path<(RunId, String, AttemptSelector)>,
    context: RequestContext,
) -> ApiResult {
    let query = context.query(&READ_PARAMETERS)?;
    let topic = topic(&context.app, id, &task);
    let fetch = || find_indexed(&context.app, id, &task);
    let (index, (run, position)) = context.read(query, topic, fetch).await?;
    let tried = &run.run.tasks[position];
    let attempt = which.of(tried);
    let view = AttemptView::all(tried).into_iter().find(|view| Some(view.attempt) == attempt);
    let view = view.ok_or_else(|| no_such_attempt(&task, which))?;
    Ok(found(index, &view))
}

/// An attempt number, or `latest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum AttemptSelector {
    Number(u32),
    Latest,
}

impl AttemptSelector {
    fn of(self, task: &Task) -> Option<u32> {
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
pub(super) fn find_attempt(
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
pub(super) fn look_up(
    app: &AppState,
    run: RunId,
    task: &str,
) -> Result<(TaskId, TaskDefinition), ApiError> {
    let (_, (found, position)) = find_indexed(app, run, task)?;
    Ok((TaskId::new(found.id, position), found.definition.tasks[position].clone()))
}

/// Finds a task by ID, or an item of a `for_each` task such as `load[3]`. For an item, returns the
/// child run that executes it. The position indexes the tasks of the returned run.
fn find_indexed(
    app: &AppState,
    run: RunId,
    task: &str,
) -> Result<(LogIndex, (ArchivedRun, usize)), ApiError> {
    let (index, found) = run::find_indexed(app, run)?;
    if let Some(position) = position(&found, task) {
        return Ok((index, (found, position)));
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

/// Returns the topic to watch for a task: the run that executes it, as far as this node knows.
fn topic(app: &AppState, run: RunId, task: &str) -> Topic {
    Topic::Run(find_indexed(app, run, task).map_or(run, |(_, (found, _))| found.id))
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

fn no_such_task(run: RunId, task: &str) -> ApiError {
    ApiError::new(Code::NoSuchTask, format!("run {run} has no task {task}")).of_run(run)
}

fn no_such_attempt(task: &str, which: AttemptSelector) -> ApiError {
    let detail = match which {
        AttemptSelector::Latest => format!("task {task} has not started yet"),
        AttemptSelector::Number(number) => format!("attempt {number} of task {task} not found"),
    };
    ApiError::new(Code::NoSuchAttempt, detail)
}
