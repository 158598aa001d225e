//! Workers.

use std::ops::Bound;

use axum::http::StatusCode;
use quorate_model::command::{ForgetWorker, SetEligibility};
use quorate_model::{Command, State, WorkerId};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::request::{Actor, Attribution};
use quorate_wire::view::{NamespaceFiles, WorkerAccepted, WorkerView};

use crate::server::caller::Caller;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::middleware::forward;
use crate::server::request::{Paging, Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(context: RequestContext) -> ApiResult {
    let Paging { query, limit, position } = context.paging(&[])?;
    let after = position.and_then(|position| Some(u64::from_be_bytes(position.try_into().ok()?)));
    let after = after.map_or(Bound::Unbounded, |id| Bound::Excluded(WorkerId(id)));
    let index = context.refresh_list(query, Topic::Workers).await?;
    let mut page = context.app.with_state(|state| {
        let rest = state.workers().range((after, Bound::Unbounded));
        let mut rest = rest.filter(|(_, worker)| !worker.has_departed());
        let items = rest.by_ref().take(limit).map(|(&id, worker)| WorkerView::brief(id, worker));
        let items: Vec<_> = items.map(|view| view.with_reservation(state)).collect();
        let last = items.last().filter(|_| rest.next().is_some());
        let end = last.map(|last| last.id.0.to_be_bytes());
        let total =
            query.total(|| state.workers().values().filter(|it| !it.has_departed()).count())?;
        let page = query.page(items, end.as_ref().map(|end| &end[..]));
        Ok::<_, ApiError>(Page { total, ..page })
    })?;
    forward::add_liveness(&context.app, &context.headers, &mut page.items).await;
    page.items.iter_mut().for_each(|view| hide_other_namespaces(&context.caller, view));
    Ok(found(index, &page))
}

pub(super) async fn forget(Path(id): Path<u64>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let command = Command::ForgetWorker(ForgetWorker { worker: WorkerId(id) });
    let done = write.commit(Ok(command)).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn get(Path(id): Path<u64>, context: RequestContext) -> ApiResult {
    let query = context.query(&READ_PARAMETERS)?;
    let id = WorkerId(id);
    // The view also changes with the worker's tasks, not only with the worker itself.
    let changed = || context.app.feed.changed(Topic::Workers);
    let fetch =
        || context.app.with_state(|state| Ok((changed(), view(state, &context.caller, id)?)));
    let (index, mut view) = context.read(query, Topic::Workers, fetch).await?;
    forward::add_liveness(&context.app, &context.headers, std::slice::from_mut(&mut view)).await;
    hide_other_namespaces(&context.caller, &mut view);
    Ok(found(index, &view))
}

pub(super) async fn drain(worker: Path<u64>, write: WriteRequest) -> ApiResult {
    let attribution = write.read()?;
    set_eligibility(worker, &write, false, attribution).await
}

pub(super) async fn eligible(worker: Path<u64>, write: WriteRequest) -> ApiResult {
    let Actor { by } = write.read()?;
    set_eligibility(worker, &write, true, Attribution { by, ..Attribution::default() }).await
}

async fn set_eligibility(
    Path(id): Path<u64>,
    write: &WriteRequest,
    is_eligible: bool,
    Attribution { by, reason }: Attribution,
) -> ApiResult {
    let worker = WorkerId(id);
    let command = SetEligibility { worker, is_eligible, reason, by };
    let done = write.commit(Ok(Command::SetEligibility(command))).await?;
    Ok(done.on(axum::Json(WorkerAccepted { id: worker })))
}

fn hide_other_namespaces(caller: &Caller, view: &mut WorkerView) {
    if let Some(machine) = &mut view.machine {
        machine.namespaces.retain(|files| caller.role_in(files.namespace.as_str()).is_some());
        let is_limited =
            |files: &&mut NamespaceFiles| caller.is_read_limited_in(files.namespace.as_str());
        machine
            .namespaces
            .iter_mut()
            .filter(is_limited)
            .for_each(|files| files.largest_task = None);
    }
}

fn view(state: &State, caller: &Caller, id: WorkerId) -> Result<WorkerView, ApiError> {
    let worker = state.workers().get(&id);
    let worker = worker
        .ok_or_else(|| ApiError::new(Code::NoSuchWorker, format!("worker {id} not found")))?;
    let mut view = WorkerView::full(id, worker).with_reservation(state);
    view.runs.retain(|&run| caller.may_read_run(state, run));
    Ok(view)
}
