//! The changes that a deploy can make, and what a workflow keeps of its deploys.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::format::FormatVersion;
use crate::types::bundle::BundleId;
use crate::types::date_record::{RunRecord, TaskOutline};
use crate::types::id::{DeployId, LogIndex, Name, UnixMs};
use crate::types::setting::{SettingKind, SettingValue};
use crate::types::version_tag::VersionTag;
use crate::types::workflow::{Definition, GitCommit};

/// The command that made a deploy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DeployCause {
    /// Files were applied.
    #[default]
    Apply,
    /// An earlier version of one workflow was restored.
    Restore,
    /// An earlier deploy was undone.
    Rollback(DeployId),
}

/// The author, project, commit and cause of a deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeployHead {
    /// The author.
    pub by: String,
    /// The project, if it has a name.
    pub project: Option<Name>,
    /// The git commit of the files.
    pub commit: Option<GitCommit>,
    /// The command.
    pub cause: DeployCause,
    /// The project files that were applied, as in [`Provenance::file`].
    pub project_files: Vec<String>,
}

/// The source from which a workflow was last applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Provenance {
    /// The project, if it has a name.
    pub project: Option<Name>,
    /// The path of the workflow file. Only the client interprets it.
    pub file: Option<String>,
}

/// A change to one workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkflowChange {
    /// The name after the change.
    pub name: Name,
    /// The name before the change, if that is another.
    pub renamed_from: Option<Name>,
    /// The latest version before the change, or 0 if the workflow must not exist.
    pub expected: VersionTag,
    /// The latest version after the change.
    pub content: Content,
    /// The git commit of that version.
    pub commit: Option<GitCommit>,
    /// The edits of that version.
    pub edits: Vec<Edit>,
    /// `None` keeps the stored one.
    pub provenance: Option<Provenance>,
}

impl WorkflowChange {
    /// Creates a change that keeps the name and the provenance.
    #[must_use]
    pub fn new(name: Name, expected: VersionTag, content: Content) -> Self {
        let (renamed_from, commit, edits, provenance) = Default::default();
        Self { name, renamed_from, expected, content, commit, edits, provenance }
    }

    /// Returns the name that the workflow has before the change.
    #[must_use]
    pub fn stored_name(&self) -> &Name {
        self.renamed_from.as_ref().unwrap_or(&self.name)
    }

    /// Returns the size in a log entry.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let (mut size, config) =
            (bincode::enc::write::SizeWriter::default(), bincode::config::standard());
        // The proposal reports a value that cannot be encoded.
        _ = FormatVersion::LATEST
            .scope(|| bincode::serde::encode_into_writer(self, &mut size, config));
        size.bytes_written
    }
}

/// The next version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Content {
    /// The latest version stays.
    Same,
    /// The latest version, with other project files.
    Bundle(BundleId),
    /// A definition.
    Whole(Arc<Definition>),
    /// The workflow is deleted.
    Deleted,
    /// The workflow returns as it was before the undone deploy deleted it.
    Reinstated,
}

/// A part of a workflow that can be reverted by itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Edited {
    /// The workflow file.
    Source,
    /// The code of a task.
    Task(Name),
    /// A project file, by the hash of its path.
    File(u64),
}

/// The change that a version has made to a part, as the difference between two sums over its lines.
///
/// The difference depends only on the lines that were added and removed. A reverted change is
/// therefore recognized by the opposite difference, whatever came in between.
pub type Edit = (Edited, u64);

/// Identifies something that a project file declares.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SettingKey {
    /// A setting of any kind.
    Setting(SettingKind, Name),
    /// A pool.
    Pool(Name),
    /// Whether the schedules of the namespace are on.
    Schedules,
}

impl SettingKey {
    /// Returns the stored name.
    #[must_use]
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::Setting(_, name) | Self::Pool(name) => Some(name),
            Self::Schedules => None,
        }
    }
}

impl fmt::Display for SettingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting(kind, name) => write!(f, "{kind} {name}"),
            Self::Pool(name) => write!(f, "pool {name}"),
            Self::Schedules => f.write_str("the switch for schedules"),
        }
    }
}

/// The value for a [`SettingKey`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Declared {
    /// The value of a setting.
    Setting(Box<SettingValue>),
    /// The slots of a pool.
    Pool(u32),
    /// Whether the schedules are on.
    Schedules(bool),
}

/// Results of a workflow that were made with code or settings which a deploy has taken back.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The tasks that were affected.
    pub tasks: Vec<Name>,
    /// The entry that stored the first faulty version or setting.
    pub since: LogIndex,
    /// The faulty versions. `None` stands for a setting, which all runs before `until` may have got.
    pub versions: Option<Vec<u32>>,
    /// The entry that took them back. Apply sets it.
    pub until: LogIndex,
    /// The first and the last date of each range whose results a user has declared to be fine.
    pub kept: Vec<(UnixMs, UnixMs)>,
}

impl Withdrawal {
    /// Whether it covers the result that a task of `run` got in the entry `ended`.
    pub(crate) fn covers(&self, run: &RunRecord, task: &TaskOutline, ended: LogIndex) -> bool {
        let is_faulty = match &self.versions {
            Some(versions) => versions.contains(&run.version),
            None => run.created.index < self.until,
        };
        is_faulty
            && ended > self.since
            && !run.is_imported
            && !self.keeps(run.logical_time)
            && self.tasks.iter().any(|id| task.is(id))
    }

    /// Whether it covers the version that a run of the date `at` got in the entry `created`.
    #[must_use]
    pub fn covers_version(&self, version: u32, created: LogIndex, at: UnixMs) -> bool {
        let has_version = self.versions.as_ref().is_some_and(|it| it.contains(&version));
        has_version && created >= self.since && !self.tasks.is_empty() && !self.keeps(at)
    }

    /// Whether the results of a date were declared to be fine.
    fn keeps(&self, at: UnixMs) -> bool {
        self.kept.iter().any(|&(first, last)| (first..=last).contains(&at))
    }
}
