//! Turns `startParams` into the parameters and variables of a run.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::to_bytes;
use quorate_expression::{RunFacts, Zone, references};
use quorate_import::live::{self, Posted};
use quorate_model::plan::Variables;
use quorate_model::{Json, Name, RunId};
use quorate_wire::encoding::percent_encode;
use quorate_wire::time::Time;
use quorate_wire::view::{BundleFileView, WorkflowView};
use serde_json::{Map, Value, json};

use crate::call::{Call, merged};
use crate::failure::{Failure, Result};
use crate::project::Project;
use crate::workflow::{Workflow, items, property, text};
use crate::{instance, save};

const NAME: &str = "startParams";

/// The limits on the labels that record parameters which no task reads.
const LABELS_MAX: usize = 32;
const LABEL_BYTES_MAX: usize = 256;

/// The folder in which an import keeps long scripts.
const SCRIPTS: &str = "scripts/";

const UNDECLARED_TIME: &str =
    "in a complement, only a global parameter can have a time placeholder; declare it as global";

const STAYS_TEXT: &str = "a script would get its quotes, escapes or commands as text; send the final \
    value, and quote the parameter in the script";

/// The meaning of a given value.
enum Meaning {
    /// The same as the default of the parameter.
    Default,
    Fixed(String),
    /// A template that each run of a backfill evaluates.
    Dated(String),
}

/// Returns the fields of a start that hold the values. `at` is the time of the run, or `None` for a
/// backfill.
pub(super) async fn read(
    call: &Call,
    project: &Project,
    workflow: &Workflow,
    at: Option<Time>,
) -> Result<Value> {
    let (view, definition, given) = (&workflow.view, workflow.definition(), given(call)?);
    let [mut params, mut vars, mut placeholders, mut labels, mut dated] =
        [(); 5].map(|()| Map::new());
    let is_declared = |name: &str| view.params.contains_key(live::parameter_name(name).as_str());
    let may_be_code = |value: &str| value.contains(['\'', '"', '\\', '`']) || value.contains("$(");
    let beyond = if given.iter().any(|(name, value)| !is_declared(name) || may_be_code(value)) {
        Beyond::read(call, project, workflow).await?
    } else {
        Beyond::default()
    };
    for (name, value) in given {
        let what = format!("cannot set `{name:.100}` in {}", workflow.listed.name);
        let refuse = |why: &str| call.invalid(NAME, &format!("{what}: {why}"));
        // From 3.2.1, a start overrides the parameters of tasks, which the importer has filled in.
        if call.options.since(2) && is_shadowed(workflow, &name, &value) {
            return Err(refuse("a task has its own parameter with that name; rename one of them"));
        }
        let is_default = |one: &Value| one["prop"] == name && text(&one["value"]) == value;
        if !value.is_empty() && items(&definition["globalParamList"]).iter().any(is_default) {
            continue;
        }
        let new = live::parameter_name(&name);
        let (declared, has_password) = (view.params.get(&*new), live::has_password(&name, &value));
        if declared.is_none() {
            if items(&definition["globalParamList"]).iter().any(|one| one["prop"] == name) {
                return Err(refuse("its value was filled in when the workflow was stored"));
            } else if beyond.needs_declaration(&name, &new) {
                return Err(refuse(
                    "a sub-workflow or a long script reads it; declare it as global",
                ));
            } else if mentions(view, &name) {
                placeholders.insert(name.clone(), new.clone().into());
            } else if !beyond
                .callees
                .iter()
                .chain([view])
                .any(|it| reads_variable(&it.source, &new))
            {
                // A variable would set the run apart from the other runs of its date.
                let label = format!("{}{name}", instance::PARAM_LABEL);
                let fits = label.parse::<Name>().is_ok() && value.len() <= LABEL_BYTES_MAX;
                if fits && !has_password && labels.len() < LABELS_MAX {
                    labels.insert(label, value.into());
                }
                continue;
            }
        }
        if has_password {
            return Err(refuse("a run stores its parameters unencrypted; use a secret"));
        }
        if beyond.would_interpret(view, &name, &value) {
            return Err(refuse(STAYS_TEXT));
        }
        let default = declared.and_then(|param| param.default.as_ref());
        let value = evaluate(call, workflow, value, default, at).await;
        match (value.map_err(|failure| refuse(&failure.message))?, declared) {
            (Meaning::Default, _) => None,
            (Meaning::Fixed(it), Some(param)) => params.insert(new, typed(&json!(param.kind), it)),
            (Meaning::Fixed(it), None) => vars.insert(new, it.into()),
            (Meaning::Dated(template), Some(_)) => dated.insert(new, template.into()),
            (Meaning::Dated(_), None) => return Err(refuse(UNDECLARED_TIME)),
        };
    }
    // The importer gives no time zone to a workflow that reads no time.
    let zone = view.origin.as_ref().map(|_| &call.options.timezone);
    let mut fields = json!({"params": params, "vars": vars, "placeholders": placeholders});
    if !dated.is_empty() {
        fields["dated_params"] = json!({"templates": dated, "timezone": zone});
    }
    Ok(merged(fields, at.map(|_| json!({"labels": labels})).unwrap_or_default()))
}

fn is_shadowed(workflow: &Workflow, name: &str, value: &str) -> bool {
    let tasks = workflow.posted_tasks().iter();
    let mut locals = tasks.flat_map(|task| items(&task["taskParams"]["localParams"]));
    let is_other = |own: String| own != value && own != format!("${{{name}}}");
    live::is_shadowed(&workflow.view.source, name)
        || locals
            .any(|it| it["prop"] == name && it["direct"] != "OUT" && is_other(text(&it["value"])))
}

/// Whether the importer has left `${name}` in the workflow, because no parameter had that name.
fn mentions(view: &WorkflowView, name: &str) -> bool {
    let placeholder = format!("${{{name}}}");
    let defaults = view.params.values().filter_map(|param| param.default.as_ref());
    let mut documents = view.tasks.iter().map(|task| &task.params).chain(defaults);
    documents.any(|document| document.to_string().contains(&placeholder))
        || view.tasks.iter().flat_map(|task| task.env.values()).any(|it| it.contains(&placeholder))
}

/// The parts of a run outside its workflow file, where a start cannot replace a placeholder.
#[derive(Default)]
struct Beyond {
    /// The sub-workflows of all levels.
    callees: Vec<WorkflowView>,
    scripts: Vec<String>,
}

impl Beyond {
    async fn read(call: &Call, project: &Project, workflow: &Workflow) -> Result<Self> {
        let (callees, mut scripts) = (workflow.descendants(call, project).await?, Vec::new());
        let bundles: BTreeSet<_> =
            callees.iter().chain([&workflow.view]).filter_map(|view| view.bundle).collect();
        for bundle in bundles {
            let (base, selector) = (format!("/v1/bundles/{bundle}/files"), project.selector());
            let files: Vec<BundleFileView> = call.api.all(&format!("{base}?{selector}")).await?;
            for file in files.iter().filter(|file| file.path.starts_with(SCRIPTS)) {
                let uri = format!("{base}/{}?{selector}", percent_encode(&file.path));
                let bytes = to_bytes(call.api.open(&uri).await?.into_body(), usize::MAX).await;
                scripts.push(String::from_utf8_lossy(&bytes.map_err(Failure::internal)?).into());
            }
        }
        Ok(Self { callees, scripts })
    }

    fn needs_declaration(&self, name: &str, new: &str) -> bool {
        self.callees.iter().any(|view| view.params.contains_key(new) || mentions(view, name))
            || self.scripts.iter().any(|script| script.contains(&format!("${{{name}}}")))
    }

    /// Whether DolphinScheduler would run the value as shell code, here or in the workflow itself.
    fn would_interpret(&self, view: &WorkflowView, name: &str, value: &str) -> bool {
        let mut tasks = self.callees.iter().chain([view]).flat_map(|view| &view.tasks);
        tasks.any(|task| live::would_interpret(&task.params, name, value))
            || live::would_interpret(&json!(self.scripts), name, value)
    }
}

pub(super) fn given(call: &Call) -> Result<Vec<(String, String)>> {
    let shape = "an object, or a list of IN parameters with `prop` and `value`";
    let bad = || call.invalid(NAME, &format!("must be {shape}"));
    let pair = |one: &Value| {
        let name = one["prop"].as_str().filter(|_| one["direct"] != "OUT").ok_or_else(bad)?;
        Ok((name.to_owned(), text(&one["value"])))
    };
    match call.json(NAME, shape)? {
        None => Ok(Vec::new()),
        Some(Value::Object(all)) => {
            let all = all.into_iter().filter(|(_, value)| !value.is_null());
            Ok(all.map(|(name, value)| (name, text(&value))).collect())
        }
        Some(Value::Array(all)) => all.iter().map(pair).collect(),
        Some(_) => Err(bad()),
    }
}

/// DolphinScheduler has only strings. `/v1` reports a text that does not fit the type.
fn typed(kind: &Value, value: String) -> Value {
    let is_text = ["string", "date", "datetime"].contains(&kind.as_str().unwrap_or_default());
    serde_json::from_str(&value).ok().filter(|_| !is_text).unwrap_or(Value::String(value))
}

fn reads_variable(source: &str, name: &str) -> bool {
    let goes_on = |rest: &str| rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
    source.split(&format!("vars.{name}")).skip(1).any(|rest| !goes_on(rest))
}

/// Evaluates a value such as `$[yyyyMMdd-1]`, by importing it as the default of a parameter.
async fn evaluate(
    call: &Call,
    workflow: &Workflow,
    value: String,
    default: Option<&Value>,
    at: Option<Time>,
) -> Result<Meaning> {
    if !value.contains("$[") && !value.contains("${") {
        return Ok(Meaning::Fixed(value));
    }
    let unknown = || Failure::bad("only time placeholders are supported; send the final value");
    let task =
        json!({"code": 1, "name": "a", "taskType": "SHELL", "taskParams": {"rawScript": "date"}});
    let definition = json!({"name": "a", "globalParamList": [property("given", &value.into())]});
    let export = json!({"processDefinition": definition, "taskDefinitionList": [task]});
    let (name, zone) = (workflow.view.name.local(), &call.options.timezone);
    let file = save::convert(Posted::new(export, name, call.options.version, zone)).await?.file;
    let parsed = quorate_spec::parse(&file, None).map_err(|_| unknown())?;
    let template = &parsed.definition.params.get("given").ok_or_else(unknown)?.default;
    let template = template.as_ref().map(Json::value);
    if template.as_ref() == default {
        return Ok(Meaning::Default);
    }
    let template = template.as_ref().map(text).unwrap_or_default();
    let reads_run = references(&template).is_ok_and(|paths| !paths.is_empty());
    if at.is_none() && reads_run {
        return Ok(Meaning::Dated(template));
    }
    let at = at.map_or(0, |at| at.0.0);
    let facts = RunFacts {
        id: RunId::default().to_string(),
        trigger: "manual".to_owned(),
        logical_time_ms: at,
        data_since_ms: at,
        zone: Zone::clone(&call.options.zone),
    };
    let (definition, no_vars) = (&parsed.definition, BTreeMap::new());
    let vars = Variables::new(Default::default(), definition, &no_vars);
    let resolved = quorate_spec::given_to_run(&parsed.name, definition, &Map::new(), &facts, vars);
    Ok(Meaning::Fixed(text(&resolved.map_err(|_| unknown())?.params.value()["given"])))
}
