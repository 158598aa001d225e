//! Wire types for search results.

use serde::{Deserialize, Serialize};

use super::run::RunState;

/// The kind of a search result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SearchKind {
    /// A workflow.
    Workflow,
    /// A run.
    Run,
    /// A schedule.
    Schedule,
    /// A worker.
    Worker,
    /// A pool.
    Pool,
    /// A variable.
    Variable,
    /// An environment.
    Environment,
    /// A secret.
    Secret,
    /// A calendar.
    Calendar,
    /// A notification channel.
    Channel,
    /// A connection.
    Connection,
}

/// A search result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HitView {
    /// Kind of the resource.
    pub kind: SearchKind,
    /// Name or ID of the resource.
    pub id: String,
    /// Human-readable description. May be empty.
    pub about: String,
    /// API path of the resource.
    pub path: String,
    /// For a run, the name of its workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<String>,
    /// For a run, its state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
}
