//! The settings page. It lists variables, environments, secrets and calendars, without values.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, NameError};
use serde::Deserialize;
use serde_json::{Value, json};

use super::dress::{Drawn, draw};
use super::form::{Form, back_to};
use super::mark;
use super::visit::Visit;
use crate::answer::At;
use crate::error::{Code, Failure};
use crate::page::Page;
use crate::time::Time;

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
    visit: &'a Visit,
    kinds: Vec<Kind>,
}

/// `GET /settings`.
pub(super) async fn list(visit: Visit) -> Drawn {
    let mut kinds = Vec::new();
    for (path, name, purpose) in KINDS {
        let found: Page<Setting> = visit.get(&format!("/v1/{path}"), &[("limit", "1000")]).await?;
        kinds.push(Kind { path, name, purpose, settings: found.items });
    }
    draw(&SettingsPage { visit: &visit, kinds })
}

/// `POST /settings/{kind}`: sets a variable or a secret.
pub(super) async fn set(At(kind): At<String>, visit: Visit, form: Form) -> Drawn {
    let path = path(&kind, &form)?;
    let body = json!({ "value": form.one("value") });
    visit.console.api.send::<Value>(Method::PUT, &path, &[], &body).await?;
    Ok(back_to("/settings"))
}

/// `POST /settings/{kind}/delete`.
pub(super) async fn delete(At(kind): At<String>, visit: Visit, form: Form) -> Drawn {
    let path = path(&kind, &form)?;
    visit.console.api.send::<Value>(Method::DELETE, &path, &[], &Value::Null).await?;
    Ok(back_to("/settings"))
}

fn path(kind: &str, form: &Form) -> Result<String, Failure> {
    let known = KINDS.iter().find(|known| known.0 == kind);
    let known = known
        .ok_or_else(|| Failure::new(Code::NoSuchRoute, format!("unknown setting kind {kind}")))?;
    let name: Result<Name, NameError> = form.one("name").parse();
    let name = name.map_err(|error| Failure::new(Code::Validation, error.to_string()))?;
    Ok(format!("/v1/{}/{name}", known.0))
}
