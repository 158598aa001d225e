//! Wire types for workflows.

use std::collections::BTreeMap;

use quorate_expression::ZONE_DEFAULT;
use quorate_model::workflow::{
    Action, Call, Concurrency, Definition, DefinitionId, ForEach, Hook, OnConflict, OnFailure,
    OnLost, OnMasterLoss, Param, ParamKind, PoolShare, Requirements, Resources, Switch,
    TaskDefinition, TriggerRule, Version, Workflow,
};
use quorate_model::{AlertKind, AlertRule, BundleId, ExitCodes, Json, LogIndex, Name, UnixMs};
use quorate_spec::Parsed;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::graph::GraphView;
use super::intervention::PauseView;
use super::retention::RetentionSpecView;
use super::retry_policy::RetryView;
use super::schedule::{Forecast, ScheduleDefinitionView};
use super::text_and_ms;
use super::timeline::OverdueView;
use super::trigger::TriggerView;
use super::wait::PollView;
use super::workspace::WorkspaceView;
use crate::error::ValidationIssue;
use crate::time::{Span, Time};

/// A summary of a workflow version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VersionSummary {
    /// Version number, starting at 1.
    pub version: u32,
    /// When the version was created.
    pub created_at: Time,
    /// Log index at which the version was created.
    pub index: u64,
    /// Number of tasks.
    pub tasks: usize,
    /// ID of the bundle that holds the project files. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<BundleId>,
    /// Git commit, as reported by the client. Ends in `-dirty` if the files had uncommitted changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

/// A version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowView {
    /// Workflow name.
    pub name: Name,
    /// Version number.
    pub version: u32,
    /// Description of the workflow.
    pub description: String,
    /// Labels, for filtering.
    pub labels: BTreeMap<Name, String>,
    /// Parameters that a run accepts.
    pub params: BTreeMap<Name, ParamView>,
    /// Variables defined by the workflow.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vars: BTreeMap<Name, Value>,
    /// Named environment that applies to every task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// Environment variables for every task.
    pub env: BTreeMap<String, String>,
    /// IANA time zone for the dates of runs.
    pub timezone: String,
    /// Maximum duration of a run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// `timeout` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Duration after which a run is reported as late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// `deadline` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// How long a date may be incomplete or stale before it is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fresh_within: Option<String>,
    /// Whether dates that changed rows have made stale run again by themselves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repair_stale: bool,
    /// Set while a date is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<OverdueView>,
    /// What happens to unrelated tasks when a task fails.
    #[serde(default)]
    pub on_failure: OnFailure,
    /// Concurrency limit for runs. Absent means unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<ConcurrencyView>,
    /// Priority. Tasks of runs with a higher priority are dispatched first.
    #[serde(default)]
    pub priority: i32,
    /// The workflow's own retention limits. Absent if the cluster's limits apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionSpecView>,
    /// Schedules that start runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<ScheduleDefinitionView>,
    /// Event triggers that start runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<TriggerView>,
    /// Alert rules, if the workflow defines any. A rule without channels notifies nobody.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<AlertRule>,
    /// Tasks of the workflow.
    pub tasks: Vec<TaskDefinitionView>,
    /// Templates for the outputs of a run.
    pub outputs: BTreeMap<Name, String>,
    /// Whether expressions keep their type in SQL parameters and template inputs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_types: bool,
    /// Whether the workflow has the defaults of 0.6.0, which it gets at its next `apply`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_safe_defaults: bool,
    /// Whether scheduled, triggered, backfill and repeated runs work one at a time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_take_turns: bool,
    /// Whether a run takes the time zone of the run that starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherits_timezone: bool,
    /// Tasks that decide the result of a run. Absent if any unhandled failure fails it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub result_from: Vec<Name>,
    /// Whether a task ends as soon as it can no longer start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub decide_early: bool,
    /// Maximum number of tasks of one run that run at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_active_tasks: Option<u32>,
    /// Names and codes in DolphinScheduler, if the workflow was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<quorate_model::workflow::WorkflowOrigin>,
    /// Who paused the workflow, when and why. Its runs start no tasks until it is resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
    /// When this version was created.
    pub created_at: Time,
    /// Log index at which this version was created.
    pub index: u64,
    /// ID of the bundle that holds the project files. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<BundleId>,
    /// Git commit, as reported by the client. Ends in `-dirty` if the files had uncommitted changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Folder of the workflow file in the bundle. Absent if it is the bundle's root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The workflow file as submitted.
    pub source: String,
}

impl WorkflowView {
    /// Builds the view of a file that is not stored in a cluster, as version 0.
    #[must_use]
    pub fn draft(parsed: &Parsed) -> Self {
        let Parsed { name, definition, warnings: _ } = parsed;
        let version = Version {
            definition: DefinitionId(0),
            created_at: UnixMs(0),
            created_index: LogIndex(0),
            commit: Default::default(),
            edits: Default::default(),
        };
        let (versions, pause, schedules, triggers) = Default::default();
        let (left, provenance, withdrawals, first_name) = Default::default();
        let workflow = Workflow {
            versions,
            pause,
            schedules,
            left,
            triggers,
            provenance,
            withdrawals,
            first_name,
        };
        Self::of(name.clone(), &workflow, (0, &version), definition)
    }

    /// Returns the [outline](quorate_spec::project::outline) of the workflow, with the stored time
    /// zone and the stored rule for the types of parameters.
    #[must_use]
    pub fn outline(&self) -> Option<Definition> {
        let mut definition = quorate_spec::project::outline(&self.source, self.name.local_str())?;
        definition.timezone = (!self.inherits_timezone).then(|| self.timezone.clone());
        definition.keeps_types.0 = self.keeps_types;
        Some(definition)
    }

    /// Returns the bundle path of the Python file from which a client generated `source`.
    #[must_use]
    pub fn python_file(&self) -> Option<String> {
        self.bundle.and_then(|_| Self::python_file_of(&self.source, self.folder.as_deref()))
    }

    /// Like [`Self::python_file`], for the source and the folder of a version with a bundle.
    #[must_use]
    pub fn python_file_of(source: &str, folder: Option<&str>) -> Option<String> {
        let header = source.lines().next()?.strip_prefix("# Generated from ")?;
        let name = header.strip_suffix(". Do not edit.")?;
        if let Some(path) = name.strip_prefix("the Airflow DAG in ") {
            // The path starts at the top of the bundle, and may be quoted.
            return Some(serde_json::from_str(path).unwrap_or_else(|_| path.to_owned()));
        }
        let path = folder.map_or_else(|| name.to_owned(), |it| format!("{it}/{name}"));
        name.ends_with(".py").then_some(path)
    }

    /// Builds the view of a stored version.
    pub fn of(
        name: Name,
        workflow: &Workflow,
        (number, version): (u32, &Version),
        spec: &Definition,
    ) -> Self {
        // Destructure every field, because a field missing from the view is also missing from
        // diffs.
        #[rustfmt::skip]
        let Definition {
            description, labels, params, vars, environment, env, timezone, timeout, deadline,
            on_failure, concurrency, priority, schedules, alerts, triggers, tasks, outputs,
            source, bundle, retention, keeps_types, result_from, decides_early, origin, folder,
            namespace: _, conventions: _, fresh_within, converted_from: _, has_safe_defaults,
            renamed_from: _, task_aliases: _, repairs_stale,
        } = spec;
        let id = |&at: &u32| Some(tasks.get(at as usize)?.id.clone());
        let ((timeout, timeout_ms), (deadline, deadline_ms)) =
            (text_and_ms(*timeout), text_and_ms(*deadline));
        Self {
            name,
            version: number,
            description: description.clone(),
            labels: labels.clone(),
            params: params.iter().map(|(name, param)| (name.clone(), param.into())).collect(),
            vars: vars.iter().map(|(name, value)| (name.clone(), value.value())).collect(),
            environment: environment.clone(),
            env: env.clone(),
            timezone: timezone.as_deref().unwrap_or(ZONE_DEFAULT).to_owned(),
            timeout,
            timeout_ms,
            deadline,
            deadline_ms,
            fresh_within: text_and_ms(fresh_within.0).0,
            repair_stale: **repairs_stale,
            overdue: None,
            on_failure: *on_failure,
            concurrency: concurrency.as_ref().map(ConcurrencyView::of),
            priority: *priority,
            schedules: schedules.iter().map(ScheduleDefinitionView::of).collect(),
            triggers: triggers.iter().map(|spec| TriggerView::of(spec, workflow)).collect(),
            alerts: alerts.as_deref().map(rules).unwrap_or_default(),
            tasks: tasks.iter().map(|task| TaskDefinitionView::of(task, spec)).collect(),
            outputs: outputs.clone(),
            pause: workflow.pause.as_ref().map(PauseView::of),
            created_at: Time(version.created_at),
            index: version.created_index.0,
            bundle: bundle.0,
            folder: folder.0.clone(),
            commit: version.commit.as_ref().map(ToString::to_string),
            keeps_types: keeps_types.0,
            has_safe_defaults: has_safe_defaults.0,
            runs_take_turns: spec.takes_turns(),
            inherits_timezone: spec.takes_zone(),
            decide_early: decides_early.0,
            result_from: result_from.iter().filter_map(id).collect(),
            max_active_tasks: tasks.first().and_then(|task| task.active_limits.per_run),
            origin: origin.as_deref().cloned(),
            retention: RetentionSpecView::of(retention.0),
            source: source.clone(),
        }
    }
}

/// Shows `alerts: []` as a rule without channels, to distinguish it from having no rules.
fn rules(spec: &[AlertRule]) -> Vec<AlertRule> {
    if !spec.is_empty() {
        return spec.to_vec();
    }
    let all = AlertKind::ALL.into_iter().filter(|kind| !kind.is_cluster_alert());
    vec![AlertRule { when: all.collect(), to: [].into() }]
}

/// The concurrency limit of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConcurrencyView {
    /// Maximum number of active runs.
    pub limit: u32,
    /// What happens to a new run when the limit is reached.
    pub on_conflict: OnConflict,
    /// Template for the concurrency key. The limit applies separately to each key value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl ConcurrencyView {
    fn of(spec: &Concurrency) -> Self {
        let Concurrency { limit, on_conflict, key, .. } = spec.clone();
        Self { limit, on_conflict, key }
    }
}

/// The workflow that was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowAccepted {
    /// Workflow name.
    pub name: Name,
}

/// A parameter definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ParamView {
    /// Type of the value.
    #[serde(rename = "type")]
    pub kind: ParamKind,
    /// Default value. A parameter without a default is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
    /// Allowed values, if they are restricted.
    #[serde(default, rename = "enum", skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Value>,
    /// Regular expression that the whole string must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<String>,
    /// Minimum number or earliest time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<Value>,
    /// Maximum number or latest time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<Value>,
    /// Minimum number of characters, items or entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_length: Option<u32>,
    /// Maximum number of characters, items or entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_length: Option<u32>,
    /// Description of the parameter.
    pub description: String,
}

impl From<&Param> for ParamView {
    fn from(param: &Param) -> Self {
        let Param { kind, default, rules, description } = param;
        let value = |json: &Option<Json>| json.as_ref().map(Json::value);
        Self {
            kind: *kind,
            default: value(default),
            choices: rules.choices.iter().map(Json::value).collect(),
            pattern: rules.pattern.clone(),
            min: value(&rules.min),
            max: value(&rules.max),
            min_length: rules.length_min,
            max_length: rules.length_max,
            description: description.clone(),
        }
    }
}

/// A task as defined in the workflow file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskDefinitionView {
    /// Task ID, unique within the workflow.
    pub id: Name,
    /// Display name. Default: the task ID.
    pub title: String,
    /// Task kind, such as `run`.
    pub kind: String,
    /// Settings specific to the task kind. For a switch, these are its branches.
    pub params: Value,
    /// Present if the task runs once for each item of a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_each: Option<ForEachView>,
    /// Condition for running the task. If it is false, the task is skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<String>,
    /// Whether the task is disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
    /// Whether the task waits for its own success on the previous scheduled time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub depends_on_past: bool,
    /// The assets that each success of the task updates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outlets: Vec<String>,
    /// The output that holds the position of the task's cursor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<Name>,
    /// Whether a failure of the task counts as a success.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continue_on_failure: bool,
    /// For a hook, the point in the run at which it executes. Hooks are not part of the DAG.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<Hook>,
    /// IDs of the upstream tasks.
    pub needs: Vec<Name>,
    /// Which upstream results allow the task to run.
    pub trigger_rule: TriggerRule,
    /// Further scheduling rules, such as `requires` and `may_skip`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<quorate_model::workflow::TaskRules<Name>>,
    /// Maximum number of attempts of the task that run at once, over all runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_active: Option<u32>,
    /// Named environment, applied in addition to the workflow's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// Environment variables, applied in addition to the workflow's.
    pub env: BTreeMap<String, String>,
    /// Connections that the task gets as environment variables, by prefix.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub connections: BTreeMap<String, String>,
    /// Delay between becoming ready and starting, in milliseconds.
    #[serde(default)]
    pub delay_ms: u64,
    /// Retry policy.
    pub retry: RetryView,
    /// Exit codes that skip or reschedule the task.
    #[serde(default, skip_serializing_if = "ExitCodes::is_empty")]
    pub exit_codes: ExitCodes,
    /// Whether the script succeeds although its background jobs are killed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_background: bool,
    /// Action when the worker is lost: `retry`, `fail` or `hold`.
    #[serde(default)]
    pub on_lost: OnLost,
    /// Action when the worker cannot reach a leader for longer than its lease: `stop` or
    /// `continue`.
    #[serde(default)]
    pub on_master_loss: OnMasterLoss,
    /// How long an attempt runs without a leader. Absent if the server's setting applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnect_grace: Option<String>,
    /// Maximum duration of one attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// `timeout` in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Duration of an attempt after which the task is reported as late, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// Labels that the worker must have.
    pub runs_on: BTreeMap<Name, String>,
    /// Worker resources reserved while the task runs.
    #[serde(default, skip_serializing_if = "is_unset")]
    pub resources: Resources,
    /// Pool slots held while the task runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolShare>,
    /// Priority. Ready tasks with a higher priority are dispatched first.
    #[serde(default)]
    pub priority: i32,
    /// Maximum time to wait for a worker before the task fails, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dispatch_timeout_ms: Option<u64>,
    /// Paths or patterns of the files to store with the run.
    pub artifacts: Vec<String>,
    /// Polling settings, if the task is a sensor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub poll: Option<PollView>,
    /// Working directory, tools and inputs, if the task has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<WorkspaceView>,
}

impl TaskDefinitionView {
    fn of(task: &TaskDefinition, workflow: &Definition) -> Self {
        // Destructure every field, as above. `judges` and `job` are derived from other fields.
        #[rustfmt::skip]
        let TaskDefinition {
            id, title, hook, needs: _, rules: _, active_limits, trigger_rule, action, for_each,
            when, judges: _, disabled, continue_on_failure, environment, env, delay, retry, on_lost,
            on_master_loss, timeout, deadline, demand: Requirements { labels, resources, pool,
            job: _ }, priority, dispatch_timeout, artifacts, poll, workspace, wait_deadline,
            exit_codes, disconnect_grace, past, has_strict_script: _, has_new_action: _,
            api_access: _, connections, links: _, conduct, outlets, addresses: _, cursor, is_dated: _,
        } = task;
        let (timeout, timeout_ms) = text_and_ms(*timeout);
        let name = |&need: &u32| workflow.tasks.get(need as usize).map(|need| need.id.clone());
        Self {
            id: id.clone(),
            title: if title.is_empty() { id.to_string() } else { title.clone() },
            kind: action.kind().to_owned(),
            params: params(action, workflow),
            for_each: for_each.as_ref().map(ForEachView::of),
            when: when.clone(),
            disabled: *disabled,
            depends_on_past: past.is_some(),
            outlets: outlets.to_vec(),
            cursor: cursor.as_ref().map(|it| it.output.clone()),
            continue_on_failure: *continue_on_failure,
            hook: *hook,
            needs: task.direct_needs().filter_map(name).collect(),
            rules: workflow.named_rules(task),
            max_active: active_limits.per_task,
            trigger_rule: *trigger_rule,
            environment: environment.clone(),
            env: env.clone(),
            connections: connections.as_ref().map(|it| it.variables.clone()).unwrap_or_default(),
            delay_ms: delay.0,
            retry: retry.clone().into(),
            exit_codes: exit_codes.0,
            allow_background: *conduct.allows_background,
            on_lost: *on_lost,
            on_master_loss: *on_master_loss,
            disconnect_grace: text_and_ms(disconnect_grace.0).0,
            timeout,
            timeout_ms,
            deadline_ms: deadline.or(wait_deadline.0).map(|deadline| deadline.0),
            runs_on: labels.clone(),
            resources: *resources,
            pool: pool.clone(),
            priority: *priority,
            dispatch_timeout_ms: dispatch_timeout.map(|timeout| timeout.0),
            artifacts: artifacts.clone(),
            poll: poll.map(PollView::of),
            workspace: workspace.0.as_deref().map(|found| WorkspaceView::of(found, workflow)),
        }
    }
}

pub(super) fn is_unset(resources: &Resources) -> bool {
    *resources == Resources::default()
}

/// Renders a task's kind-specific settings in the syntax of the workflow file.
fn params(action: &Action, workflow: &Definition) -> Value {
    match action {
        Action::Work { params, .. } => params.value(),
        Action::Noop => json!({}),
        Action::Wait(wait) => super::wait::render(wait),
        Action::Workflow(Call { workflow, version, params, is_awaited, restarts }) => {
            let mut call = json!({
                "name": workflow,
                "version": version.map_or_else(|| json!("latest"), Value::from),
                "params": params.value(),
                "wait": is_awaited,
            });
            if **restarts {
                call["resume"] = false.into();
            }
            call
        }
        Action::Approval(approval) => {
            let inputs = approval.inputs.iter();
            let inputs: BTreeMap<&Name, ParamView> =
                inputs.map(|(name, param)| (name, param.into())).collect();
            json!({
                "message": approval.message,
                "approvers": approval.approvers,
                "timeout": approval.timeout.map(|timeout| Span(timeout).to_string()),
                "on_timeout": approval.on_timeout,
                "inputs": inputs,
            })
        }
        Action::Switch(Switch { arms, otherwise }) => {
            let ids = |targets: &[u32]| -> Vec<&Name> {
                let found = targets.iter().filter_map(|&at| workflow.tasks.get(at as usize));
                found.map(|task| &task.id).collect()
            };
            let arms = arms.iter().map(|arm| json!({"when": arm.when, "then": ids(&arm.then)}));
            let last = (!otherwise.is_empty()).then(|| json!({"else": ids(otherwise)}));
            json!({"switch": arms.chain(last).collect::<Vec<_>>()})
        }
    }
}

/// The settings of a task that runs once for each item of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ForEachView {
    /// A list, or a template that evaluates to a list.
    pub items: Value,
    /// Name of the current item in templates.
    #[serde(rename = "as")]
    pub name: Name,
    /// Maximum number of items processed at once. Absent means unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_parallel: Option<u32>,
    /// Whether the first failure stops the other items.
    pub fail_fast: bool,
}

impl ForEachView {
    fn of(each: &ForEach) -> Self {
        let ForEach { items, name, parallel, fail_fast } = each;
        let (items, name) = (items.value(), name.clone());
        Self { items, name, max_parallel: *parallel, fail_fast: *fail_fast }
    }
}

/// The result of storing a workflow or setting. A repeated request gets the same response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Put {
    /// Name of the workflow or setting.
    pub name: Name,
    /// Latest version after the request.
    pub version: u32,
    /// Whether the request created a new version.
    pub changed: bool,
    /// Validation warnings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ValidationIssue>,
}

/// The result of validating a workflow file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ValidationResult {
    /// Whether the file is valid.
    pub valid: bool,
    /// Workflow name, if the file is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Number of tasks, if the file is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<usize>,
    /// Upcoming times of each schedule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<Forecast>,
    /// Layout of the task graph. Present only with `graph=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub graph: Option<GraphView>,
    /// Validation errors.
    pub errors: Vec<ValidationIssue>,
    /// Validation warnings.
    pub warnings: Vec<ValidationIssue>,
}
