//! Request bodies for approvals and for manual actions on tasks.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{BY_BYTES_MAX, REASON_BYTES_MAX, at_most};

/// A response to an approval request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ApprovalResponse {
    /// Name of the person who responds. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Comment on the decision. The name `reason` is also accepted.
    #[serde(alias = "reason", deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub comment: String,
}

/// The form values of an approval.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ApprovalInputs {
    /// Input values by name. They become the outputs of the task.
    pub inputs: Map<String, Value>,
}

/// A manual action on a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskActionRequest {
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Comment on the action. The name `reason` is also accepted.
    #[serde(alias = "reason", deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub comment: String,
    /// Reject the request unless the task is held for a manual decision.
    pub only_held: bool,
}

/// The consent of a task's retry.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskRetryOptions {
    /// Lets a sub-workflow or a loop repeat the successes that it cannot keep.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeat_successes: bool,
}

/// A request to stop waiting for a task's remote job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AbandonJobRequest {
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Comment on the action. The name `reason` is also accepted.
    #[serde(alias = "reason", deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub comment: String,
    /// Reject the request unless the task's current job has this name. Default: any job.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub job: String,
}

/// Outputs for a task that is marked as succeeded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskOutputs {
    /// Output values by name, for use by downstream tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outputs: Option<Map<String, Value>>,
}
