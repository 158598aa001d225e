//! Pausing and resuming runs and workflows.

use axum::Json;
use quorate_model::command::{PauseRun, PauseWorkflow, ResumeRun, ResumeWorkflow};
use quorate_model::{Command, Name, RunId};
use quorate_wire::request::{Attribution, Empty};
use quorate_wire::view::{Accepted, WorkflowAccepted};

use crate::planning::conversion;
use crate::resource::run::explain_not_found;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

pub(super) async fn run(Path(run): Path<RunId>, write: WriteRequest) -> ApiResult {
    let Attribution { by, reason } = write.read()?;
    change_run(&write, run, Command::PauseRun(PauseRun { run, by, reason })).await
}

pub(super) async fn resume_run(Path(run): Path<RunId>, write: WriteRequest) -> ApiResult {
    let Attribution { by, reason } = write.read()?;
    conversion::check_run(&write.context, run)?;
    change_run(&write, run, Command::ResumeRun(ResumeRun { run, by, reason })).await
}

async fn change_run(write: &WriteRequest, run: RunId, command: Command) -> ApiResult {
    let committed = write.commit(Ok(command)).await;
    let done = committed.map_err(|failure| explain_not_found(&write.context.app, run, failure))?;
    Ok(done.on(Json(Accepted { id: run })))
}

pub(super) async fn workflow(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let Attribution { by, reason } = write.read()?;
    let command = PauseWorkflow { workflow: name.clone(), by, reason };
    let done = write.commit(Ok(Command::PauseWorkflow(command))).await?;
    Ok(done.on(Json(WorkflowAccepted { name })))
}

pub(super) async fn resume_workflow(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    let Empty {} = write.read()?;
    conversion::check_workflow(&write.context, &name)?;
    let command = ResumeWorkflow { workflow: name.clone() };
    let done = write.commit(Ok(Command::ResumeWorkflow(command))).await?;
    Ok(done.on(Json(WorkflowAccepted { name })))
}
