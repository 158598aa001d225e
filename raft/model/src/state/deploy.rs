//! The records of past deploys, and the drafts of those that are still being sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::state::State;
use crate::state::packed::PackedVersions;
use crate::types::deploy::{
    Declared, DeployHead, Provenance, SettingKey, Withdrawal, WorkflowChange,
};
use crate::types::id::{DeployId, Name, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::renames::Renames;
use crate::types::task::LogStamp;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::{Definition, DefinitionId, Workflow};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Deploys {
    pub(crate) records: BTreeMap<DeployId, Arc<DeployRecord>>,
    pub(crate) last: DeployId,
    pub(crate) drafts: BTreeMap<Uuid, Arc<Draft>>,
    /// When the first version was stored at format 6. The schedules of earlier ones moved at once.
    pub(crate) since: Option<UnixMs>,
}

/// The changes that were staged for one command, by namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Draft {
    pub(crate) staged: BTreeMap<Namespace, Staged>,
    /// The numbers of the parts that have arrived.
    pub(crate) parts: BTreeSet<u32>,
    pub(crate) expires: UnixMs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Staged {
    pub(crate) head: DeployHead,
    /// Each change with the id of its definition, so that the last entry need not hash them all.
    pub(crate) workflows: BTreeMap<Name, (WorkflowChange, Option<DefinitionId>)>,
    pub(crate) settings: BTreeMap<SettingKey, Option<Declared>>,
    pub(crate) withdrawals: BTreeSet<(Name, Withdrawal)>,
}

/// A deploy that has changed something.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeployRecord {
    /// The draft from which it was made.
    pub draft: Uuid,
    /// The namespace of all its workflows and settings.
    pub namespace: Namespace,
    /// The author, project, commit and cause.
    pub head: DeployHead,
    /// When it took effect.
    pub created: LogStamp,
    /// The workflows that it changed, by name.
    pub workflows: Vec<ChangedWorkflow>,
    /// The settings that it changed.
    pub settings: Vec<ChangedSetting>,
    /// The rollback that has undone it.
    pub undone_by: Option<DeployId>,
}

/// A workflow that a deploy has changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangedWorkflow {
    /// The name after the deploy.
    pub name: Name,
    /// The name before it, if that was another.
    pub renamed_from: Option<Name>,
    /// Its source before the deploy, if that was another named project.
    pub taken_from: Option<Provenance>,
    /// The latest version before it.
    pub before: Option<u32>,
    /// The latest version after it.
    pub after: Option<VersionTag>,
    pub(crate) deleted: Option<Arc<Shelved>>,
}

/// A setting that a deploy has changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangedSetting {
    /// The setting.
    pub key: SettingKey,
    /// The value before the deploy.
    pub before: Option<Declared>,
    /// The value after it.
    pub after: Option<Declared>,
}

/// A deleted workflow, kept for a rollback. It does not keep its project files from expiring.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Shelved {
    pub(crate) workflow: Workflow,
    pub(crate) definition: Arc<Definition>,
    pub(crate) packed: Option<Arc<PackedVersions>>,
    pub(crate) names: Vec<Name>,
}

impl ChangedWorkflow {
    /// Returns the definition that the workflow had, if the deploy has deleted it.
    #[must_use]
    pub fn deleted_definition(&self) -> Option<&Arc<Definition>> {
        self.deleted.as_ref().map(|it| &it.definition)
    }
}

impl State {
    /// Returns the recent deploys.
    #[must_use]
    pub fn deploys(&self) -> &BTreeMap<DeployId, Arc<DeployRecord>> {
        &self.deploys.records
    }

    /// Returns the changes to workflows that a draft holds.
    pub fn staged_workflows(&self, draft: Uuid) -> impl Iterator<Item = &WorkflowChange> {
        self.staged(draft).flat_map(|it| it.workflows.values()).map(|(change, _)| change)
    }

    /// Returns the settings that a draft changes.
    pub fn staged_settings(&self, draft: Uuid) -> impl Iterator<Item = &SettingKey> {
        self.staged(draft).flat_map(|it| it.settings.keys())
    }

    fn staged(&self, draft: Uuid) -> impl Iterator<Item = &Staged> {
        self.deploys.drafts.get(&draft).into_iter().flat_map(|it| it.staged.values())
    }

    /// Returns the former names of workflows and tasks.
    #[must_use]
    pub fn renames(&self) -> &Arc<Renames> {
        &self.renames
    }

    /// Returns the value of something that a project file in `namespace` may declare.
    #[must_use]
    pub fn declared(&self, namespace: &Namespace, key: &SettingKey) -> Option<Declared> {
        Some(match key {
            SettingKey::Setting(kind, name) => {
                Declared::Setting(Box::new(self.settings.get(kind)?.get(name)?.value.clone()))
            }
            SettingKey::Pool(name) => Declared::Pool(self.pools.get(name)?.slots),
            SettingKey::Schedules => {
                Declared::Schedules(self.namespace(namespace.as_str())?.schedules_off.is_none())
            }
        })
    }

    /// Nothing that is live has a former name, and each former name leads to a workflow.
    pub(super) fn check_renames(&self) -> Result<(), String> {
        let latest = self.workflows.keys().filter_map(|it| Some((it, self.latest_definition(it)?)));
        let live = self.runs.values().map(|run| (&run.workflow, self.definition(run.definition)));
        let mut all = latest.chain(live).filter(|_| !self.renames.workflows.is_empty());
        let is_former = |name: &Name| self.renames.current(name) != name;
        let behind = all.find(|(name, it)| is_former(name) || it.named_workflows().any(is_former));
        let mut targets = self.renames.workflows.values().chain(self.renames.tasks.keys());
        let lost = targets.find(|name| !self.workflows.contains_key(*name));
        let wrong = behind.map(|(name, _)| name).or(lost);
        wrong.map_or(Ok(()), |name| Err(format!("{name} does not fit {:?}", self.renames)))
    }
}
