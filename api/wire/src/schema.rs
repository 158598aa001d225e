//! JSON Schemas of the model types that appear in requests and responses.
//!
//! The model does not depend on `schemars`, so each type here stands in for the model type of the
//! same name. A wire field of such a type names its stand-in with `#[schemars(with = "...")]`. The
//! tests compare the stand-ins with the serialized form of the real types.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::time::{Span, Time};

/// Describes a type as a string with one constraint.
macro_rules! string_schema {
    ($type:ident, $keyword:literal: $value:literal) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({"type": "string", $keyword: $value})
            }
        }
    };
}

/// The name of a workflow, task or other object.
#[derive(Clone, Copy, Debug)]
pub struct Name;

/// The ID of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunId;

/// The ID of a bundle: the SHA-256 of its archive.
#[derive(Clone, Copy, Debug)]
pub struct BundleId;

// Names may have letters of any script. Many regular expression engines lack `\p{L}`, so the
// pattern only excludes the ASCII characters that are not allowed.
string_schema!(
    Name,
    "pattern": r"^[^\x00-/:-@\x5b-\x5e`{-\x7f][^\x00-,/:-@\x5b-\x5e`{-\x7f]{0,127}$"
);
string_schema!(BundleId, "pattern": "^[0-9a-f]{64}$");
string_schema!(RunId, "format": "uuid");
string_schema!(Span, "pattern": "^[0-9]{1,4}(ms|s|m|h)$");
string_schema!(Time, "format": "date-time");

/// The kind of event that an alert reports.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum AlertKind {
    /// A run started.
    Start,
    /// A run succeeded.
    Success,
    /// A run failed. Subscribing to this also subscribes to timeouts.
    Failure,
    /// A run exceeded its timeout and was stopped.
    Timeout,
    /// A run or task missed its deadline.
    Deadline,
    /// The result of a task is unknown, and the task is not retried automatically.
    Lost,
    /// A scheduled time or an event failed to start a run.
    Missed,
    /// A scheduled run started late.
    LateStart,
    /// A task is waiting for approval.
    Approval,
    /// A worker stopped responding and its lease expired.
    WorkerLost,
    /// A node cannot reach a quorum, so no work starts and no change is accepted.
    NoQuorum,
    /// A node's disk is full or nearly full.
    Disk,
    /// A test message for a channel.
    Test,
    /// Deliveries to a channel have failed for about a minute.
    Channel,
    /// A lost worker is back.
    WorkerBack,
    /// The quorum is restored.
    QuorumBack,
    /// A node has enough disk space again.
    DiskFreed,
    /// Deliveries to a failing channel work again.
    ChannelBack,
    /// The TLS certificate of a notification server expires soon.
    Certificate,
    /// A node's clock jumped by a minute or more, or differs that much from most other nodes.
    Clock,
    /// The leader cannot reach a voter.
    NodeLost,
    /// A lost voter is reachable again.
    NodeBack,
    /// Voters have different states after applying the same log entry.
    StatesDiffer,
}

/// Which missed scheduled times to run.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum CatchUpMode {
    /// Run none.
    None,
    /// Run only the most recent.
    Last,
    /// Run all.
    All,
}

/// How a worker ensures that all processes of a task are killed.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum Containment {
    /// One PID namespace per task. The kernel kills all its processes at once, and none can escape.
    Pidns,
    /// One cgroup per task, killed as a whole. No process can escape.
    Cgroup,
    /// A process group, plus a scan for processes that left it. A process that evades the scan can
    /// outlive the lease, so two attempts of a task may overlap.
    Pgroup,
}

/// A run event that starts a task outside the DAG. The result of that task does not affect the
/// result of the run.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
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

/// A manual action on a run.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum InterventionKind {
    /// The run was paused.
    Pause,
    /// The run was resumed.
    Resume,
    /// The run was cancelled.
    Cancel,
    /// A note was added, or the run's labels or priority were changed.
    Amend,
}

/// The reason a lease ended.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum LeaseEnd {
    /// The worker was unreachable for longer than the lease and its safety margins.
    Expired,
    /// The worker shut down with no running tasks and released the lease.
    Released,
}

/// A manual action on a task.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum ManualAction {
    /// Retry the task. If a retry is already scheduled, start it now.
    Retry,
    /// Mark the task as succeeded.
    Succeeded,
    /// Mark the task as failed, without further retries.
    Failed,
    /// Skip the task. Downstream tasks are skipped too, unless their trigger rules allow it.
    Skipped,
    /// Kill the task. It ends as cancelled, which counts as a failure.
    Killed,
}

/// What happens to a new run when the concurrency limit is reached.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum OnConflict {
    /// The run is queued. Queued runs start in the order they were submitted.
    Queue,
    /// The run is rejected.
    Skip,
    /// The oldest runs are cancelled, and the new run starts once they have stopped.
    Replace,
    /// The run starts anyway, and counts against the limit of other runs.
    Allow,
}

/// How an unhandled failure affects the other tasks of the run.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum OnFailure {
    /// Other tasks continue as far as their dependencies allow.
    Continue,
    /// Running tasks are killed, no more tasks start, and the run fails.
    Stop,
}

/// What happens when an attempt is lost with its worker, so that its outcome is unknown.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum OnLost {
    /// Retry the task. It starts at least once.
    Retry,
    /// End the task as lost, which counts as a failure. It starts at most once.
    Fail,
    /// Hold the task until an operator decides. It starts at most once unless the operator retries
    /// it.
    Hold,
}

/// What happens to an attempt when its worker cannot reach a leader before its lease expires.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum OnMasterLoss {
    /// Kill the attempt. The task may start on another worker.
    Stop,
    /// Keep the attempt running. The task does not start elsewhere until the worker returns without
    /// it, or an operator forgets the worker.
    Continue,
}

/// What happens to a waiting task at its timeout.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum OnWaitTimeout {
    /// The task times out, which counts as a failure.
    Fail,
    /// The task is skipped. So are its downstream tasks, unless their trigger rules allow it.
    Skip,
}

/// The type of a parameter.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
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

/// The object that was paused.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum PauseScope {
    /// The run itself. Resume the run to continue.
    Run,
    /// The workflow. Resume the workflow or the run to continue.
    Workflow,
    /// The schedule itself. Resume the schedule to continue.
    Schedule,
    /// The parent run. Resume the parent or this run to continue.
    Parent,
}

/// How to handle a local time that occurs twice because of a clock change.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum RepeatedTime {
    /// Run at the first occurrence.
    First,
    /// Run at the second occurrence.
    Last,
    /// Run at both occurrences.
    Both,
}

/// The permissions of a token. Each role includes the permissions of the roles before it.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum Role {
    /// Read everything except tokens and the audit trail.
    Viewer,
    /// Start, stop and control runs of existing workflows, and drain workers.
    Operator,
    /// Manage workflows, variables and secrets. This allows running any code on the workers.
    Author,
    /// Manage tokens and the cluster.
    Admin,
}

/// How to handle a scheduled time on a day that the calendar excludes.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum Shift {
    /// Skip the run.
    Skip,
    /// Run at the same time on the next included day, unless the schedule already fires that day.
    Next,
    /// Run at the same time on the previous included day, unless the schedule already fires that
    /// day.
    Previous,
}

/// How to handle a local time that a clock change skips.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum SkippedTime {
    /// Run later by the length of the clock change.
    Shift,
    /// Do not run on that day.
    Skip,
}

/// When a task becomes ready, based on the results of its dependencies.
#[derive(Clone, Copy, Debug, JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum TriggerRule {
    /// All dependencies succeeded.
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

/// Routes a workflow's alerts to channels.
#[derive(Clone, Debug, JsonSchema)]
pub struct AlertRule {
    /// The kinds of alert to send.
    pub when: Vec<AlertKind>,
    /// The channels to notify.
    pub to: Vec<Name>,
}

/// A request for pool slots.
#[derive(Clone, Copy, Debug, JsonSchema)]
pub struct PoolShare {
    /// The pool name. If the pool does not exist, the task waits until it does.
    pub name: Name,
    /// The number of slots; at least 1.
    pub slots: u32,
}

/// CPU and memory that a worker offers or a task reserves.
#[derive(Clone, Copy, Debug, JsonSchema)]
pub struct Resources {
    /// CPU in thousandths of a core.
    pub cpu_millis: u32,
    /// Memory in bytes.
    pub memory_bytes: u64,
}

#[cfg(test)]
mod tests {
    use quorate_model::{self as model, workflow};
    use schemars::schema_for;
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    /// Serde lists the valid variants when it rejects an unknown one.
    #[track_caller]
    fn assert_same_variants<Mirror: JsonSchema, Real: DeserializeOwned>() {
        let error = serde_json::from_str::<Real>("\"?\"").err().unwrap().to_string();
        let real: Vec<_> = error.split('`').skip(3).step_by(2).collect();
        let schema = schema_for!(Mirror).to_value();
        let variants = schema["oneOf"].as_array().unwrap().iter();
        let described: Vec<_> = variants.map(|one| one["const"].as_str().unwrap()).collect();
        assert_eq!(described, real);
    }

    #[track_caller]
    fn assert_same_fields<Mirror: JsonSchema, Real: Serialize + DeserializeOwned>(sample: &Value) {
        let real: Real = serde_json::from_value(sample.clone()).unwrap();
        assert_eq!(&serde_json::to_value(real).unwrap(), sample);
        let names =
            |object: &Value| object.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
        assert_eq!(names(&schema_for!(Mirror).to_value()["properties"]), names(sample));
    }

    #[test]
    fn enums_have_the_variants_of_the_model() {
        assert_same_variants::<AlertKind, model::AlertKind>();
        assert_same_variants::<CatchUpMode, workflow::CatchUpMode>();
        assert_same_variants::<Containment, model::Containment>();
        assert_same_variants::<Hook, workflow::Hook>();
        assert_same_variants::<InterventionKind, model::InterventionKind>();
        assert_same_variants::<LeaseEnd, model::LeaseEnd>();
        assert_same_variants::<ManualAction, model::ManualAction>();
        assert_same_variants::<OnConflict, workflow::OnConflict>();
        assert_same_variants::<OnFailure, workflow::OnFailure>();
        assert_same_variants::<OnLost, workflow::OnLost>();
        assert_same_variants::<OnMasterLoss, workflow::OnMasterLoss>();
        assert_same_variants::<OnWaitTimeout, workflow::OnWaitTimeout>();
        assert_same_variants::<ParamKind, workflow::ParamKind>();
        assert_same_variants::<PauseScope, model::PauseScope>();
        assert_same_variants::<RepeatedTime, workflow::RepeatedTime>();
        assert_same_variants::<Role, model::Role>();
        assert_same_variants::<Shift, model::Shift>();
        assert_same_variants::<SkippedTime, workflow::SkippedTime>();
        assert_same_variants::<TriggerRule, workflow::TriggerRule>();
    }

    #[test]
    fn structs_have_the_fields_of_the_model() {
        assert_same_fields::<AlertRule, model::AlertRule>(&json!({"to": ["a"], "when": ["start"]}));
        assert_same_fields::<PoolShare, workflow::PoolShare>(&json!({"name": "a", "slots": 1}));
        let resources = json!({"cpu_millis": 1, "memory_bytes": 2});
        assert_same_fields::<Resources, workflow::Resources>(&resources);
    }
}
