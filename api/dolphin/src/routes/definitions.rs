//! Reads, stores, releases and deletes workflow definitions. An offline workflow is a paused one.

use axum::http::{Method, StatusCode};
use quorate_wire::view::RunView;
use serde_json::{Value, json};

use super::schedules;
use crate::call::{Answer, Call, merged, saved, success};
use crate::failure::{Result, Status};
use crate::project::{IMPORTED_OFFLINE, Listed, Project, only_workflow};
use crate::workflow::{Workflow, items};
use crate::{codes, posted, save, settings, source};

/// Stored text that marks the pauses of this API. Do not reword it.
const OFFLINE: &str = "set offline through the DolphinScheduler API";
const STATES: [&str; 2] = ["OFFLINE", "ONLINE"];

pub(super) async fn page(call: &Call) -> Answer {
    call.refuse_filters(&["userId"])?;
    let (paging, project) = (call.paging()?, Project::of(call).await?);
    let mut found: Vec<&Listed> = project.workflows.values().collect();
    found.retain(|one| call.finds("searchVal", &one.name));
    found.sort_by_key(|one| std::cmp::Reverse(one.summary.index));
    let (ids, mut rows) = (settings::imported_ids(call, &project).await?, Vec::new());
    let all = schedules::list(call, &project.selector()).await?;
    for listed in paging.of(&found) {
        let workflow = Workflow::latest(call, listed).await?;
        let schedule = all.iter().find(|one| one.workflow == listed.summary.name);
        let schedule = schedule.map(|it| schedules::record(call, &project, &workflow, it, &ids));
        let schedule = schedule.unwrap_or_default();
        let mut more = json!({"scheduleReleaseState": schedule["releaseState"]});
        if call.options.since(2) {
            more["schedule"] = schedule;
        }
        rows.push(merged(workflow.record(call, &project), more));
    }
    Ok(paging.answer(&rows, found.len()))
}

pub(super) async fn list(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let all = Workflow::all(call, &project).await?;
    Ok(success(all.iter().map(|one| one.graph(call, &project)).collect::<Value>()))
}

pub(super) async fn verify_name(call: &Call) -> Answer {
    let own = call.reference("code")?.or(call.reference("processDefinitionCode")?);
    posted::check_name(&Project::of(call).await?, call.name("name")?, own.unwrap_or(0))?;
    Ok(success(Value::Null))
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
    let (record, findings) = store_new(call, Value::Null).await?;
    Ok(saved(StatusCode::CREATED, record, &findings))
}

/// Stores the request's definition, offline. Returns its record and the findings.
pub(super) async fn store_new(call: &Call, schedule: Value) -> Result<(Value, Vec<String>)> {
    let (project, code) = (Project::of(call).await?, codes::random());
    let mut export = posted::export(call, &project, code, &[])?;
    export["schedule"] = schedule;
    let findings = save::export(call, &project, None, export).await?;
    set_offline(call, Project::of(call).await?.workflow(code)?).await?;
    Ok((read_back(call, code).await?, findings))
}

pub(super) async fn update(call: &Call) -> Answer {
    let (project, code) = (Project::of(call).await?, call.required_number("code")?);
    let (listed, state) = (project.workflow(code)?, call.choice("releaseState", &STATES)?);
    let earlier = Workflow::latest(call, listed).await?;
    let refuse = |why| Status::NotEditable.because(format!("the workflow {} {why}", listed.name));
    if !listed.is_online() && posted::is_own_outline(call, &earlier)? {
        let (view, description) = (&earlier.view, call.text("description").unwrap_or_default());
        if description.trim() != view.description.trim() {
            let file =
                source::set(&source::editable(&view.source), "description", &description.into());
            save::put(call, &view.name, Some(&earlier), file, view.bundle).await?;
        }
        if state == "ONLINE" {
            set_online(call, Project::of(call).await?.workflow(code)?).await?;
        }
        return Ok(success(read_back(call, code).await?));
    }
    let origin = earlier.view.origin.as_ref();
    let origin = origin.ok_or_else(|| refuse("was written for Quorate; edit its file"))?;
    if listed.is_online() {
        return Err(refuse("is online; set it offline first"));
    }
    let tasks = earlier.export(call)["taskDefinitionList"].take();
    let mut export = posted::export(call, &project, code, items(&tasks))?;
    export["processDefinition"]["projectCode"] = origin.project_code.unwrap_or(project.code).into();
    export["schedule"] = schedules::carried_over(call, &project, &earlier).await?;
    // The new file lacks the label of an import.
    if listed.summary.pause.is_none() {
        set_offline(call, listed).await?;
    }
    let findings = save::export(call, &project, Some(&earlier), export).await?;
    if state == "ONLINE" {
        set_online(call, Project::of(call).await?.workflow(code)?).await?;
    }
    Ok(saved(StatusCode::OK, read_back(call, code).await?, &findings))
}

async fn read_back(call: &Call, code: u64) -> Result<Value> {
    let project = Project::of(call).await?;
    Ok(Workflow::latest(call, project.workflow(code)?).await?.record(call, &project))
}

pub(super) async fn release(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    let listed = project.workflow(call.required_number("code")?)?;
    call.required("releaseState")?;
    match call.choice("releaseState", &STATES)? {
        "ONLINE" => set_online(call, listed).await?,
        _ => set_offline(call, listed).await?,
    }
    Ok(call.released())
}

async fn set_online(call: &Call, listed: &Listed) -> Result<()> {
    if listed.is_imported_offline() {
        let workflow = Workflow::latest(call, listed).await?;
        let (view, mut labels) = (&workflow.view, workflow.view.labels.clone());
        labels.remove(IMPORTED_OFFLINE.0);
        let labels = json!((!labels.is_empty()).then_some(labels));
        let file = source::set(&source::editable(&view.source), "labels", &labels);
        save::put(call, &view.name, Some(&workflow), file, view.bundle).await?;
    }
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
