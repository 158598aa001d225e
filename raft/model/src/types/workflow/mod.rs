//! Workflows: their compiled definitions and their versions.
//!
//! This module does not read files. `quorate-api` compiles YAML into a [`Definition`] and reports
//! source positions. The `params` of a task are opaque here; the worker interprets them.

mod action;
mod asset;
mod commit;
mod concurrency;
mod conventions;
mod for_each;
mod graph;
pub(crate) mod kind;
mod limits;
mod link;
mod origin;
mod references;
mod requirements;
mod retention;
mod retry;
mod rules;
mod schedule;
mod sub_workflow;
mod trigger;
pub mod validate;
mod wait;
mod workspace;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::format::{FormatVersion, Since};
use crate::types::alert::AlertRule;
use crate::types::bundle::BundleId;
use crate::types::connection::ConnectionUse;
use crate::types::deploy::{Edit, Provenance, Withdrawal};
use crate::types::exit::ExitCodes;
use crate::types::id::{DurationMs, Json, LogIndex, Name, UnixMs};
use crate::types::intervention::Pause;
use crate::types::namespace::Namespace;
use crate::types::progress::CursorSpec;
use crate::types::run::RunEnd;
use crate::types::schedule::Schedule;
use crate::types::trigger::TriggerState;
use crate::types::version_tag::VersionTag;

pub use action::{Action, Approval, Arm, Call, OnTimeout, Switch};
pub use asset::{Address, AssetRead};
pub use commit::GitCommit;
pub use concurrency::{Concurrency, LIMIT_MAX, OnConflict};
pub(crate) use conventions::INTERVAL_WINDOWS;
pub use conventions::{AfterStop, Bystands, Conduct, Conventions};
pub use for_each::{COPIED_BYTES_MAX, ForEach, ITEMS_BYTES_MAX, ITEMS_MAX};
pub use graph::Graph;
#[doc(hidden)]
pub use kind::{KindFacts, WorkKind};
pub use limits::{LimitReached, Limits};
pub use link::{LINK_SECONDS_MAX, LINKS_MAX, Relation, TaskLink};
pub use origin::WorkflowOrigin;
pub use requirements::{
    POOL_SLOTS_MAX, PRIORITY_MAX, PoolShare, Requirements, Resources, is_preemptible,
};
pub use retention::{RETAINED_RUNS_MAX, RetentionSettings, RetentionSpec};
pub use retry::{ACCEPTED_EXIT, Retry, RetryCause};
pub use rules::{
    ACTIVE_LIMIT_MAX, ActiveLimits, PAIRED_NEEDS_MAX, Prerequisite, REQUIRES_MAX, TaskRules,
};
pub use schedule::{
    CatchUp, CatchUpMode, ClockChange, Pacing, RepeatedTime, ScheduleDefinition, SkippedTime,
    Timing,
};
pub use trigger::{EventSource, TriggerDefinition};
pub use wait::{
    DecidedBy, Dependency, ExpectedResult, Node, OnWaitTimeout, Poll, SENSOR_KIND, TERMS_MAX, Term,
    Wait,
};
pub use workspace::{INPUTS_MAX, Input, PATH_BYTES_MAX, PATH_ENTRIES_MAX, WorkspaceSpec};

/// Identifies a definition by its content: the first 128 bits of its SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DefinitionId(pub u128);

/// A named workflow: its versions, and the state of its schedules and triggers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Workflow {
    /// The retained versions, by number. Never empty.
    pub versions: BTreeMap<u32, Version>,
    /// Set while the workflow is paused. Its runs start no tasks and its schedules start no runs.
    pub pause: Option<Pause>,
    /// The schedules of the latest version, by name.
    pub schedules: BTreeMap<Name, Arc<Schedule>>,
    /// The log entry that last moved a run of this workflow to the history, or else the entry that
    /// created the workflow.
    pub left: LogIndex,
    /// The triggers of the latest version, by name.
    pub triggers: BTreeMap<Name, TriggerState>,
    /// Set once the workflow has been applied.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub provenance: Since<6, Option<Provenance>>,
    /// The results that deploys have withdrawn, oldest first.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub withdrawals: Since<6, Vec<Withdrawal>>,
    /// The name with which it was created, if it has been renamed. The keys of events contain it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub first_name: Since<6, Option<Name>>,
}

impl Workflow {
    /// Returns the latest version and its number.
    ///
    /// # Panics
    ///
    /// If the workflow has no version. No command leaves a workflow in that state.
    #[must_use]
    pub fn latest(&self) -> (u32, &Version) {
        let (&number, version) = self.versions.last_key_value().expect("a workflow has a version");
        (number, version)
    }

    /// Returns the tag of the latest version, for optimistic concurrency control.
    #[must_use]
    pub fn tag(&self) -> VersionTag {
        let (number, version) = self.latest();
        VersionTag::new(number, version.created_index)
    }
}

/// One version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The id of the version's definition.
    pub definition: DefinitionId,
    /// When the version was created.
    pub created_at: UnixMs,
    /// The log entry that created the version.
    pub created_index: LogIndex,
    /// The git commit from which the version was deployed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub commit: Since<3, Option<GitCommit>>,
    /// Empty unless a deploy made the version.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub edits: Since<6, Vec<Edit>>,
}

/// A compiled workflow: validated, and with its references resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Definition {
    /// Human-readable description.
    pub description: String,
    /// Labels for filtering.
    pub labels: BTreeMap<Name, String>,
    /// The parameters that a run accepts.
    pub params: BTreeMap<Name, Param>,
    /// The values of `vars.NAME`. A run may override them.
    pub vars: BTreeMap<Name, Json>,
    /// The name of the base environment for all tasks. May be a template.
    pub environment: Option<String>,
    /// Environment variables for all tasks. Values may be templates.
    pub env: BTreeMap<String, String>,
    /// An IANA time zone name, validated by the compiler. `None` means UTC.
    pub timezone: Option<String>,
    /// How long a run may take before it is killed.
    pub timeout: Option<DurationMs>,
    /// How long a run may take before it is marked as late. A late run continues.
    pub deadline: Option<DurationMs>,
    /// How a task failure affects tasks that do not depend on it.
    pub on_failure: OnFailure,
    /// The concurrency limit. Without one, see [`Self::takes_turns`].
    pub concurrency: Option<Concurrency>,
    /// The default priority of runs. Tasks of a run with a higher priority are dispatched first.
    pub priority: i32,
    /// The schedules that start runs.
    pub schedules: Vec<ScheduleDefinition>,
    /// Alert routing rules. With `None`, each channel's own subscriptions apply.
    pub alerts: Option<Vec<AlertRule>>,
    /// The event triggers that start runs.
    pub triggers: Vec<TriggerDefinition>,
    /// The DAG. Its edges are [`TaskDefinition::needs`].
    pub tasks: Vec<TaskDefinition>,
    /// The outputs of a run: templates over the outputs of its tasks.
    pub outputs: BTreeMap<Name, String>,
    /// The document as it was submitted.
    pub source: String,
    /// The project files, which every attempt finds in its working directory.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub bundle: Since<2, Option<BundleId>>,
    /// The workflow's own retention limits. Only those of the latest version count.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub retention: Since<2, RetentionSpec>,
    /// Whether a single expression keeps its type in SQL parameters, and inside the lists and maps
    /// of a template's inputs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub keeps_types: Since<3, bool>,
    /// The positions of the tasks that decide the result of a run, ascending. If empty, any
    /// unhandled failure fails the run.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub result_from: Since<3, Vec<u32>>,
    /// Whether a task ends as soon as it can no longer start. Its result may then depend on the
    /// order in which its upstream tasks end.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub decides_early: Since<3, bool>,
    /// The namespace of the workflow, in which the names of settings are looked up. Set it with
    /// [`place_in`](Self::place_in).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespace: Since<3, Namespace>,
    /// The identity of an imported workflow in the other scheduler.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub origin: Since<3, Option<Box<WorkflowOrigin>>>,
    /// The folder of the workflow file in the bundle, if the bundle has files from above it. Tasks
    /// without a `workdir` start there.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub folder: Since<3, Option<String>>,
    /// The settings whose defaults edition 3 has changed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub conventions: Since<5, Conventions>,
    /// How long a date may be incomplete or stale before it is overdue.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub fresh_within: Since<5, Option<DurationMs>>,
    /// The edition from which the definition was converted. Its `source` still has that edition.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub converted_from: Since<6, Option<u8>>,
    /// Whether the workflow has the defaults of 0.6.0, which it gets at its next `apply`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_safe_defaults: Since<6, bool>,
    /// The workflow that a deploy renames to this one, if it still exists.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub renamed_from: Since<6, Option<Name>>,
    /// The ids that its tasks have in other versions, each with the id in this one.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub task_aliases: Since<6, BTreeMap<Name, Name>>,
    /// Whether the leader repairs the dates that changed rows have made stale.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub repairs_stale: Since<6, bool>,
}

/// The estimated JSON size of a task in bytes, used to size the buffer for hashing.
const ID_BYTES: usize = 1_024;

impl Definition {
    /// Returns the content hash of the definition, including its source text.
    ///
    /// # Panics
    ///
    /// Never: serializing to JSON fails only for map keys that are not strings.
    #[must_use]
    pub fn id(&self) -> DefinitionId {
        // Hash the JSON form because it is self-describing, ordered and stable. Preallocate because
        // a node that starts may replay a log with many workflows.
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
        let waits = self.tasks.iter().filter_map(TaskDefinition::wait);
        waits.flat_map(Wait::dependencies).any(|found| found.workflow == *workflow)
    }

    /// Returns the parameters among `given` whose value in `params` equals their default. Only a task
    /// with `api_access` can learn of them, so other workflows have none.
    #[must_use]
    pub fn explicit_defaults(&self, given: &serde_json::Value, params: &Json) -> Box<[Name]> {
        let Some(given) = given.as_object().filter(|it| !it.is_empty() && self.has_api_access())
        else {
            return Box::default();
        };
        let values = params.value();
        let explicit = self.params.iter().filter(|(name, param)| {
            let default = param.default.as_ref().map(Json::value);
            given.contains_key(name.as_str()) && default.as_ref() == values.get(name.as_str())
        });
        explicit.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the id that a task of another version has in this one.
    #[must_use]
    pub fn own_id<'a>(&'a self, id: &'a Name) -> &'a Name {
        self.task_aliases.get(id).unwrap_or(id)
    }

    /// Returns the position of the task with this id or alias.
    #[must_use]
    pub fn position(&self, id: &str) -> Option<usize> {
        let id = self.task_aliases.get(id).map_or(id, Name::as_str);
        self.tasks.iter().position(|task| task.id.as_str() == id)
    }
}

/// A parameter of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Param {
    /// The parameter type.
    pub kind: ParamKind,
    /// The default value. Without one, the parameter is required. Its strings may be templates
    /// over the run and other parameters.
    pub default: Option<Json>,
    /// Constraints on the value. Like the type, they are checked before a run is proposed.
    pub rules: Rules,
    /// Human-readable description.
    pub description: String,
}

/// Constraints on the value of a parameter, in addition to its type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rules {
    /// The allowed values. If empty, any value is allowed.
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
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
    /// Display name. If empty, the id is shown.
    pub title: String,
    /// The run event that starts this task, if it is a hook outside the DAG.
    pub hook: Option<Hook>,
    /// The positions of its predecessors, ascending.
    pub needs: Vec<u32>,
    /// The results that the predecessors must have for the task to start.
    #[serde(serialize_with = "rules::serialize_rule")]
    pub trigger_rule: TriggerRule,
    /// The action to perform.
    pub action: Action,
    /// The items, if the action runs once per item.
    pub for_each: Option<ForEach>,
    /// A condition, evaluated once after the trigger rule is met. If false, the task is skipped.
    pub when: Option<String>,
    /// The positions of the predecessors whose state the task's conditions read, ascending. The
    /// task may count as the handler of their failures.
    pub judges: Vec<u32>,
    /// Whether the task is disabled. Downstream tasks continue as if it had succeeded.
    pub disabled: bool,
    /// Whether the task's own failure counts as a success for downstream tasks and for the run.
    pub continue_on_failure: bool,
    /// An environment added to the workflow's `env`, by name. May be a template.
    pub environment: Option<String>,
    /// Environment variables added on top of `environment`. Values may be templates. A sub-workflow
    /// passes them to its tasks, whose own values and workflow values take precedence.
    pub env: BTreeMap<String, String>,
    /// The start delay, counted from when the trigger rule is met.
    pub delay: DurationMs,
    /// The retry policy.
    pub retry: Retry,
    /// The policy for an attempt whose result is unknown.
    pub on_lost: OnLost,
    /// The policy for an attempt whose worker cannot reach a leader before its lease expires.
    pub on_master_loss: OnMasterLoss,
    /// How long one attempt may take before it is killed.
    pub timeout: Option<DurationMs>,
    /// How long one attempt may take before the task is marked as late. A late task continues.
    pub deadline: Option<DurationMs>,
    /// The required worker labels, resources and pool slots. A sub-workflow passes each label to
    /// those of its tasks that do not set it.
    pub demand: Requirements,
    /// Among runs of equal priority, ready tasks with a higher priority are dispatched first.
    pub priority: i32,
    /// How long the task may wait for a worker, each time it is ready, before it fails.
    pub dispatch_timeout: Option<DurationMs>,
    /// Files in the task's working directory that are stored with the run.
    pub artifacts: Vec<String>,
    /// Polling settings, if the task is a sensor or waits for sensors. A failed attempt then means
    /// that the condition is not met yet.
    pub poll: Option<Poll>,
    /// How the worker prepares the working directory. For a `for_each` item, use
    /// [`State::task_project`](crate::State::task_project).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub workspace: Since<2, Option<Box<WorkspaceSpec>>>,
    /// How long a `wait` task may wait before it is marked as late. A late task keeps waiting.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub wait_deadline: Since<2, Option<DurationMs>>,
    /// The exit codes that skip or reschedule the task.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub exit_codes: Since<3, ExitCodes>,
    /// The optional scheduling rules; see [`Self::rules()`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub rules: Since<3, Option<Box<TaskRules>>>,
    /// The limits on attempts that run at once.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub active_limits: Since<3, ActiveLimits>,
    /// How long an attempt runs without a leader. Zero means only for the lease, and `None` means
    /// the cluster's setting.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub disconnect_grace: Since<3, Option<DurationMs>>,
    /// The wait for this task on the previous date, which comes before the condition and the
    /// action. A wait task or a hook has none.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub past: Since<3, Option<Box<Wait>>>,
    /// Whether a container runs the task's script with the shell of a `run` task. The parameters
    /// say so too, but this field keeps the task from workers that would ignore them.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_strict_script: Since<3, bool>,
    /// Keeps the task from workers that lack its action: a copy, a sensor for an `s3://` path, or
    /// the installation of a `uv.lock`. An id with a dot sets it too, to require format 3.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_new_action: Since<3, bool>,
    /// Whether each attempt gets a token for the API.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub api_access: Since<3, bool>,
    /// Set if the task needs named connections.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub connections: Since<3, Option<Box<ConnectionUse>>>,
    /// The workflows that the task's own code waits for or starts.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub links: Since<4, Box<[TaskLink]>>,
    /// The settings whose defaults edition 3 has changed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub conduct: Since<5, Conduct>,
    /// The assets that each success of the task, or of one of its items, updates.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub outlets: Since<5, Box<[String]>>,
    /// The addresses of those outlets that have one.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub addresses: Since<6, Box<[(String, Address)]>>,
    /// Set if each run continues where the last success ended.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub cursor: Since<6, Option<Box<CursorSpec>>>,
    /// Whether the task reports the dates of the rows that it changes. Those rows, and not its own
    /// dates, then make its readers stale.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_dated: Since<6, bool>,
}

impl TaskDefinition {
    /// Whether an attempt may change the data of its date. Hooks and sensors do not count.
    pub(crate) fn may_write(&self) -> bool {
        self.hook.is_none() && self.poll.is_none()
    }

    /// Whether the task's child run can reuse the results of an earlier, unfinished child run.
    pub(crate) fn can_reuse_results(&self) -> bool {
        let is_awaited = matches!(&self.action, Action::Workflow(call) if call.is_awaited);
        self.for_each.is_some() || is_awaited
    }

    /// Creates a task with no dependencies and default settings.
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
            demand: Requirements::default(),
            priority: 0,
            dispatch_timeout: None,
            artifacts: Vec::new(),
            poll: None,
            workspace: Since(None),
            wait_deadline: Since(None),
            exit_codes: Since::default(),
            rules: Since(None),
            active_limits: Since::default(),
            disconnect_grace: Since(None),
            past: Since(None),
            has_strict_script: Since(false),
            has_new_action: Since(false),
            api_access: Since(false),
            connections: Since(None),
            links: Since::default(),
            conduct: Since::default(),
            outlets: Since::default(),
            addresses: Since::default(),
            cursor: Since(None),
            is_dated: Since(false),
        }
    }

    /// Returns the condition that the task waits for: its action, or the previous date.
    #[must_use]
    pub fn wait(&self) -> Option<&Wait> {
        self.action.wait().or_else(|| self.past.as_deref())
    }

    /// Whether the task needs a decision by the leader before it can start.
    pub(crate) fn is_conditional(&self) -> bool {
        let decides =
            matches!(self.action, Action::Switch(_) | Action::Approval(_) | Action::Wait(_));
        self.when.is_some() || self.past.is_some() || decides || self.is_nested()
    }

    /// Whether the task is executed by a child run instead of a worker.
    pub(crate) fn is_nested(&self) -> bool {
        self.for_each.is_some() || matches!(self.action, Action::Workflow(_))
    }
}

/// When a task becomes ready, based on the results of its dependencies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
    /// At least one dependency ran, and succeeded or failed. Does not wait for the others.
    OneDone,
    /// All dependencies finished and none was skipped.
    NoneSkipped,
    /// All dependencies were skipped.
    AllSkipped,
    /// All dependencies finished, none was skipped, and at least one succeeded.
    AllDoneMinOneSuccess,
}

/// A run event that starts a task outside the DAG. The result of that task does not affect the
/// result of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
    /// All hooks, in execution order.
    pub const ALL: [Self; 5] =
        [Self::Start, Self::Success, Self::Failure, Self::Cancel, Self::Finally];

    /// Whether the hook runs after a run with this result.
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
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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
    fn id_depends_on_the_whole_definition() {
        let mut definition = Definition::default();
        // Pinned, because nodes of all releases must compute the same id.
        let id = DefinitionId(ID_OF_NOTHING);
        assert_eq!(definition.id(), id);
        definition.source.push('#');
        assert_ne!(definition.id(), id);
    }

    const ID_OF_NOTHING: u128 = 32_494_634_305_435_227_785_339_142_202_889_736_839;
}
