//! The cursors of a workflow's tasks.

use axum::Json;
use quorate_model::command::ResetCursor;
use quorate_model::{Command, Name, OUTPUT_BYTES_MAX};
use quorate_wire::page::Page;
use quorate_wire::request::ResetCursorRequest;
use quorate_wire::view::{CursorView, WorkflowAccepted};

use crate::server::body::invalid;
use crate::server::error::no_such_workflow;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::{ApiResult, found};

pub(super) async fn list(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    context.refresh(context.query(&["stale"])?).await?;
    let (index, all) = context.app.with_state(|it| (it.applied(), CursorView::all(it, &name)));
    Ok(found(index, &Page::whole(all.ok_or_else(|| no_such_workflow(&name))?)))
}

pub(super) async fn reset(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let ResetCursorRequest { task, value } = write.read()?;
    let task = task.parse().map_err(|_| invalid("task", "must be the id of a task"))?;
    let value = quorate_model::Json::new(&value);
    if value.as_str().len() > OUTPUT_BYTES_MAX {
        return Err(invalid("value", format!("must have at most {OUTPUT_BYTES_MAX} bytes")));
    }
    let command = ResetCursor { workflow: name.clone(), task, value };
    let done = write.commit(Ok(Command::ResetCursor(command))).await?;
    Ok(done.on(Json(WorkflowAccepted { name })))
}
