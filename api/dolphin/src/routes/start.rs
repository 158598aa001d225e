//! Starts an instance.

use axum::response::Response;
use quorate_wire::time::{Time, now};
use quorate_wire::view::{RunView, Started};
use serde_json::{Value, json};

use super::{backfill, start_params};
use crate::call::{Answer, Call, merged, success};
use crate::failure::{Result, Status};
use crate::project::Project;
use crate::workflow::Workflow;
use crate::{instance, run_settings};

pub(super) async fn start(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = project.workflow(call.required_number("processDefinitionCode")?)?;
    listed.check_online()?;
    let version = call.number("version")?.unwrap_or(listed.summary.version);
    let workflow = Workflow::version(call, listed, version).await?.ok_or_else(|| {
        Status::NoSuchWorkflow.because(format!("{} has no version {version}", listed.name))
    })?;
    call.choice("dryRun", &["0"])?;
    call.choice("testFlag", &["0"])?;
    call.choice("timeout", &["86400", "0"])?;
    let ids = run_settings::stored_ids(call, &project).await?;
    run_settings::check_start(call, &workflow.view, &ids)?;
    if call.choice("execType", &["START_PROCESS", "COMPLEMENT_DATA"])? == "COMPLEMENT_DATA" {
        let (code, ids) = backfill::start(call, &workflow).await?;
        return Ok(receipt(call, code, &ids));
    }
    let body = json!({"version": version, "priority": run_settings::priority(call)?});
    let body = merged(body, part(call, &workflow)?);
    let body = merged(body, start_params::read(call, &workflow, Some(Time(now()))).await?);
    let uri = format!("/v1/workflows/{}/runs", listed.encoded());
    let started: Started =
        call.api.post(&uri, &body).await.map_err(|it| it.refused_as(Status::NotStarted))?;
    // This node has applied the start. An election must not turn it into an error.
    let run: RunView = call.api.get(&format!("/v1/runs/{}?stale=true", started.id)).await?;
    let id = instance::id(&run);
    Ok(receipt(call, id, &[id]))
}

fn receipt(call: &Call, trigger_code: u64, ids: &[u64]) -> Response {
    if call.options.since(3) {
        success(ids)
    } else {
        success(call.options.since(2).then_some(trigger_code))
    }
}

/// Returns the fields that select a part of the workflow.
fn part(call: &Call, workflow: &Workflow) -> Result<Value> {
    let scope = call.choice("taskDependType", &["TASK_POST", "TASK_PRE", "TASK_ONLY"])?;
    let Some(code) = call.text("startNodeList") else { return Ok(Value::Null) };
    let mut ids = workflow.view.tasks.iter().map(|task| &task.id);
    let id = ids.find(|id| workflow.task_code(id).to_string() == code.trim()).ok_or_else(|| {
        let why = format!("must be the code of one task of the workflow, not `{code:.100}`");
        call.invalid("startNodeList", &why)
    })?;
    let unless = |other: &str| (scope != other).then_some(id);
    Ok(json!({"from": unless("TASK_PRE"), "until": unless("TASK_POST")}))
}
