//! Turns `startParams` into the parameters and variables of a run.

use std::collections::BTreeMap;

use quorate_expression::{RunFacts, Zone};
use quorate_import::live::{self, Posted};
use quorate_model::plan::Variables;
use quorate_model::{Json, RunId};
use quorate_wire::time::Time;
use serde_json::{Map, Value, json};

use crate::call::Call;
use crate::failure::{Failure, Result};
use crate::save;
use crate::workflow::{Workflow, items, property, text};

const NAME: &str = "startParams";

/// Returns the fields `params` and `vars`. `at` is the time of the run, or `None` for a backfill.
pub(super) async fn read(call: &Call, workflow: &Workflow, at: Option<Time>) -> Result<Value> {
    let (view, definition) = (&workflow.view, workflow.definition());
    let (mut params, mut vars) = (Map::new(), Map::new());
    for (name, value) in given(call)? {
        let refuse = |why: &str| call.invalid(NAME, &format!("cannot set `{name:.100}`: {why}"));
        // From 3.2.1, a start overrides the parameters of tasks, which the importer has filled in.
        if call.options.since(2) && live::is_shadowed(&view.source, &name) {
            return Err(refuse("a task has its own parameter with that name; rename one of them"));
        }
        let is_default = |one: &Value| one["prop"] == name && text(&one["value"]) == value;
        if !value.is_empty() && items(&definition["globalParamList"]).iter().any(is_default) {
            continue;
        }
        if live::has_password(&name, &value) {
            return Err(refuse("a run stores its parameters unencrypted; use a secret"));
        }
        let new = live::parameter_name(&name);
        let declared = view.params.get(new.as_str());
        if declared.is_none() && !reads_variable(&view.source, &new) {
            return Err(refuse("declare it as a global parameter of the workflow"));
        }
        let default = declared.and_then(|param| param.default.as_ref());
        let value = if value.contains("$[") || value.contains("${") {
            match evaluate(call, workflow, &value, default, at).await {
                Ok(Some(value)) => value,
                Ok(None) => continue,
                Err(failure) => return Err(refuse(&failure.message)),
            }
        } else {
            value
        };
        match declared {
            Some(param) => params.insert(new, typed(&json!(param.kind), value)),
            None => vars.insert(new, value.into()),
        };
    }
    Ok(json!({"params": params, "vars": vars}))
}

fn given(call: &Call) -> Result<Vec<(String, String)>> {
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
/// Returns `None` if it means the same as `default`.
async fn evaluate(
    call: &Call,
    workflow: &Workflow,
    value: &str,
    default: Option<&Value>,
    at: Option<Time>,
) -> Result<Option<String>> {
    let unknown = || Failure::bad("only time placeholders are supported; send the final value");
    let task =
        json!({"code": 1, "name": "a", "taskType": "SHELL", "taskParams": {"rawScript": "date"}});
    let definition = json!({"name": "a", "globalParamList": [property("given", &value.into())]});
    let export = json!({"processDefinition": definition, "taskDefinitionList": [task]});
    let (name, zone) = (workflow.view.name.local(), &call.options.timezone);
    let file = save::convert(Posted::new(export, name, call.options.version, zone)).await?.file;
    let parsed = quorate_spec::parse(&file, None).map_err(|_| unknown())?;
    let template = &parsed.definition.params.get("given").ok_or_else(unknown)?.default;
    if template.as_ref().map(Json::value).as_ref() == default {
        return Ok(None);
    }
    let why = "in a backfill, a placeholder must be the default of the parameter";
    let at = at.ok_or_else(|| Failure::bad(why))?.0.0;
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
    Ok(Some(text(&resolved.map_err(|_| unknown())?.params.value()["given"])))
}
