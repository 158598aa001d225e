//! Wire types for past deploys.

use quorate_model::{
    ChangedSetting, Declared, DeployCause, DeployId, DeployRecord, Name, Namespace, SettingKey,
    SettingKind, SettingValue,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Calendar, Channel, Connection, Content, EnvironmentDefinition, Put, Variable};
use crate::error::ValidationIssue;
use crate::time::Time;

/// A deploy: changes to workflows and settings that took effect together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeployView {
    /// Deploy ID.
    pub id: u64,
    /// The namespace of its workflows and settings.
    pub namespace: Namespace,
    /// `apply`, `restore` or `rollback`.
    pub kind: String,
    /// Name of the project.
    pub project: Option<Name>,
    /// The author.
    pub by: String,
    /// The git commit of the files.
    pub commit: Option<String>,
    /// When it took effect.
    pub created_at: Time,
    /// The deploy that this rollback has undone.
    pub undoes: Option<u64>,
    /// The rollback that has undone this deploy.
    pub undone_by: Option<u64>,
    /// Number of workflows that it changed.
    pub workflow_count: usize,
    /// The changed workflows, by name. A list of deploys has only the first ten.
    pub workflows: Vec<ChangedWorkflowView>,
    /// Number of settings that it changed.
    pub setting_count: usize,
    /// The changed settings. A list of deploys has only the first ten, without their values.
    pub settings: Vec<SettingChangeView>,
}

/// A workflow that a deploy has created, changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangedWorkflowView {
    /// Its name after the deploy.
    pub name: Name,
    /// Its name before the deploy, if that was another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<Name>,
    /// Its version before the deploy. Absent if it was created.
    pub before: Option<u32>,
    /// Its version after the deploy. Absent if it was deleted.
    pub after: Option<u32>,
}

/// A setting that a deploy has created, changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingChangeView {
    /// Its path in a project file, such as `variables.region`.
    pub path: String,
    /// Its value before the deploy, without credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// Its value after the deploy, without credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

/// The result of a deploy or a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeployResult {
    /// One deploy for each namespace in which something has changed. Empty before the last part.
    pub deploys: Vec<DeployView>,
    /// The workflows of this part, with the versions that they get. Empty for a repeated request.
    pub workflows: Vec<Put>,
    /// The warnings about results that become stale.
    pub warnings: Vec<ValidationIssue>,
}

impl DeployView {
    /// Builds the view with the workflows that are `visible`. Unless `is_whole`, it is one for a list.
    pub fn of(
        id: DeployId,
        record: &DeployRecord,
        is_whole: bool,
        visible: impl Fn(&Name) -> bool,
    ) -> Self {
        let DeployRecord { namespace, head, settings, .. } = record;
        let (kind, undoes) = match head.cause {
            DeployCause::Apply => ("apply", None),
            DeployCause::Restore => ("restore", None),
            DeployCause::Rollback(id) => ("rollback", Some(id.0)),
        };
        let shown = if is_whole { usize::MAX } else { 10 };
        let workflows = record.workflows.iter().filter(|it| visible(&it.name));
        let setting = |ChangedSetting { key, before, after }: &ChangedSetting| {
            let [before, after] =
                [before, after].map(|it| it.as_ref().filter(|_| is_whole).map(value));
            SettingChangeView { path: path(key), before, after }
        };
        Self {
            id: id.0,
            namespace: namespace.clone(),
            kind: kind.to_owned(),
            project: head.project.clone(),
            by: head.by.clone(),
            commit: head.commit.as_ref().map(ToString::to_string),
            created_at: Time(record.created.at),
            undoes,
            undone_by: record.undone_by.map(|id| id.0),
            workflow_count: workflows.clone().count(),
            workflows: Vec::from_iter(workflows.take(shown).map(|it| ChangedWorkflowView {
                name: it.name.clone(),
                renamed_from: it.renamed_from.clone(),
                before: it.before,
                after: it.after.map(|tag| tag.version),
            })),
            setting_count: settings.len(),
            settings: settings.iter().take(shown).map(setting).collect(),
        }
    }

    /// Names the first of its changes, such as `orders, variables.region, +3`.
    #[must_use]
    pub fn summary(&self) -> String {
        let names = self.workflows.iter().map(|it| it.name.local_str());
        let shown =
            Vec::from_iter(names.chain(self.settings.iter().map(|it| it.path.as_str())).take(3));
        match (self.workflow_count + self.setting_count).saturating_sub(shown.len()) {
            0 => shown.join(", "),
            more => format!("{}, +{more}", shown.join(", ")),
        }
    }
}

fn path(key: &SettingKey) -> String {
    match key {
        SettingKey::Setting(kind, name) => format!("{kind}s.{}", name.local_str()),
        SettingKey::Pool(name) => format!("pools.{}", name.local_str()),
        SettingKey::Schedules => "schedules".to_owned(),
    }
}

fn value(declared: &Declared) -> Value {
    let setting: &SettingValue = match declared {
        Declared::Setting(setting) => setting,
        Declared::Pool(slots) => return json!(slots),
        Declared::Schedules(is_on) => return json!(is_on),
    };
    match setting.kind() {
        SettingKind::Variable => json!(Variable::of(setting).map(|it| it.value)),
        SettingKind::Environment => json!(EnvironmentDefinition::of(setting)),
        SettingKind::Calendar => json!(Calendar::of(setting)),
        SettingKind::Connection => json!(Connection::of(setting)),
        SettingKind::Channel => json!(Channel::of(setting)),
        SettingKind::Secret => Value::Null,
    }
}
