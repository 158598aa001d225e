//! The namespace that a request selects, and the resolution of its names.
//!
//! A selection gives bare names their meaning and narrows lists. It never grants access.

use std::str::FromStr;

use axum::http::request::Parts;
use quorate_model::{BundleId, Name, Namespace, NamespaceError, RunId, ScheduleId};
use quorate_wire::header::NAMESPACE;

use super::caller::{Caller, Selection};
use super::error::{ApiError, bad_header, bad_query};

/// The query parameter that selects a namespace. Every route accepts it.
pub(crate) const PARAMETER: &str = "namespace";

static DEFAULT: Namespace = Namespace::DEFAULT;

impl FromStr for Selection {
    type Err = NamespaceError;

    fn from_str(text: &str) -> Result<Self, NamespaceError> {
        if text == "*" { Ok(Self::All) } else { text.parse().map(Self::One) }
    }
}

impl Selection {
    pub(crate) fn of(parts: &Parts) -> Result<Self, ApiError> {
        let pairs = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let values =
            pairs.filter(|(name, _)| name == PARAMETER).map(|(_, value)| value.into_owned());
        if let Some(selection) = Self::single(values).map_err(|why| bad_query(PARAMETER, why))? {
            return Ok(selection);
        }
        let values = parts.headers.get_all(NAMESPACE).iter().flat_map(|value| {
            let pair = [&b"="[..], value.as_bytes()].concat();
            form_urlencoded::parse(&pair).map(|(_, value)| value.into_owned()).collect::<Vec<_>>()
        });
        Ok(Self::single(values).map_err(|why| bad_header(&NAMESPACE, why))?.unwrap_or_default())
    }

    fn single(mut values: impl Iterator<Item = String>) -> Result<Option<Self>, String> {
        let first = values.next();
        if values.next().is_some() {
            return Err("must not be repeated; use * to list all namespaces".to_owned());
        }
        first.map(|text| text.parse::<Self>()).transpose().map_err(|error| error.to_string())
    }
}

impl Caller {
    /// Returns the namespace of the request's bare names.
    pub(crate) fn namespace(&self) -> &Namespace {
        match &self.selection {
            Selection::One(namespace) => namespace,
            Selection::Unstated | Selection::All => &DEFAULT,
        }
    }

    /// Returns the stored name that a name in the request stands for.
    pub(crate) fn resolve(&self, name: &Name) -> Name {
        self.namespace().resolve(name)
    }

    /// Parses and resolves the value of a query parameter.
    pub(crate) fn parse_name(&self, parameter: &str, text: &str) -> Result<Name, ApiError> {
        Ok(self.resolve(&Name::parse_full(text).map_err(|error| bad_query(parameter, error))?))
    }

    /// Resolves the value of a filter in which an invalid name matches nothing.
    pub(crate) fn resolve_text(&self, text: &str) -> String {
        Name::parse_full(text)
            .map_or_else(|_| text.to_owned(), |name| self.resolve(&name).to_string())
    }

    /// Whether lists show this namespace.
    pub(crate) fn selects(&self, namespace: &str) -> bool {
        (self.selection == Selection::All || self.namespace().as_str() == namespace)
            && self.role_in(namespace).is_some()
    }

    /// Whether lists show a workflow, with its runs and schedules.
    pub(crate) fn lists(&self, workflow: &Name) -> bool {
        self.lists_object(workflow) && self.may_read(workflow)
    }

    /// Whether lists show an object that belongs to no workflow, such as a pool.
    pub(crate) fn lists_object(&self, name: &Name) -> bool {
        self.selects(name.namespace_str())
    }

    /// Whether a response may name a related workflow, which may be in another namespace.
    pub(crate) fn may_learn_of(&self, workflow: &Name) -> bool {
        self.may_read(workflow) && !(self.selection == Selection::Unstated && workflow.is_full())
    }

    /// Returns the caller for a lookup by ID or name, which the selection does not narrow.
    pub(crate) fn everywhere(&self) -> Self {
        Self { selection: Selection::All, ..self.clone() }
    }
}

/// The path parameters of a route. Only the first can name an object of a namespace.
pub(crate) trait Resolve: Sized {
    fn resolved(self, _namespace: &Namespace) -> Self {
        self
    }
}

impl Resolve for Name {
    fn resolved(self, namespace: &Namespace) -> Self {
        namespace.resolve(&self)
    }
}

impl Resolve for ScheduleId {
    fn resolved(self, namespace: &Namespace) -> Self {
        namespace.resolve_schedule(&self)
    }
}

impl<A: Resolve, B> Resolve for (A, B) {
    fn resolved(self, namespace: &Namespace) -> Self {
        (self.0.resolved(namespace), self.1)
    }
}

impl<A: Resolve, B, C> Resolve for (A, B, C) {
    fn resolved(self, namespace: &Namespace) -> Self {
        (self.0.resolved(namespace), self.1, self.2)
    }
}

impl Resolve for BundleId {}
impl Resolve for Namespace {}
impl Resolve for RunId {}
impl Resolve for String {}
impl Resolve for u64 {}
impl Resolve for Vec<(String, String)> {}
