//! The logs of a run, with those of its loops and sub-workflows.

use askama::Template;
use futures_util::future::join_all;
use quorate_model::RunId;
use quorate_wire::view::{RunState, RunView, TaskView};

use super::cause;
use super::later::LaterRun;
use super::log::Part;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::Action;
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::request::Path;

/// Maximum logs per page, and lines per log.
const LOGS_MAX: usize = 40;
const LOG_LINES: usize = 50;

/// A task that has started.
struct Started {
    run: RunId,
    task: TaskView,
    /// With those of the outer tasks.
    title: String,
}

#[derive(Template)]
#[template(path = "logs.html")]
struct LogsPage<'a> {
    context: &'a PageContext,
    run: &'a RunView,
    later: Option<LaterRun>,
    /// Each task, with the tail of its log or the error from reading it.
    logs: Vec<(&'a Started, Result<Part, PageError>)>,
    /// Position of the first task on the next page.
    next: Option<usize>,
}

/// `GET /runs/{run}/logs`: the log tail of each task, in start order.
pub(crate) async fn page(Path(id): Path<RunId>, context: PageContext) -> PageResult {
    let run: RunView = context.get(&format!("/v1/runs/{id}"), &[]).await?;
    let from: usize = context.param("from").parse().unwrap_or(0);
    let end = from.saturating_add(LOGS_MAX);
    let (mut open, mut all) = (started(&context, id, "").await?, Vec::new());
    while all.len() <= end
        && let Some(next) = open.pop()
    {
        if let Some(child) = next.task.runs.last() {
            match started(&context, child.run, &format!("{} / ", next.title)).await {
                // The user may not read it, or it has expired.
                Err(PageError(problem)) if [403, 404].contains(&problem.status) => {}
                inner => open.extend(inner?),
            }
        }
        all.extend((!next.task.attempts.is_empty()).then_some(next));
    }
    let shown = all.iter().skip(from).take(LOGS_MAX);
    let logs = join_all(shown.map(async |it| (it, end_of_log(&context, it).await))).await;
    let (later, next) = (LaterRun::of(&context, &run).await, (all.len() > end).then_some(end));
    render(&LogsPage { context: &context, run: &run, later, logs, next })
}

/// Returns the tasks of a run that have a log or a child run, from the last to the first.
async fn started(
    context: &PageContext,
    run: RunId,
    outer: &str,
) -> Result<Vec<Started>, PageError> {
    let mut tasks: Vec<TaskView> = context.get_all(&format!("/v1/runs/{run}/tasks")).await?;
    tasks.retain(|task| !task.attempts.is_empty() || !task.runs.is_empty());
    tasks.sort_by_key(|task| (task.started_at, task.position));
    let named =
        |task| Started { run, title: format!("{outer}{}", cause::title(&task, None)), task };
    Ok(tasks.into_iter().rev().map(named).collect())
}

async fn end_of_log(context: &PageContext, of: &Started) -> Result<Part, PageError> {
    let number = of.task.attempts.last().map_or(1, |attempt| attempt.attempt);
    let path = format!("/runs/{}/tasks/{}", of.run, of.task.id);
    let mut log =
        Part::end(context, &format!("/v1{path}/attempts/{number}/log"), LOG_LINES).await?;
    log.link(&path, number);
    Ok(log)
}
