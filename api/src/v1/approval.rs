//! Approving and rejecting approval tasks.

use quorate_expression::Context;
use quorate_model::command::DecideTask;
use quorate_model::workflow::{Action, Approval, Definition};
use quorate_model::{Command, Json, ManualAction, RunId};
use quorate_wire::error::Code;
use quorate_wire::request::{ApprovalInputs, ApprovalResponse};
use quorate_wire::view::Accepted;
use serde_json::{Map, Value};

use crate::planning::approver::check_approver;
use crate::planning::issue::refused;
use crate::planning::params::read;
use crate::planning::safeguard::Safeguard;
use crate::resource::{run, task};
use crate::server::error::ApiError;
use crate::server::request::{Path, WriteRequest};
use crate::server::response::ApiResult;

type TaskPath = Path<(RunId, String)>;

pub(super) async fn approve(place: TaskPath, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (reply, ApprovalInputs { inputs }) = write.fields()?;
    answer(place, &write, reply, Some(inputs)).await
}

pub(super) async fn reject(place: TaskPath, write: WriteRequest) -> ApiResult {
    answer(place, &write, write.read()?, None).await
}

async fn answer(
    Path((id, name)): TaskPath,
    write: &WriteRequest,
    ApprovalResponse { by, comment }: ApprovalResponse,
    inputs: Option<Map<String, Value>>,
) -> ApiResult {
    let app = &write.context.app;
    // The task name is resolved locally, so this node must be up to date.
    app.backend.catch_up().await?;
    let verdict = if inputs.is_some() { ManualAction::Succeeded } else { ManualAction::Failed };
    let command = task::look_up(app, id, &name).and_then(|(task, spec)| {
        let Action::Approval(approval) = spec.action else {
            let detail = format!("task {name} of run {id} is not an approval task");
            return Err(ApiError::new(Code::Conflict, detail).of_run(id));
        };
        check_approver(&approval, &write.context.caller, &run::find(app, id)?.run.workflow)?;
        // The author trusts the approvers that the file names, but not every operator.
        if approval.approvers.is_empty() && inputs.as_ref().is_some_and(|all| !all.is_empty()) {
            Safeguard::of(&write.context).check_outputs(task)?;
        }
        let outputs = inputs.map(|inputs| form(approval, inputs)).transpose()?;
        Ok(Command::DecideTask(DecideTask { task, verdict, only_held: true, outputs, by, comment }))
    });
    let committed = write.commit(command).await;
    let done = committed.map_err(|failure| run::explain_not_found(app, id, failure))?;
    Ok(done.on(axum::Json(Accepted { id })))
}

/// Validates the inputs, converts them to their types and applies the defaults.
fn form(approval: Approval, given: Map<String, Value>) -> Result<Json, ApiError> {
    let form = Definition { params: approval.inputs, ..Definition::default() };
    let given = read(&form, given);
    let filled =
        given.and_then(|given| quorate_spec::resolve_params(&form, &given, Context::default()));
    filled.map_err(|mut found| {
        quorate_spec::suggest_inputs(&form, &mut found);
        refused(found)
    })
}
