//! Decides which workflows may use a secret that is limited to workflow patterns.

use std::collections::BTreeSet;

use serde_json::Value;

use super::connection::with_current_credentials;
use crate::state::State;
use crate::types::id::{Json, Name, TaskId};
use crate::types::secret::{Sealed, SecretSlot};
use crate::types::secret_source::SecretSource;
use crate::types::setting::{Setting, SettingKind};
use crate::types::task::Rendered;
use crate::types::workflow::{Action, Definition, EventSource, ParamKind, Term};

/// Starts the name of a secret that tasks with `api_access` read and write as a variable.
pub const SECRET_VARIABLE_PREFIX: &str = "SECRET_VAR_";

/// Checks that a workflow may use a secret. A secret that does not exist passes.
///
/// # Errors
///
/// A message for the user, if the secret is limited to other workflows.
pub fn check_secret(state: &State, workflow: &Name, secret: &str) -> Result<(), String> {
    let found = state.find_setting(SettingKind::Secret, &workflow.namespace(), secret);
    found.map_or(Ok(()), |(name, setting)| check_available(workflow, name, setting))
}

/// Returns the stored name and the value of the secret that a workflow calls `local`.
///
/// # Errors
///
/// A message for the user, if the workflow sees no such secret or may not use it.
pub fn find_secret(state: &State, workflow: &Name, local: &str) -> Result<(Name, Sealed), String> {
    let namespace = workflow.namespace();
    let (name, _) =
        state.find_setting(SettingKind::Secret, &namespace, local).ok_or_else(|| {
            let name = namespace.resolve_text(local);
            format!("secret {name} not found; set it with `quorate secret set {name}`")
        })?;
    Ok((name.clone(), stored_secret(state, workflow, name)?))
}

/// Returns the value of a secret that was found for a workflow earlier.
///
/// # Errors
///
/// A message for the user, if the secret is gone or the workflow may not use it.
pub fn stored_secret(state: &State, workflow: &Name, name: &Name) -> Result<Sealed, String> {
    if let Some(setting) = state.settings(SettingKind::Secret).get(name) {
        check_available(workflow, name, setting)?;
    }
    let gone = || format!("secret {name} was deleted; set it with `quorate secret set {name}`");
    state.secret(name.as_str()).cloned().ok_or_else(gone)
}

/// Returns the secrets of an attempt that have a source, including those of its connections.
#[must_use]
pub fn sources_of(state: &State, task: TaskId, rendered: &Rendered) -> Vec<(Name, SecretSource)> {
    let Some(run) = state.runs().get(&task.run) else { return Vec::new() };
    let own = rendered.secrets.iter().filter_map(|SecretSlot { secret, .. }| {
        let source = state.secret(secret.as_str())?.source()?;
        stored_secret(state, &run.workflow, secret).is_ok().then(|| (secret.clone(), source))
    });
    let connections = rendered.connections.as_deref();
    let connections = connections.map(|all| with_current_credentials(state, &run.workflow, all));
    let pinned = connections.into_iter().flat_map(|all| all.pinned.into_values());
    let passwords = pinned.filter_map(|it| it.secret);
    own.chain(passwords.filter_map(|(name, sealed)| Some((name, sealed.source()?)))).collect()
}

fn check_available(workflow: &Name, secret: &Name, setting: &Setting) -> Result<(), String> {
    let namespace = workflow.namespace_str();
    if secret.namespace_str() != namespace && !setting.shared_with.includes(namespace) {
        return Err(format!("secret {secret} is no longer shared with namespace {namespace}"));
    }
    if setting.is_available_to(workflow) {
        return Ok(());
    }
    Err(format!(
        "workflow {workflow} may not use secret {secret}, which is limited to other workflows; \
         to allow it, set the secret again with one --workflow for each allowed pattern"
    ))
}

/// Returns the secrets that a definition names, directly or through an environment. A run can
/// select more, with a secret parameter or with an environment name that is a template.
#[must_use]
pub fn secrets_named_by(state: &State, definition: &Definition) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let selected = environments(definition).filter_map(|name| {
        state.find_setting(SettingKind::Environment, &definition.namespace, name)?.1.value.env()
    });
    let own = definition.tasks.iter().map(|task| &task.env).chain([&definition.env]);
    for text in own.chain(selected).flat_map(|env| env.values()) {
        found.extend(quorate_expression::secrets(text).map(str::to_owned));
    }
    for task in &definition.tasks {
        if let Action::Work { params, .. } = &task.action {
            collect(params, &mut found);
        }
        for term in task.action.wait().into_iter().flat_map(|wait| wait.terms()) {
            if let Term::Look { params, .. } = term {
                collect(params, &mut found);
            }
        }
    }
    for trigger in &definition.triggers {
        if let Some(settings) = &*trigger.s3 {
            collect(settings, &mut found);
        }
        if let EventSource::Webhook { secret } = &trigger.source {
            found.insert(secret.to_string());
        }
    }
    let params = definition.params.values().filter(|param| param.kind == ParamKind::Secret);
    let defaults = params.filter_map(|param| param.default.as_ref().map(Json::value));
    found.extend(defaults.filter_map(|name| name.as_str().map(str::to_owned)));
    found
}

fn collect(params: &Json, found: &mut BTreeSet<String>) {
    if !params.as_str().contains("secrets.") {
        return;
    }
    let mut rest = vec![params.value()];
    while let Some(value) = rest.pop() {
        match value {
            Value::String(text) => {
                found.extend(quorate_expression::secrets(&text).map(str::to_owned));
            }
            Value::Array(items) => rest.extend(items),
            Value::Object(fields) => rest.extend(fields.into_iter().map(|(_, field)| field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

fn environments(definition: &Definition) -> impl Iterator<Item = &str> {
    let of_tasks = definition.tasks.iter().map(|task| &task.environment);
    of_tasks.chain([&definition.environment]).filter_map(Option::as_deref)
}

/// Refuses a call that could reach a secret that the caller may not use. A caller sets the
/// parameters and the environment of the called tasks, which is enough to read their secrets.
pub(super) fn check_call(
    state: &State,
    caller: &Name,
    called: &Name,
    definition: &Definition,
) -> Result<(), String> {
    super::connection::check_call(state, caller, called, definition)?;
    let secrets = state.settings(SettingKind::Secret);
    let gained = definition
        .namespace
        .settings(&secrets)
        .filter(|(_, secret)| !secret.is_available_to(caller) && secret.is_available_to(called));
    let gained: Vec<&Name> = gained.map(|(name, _)| name).collect();
    let Some(first) = gained.first() else { return Ok(()) };
    let named = secrets_named_by(state, definition);
    let may_use_any = definition.params.values().any(|param| param.kind == ParamKind::Secret)
        || environments(definition).any(quorate_expression::is_template)
        || definition.tasks.iter().any(|task| matches!(task.action, Action::Workflow(_)));
    let has_access = definition.has_api_access();
    let is_used = |name: &str| {
        named.contains(name) || (has_access && name.starts_with(SECRET_VARIABLE_PREFIX))
    };
    let used = gained.iter().find(|name| is_used(name.local_str()));
    let Some(secret) = used.or_else(|| may_use_any.then_some(first)) else { return Ok(()) };
    Err(format!(
        "workflow {caller} may not call {called}, which can use the limited secret {secret}; add \
         {caller} to the workflows of that secret"
    ))
}
