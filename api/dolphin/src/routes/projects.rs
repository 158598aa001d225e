//! Lists and creates projects.

use axum::http::{Method, StatusCode};
use quorate_wire::encoding::percent_encode;
use serde_json::{Value, json};

use crate::call::{Answer, Call, saved, success};
use crate::failure::Status;
use crate::project::{NAME_END, Project};

pub(super) async fn page(call: &Call) -> Answer {
    let all = Project::all(call).await?;
    let found = all.iter().filter(|project| call.finds("searchVal", &project.name));
    call.page_of(&found.map(Project::record).collect::<Vec<_>>())
}

pub(super) async fn list(call: &Call) -> Answer {
    Ok(success(Project::all(call).await?.iter().map(Project::record).collect::<Value>()))
}

pub(super) async fn get(call: &Call) -> Answer {
    Ok(success(Project::of(call).await?.record()))
}

/// A namespace has no defaults for the fields of a start.
pub(super) async fn preference(call: &Call) -> Answer {
    Project::of(call).await.map(|_| success(Value::Null))
}

pub(super) async fn create(call: &Call) -> Answer {
    let name = call.name("projectName")?;
    if name.contains(NAME_END) {
        return Err(call.invalid("projectName", &format!("must not contain {NAME_END:?}")));
    }
    let namespace = quorate_import::namespace_of(name);
    let body = json!({"name": namespace, "description": description(call, name, &namespace)});
    call.api.write(Method::POST, "/v1/namespaces", &body).await.map_err(|failure| {
        if failure.http == 409 { failure.refused_as(Status::ProjectExists) } else { failure }
    })?;
    let view = call.api.get(&format!("/v1/namespaces/{}", percent_encode(&namespace))).await?;
    Ok(saved(StatusCode::CREATED, Project::new(&view, Vec::new()).record(), &[]))
}

fn description(call: &Call, name: &str, namespace: &str) -> String {
    let is_kept = namespace != name && quorate_import::namespace_of(name) == namespace;
    let head = if is_kept { format!("{name}{NAME_END}") } else { String::new() };
    head + call.text("description").unwrap_or_default()
}

fn uri(project: &Project) -> String {
    format!("/v1/namespaces/{}", percent_encode(project.namespace.as_str()))
}

pub(super) async fn update(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    if call.name("projectName")? != project.name {
        let why = format!("must stay {}, because a namespace cannot be renamed", project.name);
        return Err(call.invalid("projectName", &why));
    }
    let body = json!({"description": description(call, &project.name, project.namespace.as_str())});
    call.api.write(Method::PATCH, &uri(&project), &body).await?;
    get(call).await
}

pub(super) async fn delete(call: &Call) -> Answer {
    let project = Project::of(call).await?;
    if !project.workflows.is_empty() {
        let why = format!("the project {} has workflows; delete them first", project.name);
        return Err(Status::ProjectNotEmpty.because(why));
    }
    let deleted = call.api.delete(&uri(&project)).await;
    deleted.map(|()| success(true)).map_err(|it| it.refused_as(Status::ProjectNotDeleted))
}
