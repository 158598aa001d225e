//! The parameters of each task kind that the [safeguards](crate::safeguard) protect.
//!
//! A *path* is a JSON pointer into the parameters for the worker, in which `*` stands for every
//! item of a list. It covers all strings at or below that place.

use quorate_model::workflow::WorkKind;
use serde_json::Value;

use crate::kind::Kind;

/// The ways in which a task's parameters can give its secrets away.
pub(crate) struct Exposure {
    pub(crate) env: Sent,
    /// The parameters that choose the host, account or image that receives the secrets.
    pub(crate) destinations: &'static [Destination],
    /// The paths of the parameters that run as code.
    pub(crate) scripts: &'static [&'static str],
}

/// The environment variables that a task may send.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    All,
    /// Only the `_PROXY` variables, each to its own proxy.
    Proxies,
}

/// The path of a parameter that chooses where secrets go.
#[derive(Clone, Copy)]
pub(crate) enum Destination {
    /// A value that is protected as a whole.
    Value(&'static str),
    /// An HTTP URL. Its path and query stay free.
    Url(&'static str),
    /// A URL, or the name of the environment variable that holds it.
    Connection(&'static str),
    /// A mapping whose entries are judged like environment variables.
    Variables(&'static str),
}

const SCRIPT: Exposure = Exposure { env: Sent::All, destinations: &[], scripts: &["/run"] };

const TEMPLATE: Exposure = Exposure { destinations: &[Destination::Variables("/with")], ..SCRIPT };

/// The kinds that the compiler produces without a [`Kind`].
static BUILT_IN: [(WorkKind, Exposure); 4] = [
    (WorkKind::Run, SCRIPT),
    (
        WorkKind::File,
        Exposure { destinations: &[Destination::Value("/s3/endpoint")], scripts: &[], ..SCRIPT },
    ),
    (WorkKind::Uses, TEMPLATE),
    (WorkKind::Hooks, TEMPLATE),
];

/// A later release may have stored a kind that this one does not know. Any of its parameters could
/// name a host or run as code.
static UNKNOWN: Exposure =
    Exposure { env: Sent::All, destinations: &[Destination::Connection("")], scripts: &[""] };

impl Exposure {
    /// Returns the exposure of a compiled kind.
    pub(crate) fn of(kind: &str) -> &'static Self {
        let built_in = || BUILT_IN.iter().find(|(known, _)| known.is(kind)).map(|(_, found)| found);
        Kind::find(kind).map(|kind| &kind.exposure).or_else(built_in).unwrap_or(&UNKNOWN)
    }
}

/// Returns the strings that a path covers. A string on the way counts too, because a template can
/// evaluate to a list or a mapping.
pub(crate) fn strings_at<'v>(value: &'v Value, path: &str) -> Vec<&'v str> {
    let path = path.trim_start_matches('/');
    let (step, rest) = path.split_once('/').unwrap_or((path, ""));
    let below = |value| strings_at(value, rest);
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(below).collect(),
        Value::Object(fields) if step.is_empty() => fields.values().flat_map(below).collect(),
        Value::Object(fields) => fields.get(step).map(below).unwrap_or_default(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::KINDS;

    #[test]
    fn every_kind_names_destinations_among_its_keys() {
        for kind in KINDS {
            let (name, exposure) = (kind.key.name, &kind.exposure);
            assert!(!exposure.destinations.is_empty(), "{name} has no destination");
            let paths = exposure.destinations.iter().map(|destination| match destination {
                Destination::Value(path)
                | Destination::Url(path)
                | Destination::Connection(path)
                | Destination::Variables(path) => path,
            });
            for path in paths.chain(exposure.scripts) {
                let first = path.split('/').nth(1);
                assert!(kind.tables[0].names().any(|key| Some(key) == first), "{name}: {path}");
            }
        }
    }
}
