//! The stored settings that a task received, as digests.
//!
//! A run holds its parameters, its own variables and its results. Stored variables and environments
//! change outside it, so each result records them. Secrets are only named in an environment, and
//! their values never reach a digest.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::types::id::Name;
use crate::types::setting::{Setting, SettingKind, SettingValue};
use crate::types::task::Task;

/// The most settings recorded for one result. A result that read more is never reused.
pub const RECEIVED_MAX: usize = 1_000;

/// The digests of stored settings, by their names in the task's namespace. The items of a loop may
/// have received different values of one setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Received {
    pub(crate) digests: BTreeSet<(SettingKind, Name, u64)>,
    /// Whether settings beyond [`RECEIVED_MAX`] were left out.
    pub(crate) is_partial: bool,
}

/// Returns the digest of a variable or an environment, or 0 if it does not exist.
pub(crate) fn digest(setting: Option<&Setting>) -> u64 {
    setting.map_or(0, |Setting { value, .. }| {
        if let SettingValue::Variable(value) = value {
            return xxh3_64(value.as_str().as_bytes());
        }
        environment_digest(&value.env(), value.setup())
    })
}

pub(crate) fn environment_digest(variables: &impl Serialize, setup: Option<&str>) -> u64 {
    xxh3_64(&serde_json::to_vec(&(variables, setup)).unwrap_or_default())
}

impl Received {
    pub(crate) fn note(&mut self, kind: SettingKind, name: &str, setting: Option<&Setting>) {
        // No setting can ever have an invalid name.
        if let Ok(name) = name.parse() {
            self.insert((kind, name, digest(setting)));
        }
    }

    fn insert(&mut self, entry: (SettingKind, Name, u64)) {
        if self.digests.len() < RECEIVED_MAX {
            self.digests.insert(entry);
        } else {
            self.is_partial |= !self.digests.contains(&entry);
        }
    }

    pub(crate) fn has(&self, kind: SettingKind, name: &Name) -> bool {
        let (first, last) = ((kind, name.clone(), 0), (kind, name.clone(), u64::MAX));
        self.digests.range(first..=last).next().is_some()
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.is_partial |= other.is_partial;
        other.digests.iter().for_each(|entry| self.insert(entry.clone()));
    }

    pub(crate) fn replace(&mut self, newer: &Self) {
        self.digests.retain(|(kind, name, _)| !newer.has(*kind, name));
        self.add(newer);
    }

    /// Combines several records. Returns `None` if there are none.
    pub(crate) fn of_all<'a>(all: impl Iterator<Item = &'a Self>) -> Option<Box<Self>> {
        let mut sum: Option<Box<Self>> = None;
        all.for_each(|one| sum.get_or_insert_default().add(one));
        sum
    }
}

impl Task {
    /// Returns the records of the task, and of the finished work in its last child run.
    pub(crate) fn all_received(&self) -> impl Iterator<Item = &Received> {
        let of_child = self.children.last().and_then(|child| child.received.as_deref());
        self.received.as_deref().into_iter().chain(of_child)
    }
}
