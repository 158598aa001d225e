//! The form that starts a run of a stored workflow.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, RunId};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::api::Trouble;
use super::dress::{Drawn, draw};
use super::field::{Field, blame, fields};
use super::form::{Form, back_to};
use super::mark;
use super::visit::Visit;
use crate::answer::At;
use crate::error::{Code, Failure, Problem};
use crate::request::IDEMPOTENCY_KEY;
use crate::spec::{self, Parsed};
use crate::view::{RunView, Started, WorkflowView};

/// Prefix of the parameter fields, which keeps them from clashing with other fields.
const PARAM: &str = "params.";

#[derive(Template)]
#[template(path = "start.html")]
struct StartPage<'a> {
    visit: &'a Visit,
    workflow: &'a WorkflowView,
    fields: Vec<Field>,
    logical_time: &'a str,
    labels: &'a str,
    /// The idempotency key, so that a double click starts only one run.
    key: Uuid,
    problem: Option<Box<Problem>>,
}

/// `GET /workflows/{name}/run`. With `from`, the form is prefilled from that run.
pub(super) async fn page(At(name): At<Name>, visit: Visit) -> Drawn {
    let workflow: WorkflowView = visit.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let mut fields = fields(PARAM, &workflow.params);
    if let Ok(from) = visit.asked("from").parse::<RunId>() {
        let run: RunView = visit.get(&format!("/v1/runs/{from}"), &[]).await?;
        for field in &mut fields {
            let given = run.params.as_ref().and_then(|params| params.get(&field.label));
            field.value = given.map(mark::value).unwrap_or_default();
        }
    }
    let (workflow, key) = (&workflow, Uuid::now_v7());
    let (logical_time, labels, problem) = ("", "", None);
    draw(&StartPage { visit: &visit, workflow, fields, logical_time, labels, key, problem })
}

/// `POST /workflows/{name}/run`.
pub(super) async fn submit(At(name): At<Name>, visit: Visit, form: Form) -> Drawn {
    let workflow: WorkflowView = visit.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let mut fields = fields(PARAM, &workflow.params);
    let params = fill_in(&workflow, &mut fields, &form)?;
    let problem = if fields.iter().any(|field| field.fault.is_some()) {
        None
    } else {
        let mut body = json!({ "params": params, "labels": labels(form.one("labels")) });
        if !form.one("logical_time").is_empty() {
            body["logical_time"] = form.one("logical_time").into();
        }
        let path = format!("/v1/workflows/{name}/runs");
        let key = [(IDEMPOTENCY_KEY, form.one("key"))];
        let key = if form.one("key").is_empty() { &key[..0] } else { &key[..] };
        match visit.console.api.send::<Started>(Method::POST, &path, key, &body).await {
            Ok(started) => return Ok(back_to(&format!("/runs/{}", started.id))),
            Err(Trouble(problem)) => Some(problem),
        }
    };
    for fault in problem.iter().flat_map(|problem| &problem.errors) {
        blame(&mut fields, fault);
    }
    draw(&StartPage {
        visit: &visit,
        workflow: &workflow,
        fields,
        logical_time: form.one("logical_time"),
        labels: form.one("labels"),
        key: Uuid::now_v7(),
        problem,
    })
}

/// Parses the submitted parameters by type. Errors are attached to their fields.
fn fill_in(
    workflow: &WorkflowView,
    fields: &mut [Field],
    form: &Form,
) -> Result<Map<String, Value>, Failure> {
    let mut params = Map::new();
    // Parse values as the CLI does, so that both interpret them the same way.
    let parsed = spec::parse(&workflow.source, Some(workflow.name.as_str()));
    // The workflow may have been stored by a release with other validation rules.
    let Parsed { definition, .. } = parsed.map_err(|_| {
        let text = "is no longer valid; open it in the editor to see the errors";
        Failure::new(Code::Validation, format!("{} {text}", workflow.name))
    })?;
    for field in fields {
        field.value = form.one(&field.name).replace("\r\n", "\n");
        if field.value.is_empty() && !field.takes_empty() {
            continue;
        }
        match spec::coerce(&definition, &field.label, &field.value) {
            Ok(value) => drop(params.insert(field.label.clone(), value)),
            Err(found) => field.fault = Some(found.message),
        }
    }
    Ok(params)
}

/// Parses labels such as `team=data, tier=gold`. A label without `=` has an empty value.
fn labels(text: &str) -> Map<String, Value> {
    let pairs = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (name.trim().to_owned(), Value::from(value.trim()))
    };
    pairs.map(pair).collect()
}
