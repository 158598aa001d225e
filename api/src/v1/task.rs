//! Tasks of a run and their attempts.

use quorate_model::{RunId, State};
use quorate_wire::page::Page;
use quorate_wire::view::{AttemptView, CallView, TaskState, TaskView};

use crate::resource::run;
use crate::resource::task::{
    AttemptSelector, awaits_decision, find_indexed, no_such_attempt, no_such_task,
};
use crate::server::context::AppState;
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

pub(super) async fn calls(
    Path((id, task)): Path<(RunId, String)>,
    context: RequestContext,
) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let from = position.and_then(|position| Some(u32::from_be_bytes(position.try_into().ok()?)));
    let topic = topic(&context.app, id, &task);
    let fetch = || find_indexed(&context.app, id, &task);
    let (index, (run, position)) = context.read(query, topic, fetch).await?;
    let flow = &run.run.tasks[position];
    let views = |from: u32| {
        let positions = (from..).zip(from as usize..flow.calls().len());
        positions.filter_map(|(number, at)| Some((number, CallView::of(flow, at)?)))
    };
    let mut rest = views(from.unwrap_or(0));
    let items: Vec<CallView> = rest.by_ref().take(limit).map(|(_, view)| view).collect();
    let end = rest.next().map(|(number, _)| number.to_be_bytes());
    let total = query.total(|| views(0).count())?;
    let page = query.page::<CallView>(items, end.as_ref().map(|end| &end[..]));
    Ok(found(index, &Page { total, ..page }))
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

/// Returns the topic to watch for a task: the run that executes it, as far as this node knows.
fn topic(app: &AppState, run: RunId, task: &str) -> Topic {
    Topic::Run(find_indexed(app, run, task).map_or(run, |(_, (found, _))| found.id))
}
