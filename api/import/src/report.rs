//! The report of an import: the result for each workflow, and the things to provide.

use serde::Serialize;

/// The result of an import. It is also the JSON that `quorate import -o json` prints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The totals.
    pub summary: Summary,
    /// The imported workflows, in the order of the input.
    pub workflows: Vec<Entry>,
    /// Things that must exist before the workflows can run.
    pub provide: Vec<Need>,
    /// Inputs, or parts of inputs, that produced no workflow.
    pub problems: Vec<Problem>,
    /// Files in an input folder that are in no supported format, and settings that no workflow uses.
    pub skipped: Vec<Problem>,
}

/// The totals of a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// All workflows.
    pub workflows: usize,
    /// Workflows with the status [`Status::Exact`].
    pub exact: usize,
    /// Workflows with the status [`Status::Changed`].
    pub changed: usize,
    /// Workflows with the status [`Status::NeedsWork`].
    pub needs_work: usize,
    /// Workflows whose file does not pass validation.
    pub invalid: usize,
    /// All tasks.
    pub tasks: usize,
    /// Tasks that fail with their reason when they run.
    pub unconverted_tasks: usize,
    /// Schedules, all of which start paused.
    pub schedules: usize,
}

/// One imported workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Entry {
    /// The name in Quorate, with its namespace if the import chose one.
    pub name: String,
    /// The name in the other scheduler.
    pub original_name: String,
    /// The input file, or the URL.
    pub source: String,
    /// The workflow file, relative to the output folder.
    pub file: String,
    /// The worst level among the findings.
    pub status: Status,
    /// The differences from the original.
    pub findings: Vec<Finding>,
}

/// How close a workflow is to its original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It behaves like the original.
    Exact,
    /// It runs, but behaves differently in the ways that the findings state.
    Changed,
    /// A person must edit it.
    NeedsWork,
}

/// One difference from the original.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// How much it matters.
    pub level: Level,
    /// The task id, or `None` for the whole workflow.
    pub task: Option<String>,
    /// The difference, and what to do about it.
    pub reason: String,
}

/// How much a finding matters, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// The behavior is the same.
    Note,
    /// The behavior differs.
    Changed,
    /// A person must edit the workflow.
    NeedsWork,
    /// The task fails with the reason when it runs.
    Unconverted,
    /// The workflow file does not pass validation.
    Invalid,
}

/// Something that the user must provide.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Need {
    /// The kind of thing.
    pub kind: NeedKind,
    /// Its name or path.
    pub name: String,
    /// Its purpose or its expected value. May be empty.
    pub purpose: String,
    /// The workflows that need it.
    pub workflows: Vec<String>,
}

/// The kinds of things to provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NeedKind {
    /// A secret, for `quorate secret set`.
    Secret,
    /// A variable, for `quorate variable set`.
    Variable,
    /// A file that the input names but does not contain.
    File,
    /// A program on the workers.
    Program,
    /// A pool whose size the input does not state.
    Pool,
    /// An environment whose script the input does not contain.
    Environment,
    /// A notification channel.
    Channel,
    /// Workers with a group or a label.
    Worker,
    /// A user that the workers must allow with `--task-user`.
    User,
    /// A workflow that is called or awaited, but is not in the input.
    Workflow,
    /// A connection whose URL the input does not state.
    Connection,
}

impl NeedKind {
    /// Whether each namespace has its own things of this kind.
    pub(crate) fn is_namespaced(self) -> bool {
        !matches!(self, Self::File | Self::Program | Self::Worker | Self::User)
    }
}

/// An input, or a part of one, that produced no workflow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// The input file, or the URL.
    pub source: String,
    /// The cause, and what to do about it.
    pub reason: String,
}
