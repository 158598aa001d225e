//! The form that starts a run of a stored workflow.

use askama::Template;
use axum::http::Method;
use quorate_model::{Name, RunId};
use quorate_spec::Parsed;
use quorate_wire::error::{Code, Problem};
use quorate_wire::header::IDEMPOTENCY_KEY;
use quorate_wire::view::{RunView, Started, WorkflowView};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::widgets;
use crate::console::widgets::field::{Field, attach_error, fields};
use crate::server::error::ApiError;
use crate::server::request::Path;

/// Prefix of the parameter fields, which keeps them from clashing with other fields.
const PARAM: &str = "params.";

#[derive(Template)]
#[template(path = "start.html")]
struct StartPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    fields: Vec<Field>,
    logical_time: &'a str,
    labels: &'a str,
    /// The idempotency key, so that a double click starts only one run.
    key: Uuid,
    problem: Option<Box<Problem>>,
}

/// `GET /workflows/{name}/run`. With `from`, the form is prefilled from that run.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let mut fields = fields(PARAM, &workflow.params);
    if let Ok(from) = context.param("from").parse::<RunId>() {
        let run: RunView = context.get(&format!("/v1/runs/{from}"), &[]).await?;
        for field in &mut fields {
            let given = run.params.as_ref().and_then(|params| params.get(&field.label));
            field.value = given.map(widgets::value).unwrap_or_default();
        }
    }
    let (workflow, key) = (&workflow, Uuid::now_v7());
    let (logical_time, labels, problem) = ("", "", None);
    render(&StartPage { context: &context, workflow, fields, logical_time, labels, key, problem })
}

/// `POST /workflows/{name}/run`.
pub(crate) async fn submit(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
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
        match context.console.api.send::<Started>(Method::POST, &path, key, &body).await {
            Ok(started) => return Ok(back_to(&format!("/runs/{}", started.id))),
            Err(PageError(problem)) => Some(problem),
        }
    };
    for fault in problem.iter().flat_map(|problem| &problem.errors) {
        attach_error(&mut fields, fault);
    }
    render(&StartPage {
        context: &context,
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
) -> Result<Map<String, Value>, ApiError> {
    let mut params = Map::new();
    // Parse values as the CLI does, so that both interpret them the same way.
    let parsed = quorate_spec::parse(&workflow.source, Some(workflow.name.as_str()));
    // The workflow may have been stored by a release with other validation rules.
    let Parsed { definition, .. } = parsed.map_err(|_| {
        let text = "is no longer valid; open it in the editor to see the errors";
        ApiError::new(Code::Validation, format!("{} {text}", workflow.name))
    })?;
    for field in fields {
        field.value = form.one(&field.name).replace("\r\n", "\n");
        if field.value.is_empty() && !field.empty_is_value() {
            continue;
        }
        match quorate_spec::coerce(&definition, &field.label, &field.value) {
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
