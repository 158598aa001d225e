//! Limits the version and the parameters of a call from another namespace. Like an operator, the caller must not
//! avoid an approval or redirect a secret. It must not select a secret or inject commands either.

use std::sync::Arc;

use quorate_api::spec::safeguard::{ALLOW_OVERRIDES, Analysis, Gates, Surroundings, allowed};
use quorate_model::workflow::{Approval, Call, Definition, ParamKind};
use quorate_model::{Name, SettingKind, Settings, State};
use serde_json::{Map, Value};

/// A caller without any role in the namespace of the called workflow.
struct Outsider<'a>(&'a State);

impl Surroundings for Outsider<'_> {
    fn callee(&self, call: &Call) -> Option<Arc<Definition>> {
        let latest = self.0.workflows().get(&call.workflow)?.latest().0;
        self.0.version_definition(&call.workflow, call.version.unwrap_or(latest))
    }

    fn environments(&self) -> Settings {
        self.0.settings(SettingKind::Environment)
    }

    fn variables(&self) -> Settings {
        self.0.settings(SettingKind::Variable)
    }

    fn may_answer(&self, _: &Approval) -> bool {
        false
    }

    fn may_edit(&self, _: &Name) -> bool {
        false
    }
}

/// Refuses a call of a fixed version that would bypass an approval of the latest one.
pub(super) fn check_version(state: &State, call: &Call, called: &Definition) -> Result<(), String> {
    let outsider = Outsider(state);
    let Some(version) = call.version else { return Ok(()) };
    let latest = outsider.callee(&Call { version: None, ..call.clone() });
    let Some(latest) = latest.filter(|latest| latest.source != called.source) else {
        return Ok(());
    };
    Analysis::new(&outsider).gate_lacking_in(called, &latest).map_or(Ok(()), |gate| {
        Err(format!(
            "version {version} would bypass the approval of task {}, so another namespace may not \
             call it; remove `version`",
            latest.tasks[gate as usize].id
        ))
    })
}

/// Refuses a given parameter that the owner of the `called` workflow has not released.
pub(super) fn check_params(
    state: &State,
    called: &Definition,
    given: &Map<String, Value>,
) -> Result<(), String> {
    if given.is_empty() {
        return Ok(());
    }
    let outsider = Outsider(state);
    let analysis = Analysis::new(&outsider);
    let conditions = analysis.conditions(called, &Gates::new(called, analysis.gates(called), true));
    let destinations = analysis.destinations(called, false);
    let (allowed, pastes) = (allowed(called), analysis.script_injection(called).is_some());
    for (name, value) in given {
        let (input, param) = (format!("params.{name}"), called.params.get(name.as_str()));
        let is_default =
            param.and_then(|it| it.default.as_ref()).is_some_and(|it| it.value() == *value);
        let is_secret =
            param.is_some_and(|it| it.kind == ParamKind::Secret && it.rules.choices.is_empty());
        let effect = if is_default || allowed.contains(&input) {
            continue;
        } else if is_secret {
            "which secret is used"
        } else if destinations.iter().any(|it| it.input == input) {
            "where a secret is sent"
        } else if conditions.iter().any(|it| it.input == input) {
            "whether an approval is required"
        } else if pastes && !is_inert(value) {
            "the text of a script"
        } else {
            continue;
        };
        return Err(format!(
            "another namespace may not set {input}, which can decide {effect}; the workflow's \
             author can allow it with `{ALLOW_OVERRIDES}: [{input}]`"
        ));
    }
    Ok(())
}

/// Whether a value stays one word, without any syntax, if it is pasted into a script.
fn is_inert(value: &Value) -> bool {
    let is_word = |text: &str| text.chars().all(|c| c.is_alphanumeric() || "._-:+/".contains(c));
    match value {
        Value::String(text) => is_word(text),
        Value::Array(items) => items.iter().all(is_inert),
        Value::Object(fields) => fields.iter().all(|(key, value)| is_word(key) && is_inert(value)),
        Value::Null | Value::Bool(_) | Value::Number(_) => true,
    }
}
