//! The pages that list, edit and test connections.

use std::collections::BTreeMap;

use askama::Template;
use axum::http::{Method, header};
use quorate_model::Name;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::{Connection, ConnectionView, Put, Started};
use serde_json::{Value, json};

use crate::console::actions::Action;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::error::ApiError;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "connections.html")]
struct ConnectionsPage<'a> {
    context: &'a PageContext,
    connections: Page<ConnectionView>,
    form: Connection,
}

/// `GET /connections`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let connections = context.get_page("/v1/connections", &[]).await?;
    render(&ConnectionsPage { context: &context, connections, form: Connection::default() })
}

#[derive(Template)]
#[template(path = "connection.html")]
struct ConnectionPage<'a> {
    context: &'a PageContext,
    one: &'a ConnectionView,
    form: &'a Connection,
}

/// `GET /connections/{name}`.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let one: ConnectionView = context.get(&format!("/v1/connections/{name}"), &[]).await?;
    render(&ConnectionPage { context: &context, one: &one, form: &one.connection.content })
}

/// `POST /connections`: creates a connection.
pub(crate) async fn create(context: PageContext, form: Form) -> PageResult {
    let name = form.one("name").trim().parse::<Name>().map_err(|_| {
        ApiError::new(Code::Validation, "invalid name; use letters, digits, '.', '_' or '-'")
    })?;
    let (path, if_new) = (format!("/v1/connections/{name}"), [(header::IF_NONE_MATCH, "*")]);
    let put: Put = context.console.api.send(Method::PUT, &path, &if_new, &body(&form)).await?;
    Ok(back_to(&format!("/connections/{}", put.name)))
}

/// `POST /connections/{name}`: replaces a connection.
pub(crate) async fn update(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let path = format!("/v1/connections/{name}");
    context.console.api.send::<Put>(Method::PUT, &path, &[], &body(&form)).await?;
    Ok(back_to(&format!("/connections/{name}")))
}

fn body(form: &Form) -> Value {
    let text = |field| Some(form.one(field).trim()).filter(|text| !text.is_empty());
    let lines = |field| form.one(field).lines().map(str::trim).filter(|line| !line.is_empty());
    let mut options: BTreeMap<&str, String> = BTreeMap::new();
    for (key, value) in lines("options").map(|line| line.split_once('=').unwrap_or((line, ""))) {
        // A value with several lines repeats its key.
        let all = options.entry(key.trim()).and_modify(|all| all.push('\n')).or_default();
        all.push_str(value.trim());
    }
    let password = match (form.one("password"), text("key")) {
        ("", Some(key)) => Some(key.replace("\r\n", "\n")),
        ("", None) => text("no_password").map(|_| String::new()),
        (password, _) => Some(password.to_owned()),
    };
    json!({
        "url": form.one("url"), "user": text("user"), "password": password,
        "secret": text("secret"), "driver": text("driver"), "options": options,
        "jars": lines("jars").collect::<Vec<_>>(),
    })
}

/// `POST /connections/{name}/test`: starts the test, and shows its run.
pub(crate) async fn test(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/connections/{name}/test");
    let run: Started = context.console.api.send(Method::POST, &path, &[], &json!({})).await?;
    Ok(back_to(&format!("/runs/{}", run.id)))
}

/// `POST /connections/{name}/delete`.
pub(crate) async fn delete(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let path = format!("/v1/connections/{name}");
    context.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to("/connections"))
}
