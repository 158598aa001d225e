//! Finds and lists workflow instances.

use quorate_model::RunId;
use quorate_wire::time::Time;
use serde_json::json;

use super::{backfill, tasks};
use crate::call::{Answer, Call, success};
use crate::failure::Status;
use crate::instance::{self, Instance, Scan};
use crate::project::Project;
use crate::workflow::Workflow;

#[rustfmt::skip]
const STATES: [&str; 9] = [
    "SUBMITTED_SUCCESS", "SERIAL_WAIT", "RUNNING_EXECUTION", "READY_PAUSE", "PAUSE", "READY_STOP",
    "STOP", "FAILURE", "SUCCESS",
];

pub(super) async fn get(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let found = Instance::find(call, &project, call.required_number("id")?).await?;
    let workflow = Workflow::version(call, found.workflow, found.run.version).await?;
    let mut record = found.record(call);
    record["dagData"] = workflow.map(|workflow| workflow.graph(call, &project)).into();
    Ok(success(record))
}

pub(super) async fn page(call: &Call) -> Answer {
    let (paging, period, project) = (call.paging()?, call.period()?, Project::of(call).await?);
    call.choice("stateType", &STATES)?;
    let mut filter = format!("&created_after={}", Time(*period.start()));
    if let Some(code) = call.reference("processDefineCode")? {
        filter = format!("{filter}&workflow={}", project.workflow(code)?.encoded());
    }
    let (mut scan, mut found) = (Scan::new(call, &project, &filter)?, Vec::new());
    while let Some(one) = scan.next(call, found.len()).await? {
        if period.contains(&one.run.created_at.0)
            && call.text("stateType").is_none_or(|state| state == one.state())
            && call.finds("searchVal", &one.name())
        {
            found.push(one);
        }
    }
    let rows: Vec<_> = paging.of(&found).iter().map(|one| one.record(call)).collect();
    Ok(paging.answer(&rows, found.len()))
}

pub(super) async fn triggered(call: &Call) -> Answer {
    let (project, code) = (Project::of(call).await?, call.required_number::<u64>("triggerCode")?);
    let ids = match code.checked_sub(backfill::TRIGGER_BASE) {
        Some(id) => backfill::instances(call, id).await?,
        None => vec![code],
    };
    let mut rows = Vec::new();
    for id in ids {
        rows.push(Instance::find(call, &project, id).await?.record(call));
    }
    Ok(success(rows))
}

pub(super) async fn parent(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let found = Instance::find(call, &project, call.required_number("subId")?).await?;
    let missing = || Status::NoParent.because("this instance is not a sub-workflow");
    related(call, "parentWorkflowInstance", found.run.parent.ok_or_else(missing)?.run).await
}

pub(super) async fn child(call: &Call) -> Answer {
    let selector = Project::of(call).await?.selector();
    let (_, task) = tasks::find(call, &selector, call.required_number("taskId")?).await?;
    let missing = || Status::NoChild.because("this task has started no sub-workflow");
    related(call, "subProcessInstanceId", task.runs.last().ok_or_else(missing)?.run).await
}

async fn related(call: &Call, field: &str, run: RunId) -> Answer {
    let run = call.api.get(&format!("/v1/runs/{run}")).await?;
    Ok(success(call.record(json!({field: instance::id(&run)}))))
}
