//! What people do by a button: a form goes to the same path of the API, field by field.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use quorate_model::{Name, RunId};
use serde_json::{Map, Value, json};

use super::dress::Drawn;
use super::form::{Form, back_to};
use super::visit::{Visit, remember};

/// What is filled in for an approval is named so, before its own name.
pub(super) const INPUT: &str = "inputs.";

/// Set wherever a form has it: who answers for what is held does not mean what runs by now.
const ONLY_HELD: &str = "only_held";

/// Where to go on; no field of the API.
pub(super) const BACK: &str = "back";

/// A button that asks who and why before it does something.
#[derive(Clone, Debug, Template)]
#[template(path = "act.html")]
pub(super) struct Act<'a> {
    visit: &'a Visit,
    label: &'static str,
    /// What it is done to, where its form would be taken for one that can be left.
    what: &'static str,
    path: String,
    explanation: &'static str,
    /// Whether it cannot be taken back.
    is_grave: bool,
    /// Presses it.
    key: &'static str,
    /// What the API calls the reason.
    said: &'static str,
    /// What it is about besides its path.
    only: Option<(&'static str, String)>,
}

impl HtmlSafe for Act<'_> {}

impl<'a> Act<'a> {
    /// Does to one of the `runs`, `workflows` or `workers` what its label says.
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

    /// Does to a task of a run what its label says.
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

    /// Says one thing more to the API.
    pub(super) fn only(self, name: &'static str, value: &impl Display) -> Self {
        Self { only: Some((name, value.to_string())), ..self }
    }

    pub(super) fn key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    /// Names what it is done to on the last button, too.
    pub(super) fn the(self, what: &'static str) -> Self {
        Self { what, ..self }
    }

    pub(super) fn grave(self, key: &'static str) -> Self {
        Self { is_grave: true, key, ..self }
    }
}

/// `POST` to anything that the API can do to a run, a task, a workflow, a worker or the cluster.
pub(super) async fn send(visit: Visit, form: Form) -> Drawn {
    press(&visit, &form).await
}

/// Does what the path says that a form was sent to.
pub(super) async fn press(visit: &Visit, form: &Form) -> Drawn {
    let path = format!("/v1{}", visit.path);
    let body = Value::Object(fields(form));
    let answer: Value = visit.console.api.send(Method::POST, &path, &[], &body).await?;
    // Whoever began a run wants to see it.
    let begun = answer.get("workflow").and_then(|_| answer["id"].as_str());
    let begun = begun.map(|run| format!("/runs/{run}"));
    let mut response = back_to(begun.as_deref().unwrap_or_else(|| form.one(BACK)));
    if !form.one("by").is_empty() {
        remember(&mut response, "by", form.one("by"));
    }
    Ok(response)
}

/// The fields as the API takes them. What was left empty was not said.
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
