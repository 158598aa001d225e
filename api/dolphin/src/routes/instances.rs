//! Finds and lists workflow instances.

use quorate_model::RunId;
use quorate_wire::time::Time;
use serde_json::{Value, json};

use super::{backfill, tasks};
use crate::call::{Answer, Call, merged, success};
use crate::failure::Status;
use crate::instance::{self, Instance, Scan};
use crate::project::Project;
use crate::workflow::Workflow;

#[rustfmt::skip]
const STATES: [&str; 14] = [
    "SUBMITTED_SUCCESS", "SERIAL_WAIT", "RUNNING_EXECUTION", "READY_PAUSE", "PAUSE", "READY_STOP",
    "STOP", "FAILURE", "SUCCESS", "DELAY_EXECUTION", "READY_BLOCK", "BLOCK", "WAIT_TO_RUN",
    "FAILOVER",
];

pub(super) async fn get(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let found = Instance::find(call, &project, call.required_number("id")?).await?;
    let workflow = Workflow::version(call, found.workflow, found.version()).await?;
    let mut record = found.record(call);
    let mut all = tasks::of_run(call, found.run.id).await?;
    all.sort_by_key(|task| task.ended_at.map(|at| at.0));
    record["varPool"] = workflow.as_ref().map(|workflow| tasks::var_pool(workflow, &all)).into();
    record["dagData"] = workflow.map(|workflow| workflow.graph(call, &project)).into();
    Ok(success(record))
}

pub(super) async fn variables(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let found = Instance::find(call, &project, call.required_number("id")?).await?;
    Ok(success(json!({"globalParams": found.params(), "localParams": {}})))
}

pub(super) async fn delete(call: &Call) -> Answer {
    let (project, id) = (Project::of(call).await?, call.required_number("id")?);
    let found = Instance::find(call, &project, id).await?;
    if !found.run.state.is_final() {
        let why = format!("instance {id} is in the state {}; stop it first", found.state());
        return Err(Status::InstanceState.because(why));
    }
    // The last run goes last, so that an interrupted deletion leaves the instance's state.
    for run in Instance::runs(call, &project, id).await? {
        call.api.delete(&format!("/v1/runs/{run}")).await?;
    }
    Ok(success(Value::Null))
}

pub(super) async fn page(call: &Call) -> Answer {
    let (paging, period, project) = (call.paging()?, call.period()?, Project::of(call).await?);
    call.choice("stateType", &STATES)?;
    call.refuse_filters(&["executorName", "host"])?;
    let mut filter = format!("&created_after={}", Time(*period.start()));
    if let Some(code) = call.reference("processDefineCode")? {
        filter = format!("{filter}&workflow={}", project.workflow(code)?.encoded());
    }
    let (mut scan, mut found) = (Scan::new(call, &project, &filter)?, Vec::new());
    while let Some(one) = scan.next(call, found.len()).await? {
        if one.run.parent.is_none()
            && period.contains(&one.run.created_at.0)
            && call.text("stateType").is_none_or(|state| state == one.state())
            && call.finds("searchVal", &one.name())
        {
            found.push(one);
        }
    }
    let mut rows = Vec::new();
    // A list has no parameters, by which callers recognize their start.
    for one in paging.of(&found) {
        let whole = call.api.find(&format!("/v1/runs/{}?stale=true", one.run.id)).await?;
        let params = whole.and_then(|run| Instance::new(&project, run)).map(|it| it.params());
        let params = params.map(|all| Value::from(all).to_string());
        rows.push(merged(one.record(call), json!({"globalParams": params})));
    }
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
