//! The mapping from the groups of an identity provider or a directory to permissions.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{GROUPS_MAX, Grant, Namespace, Role, WorkflowPattern, is_valid_claim};
use serde::Deserialize;

/// How many names an error lists, and how many characters of each.
const NAMES_SHOWN: usize = 30;
const NAME_CHARS_SHOWN: usize = 100;

/// The `[groups]` table, which gives roles in the namespace `default`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(crate) struct GroupMapping(BTreeMap<String, Mapping>);

/// The permissions of a group's members.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Mapping {
    role: Role,
    #[serde(default)]
    workflows: Vec<WorkflowPattern>,
    #[serde(default)]
    readable: Vec<WorkflowPattern>,
}

impl Mapping {
    /// The workflows that members may change. Empty means all.
    fn writable(&self) -> Vec<WorkflowPattern> {
        if self.workflows.is_empty() { self.readable.clone() } else { self.workflows.clone() }
    }

    /// The workflows that members may read, which include those they may change. Empty means all.
    fn visible(&self) -> Vec<WorkflowPattern> {
        if self.readable.is_empty() {
            Vec::new()
        } else {
            [&self.readable[..], &self.workflows].concat()
        }
    }
}

impl GroupMapping {
    /// An error starts with the invalid key.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.0.is_empty() {
            return Err("groups is empty; add a line such as groups.admins = { role = \"admin\" }"
                .to_owned());
        }
        self.0.iter().try_for_each(|(name, mapping)| {
            let Mapping { role, workflows, readable } = mapping.clone();
            if workflows.iter().chain(&readable).any(|pattern| pattern.to_string().contains("::")) {
                return Err(format!("groups.{name:?}: patterns apply only in default; make the group a member of the namespace instead"));
            }
            let grant =
                Grant { role, workflows, readable, groups: vec![name.clone()] };
            grant.check().map_err(|error| format!("groups.{name:?}: {error}"))
        })
    }

    /// Returns the permissions of the person `who` in `groups`. Returns `None` if no group is
    /// mapped, and neither the person nor a group is among the `members` of the namespaces.
    ///
    /// The highest role wins, and only groups with that role add workflows to change. Otherwise a
    /// team's author who may view everything would become an author of everything.
    pub(crate) fn grant(
        &self,
        who: &quorate_model::Identity,
        groups: BTreeSet<String>,
        members: &BTreeSet<String>,
    ) -> Option<Grant> {
        let is_member = |group: &String| members.contains(&format!("group:{group}"));
        let mapped: Vec<&Mapping> = groups.iter().filter_map(|one| self.0.get(one)).collect();
        let mut groups: Vec<String> =
            groups.into_iter().filter(|one| is_valid_claim(one)).collect();
        groups.sort_by_cached_key(|group| (!is_member(group), !self.0.contains_key(group)));
        groups.truncate(GROUPS_MAX);
        let Some(role) = mapped.iter().map(|mapping| mapping.role).max() else {
            let is_own = |member: &String| who.is_named(member);
            let has_access = members.iter().any(is_own) || groups.iter().any(is_member);
            return has_access.then(|| Grant::without_role(groups));
        };
        let strongest = mapped.iter().filter(|mapping| mapping.role == role);
        let has_call_limit =
            role == Role::Author && strongest.clone().all(|mapping| !mapping.readable.is_empty());
        let workflows = union(strongest.map(|mapping| mapping.writable()));
        let mut readable = union(mapped.iter().map(|mapping| mapping.visible()));
        // A read limit also limits the calls of an author, so a weaker group must not remove it.
        if has_call_limit && readable.is_empty() {
            readable.push(WorkflowPattern::all(&Namespace::DEFAULT));
        }
        Some(Grant { role, workflows, readable, groups })
    }
}

/// Joins lists of patterns. An empty list stands for all workflows.
fn union(lists: impl Iterator<Item = Vec<WorkflowPattern>>) -> Vec<WorkflowPattern> {
    let mut all = BTreeSet::new();
    for list in lists {
        if list.is_empty() {
            return Vec::new();
        }
        all.extend(list);
    }
    all.into_iter().collect()
}

/// Lists names for an error, in a bounded length.
pub(crate) fn listed<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let count = names.len();
    let quoted =
        |name: &str| format!("{:?}", name.chars().take(NAME_CHARS_SHOWN).collect::<String>());
    let shown = names.take(NAMES_SHOWN).map(quoted).collect::<Vec<_>>().join(", ");
    match count {
        0 => "no names".to_owned(),
        1..=NAMES_SHOWN => shown,
        _ => format!("{shown} and {} more", count - NAMES_SHOWN),
    }
}
