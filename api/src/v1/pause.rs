//! Pausing and resuming runs and workflows.

use axum::Json;
use quorate_model::command::{PauseRun, PauseWorkflow, ResumeRun, ResumeWorkflow};
use quorate_model::{Command, Name, RunId};
use quorate_wire::request::{Nothing, Words};
use quorate_wire::view::{Accepted, WorkflowAccepted};

use super::run::of_finished;
use crate::server::request::{At, Write};
use crate::server::response::Answered;

/// `POST /v1/runs/{run}/pause`: pause a run. Running tasks finish, and no new tasks start.
pub(super) async fn run(At(run): At<RunId>, write: Write) -> Answered {
    let Words { by, reason } = write.read()?;
    change_run(&write, run, Command::PauseRun(PauseRun { run, by, reason })).await
}

/// `POST /v1/runs/{run}/resume`: resume a run.
pub(super) async fn resume_run(At(run): At<RunId>, write: Write) -> Answered {
    let Words { by, reason } = write.read()?;
    change_run(&write, run, Command::ResumeRun(ResumeRun { run, by, reason })).await
}

async fn change_run(write: &Write, run: RunId, command: Command) -> Answered {
    let committed = write.commit(Ok(command)).await;
    let done = committed.map_err(|failure| of_finished(&write.call.edge, run, failure))?;
    Ok(done.on(Json(Accepted { id: run })))
}

/// `POST /v1/workflows/{name}/pause`: pause a workflow. Its current and future runs start no new
/// tasks.
pub(super) async fn workflow(At(name): At<Name>, write: Write) -> Answered {
    let Words { by, reason } = write.read()?;
    let command = PauseWorkflow { workflow: name.clone(), by, reason };
    let done = write.commit(Ok(Command::PauseWorkflow(command))).await?;
    Ok(done.on(Json(WorkflowAccepted { name })))
}

/// `POST /v1/workflows/{name}/resume`: resume a workflow.
pub(super) async fn resume_workflow(At(name): At<Name>, write: Write) -> Answered {
    let Nothing {} = write.read()?;
    let command = ResumeWorkflow { workflow: name.clone() };
    let done = write.commit(Ok(Command::ResumeWorkflow(command))).await?;
    Ok(done.on(Json(WorkflowAccepted { name })))
}
