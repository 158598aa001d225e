//! When the variables of a stored environment were added and changed. Holds no values.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::id::LogIndex;
use crate::types::setting::{Setting, SettingValue};

/// The edits of an environment since the entry `since`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct EnvironmentHistory {
    /// The last write of which no details are known.
    pub(crate) since: LogIndex,
    /// The last removal of a variable, or change of the setup script.
    reduced: LogIndex,
    /// The current variables that were added, each with that entry.
    pub(crate) added: BTreeMap<String, LogIndex>,
    /// The current variables that got another value, each with the last such entry.
    changed: BTreeMap<String, LogIndex>,
}

impl EnvironmentHistory {
    pub(crate) fn of(setting: &Setting) -> Self {
        let empty = || Self { since: setting.changed.index, ..Self::default() };
        setting.history.as_deref().cloned().unwrap_or_else(empty)
    }

    /// Returns the history after the entry `at` has stored `new`, if it is an environment.
    pub(crate) fn after(old: &Setting, new: &SettingValue, at: LogIndex) -> Option<Box<Self>> {
        let (before, after, mut history) = (old.value.env()?, new.env()?, Self::of(old));
        if old.value.setup() != new.setup() || before.keys().any(|it| !after.contains_key(it)) {
            history.reduced = at;
            history.added.retain(|name, _| after.contains_key(name));
            history.changed.retain(|name, _| after.contains_key(name));
        }
        for (name, _) in after.iter().filter(|&(name, text)| before.get(name) != Some(text)) {
            let edits =
                if before.contains_key(name) { &mut history.changed } else { &mut history.added };
            edits.insert(name.clone(), at);
        }
        Some(Box::new(history))
    }

    /// Whether a recorded edit after the entry `at` did more than add variables.
    pub(crate) fn is_altered_after(&self, at: LogIndex) -> bool {
        let existed = |name: &String| self.added.get(name).is_none_or(|&added| added <= at);
        self.reduced > at || self.changed.iter().any(|(name, &last)| last > at && existed(name))
    }

    pub(crate) fn added_after(&self, at: LogIndex) -> Vec<String> {
        self.added.iter().filter(|(_, added)| **added > at).map(|(name, _)| name.clone()).collect()
    }
}
