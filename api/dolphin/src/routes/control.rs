//! Stops, pauses and reruns instances.

use axum::http::Method;
use quorate_wire::error::ValidationIssue;
use quorate_wire::view::{Preview, RunState, RunView, Started, TaskView};
use serde_json::{Value, json};

use super::{start, tasks};
use crate::api::{JSON, KEY, parse};
use crate::call::{Answer, Call, merged, success};
use crate::failure::{Result, Status};
use crate::instance::{self, Instance};
use crate::project::Project;
use crate::workflow::Workflow;

const REPEAT: &str = "REPEAT_RUNNING";
const RECOVER: &str = "START_FAILURE_TASK_PROCESS";
const RESUME: &str = "RECOVER_SUSPENDED_PROCESS";

pub(super) async fn execute(call: &Call) -> Answer {
    call.required("executeType")?;
    let action = call.choice("executeType", &["STOP", "PAUSE", RESUME, REPEAT, RECOVER])?;
    let (project, id) = (Project::of(call).await?, call.required_number("processInstanceId")?);
    let found = Instance::find(call, &project, id).await?;
    let (run, state) = (&found.run, found.run.state);
    let uri = |verb: &str| format!("/v1/runs/{}/{verb}", run.id);
    let done = match (action, state) {
        ("STOP", _) if !state.is_final() => call.api.act(&uri("cancel")).await,
        ("PAUSE", RunState::Queued | RunState::Running) => call.api.act(&uri("pause")).await,
        (RESUME, RunState::Paused) => call.api.act(&uri("resume")).await,
        (REPEAT, _) if state.is_final() => {
            rerun(call, &found, json!({"scope": "all", "reason": action})).await
        }
        (RESUME, RunState::Cancelled) | (RECOVER, RunState::Failed | RunState::TimedOut) => {
            let marks = marks(call, run, None).await?;
            rerun(call, &found, json!({"mark_success": marks, "reason": action})).await
        }
        _ => Err(Status::InstanceState.because(format!(
            "instance {id} is in the state {}, which does not allow {action}",
            found.state()
        ))),
    };
    done.map(|()| success(Value::Null)).map_err(|it| it.refused_as(Status::NotControlled))
}

/// Reruns one task of a finished instance, alone or with its downstream tasks.
pub(super) async fn execute_task(call: &Call) -> Answer {
    let scope = call.choice("taskDependType", &["TASK_ONLY", "TASK_POST"])?;
    let (project, id) = (Project::of(call).await?, call.required_number("processInstanceId")?);
    let found = Instance::find(call, &project, id).await?;
    if !found.run.state.is_final() {
        return Err(Status::InstanceState.because(format!("instance {id} has not finished")));
    }
    let workflow = match Workflow::version(call, found.workflow, found.version()).await? {
        Some(workflow) => workflow,
        None => Workflow::latest(call, found.workflow).await?,
    };
    let task = start::task_id(call, &workflow, call.required_number("startNodeList")?)?;
    let field = if scope == "TASK_ONLY" { "only" } else { "from" };
    let done = rerun(call, &found, json!({field: task, "reason": "EXECUTE_TASK"})).await;
    done.map(|()| success(Value::Null)).map_err(|it| it.refused_as(Status::NotControlled))
}

async fn preview(call: &Call, run: &RunView, body: &Value) -> Result<Preview> {
    let body = merged(body.clone(), json!({"dry_run": true}));
    call.api.post(&format!("/v1/runs/{}/retry", run.id), &body).await
}

/// Whether the latest version differs from the instance's only in its resources. DolphinScheduler
/// reruns an instance with its own definition, but with today's resources.
async fn has_newer_resources(call: &Call, found: &Instance<'_>) -> Result<bool> {
    if found.version() == found.workflow.summary.version {
        return Ok(false);
    }
    let own = Workflow::version(call, found.workflow, found.version()).await?;
    let own = own.and_then(|own| own.posted);
    Ok(own.is_some() && own == Workflow::latest(call, found.workflow).await?.posted)
}

/// Requests that arrive together have the same key, so they start one run.
async fn rerun(call: &Call, found: &Instance<'_>, mut body: Value) -> Result<()> {
    found.workflow.check_online()?;
    // DolphinScheduler asks for no confirmation.
    body["repeat_successes"] = true.into();
    if has_newer_resources(call, found).await? {
        body["version"] = "latest".into();
    }
    // A refusal by the concurrency limit would be stored under the key.
    let mut warnings = preview(call, &found.run, &body).await?.warnings.into_iter();
    if let Some(refusal) = warnings.find(|it| it.code == ValidationIssue::WOULD_NOT_START) {
        return Err(Status::NotControlled.because(refusal.message));
    }
    let RunView { id, index, .. } = &found.run;
    let uri = format!("/v1/runs/{id}/retry?{}", found.project.selector());
    let key = format!("dolphinscheduler/rerun/{id}/{index}");
    let answer =
        call.api.send(Method::POST, &uri, &[JSON, (KEY, &key)], body.to_string().into()).await?;
    let started: Started = parse(answer).await?;
    let new = format!("/v1/runs/{}?stale=true", started.id);
    let why = format!("the last rerun of this instance was deleted; use `quorate retry {id}`");
    call.api.find::<Value>(&new).await?.map(drop).ok_or_else(|| Status::NotControlled.because(why))
}

/// Returns the value of `mark_success` for the tasks that were forced to succeed, and for `also`.
async fn marks(call: &Call, run: &RunView, also: Option<&TaskView>) -> Result<Value> {
    let all = tasks::of_run(call, run.id).await?;
    let forced: Vec<_> =
        all.iter().filter(|task| tasks::is_forced(run, task)).chain(also).collect();
    // Any operator can set the label, and the safeguards would judge only whoever recovers.
    if !forced.is_empty() && may_lack_approval(call, all.clone()).await? {
        return Err(Status::TaskState.because(format!(
            "this could bypass an approval; mark the tasks with `quorate retry {} --mark-success`",
            run.id
        )));
    }
    Ok(forced.iter().map(|task| (task.id.as_str(), json!({}))).collect())
}

/// Whether there is an approval among the tasks or in their sub-workflows, or could have been.
async fn may_lack_approval(call: &Call, mut open: Vec<TaskView>) -> Result<bool> {
    while let Some(task) = open.pop() {
        if let Some(child) = task.runs.last() {
            open.extend(tasks::of_run(call, child.run).await?);
        } else if task.kind == "approval" || (task.kind == "workflow" && tasks::has_failed(&task)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// As in DolphinScheduler, this starts no task. The next recovery runs the downstream tasks.
pub(super) async fn force_success(call: &Call) -> Answer {
    let (project, id) = (Project::of(call).await?, call.required_number("id")?);
    let (run, task) = tasks::find(call, &project.selector(), id).await?;
    let found = Instance::find(call, &project, instance::id(&run)).await?;
    if found.run.id != run.id || !run.state.is_final() || !tasks::has_failed(&task) {
        return Err(Status::TaskState.because(format!(
            "task instance {id} must have failed, and its instance must have finished and not been \
             rerun"
        )));
    }
    let body = json!({"mark_success": marks(call, &run, Some(&task)).await?});
    let planned = preview(call, &run, &body).await?;
    if planned.tasks.iter().all(|task| task.state.is_final()) {
        rerun(call, &found, body).await?;
    } else {
        let body = json!({
            "labels": {tasks::forced_label(&task): run.id},
            "note": format!("task {} was forced to succeed", task.id),
        });
        call.api.write(Method::PATCH, &format!("/v1/runs/{}", run.id), &body).await?;
    }
    Ok(success(Value::Null))
}
