//! What a workflow is: its definition, as stored, and its versions.
//!
//! Knows nothing of files: `quorate-api` turns YAML into a [`Definition`], and points at
//! lines when it can't. What a task kind does with its `params` is the worker's business.

mod action;
mod called;
mod concurrency;
mod demand;
mod each;
mod graph;
mod retry;
mod schedule;
mod trigger;
pub mod validate;
mod wait;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use action::{Action, Approval, Arm, Call, OnTimeout, Switch};
pub use concurrency::{Concurrency, LIMIT_MAX, OnConflict};
pub use demand::{Demand, POOL_SLOTS_MAX, PRIORITY_MAX, PoolShare, Resources, gives_way};
pub use each::{COPIED_BYTES_MAX, ForEach, ITEMS_BYTES_MAX, ITEMS_MAX};
pub use graph::Graph;
pub use retry::{Retry, RetryCause};
pub use schedule::{
    CatchUp, CatchUpMode, ClockChange, RepeatedTime, ScheduleDefinition, SkippedTime, Timing,
};
pub use trigger::{EventSource, TriggerDefinition};
pub use wait::{Dependency, LOOK, Node, OnOverdue, Poll, TERMS_MAX, Term, Wait, Wanted};

use crate::{
    AlertRule, DurationMs, FormatVersion, Json, LogIndex, Name, Pause, RunEnd, Schedule,
    TriggerState, UnixMs, VersionTag,
};

/// Identifies a definition by its content: the first 128 bits of its SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DefinitionId(pub u128);

/// A workflow under its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Workflow {
    /// Every version kept, by number. Never empty.
    pub versions: BTreeMap<u32, Version>,
    /// Its runs and its schedules start nothing until it is resumed.
    pub pause: Option<Pause>,
    /// Those that the newest version has, by name.
    pub schedules: BTreeMap<Name, Arc<Schedule>>,
    /// The entry by which a run of it last left for the history; that which put it first, if
    /// none has since.
    pub left: LogIndex,
    /// The triggers that the newest version has, by name.
    pub triggers: BTreeMap<Name, TriggerState>,
}

impl Workflow {
    /// The newest version.
    ///
    /// # Panics
    ///
    /// If there is none, which no command leaves behind.
    #[must_use]
    pub fn latest(&self) -> (u32, &Version) {
        let (&number, version) = self.versions.last_key_value().expect("a workflow has a version");
        (number, version)
    }

    /// How those name the newest version who have seen it.
    #[must_use]
    pub fn tag(&self) -> VersionTag {
        let (number, version) = self.latest();
        VersionTag::new(number, version.created_index)
    }
}

/// One version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Version {
    /// What it says.
    pub definition: DefinitionId,
    /// When the version was created.
    pub created_at: UnixMs,
    /// The log entry that created the version.
    pub created_index: LogIndex,
}

/// What a workflow does, checked and with its references resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Definition {
    /// Human-readable description.
    pub description: String,
    /// Labels for filtering.
    pub labels: BTreeMap<Name, String>,
    /// The parameters that a run accepts.
    pub params: BTreeMap<Name, Param>,
    /// What `vars.NAME` comes to in it, unless a run says otherwise.
    pub vars: BTreeMap<Name, Json>,
    /// The environment that every task begins with, by name. May be a template.
    pub environment: Option<String>,
    /// For every task. Values may be templates.
    pub env: BTreeMap<String, String>,
    /// Where its days begin: an IANA name, checked by whoever made this. `None` is UTC.
    pub timezone: Option<String>,
    /// How long a run may take before it is killed.
    pub timeout: Option<DurationMs>,
    /// How long a run may take before it is said to be late. Nothing is killed then.
    pub deadline: Option<DurationMs>,
    /// How a task failure affects tasks that do not depend on it.
    pub on_failure: OnFailure,
    /// How many runs go at once; any number if `None`.
    pub concurrency: Option<Concurrency>,
    /// Ready tasks of a run with a greater one come first. A run may have another.
    pub priority: i32,
    /// The schedules that start runs.
    pub schedules: Vec<ScheduleDefinition>,
    /// Who is told of what. `None`: whatever each channel asks for by itself.
    pub alerts: Option<Vec<AlertRule>>,
    /// What else has them begin.
    pub triggers: Vec<TriggerDefinition>,
    /// The DAG. Its edges are [`TaskDefinition::needs`].
    pub tasks: Vec<TaskDefinition>,
    /// The outputs of a run: templates over the outputs of its tasks.
    pub outputs: BTreeMap<Name, String>,
    /// The document as it was submitted.
    pub source: String,
}

/// Bytes that a task takes, as it is written to identify a definition; most say little.
const ID_BYTES: usize = 1_024;

impl Definition {
    /// Identifies what this says, its source text included.
    ///
    /// # Panics
    ///
    /// Not for any value of this type: all its keys are text.
    #[must_use]
    pub fn id(&self) -> DefinitionId {
        // JSON: the one encoding that is self-describing, ordered and here to stay. With room for all
        // of it from the start: a log of many workflows is gone through at each start of a node.
        let mut text = Vec::with_capacity(self.source.len() + ID_BYTES * (1 + self.tasks.len()));
        // In format 1 a field that was added later appears only if it is set, so ids never change.
        let written = FormatVersion::V1.scope(|| serde_json::to_writer(&mut text, self));
        written.expect("a definition has string keys only");
        let digest = Sha256::digest(&text);
        let mut head = [0; 16];
        head.copy_from_slice(&digest[..16]);
        DefinitionId(u128::from_be_bytes(head))
    }

    /// Whether a task waits for runs of a workflow.
    pub(crate) fn waits_for(&self, workflow: &Name) -> bool {
        let waits = self.tasks.iter().filter_map(|task| task.action.wait());
        waits.flat_map(Wait::dependencies).any(|found| found.workflow == *workflow)
    }

    /// The position of the task with this id.
    #[must_use]
    pub fn position(&self, id: &str) -> Option<usize> {
        self.tasks.iter().position(|task| task.id.as_str() == id)
    }
}

/// A parameter that a run may be given.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Param {
    /// The parameter type.
    pub kind: ParamKind,
    /// Its value where the run gives none. Without one, a run must.
    /// Strings in it may be templates over the run and other parameters.
    pub default: Option<Json>,
    /// What a value must keep besides. Checked before the log, like the type.
    pub rules: Rules,
    /// Human-readable description.
    pub description: String,
}

/// What the values of a parameter must keep besides their type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rules {
    /// The values that it takes; any, if empty.
    pub choices: Vec<Json>,
    /// A regular expression that the whole string must match.
    pub pattern: Option<String>,
    /// The minimum number, or the earliest time.
    pub min: Option<Json>,
    /// The maximum number, or the latest time.
    pub max: Option<Json>,
    /// The minimum number of characters, items or entries.
    pub length_min: Option<u32>,
    /// The maximum number of characters, items or entries.
    pub length_max: Option<u32>,
}

/// The type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParamKind {
    /// A string.
    String,
    /// An integer.
    Int,
    /// A number.
    Float,
    /// `true` or `false`.
    Bool,
    /// A date, such as `2026-02-28`.
    Date,
    /// A date and time, such as `2026-02-28T02:30:00+01:00`.
    Datetime,
    /// A list of values of any type.
    List,
    /// A map from names to values of any type.
    Map,
    /// The name of a secret. The task receives its value wherever secrets are allowed.
    Secret,
}

/// A node of the DAG.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskDefinition {
    /// Unique within the workflow.
    pub id: Name,
    /// For people; the id where it is empty.
    pub title: String,
    /// The run event that starts this task, if it is a hook outside the DAG.
    pub hook: Option<Hook>,
    /// The positions of its predecessors, ascending.
    pub needs: Vec<u32>,
    /// What its predecessors must have come to.
    pub trigger_rule: TriggerRule,
    /// What it does.
    pub action: Action,
    /// For what it does it, if that is more than once.
    pub for_each: Option<ForEach>,
    /// A condition, asked once, when it is its turn: if it does not hold, the task is skipped.
    pub when: Option<String>,
    /// The predecessors whose state its conditions look at, ascending: their failure is what
    /// it may be there for.
    pub judges: Vec<u32>,
    /// Whether it is left out. What comes after it goes on as if it had succeeded.
    pub disabled: bool,
    /// Whether its own failure counts as a success for what comes after it, and for the run.
    pub continue_on_failure: bool,
    /// An environment added to the workflow's `env`, by name. May be a template.
    pub environment: Option<String>,
    /// Added to all of that. Values may be templates. Of a workflow that it runs, it is for the
    /// tasks, as far as neither they nor their workflow say otherwise.
    pub env: BTreeMap<String, String>,
    /// How long it waits once its turn has come.
    pub delay: DurationMs,
    /// The retry policy.
    pub retry: Retry,
    /// What happens when nobody knows how an attempt ended.
    pub on_lost: OnLost,
    /// What becomes of an attempt when no leader is heard for longer than its worker's lease.
    pub on_master_loss: OnMasterLoss,
    /// How long one attempt may take before it is killed.
    pub timeout: Option<DurationMs>,
    /// How long one attempt may take before the task is said to be late. Nothing is killed then.
    pub deadline: Option<DurationMs>,
    /// What it asks for of whoever carries it out. Of a workflow that it runs, the labels are for
    /// the tasks that ask for none with that name.
    pub demand: Demand,
    /// Of the ready tasks of runs with one priority, those with a greater one come first.
    pub priority: i32,
    /// How long it may wait for a worker, each time it is ready, before it has failed.
    pub dispatch_timeout: Option<DurationMs>,
    /// Files in its working directory that are kept with the run.
    pub artifacts: Vec<String>,
    /// It looks for something, or waits for what a worker looks for: a failure means that this is
    /// not there yet.
    pub poll: Option<Poll>,
}

impl TaskDefinition {
    /// Whether it is a run of its own that can do the rest of what an earlier one has begun.
    pub(crate) fn goes_on(&self) -> bool {
        let is_awaited = matches!(&self.action, Action::Workflow(call) if call.is_awaited);
        self.for_each.is_some() || is_awaited
    }

    /// A task that needs nothing and asks for nothing special.
    #[must_use]
    pub fn new(id: Name, action: Action) -> Self {
        Self {
            id,
            title: String::new(),
            hook: None,
            needs: Vec::new(),
            trigger_rule: TriggerRule::default(),
            action,
            for_each: None,
            when: None,
            judges: Vec::new(),
            disabled: false,
            continue_on_failure: false,
            environment: None,
            env: BTreeMap::new(),
            delay: DurationMs(0),
            retry: Retry::default(),
            on_lost: OnLost::default(),
            on_master_loss: OnMasterLoss::default(),
            timeout: None,
            deadline: None,
            demand: Demand::default(),
            priority: 0,
            dispatch_timeout: None,
            artifacts: Vec::new(),
            poll: None,
        }
    }

    /// Whether the leader has something to decide before it can begin.
    pub(crate) fn is_conditional(&self) -> bool {
        let decides =
            matches!(self.action, Action::Switch(_) | Action::Approval(_) | Action::Wait(_));
        self.when.is_some() || decides || self.is_nested()
    }

    /// Whether a run carries it out, and no worker.
    pub(crate) fn is_nested(&self) -> bool {
        self.for_each.is_some() || matches!(self.action, Action::Workflow(_))
    }
}

/// When a task becomes ready, based on the results of its dependencies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TriggerRule {
    /// All dependencies succeeded.
    #[default]
    AllSuccess,
    /// All dependencies finished, with any result.
    AllDone,
    /// At least one dependency succeeded. Does not wait for the others.
    OneSuccess,
    /// At least one dependency failed. Does not wait for the others.
    OneFailed,
    /// All dependencies failed.
    AllFailed,
    /// All dependencies finished and none failed. A skipped task does not count as failed.
    NoneFailed,
    /// No dependency failed and at least one succeeded, after all finished. Use it to join the
    /// branches of a switch.
    NoneFailedMinOneSuccess,
    /// The task starts immediately, without waiting for its dependencies.
    Always,
}

/// A run event that starts a task outside the DAG. The result of that task does not affect the
/// result of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hook {
    /// The run starts. Other tasks do not wait for this hook, but the end of the run does.
    Start,
    /// The run succeeded.
    Success,
    /// The run failed or timed out.
    Failure,
    /// The run was cancelled.
    Cancel,
    /// The run finished, with any result.
    Finally,
}

impl Hook {
    /// Every one, in the order in which they come.
    pub const ALL: [Self; 5] =
        [Self::Start, Self::Success, Self::Failure, Self::Cancel, Self::Finally];

    /// Whether it comes when a run has come to this.
    pub(crate) fn is_for(self, end: RunEnd) -> bool {
        match self {
            Self::Start => false,
            Self::Success => end == RunEnd::Succeeded,
            Self::Failure => matches!(end, RunEnd::Failed | RunEnd::TimedOut),
            Self::Cancel => end == RunEnd::Cancelled,
            Self::Finally => true,
        }
    }
}

/// How an unhandled failure affects the other tasks of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// Other tasks continue as far as their dependencies allow.
    #[default]
    Continue,
    /// Running tasks are killed, no more tasks start, and the run fails.
    Stop,
}

/// What happens when an attempt is lost with its worker, so that its outcome is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnLost {
    /// Retry the task. It starts at least once.
    #[default]
    Retry,
    /// End the task as lost, which counts as a failure. It starts at most once.
    Fail,
    /// Hold the task until an operator decides. It starts at most once unless the operator retries
    /// it.
    Hold,
}

/// What happens to an attempt when its worker cannot reach a leader before its lease expires.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum OnMasterLoss {
    /// Kill the attempt. The task may start on another worker.
    #[default]
    Stop,
    /// Keep the attempt running. The task does not start elsewhere until the worker returns without
    /// it, or an operator forgets the worker.
    Continue,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_depends_on_everything_it_says() {
        let mut definition = Definition::default();
        // Written down, for nodes of different versions must agree on it for ever.
        let id = DefinitionId(ID_OF_NOTHING);
        assert_eq!(definition.id(), id);
        definition.source.push('#');
        assert_ne!(definition.id(), id);
    }

    const ID_OF_NOTHING: u128 = 32_494_634_305_435_227_785_339_142_202_889_736_839;
}
