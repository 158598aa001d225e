//! Task instances. A task has one in each run that executes it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_import::live;
use quorate_model::{Name, RunId};
use quorate_wire::view::{RunState, RunView, TaskState, TaskView};
use serde_json::{Value, json};

use crate::call::{Answer, Call, merged, success};
use crate::codes;
use crate::failure::{Result, Status};
use crate::instance::{self, Instance, Scan};
use crate::project::Project;
use crate::workflow::{Workflow, items, property, text};

#[rustfmt::skip]
const STATES: [&str; 10] = [
    "SUBMITTED_SUCCESS", "DELAY_EXECUTION", "DISPATCH", "RUNNING_EXECUTION", "PAUSE",
    "NEED_FAULT_TOLERANCE", "KILL", "FAILURE", "SUCCESS", "FORCED_SUCCESS",
];

pub(super) fn id(run: &RunView, task: &TaskView) -> u64 {
    codes::id(instance::serial(run).number + 1 + u64::from(task.position))
}

/// The label that marks a task for the next recovery. Reruns inherit labels, so it counts only if
/// its value is the run's id.
pub(super) fn forced_label(task: &TaskView) -> String {
    format!("forced-success-{}", task.position)
}

pub(super) fn is_forced(run: &RunView, task: &TaskView) -> bool {
    has_failed(task) && run.labels.get(forced_label(task).as_str()) == Some(&run.id.to_string())
}

pub(super) fn has_failed(task: &TaskView) -> bool {
    matches!(task.state, TaskState::Failed | TaskState::TimedOut | TaskState::Lost)
}

pub(super) async fn of_run(call: &Call, run: RunId) -> Result<Vec<TaskView>> {
    call.api.all(&format!("/v1/runs/{run}/tasks?stale=true")).await
}

pub(super) async fn find(call: &Call, selector: &str, wanted: u64) -> Result<(RunView, TaskView)> {
    let missing = || Status::NoSuchTask.because(format!("task instance {wanted} does not exist"));
    let located = instance::locate(call, selector, wanted).await?;
    let run = located.and_then(|found| found.run).ok_or_else(missing)?;
    let task = of_run(call, run.id).await?.into_iter().find(|task| id(&run, task) == wanted);
    Ok((run, task.ok_or_else(missing)?))
}

/// Returns `None` for a task that DolphinScheduler would not have submitted.
fn state(run: &RunView, task: &TaskView, open: &BTreeSet<&Name>) -> Option<&'static str> {
    let is_reached = run.state != RunState::Queued
        && task.hook.is_none()
        && !task.needs.iter().any(|need| open.contains(need));
    Some(match task.state {
        _ if task.held => "NEED_FAULT_TOLERANCE",
        _ if is_forced(run, task) => "FORCED_SUCCESS",
        TaskState::Waiting if is_reached && task.kind == "wait" => "RUNNING_EXECUTION",
        TaskState::Waiting if is_reached => "DELAY_EXECUTION",
        TaskState::Queued => "SUBMITTED_SUCCESS",
        TaskState::Running | TaskState::Asking => "RUNNING_EXECUTION",
        TaskState::Retrying => "DELAY_EXECUTION",
        TaskState::Succeeded => "SUCCESS",
        TaskState::Failed | TaskState::TimedOut | TaskState::Lost => "FAILURE",
        TaskState::Cancelled if task.started_at.is_some() => "KILL",
        TaskState::Waiting
        | TaskState::Cancelled
        | TaskState::Skipped
        | TaskState::UpstreamFailed => return None,
    })
}

/// Reads the earlier runs whose results the tasks reuse.
async fn origins(
    call: &Call,
    tasks: &[TaskView],
) -> Result<BTreeMap<RunId, (RunView, Vec<TaskView>)>> {
    let ids: BTreeSet<RunId> = tasks.iter().filter_map(|task| task.done_by).collect();
    let mut origins = BTreeMap::new();
    for id in ids {
        let run: Option<RunView> = call.api.find(&format!("/v1/runs/{id}?stale=true")).await?;
        if let Some(run) = run.filter(|run| run.serial.is_some()) {
            origins.insert(id, (run, of_run(call, id).await?));
        }
    }
    Ok(origins)
}

/// Lists the tasks of a run. A task that `execute-task` has left out keeps its earlier failure.
async fn with_earlier_results(call: &Call, run: &RunView) -> Result<Vec<TaskView>> {
    let repeated =
        |run: &RunView| Some(run.retry.as_ref().filter(|it| it.reason == "EXECUTE_TASK")?.of);
    let (mut tasks, mut earlier) = (of_run(call, run.id).await?, repeated(run));
    while let Some(id) = earlier
        && let Some(found) = call.api.find(&format!("/v1/runs/{id}?stale=true")).await?
    {
        for (task, old) in tasks.iter_mut().zip(of_run(call, id).await?) {
            if task.state == TaskState::Skipped && task.id == old.id && has_failed(&old) {
                *task = TaskView { done_by: old.done_by.or(Some(id)), ..old };
            }
        }
        earlier = repeated(&found);
    }
    Ok(tasks)
}

/// Lists the tasks of an instance that pass the request's filters.
async fn records(call: &Call, instance: &Instance<'_>) -> Result<Vec<Value>> {
    let (Instance { project, workflow: listed, run }, mut rows) = (instance, Vec::new());
    let (period, wanted_code) = (call.period()?, call.reference("taskCode")?);
    if !call.finds("processInstanceName", &instance.name())
        || !call.finds("processDefinitionName", &listed.name)
        || run.ended_at.is_some_and(|end| end.0 < *period.start())
    {
        return Ok(rows);
    }
    let workflow = match Workflow::version(call, listed, instance.version()).await? {
        Some(workflow) => workflow,
        None => Workflow::latest(call, listed).await?,
    };
    let tasks = with_earlier_results(call, run).await?;
    let origins = origins(call, &tasks).await?;
    let open = tasks.iter().filter(|task| !task.state.is_final()).map(|task| &task.id).collect();
    for task in &tasks {
        let Some(state) = state(run, task, &open) else { continue };
        let origin = task.done_by.and_then(|id| origins.get(&id));
        let origin =
            origin.and_then(|(run, all)| Some((run, all.iter().find(|it| it.id == task.id)?)));
        let (executor, task) = origin.unwrap_or((run, task));
        let state = if state == "SUCCESS" && has_failed(task) { "FORCED_SUCCESS" } else { state };
        let (code, submitted) = (workflow.task_code(&task.id), task.queued_at.or(task.started_at));
        let is_wanted = call.text("stateType").is_none_or(|wanted| wanted == state)
            && call.text("taskName").is_none_or(|wanted| wanted == task.title)
            && call.finds("searchVal", &task.title)
            && call.finds("host", &host(task).unwrap_or_default())
            && wanted_code.is_none_or(|wanted| wanted == code)
            && period.contains(&task.started_at.unwrap_or(executor.created_at).0);
        if !is_wanted {
            continue;
        }
        // The tasks of a dry run have lost their kind.
        let defined = workflow.view.tasks.iter().find(|it| it.id == task.id);
        let kind = defined.map_or(&task.kind, |it| &it.kind);
        rows.push(call.record(json!({
            "id": id(executor, task), "name": task.title, "state": state, "flag": "YES",
            "taskType": workflow.task_type(call, &task.id, kind), "taskExecuteType": "BATCH",
            "taskCode": code, "taskDefinitionVersion": instance.version(), "projectCode": project.code,
            "processInstanceId": instance::id(run), "processInstanceName": instance.name(),
            "processDefinitionName": listed.name, "submitTime": submitted.map(|at| call.time(at)),
            "startTime": task.started_at.map(|at| call.time(at)),
            "endTime": task.ended_at.map(|at| call.time(at)), "duration": task.duration,
            "host": host(task), "retryTimes": task.attempts_begun.saturating_sub(1),
            "maxRetryTimes": task.retries_max, "dryRun": u8::from(instance::is_dry(run)),
            "varPool": var_pool(&workflow, [task]),
        })));
    }
    Ok(rows)
}

/// Writes the outputs of tasks as `OUT` parameters. A later task wins.
pub(super) fn var_pool<'t>(
    workflow: &Workflow,
    tasks: impl IntoIterator<Item = &'t TaskView>,
) -> String {
    let mut pool = BTreeMap::new();
    for task in tasks {
        let posted = workflow.posted_task(&task.id);
        let locals = items(&posted["taskParams"]["localParams"]);
        for (name, value) in task.outputs.iter().filter_map(Value::as_object).flatten() {
            let declared =
                locals.iter().find(|it| live::parameter_name(&text(&it["prop"])) == *name);
            let found =
                declared.cloned().or_else(|| posted.is_null().then(|| property(name, value)));
            let set = json!({"direct": "OUT", "value": text(value)});
            pool.extend(found.map(|param| (name, merged(param, set))));
        }
    }
    Value::from_iter(pool.into_values()).to_string()
}

pub(super) fn host(task: &TaskView) -> Option<String> {
    task.attempts.last().map(|attempt| format!("worker-{}", attempt.worker))
}

pub(super) async fn of_instance(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let found = Instance::find(call, &project, call.required_number("id")?).await?;
    let tasks = records(call, &found).await?;
    Ok(success(call.record(json!({"processInstanceState": found.state(), "taskList": tasks}))))
}

pub(super) async fn page(call: &Call) -> Answer {
    let (paging, project, mut rows) = (call.paging()?, Project::of(call).await?, Vec::new());
    call.choice("stateType", &STATES)?;
    call.refuse_filters(&["executorName"])?;
    // Every task is a batch task.
    if call.choice("taskExecuteType", &["BATCH", "STREAM"])? == "STREAM" {
        return Ok(paging.answer(&[], 0));
    }
    if let Some(id) = call.reference("processInstanceId")? {
        rows = records(call, &Instance::find(call, &project, id).await?).await?;
    } else {
        let mut scan = Scan::new(call, &project, "")?;
        while let Some(one) = scan.next(call, rows.len()).await? {
            rows.extend(records(call, &one).await?);
        }
    }
    Ok(paging.answer(paging.of(&rows), rows.len()))
}
