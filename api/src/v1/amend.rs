//! Updating runs and workflows, and deleting runs.

use axum::Json;
use axum::http::{StatusCode, header};
use quorate_model::command::{AmendRun, PauseWorkflow, ResumeWorkflow};
use quorate_model::{Amendment, ArchivedRun, Command, Name, RunId};
use quorate_wire::request::{Attribution, UpdateRunRequest, UpdateWorkflowRequest};
use quorate_wire::view::{Accepted, WorkflowAccepted};

use crate::planning::deletion::plan_delete;
use crate::resource::precondition::Precondition;
use crate::resource::run::{check_labels, check_priority, explain_not_found, find};
use crate::server::error::{ApiError, bad_header};
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

/// Validates the change against the run.
fn plan_update(body: UpdateRunRequest, found: &ArchivedRun) -> Result<AmendRun, ApiError> {
    let UpdateRunRequest { note, labels, priority, by } = body;
    let mut all = found.run.labels.clone();
    for (name, value) in &labels {
        match value {
            Some(value) => drop(all.insert(name.clone(), value.clone())),
            None => drop(all.remove(name)),
        }
    }
    check_labels(&all)?;
    check_priority(priority)?;
    let amendment = Amendment { note, labels, priority, by };
    Ok(AmendRun { run: found.id, workflow: found.run.workflow.clone(), amendment })
}

pub(super) async fn run(Path(run): Path<RunId>, write: WriteRequest) -> ApiResult {
    let change: UpdateRunRequest = write.read()?;
    write.context.app.backend.catch_up().await?;
    let amend = find(&write.context.app, run).and_then(|found| plan_update(change, &found));
    let committed = write.commit(amend.map(Command::AmendRun)).await;
    let done = committed.map_err(|failure| explain_not_found(&write.context.app, run, failure))?;
    Ok(done.on(Json(Accepted { id: run })))
}

pub(super) async fn delete_run(Path(run): Path<RunId>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    write.context.app.backend.catch_up().await?;
    let found = find(&write.context.app, run);
    let delete = found.map(|found| plan_delete(&write.context.app, &found));
    let done = write.commit(delete).await?;
    Ok(done.on(StatusCode::NO_CONTENT))
}

pub(super) async fn workflow(Path(name): Path<Name>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    if Precondition::of(&write.context)? != Precondition::None {
        return Err(bad_header(
            &header::IF_MATCH,
            "not supported here, because pausing does not depend on a version",
        ));
    }
    let (UpdateWorkflowRequest { paused }, Attribution { by, reason }) = write.fields()?;
    let workflow = name.clone();
    let command = if paused {
        Command::PauseWorkflow(PauseWorkflow { workflow, by, reason })
    } else {
        Command::ResumeWorkflow(ResumeWorkflow { workflow })
    };
    let done = write.commit(Ok(command)).await?;
    Ok(done.on(Json(WorkflowAccepted { name })))
}
