//! Lists and creates projects.

use axum::http::{Method, StatusCode};
use quorate_wire::encoding::percent_encode;
use serde_json::{Value, json};

use crate::call::{Answer, Call, saved, success};
use crate::failure::Status;
use crate::project::{NAME_END, Project};

pub(super) async fn page(call: &Call) -> Answer {
    let (paging, all) = (call.paging()?, Project::all(call).await?);
    let found = all.iter().filter(|project| call.finds("searchVal", &project.name));
    let rows: Vec<Value> = found.map(Project::record).collect();
    Ok(paging.answer(paging.of(&rows), rows.len()))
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
    let head = if namespace == name { String::new() } else { format!("{name}{NAME_END}") };
    let description = head + call.text("description").unwrap_or_default();
    let body = json!({"name": namespace, "description": description});
    call.api.write(Method::POST, "/v1/namespaces", &body).await.map_err(|failure| {
        if failure.http == 409 { failure.refused_as(Status::ProjectExists) } else { failure }
    })?;
    let view = call.api.get(&format!("/v1/namespaces/{}", percent_encode(&namespace))).await?;
    Ok(saved(StatusCode::CREATED, Project::new(&view, Vec::new()).record(), &[]))
}
