//! Action buttons. A submitted form is forwarded, field by field, to the same path of the API.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use quorate_model::{Name, RunId};
use serde_json::{Map, Value, json};

use super::context::{PageContext, set_cookie};
use super::form::{Form, back_to};
use super::render::PageResult;
use super::translate::Translate;

/// Prefix of the form fields that hold an approval's inputs.
pub(crate) const INPUT: &str = "inputs.";

/// Sent as `true` if the form has it, so that a decision on a held task cannot affect an attempt
/// that has started since.
const ONLY_HELD: &str = "only_held";

/// The option of a rerun that repeats no success. Sent as `true` if the form or the query has it.
pub(crate) const KEEP_RESULTS: &str = "keep_results";

/// The consent of a user who has seen that a plan repeats a success. Sent as `true` if the form has it.
pub(crate) const REPEAT_SUCCESSES: &str = "repeat_successes";

/// The form field with the page to return to. It is not sent to the API.
pub(crate) const BACK: &str = "back";

/// A button that asks for a reason before it acts, and for a name if nobody is signed in.
#[derive(Clone, Debug, Template)]
#[template(path = "action.html")]
pub(crate) struct Action<'a> {
    context: &'a PageContext,
    label: &'static str,
    /// The object, shown on the confirm button where "Cancel" could be read as closing the form.
    what: &'static str,
    path: String,
    /// Tells apart the buttons of several rows that have the same path.
    row: String,
    explanation: &'static str,
    /// Whether the action is irreversible.
    is_destructive: bool,
    /// The keyboard shortcut.
    key: &'static str,
    /// The name of the API field for the reason. Empty if the route has none.
    reason_field: &'static str,
    /// An extra field that narrows the action.
    only: Option<(&'static str, String)>,
    /// Whether the button opens a page with a plan, which has the form.
    is_link: bool,
}

impl HtmlSafe for Action<'_> {}

impl<'a> Action<'a> {
    /// Creates a button for one of `runs`, `workflows` or `workers`. The label is also the verb.
    pub(crate) fn new(
        context: &'a PageContext,
        kind: &str,
        id: &impl Display,
        label: &'static str,
        explanation: &'static str,
    ) -> Self {
        // A prefix, as in `run|Cancel`, only selects the translation.
        let verb = label.rsplit('|').next().unwrap_or(label);
        let path = format!("/{kind}/{id}/{}", verb.to_lowercase());
        let (what, is_destructive, key, reason_field, only) = ("", false, "", "reason", None);
        Self {
            context,
            label,
            what,
            path,
            row: String::new(),
            explanation,
            is_destructive,
            key,
            reason_field,
            only,
            is_link: false,
        }
    }

    /// Creates a button for a task. The label is also the verb.
    pub(crate) fn task(
        context: &'a PageContext,
        run: &RunId,
        task: &Name,
        label: &'static str,
        explanation: &'static str,
    ) -> Self {
        let path = format!("/runs/{run}/tasks/{task}/{}", label.to_lowercase().replace(' ', "-"));
        Self {
            path,
            reason_field: "comment",
            ..Self::new(context, "runs", run, label, explanation)
        }
    }

    /// Creates a link to the plan for a rerun of a finished run.
    pub(crate) fn rerun(context: &'a PageContext, run: &RunId, label: &'static str) -> Self {
        let path = format!("/runs/{run}/retry");
        Self { path, is_link: true, ..Self::new(context, "runs", run, label, "") }
    }

    /// Omits the name and reason fields, for an API route that does not accept them.
    pub(crate) fn without_reason(self) -> Self {
        Self { reason_field: "", ..self }
    }

    /// Adds an extra field to the request.
    pub(crate) fn only(self, name: &'static str, value: &impl Display) -> Self {
        Self { only: Some((name, value.to_string())), ..self }
    }

    /// Places the button in the row of a task.
    pub(crate) fn in_row(self, task: &Name) -> Self {
        Self { row: format!(":{task}"), ..self }
    }

    pub(crate) fn key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    /// Names the object on the confirm button.
    pub(crate) fn confirm_as(self, what: &'static str) -> Self {
        Self { what, ..self }
    }

    pub(crate) fn destructive(self, key: &'static str) -> Self {
        Self { is_destructive: true, key, ..self }
    }
}

/// `POST` for any API action on a run, task, workflow, worker or the cluster.
pub(crate) async fn send(context: PageContext, form: Form) -> PageResult {
    forward_form(&context, &form).await
}

/// Forwards a form to the API route with the same path, then redirects.
pub(crate) async fn forward_form(context: &PageContext, form: &Form) -> PageResult {
    let path = format!("/v1{}", context.path);
    let body = Value::Object(fields(form));
    let reply: Value = context.console.api.send(Method::POST, &path, &[], &body).await?;
    // If the action started a run, redirect to that run.
    let started = reply.get("workflow").and_then(|_| reply["id"].as_str());
    let started = started.map(|run| format!("/runs/{run}"));
    let mut response = back_to(started.as_deref().unwrap_or_else(|| form.one(BACK)));
    if !form.one("by").is_empty() {
        set_cookie(&mut response, "by", form.one("by"));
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
        let value = if [ONLY_HELD, KEEP_RESULTS, REPEAT_SUCCESSES].contains(&name) {
            json!(true)
        } else {
            json!(value)
        };
        into.insert(name.to_owned(), value);
    }
    if !inputs.is_empty() {
        fields.insert("inputs".to_owned(), Value::Object(inputs));
    }
    fields
}
