//! Starts an instance.

use std::collections::BTreeSet;

use axum::response::Response;
use quorate_model::Name;
use quorate_wire::time::{Time, now};
use quorate_wire::view::{RunView, Started};
use serde_json::{Value, json};

use super::{backfill, start_params};
use crate::call::{Answer, Call, merged, success};
use crate::failure::{Result, Status};
use crate::project::Project;
use crate::workflow::Workflow;
use crate::{instance, run_settings};

/// Finds the workflow of the request, which must be online with its sub-workflows.
async fn startable(call: &Call, project: &Project) -> Result<Workflow> {
    let listed = project.workflow(call.required_number("processDefinitionCode")?)?;
    listed.check_online()?;
    let version = if call.options.since(2) { call.number("version")? } else { None };
    let version = version.filter(|&it| it > 0).unwrap_or(listed.summary.version);
    let workflow = Workflow::version(call, listed, version).await?.ok_or_else(|| {
        Status::NoSuchWorkflow.because(format!("{} has no version {version}", listed.name))
    })?;
    workflow.callees(project).iter().try_for_each(|callee| callee.check_online())?;
    Ok(workflow)
}

pub(super) async fn check(call: &Call) -> Answer {
    startable(call, &Project::of(call).await?).await.map(|_| success(Value::Null))
}

pub(super) async fn start(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let workflow = startable(call, &project).await?;
    let mut body = run_settings::of_start(call, &project, &workflow).await?;
    body["tasks"] = json!(selected(call, &workflow)?);
    if call.choice("execType", &["START_PROCESS", "COMPLEMENT_DATA"])? == "COMPLEMENT_DATA" {
        let (code, ids) = backfill::start(call, &project, &workflow, body).await?;
        return Ok(receipt(call, code, &ids));
    }
    let given = start_params::read(call, &project, &workflow, Some(Time(now()))).await?;
    let (version, priority) = (workflow.view.version, run_settings::priority(call)?);
    let own = json!({"version": version, "priority": priority, "repeat_successes": true});
    let body = merged(merged(body, own), given);
    let uri = format!("/v1/workflows/{}/runs", workflow.listed.encoded());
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

/// Returns the start nodes with their upstream or downstream tasks, or nothing for all tasks.
fn selected<'w>(call: &Call, workflow: &'w Workflow) -> Result<BTreeSet<&'w Name>> {
    let scope = call.choice("taskDependType", &["TASK_POST", "TASK_PRE", "TASK_ONLY"])?;
    let codes = call.numbers("startNodeList")?;
    let mut open =
        codes.iter().map(|&code| task_id(call, workflow, code)).collect::<Result<Vec<_>>>()?;
    let (tasks, mut found) = (&workflow.view.tasks, BTreeSet::new());
    while let Some(id) = open.pop() {
        if !found.insert(id) {
            continue;
        }
        match scope {
            "TASK_POST" => {
                open.extend(tasks.iter().filter(|it| it.needs.contains(id)).map(|it| &it.id))
            }
            "TASK_PRE" => {
                open.extend(tasks.iter().filter(|it| it.id == *id).flat_map(|it| &it.needs))
            }
            _ => {}
        }
    }
    Ok(found)
}

pub(super) fn task_id<'w>(call: &Call, workflow: &'w Workflow, code: u64) -> Result<&'w Name> {
    let mut ids = workflow.view.tasks.iter().map(|task| &task.id);
    let why = format!("has the code {code}, but the workflow has no such task");
    ids.find(|id| workflow.task_code(id) == code).ok_or_else(|| call.invalid("startNodeList", &why))
}
