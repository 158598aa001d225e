//! The list of namespaces, and the limits, members and grants of the selected one.

use askama::Template;
use axum::http::Method;
use quorate_model::Role;
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::view::{NamespaceView, ShareView};
use serde_json::{Map, Value, json};

use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::error::ApiError;
use crate::server::request::Path;

/// The API field and the label of each quota.
const QUOTAS: [(&str, &str); 4] = [
    ("slots", "Slots"),
    ("live_runs", "Live runs"),
    ("backfills", "Backfills"),
    ("stored_bytes", "Stored bytes"),
];

#[derive(Template)]
#[template(path = "namespaces.html")]
struct NamespacesPage<'a> {
    context: &'a PageContext,
    all: Page<NamespaceView>,
    selected: NamespaceView,
    shares: Page<ShareView>,
}

impl NamespacesPage<'_> {
    /// Returns the field, the label and the limit of each quota. No limit is an empty string.
    fn quotas(&self) -> [(&'static str, &'static str, String); 4] {
        let set = json!(self.selected.quotas);
        let limit = |field: &str| set[field].as_u64().map(|it| it.to_string()).unwrap_or_default();
        QUOTAS.map(|(field, label)| (field, label, limit(field)))
    }
}

/// `GET /namespaces`.
pub(crate) async fn page(context: PageContext) -> PageResult {
    let all = context.get("/v1/namespaces", &[("limit", "1000")]).await?;
    let selected = context.get(&format!("/v1/namespaces/{}", context.namespace), &[]).await?;
    let shares = context.get("/v1/shares", &[("limit", "1000")]).await?;
    render(&NamespacesPage { context: &context, all, selected, shares })
}

/// `POST /namespaces/{act}`: creates a namespace, or changes the selected one.
pub(crate) async fn change(
    Path(act): Path<String>,
    context: PageContext,
    form: Form,
) -> PageResult {
    let text = |field: &str| Some(form.one(field).trim()).filter(|text| !text.is_empty());
    // An invalid number is passed on, so that the API reports the error.
    let number = |field: &str| {
        form.one(field).parse::<u64>().map_or_else(|_| json!(text(field)), Value::from)
    };
    let own = format!("/v1/namespaces/{}", context.namespace);
    let member = format!("{own}/members/{}", percent_encode(form.one("who").trim()));
    let grant = json!({"to": text("to"), "access": text("access"), "workflows": text("workflows")});
    let (method, path, body) = match act.as_str() {
        "create" => {
            let body = json!({"name": text("name"), "description": text("description")});
            (Method::POST, "/v1/namespaces".to_owned(), body)
        }
        "limit" => {
            let quotas = Map::from_iter(QUOTAS.map(|(field, _)| (field.to_owned(), number(field))));
            (Method::PATCH, own, json!({"weight": number("weight"), "quotas": quotas}))
        }
        "add" => (Method::PUT, member, json!({"role": text("role")})),
        "remove" => (Method::DELETE, member, Value::Null),
        "grant" => (Method::POST, format!("{own}/grants"), grant),
        "revoke" => (Method::POST, format!("{own}/grants/revoke"), grant),
        _ => return Err(ApiError::new(Code::NoSuchRoute, format!("unknown action {act}")).into()),
    };
    context.console.api.send::<Value>(method, &path, &[], &body).await?;
    Ok(back_to("/namespaces"))
}
