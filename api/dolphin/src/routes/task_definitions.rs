//! The tasks of definitions. A change of one stores a new version of its workflow.

use axum::http::StatusCode;
use serde_json::{Map, Value, json};

use crate::call::{Answer, Call, merged, saved, success};
use crate::failure::{Result, Status};
use crate::project::{Project, only};
use crate::workflow::{Workflow, items, release_state, text};
use crate::{codes, posted, save};

const CODES_MAX: usize = 10_000;
const TASK: &str = "taskDefinitionJsonObj";
const TASKS: &str = "taskDefinitionList";
const EDGES: &str = "processTaskRelationList";

pub(super) async fn new_codes(call: &Call) -> Answer {
    Project::of(call).await?;
    let count = call.required_number("genNum")?;
    if !(1..=CODES_MAX).contains(&count) {
        return Err(call.invalid("genNum", &format!("must be 1 to {CODES_MAX}")));
    }
    Ok(success((0..count).map(|_| codes::random()).collect::<Value>()))
}

async fn tasks_of(call: &Call, project: &Project, code: u64) -> Result<Value> {
    let workflow = Workflow::latest(call, project.workflow(code)?).await?;
    Ok(workflow.graph(call, project)[TASKS].take())
}

pub(super) async fn of_workflow(call: &Call) -> Answer {
    tasks_of(call, &Project::of(call).await?, call.required_number("code")?).await.map(success)
}

pub(super) async fn of_workflows(call: &Call) -> Answer {
    let (project, mut all) = (Project::of(call).await?, Map::new());
    for code in call.numbers("codes")? {
        all.insert(code.to_string(), tasks_of(call, &project, code).await?);
    }
    Ok(success(all))
}

pub(super) async fn names(call: &Call) -> Answer {
    let code = call.required_number("processDefinitionCode")?;
    let tasks = tasks_of(call, &Project::of(call).await?, code).await?;
    let row =
        |it: &Value| json!({"code": it["code"], "name": it["name"], "version": it["version"]});
    Ok(success(items(&tasks).iter().map(row).collect::<Value>()))
}

fn leads_to(edge: &Value, code: &Value) -> bool {
    text(&edge["postTaskCode"]) == text(code)
}

pub(super) async fn page(call: &Call) -> Answer {
    let (project, mut rows) = (Project::of(call).await?, Vec::new());
    let kind = call.choice("taskExecuteType", &["BATCH", "STREAM"])?;
    for workflow in Workflow::all(call, &project).await? {
        let (listed, export) = (&workflow.listed, workflow.export(call));
        // Release 3.2 dropped this filter.
        if !call.options.since(2) && !call.finds("searchWorkflowName", &listed.name) {
            continue;
        }
        let tasks = items(&export[TASKS]);
        let wanted = tasks.iter().filter(|task| {
            call.finds("searchTaskName", &text(&task["name"]))
                && call.text("taskType").is_none_or(|kind| task["taskType"] == kind)
                && task["taskExecuteType"].as_str().unwrap_or("BATCH") == kind
        });
        rows.extend(wanted.map(|task| {
            let edges = items(&export[EDGES]).iter().filter(|edge| leads_to(edge, &task["code"]));
            let before = edges.map(|edge| text(&edge["preTaskCode"]));
            let upstream = before.filter_map(|code| {
                Some((code.clone(), &tasks.iter().find(|it| text(&it["code"]) == code)?["name"]))
            });
            let (version, time) = (workflow.view.version, call.time(workflow.view.created_at));
            call.record(json!({
                "taskCode": task["code"], "taskName": task["name"], "taskType": task["taskType"],
                "taskVersion": version, "taskCreateTime": time, "taskUpdateTime": time,
                "processDefinitionCode": listed.code, "processDefinitionName": listed.name,
                "processDefinitionVersion": version, "projectCode": project.code,
                "processReleaseState": release_state(listed.is_online()),
                "upstreamTaskMap": upstream.map(|(code, it)| (code, it.clone())).collect::<Value>(),
            }))
        }));
    }
    call.page_of(&rows)
}

/// Finds the workflow that has the task of the request's path.
async fn owner(call: &Call, project: &Project) -> Result<(Workflow, u64)> {
    let (code, mut all) = (call.required_number("code")?, Workflow::all(call, project).await?);
    all.retain(|one| one.view.tasks.iter().any(|task| one.task_code(&task.id) == code));
    let name = |it: &Workflow| it.view.name.to_string();
    Ok((only(all, Status::NoSuchTaskDefinition, &format!("task {code}"), name)?, code))
}

pub(super) async fn get(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let (workflow, code) = owner(call, &project).await?;
    let (graph, key) = (workflow.graph(call, &project), call.options.spell(EDGES));
    let task = items(&graph[TASKS]).iter().find(|task| task["code"] == code);
    let edges = items(&graph[&key]).iter();
    let edges = edges.filter(|it| leads_to(it, &code.into()) && text(&it["preTaskCode"]) != "0");
    let edges: Value = edges.cloned().collect();
    Ok(success(merged(task.cloned().unwrap_or_default(), json!({key: edges}))))
}

fn read_task(call: &Call) -> Result<Value> {
    let given = call.json(TASK, "an object")?;
    posted::task(call, TASK, given.ok_or_else(|| call.invalid(TASK, "is required"))?)
}

pub(super) async fn create(call: &Call) -> Answer {
    let (project, mut task) = (Project::of(call).await?, read_task(call)?);
    let listed = project.workflow(call.required_number("processDefinitionCode")?)?;
    let workflow = Workflow::latest(call, listed).await?;
    let code = posted::code_of(&task).unwrap_or_else(codes::random);
    if workflow.posted_tasks().iter().any(|other| other["code"] == code) {
        return Err(call.invalid(TASK, &format!("has the code {code} of another task")));
    }
    task["code"] = code.into();
    let findings = store(call, &project, &workflow, task).await?;
    let stored = tasks_of(call, &Project::of(call).await?, listed.code).await?;
    let stored = items(&stored).iter().find(|task| task["code"] == code).cloned();
    Ok(saved(StatusCode::CREATED, stored.into(), &findings))
}

pub(super) async fn update(call: &Call) -> Answer {
    let (project, mut task) = (Project::of(call).await?, read_task(call)?);
    let (workflow, code) = owner(call, &project).await?;
    task["code"] = code.into();
    Ok(saved(StatusCode::OK, code.into(), &store(call, &project, &workflow, task).await?))
}

/// Adds or replaces a task. Without `upstreamCodes`, it keeps its upstream tasks.
async fn store(call: &Call, project: &Project, of: &Workflow, task: Value) -> Result<Vec<String>> {
    let (name, code) = (&of.listed.name, task["code"].clone());
    let why = format!("the workflow {name} was not stored through this API; replace it as a whole");
    let mut export = of.posted.clone().ok_or_else(|| Status::NotEditable.because(why))?;
    if of.listed.is_online() {
        let why = format!("the workflow {name} is online; set it offline first");
        return Err(Status::Online.because(why));
    }
    let (mut tasks, mut edges) = (items(&export[TASKS]).to_vec(), items(&export[EDGES]).to_vec());
    let mut upstream = call.numbers("upstreamCodes")?;
    if let Some(unknown) = upstream.iter().find(|&&it| tasks.iter().all(|task| task["code"] != it))
    {
        return Err(Status::NoSuchTaskDefinition.because(format!("{name} has no task {unknown}")));
    }
    match tasks.iter_mut().find(|other| other["code"] == code) {
        Some(old) => *old = task,
        None => {
            tasks.push(task);
            upstream.extend(upstream.is_empty().then_some(0));
        }
    }
    edges.retain(|edge| upstream.is_empty() || !leads_to(edge, &code));
    edges
        .extend(upstream.iter().map(|before| json!({"preTaskCode": before, "postTaskCode": code})));
    (export[TASKS], export[EDGES]) = (tasks.into(), edges.into());
    save::export(call, project, Some(of), export).await
}
