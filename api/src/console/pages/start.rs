//! The form that starts a run of a stored workflow.

use std::collections::BTreeMap;

use askama::Template;
use axum::http::Method;
use quorate_expression::Zone;
use quorate_model::{Name, RunId};
use quorate_wire::error::{Code, Problem};
use quorate_wire::header::IDEMPOTENCY_KEY;
use quorate_wire::view::{RunView, Started, WorkflowView};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::later::local_date;
use crate::console::actions::REPEAT_SUCCESSES;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::{Form, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::console::widgets::field::{Field, attach_error, fields};
use crate::server::error::ApiError;
use crate::server::request::Path;

/// Prefix of the parameter fields, which keeps them from clashing with other fields.
const PARAM: &str = "params.";

/// Prefix of the variable fields.
const VAR: &str = "vars.";

#[derive(Template)]
#[template(path = "start.html")]
struct StartPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    fields: Vec<Field>,
    logical_time: &'a str,
    old_date: Option<&'a str>,
    labels: &'a str,
    vars: Vec<VarField>,
    /// The idempotency key, so that a double click starts only one run.
    key: Uuid,
    problem: Option<Box<Problem>>,
}

/// The warnings of a start, which the run's own page does not have.
#[derive(Template)]
#[template(path = "started.html")]
struct StartedPage<'a> {
    context: &'a PageContext,
    started: Started,
}

/// A variable of the workflow or of the earlier run. An empty field overrides nothing.
struct VarField {
    name: Name,
    text: String,
    default: String,
}

impl StartPage<'_> {
    /// Returns the successes that the run was refused for repeating.
    fn repeats(&self) -> Vec<&str> {
        let found = self.problem.iter().flat_map(|it| &it.errors).filter(|it| it.repeats_success());
        found.map(|it| it.message.as_str()).collect()
    }

    fn has_options(&self) -> bool {
        let vars = self.vars.iter().map(|var| var.text.as_str());
        vars.chain([self.logical_time, self.labels]).any(|text| !text.is_empty())
    }
}

/// The values of the run that the form repeats. A field that is left unchanged keeps its exact
/// value, even if one line of text cannot express it.
#[derive(Default)]
struct Earlier {
    params: Option<Value>,
    logical_time: String,
    /// The run's own name for its date, if the workflow's time zone has changed since.
    old_date: Option<String>,
    labels: BTreeMap<Name, String>,
    vars: BTreeMap<Name, Value>,
}

impl Earlier {
    async fn read(context: &PageContext, workflow: &WorkflowView) -> Result<Self, PageError> {
        let Ok(from) = context.param("from").parse::<RunId>() else { return Ok(Self::default()) };
        let run: RunView = context.get(&format!("/v1/runs/{from}"), &[]).await?;
        let zone = Zone::named(&workflow.timezone).unwrap_or_default();
        let local = zone.date_time(run.logical_time.0.0);
        let old_date = Some(local_date(&run)).filter(|old| *old != local);
        let is_exact = zone.unix_ms(&local) == Some(run.logical_time.0.0);
        let logical_time = if is_exact { local } else { run.logical_time.to_string() };
        let (mut vars, mut parent) = (run.vars, run.parent);
        // A sub-workflow inherits the variables of its parent runs.
        while let Some(of) = parent.take()
            && let Ok(above) = context.get::<RunView>(&format!("/v1/runs/{}", of.run), &[]).await
        {
            (vars, parent) = (above.vars.into_iter().chain(vars).collect(), above.parent);
        }
        Ok(Self { params: run.params, logical_time, old_date, labels: run.labels, vars })
    }

    fn labels_text(&self) -> String {
        let pairs = self.labels.iter().map(|(name, value)| format!("{name}={value}"));
        one_line(&pairs.collect::<Vec<_>>().join(", ").into())
    }

    fn var_fields(&self, workflow: &WorkflowView) -> Vec<VarField> {
        let others = self.vars.keys().filter(|name| !workflow.vars.contains_key(*name));
        let field = |name: &Name| VarField {
            name: name.clone(),
            text: self.vars.get(name).map(one_line).unwrap_or_default(),
            default: workflow.vars.get(name).map(one_line).unwrap_or_default(),
        };
        workflow.vars.keys().chain(others).map(field).collect()
    }

    fn var_values(&self, fields: &[VarField]) -> Map<String, Value> {
        let value = |VarField { name, text, .. }: &VarField| {
            let same = self.vars.get(name).filter(|value| one_line(value) == *text).cloned();
            Some((name.to_string(), same.or_else(|| (!text.is_empty()).then(|| json!(text)))?))
        };
        fields.iter().filter_map(value).collect()
    }
}

fn one_line(value: &Value) -> String {
    widgets::value(value).replace(['\r', '\n'], " ")
}

/// `GET /workflows/{name}/run`. With `from`, the form is prefilled from that run.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let (mut fields, earlier) =
        (fields(PARAM, &workflow.params), Earlier::read(&context, &workflow).await?);
    if let Some(params) = &earlier.params {
        for field in &mut fields {
            field.value = params.get(&field.label).map(widgets::value).unwrap_or_default();
        }
    }
    render(&StartPage {
        context: &context,
        workflow: &workflow,
        fields,
        logical_time: &earlier.logical_time,
        old_date: earlier.old_date.as_deref(),
        labels: &earlier.labels_text(),
        vars: earlier.var_fields(&workflow),
        key: Uuid::now_v7(),
        problem: None,
    })
}

/// `POST /workflows/{name}/run`.
pub(crate) async fn submit(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let mut fields = fields(PARAM, &workflow.params);
    let params = fill_in(&workflow, &mut fields, &form)?;
    let earlier = Earlier::read(&context, &workflow).await?;
    let mut vars = earlier.var_fields(&workflow);
    for var in &mut vars {
        form.one(&format!("{VAR}{}", var.name)).clone_into(&mut var.text);
    }
    let problem = if fields.iter().any(|field| field.fault.is_some()) {
        None
    } else {
        let is_same = form.one("labels") == earlier.labels_text();
        let labels =
            if is_same { json!(earlier.labels) } else { json!(labels(form.one("labels"))) };
        let mut body =
            json!({ "params": params, "labels": labels, "vars": earlier.var_values(&vars) });
        if !form.one("logical_time").is_empty() {
            body["logical_time"] = form.one("logical_time").into();
        }
        body[REPEAT_SUCCESSES] = (!form.one(REPEAT_SUCCESSES).is_empty()).into();
        let path = format!("/v1/workflows/{name}/runs");
        let key = [(IDEMPOTENCY_KEY, form.one("key"))];
        let key = if form.one("key").is_empty() { &key[..0] } else { &key[..] };
        match context.console.api.send::<Started>(Method::POST, &path, key, &body).await {
            Ok(started) if !started.warnings.is_empty() => {
                return render(&StartedPage { context: &context, started });
            }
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
        old_date: earlier.old_date.as_deref(),
        labels: form.one("labels"),
        vars,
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
    let definition = workflow.outline().ok_or_else(|| {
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
