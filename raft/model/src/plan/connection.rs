//! Finds the connections that a task names, and pins them to its attempt.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::{ExpressionError, is_template};
use serde_json::Value;

use super::expression::{TaskScope, TemplateError};
use super::render_pass::RenderPass;
use crate::state::State;
use crate::types::connection::{AttemptConnections, PinnedConnection};
use crate::types::id::Name;
use crate::types::secret::SecretPlace;
use crate::types::setting::{Setting, SettingKind, Settings};
use crate::types::workflow::{Action, Definition, KindFacts, TaskDefinition, Term, WorkKind};

pub use crate::types::workflow::kind::Service;

/// The parameter that names a connection.
pub const CONNECTION: &str = "connection";

/// A `connection` in the parameters of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionPlace {
    /// The JSON pointer of the mapping that has the parameter.
    pub parent: String,
    /// The kind of server that the task needs.
    pub service: Service,
    /// The parameter's value.
    pub name: String,
}

/// Lists the `connection` parameters of a task or of a sensor's checks.
#[must_use]
pub fn connection_places(kind: &str, params: &Value) -> Vec<ConnectionPlace> {
    if WorkKind::Look.is(kind) {
        let checks = params["looks"].as_array().into_iter().flatten().enumerate();
        let places = checks.flat_map(|(at, check)| {
            let own = connection_places(check["kind"].as_str().unwrap_or(""), &check["params"]);
            own.into_iter().map(move |place| ConnectionPlace {
                parent: format!("/looks/{at}/params{}", place.parent),
                ..place
            })
        });
        return places.collect();
    }
    let places = KindFacts::of(kind).connections.iter().filter_map(|&(parent, service)| {
        let fields = params.pointer(parent)?;
        let name = fields.get(CONNECTION)?.as_str()?.to_owned();
        // The side of a copy that has a file names its bucket.
        let service = if fields.get("format").is_some() { Service::Bucket } else { service };
        Some(ConnectionPlace { parent: parent.to_owned(), service, name })
    });
    places.collect()
}

/// Like [`connection_places`], for an action whose templates are not evaluated.
#[must_use]
pub fn connection_places_of(action: &Action) -> Vec<ConnectionPlace> {
    let own = if let Action::Work { kind, params } = action { Some((kind, params)) } else { None };
    let checks = action.wait().into_iter().flat_map(|wait| wait.terms()).filter_map(|term| {
        let Term::Look { kind, params } = term else { return None };
        Some((kind, params))
    });
    let work = own.into_iter().chain(checks);
    work.filter(|(_, params)| params.as_str().contains("\"connection\""))
        .flat_map(|(kind, params)| connection_places(kind.as_str(), &params.value()))
        .collect()
}

/// Returns the names and templates with which a task may select a connection.
pub fn connection_names(task: &TaskDefinition) -> impl Iterator<Item = String> {
    let in_params = connection_places_of(&task.action).into_iter().map(|place| place.name);
    let as_variables = task.connections.iter().flat_map(|used| used.variables.values().cloned());
    let is_url = |text: &str| {
        text.split('$').next().is_some_and(|start| start.contains(':'))
            || quorate_expression::secrets(text).next().is_some()
    };
    in_params.chain(as_variables).filter(move |text| !is_url(text))
}

/// Returns the [`connection_names`] of all tasks, except those that a variable overrides.
#[must_use]
pub fn connections_named_by(definition: &Definition, environments: &Settings) -> BTreeSet<String> {
    let is_variable = |task: &TaskDefinition, name: &str| {
        let selected = definition.environment.iter().chain(&task.environment);
        let stored =
            selected.filter_map(|it| definition.namespace.setting(environments, it)?.1.value.env());
        stored.chain([&definition.env, &task.env]).any(|env| env.contains_key(name))
    };
    let of_task = |task| connection_names(task).filter(move |name| !is_variable(task, name));
    definition.tasks.iter().flat_map(of_task).collect()
}

/// Whether the assignment of a task may have to pin a connection.
pub(super) fn is_used(state: &State, workflow: &Name, task: &TaskDefinition) -> bool {
    let exists = |name: String| {
        state.find_setting(SettingKind::Connection, &workflow.namespace(), &name).is_some()
    };
    task.connections.is_some()
        || (state.settings.contains_key(&SettingKind::Connection)
            && connection_names(task).any(exists))
}

/// Returns the current value of a connection, if `may_use` accepts it and its secret.
fn current(
    state: &State,
    (name, setting): (&Name, &Setting),
    may_use: impl Fn(&Name, &Setting) -> bool,
) -> Result<PinnedConnection, String> {
    let connection =
        setting.value.connection().filter(|_| may_use(name, setting)).ok_or_else(|| {
            format!(
                "connection {name} is limited to other workflows; to allow this one, set the \
             connection again with one --workflow for each allowed pattern"
            )
        })?;
    let secret = connection.secret.as_ref().map(|secret| {
        let namespace = name.namespace();
        let found = state.find_setting(SettingKind::Secret, &namespace, secret.as_str());
        let (stored, found) = found.ok_or_else(|| {
            let secret = namespace.resolve(secret);
            format!("connection {name} needs secret {secret}; run `quorate secret set {secret}`")
        })?;
        let sealed = found.value.sealed().filter(|_| may_use(stored, found));
        sealed.map(|sealed| (stored.clone(), sealed.clone())).ok_or_else(|| {
            format!("connection {name} needs secret {stored}, which is limited to other workflows")
        })
    });
    let secret = secret.transpose()?;
    Ok(PinnedConnection { name: name.clone(), connection: connection.clone(), secret })
}

/// Returns the current value of a connection for a workflow.
///
/// # Errors
///
/// A message for the user, if the connection or its secret is not available to the workflow.
pub fn connection_for(
    state: &State,
    workflow: &Name,
    found: (&Name, &Setting),
) -> Result<PinnedConnection, String> {
    current(state, found, |_, setting| setting.is_available_to(workflow))
}

/// Pins the connections of a task whose parameters and environment are rendered.
pub(super) fn pin(
    state: &State,
    scope: &TaskScope<'_>,
    pass: &mut RenderPass,
    (kind, params): (&str, &Value),
    env: &BTreeMap<String, String>,
) -> Result<Option<Box<AttemptConnections>>, TemplateError> {
    let (workflow, used) = (&scope.run.workflow, scope.task.connections.as_deref());
    let (namespace, is_test) = (workflow.namespace(), used.is_some_and(|used| used.is_test));
    let mut all = AttemptConnections::default();
    for (prefix, text) in used.iter().flat_map(|used| &used.variables) {
        all.variables.insert(prefix.clone(), pass.text("connections", text)?);
    }
    let mut places = connection_places(kind, params);
    places.retain(|place| {
        let own = SecretPlace::Params(format!("{}/{CONNECTION}", place.parent));
        place.service != Service::Database || pass.secrets.iter().all(|slot| slot.place != own)
    });
    let names = places.iter().map(|place| (&place.name, place.service == Service::Database));
    let names = names.chain(all.variables.values().map(|name| (name, false)));
    let may_use = |name: &Name, setting: &Setting| {
        setting.is_available_to(workflow) || (is_test && name.is_in(&namespace))
    };
    for (name, is_database) in names.filter(|(name, _)| is_test || !env.contains_key(*name)) {
        let found = state.find_setting(SettingKind::Connection, &namespace, name);
        let reason = match found.map(|found| current(state, found, may_use)) {
            Some(Ok(mut pinned)) => {
                // A test must not create the file of a mistyped path.
                let endpoint = &mut pinned.connection.endpoint;
                if is_test && endpoint.url.starts_with("sqlite:") && !endpoint.url.contains("mode=")
                {
                    endpoint.url +=
                        if endpoint.url.contains('?') { "&mode=rw" } else { "?mode=rw" };
                }
                all.pinned.insert(name.clone(), pinned);
                continue;
            }
            // The worker may find a variable of this name, for example from a setup script.
            None if is_database => continue,
            Some(Err(_)) if is_database && !pass.setups.is_empty() => continue,
            Some(Err(reason)) => reason,
            None => match name.parse::<Name>().map(|name| namespace.resolve(&name)) {
                Ok(name) => format!("{name} not found; run `quorate connection set {name} URL`"),
                Err(_) => "the value is not the name of a connection".to_owned(),
            },
        };
        let reason = ExpressionError::Failed { reason };
        return Err(TemplateError { place: CONNECTION.to_owned(), reason });
    }
    Ok((used.is_some() || !all.pinned.is_empty()).then(|| Box::new(all)))
}

/// Returns an attempt's connections for a start order. One whose endpoint is unchanged gets its
/// current credentials, so that a take-over survives a new password or encryption key.
#[must_use]
pub fn with_current_credentials(
    state: &State,
    workflow: &Name,
    connections: &AttemptConnections,
) -> AttemptConnections {
    let (mut all, namespace) = (connections.clone(), workflow.namespace());
    for (name, pinned) in &mut all.pinned {
        if let Some(found) = state.find_setting(SettingKind::Connection, &namespace, name)
            && let Ok(now) = connection_for(state, workflow, found)
            && now.connection.endpoint == pinned.connection.endpoint
        {
            *pinned = now;
        }
    }
    all
}

/// Whether the limits of a connection and of its secret allow a workflow.
#[must_use]
pub fn may_use_connection(state: &State, workflow: &Name, found: (&Name, &Setting)) -> bool {
    let (namespace, setting) = (found.0.namespace(), found.1);
    let secret = setting.value.connection().and_then(|it| it.secret.as_ref());
    let secret =
        secret.and_then(|it| state.find_setting(SettingKind::Secret, &namespace, it.as_str()));
    setting.is_available_to(workflow) && secret.is_none_or(|(_, it)| it.is_available_to(workflow))
}

/// Refuses a call that could reach a connection that the caller may not use. As with a secret,
/// setting the environment of the called tasks is enough to read it.
pub(super) fn check_call(
    state: &State,
    caller: &Name,
    called: &Name,
    definition: &Definition,
) -> Result<(), String> {
    let namespace = called.namespace();
    let all = state.settings(SettingKind::Connection);
    let is_open = |found, workflow| may_use_connection(state, workflow, found);
    let gained =
        namespace.settings(&all).filter(|&found| !is_open(found, caller) && is_open(found, called));
    let gained: Vec<&Name> = gained.map(|(name, _)| name).collect();
    if gained.is_empty() {
        return Ok(());
    }
    let environments = state.settings(SettingKind::Environment);
    let named = connections_named_by(definition, &environments);
    let may_use_any = named.iter().any(|name| is_template(name))
        || definition.has_api_access()
        || definition.tasks.iter().any(|task| matches!(task.action, Action::Workflow(_)));
    let used = gained.iter().find(|name| may_use_any || named.contains(name.local_str()));
    used.map_or(Ok(()), |name| {
        Err(format!(
            "workflow {caller} may not call {called}, which can use the limited connection {name}; \
             add {caller} to the workflows of that connection and of its secret"
        ))
    })
}
