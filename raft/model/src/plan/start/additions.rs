//! Tells an environment that has only gained variables from one that has changed.
//!
//! A result has one digest of the whole environment. The environment has only grown if leaving out
//! some of its variables gives that digest again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_expression::is_template;

use crate::state::State;
use crate::types::environment_history::EnvironmentHistory;
use crate::types::id::{LogIndex, Name};
use crate::types::received::environment_digest;
use crate::types::setting::{Setting, SettingKind};
use crate::types::workflow::{Action, Definition, TaskDefinition};

/// The variables that tasks inherit from their worker.
pub const INHERITED_VARIABLES: [&str; 5] = ["PATH", "HOME", "LANG", "TZ", "TMPDIR"];

/// The most subsets, and the most bytes, that are hashed to find additions without a history.
const SUBSETS_MAX: usize = 5_000;
const HASHED_BYTES_MAX: usize = 4 << 20;

/// Returns the variables that an environment has gained since it had the digest `then`, or `None`
/// if it differs in another way.
pub(super) fn added_since(setting: &Setting, then: u64) -> Option<Vec<String>> {
    let (all, history) = (setting.value.env()?, EnvironmentHistory::of(setting));
    let is_match = |added: &Vec<String>| {
        let mut rest: BTreeMap<_, _> = all.iter().collect();
        for name in added {
            rest.remove(name);
        }
        environment_digest(&rest, setting.value.setup()) == then
    };
    let edits: BTreeSet<_> = history.added.values().copied().chain([LogIndex(0)]).collect();
    if let Some(added) = edits.iter().rev().map(|&at| history.added_after(at)).find(is_match) {
        return Some(added);
    }
    // Before format 5, nothing recorded which variables were added. Try the smallest sets first.
    let older: Vec<_> = all.keys().filter(|name| !history.added.contains_key(*name)).collect();
    let mut tries = SUBSETS_MAX.min(HASHED_BYTES_MAX / setting.value.bytes().max(1));
    let mut open = VecDeque::from([(0, history.added_after(LogIndex(0)))]);
    while let Some((first, smaller)) = open.pop_front() {
        for (at, &name) in older.iter().enumerate().skip(first) {
            tries = tries.checked_sub(1)?;
            let added = smaller.iter().chain([name]).cloned().collect();
            if is_match(&added) {
                return Some(added);
            }
            open.push_back((at + 1, added));
        }
    }
    None
}

/// Variables that were added to an environment.
pub(super) struct Added<'a> {
    pub(super) environment: &'a str,
    pub(super) names: &'a [String],
}

impl Added<'_> {
    /// Whether one of them replaces a value that a task got from its workflow or its worker. Such
    /// an addition is a change.
    pub(super) fn overrides(&self, state: &State, of: &Definition, task: &TaskDefinition) -> bool {
        !self.names.is_empty() && self.overrides_within(state, of, task, &mut BTreeSet::new())
    }

    fn overrides_within(
        &self,
        state: &State,
        of: &Definition,
        task: &TaskDefinition,
        seen: &mut BTreeSet<Name>,
    ) -> bool {
        let stored = state.settings(SettingKind::Environment);
        let variables = |name: &str| of.namespace.setting(&stored, name)?.1.value.env();
        let lower: Vec<_> = match of.environment.as_deref() {
            Some(name) if is_template(name) => {
                of.namespace.settings(&stored).filter_map(|it| it.1.value.env()).collect()
            }
            name => name.and_then(variables).into_iter().collect(),
        };
        let replaces = |name: &String| {
            let new = variables(self.environment).and_then(|all| all.get(name));
            let mut old = lower.iter().copied().chain([&of.env]).filter_map(|all| all.get(name));
            !task.env.contains_key(name) && old.any(|text| Some(text) != new)
        };
        let is_selected = |name: &str| name == self.environment || is_template(name);
        if task.environment.as_deref().is_some_and(is_selected) && self.names.iter().any(replaces) {
            return true;
        }
        let is_inherited = |name: &String| {
            INHERITED_VARIABLES.contains(&name.as_str())
                && !task.env.contains_key(name)
                && !of.env.contains_key(name)
        };
        let mut environments = task.environment.iter().chain(&of.environment);
        if environments.any(|name| is_selected(name)) && self.names.iter().any(is_inherited) {
            return true;
        }
        let Action::Workflow(call) = &task.action else { return false };
        let is_new = call.workflow.is_in(&of.namespace) && seen.insert(call.workflow.clone());
        let callee = state.workflows().get(&call.workflow).filter(|_| is_new).and_then(|found| {
            state.version_definition(
                &call.workflow,
                call.version.unwrap_or_else(|| found.latest().0),
            )
        });
        callee.is_some_and(|callee| {
            callee.tasks.iter().any(|inner| self.overrides_within(state, &callee, inner, seen))
        })
    }
}
