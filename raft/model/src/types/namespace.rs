//! Namespaces, and the full names of the objects in them.
//!
//! An object outside `default` is stored under a full name such as `sales::etl`, in the same maps
//! as all others. An object of `default` is stored under its bare name.

use std::borrow::{Borrow, Cow};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::format::since;
use crate::types::id::{
    NAMESPACE_BYTES_MAX, NAMESPACE_SEPARATOR, Name, NameError, deserialize_names, split_namespace,
};
use crate::types::namespace_error::NamespaceError;
use crate::types::schedule::ScheduleId;

pub(crate) const DEFAULT_NAME: &str = "default";

/// The name of a namespace: a plain [`Name`] of at most [`NAMESPACE_BYTES_MAX`] bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Namespace(Cow<'static, str>);

impl Namespace {
    /// The namespace of every object with a bare name. It always exists.
    pub const DEFAULT: Self = Self(Cow::Borrowed(DEFAULT_NAME));

    fn from_valid(text: &str) -> Self {
        if text == DEFAULT_NAME { Self::DEFAULT } else { Self(Cow::Owned(text.to_owned())) }
    }

    /// Whether this is `default`.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.0 == DEFAULT_NAME
    }

    /// Returns the name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the stored name for a name that was written in this namespace. Resolve a name only
    /// once, because `default::etl` becomes the bare `etl`.
    #[must_use]
    pub fn resolve(&self, name: &Name) -> Name {
        Name::from_valid(&self.resolve_text(name.as_str()))
    }

    /// Like [`resolve`](Self::resolve), for a text that may not be a valid name.
    #[must_use]
    pub fn resolve_text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        match split_namespace(text) {
            (Some(DEFAULT_NAME), local) => local.into(),
            (None, _) if !self.is_default() => format!("{self}{NAMESPACE_SEPARATOR}{text}").into(),
            _ => text.into(),
        }
    }

    /// Like [`resolve`](Self::resolve), for the workflow of a schedule.
    #[must_use]
    pub fn resolve_schedule(&self, id: &ScheduleId) -> ScheduleId {
        ScheduleId { workflow: self.resolve(&id.workflow), name: id.name.clone() }
    }

    /// Returns a stored name as this namespace writes it: the inverse of [`resolve`](Self::resolve).
    #[must_use]
    pub fn relative(&self, stored: &Name) -> Name {
        if stored.is_in(self) {
            return stored.local();
        }
        Name::from_valid(&[stored.namespace_str(), stored.local_str()].join(NAMESPACE_SEPARATOR))
    }

    /// Returns this namespace's entries of a map by stored name.
    pub fn entries<'a, T>(
        &self,
        map: &'a BTreeMap<Name, T>,
    ) -> impl Iterator<Item = (&'a Name, &'a T)> + use<'a, T> {
        let (prefix, is_default) = (self.resolve_text(""), self.is_default());
        map.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded))
            .take_while(move |(name, _)| name.as_str().starts_with(&*prefix))
            .filter(move |(name, _)| !(is_default && name.is_full()))
    }
}

impl Name {
    /// Whether the name spells out a namespace.
    #[must_use]
    pub fn is_full(&self) -> bool {
        split_namespace(self.as_str()).0.is_some()
    }

    /// Returns the namespace of a stored name.
    #[must_use]
    pub fn namespace(&self) -> Namespace {
        Namespace::from_valid(self.namespace_str())
    }

    /// Like [`namespace`](Self::namespace), without a copy.
    #[must_use]
    pub fn namespace_str(&self) -> &str {
        split_namespace(self.as_str()).0.unwrap_or(DEFAULT_NAME)
    }

    /// Whether a stored name belongs to `namespace`.
    #[must_use]
    pub fn is_in(&self, namespace: &Namespace) -> bool {
        self.namespace_str() == namespace.as_str()
    }

    /// Returns the name without its namespace.
    #[must_use]
    pub fn local(&self) -> Self {
        Self::from_valid(self.local_str())
    }

    /// Like [`local`](Self::local), without a copy.
    #[must_use]
    pub fn local_str(&self) -> &str {
        split_namespace(self.as_str()).1
    }
}

impl Default for Namespace {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl FromStr for Namespace {
    type Err = NamespaceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() <= NAMESPACE_BYTES_MAX && text.parse::<Name>().is_ok() {
            return Ok(Self::from_valid(text));
        }
        Err(NamespaceError::BadName(NameError::new(text).0))
    }
}

impl Borrow<str> for Namespace {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for Namespace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        since::<3, _, _>(&self.as_str(), serializer)
    }
}

impl<'de> Deserialize<'de> for Namespace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = deserialize_names(deserializer, |text, parse| parse(text))?;
        if name.as_str().len() > NAMESPACE_BYTES_MAX {
            return Err(serde::de::Error::custom(NamespaceError::BadName(name.into())));
        }
        Ok(Self::from_valid(name.as_str()))
    }
}

/// The namespaces that may use a setting of another namespace. The default is none.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Audience {
    /// Every namespace, including future ones.
    All,
    /// These namespaces.
    Only(BTreeSet<Namespace>),
}

impl Default for Audience {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl Audience {
    /// Whether the namespace is in the audience.
    #[must_use]
    pub fn includes(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(listed) => listed.contains(namespace),
        }
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        match self {
            Self::All => *other != Self::default(),
            Self::Only(listed) => listed.iter().any(|one| other.includes(one.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::FormatVersion;
    use crate::types::token::WorkflowPattern;

    fn name(text: &str) -> Name {
        Name::parse_full(text).unwrap()
    }

    #[test]
    fn relative_name_resolves_to_the_stored_name() {
        let sales: Namespace = "销售".parse().unwrap();
        for (written, stored) in [("a", "销售::a"), ("hr::a", "hr::a"), ("default::a", "a")] {
            assert_eq!(sales.resolve(&name(written)), name(stored));
            assert_eq!(sales.relative(&name(stored)), name(written));
        }
    }

    #[test]
    fn full_name_has_one_namespace_and_needs_a_new_format() {
        let long = format!("{}::a", "n".repeat(NAMESPACE_BYTES_MAX + 1));
        for bad in ["::a", "a::", "a::b::c", "a:::b", "a:b", "..::a", &long] {
            assert!(Name::parse_full(bad).is_err(), "{bad}");
        }
        assert!("a::b".parse::<Name>().is_err());
        assert_eq!(FormatVersion::required_by(&name("a::b")), FormatVersion::V3);
        for (text, format) in [("a:b", 1), ("a::b", 3), ("a::b:c", 3)] {
            let id: ScheduleId = text.parse().unwrap();
            assert_eq!((&*id.to_string(), FormatVersion::required_by(&id).0), (text, format));
        }
    }

    #[test]
    fn pattern_stays_in_its_namespace() {
        let names = ["sales", "sales::etl", "sales::x", "sales2::etl"].map(name);
        for (pattern, expected) in [
            ("s*", [true, false, false, false]),
            ("default::*", [true, false, false, false]),
            ("sales::*", [false, true, true, false]),
            ("sales::e*", [false, true, false, false]),
            ("etl", [false; 4]),
        ] {
            let pattern: WorkflowPattern = pattern.parse().unwrap();
            assert_eq!(names.each_ref().map(|name| pattern.covers(name)), expected, "{pattern}");
            assert_eq!(pattern.overlaps(&"sales::etl".parse().unwrap()), expected[1]);
        }
    }

    #[test]
    fn entries_exclude_namespaces_with_a_similar_name() {
        let map = BTreeMap::from(["a", "a-b::x", "a::x", "ab::x", "b"].map(|it| (name(it), ())));
        let of = |namespace: Namespace| -> Vec<_> {
            namespace.entries(&map).map(|(name, ())| name.as_str()).collect()
        };
        assert_eq!(of("a".parse().unwrap()), ["a::x"]);
        assert_eq!(of(Namespace::DEFAULT), ["a", "b"]);
    }
}
