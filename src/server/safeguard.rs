//! Applies the safeguards to the runs that the leader starts for triggers and for other namespaces.

use std::sync::Arc;

use quorate_api::check_unattended_start;
use quorate_api::spec::safeguard::{ALLOW_OVERRIDES, Analysis, Surroundings, allowed};
use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::workflow::{Approval, Call, Definition, ParamKind};
use quorate_model::{Command, Name, SettingKind, Settings, State};
use quorate_raft::Node;
use serde_json::{Map, Value};

/// Checks the run of a trigger.
pub(crate) fn check_triggered(node: &Node, start: &StartRun) -> Result<(), String> {
    let WorkflowSource::Stored { name, version } = &start.source else { return Ok(()) };
    // Apply rejects a version that no longer exists.
    let Some(definition) = node.with_state(|state| state.version_definition(name, *version)) else {
        return Ok(());
    };
    check_unattended_start(&|read| node.with_state(read), start, &definition)
}

/// Turns the run of a workflow trigger into a refusal, if [`check_triggered`] fails.
pub(crate) fn refuse_unsafe(node: &Node, mut command: Command) -> Command {
    if let Command::FireTrigger(fire) = &mut command
        && let Ok(Err(reason)) = fire.start.as_ref().map(|start| check_triggered(node, start))
    {
        fire.start = Err(reason);
    }
    command
}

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

/// Checks a call from another namespace. Unlike an operator, the caller must not select a secret or
/// inject commands with the `given` parameters either.
pub(crate) fn check_foreign_call(
    state: &State,
    start: &StartRun,
    called: &Definition,
    given: &Map<String, Value>,
) -> Result<(), String> {
    check_unattended_start(&|read| read(state), start, called)?;
    if given.is_empty() {
        return Ok(());
    }
    let outsider = Outsider(state);
    let analysis = Analysis::new(&outsider);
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
