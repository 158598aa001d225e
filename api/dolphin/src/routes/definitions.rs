//! Reads, stores, releases and deletes workflow definitions. An offline workflow is a paused one.

use std::collections::BTreeSet;

use axum::http::{Method, StatusCode};
use quorate_wire::view::RunView;
use serde_json::{Map, Value, json};

use super::schedules;
use crate::call::{Answer, Call, merged, saved, success};
use crate::failure::{Result, Status};
use crate::project::{Listed, Project, only_workflow};
use crate::workflow::{OUTLINE, Workflow, text};
use crate::{codes, run_settings, save};

const TASK_CODES_MAX: usize = 10_000;
/// Stored text that marks the pauses of this API. Do not reword it.
const OFFLINE: &str = "set offline through the DolphinScheduler API";
const STATES: [&str; 2] = ["OFFLINE", "ONLINE"];
const EXECUTION: [&str; 4] = ["PARALLEL", "SERIAL_WAIT", "SERIAL_DISCARD", "SERIAL_PRIORITY"];

pub(super) async fn task_codes(call: &Call) -> Answer {
    Project::of(call).await?;
    let count = call.required_number("genNum")?;
    if !(1..=TASK_CODES_MAX).contains(&count) {
        return Err(call.invalid("genNum", &format!("must be 1 to {TASK_CODES_MAX}")));
    }
    Ok(success((0..count).map(|_| codes::random()).collect::<Value>()))
}

pub(super) async fn page(call: &Call) -> Answer {
    let (paging, project) = (call.paging()?, Project::of(call).await?);
    let mut found: Vec<&Listed> = project.workflows.values().collect();
    found.retain(|one| call.finds("searchVal", &one.name));
    found.sort_by_key(|one| std::cmp::Reverse(one.summary.index));
    let (ids, mut rows) = (run_settings::stored_ids(call, &project).await?, Vec::new());
    let all = schedules::list(call, &project.selector()).await?;
    for listed in paging.of(&found) {
        let workflow = Workflow::latest(call, listed).await?;
        let schedule = all.iter().find(|one| one.workflow == listed.summary.name);
        let schedule = schedule.map(|it| schedules::record(call, &project, &workflow, it, &ids));
        let schedule = schedule.unwrap_or_default();
        let more = json!({"scheduleReleaseState": schedule["releaseState"], "schedule": schedule});
        rows.push(merged(workflow.record(call, &project), more));
    }
    Ok(paging.answer(&rows, found.len()))
}

pub(super) async fn names(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let row = |Listed { code, name, summary }: &Listed| {
        json!({
            "id": codes::id(*code), "code": code, "name": name, "version": summary.version,
            "projectCode": project.code,
        })
    };
    Ok(success(project.workflows.values().map(row).collect::<Value>()))
}

pub(super) async fn get(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = project.workflow(call.required_number("code")?)?;
    Ok(success(Workflow::latest(call, listed).await?.graph(call, &project)))
}

pub(super) async fn by_name(call: &Call) -> Answer {
    let (project, name) = (Project::of(call).await?, call.required("name")?);
    let found = project.workflows.values().filter(|one| one.name == name).collect();
    Ok(success(Workflow::latest(call, only_workflow(found, name)?).await?.graph(call, &project)))
}

pub(super) async fn create(call: &Call) -> Answer {
    let (project, code) = (Project::of(call).await?, codes::random());
    let findings = save::export(call, &project, None, read_export(call, &project, code)?).await?;
    set_offline(call, Project::of(call).await?.workflow(code)?).await?;
    Ok(saved(StatusCode::CREATED, read_back(call, code).await?, &findings))
}

pub(super) async fn update(call: &Call) -> Answer {
    let (project, code) = (Project::of(call).await?, call.required_number("code")?);
    let (listed, state) = (project.workflow(code)?, call.choice("releaseState", &STATES)?);
    let earlier = Workflow::latest(call, listed).await?;
    let refuse = |why| Status::NotEditable.because(format!("the workflow {} {why}", listed.name));
    let origin = earlier.view.origin.as_ref();
    let origin = origin.ok_or_else(|| refuse("was written for Quorate; edit its file"))?;
    if listed.is_online() {
        return Err(refuse("is online; set it offline first"));
    }
    let mut export = read_export(call, &project, code)?;
    export["processDefinition"]["projectCode"] = origin.project_code.unwrap_or(project.code).into();
    export["schedule"] = schedules::carried_over(call, &project, &earlier).await?;
    let findings = save::export(call, &project, Some(&earlier), export).await?;
    if state == "ONLINE" {
        set_online(call, listed).await?;
    }
    Ok(saved(StatusCode::OK, read_back(call, code).await?, &findings))
}

async fn read_back(call: &Call, code: u64) -> Result<Value> {
    let project = Project::of(call).await?;
    Ok(Workflow::latest(call, project.workflow(code)?).await?.record(call, &project))
}

/// Puts the parameters of a request into the form of an export.
fn read_export(call: &Call, project: &Project, code: u64) -> Result<Value> {
    let name = call.name("name")?;
    if project.workflows.values().any(|other| other.name == name && other.code != code) {
        return Err(Status::WorkflowExists.because(format!("the workflow {name} already exists")));
    }
    call.choice("otherParamsJson", &["{}"])?;
    call.required("taskRelationJson")?;
    let edges = objects(call, "taskRelationJson", &["preTaskCode", "postTaskCode"])?;
    let (mut tasks, mut seen) = (objects(call, "taskDefinitionJson", &["name"])?, BTreeSet::new());
    for task in &mut tasks {
        // These repeat the local parameters, which may hold passwords.
        task.retain(|key, _| !["taskParamList", "taskParamMap"].contains(&key.as_str()));
        let code = task.get("code").and_then(|code| text(code).parse::<u64>().ok());
        let code = code.filter(|&code| code > 0 && seen.insert(code)).ok_or_else(|| {
            call.invalid("taskDefinitionJson", "needs a different numeric `code` for each task")
        })?;
        task.insert("code".to_owned(), code.into());
        let params = task.entry("taskParams").or_insert(Value::Null);
        unpack(params);
        if params.get(OUTLINE).is_some() {
            let why = "has only the outline of a task; send its real `taskParams`";
            return Err(call.invalid("taskDefinitionJson", why));
        }
    }
    let definition = json!({
        "code": code, "name": name, "projectCode": project.code, "projectName": project.name,
        "description": call.text("description"), "locations": call.text("locations"),
        "globalParamList": objects(call, "globalParams", &["prop"])?,
        "tenantCode": call.text("tenantCode"),
        "timeout": call.number::<u32>("timeout")?.unwrap_or(0),
        "executionType": call.choice("executionType", &EXECUTION)?,
    });
    Ok(json!({
        "processDefinition": definition, "taskDefinitionList": tasks,
        "processTaskRelationList": edges,
    }))
}

/// The importer would skip an object that lacks one of the `required` keys.
fn objects(call: &Call, name: &str, required: &[&str]) -> Result<Vec<Map<String, Value>>> {
    let all: Vec<Map<String, Value>> = call.json(name, "a list of objects")?.unwrap_or_default();
    match required.iter().find(|&&key| all.iter().any(|one| !one.contains_key(key))) {
        Some(key) => Err(call.invalid(name, &format!("needs `{key}` in each item"))),
        None => Ok(all),
    }
}

/// Parses the structures that a client may send as JSON inside a string.
fn unpack(value: &mut Value) {
    if let Some(parsed) = value.as_str().and_then(|text| serde_json::from_str(text).ok()) {
        *value = parsed;
    }
    for key in ["localParams", "httpParams", "dependence"] {
        value.get_mut(key).into_iter().for_each(unpack);
    }
}

pub(super) async fn release(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = project.workflow(call.required_number("code")?)?;
    if call.text("name").is_some_and(|name| name != listed.name) {
        return Err(call.invalid("name", &format!("must be {}, or be left out", listed.name)));
    }
    call.required("releaseState")?;
    match call.choice("releaseState", &STATES)? {
        "ONLINE" => set_online(call, listed).await?,
        _ => set_offline(call, listed).await?,
    }
    Ok(call.released())
}

async fn set_online(call: &Call, listed: &Listed) -> Result<()> {
    call.api.act(&format!("/v1/workflows/{}/resume", listed.encoded())).await
}

/// As in DolphinScheduler, the schedule goes offline too, and the running instances continue.
async fn set_offline(call: &Call, listed: &Listed) -> Result<()> {
    let name = listed.encoded();
    for schedule in schedules::of(call, listed).await? {
        schedules::act(call, &schedule, "pause").await?;
    }
    let uri = format!("/v1/workflows/{name}/pause");
    call.api.write(Method::POST, &uri, &json!({"reason": OFFLINE})).await?;
    let uri = format!("/v1/runs?workflow={name}&state=paused&children=true");
    for run in call.api.all::<RunView>(&uri).await? {
        if run.pause.is_some_and(|it| it.reason == OFFLINE && run.created_index <= it.index) {
            match call.api.act(&format!("/v1/runs/{}/resume", run.id)).await {
                // The run has finished in the meantime.
                Err(failure) if failure.http == 409 => {}
                other => other?,
            }
        }
    }
    Ok(())
}

pub(super) async fn delete(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = project.workflow(call.required_number("code")?)?;
    let (name, encoded) = (&listed.name, listed.encoded());
    if listed.is_online() {
        let why = format!("the workflow {name} is online; set it offline first");
        return Err(Status::Online.because(why));
    }
    let live = "children=true&state=queued&state=running&state=paused";
    if !call.api.all::<RunView>(&format!("/v1/runs?workflow={encoded}&{live}")).await?.is_empty() {
        let why = format!("the workflow {name} has unfinished instances; stop them first");
        return Err(Status::InstanceState.because(why));
    }
    call.api.delete(&format!("/v1/workflows/{encoded}")).await?;
    save::delete_secrets(call, &project, listed.code).await?;
    Ok(success(Value::Null))
}
