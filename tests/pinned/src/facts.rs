//! Facts about an interface, as listed in the `interfaces` folder of the newest release.
//!
//! A list has one subject per line, followed by facts about it. Every listed fact must still hold.
//! New subjects and new facts pass, except a newly required input.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::release::newest_release;

/// Marks an input that the caller must provide. It may disappear, but must not appear.
pub const REQUIRED: &str = "required";

/// Facts by subject.
#[derive(Debug, Default)]
pub struct Facts(BTreeMap<String, BTreeSet<String>>);

impl Facts {
    /// Reads a list of the newest release.
    ///
    /// # Panics
    ///
    /// If the list is missing or malformed.
    #[must_use]
    pub fn released(name: &str) -> Self {
        Self::parse(&newest_release().text(&format!("interfaces/{name}")))
    }

    /// Reads the text of a list.
    ///
    /// # Panics
    ///
    /// If the list is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut facts = Self::default();
        for line in text.lines() {
            let (subject, rest) = line.split_once(": ").expect("a line is `subject: facts`");
            rest.split(' ').for_each(|fact| facts.add(subject, fact));
        }
        facts
    }

    /// Returns the subjects, in order.
    pub fn into_subjects(self) -> impl Iterator<Item = String> {
        self.0.into_keys()
    }

    /// Records a fact, which must not contain a space.
    pub fn add(&mut self, subject: &str, fact: impl Into<String>) {
        self.0.entry(subject.to_owned()).or_default().insert(fact.into());
    }

    fn has(&self, subject: &str, fact: &str) -> bool {
        self.0.get(subject).is_some_and(|facts| facts.contains(fact))
    }

    /// Lists the changes since `released` that would break a user.
    #[must_use]
    pub fn breaks(&self, released: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (subject, facts) in &released.0 {
            let lost = facts.iter().filter(|fact| *fact != REQUIRED && !self.has(subject, fact));
            found.extend(lost.map(|fact| format!("{subject}: lost {fact}")));
        }
        for subject in self.0.keys().filter(|subject| self.has(subject, REQUIRED)) {
            // A new optional object, or a new route, may have required parts.
            let parent = subject.rsplit_once(['.', ' ']).map_or("", |(parent, _)| parent);
            if released.0.contains_key(parent) && !released.has(subject, REQUIRED) {
                found.push(format!("{subject}: newly required"));
            }
        }
        found
    }

    /// Checks the facts against the released list `name`.
    ///
    /// # Panics
    ///
    /// If a change would break a user.
    #[track_caller]
    pub fn assert_keeps(&self, name: &str) {
        let breaks = self.breaks(&Self::released(name));
        assert!(breaks.is_empty(), "{name}:\n{}", breaks.join("\n"));
    }
}

impl fmt::Display for Facts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(subject, facts)| {
            let facts: Vec<_> = facts.iter().map(String::as_str).collect();
            writeln!(f, "{subject}: {}", facts.join(" "))
        })
    }
}
