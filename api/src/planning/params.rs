//! Resolves the parameters and the tasks that a request names for a run.

use quorate_model::SettingKind;
use quorate_model::command::StartRun;
use quorate_model::workflow::{Definition, ParamKind};
use quorate_spec::Diagnostic;
use quorate_wire::suggest::nearest;
use serde_json::{Map, Value};

use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// Resolves a run's parameters, with their defaults, and its concurrency key. Returns all
/// diagnostics on failure.
pub(crate) fn with_params(
    app: &AppState,
    start: StartRun,
    definition: &Definition,
    given: &Map<String, Value>,
) -> Result<StartRun, Vec<Diagnostic>> {
    let of_all = app.with_state(|state| state.settings(SettingKind::Variable));
    quorate_spec::resolve_start(of_all, start, definition, given)
}

/// Returns the position of a task that a run may start or end at.
pub(crate) fn position(definition: &Definition, field: &str, id: &str) -> Result<u32, ApiError> {
    let found = definition.position(id);
    match found.and_then(|at| Some((u32::try_from(at).ok()?, definition.tasks.get(at)?))) {
        Some((at, spec)) if spec.hook.is_none() => Ok(at),
        Some(_) => Err(invalid(
            field,
            format!("{id} is a hook and cannot be selected; hooks are part of every run"),
        )),
        None => {
            let known: Vec<&str> = definition.tasks.iter().map(|spec| spec.id.as_str()).collect();
            Err(invalid(field, format!("unknown task {id:?}{}", nearest(id, &known))))
        }
    }
}

/// Converts string values to the declared types of their parameters.
pub(crate) fn read(
    form: &Definition,
    given: Map<String, Value>,
) -> Result<Map<String, Value>, Vec<Diagnostic>> {
    let read = |(name, value): (String, Value)| {
        let kind = form.params.get(name.as_str()).map(|input| input.kind);
        let value = match (&value, kind) {
            (Value::String(text), Some(kind)) if kind != ParamKind::String => {
                quorate_spec::coerce(form, &name, text).map_err(|found| vec![found])?
            }
            _ => value,
        };
        Ok((name, value))
    };
    given.into_iter().map(read).collect()
}

/// Adds to the run's record the parameters among `given` that equal their default.
pub(crate) fn note_explicit_defaults(
    start: &mut StartRun,
    definition: &Definition,
    mut given: Map<String, Value>,
) {
    given.extend(start.explicit_defaults.iter().map(|name| (name.to_string(), Value::Null)));
    start.explicit_defaults.0 = definition.explicit_defaults(&given.into(), &start.params);
}
