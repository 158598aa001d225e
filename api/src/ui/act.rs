//! Action buttons. A submitted form is forwarded, field by field, to the same path of the API.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use quorate_model::{Name, RunId};
use serde_json::{Map, Value, json};

use super::dress::Drawn;
use super::form::{Form, back_to};
use super::visit::{Visit, remember};

/// Prefix of the form fields that hold an approval's inputs.
pub(super) const INPUT: &str = "inputs.";

/// Sent as `true` if the form has it, so that a decision on a held task cannot affect an attempt
/// that has started since.
const ONLY_HELD: &str = "only_held";

/// The form field with the page to return to. It is not sent to the API.
pub(super) const BACK: &str = "back";

/// A button that asks for a name and a reason before it acts.
#[derive(Clone, Debug, Template)]
#[template(path = "act.html")]
pub(super) struct Act<'a> {
    visit: &'a Visit,
    label: &'static str,
    /// The object, shown on the confirm button where "Cancel" could be read as closing the form.
    what: &'static str,
    path: String,
    explanation: &'static str,
    /// Whether the action is irreversible.
    is_grave: bool,
    /// The keyboard shortcut.
    key: &'static str,
    /// The name of the API field for the reason.
    said: &'static str,
    /// An extra field that narrows the action.
    only: Option<(&'static str, String)>,
}

impl HtmlSafe for Act<'_> {}

impl<'a> Act<'a> {
    /// Creates a button for one of `runs`, `workflows` or `workers`. The label is also the verb.
    pub(super) fn new(
        visit: &'a Visit,
        kind: &str,
        id: &impl Display,
        label: &'static str,
        explanation: &'static str,
    ) -> Self {
        let path = format!("/{kind}/{id}/{}", label.to_lowercase());
        let (what, is_grave, key, said, only) = ("", false, "", "reason", None);
        Self { visit, label, what, path, explanation, is_grave, key, said, only }
    }

    /// Creates a button for a task. The label is also the verb.
    pub(super) fn task(
        visit: &'a Visit,
        run: &RunId,
        task: &Name,
        label: &'static str,
        explanation: &'static str,
    ) -> Self {
        let path = format!("/runs/{run}/tasks/{task}/{}", label.to_lowercase().replace(' ', "-"));
        Self { path, said: "comment", ..Self::new(visit, "runs", run, label, explanation) }
    }

    /// Adds an extra field to the request.
    pub(super) fn only(self, name: &'static str, value: &impl Display) -> Self {
        Self { only: Some((name, value.to_string())), ..self }
    }

    pub(super) fn key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    /// Names the object on the confirm button.
    pub(super) fn the(self, what: &'static str) -> Self {
        Self { what, ..self }
    }

    pub(super) fn grave(self, key: &'static str) -> Self {
        Self { is_grave: true, key, ..self }
    }
}

/// `POST` for any API action on a run, task, workflow, worker or the cluster.
pub(super) async fn send(visit: Visit, form: Form) -> Drawn {
    press(&visit, &form).await
}

/// Forwards a form to the API route with the same path, then redirects.
pub(super) async fn press(visit: &Visit, form: &Form) -> Drawn {
    let path = format!("/v1{}", visit.path);
    let body = Value::Object(fields(form));
    let reply: Value = visit.console.api.send(Method::POST, &path, &[], &body).await?;
    // If the action started a run, redirect to that run.
    let started = reply.get("workflow").and_then(|_| reply["id"].as_str());
    let started = started.map(|run| format!("/runs/{run}"));
    let mut response = back_to(started.as_deref().unwrap_or_else(|| form.one(BACK)));
    if !form.one("by").is_empty() {
        remember(&mut response, "by", form.one("by"));
    }
    Ok(response)
}

/// Converts a form to an API request body. Empty fields are omitted.
fn fields(form: &Form) -> Map<String, Value> {
    let (mut fields, mut inputs) = (Map::new(), Map::new());
    for (name, value) in form.0.iter().filter(|(name, value)| name != BACK && !value.is_empty()) {
        let (into, name) = match name.strip_prefix(INPUT) {
            Some(name) => (&mut inputs, name),
            None => (&mut fields, name.as_str()),
        };
        let value = if name == ONLY_HELD { json!(true) } else { json!(value) };
        into.insert(name.to_owned(), value);
    }
    if !inputs.is_empty() {
        fields.insert("inputs".to_owned(), Value::Object(inputs));
    }
    fields
}
