//! Finds the templates that choose the host to which a task sends its secrets.

use std::collections::BTreeMap;

use quorate_expression::is_template;
use quorate_model::Settings;
use quorate_model::plan::{CONNECTION, connection_names};
use quorate_model::workflow::{Action, Definition, TaskDefinition, Term, WorkKind};
use serde_json::Value;

use super::inputs::{Tracer, is_web_url, origin};
use super::{INHERITED_ENV, Surroundings, WHOLE_ENV};
use crate::exposure::{Destination, Exposure, Sent, strings_at};

/// The endings of environment variables that tell a program where to connect.
const HOST_ENDINGS: [&str; 10] =
    ["URL", "URI", "HOST", "HOSTNAME", "ENDPOINT", "SERVER", "ADDR", "ADDRESS", "PROXY", "DSN"];

/// Whether an environment variable probably names a host.
pub(super) fn names_host(name: &str, text: &str) -> bool {
    let upper = name.to_ascii_uppercase();
    HOST_ENDINGS.iter().any(|ending| upper.ends_with(ending))
        || upper == "PGPORT"
        || is_url(text)
        || text.contains("}}://")
}

/// Whether a text is an HTTP or database URL.
pub(super) fn is_url(text: &str) -> bool {
    is_web_url(text)
        || ["postgres://", "postgresql://", "mysql://"].iter().any(|url| text.starts_with(url))
}

/// A value that an environment variable of a task may have.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    text: &'a str,
    /// The template that selects the value's environment, if a template does.
    selector: Option<&'a str>,
}

type Env<'a> = BTreeMap<&'a str, Vec<Candidate<'a>>>;

/// Lists the possible values of a task's environment variables.
fn environment<'a>(of: &'a Definition, task: &'a TaskDefinition, stored: &'a Settings) -> Env<'a> {
    let mut env = Env::new();
    let fixed = |(name, text): (&'a String, &'a String)| {
        (name.as_str(), vec![Candidate { text, selector: None }])
    };
    for (selected, own) in [(&of.environment, &of.env), (&task.environment, &task.env)] {
        let selected = selected.as_deref();
        if let Some(selector) = selected.filter(|text| is_template(text)) {
            for (name, text) in
                of.namespace.settings(stored).filter_map(|it| it.1.value.env()).flatten()
            {
                env.entry(name).or_default().push(Candidate { text, selector: Some(selector) });
            }
        } else if let Some(named) =
            selected.and_then(|name| of.namespace.setting(stored, name)?.1.value.env())
        {
            env.extend(named.iter().map(fixed));
        }
        env.extend(own.iter().map(fixed));
    }
    env
}

/// Whether a template contains a secret, by name or through a parameter.
fn has_secret(definition: &Definition, text: &str) -> bool {
    crate::secret::first_secret(&definition.params, text).is_some()
}

fn holds_secret(definition: &Definition, value: &Value) -> bool {
    match value {
        Value::String(text) => has_secret(definition, text),
        Value::Array(items) => items.iter().any(|item| holds_secret(definition, item)),
        Value::Object(fields) => fields.values().any(|field| holds_secret(definition, field)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns the kind and parameters of each piece of work that a task gives to a worker.
fn work_of(task: &TaskDefinition) -> Vec<(&str, Value)> {
    let wait = match &task.action {
        Action::Work { kind, params } => return vec![(kind.as_str(), params.value())],
        Action::Wait(wait) => wait,
        Action::Noop | Action::Switch(_) | Action::Approval(_) | Action::Workflow(_) => {
            return Vec::new();
        }
    };
    let sensors = wait.terms().filter_map(|term| {
        let Term::Look { kind, params } = term else { return None };
        Some((kind.as_str(), params.value()))
    });
    sensors
        .filter(|(kind, params)| {
            !WorkKind::File.is(kind)
                || [crate::s3::PARAM, CONNECTION].iter().any(|key| params.get(key).is_some())
        })
        .collect()
}

/// Traces the parameters that choose a destination. Returns the connections among them.
fn trace_params<'v>(
    tracer: &mut Tracer<'_>,
    at: u32,
    destinations: &[Destination],
    params: &'v Value,
) -> Vec<&'v str> {
    let (mut texts, mut connections) = (Vec::new(), Vec::new());
    for destination in destinations {
        match *destination {
            Destination::Value(path) => texts.extend(strings_at(params, path)),
            Destination::Url(path) => {
                // A path cannot change the host of a connection.
                let is_path = |url: &str| url.starts_with('/') && params.get(CONNECTION).is_some();
                texts.extend(
                    strings_at(params, path).into_iter().filter(|url| !is_path(url)).map(origin),
                );
            }
            Destination::Connection(path) => connections.extend(strings_at(params, path)),
            Destination::Variables(path) => {
                let variables = params.pointer(path).and_then(Value::as_object);
                for (name, value) in variables.into_iter().flatten() {
                    // Sqoop's name for its URL.
                    let name = if name == "connect" { "url" } else { name };
                    tracer.variable(at, name, value.as_str().unwrap_or_default());
                }
            }
        }
    }
    texts.iter().chain(&connections).for_each(|text| tracer.template(at, text));
    connections
}

/// Traces the choice of named connections. Returns whether the task may have one.
fn trace_connections(
    tracer: &mut Tracer<'_>,
    definition: &Definition,
    (at, task): (u32, &TaskDefinition),
    env: &Env<'_>,
    around: &dyn Surroundings,
) -> bool {
    let mut is_found = false;
    for name in connection_names(task) {
        let overrides = env.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        let is_variable = overrides.iter().any(|one| one.selector.is_none());
        if task.connections.is_none() && (is_variable || !around.has_connection(definition, &name))
        {
            continue;
        }
        is_found = true;
        tracer.template(at, &name);
        tracer.input(at, &format!("{INHERITED_ENV}.{name}"));
        for text in overrides.iter().flat_map(|one| one.selector.into_iter().chain([one.text])) {
            tracer.template(at, text);
        }
    }
    is_found
}

/// Traces the destinations of a task that has a secret or a named connection.
pub(super) fn trace(
    tracer: &mut Tracer<'_>,
    definition: &Definition,
    (at, task): (u32, &TaskDefinition),
    stored: &Settings,
    around: &dyn Surroundings,
) {
    let env = environment(definition, task, stored);
    let has_connection =
        trace_connections(tracer, definition, (at, task), &env, around) || *task.api_access;
    for (kind, params) in work_of(task) {
        let exposure = Exposure::of(kind);
        let is_read = |name: &str| match exposure.env {
            Sent::All => true,
            Sent::Proxies => name.to_ascii_uppercase().ends_with("_PROXY"),
        };
        let values = env.iter().filter(|(name, _)| is_read(name));
        let values = values.flat_map(|(name, all)| all.iter().map(move |one| (*name, *one)));
        let with_secret: Vec<_> =
            values.clone().filter(|(_, one)| has_secret(definition, one.text)).collect();
        let has_own_secret = holds_secret(definition, &params) || !with_secret.is_empty();
        let is_in_params = has_connection || holds_secret(definition, &params);
        if !is_in_params && with_secret.is_empty() {
            continue;
        }
        let is_for_proxy = !is_in_params && exposure.env == Sent::Proxies;
        let destinations = if is_for_proxy { &[] } else { exposure.destinations };
        let connections = trace_params(tracer, at, destinations, &params);
        tracer.input(at, INHERITED_ENV);
        // A template can name any variable.
        let names_any = has_own_secret
            && connections.iter().any(|text| is_template(text) && !text.contains("://"));
        if names_any {
            tracer.input(at, WHOLE_ENV);
        } else {
            let is_own =
                |name: &str| task.env.contains_key(name) || definition.env.contains_key(name);
            for name in connections.iter().filter(|name| !is_own(name)) {
                tracer.input(at, &format!("{INHERITED_ENV}.{name}"));
            }
        }
        // An environment that holds both a host and the secrets for it keeps them together.
        let is_mixed = |selector: &str| {
            is_in_params || with_secret.iter().any(|(_, one)| one.selector != Some(selector))
        };
        for (name, Candidate { text, selector }) in values {
            if names_any || connections.contains(&name) {
                tracer.template(at, text);
            } else if !tracer.variable(at, name, text) {
                continue;
            }
            if let Some(selector) = selector.filter(|selector| is_mixed(selector)) {
                tracer.template(at, selector);
            }
        }
    }
}
