//! Requests about named connections.

use std::collections::BTreeMap;
use std::fmt;

use quorate_model::WorkflowPattern;
use serde::{Deserialize, Serialize};

/// The password of a connection, and the workflows that may use it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectionAccess {
    /// Password, token or private key, without any encoding. An empty string removes it. By default
    /// the stored one is kept, which requires the same URL and user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Further settings as free text, which is encrypted. Only tasks with `api_access` can read it.
    /// It is removed and kept like the password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<String>,
    /// Names or patterns such as `sales-*`. An empty list means all workflows. By default, an
    /// existing connection keeps its limit and a new one has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflows: Option<Vec<WorkflowPattern>>,
}

/// Omits the password, so that it never reaches a log.
impl fmt::Debug for ConnectionAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionAccess").finish_non_exhaustive()
    }
}

/// Selects the worker and the environment for the test of a connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TestConnectionRequest {
    /// Labels that the worker must have.
    pub runs_on: BTreeMap<String, String>,
    /// Named environment, for example one that sets `JAVA_HOME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
}
