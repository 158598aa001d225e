//! The settings page. It lists variables, environments, secrets and calendars, without values.

use askama::Template;
use axum::http::Method;
use quorate_model::Name;
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::server::error::ApiError;
use crate::server::request::Path;

/// The API path, title and description of each kind.
const KINDS: [(&str, &str, &str); 4] = [
    ("variables", "Variables", "available as vars.NAME in templates"),
    ("secrets", "Secrets", "available only to tasks that request them"),
    ("environments", "Environments", "selected with environment: NAME"),
    ("calendars", "Calendars", "limit the days of schedules that set calendar: NAME"),
];

/// The displayed fields of a setting. The value is deliberately not deserialized.
#[derive(Clone, Debug, Deserialize)]
struct Setting {
    name: Name,
    version: u32,
    updated_at: Time,
}

/// The settings of one kind.
struct Kind {
    path: &'static str,
    name: &'static str,
    purpose: &'static str,
    settings: Vec<Setting>,
}

#[derive(Template)]
#[template(path = "settings.html")]
struct SettingsPage<'a> {
    context: &'a PageContext,
    kinds: Vec<Kind>,
}

/// `GET /settings`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let mut kinds = Vec::new();
    for (path, name, purpose) in KINDS {
        let found: Page<Setting> =
            context.get(&format!("/v1/{path}"), &[("limit", "1000")]).await?;
        kinds.push(Kind { path, name, purpose, settings: found.items });
    }
    render(&SettingsPage { context: &context, kinds })
}

/// `POST /settings/{kind}`: sets a variable or a secret.
pub(crate) async fn set(Path(kind): Path<String>, context: PageContext, form: Form) -> PageResult {
    let path = path(&kind, &form)?;
    let body = json!({ "value": form.one("value") });
    context.console.api.send::<Value>(Method::PUT, &path, &[], &body).await?;
    Ok(back_to("/settings"))
}

/// `POST /settings/{kind}/delete`.
pub(crate) async fn delete(
    Path(kind): Path<String>,
    context: PageContext,
    form: Form,
) -> PageResult {
    let path = path(&kind, &form)?;
    context.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to("/settings"))
}

fn path(kind: &str, form: &Form) -> Result<String, ApiError> {
    let known = KINDS.iter().find(|known| known.0 == kind);
    let known = known
        .ok_or_else(|| ApiError::new(Code::NoSuchRoute, format!("unknown setting kind {kind}")))?;
    let name = Name::parse_full(form.one("name"));
    let name = name.map_err(|error| ApiError::new(Code::Validation, error.to_string()))?;
    Ok(format!("/v1/{}/{name}", known.0))
}
