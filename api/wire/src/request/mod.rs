//! Request bodies, shared by the client and the server. Their doc comments become the OpenAPI
//! descriptions.
//!
//! Some routes combine two of these types in one JSON object. The server rejects unknown fields and
//! treats null as absent. An idempotency key is bound to the exact bytes of the body, so a change
//! in how a request is serialized breaks retries across client versions.

mod account;
mod admin;
mod bulk;
mod connection;
mod deploy;
mod import;
mod namespace;
mod repair;
mod run;
mod run_list;
mod settings;
mod task;
mod worker_credential;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::{BackfillId, Name, Role, ScheduleId, WorkflowPattern};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub use account::{
    CreateSessionRequest, CreateUserRequest, Password, SetPasswordRequest, UpdateUserRequest,
};
pub use admin::{
    Actor, AddMemberRequest, PutChannelRequest, PutPoolRequest, ReadScope, SecretReference,
    SecretScope, SecretValue, TransferLeadershipRequest, UpdateWorkflowRequest,
};
pub use bulk::{BULK_RUNS_MAX, BulkCancelOptions, BulkRequest, BulkRetryOptions};
pub use connection::{ConnectionAccess, TestConnectionRequest};
pub use deploy::{
    BULK_WORKFLOWS_MAX, BundlePatch, DEPLOY_WORKFLOWS_MAX, DeclaredSetting, DeployRequest,
    GetWorkflowsRequest, NextVersion, PROJECT_FILES_MAX, PatchFile, PutWorkflowsRequest,
    RestoreRequest, RollbackRequest,
};
pub use import::{
    ImportAssetEventsRequest, ImportDateRequest, ImportedAssetEvent, ResumeScheduleRequest,
};
pub use namespace::{
    CreateNamespaceRequest, DefaultAccess, ExchangeTokenRequest, GcRequest, GrantRequest,
    MemberRole, ScheduleSwitch, ShareRequest, TokenNamespaces, TokenReach, TokenUse,
    UpdateNamespaceRequest, VaultPath, WorkerChoice,
};
pub use repair::{RepairCell, RepairRequest, ResetCursorRequest};
pub use run::{
    CancelOptions, InlineWorkflow, RetryOptions, RetryRunRequest, RetryScope, RetryVersion,
    StartOptions, StartRunRequest, UpdateRunRequest, VersionSelector,
};
pub use run_list::{RUN_TRIGGERS, RunOrder, RunOrderError, RunSortKey};
use serde::de::Error as _;
pub use settings::{DatedParams, DependentValues, RunSettings, TaskSetting};
pub use task::{
    AbandonJobRequest, ApprovalInputs, ApprovalResponse, TaskActionRequest, TaskOutputs,
    TaskRetryOptions,
};
pub use worker_credential::{CreateWorkerCredentialRequest, WorkerReservation};

/// Maximum body size in bytes. A workflow with 10,000 tasks takes about 2 MB.
pub const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum wait time of a blocking query, as in Nomad.
pub const WAIT_MAX: Duration = Duration::from_secs(300);

/// Default wait time of a blocking query. It is below common proxy timeouts.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(30);

/// Maximum length of a reason or comment, in bytes. It is stored with the object it describes.
const REASON_BYTES_MAX: usize = 1_024;

/// Maximum length of a `by` name, in bytes.
const BY_BYTES_MAX: usize = 128;

/// An empty body.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Empty {}

/// Who requests an action, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Attribution {
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Reason for the action.
    #[serde(deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub reason: String,
}

/// A request to create runs for past scheduled times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CreateBackfillRequest {
    /// Schedule to backfill, or a workflow that has at most one schedule. Required unless
    /// `failed_of` is set.
    pub schedule: Option<ScheduleId>,
    /// Start of the range, such as `2026-11-01` or `2026-11-01T09:30`.
    pub from: Option<String>,
    /// End of the range, inclusive. A date includes the whole day. Default: now.
    pub to: Option<String>,
    /// Specific scheduled times to use instead of a range. A date selects all scheduled times on
    /// that day.
    pub instants: Vec<String>,
    /// ID of an earlier backfill. Selects the scheduled times whose runs did not succeed in it.
    pub failed_of: Option<BackfillId>,
    /// Order in which the runs start.
    pub order: Order,
    /// Maximum number of concurrent runs. Default: 1.
    pub parallel: Option<u32>,
    /// Also backfill the workflows that depend on this one, directly or indirectly, for the
    /// scheduled times whose windows contain the backfilled ones.
    pub dependents: bool,
    /// Parameters for the runs. They override those of the schedule.
    pub params: Map<String, Value>,
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Reason for the backfill.
    #[serde(deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub reason: String,
}

/// More options of a backfill: its variables, and the dates for a workflow without a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BackfillTimes {
    /// Interval between the logical dates, such as `1d` or `6h`. They start at `from` and end at
    /// `to`. Whole days are calendar days in the workflow's time zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Logical dates to use instead of a range, such as `2026-11-01` or `2026-11-01T09:30`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dates: Vec<String>,
    /// Variables to override in every run, including those of dependent workflows.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub vars: BTreeMap<Name, Value>,
    /// Cancel the unfinished runs that have the same date and values, instead of waiting for them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// Start tasks even if an upstream date is incomplete. A wait task that runs still waits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_upstream: bool,
    /// Allow a date that is no scheduled time of the workflow. It becomes a separate date.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub separate_date: bool,
    /// Keep every success of the dates, and run only the rest. The request is refused if one cannot
    /// be kept.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_results: bool,
    /// Allow successes to run again although they were not selected. Without it, such a request is
    /// refused with `repeats-success`. A dry run lists them in its warnings.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeat_successes: bool,
    /// Priority of the runs. By default, they yield to all other work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// Also run the selected times that are in the future.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub future: bool,
    /// With `dependents`, leave out the workflows that depend on this one only indirectly.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub direct_only: bool,
    /// Also select the times before a schedule's `start` and after its `end`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_bounds: bool,
    /// With `dependents`, run only their tasks that wait for the backfill, and the downstream tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_waits: bool,
    /// With `dependents`, the values for their runs, by workflow name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub dependent_values: BTreeMap<Name, DependentValues>,
}

impl BackfillTimes {
    /// Selects logical dates at a fixed interval, such as `1d`.
    #[must_use]
    pub fn every(interval: impl Into<String>) -> Self {
        Self { every: Some(interval.into()), ..Self::default() }
    }

    /// Selects a list of logical dates.
    #[must_use]
    pub fn dates(dates: Vec<String>) -> Self {
        Self { dates, ..Self::default() }
    }
}

/// The order in which a backfill starts its runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Oldest first.
    #[default]
    Ascending,
    /// Newest first.
    Descending,
}

/// A request to create an API token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateTokenRequest {
    /// Unique name of the token.
    pub name: Name,
    /// Role that the token grants.
    pub role: Role,
    /// Workflows that the token may change, as names or patterns such as `sales-*`. Empty means
    /// all that it may read.
    #[serde(default)]
    pub workflows: Vec<WorkflowPattern>,
    /// Lifetime of the token, such as `90d` or `12h`. By default, the token never expires.
    pub expires_in: Option<String>,
}

/// Deserializes a string of at most `BYTES_MAX` bytes.
fn at_most<'de, const BYTES_MAX: usize, D: Deserializer<'de>>(text: D) -> Result<String, D::Error> {
    let text = String::deserialize(text)?;
    if text.len() > BYTES_MAX {
        return Err(D::Error::custom(format!("must be at most {BYTES_MAX} bytes")));
    }
    Ok(text)
}
