//! The form that starts a run of a stored workflow.

use std::collections::BTreeMap;

use askama::Template;
use quorate_expression::Zone;
use quorate_model::{Name, RunId};
use quorate_wire::error::Code;
use quorate_wire::view::{RunView, Started, WorkflowView};
use serde_json::{Value, json};

use super::later::local_date;
use crate::console::api::PageError;
use crate::console::context::PageContext;
use crate::console::form::params::{Params, is_template, text};
use crate::console::form::{Action, Field, Form, REPEAT_SUCCESSES, back_to};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::t;
use crate::planning::latest;
use crate::server::body::invalid;
use crate::server::error::ApiError;
use crate::server::request::Path;

#[derive(Template)]
#[template(path = "start.html")]
struct StartPage<'a> {
    context: &'a PageContext,
    workflow: &'a WorkflowView,
    earlier: Earlier,
}

/// The warnings of a start, which the run's own page does not have.
#[derive(Template)]
#[template(path = "started.html")]
struct StartedPage<'a> {
    context: &'a PageContext,
    started: Started,
}

impl StartPage<'_> {
    /// Returns the successes that the run was refused for repeating.
    fn repeats(&self) -> Vec<&str> {
        let errors = self.context.refusal.iter().flat_map(|it| &it.problem.errors);
        errors.filter(|it| it.repeats_success()).map(|it| it.message.as_str()).collect()
    }

    fn form(&self) -> Action<'_> {
        let Self { context, workflow, earlier } = self;
        let consent = Field::check(REPEAT_SUCCESSES, "Repeat it where needed");
        let date = Field::text("logical_time", "Logical date")
            .value(&earlier.logical_time)
            .hint("Write a day or a time, such as 2026-11-20 or 2026-11-20T09:30.")
            .hint("Empty means now, and last means the newest scheduled date.")
            .note(&t!("Dates are in {tz}.", workflow.timezone.as_str()));
        let variable = |name: &Name| {
            let field = Field::plain(format!("vars.{name}"), &t!("Variable {name}", name));
            let default =
                workflow.vars.get(name).map(|it| format!("{} {}", t!("default:"), text(it)));
            let value = earlier.vars.get(name).map(text).unwrap_or_default();
            field.value(value).note(&default.unwrap_or_default())
        };
        Action::sheet("verb|Run", context, &context.path)
            .with_query()
            .fields((!self.repeats().is_empty()).then_some(consent))
            .fields(earlier.params(workflow).fields())
            .more([date, earlier.labels()])
            .more(earlier.variables(workflow).map(variable))
            .or_back_to(format!("/workflows/{}", workflow.name))
    }
}

/// The values of the run that the form repeats. A field that is left unchanged keeps its exact
/// value, even if its text cannot express it.
#[derive(Default)]
struct Earlier {
    params: Value,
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
        let mut params = run.params.unwrap_or_else(|| json!({}));
        // What a default has computed, as from the date, is computed again for the new run.
        let app = &context.console.app;
        if let (Some(earlier), Some(params)) = (app.run(from)?, params.as_object_mut()) {
            let given = latest::params(app, &earlier, &earlier.definition, None);
            let is_computed = |name: &str| {
                let default = workflow.params.get(name).and_then(|it| it.default.as_ref());
                default.is_some_and(is_template) && !given.contains_key(name)
            };
            params.iter_mut().filter(|it| is_computed(it.0)).for_each(|it| *it.1 = Value::Null);
        }
        let (mut vars, mut parent) = (run.vars, run.parent);
        // A sub-workflow inherits the variables of its parent runs.
        while let Some(of) = parent.take()
            && let Ok(above) = context.get::<RunView>(&format!("/v1/runs/{}", of.run), &[]).await
        {
            (vars, parent) = (above.vars.into_iter().chain(vars).collect(), above.parent);
        }
        Ok(Self { params, logical_time, old_date, labels: run.labels, vars })
    }

    fn params<'p>(&'p self, workflow: &'p WorkflowView) -> Params<'p> {
        Params { object: "params", declared: &workflow.params, earlier: &self.params }
    }

    fn labels(&self) -> Field {
        Field::lines("labels", "Labels").pairs(&self.labels).hint("One KEY=VALUE per line.")
    }

    /// Lists the variables of the workflow, and the others of the earlier run.
    fn variables<'v>(&'v self, workflow: &'v WorkflowView) -> impl Iterator<Item = &'v Name> {
        let others = self.vars.keys().filter(|name| !workflow.vars.contains_key(*name));
        workflow.vars.keys().chain(others)
    }
}

/// `GET /workflows/{name}/run`. With `from`, the form is prefilled from that run.
pub(crate) async fn page(Path(name): Path<Name>, context: PageContext) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let earlier = Earlier::read(&context, &workflow).await?;
    render(&StartPage { context: &context, workflow: &workflow, earlier })
}

/// `POST /workflows/{name}/run`.
pub(crate) async fn submit(Path(name): Path<Name>, context: PageContext, form: Form) -> PageResult {
    let workflow: WorkflowView = context.get(&format!("/v1/workflows/{name}"), &[]).await?;
    let earlier = Earlier::read(&context, &workflow).await?;
    let definition = workflow.outline().ok_or_else(|| {
        let text = "is no longer valid; open it in the editor to see the errors";
        ApiError::new(Code::Validation, format!("{} {text}", workflow.name))
    })?;
    // The CLI reads values in the same way.
    let params = earlier.params(&workflow).values(&form, |name, text| {
        let read = quorate_spec::coerce(&definition, name.as_str(), text);
        read.map_err(|found| invalid(&format!("params.{name}"), found.message))
    });
    let mut request = form.request(&context)?;
    request.body["params"] = params?.into();
    if form.one("labels") == earlier.labels().text_value() {
        request.body["labels"] = json!(earlier.labels);
    }
    for name in earlier.variables(&workflow) {
        let typed = form.one(&format!("vars.{name}"));
        let same = earlier.vars.get(name).filter(|value| text(value) == typed).cloned();
        if let Some(value) = same.or_else(|| (!typed.is_empty()).then(|| json!(typed))) {
            request.body["vars"][name.as_str()] = value;
        }
    }
    let started: Started = request.send().await?;
    if started.warnings.is_empty() {
        return Ok(back_to(&format!("/runs/{}", started.id)));
    }
    render(&StartedPage { context: &context, started })
}
