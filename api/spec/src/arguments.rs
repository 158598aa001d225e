//! Validates the parameters of a run against the declarations in its workflow.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_expression::{Context, RunFacts, Zone, evaluate, quote_numbers, with_task_fuel};
use quorate_model::command::{ResolvedParams, StartRun};
use quorate_model::plan::{Variables, concurrency_key};
use quorate_model::workflow::{Definition, Param, ParamKind};
use quorate_model::{Json, Name, Settings};
use serde_json::{Map, Value, json};

use crate::diagnostic::{Code, Diagnostic};
use crate::usage::{Subject, Usages};
use crate::value::{broken, kind_name, of_kind, of_text, spelled_number};
use crate::{default, name, number};

/// The model's limit on the total size of a run's parameters.
const PARAMS_BYTES_MAX: usize = quorate_model::command::PARAMS_BYTES_MAX;

/// The flag that passes a parameter to a run.
const PARAM_FLAG: &str = "-p";

/// The flag that passes an input to an approval.
const INPUT_FLAG: &str = "-i";

/// Completes a start with its parameters and its concurrency key. `stored` has the variables of all
/// namespaces.
///
/// # Errors
///
/// As for [`given_to_run`].
pub fn resolve_start(
    stored: Settings,
    start: StartRun,
    definition: &Definition,
    given: &Map<String, Value>,
) -> Result<StartRun, Vec<Diagnostic>> {
    let facts = RunFacts {
        id: start.run.to_string(),
        trigger: start.trigger.to_string(),
        logical_time_ms: start.logical_time.0,
        data_since_ms: start.trigger.since(start.logical_time).0,
        zone: definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default(),
    };
    let vars = Variables::new(stored, definition, &start.vars);
    let ResolvedParams { params, concurrency_key } =
        given_to_run(start.source.name(), definition, given, &facts, vars)?;
    Ok(StartRun { params, concurrency_key, ..start })
}

/// Resolves the parameters and the concurrency key of a new run.
///
/// # Errors
///
/// Fails like [`resolve_params`], or if the concurrency key cannot be evaluated.
pub fn given_to_run(
    workflow: &Name,
    definition: &Definition,
    given: &Map<String, Value>,
    facts: &RunFacts,
    vars: Variables,
) -> Result<ResolvedParams, Vec<Diagnostic>> {
    let mut context = quorate_model::plan::with_start_types_of(Context::default(), definition);
    context.set_run(facts);
    if definition.conventions.hides_empty_interval && facts.data_since_ms == facts.logical_time_ms {
        context.hide_interval_start();
    }
    context.set_lookup("vars", Arc::new(vars));
    // The version is left out: an inline workflow only gets its version from the log.
    let (name, namespace) = (workflow.local_str(), workflow.namespace_str());
    let about = json!({"name": name, "namespace": namespace, "labels": definition.labels});
    context.set("workflow", &about);
    let params = with_task_fuel(|| resolve_params(definition, given, context.clone()))?;
    let concurrency_key = concurrency_key(definition, &params, context)
        .map_err(|error| vec![Diagnostic::error(Code::BadValue, error.to_string())])?;
    Ok(ResolvedParams { params, concurrency_key })
}

/// Fills in defaults and checks types and constraints. Defaults are evaluated in the run's context.
/// Values passed by the caller are not evaluated.
///
/// # Errors
///
/// Returns every parameter that is missing, undeclared, of the wrong type or violates a constraint.
pub fn resolve_params(
    definition: &Definition,
    given: &Map<String, Value>,
    context: Context,
) -> Result<Json, Vec<Diagnostic>> {
    let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let (mut found, mut resolved, mut open) = (Vec::new(), Map::new(), Vec::new());
    let usages = LazyCell::new(|| Usages::of_definition(definition));
    for (name, param) in &definition.params {
        let value = match (given.get(name.as_str()), &param.default) {
            (Some(value), _) => {
                let keeps = |text| usages.get(Subject::Param(name.as_str())).keeps(text);
                let number = spelled_number(param.kind, value)
                    .filter(|_| !value.as_str().is_some_and(keeps));
                typed(name, param, number.as_ref().unwrap_or(value), &zone)
            }
            (None, Some(default)) => {
                let default = default.value();
                let waits_for = default::params_of(&default);
                open.push(Open { name, param, default, waits_for });
                continue;
            }
            (None, None) => Err(missing(name, param)),
        };
        match value {
            Ok(value) => drop(resolved.insert(name.to_string(), value)),
            Err(error) => found.push(error),
        }
    }
    complete(open, &mut resolved, &mut found, context, &zone);
    found.sort_by(|one, other| one.pointer.cmp(&other.pointer));
    let extra = given.keys().filter(|key| !definition.params.contains_key(key.as_str()));
    found.extend(extra.map(|key| unknown(definition, key)));
    let params = Json::new(&Value::Object(resolved));
    if params.as_str().len() > PARAMS_BYTES_MAX {
        let bytes = params.as_str().len();
        let message =
            format!("the parameters total {bytes} bytes; the limit is {PARAMS_BYTES_MAX}");
        found.push(Diagnostic::error(Code::Limit, message));
    }
    if found.is_empty() { Ok(params) } else { Err(found) }
}

/// A parameter whose default still has to be evaluated.
struct Open<'a> {
    name: &'a Name,
    param: &'a Param,
    default: Value,
    waits_for: BTreeSet<String>,
}

/// Evaluates the defaults in dependency order. A default that refers to an invalid parameter is
/// skipped, so that the mistake is reported once.
fn complete(
    mut open: Vec<Open<'_>>,
    resolved: &mut Map<String, Value>,
    found: &mut Vec<Diagnostic>,
    mut context: Context,
    zone: &Zone,
) {
    while !open.is_empty() {
        let waits =
            |one: &Open<'_>| open.iter().any(|other| one.waits_for.contains(other.name.as_str()));
        // If none is ready, the defaults form a cycle, which validation rejects.
        let at = open.iter().position(|one| !waits(one)).unwrap_or(0);
        let Open { name, param, mut default, .. } = open.remove(at);
        let is_template = default::is_template(&default);
        if is_template {
            context.set("params", &Value::Object(resolved.clone()));
            let evaluated = default::evaluate(&mut default, &|text| evaluate(text, &context));
            if let Err(error) = evaluated {
                if found.is_empty() {
                    let message =
                        format!("cannot evaluate the default of parameter `{name}`: {error}");
                    found.push(about(Code::BadValue, name.as_str(), message));
                }
                continue;
            }
        }
        // A template may evaluate to a string even if the parameter has another type.
        let text = default.as_str().filter(|_| is_template && param.kind != ParamKind::String);
        let read = text.and_then(|text| of_text(param.kind, text, zone));
        match typed(name, param, &read.unwrap_or(default), zone) {
            Ok(value) => drop(resolved.insert(name.to_string(), value)),
            Err(error) => found.push(error),
        }
    }
}

/// Parses the value of `-p key=text` as the declared type. Lists and maps are parsed as JSON.
///
/// A number such as `007` or `3.10` stays a string, unless the parameter has an explicit numeric
/// `type` or the workflow needs a number.
///
/// # Errors
///
/// Fails if the parameter does not exist or the text is not valid for its type.
pub fn coerce(definition: &Definition, key: &str, text: &str) -> Result<Value, Diagnostic> {
    let Some((name, param)) = definition.params.get_key_value(key) else {
        return Err(unknown(definition, key));
    };
    let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    let usage = LazyCell::new(|| Usages::of_definition(definition).get(Subject::Param(key)));
    let keeps = |number: &str, depth: usize| {
        number::respelled(number).is_some() && usage.inside(depth).keeps(number)
    };
    let value = if matches!(param.kind, ParamKind::List | ParamKind::Map) {
        of_text(param.kind, &quote_numbers(text, keeps), &zone)
    } else {
        let value = of_text(param.kind, text, &zone);
        value.map(|value| if value.is_number() && keeps(text, 0) { text.into() } else { value })
    };
    value.ok_or_else(|| {
        let message = format!("{text:?} is not a valid value for parameter `{name}`");
        let help = suggest_type(PARAM_FLAG, name, param);
        about(Code::WrongType, name.as_str(), message).with_help(help)
    })
}

/// Converts the values that a parent run or an event passes to the declared types. A script outputs
/// a number as a string, and an order id may arrive as a number. Other mismatches are left for
/// [`resolve_params`] to report.
pub fn coerce_passed(definition: &Definition, given: &mut Map<String, Value>) {
    for (name, value) in given {
        let param = definition.params.get(name.as_str());
        let is_text = param.is_some_and(|param| param.kind == ParamKind::String);
        if is_text && (value.is_number() || value.is_boolean()) {
            *value = value.to_string().into();
        } else if let Some(Ok(read)) = value.as_str().map(|text| coerce(definition, name, text)) {
            *value = read;
        }
    }
}

/// Applies [`coerce`] to all parameters of a run. If a name is repeated, the last value wins.
///
/// # Errors
///
/// Returns every invalid value, including constraint violations. If there are any, missing
/// parameters are reported too.
pub fn coerce_all(
    definition: &Definition,
    given: &[(String, String)],
) -> Result<Map<String, Value>, Vec<Diagnostic>> {
    let (mut values, mut found) = (Map::new(), Vec::new());
    let zone = definition.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
    for (key, text) in given {
        let value = coerce(definition, key, text);
        let value = value.and_then(|value| match definition.params.get_key_value(key.as_str()) {
            Some((name, param)) => typed(name, param, &value, &zone),
            None => Ok(value),
        });
        match value {
            Ok(value) => drop(values.insert(key.clone(), value)),
            Err(error) => found.push(error),
        }
    }
    if found.is_empty() {
        return Ok(values);
    }
    let is_missing = |(name, param): &(&Name, &Param)| {
        param.default.is_none() && !given.iter().any(|(key, _)| key == name.as_str())
    };
    let lacking = definition.params.iter().filter(is_missing);
    found.extend(lacking.map(|(name, param)| missing(name, param)));
    Err(found)
}

fn missing(name: &Name, param: &Param) -> Diagnostic {
    let message = format!("missing required parameter `{name}`");
    let help = suggest_adding(PARAM_FLAG, name, param);
    about(Code::MissingParam, name.as_str(), message).with_help(help)
}

/// Checks the type and the constraints of a value. A number that is kept as written stays a string.
pub(crate) fn typed(
    name: &Name,
    param: &Param,
    value: &Value,
    zone: &Zone,
) -> Result<Value, Diagnostic> {
    let read = match spelled_number(param.kind, value) {
        Some(number) => of_kind(param.kind, &number, zone).map(|_| value.clone()),
        None => of_kind(param.kind, value, zone),
    };
    let Some(value) = read else {
        let message = format!("parameter `{name}` must be of type {}", kind_name(param.kind));
        let help = suggest_type(PARAM_FLAG, name, param);
        return Err(about(Code::WrongType, name.as_str(), message).with_help(help));
    };
    match broken(&param.rules, param.kind, &value, zone) {
        None => Ok(value),
        Some(rule) => {
            let message = format!("parameter `{name}` must {rule}");
            Err(about(Code::BadValue, name.as_str(), message))
        }
    }
}

fn unknown(definition: &Definition, key: &str) -> Diagnostic {
    let message = format!("the workflow has no parameter `{key}`");
    let names = || definition.params.keys().map(Name::as_str);
    let help = match name::nearest(key, names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None if definition.params.is_empty() => "the workflow declares no parameters".to_owned(),
        None => format!("declared parameters: {}", names().collect::<Vec<_>>().join(", ")),
    };
    about(Code::UnknownParam, key, message).with_help(help)
}

fn about(code: Code, key: &str, message: String) -> Diagnostic {
    let mut found = Diagnostic::error(code, message);
    found.pointer = format!("/params/{}", key.replace('~', "~0").replace('/', "~1"));
    found
}

/// Gives errors about the parameters of `form` the help that suits the inputs of an approval.
pub fn suggest_inputs(form: &Definition, found: &mut [Diagnostic]) {
    for error in found {
        let key = error.pointer.strip_prefix("/params/").unwrap_or_default();
        let Some((name, param)) = form.params.get_key_value(key) else { continue };
        if error.code == Code::MissingParam {
            error.help = Some(suggest_adding(INPUT_FLAG, name, param));
        } else if error.code == Code::WrongType {
            error.help = Some(suggest_type(INPUT_FLAG, name, param));
        }
    }
}

fn suggest_adding(flag: &str, name: &Name, param: &Param) -> String {
    let separator = if param.description.is_empty() { "" } else { ": " };
    format!("add {}{separator}{}", example(flag, name, param), param.description)
}

fn suggest_type(flag: &str, name: &Name, param: &Param) -> String {
    format!("for example: {}", example(flag, name, param))
}

/// An example of passing the parameter on the command line.
fn example(flag: &str, name: &Name, param: &Param) -> String {
    match param.kind {
        ParamKind::String => format!("{flag} {name}=..."),
        ParamKind::Int => format!("{flag} {name}=3"),
        ParamKind::Float => format!("{flag} {name}=0.5"),
        ParamKind::Bool => format!("{flag} {name}=true"),
        ParamKind::Date => format!("{flag} {name}=2026-02-28"),
        ParamKind::Datetime => format!("{flag} {name}=2026-02-28T09:30"),
        ParamKind::List => format!("{flag} {name}='[\"a\", \"b\"]'"),
        ParamKind::Map => format!("{flag} {name}='{{\"a\": 1}}'"),
        ParamKind::Secret => format!("{flag} {name}=PG_URL (the name of a secret)"),
    }
}
